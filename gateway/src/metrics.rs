//! The metrics of the gateway.
//!
//! Labels never contain a tenant, session, key or path. Routes are named by their patterns, of which there are few.

use std::time::Duration;

use http::StatusCode;
use metrics::{
    Counter, Gauge, Histogram, Unit, counter, describe_counter, describe_gauge, describe_histogram,
    gauge, histogram,
};

/// Handles of all metrics of the gateway.
pub(crate) struct Metrics {
    routes: Vec<Route>,
    /// Open connections.
    pub(crate) connections: Gauge,
    /// Connections that were closed at once because there were too many.
    pub(crate) connections_refused: Counter,
    /// TLS handshakes that failed.
    pub(crate) handshakes_failed: Counter,
    /// Open watches.
    pub(crate) watches: Gauge,
    /// Bytes of bodies in memory.
    pub(crate) body_bytes: Gauge,
    /// The greatest possible age of the copy of tenants and plans, in seconds.
    pub(crate) meta_age: Gauge,
}

struct Route {
    pattern: &'static str,
    duration: Histogram,
    /// Answers by class of status, from 1xx to 5xx.
    classes: [Counter; 5],
}

impl Route {
    fn new(pattern: &'static str) -> Self {
        let class = |class: &'static str| counter!("psp_http_requests_total", "route" => pattern, "status" => class);
        Self {
            pattern,
            duration: histogram!("psp_http_request_duration_seconds", "route" => pattern),
            classes: ["1xx", "2xx", "3xx", "4xx", "5xx"].map(class),
        }
    }
}

impl Metrics {
    /// Registers all metrics with the recorder of the process, which must be installed before. `patterns` are the
    /// values of the label `route`.
    #[must_use]
    pub(crate) fn new(patterns: impl Iterator<Item = &'static str>) -> Self {
        describe_counter!(
            "psp_http_requests_total",
            Unit::Count,
            "Requests answered, by route and class of status."
        );
        describe_histogram!(
            "psp_http_request_duration_seconds",
            Unit::Seconds,
            "Time from a request's head to its answer's head, by route."
        );
        describe_gauge!(
            "psp_http_connections",
            Unit::Count,
            "Open client connections."
        );
        describe_counter!(
            "psp_http_connections_refused_total",
            Unit::Count,
            "Connections that were closed because there were too many."
        );
        describe_counter!(
            "psp_tls_handshakes_failed_total",
            Unit::Count,
            "TLS handshakes that failed."
        );
        describe_gauge!(
            "psp_http_watches",
            Unit::Count,
            "Open watches: WebSocket connections and event streams."
        );
        describe_gauge!(
            "psp_http_body_bytes",
            Unit::Bytes,
            "Bytes of request and response bodies in memory."
        );
        describe_counter!(
            "psp_http_cache_hits_total",
            Unit::Count,
            "Loads whose body came from the cache of responses."
        );
        describe_counter!(
            "psp_http_cache_misses_total",
            Unit::Count,
            "Loads whose body had to be converted and compressed."
        );
        describe_counter!(
            "psp_http_short_paths_total",
            Unit::Count,
            "Cached loads and unchanged saves that took a short path."
        );
        describe_gauge!(
            "psp_http_cache_bytes",
            Unit::Bytes,
            "Cached responses in memory."
        );
        describe_gauge!(
            "psp_meta_staleness_seconds",
            Unit::Seconds,
            "Greatest possible age of this node's copy of tenants and plans."
        );
        describe_browsers();
        describe_access();
        Self {
            routes: patterns.map(Route::new).collect(),
            connections: gauge!("psp_http_connections"),
            connections_refused: counter!("psp_http_connections_refused_total"),
            handshakes_failed: counter!("psp_tls_handshakes_failed_total"),
            watches: gauge!("psp_http_watches"),
            body_bytes: gauge!("psp_http_body_bytes"),
            meta_age: gauge!("psp_meta_staleness_seconds"),
        }
    }

    /// Counts an answered request. `label` is the place of its route among the patterns of [`Self::new`]. Returns that
    /// pattern, which can be logged. The path itself cannot, because it contains what the client has sent.
    pub(crate) fn record_answer(
        &self,
        label: usize,
        status: StatusCode,
        took: Duration,
    ) -> &'static str {
        let route = self.routes.get(label).expect("each label has its metrics");
        route.duration.record(took);
        let class = usize::from(status.as_u16() / 100).saturating_sub(1);
        if let Some(counter) = route.classes.get(class) {
            counter.increment(1);
        }
        route.pattern
    }
}

fn describe_access() {
    describe_counter!(
        "psp_http_errors_total",
        Unit::Count,
        "Errors answered, by their code."
    );
    describe_gauge!(
        "psp_http_connections_limit",
        Unit::Count,
        "Most client connections that this node accepts."
    );
    describe_counter!(
        "psp_access_records_total",
        Unit::Count,
        "Records for access logs, written to this node's disk or dropped."
    );
    describe_gauge!(
        "psp_access_spool_bytes",
        Unit::Bytes,
        "Records on this node's disk that their access logs lack."
    );
}

fn describe_browsers() {
    describe_gauge!(
        "psp_browser_workers",
        Unit::Count,
        "Workers that are connected to this node. Only a node with a worker key has the metrics of browsers."
    );
    describe_gauge!(
        "psp_browser_places",
        Unit::Count,
        "Browsers that the workers of this node can run."
    );
    describe_gauge!(
        "psp_browsers_running",
        Unit::Count,
        "Browsers that the workers of this node run."
    );
    describe_counter!(
        "psp_browser_calls_unlogged_total",
        Unit::Count,
        "Calls of page tools and `fetch` that may be missing from their login's log, because its shard did not take the entry."
    );
    describe_counter!(
        "psp_browser_starts_total",
        Unit::Count,
        "New browsers, by result: a worker took it, no worker had room for 30 seconds, or the chosen one refused."
    );
    describe_counter!(
        "psp_browser_checks_total",
        Unit::Count,
        "Checks of logins in hosted browsers, by whether they had a verdict."
    );
}

/// Exports the workers of this node, and the counters of browsers from zero on.
pub(crate) fn show_workers(workers: u32, places: u32, browsers: u32) {
    gauge!("psp_browser_workers").set(workers);
    gauge!("psp_browser_places").set(places);
    gauge!("psp_browsers_running").set(browsers);
    for result in ["started", "no_worker", "failed"] {
        counter!("psp_browser_starts_total", "result" => result).increment(0);
    }
    counter!("psp_browser_calls_unlogged_total").increment(0);
    for result in ["conclusive", "inconclusive"] {
        counter!("psp_browser_checks_total", "result" => result).increment(0);
    }
}

pub(crate) fn count_browser_start(result: &'static str) {
    counter!("psp_browser_starts_total", "result" => result).increment(1);
}

pub(crate) fn count_unlogged_call() {
    counter!("psp_browser_calls_unlogged_total").increment(1);
}

pub(crate) fn count_check(is_conclusive: bool) {
    let result = if is_conclusive {
        "conclusive"
    } else {
        "inconclusive"
    };
    counter!("psp_browser_checks_total", "result" => result).increment(1);
}

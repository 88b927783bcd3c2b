//! Sends the spans of this node to `traces.endpoint`, by OTLP over HTTP.
//!
//! No request waits for this. Spans that the receiver does not take are counted and dropped, and are not sent again.

mod otlp;

use std::path::Path;
use std::time::Duration;

use environment::clock::SystemClock;
use environment::config::Config;
use environment::exit::{Exit, OrProblem as _, Problem, chain};
use environment::secrets::read_token;
use http::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use metrics::counter;
use model::id::NodeId;
use reqwest::Client;
use spans::SpanData;
use tokio::time::{Instant, sleep};
use url::Url;

use crate::event_client;
use crate::metrics::TRACE_SPANS;

/// Between two exports.
const EXPORT_INTERVAL: Duration = Duration::from_millis(500);
/// Spans in one request. They take at most some 500 KB; receivers take 4 MB or more.
const BATCH_SPANS: usize = 2048;
/// The least time between two reports of a failure in the log.
const LOG_INTERVAL: Duration = Duration::from_mins(1);
const TRACES_PATH: &str = "/v1/traces";

/// The client of the receiver.
#[derive(Clone)]
pub(crate) struct Exporter {
    client: Client,
    url: Url,
    one_in: u32,
    resource: otlp::Resource,
    /// An instant, and the wall clock's time at it. It is taken again only if that clock is set, so spans keep their order.
    origin: (Instant, Duration),
}

impl Exporter {
    /// `None` if traces are off.
    pub(crate) fn from_config(config: &Config) -> Result<Option<Self>, Problem> {
        let Some(endpoint) = &config.traces.endpoint else {
            return Ok(None);
        };
        let headers = config.secrets.traces_headers.as_deref().map(read_headers);
        let headers = headers.transpose()?.unwrap_or_default();
        Ok(Some(Self {
            client: event_client::build(Client::builder().default_headers(headers))?,
            url: traces_url(endpoint)?,
            one_in: config.traces.one_in,
            resource: vec![
                ("service.name", "pspd".to_owned()),
                ("service.version", env!("CARGO_PKG_VERSION").to_owned()),
                ("psp.cluster", config.cluster.name.clone()),
                ("psp.region", config.cluster.region_name.clone()),
            ],
            origin: now(),
        }))
    }

    /// Begins to record spans.
    pub(crate) fn start(mut self, node: NodeId) -> Self {
        self.resource
            .push(("service.instance.id", node.0.to_string()));
        for outcome in ["sent", "dropped"] {
            count(outcome, 0);
        }
        spans::start(self.one_in);
        self
    }

    /// The task `traces` (`tasks.rs`).
    pub(crate) async fn run(mut self) {
        let mut logged: Option<Instant> = None;
        loop {
            sleep(EXPORT_INTERVAL).await;
            if let Err(reason) = self.export().await
                && logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL)
            {
                tracing::warn!(
                    reason,
                    "spans are dropped: traces.endpoint must take OTLP over HTTP, mostly on port 4318"
                );
                logged = Some(Instant::now());
            }
        }
    }

    /// Sends the spans that have ended. The first failure drops the rest of them.
    pub(crate) async fn export(&mut self) -> Result<(), String> {
        let (taken, (instant, wall)) = (spans::take(), now());
        if self.wall_time(instant).abs_diff(wall) > Duration::from_millis(2) {
            self.origin = (instant, wall);
        }
        count("dropped", taken.dropped);
        let mut left = taken.spans.len() as u64;
        for batch in taken.spans.chunks(BATCH_SPANS) {
            self.send(batch)
                .await
                .inspect_err(|_| count("dropped", left))?;
            count("sent", batch.len() as u64);
            left -= batch.len() as u64;
        }
        Ok(())
    }

    fn wall_time(&self, at: Instant) -> Duration {
        let (instant, wall) = self.origin;
        (wall + at.saturating_duration_since(instant))
            .saturating_sub(instant.saturating_duration_since(at))
    }

    async fn send(&self, spans: &[SpanData]) -> Result<(), String> {
        let unix_nanos = |at| u64::try_from(self.wall_time(at).as_nanos()).unwrap_or(u64::MAX);
        let request = self
            .client
            .post(self.url.clone())
            .header(CONTENT_TYPE, "application/x-protobuf");
        let answer = request
            .body(otlp::encode(&self.resource, spans, unix_nanos))
            .send()
            .await;
        // The URL may contain a secret.
        let status = answer
            .map_err(|error| chain(&error.without_url()))?
            .status();
        if status.is_success() {
            Ok(())
        } else {
            Err(format!("the receiver has answered {status}"))
        }
    }
}

fn now() -> (Instant, Duration) {
    (Instant::now(), SystemClock::since_1970())
}

fn count(outcome: &'static str, spans: u64) {
    counter!(TRACE_SPANS, "outcome" => outcome).increment(spans);
}

fn traces_url(endpoint: &str) -> Result<Url, Problem> {
    let url = Url::parse(endpoint)
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https"));
    let mut url = url.ok_or_else(|| {
        Problem::new(
            Exit::Config,
            "traces.endpoint must be a URL of OTLP over HTTP, as in http://127.0.0.1:4318",
        )
    })?;
    let base = url
        .path()
        .trim_end_matches('/')
        .trim_end_matches(TRACES_PATH);
    url.set_path(&format!("{base}{TRACES_PATH}"));
    Ok(url)
}

fn read_headers(file: &Path) -> Result<HeaderMap, Problem> {
    let text =
        read_token(file).or_problem(Exit::Config, || "cannot read secrets.traces_headers")?;
    let header = |line: &str| {
        // OpenTelemetry's own variable has `name=value`.
        let (name, value) = line.split_once([':', '='])?;
        let mut value = HeaderValue::from_str(value.trim()).ok()?;
        value.set_sensitive(true);
        Some((name.trim().parse::<HeaderName>().ok()?, value))
    };
    let headers: Option<HeaderMap> = text
        .lines()
        .filter(|line| !line.trim().is_empty())
        .map(header)
        .collect();
    headers.ok_or_else(|| {
        Problem::new(
            Exit::Config,
            "secrets.traces_headers must have a line `Name: value` for each header",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_of_traces_is_added_once() {
        for (endpoint, url) in [
            ("http://collector:4318", "http://collector:4318/v1/traces"),
            (
                "http://collector:4318/v1/traces/",
                "http://collector:4318/v1/traces",
            ),
            (
                "https://example.com/otlp/?a=b",
                "https://example.com/otlp/v1/traces?a=b",
            ),
        ] {
            assert_eq!(traces_url(endpoint).unwrap().as_str(), url);
        }
        for wrong in ["collector:4318", "grpc://collector:4317", ""] {
            assert!(traces_url(wrong).is_err(), "{wrong}");
        }
    }
}

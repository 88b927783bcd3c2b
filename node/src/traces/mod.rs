//! Sends the spans of this node to `traces.endpoint`, by OTLP over HTTP.
//!
//! No request waits for this. A batch is sent again only to a receiver that is overloaded or unreachable, after a
//! growing pause or its `Retry-After`. Spans that it does not take are counted and dropped.

mod otlp;
mod settings;

use std::time::Duration;

use environment::clock::SystemClock;
use environment::config::Config;
use environment::exit::{Problem, chain};
use http::header::CONTENT_TYPE;
use metrics::counter;
use model::id::NodeId;
use model::tenant::title_of;
use reqwest::Client;
use spans::SpanData;
use tokio::time::{Instant, sleep};

use crate::event_client;
use crate::metrics::TRACE_SPANS;
use settings::Settings;

/// Between two exports.
const EXPORT_INTERVAL: Duration = Duration::from_millis(500);
/// Spans in one request. They take at most some 500 KB; receivers take 4 MB or more.
const BATCH_SPANS: usize = 2048;
/// The least time between two reports of a failure in the log.
const LOG_INTERVAL: Duration = Duration::from_mins(1);
/// How often a batch is sent again. The pauses double from about a second.
const MAX_RETRIES: u32 = 5;
/// The longest `Retry-After` that counts.
const MAX_PAUSE: Duration = Duration::from_mins(10);
/// No more of a response is read, in bytes.
const MAX_RESPONSE: usize = 64 << 10;

/// Why the receiver has not taken a batch.
struct Failure {
    reason: String,
    /// The least pause before the next request. `None` if the batch must not be sent again.
    retry_after: Option<Duration>,
}

/// The client of the receiver.
#[derive(Clone)]
pub(crate) struct Exporter {
    client: Client,
    settings: Settings,
    /// When a failure was last logged.
    logged: Option<Instant>,
    /// An instant, and the wall clock's time at it. It is taken again only if that clock is set, so spans keep their order.
    origin: (Instant, Duration),
}

impl Exporter {
    /// `None` if traces are off.
    pub(crate) fn from_config(config: &Config) -> Result<Option<Self>, Problem> {
        let Some(settings) = Settings::read(config)? else {
            return Ok(None);
        };
        let builder = client::builder().tls_certs_merge(settings.authorities.clone());
        Ok(Some(Self {
            client: event_client::build(builder.default_headers(settings.headers.clone()))?,
            settings,
            logged: None,
            origin: now(),
        }))
    }

    /// Begins to record spans.
    pub(crate) fn start(mut self, node: NodeId) -> Self {
        self.settings
            .resource
            .entry("service.instance.id".to_owned())
            .or_insert_with(|| node.0.to_string());
        for outcome in ["sent", "dropped"] {
            count(outcome, 0);
        }
        spans::start(self.settings.one_in);
        self
    }

    /// The task `traces` (`tasks.rs`).
    pub(crate) async fn run(mut self) {
        loop {
            sleep(EXPORT_INTERVAL).await;
            if let Err(failure) = self.export(MAX_RETRIES).await {
                sleep(failure.retry_after.unwrap_or_default()).await;
            }
        }
    }

    /// Sends the last spans of a node that stops, once.
    pub(crate) async fn finish(mut self) {
        let _logged = self.export(0).await;
    }

    fn warn(&mut self, reason: &str) {
        if self.logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            tracing::warn!(
                reason,
                "the receiver of traces has a problem; it must take OTLP over HTTP, mostly on port 4318"
            );
            self.logged = Some(Instant::now());
        }
    }

    /// Sends the spans that have ended. The first batch that fails for good drops the rest of them.
    async fn export(&mut self, max_retries: u32) -> Result<(), Failure> {
        let (taken, (instant, wall)) = (spans::take(), now());
        if self.wall_time(instant).abs_diff(wall) > Duration::from_millis(2) {
            self.origin = (instant, wall);
        }
        count("dropped", taken.dropped);
        let mut left = taken.spans.len() as u64;
        for batch in taken.spans.chunks(BATCH_SPANS) {
            let mut retries = 0;
            while let Err(failure) = self.send(batch).await {
                self.warn(&failure.reason);
                let Some(pause) = failure.retry_after.filter(|_| retries < max_retries) else {
                    count("dropped", left);
                    return Err(failure);
                };
                let backoff = Duration::from_millis(rand::random_range(800..1200) << retries);
                sleep(pause.max(backoff)).await;
                retries += 1;
            }
            left -= batch.len() as u64;
        }
        Ok(())
    }

    fn wall_time(&self, at: Instant) -> Duration {
        let (instant, wall) = self.origin;
        (wall + at.saturating_duration_since(instant))
            .saturating_sub(instant.saturating_duration_since(at))
    }

    /// Sends a batch, and counts its spans if the receiver takes it.
    async fn send(&mut self, spans: &[SpanData]) -> Result<(), Failure> {
        let unix_nanos = |at| u64::try_from(self.wall_time(at).as_nanos()).unwrap_or(u64::MAX);
        let request = self
            .client
            .post(self.settings.url.clone())
            .timeout(self.settings.timeout)
            .header(CONTENT_TYPE, "application/x-protobuf");
        let answer = request
            .body(otlp::encode(&self.settings.resource, spans, unix_nanos))
            .send()
            .await;
        // The URL may contain a secret.
        let mut answer = answer.map_err(|error| Failure {
            reason: chain(&error.without_url()),
            retry_after: Some(Duration::ZERO),
        })?;
        let status = answer.status();
        if !status.is_success() {
            let pause = event_client::retry_after(&answer)
                .unwrap_or_default()
                .min(MAX_PAUSE);
            return Err(Failure {
                reason: format!("the receiver has answered {status}"),
                retry_after: matches!(status.as_u16(), 429 | 502..=504).then_some(pause),
            });
        }
        let mut body = Vec::new();
        while body.len() < MAX_RESPONSE
            && let Ok(Some(chunk)) = answer.chunk().await
        {
            body.extend(chunk);
        }
        let (rejected, message) = otlp::partial_success(&body).unwrap_or_default();
        let rejected = rejected.min(spans.len() as u64);
        if rejected > 0 || !message.is_empty() {
            self.warn(&format!(
                "the receiver has rejected {rejected} spans: {}",
                title_of(&message)
            ));
        }
        count("dropped", rejected);
        count("sent", spans.len() as u64 - rejected);
        Ok(())
    }
}

fn now() -> (Instant, Duration) {
    (Instant::now(), SystemClock::since_1970())
}

fn count(outcome: &'static str, spans: u64) {
    counter!(TRACE_SPANS, "outcome" => outcome).increment(spans);
}

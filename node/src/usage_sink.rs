//! Sends the usage records of all tenants to the operator's billing system: batches of CloudEvents over HTTP, in the
//! order of each ledger.
//!
//! The node that leads a ledger sends it. The ledger's log holds the number of the last record that the sink has
//! accepted with a 2xx answer. So each record is sent at least once, a repeated record keeps its id, and a new leader
//! continues from there.
//!
//! A sink that fails is asked again after a growing, randomized delay, or after the time in its `Retry-After`, and then
//! gets another tenant's batch first. If it refuses the batch of one tenant, the others continue; if that batch was too
//! large, the next one is smaller. Nothing else waits for the sink: unsent records stay in the ledger.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use model::id::TenantId;
use model::shard::LedgerRecord;
use model::tenant::service::Tenancy as _;
use reqwest::{Client, Response, redirect};
use secrecy::{ExposeSecret as _, SecretString};
use serde_json::Value;
use service::{Service, UnsentLedger};
use tokio::time::{Instant, sleep};

use crate::config::Config;
use crate::exit::{Exit, OrProblem as _, Problem};
use crate::secrets::read_api_key;

/// Pause after a round in which the sink accepted nothing.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// Upper bound of records in a batch.
const MAX_BATCH_RECORDS: usize = 500;
/// Time limit for sending one batch.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Shortest and longest delay before a failed request is repeated.
const BACKOFF_RANGE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_mins(5));
/// Upper bound of tenants with a delay of their own. Past it, all delays are dropped.
const MAX_REFUSED_TENANTS: usize = 10_000;

/// Why the sink did not accept a batch.
#[derive(Debug, PartialEq, Eq)]
enum SendError {
    /// The sink is down, refuses this node, or is overloaded. The value is its `Retry-After`.
    Sink(Option<Duration>),
    /// The sink refuses this batch.
    Batch,
    /// The sink wants a smaller batch.
    TooLarge,
}

/// When a failed request is repeated. The delay doubles with each failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Backoff {
    /// When the request may be repeated.
    until: Instant,
    /// The delay before chance shortened it. After the next failure, it doubles.
    delay: Duration,
}

impl Backoff {
    /// The backoff after one more failure. `chance`, from 0 to 1, shortens the delay by up to a half, so that nodes do
    /// not retry together. `wanted`, the delay that the sink asked for, is not shortened.
    fn after(before: Option<Self>, wanted: Option<Duration>, chance: f64) -> Self {
        let doubled = before.map_or(BACKOFF_RANGE.0, |backoff| backoff.delay * 2);
        let delay = wanted
            .unwrap_or(doubled)
            .clamp(BACKOFF_RANGE.0, BACKOFF_RANGE.1);
        let spread = match wanted {
            Some(_) => delay,
            None => delay.mul_f64(1.0 - chance.clamp(0.0, 1.0) / 2.0),
        };
        Self {
            until: Instant::now() + spread,
            delay,
        }
    }

    fn is_over(&self) -> bool {
        self.until <= Instant::now()
    }
}

/// The state of a tenant whose last batch was refused, or whose progress could not be written to the log.
#[derive(Clone, Copy)]
struct TenantBackoff {
    backoff: Backoff,
    /// Upper bound of records in the tenant's next batch.
    most: usize,
}

/// The position in a round over all ledgers. A round starts after one tenant, wraps around, and ends with that tenant.
struct Round {
    /// The tenant after which the round started, and with which it ends. `None` if it started with the first ledger.
    begin: Option<TenantId>,
    /// The tenant after which the next page starts.
    after: Option<TenantId>,
    /// Whether the round has reached the last ledger and continued with the first, or started there.
    wrapped: bool,
}

impl Round {
    fn begin(begin: Option<TenantId>) -> Self {
        Self {
            begin,
            after: begin,
            wrapped: begin.is_none(),
        }
    }

    /// Takes the page of ledgers after `after`, and drops those that this round has already visited. Returns whether
    /// there may be more.
    fn take(&mut self, page: &mut Vec<UnsentLedger>) -> bool {
        if self.wrapped {
            page.retain(|unsent| self.begin.is_none_or(|begin| unsent.tenant <= begin));
        }
        let ended = page.is_empty();
        let more = !(ended && self.wrapped);
        self.wrapped |= ended;
        self.after = page.last().map(|unsent| unsent.tenant);
        more
    }
}

/// The client of the usage sink, with its backoff.
pub(crate) struct UsageSink {
    service: Arc<Service>,
    client: Client,
    url: String,
    token: Option<SecretString>,
    /// Set when the sink itself has failed, until it accepts a batch.
    backoff: Option<Backoff>,
    /// The tenant with whose batch the sink failed last. The next round starts after it.
    failed_with: Option<TenantId>,
    /// The tenants whose next batch is delayed.
    refused: HashMap<TenantId, TenantBackoff>,
}

impl UsageSink {
    /// The client of the configured sink, or `None` without one.
    pub(crate) fn from_config(
        config: &Config,
        service: &Arc<Service>,
    ) -> Result<Option<Self>, Problem> {
        let Some(url) = config.usage.sink.clone() else {
            return Ok(None);
        };
        let token = config.secrets.usage_sink_token.as_deref().map(read_api_key);
        let token = token
            .transpose()
            .or_problem(Exit::Config, || "cannot read a secret".to_owned())?;
        let client = Client::builder()
            .timeout(REQUEST_TIMEOUT)
            .connect_timeout(CONNECT_TIMEOUT)
            .redirect(redirect::Policy::none())
            .build()
            .or_problem(Exit::Failed, || "cannot make an HTTP client".to_owned())?;
        metrics::gauge!("psp_usage_sink_behind_records").set(0.0);
        metrics::counter!("psp_usage_sink_failures_total").absolute(0);
        metrics::counter!("psp_usage_sink_records_total").absolute(0);
        Ok(Some(Self {
            service: Arc::clone(service),
            client,
            url,
            token,
            backoff: None,
            failed_with: None,
            refused: HashMap::new(),
        }))
    }

    /// Sends batches until it is dropped.
    pub(crate) async fn run(mut self) {
        loop {
            if !self.round().await {
                sleep(ROUND_INTERVAL).await;
            }
        }
    }

    /// Visits all ledgers that this node leads, and sends a batch of each one with unsent records. Returns whether the
    /// sink accepted any.
    async fn round(&mut self) -> bool {
        let (mut behind, mut any) = (0_u64, false);
        let mut round = Round::begin(self.failed_with);
        // A node that is starting or cut off leads no ledger.
        while let Ok(mut page) = self.service.unsent_ledgers(round.after) {
            if !round.take(&mut page) {
                break;
            }
            for unsent in page {
                let taken = self.offer(&unsent).await;
                any |= taken.is_some();
                let lacks = unsent.last.saturating_sub(unsent.last_sent);
                behind += lacks.saturating_sub(taken.unwrap_or(0));
            }
        }
        #[expect(clippy::cast_precision_loss, reason = "a gauge is a float")]
        metrics::gauge!("psp_usage_sink_behind_records").set(behind as f64);
        any
    }

    /// Sends one batch of a ledger, unless a backoff forbids it. Returns how many records the sink accepted, after this
    /// was written to the ledger's log.
    async fn offer(&mut self, unsent: &UnsentLedger) -> Option<u64> {
        let rests = self.backoff.is_some_and(|backoff| !backoff.is_over());
        let refused = self.refused.get(&unsent.tenant).copied();
        if rests || refused.is_some_and(|refused| !refused.backoff.is_over()) {
            return None;
        }
        let most = refused.map_or(MAX_BATCH_RECORDS, |refused| refused.most);
        let tenant = self
            .service
            .tenancy()
            .stored_tenant(unsent.tenant)
            .ok()
            .flatten()?;
        let records = self.service.unsent_records(unsent, most).ok()?;
        let last = records.last()?.number;
        match self.send(&tenant.name, &records).await {
            Ok(()) => {
                self.backoff = None;
                if self.note(unsent.tenant, last).await {
                    self.refused.remove(&unsent.tenant);
                    let count = u64::try_from(records.len()).unwrap_or(0);
                    metrics::counter!("psp_usage_sink_records_total").increment(count);
                    return Some(count);
                }
                self.delay_tenant(unsent.tenant, most);
            }
            Err(SendError::Sink(wanted)) => {
                self.backoff = Some(Backoff::after(self.backoff, wanted, rand::random()));
                self.failed_with = Some(unsent.tenant);
            }
            Err(SendError::Batch) => self.delay_tenant(unsent.tenant, most),
            Err(SendError::TooLarge) => {
                self.delay_tenant(unsent.tenant, (records.len() / 2).max(1));
            }
        }
        metrics::counter!("psp_usage_sink_failures_total").increment(1);
        None
    }

    /// Writes to the ledger's log up to which record the sink has it. If that fails, the batch is sent again, with the
    /// same ids.
    async fn note(&self, tenant: TenantId, last: u64) -> bool {
        let noted = self.service.confirm_sent(tenant, last).await;
        if let Err(error) = &noted {
            tracing::warn!(%error, "cannot write to the log which records the usage sink accepted");
        }
        noted.is_ok()
    }

    /// Delays the next batch of one tenant, and limits it to `most` records.
    fn delay_tenant(&mut self, tenant: TenantId, most: usize) {
        let before = self.refused.get(&tenant).map(|refused| refused.backoff);
        if self.refused.len() >= MAX_REFUSED_TENANTS {
            self.refused.clear();
        }
        let backoff = Backoff::after(before, None, rand::random());
        self.refused.insert(tenant, TenantBackoff { backoff, most });
    }

    async fn send(&self, tenant: &str, records: &[LedgerRecord]) -> Result<(), SendError> {
        let events = records.iter();
        let events: Vec<Value> = events.map(|it| gateway::event_of(tenant, it)).collect();
        let batch = Value::Array(events).to_string();
        let mut request = self
            .client
            .post(&self.url)
            .header(CONTENT_TYPE, "application/cloudevents-batch+json")
            .body(batch);
        if let Some(token) = &self.token {
            request = request.bearer_auth(token.expose_secret());
        }
        match request.send().await {
            Ok(answer) if answer.status().is_success() => Ok(()),
            Ok(answer) => {
                tracing::warn!(status = %answer.status(), tenant, "the usage sink refused a batch");
                Err(send_error(&answer))
            }
            Err(error) => {
                // The URL may contain a secret.
                let error = error.without_url();
                tracing::warn!(%error, "the usage sink did not answer");
                Err(SendError::Sink(None))
            }
        }
    }
}

/// The meaning of an answer other than 2xx. Only 400, 413 and 422 are about the batch; all others are about the sink.
fn send_error(answer: &Response) -> SendError {
    let busy = [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS];
    match answer.status() {
        StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY => SendError::Batch,
        StatusCode::PAYLOAD_TOO_LARGE => SendError::TooLarge,
        status if status.is_server_error() || busy.contains(&status) => {
            let wanted = answer.headers().get(RETRY_AFTER);
            let wanted = wanted.and_then(|text| text.to_str().ok()?.trim().parse().ok());
            SendError::Sink(wanted.map(Duration::from_secs))
        }
        _ => SendError::Sink(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn delays_double_to_five_minutes_and_chance_shortens_them_by_half_at_most() {
        let mut backoff = None;
        let mut delays = Vec::new();
        for _ in 0..12 {
            let next = Backoff::after(backoff, None, 0.0);
            delays.push(next.delay.as_millis());
            backoff = Some(next);
        }
        assert_eq!(delays[..4], [500, 1000, 2000, 4000]);
        assert_eq!(delays[11], 300_000);
        let short = Backoff::after(None, None, 1.0);
        assert_eq!(short.until, Instant::now() + Duration::from_millis(250));
        assert!(!short.is_over());
        let seven = Duration::from_secs(7);
        for chance in [0.0, 1.0] {
            let wanted = Backoff::after(backoff, Some(seven), chance);
            assert_eq!(wanted.delay, seven);
            assert_eq!(wanted.until, Instant::now() + seven);
        }
        let absurd = Backoff::after(backoff, Some(Duration::from_secs(u64::MAX)), 0.0);
        assert_eq!(absurd.delay, BACKOFF_RANGE.1);
    }

    #[test]
    fn answers_of_the_sink_are_classified() {
        let answer = |status: u16, after: Option<&str>| {
            let mut answer = http::Response::builder().status(status);
            if let Some(after) = after {
                answer = answer.header(RETRY_AFTER, after);
            }
            send_error(&Response::from(answer.body("").unwrap()))
        };
        assert_eq!(answer(500, None), SendError::Sink(None));
        let seven = Some(Duration::from_secs(7));
        assert_eq!(answer(503, Some("7")), SendError::Sink(seven));
        assert_eq!(answer(408, Some("7")), SendError::Sink(seven));
        assert_eq!(answer(429, Some("7")), SendError::Sink(seven));
        assert_eq!(answer(429, Some("soon")), SendError::Sink(None));
        for status in [400, 422] {
            assert_eq!(answer(status, Some("7")), SendError::Batch, "{status}");
        }
        assert_eq!(answer(413, Some("7")), SendError::TooLarge);
        for status in [301, 307, 401, 403, 404, 405, 410, 415] {
            assert_eq!(answer(status, Some("7")), SendError::Sink(None), "{status}");
        }
    }

    #[test]
    fn a_round_begins_after_one_tenant_and_visits_each_once() {
        // Pages of two tenants, to test more than one page.
        let page = |after: Option<TenantId>| -> Vec<UnsentLedger> {
            let tenants = [2, 3, 5, 7, 8].into_iter().map(TenantId);
            let tenants = tenants.filter(|tenant| Some(*tenant) > after).take(2);
            let (has, end) = (0, 1);
            tenants
                .map(|tenant| UnsentLedger {
                    tenant,
                    last_sent: has,
                    last: end,
                })
                .collect()
        };
        let turns = |from: Option<u32>| {
            let mut round = Round::begin(from.map(TenantId));
            let mut turns = Vec::new();
            loop {
                let mut page = page(round.after);
                if !round.take(&mut page) {
                    return turns;
                }
                turns.extend(page.iter().map(|unsent| unsent.tenant.0));
            }
        };
        assert_eq!(turns(None), [2, 3, 5, 7, 8]);
        assert_eq!(turns(Some(3)), [5, 7, 8, 2, 3]);
        assert_eq!(turns(Some(5)), [7, 8, 2, 3, 5]);
        assert_eq!(turns(Some(8)), [2, 3, 5, 7, 8]);
        // The tenant has no ledger here any more, or nothing to send.
        assert_eq!(turns(Some(6)), [7, 8, 2, 3, 5]);
        assert_eq!(turns(Some(1)), [2, 3, 5, 7, 8]);
    }
}

//! Tests the queues of webhook endpoints: retries, bounds, removal and stored bytes.

use std::time::Duration;

use super::{START, Shard, TENANT, session, shard};
use crate::codec::{self, Blob};
use crate::shard::webhooks::{
    self, Attempt, AttemptResult, Delivery, Endpoint, EndpointId, MAX_LISTED, MAX_PENDING, Place,
    Queue, RETRY_PERIOD, Subject, Target, TenantWebhooks, WebhookEvent, WebhookKind, WebhookStep,
};
use crate::shard::{BillingStep, Command, Erase, Outcome, Rejection, has_remains};
use crate::state::Key;
use crate::time::UnixMillis;

const ID: EndpointId = EndpointId([9; 8]);

fn endpoint() -> Endpoint {
    Endpoint {
        id: ID,
        target: Blob::default(),
        kinds: [WebhookKind::NeedsLogin, WebhookKind::SessionDeleted]
            .into_iter()
            .collect(),
        created: UnixMillis(7),
        is_paused: false,
    }
}

/// A ledger with one endpoint.
struct Ledger(Shard);

impl Ledger {
    fn with_events(count: u64) -> Self {
        let mut ledger = Self(shard());
        ledger.step(WebhookStep::Add(endpoint()));
        ledger.enqueue(WebhookKind::SessionDeleted, count);
        ledger
    }

    fn step(&mut self, step: WebhookStep) -> Outcome {
        self.0.bill(BillingStep::Webhooks(TENANT, Box::new(step)))
    }

    fn enqueue(&mut self, kind: WebhookKind, count: u64) {
        let event = |number| WebhookEvent {
            id: u128::from(number).to_be_bytes(),
            kind,
            time: START,
            subject: Subject::Session(session(1), None),
        };
        let events: Vec<_> = (0..count).map(event).collect();
        webhooks::enqueue(&mut self.0.state, TENANT, &events, self.0.now).unwrap();
    }

    fn webhooks(&self) -> TenantWebhooks {
        TenantWebhooks::load(&self.0.state, TENANT).unwrap()
    }

    fn queue(&self) -> Queue {
        self.webhooks().find(ID).unwrap().1.clone()
    }

    /// Pending, delivered, failed and dropped events.
    fn counts(&self) -> [u64; 4] {
        let queue = self.queue();
        [queue.pending, queue.delivered, queue.failed, queue.dropped]
    }

    /// Acts as a sender that ends a batch at a 503, and records each result twice. `answer` gives the status for the
    /// number of a delivery.
    fn send_for(&mut self, time: Duration, answer: fn(u64) -> u16) {
        let end = self.0.now.plus(time);
        while let Some(due) = self.queue().next_due().filter(|due| *due <= end) {
            self.0.now = self.0.now.max(due);
            let (first, mut attempts) =
                (self.queue().first(&self.0.state, 64).unwrap(), Vec::new());
            for &(place, _) in first.iter().filter(|(place, _)| place.due <= self.0.now) {
                let result = AttemptResult::Status(answer(place.number));
                attempts.push(Attempt { place, result });
                if result == AttemptResult::Status(503) {
                    break;
                }
            }
            assert!(!attempts.is_empty(), "the queue is due, but no delivery");
            self.step(WebhookStep::Record(ID, attempts.clone()));
            let once = self.queue();
            self.step(WebhookStep::Record(ID, attempts));
            assert_eq!(self.queue(), once);
        }
        self.0.now = end;
    }

    fn has_rows(&self) -> bool {
        self.0
            .state
            .0
            .keys()
            .any(|key| matches!(key, Key::WebhookDelivery(..) | Key::WebhookResults(..)))
    }
}

#[test]
fn an_endpoint_that_failed_for_a_minute_gets_everything_within_twenty_seconds() {
    let failures: [fn(u64) -> u16; 2] = [|_| 500, |_| 503];
    for failure in failures {
        for count in [1, 300] {
            let mut ledger = Ledger::with_events(count);
            ledger.send_for(Duration::from_mins(1), failure);
            assert_eq!(ledger.counts(), [count, 0, 0, 0]);
            ledger.send_for(Duration::from_secs(20), |_| 204);
            assert_eq!(ledger.counts(), [0, count, 0, 0]);
            assert!(
                webhooks::deliveries(&ledger.0.state, TENANT, ID)
                    .unwrap()
                    .len()
                    <= MAX_LISTED
            );
        }
    }
}

#[test]
fn an_event_that_is_always_refused_blocks_no_other_and_fails_after_a_day() {
    let answer = |number: u64| if number == 1 { 503 } else { 200 };
    let mut ledger = Ledger::with_events(5);
    ledger.send_for(Duration::from_secs(5), answer);
    assert_eq!(ledger.counts(), [1, 4, 0, 0]);
    ledger.send_for(Duration::from_hours(23), answer);
    ledger.enqueue(WebhookKind::NeedsLogin, 1);
    ledger.send_for(Duration::from_secs(10), answer);
    assert_eq!(ledger.counts(), [1, 5, 0, 0]);
    ledger.send_for(Duration::from_hours(1), answer);
    assert_eq!(ledger.counts(), [0, 5, 1, 0]);
    let oldest = webhooks::deliveries(&ledger.0.state, TENANT, ID)
        .unwrap()
        .pop()
        .unwrap();
    assert!(
        (60..90).contains(&oldest.attempts) && oldest.next_try.is_none(),
        "{oldest:?}"
    );
}

#[test]
fn an_old_queue_survives_a_short_failure_and_ends_if_its_endpoint_stays_down() {
    let mut ledger = Ledger::with_events(1000);
    ledger.0.now = START.plus(RETRY_PERIOD);
    ledger.send_for(Duration::from_secs(10), |_| 503);
    assert_eq!(ledger.counts(), [1000, 0, 0, 0]);
    ledger.send_for(Duration::from_mins(10), |_| 503);
    let [tried, _, failed, _] = ledger.counts();
    assert!(tried < 110 && failed > 890, "{tried} {failed}");
}

#[test]
fn a_full_queue_counts_what_it_drops_and_deletions_leave_room_for_logins() {
    let mut ledger = Ledger::with_events(MAX_PENDING);
    ledger.enqueue(WebhookKind::EndsSoon, 3);
    assert_eq!(ledger.counts(), [40_000, 0, 0, 10_000]);
    ledger.enqueue(WebhookKind::NeedsLogin, 10_001);
    assert_eq!(ledger.counts(), [MAX_PENDING, 0, 0, 10_001]);
    assert!(
        WebhookStep::Test(ID, [0; 16])
            .rejection(&ledger.webhooks())
            .is_some()
    );
}

#[test]
fn alerts_pass_a_backlog_of_deletions_in_their_own_order() {
    let mut ledger = Ledger::with_events(1);
    for (kind, count) in [
        (WebhookKind::SessionDeleted, 99),
        (WebhookKind::NeedsLogin, 2),
    ] {
        ledger.0.now = ledger.0.now.plus(Duration::from_secs(1));
        ledger.enqueue(kind, count);
    }
    let first = ledger.queue().first(&ledger.0.state, 4).unwrap();
    let numbers: Vec<_> = first.iter().map(|(place, _)| place.number).collect();
    assert_eq!(numbers, [1, 101, 102, 2]);
    ledger.send_for(Duration::ZERO, |_| 204);
    assert_eq!(ledger.counts(), [0, 102, 0, 0]);
}

#[test]
fn an_alert_that_has_failed_still_passes_a_backlog_of_deletions() {
    let mut ledger = Ledger::with_events(1);
    for _ in 0..20 {
        ledger.0.now = ledger.0.now.plus(Duration::from_secs(1));
        ledger.enqueue(WebhookKind::SessionDeleted, 100);
    }
    ledger.enqueue(WebhookKind::NeedsLogin, 1);
    let alert = |ledger: &Ledger| {
        let first = ledger.queue().first(&ledger.0.state, 256).unwrap();
        let is_alert = |delivery: &Delivery| delivery.event.kind == WebhookKind::NeedsLogin;
        let mut first = first.into_iter();
        first.find(|(_, delivery)| is_alert(delivery))
    };
    let (place, result) = (alert(&ledger).unwrap().0, AttemptResult::Status(500));
    for _repeated in 0..2 {
        ledger.step(WebhookStep::Record(ID, vec![Attempt { place, result }]));
        assert!(alert(&ledger).unwrap().0.due > place.due);
    }
}

#[test]
fn the_subscription_of_a_ledger_that_was_lost_is_newer_than_the_one_before() {
    let mut old = Ledger::with_events(0);
    old.step(WebhookStep::Remove(ID));
    let mut new = Ledger(shard());
    new.0.now = old.0.now.plus(Duration::from_mins(1));
    new.step(WebhookStep::Add(endpoint()));
    assert!(new.webhooks().subscription().version > old.webhooks().subscription().version);
}

#[test]
fn a_silent_shard_pauses_no_endpoint_and_its_event_waits_for_ten_minutes() {
    let mut ledger = Ledger::with_events(1);
    let first = |ledger: &Ledger| ledger.queue().first(&ledger.0.state, 1).unwrap().remove(0);
    for (minutes, waits) in [(0, true), (9, true), (10, false)] {
        ledger.0.now = START.plus(Duration::from_mins(minutes));
        let (place, result) = (first(&ledger).0, AttemptResult::NotSent);
        ledger.step(WebhookStep::Record(ID, vec![Attempt { place, result }]));
        assert_eq!(first(&ledger).1.waits_for_details(), waits);
    }
    ledger.enqueue(WebhookKind::NeedsLogin, 1);
    assert_eq!(ledger.queue().next_due(), Some(ledger.0.now));
}

#[test]
fn a_removed_endpoint_leaves_no_rows_and_no_backup_brings_it_back() {
    let mut ledger = Ledger::with_events(600);
    ledger.send_for(Duration::ZERO, |number| if number < 9 { 200 } else { 503 });
    let backup = ledger.webhooks().into_backup().unwrap();
    ledger.step(WebhookStep::Remove(ID));
    ledger.step(WebhookStep::Restore(backup));
    assert!(ledger.webhooks().subscription().kinds.is_empty());
    while !ledger.webhooks().removed.is_empty() {
        ledger.step(WebhookStep::Purge);
    }
    assert!(!ledger.has_rows());
}

#[test]
fn an_erased_tenant_leaves_no_endpoint_and_gets_none() {
    let mut ledger = Ledger::with_events(600);
    ledger.0.apply(Command::Erase(TENANT, Erase::Tenant));
    while has_remains(&ledger.0.state, TENANT).unwrap() {
        ledger.0.apply(Command::Erase(TENANT, Erase::Remains));
    }
    assert_eq!(
        ledger.step(WebhookStep::Add(endpoint())),
        Outcome::Rejected(Rejection::Erased)
    );
    assert!(!ledger.has_rows() && ledger.webhooks() == TenantWebhooks::default());
}

#[test]
fn the_stored_bytes_of_webhooks_stay() {
    let same = |bytes: &[u8], expected: &str| {
        let expected = expected.replace("ID", &"09".repeat(8)).replace(' ', "");
        assert_eq!(hex::encode(bytes), expected);
    };
    let mut ledger = Ledger(shard());
    ledger.0.now = UnixMillis(8);
    ledger.step(WebhookStep::Add(endpoint()));
    ledger.step(WebhookStep::Test(ID, [9; 16]));
    let (place, delivery): (Place, _) = ledger.queue().first(&ledger.0.state, 1).unwrap().remove(0);
    same(
        &codec::encode(&delivery),
        "06 01 01IDID 0205 0308 0400 00 0208 00",
    );
    let result = AttemptResult::Status(200);
    let record = WebhookStep::Record(ID, vec![Attempt { place, result }]);
    same(&codec::encode(&record), "06 04 ID 01 0801 00c8");
    ledger.step(record);
    let stored = |key| ledger.0.state.0.get(&key).unwrap().clone();
    same(
        &stored(Key::WebhookResults(TENANT, 8)),
        "06 01 0101 02IDID 0305 0408 0501 06010800c8 00",
    );
    let queue = format!("01{:02x} 0208 0301 0501 0808 00", TENANT.0);
    same(
        &stored(Key::Webhooks(TENANT)),
        &format!("06 0108 0201 01ID 0200 0305 0407 00 {queue} 04010000 00"),
    );
    same(
        &codec::encode(&ledger.webhooks().subscription()),
        "06 08 05",
    );
    let target = Target {
        url: "u".to_owned(),
        secret: "s".to_owned(),
        format: webhooks::EventFormat::Json,
    };
    same(&codec::encode(&target), "06 010175 020173 00");
    let format = webhooks::EventFormat::Slack;
    let slack = Target { format, ..target };
    same(&codec::encode(&slack), "06 010175 020173 0301 00");
}

#[test]
fn a_pause_that_an_endpoint_asks_for_lasts_at_most_an_hour() {
    let mut ledger = Ledger::with_events(1);
    ledger.step(WebhookStep::Hold(
        ID,
        webhooks::Hold::RetryAfter(Duration::MAX),
    ));
    assert_eq!(
        ledger.queue().next_due(),
        Some(ledger.0.now.plus(Duration::from_hours(1)))
    );
}

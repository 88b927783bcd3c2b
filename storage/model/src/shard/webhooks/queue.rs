//! The queue of one endpoint, in the order in which its deliveries are due, and the results of the last ones.
//!
//! A failed delivery moves behind those that are due, so an event that the endpoint always refuses blocks no other.
//! In a backlog of deletions, an event of another kind moves behind only the first of them.

use std::cmp::Reverse;
use std::time::Duration;

use super::delivery::{MAX_DELAY, doubled};
use super::{Attempt, AttemptResult, Delivery, DeliveryReport, Place, WebhookEvent};
use crate::codec;
use crate::id::TenantId;
use crate::state::{self, Key, StateError, StateRead, StateWrite};
use crate::tagged_fields;
use crate::tenant::WebhookKind;
use crate::time::UnixMillis;

/// Most events that wait for an endpoint. Further ones are dropped and counted.
pub const MAX_PENDING: u64 = 50_000;
/// Deletions come in bulk. They leave this much of the queue to the other kinds.
const RESERVED: u64 = 10_000;
/// Most ended deliveries of an endpoint that are remembered, and most pending ones that are listed.
pub const MAX_LISTED: usize = 100;
/// The longest pause of an endpoint after attempts that have all failed.
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Most deliveries that one command gives up untried, or removes with their endpoint.
const MAX_REMOVED: usize = 256;
/// About so many deletions of a backlog are sent before an event of another kind is tried again: two batches.
const MAX_AHEAD_OF_RETRY: usize = 128;

/// The counters of an endpoint's queue. Each delivery has a key of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Queue {
    tenant: TenantId,
    /// Names the queue in keys. A tenant uses each number once.
    number: u64,
    /// The number of the last delivery.
    added: u64,
    /// Events that wait.
    pub pending: u64,
    /// Events that the endpoint has accepted.
    pub delivered: u64,
    /// Events that it has not accepted within a day.
    pub failed: u64,
    /// Events for which the queue had no room.
    pub dropped: u64,
    /// No delivery is due earlier. Scans begin here, behind the keys that were deleted.
    first_due: UnixMillis,
    /// The batches without a success since the last success.
    failed_batches: u32,
    backoff_until: UnixMillis,
    /// Whether the endpoint is paused because it has responded with 410.
    pub is_gone: bool,
}
tagged_fields!(Queue { 1: tenant, 2: number } optional {
    3: added, 4: pending, 5: delivered, 6: failed, 7: dropped, 8: first_due, 9: failed_batches, 10: backoff_until,
    11: is_gone
});

impl Queue {
    pub(super) const fn new(tenant: TenantId, number: u64) -> Self {
        Self {
            tenant,
            number,
            added: 0,
            pending: 0,
            delivered: 0,
            failed: 0,
            dropped: 0,
            first_due: UnixMillis(0),
            failed_batches: 0,
            backoff_until: UnixMillis(0),
            is_gone: false,
        }
    }

    const fn key(&self, place: Place) -> Key {
        Key::WebhookDelivery(self.tenant, self.number, place.due, place.number)
    }

    const fn results_key(&self) -> Key {
        Key::WebhookResults(self.tenant, self.number)
    }

    /// When the next attempt is due. `None` if no event waits.
    #[must_use]
    pub fn next_due(&self) -> Option<UnixMillis> {
        (self.pending > 0).then(|| self.first_due.max(self.backoff_until))
    }

    /// Lets no delivery be due during this pause.
    pub(super) fn wait(&mut self, pause: Duration, now: UnixMillis) {
        self.backoff_until = self.backoff_until.max(now.plus(pause.min(MAX_DELAY)));
    }

    /// The deliveries that are due first, at most `limit`.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn first(
        &self,
        state: &impl StateRead,
        limit: usize,
    ) -> Result<Vec<(Place, Delivery)>, StateError> {
        let limit = limit.min(usize::try_from(self.pending).unwrap_or(limit));
        let mut found = Vec::new();
        if limit == 0 {
            return Ok(found);
        }
        let from = Key::WebhookDelivery(self.tenant, self.number, self.first_due, 0);
        for (key, value) in state.scan_tenant(&from, limit)? {
            if let Key::WebhookDelivery(tenant, queue, due, number) = key
                && (tenant, queue) == (self.tenant, self.number)
            {
                found.push((Place { due, number }, codec::decode(&value)?));
            }
        }
        Ok(found)
    }

    fn results(&self, state: &impl StateRead) -> Result<Vec<DeliveryReport>, StateError> {
        Ok(state::load(state, &self.results_key())?.unwrap_or_default())
    }

    /// The deliveries that have ended last and those that are due first, the newest event first.
    pub(super) fn reports(
        &self,
        state: &impl StateRead,
    ) -> Result<Vec<DeliveryReport>, StateError> {
        let mut reports = self.results(state)?;
        for (place, delivery) in self.first(state, MAX_LISTED)? {
            reports.push(delivery.report(place.number, Some(place.due.max(self.backoff_until))));
        }
        reports.sort_by_key(|report| Reverse(report.number));
        Ok(reports)
    }

    pub(super) fn has_room(&self, kind: WebhookKind) -> bool {
        let reserved = if kind == WebhookKind::SessionDeleted {
            RESERVED
        } else {
            0
        };
        self.pending.saturating_add(reserved) < MAX_PENDING
    }

    pub(super) fn push(
        &mut self,
        state: &mut impl StateWrite,
        event: &WebhookEvent,
        now: UnixMillis,
    ) {
        if !self.has_room(event.kind) {
            self.dropped = self.dropped.saturating_add(1);
            return;
        }
        self.added = self.added.saturating_add(1);
        let delivery = Delivery {
            event: event.clone(),
            since: now,
            attempts: 0,
            last: None,
        };
        // A login that needs a person must not wait for thousands of deletions.
        let due = if self.pending > 0 && event.kind != WebhookKind::SessionDeleted {
            self.first_due.min(now)
        } else {
            now
        };
        self.put(
            state,
            Place {
                due,
                number: self.added,
            },
            &delivery,
        );
    }

    fn put(&mut self, state: &mut impl StateWrite, place: Place, delivery: &Delivery) {
        if self.pending == 0 || place.due < self.first_due {
            self.first_due = place.due;
        }
        self.pending = self.pending.saturating_add(1);
        state.put(self.key(place), codec::encode(delivery));
    }

    fn remove(&mut self, state: &mut impl StateWrite, place: Place) {
        self.pending = self.pending.saturating_sub(1);
        state.delete(self.key(place));
    }

    /// Ends or postpones the deliveries of a batch.
    pub(super) fn record(
        &mut self,
        state: &mut impl StateWrite,
        attempts: &[Attempt],
        now: UnixMillis,
    ) -> Result<(), StateError> {
        let (mut ended, mut was_called) = (Vec::new(), false);
        let has_failure = attempts.iter().any(|attempt| !attempt.result.is_success());
        let within_backlog = if has_failure {
            self.time_within_backlog(state, now)?
        } else {
            None
        };
        for &Attempt { place, result } in attempts {
            let Some(mut delivery): Option<Delivery> = state::load(state, &self.key(place))? else {
                continue;
            };
            was_called |= result != AttemptResult::NotSent;
            self.remove(state, place);
            if delivery.attempts == 0 {
                delivery.since = now;
            }
            delivery.attempts = delivery.attempts.saturating_add(1);
            delivery.last = Some((now, result));
            if result.is_success() {
                self.delivered = self.delivered.saturating_add(1);
            } else if delivery.is_over(now) {
                self.failed = self.failed.saturating_add(1);
            } else {
                let mut due = delivery.next_try(now);
                if delivery.event.kind != WebhookKind::SessionDeleted
                    && let Some(earlier) = within_backlog.filter(|time| *time > place.due)
                {
                    due = due.min(earlier);
                }
                self.put(state, Place { due, ..place }, &delivery);
                continue;
            }
            ended.push(delivery.report(place.number, None));
        }
        if attempts.iter().any(|attempt| attempt.result.is_success()) {
            (self.failed_batches, self.backoff_until) = (0, UnixMillis(0));
        } else if was_called {
            ended.extend(self.back_off(state, now)?);
        }
        if let Some((place, _)) = self.first(state, 1)?.first() {
            self.first_due = place.due;
        }
        if !ended.is_empty() {
            let mut results = self.results(state)?;
            results.append(&mut ended);
            results.drain(..results.len().saturating_sub(MAX_LISTED));
            state.put(self.results_key(), codec::encode(&results));
        }
        Ok(())
    }

    /// If more than [`MAX_AHEAD_OF_RETRY`] deletions may be due: the time that sorts just behind so many deliveries.
    fn time_within_backlog(
        &self,
        state: &impl StateRead,
        now: UnixMillis,
    ) -> Result<Option<UnixMillis>, StateError> {
        let first = self.first(state, MAX_AHEAD_OF_RETRY + 1)?;
        let deletion = first.get(MAX_AHEAD_OF_RETRY).filter(|(place, delivery)| {
            place.due <= now && delivery.event.kind == WebhookKind::SessionDeleted
        });
        Ok(deletion.map(|(place, _)| place.due.plus(Duration::from_millis(1))))
    }

    /// Pauses an endpoint that has accepted nothing of a batch. One that is down gets too few attempts to end a long
    /// queue, so its old deliveries end without a last attempt. Returns these.
    fn back_off(
        &mut self,
        state: &mut impl StateWrite,
        now: UnixMillis,
    ) -> Result<Vec<DeliveryReport>, StateError> {
        /// After so many failed batches in a row, the endpoint counts as down.
        const DOWN_AFTER: u32 = 100;
        self.failed_batches = self.failed_batches.saturating_add(1);
        self.backoff_until = now.plus(doubled(self.failed_batches, MAX_BACKOFF));
        let mut ended = Vec::new();
        if self.failed_batches < DOWN_AFTER {
            return Ok(ended);
        }
        for (place, delivery) in self.first(state, MAX_REMOVED)? {
            if delivery.is_over(now) {
                self.remove(state, place);
                self.failed = self.failed.saturating_add(1);
                ended.push(delivery.report(place.number, None));
            }
        }
        Ok(ended)
    }

    /// Removes a part of the queue of a removed endpoint. Returns whether nothing is left.
    pub(super) fn purge(&mut self, state: &mut impl StateWrite) -> Result<bool, StateError> {
        state.delete(self.results_key());
        let first = self.first(state, MAX_REMOVED)?;
        for (place, _) in &first {
            self.remove(state, *place);
            self.first_due = place.due;
        }
        Ok(first.len() < MAX_REMOVED)
    }
}

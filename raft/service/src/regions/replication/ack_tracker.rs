//! Tracks what another region has of a shard that this node leads, and waits for that.
//!
//! Parts of the feed are under way at the same time, and may be acknowledged in any order. The region has a session's
//! change in two cases:
//! - The change's position in the feed is not after [`State::upto`].
//! - An acknowledged part had the session with this [`ChangeStamp`] or a later one. A lock changes no version.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use model::id::{RegionId, SessionKey, TenantId};
use model::shard::{ChangeStamp, Record};
use model::tenant::replication::{ReplicationMode, SilentSuccessor};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout_at};

use super::Replication;
use super::held_back::HeldBack;
use super::position::{feed_position, lives_here};
use crate::error::{NotReadyReason, TryError};
use crate::node::view::View;
use raft_api::shard::ShardGroup;

/// A session, its stamp, and its position in the feed.
pub(crate) type FeedEntry = (SessionKey, ChangeStamp, u64);

/// A successor that lacks a write for this long does not answer: it is silent.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
struct State {
    /// The region has all changes up to here, except those that are held back.
    upto: u64,
    /// The ends of the parts under way, and whether each is acknowledged.
    parts: BTreeMap<u64, bool>,
    /// Sessions that were acknowledged out of order, with their stamps and positions in the feed.
    out_of_order: HashMap<SessionKey, (ChangeStamp, u64)>,
    waiting: BTreeMap<SessionKey, Vec<Waiter>>,
    /// Sessions that requests wait for and that were not expedited yet, by their positions in the feed.
    urgent: BTreeMap<u64, SessionKey>,
    /// Sessions in expedited parts that are under way.
    expedited: HashMap<SessionKey, ChangeStamp>,
    /// Since when requests have waited without any acknowledgement.
    unanswered_since: Option<Instant>,
    /// When the region last had all changes that there were.
    complete_at: Option<Instant>,
}

impl State {
    /// The region has all changes up to here. Requests that wait for an earlier position must ask again, because their
    /// session has got another position.
    fn advance(&mut self, done: u64) {
        self.out_of_order.retain(|_, (_, number)| *number > done);
        self.urgent = self.urgent.split_off(&done.saturating_add(1));
        self.waiting.retain(|_, waiting| {
            waiting.retain(|it| it.number > done);
            !waiting.is_empty()
        });
    }
}

/// A request that waits until the region has a session.
struct Waiter {
    /// The session's position in the feed.
    number: u64,
    stamp: ChangeStamp,
    done: oneshot::Sender<()>,
}

/// What a region has of a shard.
#[derive(Default)]
pub(crate) struct AckTracker {
    state: Mutex<State>,
    /// Notified when a request begins to wait.
    pub(crate) wake: Notify,
    /// The region did not answer in time, and has taken nothing since.
    pub(super) silent: AtomicBool,
    /// Sessions that the region lacks although it answers.
    pub(crate) held_back: HeldBack,
}

enum AckState {
    /// The region has the session.
    Acknowledged,
    /// The region has the session if its position in the feed is still the same.
    IfUnchanged,
    /// Completes when the region has the session. The region counts as silent at the given time.
    Wait(oneshot::Receiver<()>, Instant),
}

impl AckTracker {
    /// A stream begins after this position. Waiting requests ask again.
    pub(crate) fn begin_stream(&self, upto: u64) {
        self.held_back.clear();
        let mut state = self.state.lock();
        (state.upto, state.parts) = (upto, BTreeMap::new());
        state.out_of_order.clear();
        state.waiting.clear();
        state.urgent.clear();
        state.expedited.clear();
        state.complete_at.get_or_insert_with(Instant::now);
    }

    /// A part up to this position is under way.
    pub(crate) fn part_started(&self, upto: u64) {
        self.state.lock().parts.insert(upto, false);
    }

    /// These sessions are under way in an expedited part. Further requests for them only wait.
    pub(crate) fn expedited_started(&self, sessions: &[FeedEntry]) {
        let known = sessions.iter().map(|(key, stamp, _)| (*key, *stamp));
        self.state.lock().expedited.extend(known);
    }

    /// This node does not lead any more. Waiting requests ask the new leader.
    pub(super) fn stop(&self) {
        self.silent.store(false, Ordering::Relaxed);
        self.held_back.clear();
        let mut state = self.state.lock();
        state.waiting.clear();
        state.urgent.clear();
        state.expedited.clear();
        state.unanswered_since = None;
    }

    /// The region has these sessions as they were at these positions. `upto` is the end of their part; `None` for an
    /// expedited one.
    pub(crate) fn acknowledge(&self, upto: Option<u64>, sessions: &[FeedEntry]) {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        if let Some(there) = upto.and_then(|upto| state.parts.get_mut(&upto)) {
            *there = true;
        }
        let before = state.upto;
        while let Some(first) = state.parts.first_entry().filter(|it| *it.get()) {
            state.upto = state.upto.max(first.remove_entry().0);
        }
        state.unanswered_since = None;
        self.silent.store(false, Ordering::Relaxed);
        let done = state.upto;
        for (key, stamp, number) in sessions.iter().filter(|it| it.2 > done) {
            let known = state.out_of_order.entry(*key).or_insert((*stamp, *number));
            *known = (known.0.max(*stamp), known.1.max(*number));
        }
        for (key, stamp, _) in sessions {
            if state.expedited.get(key).is_some_and(|it| it <= stamp) {
                state.expedited.remove(key);
            }
            let Some(waiting) = state.waiting.get_mut(key) else {
                continue;
            };
            for it in waiting.extract_if(.., |it| it.stamp <= *stamp) {
                // The request may have ended by itself.
                it.done.send(()).unwrap_or_default();
            }
            if waiting.is_empty() {
                state.waiting.remove(key);
            }
        }
        if done > before {
            state.advance(done);
        }
    }

    /// Whether the region got a session's change at this position out of order. The sender then skips it.
    pub(crate) fn has_out_of_order(&self, key: SessionKey, number: u64) -> bool {
        let state = self.state.lock();
        let known = state.out_of_order.get(&key);
        known.is_some_and(|(_, there)| *there == number)
    }

    /// The region had all changes at this time, except those that are held back.
    pub(crate) fn set_complete_at(&self, then: Instant) {
        self.silent.store(false, Ordering::Relaxed);
        if self.held_back.is_empty() {
            self.state.lock().complete_at = Some(then);
        }
    }

    /// The region cannot take this session now. Ends the waiting of all requests for its tenant, so that they ask
    /// again.
    pub(crate) fn hold_back(&self, key: SessionKey, number: u64) {
        self.held_back.add(key.tenant, (number, key.session));
        let mut state = self.state.lock();
        state
            .waiting
            .retain(|waiting, _| waiting.tenant != key.tenant);
    }

    /// How long the region has lacked something, if the feed's last change has this number.
    pub(crate) fn lag(&self, last: u64) -> Duration {
        let upto = self.complete_upto();
        let mut state = self.state.lock();
        // The time counts from now for a region that has not reported yet.
        let as_of = *state.complete_at.get_or_insert_with(Instant::now);
        match upto < last {
            true => as_of.elapsed(),
            false => Duration::ZERO,
        }
    }

    /// The region has all changes up to here, except those that are held back.
    pub(crate) fn upto(&self) -> u64 {
        self.state.lock().upto
    }

    /// Whether the region has all changes of a tenant up to a position in the feed.
    pub(super) fn has_all(&self, tenant: TenantId, number: u64) -> bool {
        // Read in this order: a session is noted as held back before `upto` passes it.
        self.upto() >= number && !self.held_back.lacks(tenant, number)
    }

    /// The region has all changes up to here: a new stream may continue from there.
    pub(crate) fn complete_upto(&self) -> u64 {
        self.held_back.before_first(self.upto())
    }

    pub(crate) fn has_waiters(&self) -> bool {
        let state = self.state.lock();
        let mut all = state.waiting.values().flatten();
        all.any(|it| !it.done.is_closed())
    }

    /// The first session that a request waits for, of those with positions in the feed after `after` and up to `upto`.
    /// Each is returned once.
    pub(crate) fn next_urgent(&self, after: u64, upto: u64) -> Option<SessionKey> {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        loop {
            let mut late = state.urgent.range(after.saturating_add(1)..);
            let (number, key) = late.next().map(|it| (*it.0, *it.1))?;
            if number > upto {
                return None;
            }
            state.urgent.remove(&number);
            let mut waiting = state.waiting.get(&key).into_iter().flatten();
            let under_way = state.expedited.get(&key);
            let lacks = |it: &Waiter| under_way.is_none_or(|there| *there < it.stamp);
            if waiting.any(|it| !it.done.is_closed() && lacks(it)) {
                return Some(key);
            }
        }
    }

    /// Whether requests have waited for [`SUCCESSOR_TIMEOUT`] without any acknowledgement.
    fn is_timed_out(&self) -> bool {
        let since = self.state.lock().unanswered_since;
        since.is_some_and(|since| since.elapsed() >= SUCCESSOR_TIMEOUT)
    }

    /// Whether the region has a session's stamp, which is at position `number` in the feed. If not, a request can
    /// wait.
    fn check(&self, key: SessionKey, number: u64, stamp: ChangeStamp) -> AckState {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        if state
            .out_of_order
            .get(&key)
            .is_some_and(|(there, _)| *there >= stamp)
        {
            return AckState::Acknowledged;
        }
        if number <= state.upto {
            return AckState::IfUnchanged;
        }
        let (done, waits) = oneshot::channel();
        let waiting = state.waiting.entry(key).or_default();
        waiting.retain(|it| !it.done.is_closed());
        if waiting.iter().all(|it| it.stamp < stamp) {
            state.urgent.insert(number, key);
        }
        waiting.push(Waiter {
            number,
            stamp,
            done,
        });
        let since = *state.unanswered_since.get_or_insert_with(Instant::now);
        AckState::Wait(waits, since + SUCCESSOR_TIMEOUT)
    }
}

impl Replication {
    /// Waits until a session may be acknowledged or shown as this replica has it. With `geo-sync`, the successor must
    /// have this state, too. In any case, this region must still be allowed to serve the session. This node must lead
    /// the session's shard.
    pub(crate) async fn until_replicated(
        &self,
        group: &Arc<dyn ShardGroup>,
        key: SessionKey,
        deadline: Instant,
    ) -> Result<(), TryError> {
        if !self.node.has_other_regions() {
            return Ok(());
        }
        let Some((change, stamp)) = feed_position(group, key)? else {
            return Ok(());
        };
        let settings = self.tenant_replication(key.tenant)?;
        if settings.mode == ReplicationMode::GeoSync
            && !self.successor_has(group, key, deadline).await?
        {
            self.node.metrics.copies_degraded.increment(1);
            if settings.when_silent == SilentSuccessor::Stop {
                return Err(TryError::NotReady(NotReadyReason::SuccessorBehind));
            }
            self.degraded.lock().insert((group.id(), key.tenant));
        }
        self.last_acknowledged.drop_before(key, stamp);
        self.leases.may_serve(group.id(), Some(change))
    }

    /// Waits until the successor knows that a session has moved away, if the successor may take over by itself.
    pub(crate) async fn until_move_known(
        &self,
        group: &Arc<dyn ShardGroup>,
        key: SessionKey,
        deadline: Instant,
    ) -> Result<(), TryError> {
        let away = match Record::load(&View::of(group)?, key.tenant, key.session)? {
            Some(Record::Moved(away)) => away,
            Some(Record::Replica(copied)) => copied.pointer,
            _ => return Ok(()),
        };
        if !away.change.is_some_and(|change| change.leased) {
            return Ok(());
        }
        if !group.is_leader() {
            return Err(TryError::NotLeader(group.leader()));
        }
        // The successor is the session's new home region, so it knows.
        let knows = self
            .tenant_replication(key.tenant)?
            .all_successors(|to| to == away.home);
        match knows || self.successor_has(group, key, deadline).await? {
            true => self.leases.may_serve(group.id(), away.change),
            false => Err(TryError::NotReady(NotReadyReason::SuccessorBehind)),
        }
    }

    /// Waits until a region has a session as this replica shows it. Returns `false` if the region does not
    /// answer or cannot take the session.
    pub(super) async fn region_has(
        &self,
        to: RegionId,
        group: &Arc<dyn ShardGroup>,
        key: SessionKey,
        deadline: Instant,
    ) -> Result<bool, TryError> {
        let Some((mut change, stamp)) = feed_position(group, key)? else {
            return Ok(true);
        };
        let sent = self.ack_tracker(group.id(), to);
        let is_held_back = |number| -> Result<bool, TryError> {
            Ok(sent.held_back.lacks(key.tenant, number) && lives_here(group, key)?)
        };
        while !sent.silent.load(Ordering::Relaxed) {
            if !group.is_leader() {
                return Err(TryError::NotLeader(group.leader()));
            }
            if is_held_back(change.number)? {
                return Ok(false);
            }
            match sent.check(key, change.number, stamp) {
                AckState::Acknowledged => return Ok(true),
                AckState::IfUnchanged => match feed_position(group, key)? {
                    Some((now, _)) if now.number != change.number => change = now,
                    // The session may have been held back since the last check.
                    _ => return Ok(!is_held_back(change.number)?),
                },
                AckState::Wait(waits, until) => {
                    sent.wake.notify_one();
                    match timeout_at(until.min(deadline), waits).await {
                        Ok(Ok(())) => return Ok(true),
                        // The stream has begun again, or has passed the number. A split may have taken the session.
                        Ok(Err(_)) => {
                            feed_position(group, key)?;
                            continue;
                        }
                        Err(_) => {}
                    }
                    if Instant::now() >= deadline {
                        return Err(TryError::NotReady(NotReadyReason::SuccessorBehind));
                    }
                    if sent.is_timed_out() {
                        sent.silent.store(true, Ordering::Relaxed);
                        tracing::warn!(group = %group.id(), region = to.get(), "the successor region does not acknowledge writes");
                    }
                }
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use model::id::{SessionId, Version};
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    fn key(number: u8) -> SessionKey {
        SessionKey::new(TenantId(1), SessionId::from_bytes([number; 16]))
    }

    fn stamp(revision: u64) -> ChangeStamp {
        Version::new(1, revision).into()
    }

    fn waits(sent: &AckTracker, number: u8, place: (u64, ChangeStamp)) -> oneshot::Receiver<()> {
        match sent.check(key(number), place.0, place.1) {
            AckState::Wait(waits, _) => waits,
            AckState::Acknowledged | AckState::IfUnchanged => panic!("it was not sent"),
        }
    }

    #[test]
    fn a_waiting_request_ends_when_its_version_or_a_later_one_is_acknowledged() {
        let sent = AckTracker::default();
        sent.begin_stream(10);
        assert!(matches!(
            sent.check(key(1), 10, stamp(1)),
            AckState::IfUnchanged
        ));
        let mut first = waits(&sent, 1, (12, stamp(2)));
        let mut second = waits(&sent, 2, (20, stamp(1)));
        let mut third = waits(&sent, 2, (21, stamp(3)));
        sent.part_started(12);
        sent.part_started(20);
        sent.acknowledge(Some(20), &[(key(2), stamp(2), 20)]);
        assert!(second.try_recv().is_ok() && first.try_recv().is_err());
        assert!(third.try_recv().is_err());
        assert_eq!(sent.upto(), 10);
        assert!(matches!(
            sent.check(key(2), 20, stamp(2)),
            AckState::Acknowledged
        ));
        sent.acknowledge(Some(12), &[(key(1), stamp(2), 12)]);
        assert!(first.try_recv().is_ok());
        assert_eq!(sent.upto(), 20);
        assert!(matches!(
            sent.check(key(2), 20, stamp(2)),
            AckState::IfUnchanged
        ));
    }

    #[test]
    fn a_session_is_expedited_once_and_requests_ask_again_when_a_new_stream_begins() {
        let sent = AckTracker::default();
        sent.begin_stream(10);
        let mut early = waits(&sent, 1, (12, stamp(1)));
        drop(waits(&sent, 4, (400, stamp(1))));
        let mut late = waits(&sent, 2, (500, stamp(3)));
        let again = waits(&sent, 2, (500, stamp(3)));
        let hurried = || sent.next_urgent(100, 500);
        assert_eq!(sent.next_urgent(100, 499), None);
        assert_eq!((hurried(), hurried()), (Some(key(2)), None));
        drop(again);
        sent.expedited_started(&[(key(2), stamp(3), 500)]);
        let second = waits(&sent, 2, (500, stamp(3)));
        assert_eq!(hurried(), None, "it is under way");
        drop(second);
        sent.part_started(100);
        sent.part_started(500);
        sent.acknowledge(None, &[(key(2), stamp(3), 500)]);
        assert!(late.try_recv().is_ok() && early.try_recv().is_err());
        assert_eq!(sent.upto(), 10);
        // That the region has the session is remembered until its turn in the feed, and not after it.
        assert!(matches!(
            sent.check(key(2), 500, stamp(3)),
            AckState::Acknowledged
        ));
        assert!(sent.has_out_of_order(key(2), 500) && !sent.has_out_of_order(key(2), 501));
        // Session 5 has got another position in the feed: a request that waits for the old one asks again.
        let mut moved = waits(&sent, 5, (90, stamp(1)));
        sent.acknowledge(Some(100), &[(key(1), stamp(1), 12)]);
        assert_eq!(moved.try_recv(), Err(TryRecvError::Closed));
        sent.acknowledge(Some(500), &[]);
        assert_eq!(sent.upto(), 500);
        assert!(sent.state.lock().out_of_order.is_empty());
        assert!(sent.state.lock().urgent.is_empty());
        assert!(sent.state.lock().expedited.is_empty());
        let mut lost = waits(&sent, 3, (600, stamp(1)));
        sent.begin_stream(700);
        assert_eq!(lost.try_recv(), Err(TryRecvError::Closed));
        let asked = sent.check(key(3), 600, stamp(1));
        assert!(matches!(asked, AckState::IfUnchanged));
    }
}

//! Tenants whose sessions cannot be sent to another region, because a node there or this node lacks a master key.
//!
//! Sessions of all other tenants are sent as usual.
//!
//! Guarantee: the region never counts as complete beyond the first session that was held back. So the next stream sends
//! this session again, whichever node leads then.
//!
//! Every [`RETRY_INTERVAL`], one session of each such tenant is tried. When one arrives, the stream begins again from
//! where the region has all changes.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use model::id::{SessionId, TenantId};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Between two tries whether the master key is there.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Tenants that are tried at a time.
const MAX_TENANTS_PER_ATTEMPT: usize = 32;
/// Most tenants that are remembered one by one. Sessions of further tenants are sent and refused each time.
const MAX_TENANTS: usize = 10_000;
/// Further tenants share this many entries, by their numbers. Tenants that share an entry count as held back together.
const SHARED_ENTRIES: u32 = 1 << 16;

/// A session's position in the feed, and its id.
type HeldSession = (u64, SessionId);

#[derive(Default)]
struct State {
    /// The first position in the feed that the region lacks.
    first: Option<u64>,
    /// For each tenant, the first position that the region lacks, and the session that was held back last.
    tenants: BTreeMap<TenantId, HeldSession>,
    /// The same first positions for tenants beyond [`MAX_TENANTS`], by their numbers modulo [`SHARED_ENTRIES`].
    others: BTreeMap<u32, u64>,
    /// When tenants were tried last, and the last of these tenants.
    tried: Option<(Instant, Option<TenantId>)>,
}

impl State {
    /// The first position in the feed that the region may lack of a tenant.
    fn first_of(&self, tenant: TenantId) -> Option<u64> {
        let known = self.tenants.get(&tenant).map(|(first, _)| *first);
        known.or_else(|| self.others.get(&(tenant.0 % SHARED_ENTRIES)).copied())
    }
}

/// What one region lacks of one shard because a master key is missing.
#[derive(Default)]
pub(crate) struct HeldBack(Mutex<State>);

impl HeldBack {
    /// Records that a session was not delivered.
    pub(crate) fn add(&self, tenant: TenantId, (number, session): HeldSession) {
        let mut state = self.0.lock();
        state.first = Some(state.first.map_or(number, |first| first.min(number)));
        state.tried.get_or_insert_with(|| (Instant::now(), None));
        let has_room = state.tenants.len() < MAX_TENANTS;
        match state.tenants.get_mut(&tenant) {
            Some(known) => *known = (known.0.min(number), session),
            None if has_room => {
                state.tenants.insert(tenant, (number, session));
            }
            None => {
                let first = state
                    .others
                    .entry(tenant.0 % SHARED_ENTRIES)
                    .or_insert(number);
                *first = number.min(*first);
            }
        }
    }

    /// Clears everything, because a stream begins or this node does not lead any more.
    pub(crate) fn clear(&self) {
        *self.0.lock() = State::default();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().first.is_none()
    }

    /// Whether sessions of this tenant are not sent until one that is tried arrives.
    pub(crate) fn is_paused(&self, tenant: TenantId) -> bool {
        self.0.lock().tenants.contains_key(&tenant)
    }

    /// Whether the region may lack a session of this tenant.
    pub(crate) fn may_lack(&self, tenant: TenantId) -> bool {
        self.0.lock().first_of(tenant).is_some()
    }

    /// Whether the region may lack this tenant's change at a position in the feed.
    pub(crate) fn lacks(&self, tenant: TenantId, number: u64) -> bool {
        let first = self.0.lock().first_of(tenant);
        first.is_some_and(|first| first <= number)
    }

    /// Up to where the region has all changes, if everything up to `upto` was sent.
    pub(crate) fn before_first(&self, upto: u64) -> u64 {
        let first = self.0.lock().first;
        first.map_or(upto, |first| upto.min(first.saturating_sub(1)))
    }

    /// The sessions to try now: one of each tenant, in turn. Each comes with the first position that the region lacks
    /// of its tenant.
    pub(crate) fn due_for_retry(&self) -> Vec<(TenantId, HeldSession)> {
        let mut state = self.0.lock();
        let Some((_, last)) = state.tried.filter(|(at, _)| at.elapsed() >= RETRY_INTERVAL) else {
            return Vec::new();
        };
        let after = last.map_or(Bound::Unbounded, Bound::Excluded);
        let next = state.tenants.range((after, Bound::Unbounded));
        let due: Vec<_> = next
            .take(MAX_TENANTS_PER_ATTEMPT)
            .map(|(tenant, placed)| (*tenant, *placed))
            .collect();
        // After the last tenant, the first one is next.
        let last = due.last().filter(|_| due.len() == MAX_TENANTS_PER_ATTEMPT);
        state.tried = Some((Instant::now(), last.map(|(tenant, _)| *tenant)));
        due
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const fn session(number: u8) -> SessionId {
        SessionId::from_bytes([number; 16])
    }

    #[tokio::test(start_paused = true)]
    async fn a_region_counts_as_complete_only_up_to_the_first_session_that_was_held_back() {
        let (held, one, other) = (HeldBack::default(), TenantId(1), TenantId(2));
        assert_eq!((held.before_first(90), held.is_empty()), (90, true));
        held.add(one, (50, session(1)));
        held.add(one, (70, session(2)));
        held.add(one, (40, session(3)));
        assert_eq!((held.before_first(90), held.before_first(30)), (39, 30));
        assert!(held.is_paused(one) && !held.is_paused(other));
        assert!(held.lacks(one, 40) && !held.lacks(one, 39) && !held.lacks(other, 40));
        assert_eq!(held.due_for_retry(), []);
        advance(RETRY_INTERVAL).await;
        assert_eq!(held.due_for_retry(), [(one, (40, session(3)))]);
        assert_eq!(held.due_for_retry(), [], "it was tried just now");
        held.clear();
        assert_eq!((held.before_first(90), held.is_empty()), (90, true));
    }

    #[test]
    fn a_tenant_beyond_those_that_are_remembered_counts_as_held_back() {
        let held = HeldBack::default();
        let count = u32::try_from(MAX_TENANTS).unwrap();
        for tenant in 0..count {
            held.add(TenantId(tenant), (10, session(1)));
        }
        let (beyond, other) = (TenantId(count), TenantId(count + 1));
        held.add(beyond, (50, session(1)));
        held.add(beyond, (40, session(2)));
        held.add(beyond, (60, session(3)));
        assert!(held.lacks(beyond, 40) && !held.lacks(beyond, 39));
        assert!(held.may_lack(beyond), "its writes are refused in time");
        assert!(!held.is_paused(beyond), "its sessions are still sent");
        assert!(!held.lacks(other, 90) && !held.may_lack(other));
        held.clear();
        assert!(!held.lacks(beyond, 90) && !held.may_lack(beyond));
    }

    #[tokio::test(start_paused = true)]
    async fn all_tenants_are_tried_in_turn() {
        let held = HeldBack::default();
        let count = u32::try_from(MAX_TENANTS_PER_ATTEMPT).unwrap() + 1;
        for tenant in 0..count {
            held.add(TenantId(tenant), (u64::from(tenant), session(1)));
        }
        let mut tried = Vec::new();
        for _ in 0..3 {
            advance(RETRY_INTERVAL).await;
            tried.push(held.due_for_retry().len());
        }
        assert_eq!(tried, [MAX_TENANTS_PER_ATTEMPT, 1, MAX_TENANTS_PER_ATTEMPT]);
    }
}

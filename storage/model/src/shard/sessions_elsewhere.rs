//! Makes a limit of live sessions exact for a tenant that had sessions before the limit. Since format 14.
//!
//! New sessions of a tenant with this limit are all in the shard of its slot. That shard stores an upper bound of the
//! older ones in other shards, and adds it to its own. An undeletion adds a session to another shard, so it first
//! reserves a place here.

use std::collections::BTreeMap;
use std::time::Duration;

use bincode::{Decode, Encode};

use super::{Outcome, Rejection, live_sessions};
use crate::codec;
use crate::id::{SessionId, TenantId};
use crate::state::{self, Key, StateError, StateRead, StateWrite};
use crate::time::UnixMillis;

/// How long a reservation holds if its node never ends it. An undeletion takes less.
const RESERVATION_TTL: Duration = Duration::from_mins(1);

/// A count of a tenant's live sessions in other shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct ElsewhereCount {
    /// Since when the tenant has the limit that this count is for.
    pub limited_since: UnixMillis,
    /// There are at most so many, without the reserved ones.
    pub sessions: u64,
    /// Whether all regions have answered, and requests from before the limit were over.
    pub is_complete: bool,
}

/// What the shard of a tenant's slot knows of the tenant's sessions in other shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct SessionsElsewhere {
    /// The last count, with the undeletions that have ended since.
    pub count: ElsewhereCount,
    /// The undeletions in progress, each with the log time at which it is over at the latest.
    pub reserved: BTreeMap<SessionId, UnixMillis>,
    /// The number of reservations that have ended, and of sessions that splits have left in another shard.
    pub released: u64,
}

impl SessionsElsewhere {
    /// That of a tenant.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(state: &impl StateRead, tenant: TenantId) -> Result<Self, StateError> {
        Ok(state::load(state, &Key::SessionsElsewhere(tenant))?.unwrap_or_default())
    }

    /// Adds sessions that a count which has begun may lack.
    pub(super) const fn add(&mut self, sessions: u64) {
        self.count.sessions = self.count.sessions.saturating_add(sessions);
        self.released = self.released.saturating_add(sessions);
    }
}

/// Whether a tenant with this limit can have no further live session.
pub(super) fn is_at_limit(
    state: &impl StateRead,
    tenant: TenantId,
    limit: u32,
) -> Result<bool, StateError> {
    let elsewhere = SessionsElsewhere::load(state, tenant)?;
    let reserved = u64::try_from(elsewhere.reserved.len()).unwrap_or(u64::MAX);
    let others = elsewhere.count.sessions.saturating_add(reserved);
    Ok(live_sessions(state, tenant)?.saturating_add(others) >= u64::from(limit))
}

/// A change of [`SessionsElsewhere`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum ElsewhereStep {
    /// Stores a new count.
    Count {
        /// The count.
        count: ElsewhereCount,
        /// This shard's log time before the other shards were asked.
        began: UnixMillis,
        /// [`SessionsElsewhere::released`] at that time. Later undeletions may be missing in the count.
        released: u64,
    },
    /// Reserves a place for an undeletion in another shard, unless the tenant is at its limit.
    Reserve {
        /// The session. It has at most one place.
        session: SessionId,
        /// The limit of live sessions.
        limit: u32,
    },
    /// Ends a reservation. Its session counts as live until the next count.
    Release(SessionId),
}

impl ElsewhereStep {
    pub(super) fn apply(
        self,
        state: &mut impl StateWrite,
        tenant: TenantId,
        now: UnixMillis,
    ) -> Result<Outcome, StateError> {
        let mut known = SessionsElsewhere::load(state, tenant)?;
        match self {
            Self::Count {
                count,
                began,
                released,
            } => {
                if count.limited_since >= known.count.limited_since {
                    let missed = known.released.saturating_sub(released);
                    let sessions = count.sessions.saturating_add(missed);
                    known.count = ElsewhereCount { sessions, ..count };
                    // A count that began earlier may lack the sessions of these reservations, too.
                    let expired = known.reserved.extract_if(.., |_, end| *end < began).count();
                    let expired = u64::try_from(expired).unwrap_or(u64::MAX);
                    known.released = known.released.saturating_add(expired);
                }
            }
            Self::Reserve { session, limit } => {
                if !known.reserved.contains_key(&session) && is_at_limit(state, tenant, limit)? {
                    return Ok(Outcome::Rejected(Rejection::SessionLimit { cap: limit }));
                }
                known.reserved.insert(session, now.plus(RESERVATION_TTL));
            }
            Self::Release(session) => {
                if known.reserved.remove(&session).is_some() {
                    known.add(1);
                }
            }
        }
        state.put(Key::SessionsElsewhere(tenant), codec::encode(&known));
        Ok(Outcome::Done { changed: 0 })
    }
}

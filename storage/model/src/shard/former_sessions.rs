//! The sessions that a name has lost within the last day. Since format 15.
//!
//! Such a session may remember the idempotency key of a request by that name, so a repetition must ask it first.
//!
//! The list outlives the erasure of a binding. So it is stored under only two bytes of the name's token, which many
//! names share. A session of another name in the list costs a question, and does no harm.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

use crate::codec;
use crate::format::Format;
use crate::id::{SessionId, TenantId};
use crate::limits::IDEMPOTENCY_TTL;
use crate::shard::{NameBinding, NameToken};
use crate::state::{self, Due, Key, StateError, StateRead, StateWrite};
use crate::tagged_fields;
use crate::time::UnixMillis;

/// So many of a list's newest sessions stay for the whole day.
const KEPT_FOR_A_DAY: usize = 256;
/// Every session stays this long. By default, the client packages give up on a request after about ten minutes.
const MIN_KEPT: Duration = Duration::from_hours(1);
/// A name that has lost so many sessions within [`MIN_KEPT`] gets no new one. This bounds the list.
const MAX_RECENT_SESSIONS: usize = 4_096;

/// A deleted or erased session that a name was bound to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FormerSession {
    /// The session.
    pub session: SessionId,
    /// The last epoch in which the name was bound to it.
    pub epoch: u32,
    /// By this log time, the idempotency keys of all requests by the name have expired.
    pub until: UnixMillis,
}

tagged_fields!(FormerSession { 1: session, 2: epoch, 3: until } optional {});

impl FormerSession {
    /// The session of a binding that ends at `now`.
    #[must_use]
    pub fn of(binding: &NameBinding, now: UnixMillis) -> Self {
        Self {
            session: binding.session,
            epoch: binding.epoch,
            until: now.plus(IDEMPOTENCY_TTL),
        }
    }

    /// How long a name with this list must wait for a new session. `None` if the list has room.
    #[must_use]
    pub fn wait_for_room(list: &[Self], now: UnixMillis) -> Option<Duration> {
        let oldest = list.get(MAX_RECENT_SESSIONS.saturating_sub(1))?;
        let free = oldest.until.minus(IDEMPOTENCY_TTL).plus(MIN_KEPT);
        (free > now).then_some(free.since(now))
    }
}

const fn prefix_of(token: NameToken) -> [u8; 2] {
    let [first, second, ..] = token;
    [first, second]
}

/// The former sessions of a name, the newest first.
///
/// # Errors
/// When the state cannot be read.
pub fn former_sessions(
    state: &impl StateRead,
    tenant: TenantId,
    token: NameToken,
) -> Result<Vec<FormerSession>, StateError> {
    let key = Key::FormerSessions(tenant, prefix_of(token));
    Ok(state::load(state, &key)?.unwrap_or_default())
}

/// Adds a session to a name's list.
pub(super) fn add(
    state: &mut impl StateWrite,
    tenant: TenantId,
    token: NameToken,
    former: FormerSession,
) -> Result<(), StateError> {
    if state.format() < Format::NAME_HISTORY {
        return Ok(());
    }
    let mut list = former_sessions(state, tenant, token)?;
    list.retain(|other| other.session != former.session);
    list.insert(0, former);
    let recent = list.partition_point(|other| former.until.since(other.until) < MIN_KEPT);
    list.truncate(recent.max(KEPT_FOR_A_DAY));
    let prefix = prefix_of(token);
    state.put(Key::FormerSessions(tenant, prefix), codec::encode(&list));
    let due = Due::FormerSession(tenant, prefix);
    state.put(Key::Due(former.until, due), Bytes::new());
    Ok(())
}

/// Removes the sessions of a list whose time is over.
pub(super) fn remove_expired(
    state: &mut impl StateWrite,
    tenant: TenantId,
    prefix: [u8; 2],
    now: UnixMillis,
) -> Result<(), StateError> {
    let key = Key::FormerSessions(tenant, prefix);
    let mut list: Vec<FormerSession> = state::load(state, &key)?.unwrap_or_default();
    list.retain(|former| former.until > now);
    if list.is_empty() {
        state.delete(key);
    } else {
        state.put(key, codec::encode(&list));
    }
    Ok(())
}

/// Adds another group's list to this one's.
pub(super) fn import(
    state: &mut impl StateWrite,
    tenant: TenantId,
    prefix: [u8; 2],
    mut list: Vec<FormerSession>,
) -> Result<(), StateError> {
    for former in &list {
        state.put(
            Key::Due(former.until, Due::FormerSession(tenant, prefix)),
            Bytes::new(),
        );
    }
    let key = Key::FormerSessions(tenant, prefix);
    list.extend(state::load::<Vec<FormerSession>>(state, &key)?.unwrap_or_default());
    list.sort_by_key(|former| Reverse(former.until));
    let mut seen = BTreeSet::new();
    list.retain(|former| seen.insert(former.session));
    state.put(key, codec::encode(&list));
    Ok(())
}

//! Placeholders: the locks of sessions that do not exist yet. `Create` takes a placeholder's state into the session.
//!
//! A placeholder has a key of its own, so it is not read, listed, billed, copied or backed up.
//!
//! Invariant: each placeholder is in its tenant's count, and has exactly one due item.

use std::time::Duration;

use bytes::Bytes;

use super::SharingState;
use crate::codec;
use crate::id::{SessionId, SessionKey, TenantId};
use crate::limits::MAX_NOT_AFTER;
use crate::shard::{counter, set_counter};
use crate::sharing::MAX_PLACEHOLDERS;
use crate::state::{self, Due, Key, StateError, StateRead, StateWrite};
use crate::tagged_fields;
use crate::time::UnixMillis;

/// How long a placeholder stays after its lock has ended, for the next waiter and for a repeated release. No command that
/// was made before that end is applied later, so none meets a sequence that has begun again.
pub const PLACEHOLDER_GRACE: Duration = MAX_NOT_AFTER;
/// Most placeholders of an erased tenant that one command removes.
const MAX_REMOVALS: usize = 64;

struct Placeholder {
    sharing: SharingState,
    /// The log time from which a sweep removes it.
    due: UnixMillis,
}

tagged_fields!(Placeholder { 1: sharing, 2: due } optional {});

impl Placeholder {
    fn load(state: &impl StateRead, key: SessionKey) -> Result<Option<Self>, StateError> {
        state::load(state, &Key::Placeholder(key.tenant, key.session))
    }

    const fn due_key(&self, key: SessionKey) -> Key {
        Key::Due(self.due, Due::Placeholder(key.tenant, key.session))
    }
}

/// The state of the placeholder with this id. Its lock may have ended. It has no meaning if the id has a record.
///
/// # Errors
/// When the state cannot be read.
pub fn placeholder(
    state: &impl StateRead,
    key: SessionKey,
) -> Result<Option<SharingState>, StateError> {
    Ok(Placeholder::load(state, key)?.map(|stored| stored.sharing))
}

pub(super) fn is_at_limit(state: &impl StateRead, tenant: TenantId) -> Result<bool, StateError> {
    Ok(count(state, tenant)? >= MAX_PLACEHOLDERS)
}

/// The number of a tenant's placeholders in this shard.
pub(in crate::shard) fn count(state: &impl StateRead, tenant: TenantId) -> Result<u64, StateError> {
    counter(state, &Key::PlaceholderCount(tenant))
}

/// Adds or replaces a placeholder.
pub(super) fn store(
    state: &mut impl StateWrite,
    key: SessionKey,
    sharing: SharingState,
    now: UnixMillis,
) -> Result<(), StateError> {
    remove(state, key)?;
    let end = sharing.live_lock(now).map_or(now, |lock| lock.until);
    let due = end.plus(PLACEHOLDER_GRACE);
    let stored = Placeholder { sharing, due };
    state.put(stored.due_key(key), Bytes::new());
    state.put(
        Key::Placeholder(key.tenant, key.session),
        codec::encode(&stored),
    );
    let more = count(state, key.tenant)?.saturating_add(1);
    set_counter(state, Key::PlaceholderCount(key.tenant), more);
    Ok(())
}

/// Removes a placeholder, if it exists.
pub(in crate::shard) fn remove(
    state: &mut impl StateWrite,
    key: SessionKey,
) -> Result<(), StateError> {
    if let Some(stored) = Placeholder::load(state, key)? {
        state.delete(stored.due_key(key));
        state.delete(Key::Placeholder(key.tenant, key.session));
        let fewer = count(state, key.tenant)?.saturating_sub(1);
        set_counter(state, Key::PlaceholderCount(key.tenant), fewer);
    }
    Ok(())
}

/// Removes the first placeholders of an erased tenant.
pub(in crate::shard) fn remove_first_of_tenant(
    state: &mut impl StateWrite,
    tenant: TenantId,
) -> Result<(), StateError> {
    let first = Key::Placeholder(tenant, SessionId::from_bytes([0; 16]));
    for (row, _) in state.scan_tenant(&first, MAX_REMOVALS)? {
        if let Key::Placeholder(owner, session) = row
            && owner == tenant
        {
            remove(state, SessionKey { tenant, session })?;
        }
    }
    Ok(())
}

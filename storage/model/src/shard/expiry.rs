//! The due items of a session that expires. `sweep.rs` handles them.

use bytes::Bytes;

use crate::format::Format;
use crate::id::{SessionId, SessionKey, TenantId};
use crate::limits::PURGE_AFTER;
use crate::state::{Due, Key, StateWrite};
use crate::time::UnixMillis;

/// Schedules the expiry and the purge of a session.
pub(super) fn schedule_expiry(
    state: &mut impl StateWrite,
    SessionKey { tenant, session }: SessionKey,
    expires: Option<UnixMillis>,
) {
    if let Some(expires) = expires {
        let expire = Key::Due(expires, Due::Expire(tenant, session));
        state.put(expire, Bytes::new());
        let purge = Due::Purge(tenant, session);
        state.put(Key::Due(expires.plus(PURGE_AFTER), purge), Bytes::new());
    }
}

/// Replaces the items for the expiry `before` by those for `after`.
pub(super) fn reschedule_expiry(
    state: &mut impl StateWrite,
    key: SessionKey,
    before: Option<UnixMillis>,
    after: Option<UnixMillis>,
    now: UnixMillis,
) {
    // A sweep may have taken the items of an expiry that has passed.
    let is_scheduled = before == after && after.is_some_and(|at| at > now);
    if !is_scheduled || state.format() < Format::VERSION_LISTS {
        cancel_expiry(state, key.tenant, key.session, before);
        schedule_expiry(state, key, after);
    }
}

/// Removes what [`schedule_expiry`] stored for the same `expires`.
pub(super) fn cancel_expiry(
    state: &mut impl StateWrite,
    tenant: TenantId,
    session: SessionId,
    expires: Option<UnixMillis>,
) {
    if let Some(expires) = expires {
        state.delete(Key::Due(expires, Due::Expire(tenant, session)));
        state.delete(Key::Due(
            expires.plus(PURGE_AFTER),
            Due::Purge(tenant, session),
        ));
    }
}

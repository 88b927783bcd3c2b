//! The due items of a session that expires. `sweep.rs` handles them.

use bytes::Bytes;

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

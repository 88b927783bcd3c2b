//! Remembers, for 24 hours of log time, which request used an `Idempotency-Key`, and its outcome.
//!
//! A key belongs to a tenant and a slot. The same key with another request is refused. The number of keys in a slot is
//! limited, which bounds the stored bytes.

use std::cmp::Reverse;

use bincode::{Decode, Encode};
use bytes::Bytes;

use crate::codec;
use crate::id::{SessionId, SessionKey, Slot, TenantId, Version};
use crate::limits::{IDEMPOTENCY_TTL, MAX_IDEMPOTENCY_KEYS};
use crate::placement::slot_for_idempotency_key;
use crate::shard::record::RequestOutcome;
use crate::shard::{Outcome, Rejection, counter, set_counter};
use crate::state::{self, Due, Key, StateError, StateRead, StateWrite};
use crate::time::UnixMillis;

/// A client's idempotency key, as it enters the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct IdempotencyTag {
    /// Hash of tenant and key.
    pub key: [u8; 32],
    /// Hash of the request's method, target and body.
    pub fingerprint: [u8; 32],
}

/// The outcome of the request that used a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct IdempotencyOutcome {
    fingerprint: [u8; 32],
    session: SessionId,
    ending: RequestOutcome,
    until: UnixMillis,
}

/// The outcome of the earlier request with this key, or a refusal if that was another request. `None` if the slot does
/// not remember the key.
///
/// # Errors
/// When the state cannot be read.
pub fn outcome_of_key(
    state: &impl StateRead,
    tenant: TenantId,
    slot: Slot,
    tag: &IdempotencyTag,
    now: UnixMillis,
) -> Result<Option<Outcome>, StateError> {
    let kept: Option<IdempotencyOutcome> =
        state::load(state, &Key::Idempotency(tenant, slot, tag.key))?;
    Ok(kept.filter(|kept| kept.until > now).map(|kept| {
        if kept.fingerprint == tag.fingerprint {
            kept.ending.replay(kept.session)
        } else {
            Outcome::Rejected(Rejection::KeyReused)
        }
    }))
}

/// The number of a tenant's keys in a slot.
///
/// # Errors
/// When the state cannot be read.
pub fn idempotency_count(
    state: &impl StateRead,
    tenant: TenantId,
    slot: Slot,
) -> Result<u64, StateError> {
    counter(state, &Key::IdempotencyCount(tenant, slot))
}

/// The outcome that the key determines: that of the earlier request, or a refusal. `None` if the key can be used.
pub(super) fn known_outcome(
    state: &impl StateRead,
    tenant: TenantId,
    slot: Slot,
    tag: &IdempotencyTag,
    now: UnixMillis,
) -> Result<Option<Outcome>, StateError> {
    if let Some(outcome) = outcome_of_key(state, tenant, slot, tag, now)? {
        return Ok(Some(outcome));
    }
    let live = counter(state, &Key::IdempotencyCount(tenant, slot))?;
    Ok((live >= MAX_IDEMPOTENCY_KEYS).then_some(Outcome::Rejected(Rejection::TooManyKeys)))
}

/// Stores the outcome of the key's request.
pub(super) fn remember(
    state: &mut impl StateWrite,
    tenant: TenantId,
    session: SessionId,
    ending: RequestOutcome,
    tag: &IdempotencyTag,
    now: UnixMillis,
) -> Result<(), StateError> {
    let kept = IdempotencyOutcome {
        fingerprint: tag.fingerprint,
        session,
        ending,
        until: now.plus(IDEMPOTENCY_TTL),
    };
    put(state, tenant, session.slot(), tag.key, &kept)
}

/// Stores the session that an erasure by name is for, in the slot of the key itself. A repetition finds it there,
/// whichever session has the name by then.
pub(super) fn remember_erasure(
    state: &mut impl StateWrite,
    SessionKey { tenant, session }: SessionKey,
    tag: &IdempotencyTag,
    now: UnixMillis,
) -> Result<Outcome, StateError> {
    let slot = slot_for_idempotency_key(&tag.key);
    if let Some(outcome) = known_outcome(state, tenant, slot, tag, now)? {
        return Ok(outcome);
    }
    let kept = IdempotencyOutcome {
        fingerprint: tag.fingerprint,
        session,
        ending: RequestOutcome::Deleted,
        until: now.plus(IDEMPOTENCY_TTL),
    };
    put(state, tenant, slot, tag.key, &kept)?;
    Ok(Outcome::Deleted {
        session,
        replayed: false,
    })
}

/// The outcomes of the newest idempotency keys that were used for a session, with the keys' hashes. They move with the
/// session. Otherwise a client that retries with its key would change the session twice.
pub(super) fn outcomes_of_session(
    state: &impl StateRead,
    SessionKey { tenant, session }: SessionKey,
    most: usize,
) -> Result<Vec<([u8; 32], IdempotencyOutcome)>, StateError> {
    // Rows of one scan. A scan may continue into other sessions' keys.
    const PAGE: usize = 16;
    let mut found = Vec::new();
    // This check avoids a scan, which costs much more. Most tenants use no keys.
    if counter(state, &Key::IdempotencyCount(tenant, session.slot()))? == 0 {
        return Ok(found);
    }
    let mut next = Some((Reverse(UnixMillis(u64::MAX)), [0; 32]));
    while let Some((until, hash)) = next.take().filter(|_| found.len() < most) {
        let page =
            state.scan_tenant(&Key::SessionIdempotency(tenant, session, until, hash), PAGE)?;
        let is_full = page.len() == PAGE;
        for (place, (key, _)) in page.into_iter().enumerate() {
            let Key::SessionIdempotency(owner, of, until, hash) = key else {
                return Ok(found);
            };
            if (owner, of) != (tenant, session) {
                return Ok(found);
            }
            if is_full && place == PAGE.saturating_sub(1) {
                next = Some((until, hash));
                break;
            }
            let kept = state::load(state, &Key::Idempotency(tenant, session.slot(), hash))?;
            found.extend(kept.map(|kept| (hash, kept)));
        }
    }
    found.truncate(most);
    Ok(found)
}

/// Stores an outcome that came with its session, unless the key was used again here since.
pub(super) fn import(
    state: &mut impl StateWrite,
    tenant: TenantId,
    hash: [u8; 32],
    kept: &IdempotencyOutcome,
) -> Result<(), StateError> {
    let place = (tenant, kept.session.slot());
    let here: Option<IdempotencyOutcome> =
        state::load(state, &Key::Idempotency(place.0, place.1, hash))?;
    match here.is_some_and(|here| here.until >= kept.until) {
        true => Ok(()),
        false => put(state, place.0, place.1, hash, kept),
    }
}

/// Whether [`remember_erasure`] may have stored this row.
pub(super) fn may_be_erasure(slot: Slot, hash: &[u8; 32], kept: &IdempotencyOutcome) -> bool {
    kept.ending == RequestOutcome::Deleted && slot == slot_for_idempotency_key(hash)
}

pub(super) fn put(
    state: &mut impl StateWrite,
    tenant: TenantId,
    slot: Slot,
    hash: [u8; 32],
    kept: &IdempotencyOutcome,
) -> Result<(), StateError> {
    let key = Key::Idempotency(tenant, slot, hash);
    match state::load(state, &key)? {
        Some(before) => state.delete(row_of_session(tenant, hash, &before)),
        None => {
            let count = Key::IdempotencyCount(tenant, slot);
            let live = counter(state, &count)?;
            set_counter(state, count, live.saturating_add(1));
        }
    }
    state.put(key, codec::encode(kept));
    state.put(row_of_session(tenant, hash, kept), Bytes::new());
    let due = Due::Idempotency(tenant, slot, hash);
    state.put(Key::Due(kept.until, due), Bytes::new());
    Ok(())
}

/// The row that lists the key under its session. The key that created the session comes first, because a retry without
/// it would create another session.
fn row_of_session(tenant: TenantId, hash: [u8; 32], kept: &IdempotencyOutcome) -> Key {
    let until = match kept.ending {
        RequestOutcome::Written(Version::FIRST) => UnixMillis(u64::MAX),
        RequestOutcome::Written(_) | RequestOutcome::Deleted => kept.until,
    };
    Key::SessionIdempotency(tenant, kept.session, Reverse(until), hash)
}

/// Removes the key if its time is over. It is not over if the key was used again since.
pub(super) fn remove_expired(
    state: &mut impl StateWrite,
    tenant: TenantId,
    slot: Slot,
    hash: [u8; 32],
    now: UnixMillis,
) -> Result<(), StateError> {
    let key = Key::Idempotency(tenant, slot, hash);
    let kept: Option<IdempotencyOutcome> = state::load(state, &key)?;
    if let Some(kept) = kept.filter(|kept| kept.until <= now) {
        state.delete(key);
        state.delete(row_of_session(tenant, hash, &kept));
        let count = counter(state, &Key::IdempotencyCount(tenant, slot))?;
        set_counter(
            state,
            Key::IdempotencyCount(tenant, slot),
            count.saturating_sub(1),
        );
    }
    Ok(())
}

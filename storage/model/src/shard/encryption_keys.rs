//! `TenantKey`, `RewrapKeys`: the encryption keys of tenants and their sessions.
//!
//! A session's key is random and wrapped by its tenant's key. That one is random too, and is wrapped by the cluster's
//! master key. Each shard has its own, but the halves of a split share it until the next rotation. The proposer of a
//! command wraps the keys. `apply` never has a key that opens them.
//!
//! Invariants:
//! - A session's key is accepted only if the tenant's newest key wraps it. So once no session needs an older key, none
//!   ever will.
//! - A wrapped key is replaced only if it is the one from which the new form was made. So a session that was deleted,
//!   moved or rewrapped meanwhile is left alone.
//! - The removal of a key counts as an erasure ([`super::ShardHead::erasures`]): each replica removes it from its disk
//!   soon after.

use bincode::{Decode, Encode};
use bytes::Bytes;

use crate::codec::{self, Blob};
use crate::id::{SessionId, SessionKey, TenantId};
use crate::shard::{INDEX_KEY_ID, Outcome, Rejection, ShardHead};
use crate::state::{self, Key, StateError, StateRead, StateWrite};

/// Most keys of a tenant at a time: the newest one, and older ones that some session may still need.
const MAX_KEYS: usize = 8;

/// A session's key, wrapped by another key of its tenant.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct RewrappedKey {
    /// The session's owner.
    pub tenant: TenantId,
    /// The session.
    pub session: SessionId,
    /// The wrapped key that must be stored now.
    pub old: Blob,
    /// The wrapped key that replaces it.
    pub new: Blob,
}

/// A tenant's encryption keys in a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct TenantKeys {
    /// The keys with their numbers, wrapped by the master key. The last one is the newest; it wraps sessions' keys.
    pub keys: Vec<(u32, Blob)>,
    /// The number of the shard's erasure that destroyed them. The tenant never gets another key here.
    pub erased: Option<u64>,
}

/// A change of a tenant's keys in a shard.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum TenantKeyStep {
    /// Adds the tenant's next key, with this number. If another key already has the number, nothing changes.
    Next(u32, Blob),
    /// Replaces a key by the same key under another master key.
    Rewrap {
        /// The key's number.
        number: u32,
        /// The wrapped key that must be stored now.
        old: Blob,
        /// The wrapped key that replaces it.
        new: Blob,
    },
    /// Removes all keys before this one, because no session needs them any more.
    Retire(u32),
    /// Adds the key of the tenant's blind index ([`super::INDEX_KEY_ID`]), wrapped by the tenant's newest key. If there
    /// is one already, nothing changes.
    Index(Blob),
}

impl TenantKeys {
    /// A tenant's keys in this shard.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(state: &impl StateRead, tenant: TenantId) -> Result<Self, StateError> {
        Ok(state::load(state, &Key::TenantKeys(tenant))?.unwrap_or_default())
    }

    /// The number of the newest key; 0 if there is none.
    #[must_use]
    pub fn newest(&self) -> u32 {
        self.keys.last().map_or(0, |(number, _)| *number)
    }

    fn put(&self, state: &mut impl StateWrite, tenant: TenantId) {
        state.put(Key::TenantKeys(tenant), codec::encode(self));
    }
}

/// The number of the key with which `form` is encrypted: bytes 4 to 7 of every envelope (`seal.rs` in the crate
/// `service`). 0 if `form` is shorter.
#[must_use]
pub fn wrapping_key(form: &[u8]) -> u32 {
    let id = form.get(4..8).and_then(|id| id.try_into().ok());
    id.map_or(0, u32::from_be_bytes)
}

/// Tenants that have or had keys in this shard, in the order of their numbers, from `from` on, at most `limit`.
///
/// # Errors
/// When the state cannot be read.
pub fn tenants_with_keys(
    state: &impl StateRead,
    from: TenantId,
    limit: usize,
) -> Result<Vec<(TenantId, TenantKeys)>, StateError> {
    let mut found = Vec::new();
    for (key, value) in state.scan(&Key::TenantKeys(from), limit)? {
        let Key::TenantKeys(tenant) = key else { break };
        found.push((tenant, codec::decode(&value)?));
    }
    Ok(found)
}

/// The wrapped keys of one tenant's sessions in order, from one session on, at most `limit`. Staged sessions and
/// deleted ones that can be restored are among them.
///
/// # Errors
/// When the state cannot be read.
pub fn wrapped_keys(
    state: &impl StateRead,
    SessionKey { tenant, session }: SessionKey,
    limit: usize,
) -> Result<Vec<(TenantId, SessionId, Bytes)>, StateError> {
    let rows = state.scan_tenant(&Key::WrappedKey(tenant, session), limit)?;
    let keys = rows.into_iter().map_while(|(key, value)| {
        let Key::WrappedKey(tenant, session) = key else {
            return None;
        };
        Some((tenant, session, value))
    });
    Ok(keys.collect())
}

/// Why a session's wrapped key is refused, if it is.
pub(super) fn refusal(
    state: &impl StateRead,
    tenant: TenantId,
    form: &Blob,
) -> Result<Option<Rejection>, StateError> {
    let keys = TenantKeys::load(state, tenant)?;
    Ok(match keys.erased {
        Some(_) => Some(Rejection::Erased),
        None => (wrapping_key(&form.0) != keys.newest()).then_some(Rejection::OutdatedKey),
    })
}

/// Counts an erasure in this shard. Returns its number.
pub(super) fn count_erasure(state: &mut impl StateWrite) -> Result<u64, StateError> {
    let mut head = ShardHead::load(state)?;
    head.erasures = head.erasures.saturating_add(1);
    state.put(Key::Head, codec::encode(&head));
    Ok(head.erasures)
}

pub(super) fn rewrap(
    state: &mut impl StateWrite,
    forms: &[RewrappedKey],
) -> Result<Outcome, StateError> {
    let mut changed: u32 = 0;
    for form in forms {
        let place = Key::WrappedKey(form.tenant, form.session);
        if state.get(&place)?.is_some_and(|there| there == form.old.0)
            && refusal(state, form.tenant, &form.new)?.is_none()
        {
            state.put(place, form.new.0.clone());
            changed = changed.saturating_add(1);
        }
    }
    Ok(Outcome::Done { changed })
}

pub(super) fn apply(
    state: &mut impl StateWrite,
    tenant: TenantId,
    step: &TenantKeyStep,
) -> Result<Outcome, StateError> {
    let mut keys = TenantKeys::load(state, tenant)?;
    if keys.erased.is_some() {
        return Ok(Outcome::Rejected(Rejection::Erased));
    }
    let changed = match step {
        TenantKeyStep::Next(number, form) => {
            let is_next = *number == keys.newest().saturating_add(1);
            if is_next && keys.keys.len() >= MAX_KEYS {
                let why = "the tenant has 8 keys in this shard: try again when its sessions no longer need the oldest".to_owned();
                return Ok(Outcome::Rejected(Rejection::Invalid(why)));
            }
            if is_next {
                keys.keys.push((*number, form.clone()));
            }
            is_next
        }
        TenantKeyStep::Rewrap { number, old, new } => {
            let mut own = keys.keys.iter_mut();
            let own = own.find(|(there, form)| there == number && form == old);
            let is_there = own.is_some();
            if let Some((_, form)) = own {
                form.clone_from(new);
                count_erasure(state)?;
            }
            is_there
        }
        TenantKeyStep::Retire(newest) => {
            let before = keys.keys.len();
            if keys.newest() >= *newest {
                keys.keys.retain(|(number, _)| number >= newest);
            }
            let goes = keys.keys.len() < before;
            if goes {
                count_erasure(state)?;
            }
            goes
        }
        TenantKeyStep::Index(form) => {
            let place = Key::WrappedKey(tenant, INDEX_KEY_ID);
            if let Some(refusal) = refusal(state, tenant, form)? {
                return Ok(Outcome::Rejected(refusal));
            }
            let is_new = state.get(&place)?.is_none();
            if is_new {
                state.put(place, form.0.clone());
            }
            is_new
        }
    };
    if changed {
        keys.put(state, tenant);
    }
    Ok(Outcome::Done {
        changed: u32::from(changed),
    })
}

//! API keys in a region's directory. Every node of the region has all of them, so it authenticates requests without
//! asking another node.
//!
//! A key is found by the hash of its text and listed by its tenant. It is removed [`KEY_RETENTION`] of log time after
//! it was revoked or has expired.
//!
//! Since format 8, keys for single sessions are counted separately ([`KeyCounts`]). So they never prevent a tenant from
//! making or replacing other keys.

use bincode::{Decode, Encode};
use bytes::Bytes;

use crate::codec;
use crate::format::Format;
use crate::id::{SessionId, TenantId};
use crate::limits::KEY_RETENTION;
use crate::shard::{Outcome, Rejection, key_seats};
use crate::state::{self, Due, Key, StateError, StateRead, StateWrite};
use crate::tagged::Added;
use crate::tenant::key::{MAX_ALL_KEYS, MAX_KEYS, MAX_REPLACEMENTS, MAX_SESSION_KEYS};
use crate::tenant::{ApiKey, KeyHash, KeyId};
use crate::time::UnixMillis;

/// A change of a tenant's API keys.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum KeyCommand {
    /// Adds a key. If a key with the same id and hash exists, nothing changes.
    Make {
        /// The hash of its text.
        hash: KeyHash,
        /// The key's record. `apply` sets `created`.
        key: ApiKey,
    },
    /// Replaces a key by a new one with the same permissions. The old key expires.
    Replace {
        /// The tenant.
        tenant: TenantId,
        /// The old key.
        old: KeyId,
        /// The new key's id and hash.
        new: (KeyId, KeyHash),
        /// When the old key expires.
        until: UnixMillis,
    },
    /// Revokes a key.
    Revoke {
        /// The tenant.
        tenant: TenantId,
        /// The key.
        key: KeyId,
    },
    /// Removes keys of a tenant that may no longer use this region, at most [`MAX_KEYS`] at a time.
    RemoveAll {
        /// The tenant.
        tenant: TenantId,
    },
    /// Adds a key from a backup. Unlike `Make`, it may use the extra limit for replacements. Since format 8.
    Restore {
        /// The hash of its text.
        hash: KeyHash,
        /// The key's record.
        key: ApiKey,
    },
    /// Raises the times at which keys were used last. Unknown keys are skipped. Since format 15.
    Used {
        /// The tenant.
        tenant: TenantId,
        /// The keys, each with the time of a use.
        uses: Vec<(KeyId, UnixMillis)>,
    },
    /// Brings a directory up to date with the tenant's record group. An earlier end of a key stays. Since format 15.
    Follow {
        /// The tenant.
        tenant: TenantId,
        /// The keys as the record group has them. One that it lacks is removed.
        keys: Vec<(KeyHash, Option<ApiKey>)>,
    },
}

impl KeyCommand {
    /// The tenant whose keys change.
    #[must_use]
    pub const fn tenant(&self) -> TenantId {
        match self {
            Self::Make { key, .. } | Self::Restore { key, .. } => key.tenant,
            Self::Replace { tenant, .. }
            | Self::Revoke { tenant, .. }
            | Self::Used { tenant, .. }
            | Self::Follow { tenant, .. }
            | Self::RemoveAll { tenant } => *tenant,
        }
    }

    /// Whether only the group with the tenant's own records may decide on it.
    pub(super) const fn is_authoritative(&self) -> bool {
        !matches!(
            self,
            Self::Used { .. } | Self::RemoveAll { .. } | Self::Follow { .. }
        )
    }
}

/// The numbers of a tenant's API keys in a region's directory, including revoked and expired ones that are not yet
/// removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct KeyCounts {
    /// Keys for a single session.
    pub for_sessions: u64,
    /// All other keys.
    pub others: u64,
}

impl KeyCounts {
    fn stored(state: &impl StateRead, tenant: TenantId) -> Result<Option<Self>, StateError> {
        state::load(state, &Key::ApiKeyCounts(tenant))
    }

    /// The stored counts. If there are none yet, the keys are counted.
    fn load(state: &impl StateRead, tenant: TenantId) -> Result<Self, StateError> {
        if let Some(counts) = Self::stored(state, tenant)? {
            return Ok(counts);
        }
        let mut counts = Self::default();
        for key in ApiKey::of_tenant(state, tenant, MAX_ALL_KEYS)? {
            let count = counts.of(&key);
            *count = count.saturating_add(1);
        }
        Ok(counts)
    }

    /// The count to which a key belongs.
    const fn of(&mut self, key: &ApiKey) -> &mut u64 {
        match key.session {
            Some(_) => &mut self.for_sessions,
            None => &mut self.others,
        }
    }

    fn put(self, state: &mut impl StateWrite, tenant: TenantId) {
        match self == Self::default() {
            true => state.delete(Key::ApiKeyCounts(tenant)),
            false => state.put(Key::ApiKeyCounts(tenant), codec::encode(&self)),
        }
    }
}

/// The number of a tenant's API keys for single sessions, including revoked and expired ones that are not yet removed.
///
/// # Errors
/// When the state cannot be read.
pub fn session_key_count(state: &impl StateRead, tenant: TenantId) -> Result<u64, StateError> {
    Ok(KeyCounts::load(state, tenant)?.for_sessions)
}

/// Adds a key to the counts, or returns a refusal if the tenant already has the most keys of its kind.
fn count(
    state: &mut impl StateWrite,
    key: &ApiKey,
    replaces: bool,
) -> Result<Option<Outcome>, StateError> {
    if state.format() < Format::SESSION_KEY_COUNTS {
        let rows = ApiKey::hashes_of(state, key.tenant, MAX_KEYS)?;
        let is_full = rows.len() >= MAX_KEYS;
        return Ok(is_full.then(|| invalid("the tenant has the maximum number of API keys")));
    }
    let most = match key.session {
        Some(_) => MAX_SESSION_KEYS,
        None => MAX_KEYS,
    };
    let more = if replaces { MAX_REPLACEMENTS } else { 0 };
    let most = u64::try_from(most.saturating_add(more)).unwrap_or(u64::MAX);
    let mut counts = KeyCounts::load(state, key.tenant)?;
    let own = counts.of(key);
    if *own >= most {
        return Ok(Some(match key.session {
            Some(_) => Outcome::Rejected(Rejection::TooManyKeys),
            None => invalid("the tenant has the maximum number of API keys"),
        }));
    }
    *own = own.saturating_add(1);
    counts.put(state, key.tenant);
    Ok(None)
}

fn invalid(why: &str) -> Outcome {
    Outcome::Rejected(Rejection::Invalid(why.to_owned()))
}

pub(super) fn apply(
    state: &mut impl StateWrite,
    command: &KeyCommand,
    now: UnixMillis,
) -> Result<Outcome, StateError> {
    match command {
        KeyCommand::Make { hash, key } => make(state, *hash, key, false, now),
        KeyCommand::Restore { hash, key } => make(state, *hash, key, true, now),
        KeyCommand::Replace {
            tenant,
            old,
            new,
            until,
        } => replace(state, *tenant, *old, new.0, new.1, *until, now),
        KeyCommand::Revoke { tenant, key } => {
            let Some((hash, mut record)) = find(state, *tenant, *key)? else {
                return Ok(Outcome::Rejected(Rejection::NotFound));
            };
            if record.revoked.is_none() {
                record.revoked = Some(now);
                put(state, hash, &record, Some(now));
            }
            Ok(Outcome::Done { changed: 0 })
        }
        KeyCommand::Used { tenant, uses } => {
            for (id, at) in uses {
                if let Some((hash, mut key)) = find(state, *tenant, *id)? {
                    key.last_used.0 = key.last_used.0.max(Some(now.min(*at)));
                    state.put(Key::ApiKey(hash), codec::encode(&key));
                }
            }
            Ok(Outcome::Done { changed: 0 })
        }
        KeyCommand::Follow { keys, .. } => {
            for (hash, key) in keys {
                match (key, ApiKey::load(state, *hash)?) {
                    (Some(key), _) => merge(state, *hash, key)?,
                    (None, Some(own)) => remove(state, *hash, &own)?,
                    (None, None) => {}
                }
            }
            Ok(Outcome::Done { changed: 0 })
        }
        KeyCommand::RemoveAll { tenant } => {
            for (id, hash) in ApiKey::hashes_of(state, *tenant, MAX_KEYS)? {
                if let Some(key) = ApiKey::load(state, hash)? {
                    key_seats::end(state, &key, now)?;
                }
                state.delete(Key::ApiKey(hash));
                state.delete(Key::ApiKeyHash(*tenant, id));
            }
            // The next new key counts what is left.
            state.delete(Key::ApiKeyCounts(*tenant));
            Ok(Outcome::Done { changed: 0 })
        }
    }
}

fn find(
    state: &impl StateWrite,
    tenant: TenantId,
    id: KeyId,
) -> Result<Option<(KeyHash, ApiKey)>, StateError> {
    let Some(hash) = ApiKey::hash_of(state, tenant, id)? else {
        return Ok(None);
    };
    Ok(ApiKey::load(state, hash)?.map(|key| (hash, key)))
}

/// Stores a key. It is removed [`KEY_RETENTION`] after `end`.
fn put(state: &mut impl StateWrite, hash: KeyHash, key: &ApiKey, end: Option<UnixMillis>) {
    state.put(Key::ApiKey(hash), codec::encode(key));
    state.put(Key::ApiKeyHash(key.tenant, key.id), codec::encode(&hash));
    if let Some(end) = end {
        let due = Due::Credential(hash);
        state.put(Key::Due(end.plus(KEY_RETENTION), due), Bytes::new());
    }
}

/// `replaces`: whether the key replaces another one or comes from a backup, and so may use the extra limit.
fn make(
    state: &mut impl StateWrite,
    hash: KeyHash,
    key: &ApiKey,
    replaces: bool,
    now: UnixMillis,
) -> Result<Outcome, StateError> {
    if let Some(known) = ApiKey::load(state, hash)? {
        let same = (known.id, known.tenant) == (key.id, key.tenant);
        return Ok(if same {
            Outcome::Done { changed: 0 }
        } else {
            invalid("another API key has the same text")
        });
    }
    if ApiKey::hash_of(state, key.tenant, key.id)?.is_some() {
        return Ok(invalid("another API key has this id"));
    }
    if let Err(why) = key.check(state.format()) {
        return Ok(invalid(why));
    }
    if let Some(refusal) = count(state, key, replaces)? {
        return Ok(refusal);
    }
    let key = ApiKey {
        created: now,
        revoked: None,
        replaced_by: None,
        ..key.clone()
    };
    put(state, hash, &key, key.expires);
    Ok(Outcome::Done { changed: 0 })
}

fn replace(
    state: &mut impl StateWrite,
    tenant: TenantId,
    old: KeyId,
    id: KeyId,
    hash: KeyHash,
    until: UnixMillis,
    now: UnixMillis,
) -> Result<Outcome, StateError> {
    let Some((old_hash, mut record)) = find(state, tenant, old)? else {
        return Ok(Outcome::Rejected(Rejection::NotFound));
    };
    if record.replaced_by == Some(id) {
        return Ok(Outcome::Done { changed: 0 });
    }
    if !record.is_valid(now) || record.replaced_by.is_some() {
        return Ok(invalid(
            "the API key was revoked or replaced, or has expired",
        ));
    }
    let new = ApiKey {
        id,
        last_used: Added(None),
        ..record.clone()
    };
    let made = make(state, hash, &new, true, now)?;
    if !matches!(made, Outcome::Done { .. }) {
        return Ok(made);
    }
    let until = until.max(now);
    record.expires = Some(record.expires.map_or(until, |end| end.min(until)));
    record.replaced_by = Some(id);
    put(state, old_hash, &record, record.expires);
    key_seats::rotated(state, &record, now)?;
    Ok(made)
}

/// The number of keys that expire between these two times and have no replacement. At most `most` due items are
/// examined. Keys whose whole lifetime is not longer than the period are not counted, because they are meant to expire.
///
/// # Errors
/// When the state cannot be read.
pub fn expiring_keys(
    state: &impl StateRead,
    from: UnixMillis,
    to: UnixMillis,
    most: usize,
) -> Result<u64, StateError> {
    let first = Due::Expire(TenantId(0), SessionId::from_bytes([0; 16]));
    let mut count: u64 = 0;
    for (key, _) in state.scan(&Key::Due(from.plus(KEY_RETENTION), first), most)? {
        let Key::Due(at, due) = key else { break };
        if at > to.plus(KEY_RETENTION) {
            break;
        }
        let Due::Credential(hash) = due else { continue };
        let key = ApiKey::load(state, hash)?;
        let ends = |key: &ApiKey| {
            key.is_valid(from)
                && key.replaced_by.is_none()
                && key
                    .expires
                    .is_some_and(|end| end <= to && end.since(key.created) > to.since(from))
        };
        count = count.saturating_add(u64::from(key.as_ref().is_some_and(ends)));
    }
    Ok(count)
}

/// Removes a key that was revoked or has expired [`KEY_RETENTION`] ago.
pub(super) fn remove_expired(
    state: &mut impl StateWrite,
    hash: KeyHash,
    now: UnixMillis,
) -> Result<(), StateError> {
    let Some(key) = ApiKey::load(state, hash)? else {
        return Ok(());
    };
    let end = key.revoked.into_iter().chain(key.expires).min();
    if end.is_some_and(|end| end.plus(KEY_RETENTION) <= now) {
        key_seats::end(state, &key, now)?;
        remove(state, hash, &key)?;
    }
    Ok(())
}

fn remove(state: &mut impl StateWrite, hash: KeyHash, key: &ApiKey) -> Result<(), StateError> {
    state.delete(Key::ApiKey(hash));
    state.delete(Key::ApiKeyHash(key.tenant, key.id));
    if let Some(mut counts) = KeyCounts::stored(state, key.tenant)? {
        let own = counts.of(key);
        *own = own.saturating_sub(1);
        counts.put(state, key.tenant);
    }
    Ok(())
}

/// Stores another group's record of a key. Records may come in any order, because a key's end only ever gets earlier.
pub(super) fn merge(
    state: &mut impl StateWrite,
    hash: KeyHash,
    key: &ApiKey,
) -> Result<(), StateError> {
    let mut key = key.clone();
    if let Some(own) = ApiKey::load(state, hash)? {
        key.revoked = key.revoked.or(own.revoked);
        key.expires = key.expires.into_iter().chain(own.expires).min();
        key.replaced_by = key.replaced_by.or(own.replaced_by);
        key.last_used.0 = key.last_used.0.max(own.last_used.0);
    } else {
        let mut counts = KeyCounts::load(state, key.tenant)?;
        let own = counts.of(&key);
        *own = own.saturating_add(1);
        counts.put(state, key.tenant);
    }
    put(
        state,
        hash,
        &key,
        key.revoked.into_iter().chain(key.expires).min(),
    );
    Ok(())
}

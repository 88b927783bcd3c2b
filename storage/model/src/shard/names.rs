//! `Name`: the bindings of a tenant's names to sessions. Since format 11.
//!
//! A binding is stored in the tenant's ledger region, in the shard that the name's hash chooses, under a keyed hash of
//! the name. It changes only by compare-and-swap. It says where to look: the session's own summary says whether the
//! session has the name.
//!
//! Invariant: each binding has exactly one row under its session's id, by which an erasure finds it.

use bincode::{Decode, Encode};
use bytes::Bytes;

use crate::codec;
use crate::id::{SessionId, SessionKey, TenantId};
use crate::shard::{
    FormerSession, IdempotencyTag, Outcome, Rejection, TenantKeys, encryption_keys,
    former_sessions, idempotency, tombstone,
};
use crate::state::{self, Key, StateError, StateRead, StateWrite};
use crate::tagged::Added;
use crate::time::UnixMillis;

/// Most bindings that one command removes.
const MAX_REMOVALS: usize = 64;

/// The keyed hash of a name. It is long enough that two names never have the same.
pub type NameToken = [u8; 16];

/// The session that a name is bound to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct NameBinding {
    /// The session. It may not exist yet, or not any more.
    pub session: SessionId,
    /// The session's epoch for which the binding holds. A session that was deleted returns only in a later epoch, so it
    /// is not used by its name before the binding has been renewed.
    pub epoch: u32,
    /// The losses of the session's birth region that the claim has outlived. Only a later loss frees it, and after a later
    /// one it creates no session. Since format 15.
    pub losses: Added<u32>,
    /// Until this log time, a write by the name may create the session or give it the name.
    pub open_until: UnixMillis,
    /// What the binding alone says of its session. Since format 15.
    pub basis: Added<BindingBasis>,
    /// The deleted session that had the name last. It may remember the idempotency key of a repeated request.
    pub previous: Option<Predecessor>,
}

/// What a binding says of its session while the session cannot be asked, from the least to the most.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum BindingBasis {
    /// Nothing: a naming may have claimed the name for it, and failed.
    #[default]
    Unknown,
    /// A save has made its id. If it was ever created, it got the name.
    NewSession,
    /// Its leader has shown that it has the name.
    Confirmed,
}

/// A deleted session whose name has passed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Predecessor {
    /// The session.
    pub session: SessionId,
    /// When its binding was replaced.
    pub replaced: UnixMillis,
}

/// A change of a tenant's bindings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum NameStep {
    /// Replaces a name's binding, if it is the expected one. `None` stands for no binding.
    Swap {
        /// The name.
        token: NameToken,
        /// The binding that the name must have.
        expected: Option<NameBinding>,
        /// The binding that it gets.
        new: Option<NameBinding>,
    },
    /// Removes the bindings to an erased session, and counts that as an erasure if there were any.
    Erase(SessionId),
    /// In the shard of a session that a claim may still create: refuses its id from now on, unless the shard has a
    /// record of it or a placeholder whose lock lives. Since format 15.
    Abandon(SessionId),
    /// Remembers that the erasure by name with this idempotency key is for this session. The outcome is
    /// [`Outcome::Deleted`], with the session of the key's first use. Since format 15.
    RememberErasure(SessionId, IdempotencyTag),
}

/// How far the bindings to a session are erased in one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum NameErasure {
    /// The shard has no binding to the session, and has erased none.
    Unbound,
    /// The shard has a binding to the session.
    Bound,
    /// The bindings were removed by the shard's erasure with this number.
    Erased(u64),
}

impl NameBinding {
    /// The binding of a name.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(
        state: &impl StateRead,
        tenant: TenantId,
        token: NameToken,
    ) -> Result<Option<Self>, StateError> {
        state::load(state, &Key::Name(tenant, token))
    }
}

impl NameErasure {
    /// How far the bindings to a session are erased.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn of(state: &impl StateRead, key: SessionKey) -> Result<Self, StateError> {
        if !tokens_of(state, key)?.is_empty() {
            return Ok(Self::Bound);
        }
        let number = state::load(state, &Key::NameErasure(key.tenant, key.session))?;
        Ok(number.map_or(Self::Unbound, Self::Erased))
    }
}

/// The bindings of all tenants in order, from this tenant and token on, at most `limit`.
///
/// # Errors
/// When the state cannot be read.
pub fn name_bindings(
    state: &impl StateRead,
    tenant: TenantId,
    token: NameToken,
    limit: usize,
) -> Result<Vec<(TenantId, NameToken, NameBinding)>, StateError> {
    let mut bindings = Vec::new();
    for (key, value) in state.scan(&Key::Name(tenant, token), limit)? {
        if let Key::Name(tenant, token) = key {
            bindings.push((tenant, token, codec::decode(&value)?));
        }
    }
    Ok(bindings)
}

impl NameStep {
    pub(super) fn apply(
        self,
        state: &mut impl StateWrite,
        tenant: TenantId,
        now: UnixMillis,
    ) -> Result<Outcome, StateError> {
        let changed = match self {
            Self::Swap { new: Some(_), .. } | Self::Abandon(_)
                if TenantKeys::load(state, tenant)?.erased.is_some() =>
            {
                return Ok(Outcome::Rejected(Rejection::Erased));
            }
            Self::Swap {
                token,
                expected,
                new,
            } => swap(state, tenant, token, expected, new, now)?,
            Self::Erase(session) => erase(state, SessionKey { tenant, session }, now)?,
            Self::Abandon(session) => {
                tombstone::abandon(state, SessionKey { tenant, session }, now)?
            }
            Self::RememberErasure(session, tag) => {
                let key = SessionKey { tenant, session };
                return idempotency::remember_erasure(state, key, &tag, now);
            }
        };
        Ok(Outcome::Done {
            changed: u32::from(changed),
        })
    }
}

fn swap(
    state: &mut impl StateWrite,
    tenant: TenantId,
    token: NameToken,
    expected: Option<NameBinding>,
    new: Option<NameBinding>,
    now: UnixMillis,
) -> Result<bool, StateError> {
    if NameBinding::load(state, tenant, token)? != expected {
        return Ok(false);
    }
    if let Some(old) = expected {
        remove(state, SessionKey::new(tenant, old.session), token);
        // The session of a refused claim never had the name, and is no predecessor.
        let has_passed_on = new.is_some_and(|new| {
            let previous = new.previous.map(|previous| previous.session);
            new.session != old.session && previous == Some(old.session)
        });
        if has_passed_on {
            former_sessions::add(state, tenant, token, FormerSession::of(&old, now))?;
        }
    }
    if let Some(new) = new {
        state.put(Key::Name(tenant, token), codec::encode(&new));
        state.put(Key::NameOfSession(tenant, new.session, token), Bytes::new());
    }
    Ok(true)
}

fn erase(
    state: &mut impl StateWrite,
    key: SessionKey,
    now: UnixMillis,
) -> Result<bool, StateError> {
    let tokens = tokens_of(state, key)?;
    if tokens.is_empty() {
        return Ok(false);
    }
    for token in tokens {
        if let Some(binding) = NameBinding::load(state, key.tenant, token)? {
            former_sessions::add(state, key.tenant, token, FormerSession::of(&binding, now))?;
        }
        remove(state, key, token);
    }
    let number = encryption_keys::count_erasure(state)?;
    state.put(
        Key::NameErasure(key.tenant, key.session),
        codec::encode(&number),
    );
    Ok(true)
}

fn remove(state: &mut impl StateWrite, key: SessionKey, token: NameToken) {
    state.delete(Key::Name(key.tenant, token));
    state.delete(Key::NameOfSession(key.tenant, key.session, token));
}

/// The names that are bound to a session. There are several only if clients tried to give it several at once.
fn tokens_of(state: &impl StateRead, key: SessionKey) -> Result<Vec<NameToken>, StateError> {
    let first = Key::NameOfSession(key.tenant, key.session, NameToken::default());
    let rows = state.scan_tenant(&first, MAX_REMOVALS)?.into_iter();
    let own = rows.map_while(|(row, _)| {
        let Key::NameOfSession(tenant, session, token) = row else {
            return None;
        };
        (SessionKey { tenant, session } == key).then_some(token)
    });
    Ok(own.collect())
}

/// The first bindings of a tenant.
pub(super) fn first_of_tenant(
    state: &impl StateRead,
    tenant: TenantId,
) -> Result<Vec<(NameToken, NameBinding)>, StateError> {
    let mut bindings = Vec::new();
    for (key, value) in state.scan_tenant(&Key::Name(tenant, NameToken::default()), MAX_REMOVALS)? {
        if let Key::Name(_, token) = key {
            bindings.push((token, codec::decode(&value)?));
        }
    }
    Ok(bindings)
}

/// Removes the first bindings of an erased tenant. Their tokens say nothing any more, because its keys are gone.
pub(super) fn remove_first_of_tenant(
    state: &mut impl StateWrite,
    tenant: TenantId,
) -> Result<(), StateError> {
    for (token, binding) in first_of_tenant(state, tenant)? {
        remove(state, SessionKey::new(tenant, binding.session), token);
    }
    Ok(())
}

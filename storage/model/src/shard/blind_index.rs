//! The blind index: finds a tenant's sessions by name or tag without storing either in plain text.
//!
//! The proposer of a session's content adds an index token for the name and for each tag. A token is a keyed hash. Its
//! key belongs to the tenant and the shard, and is stored with the keys of the tenant's sessions ([`INDEX_KEY_ID`]). So
//! equal texts have equal tokens only within a tenant and a shard.
//!
//! Invariant: the index has exactly the tokens in the records of the sessions that live here, but [`SITES_INDEXED`].

use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::id::{SessionId, SessionKey, TenantId};
use crate::shard::indexed_sites::{self, SITES_INDEXED};
use crate::state::{Key, StateError, StateRead, StateWrite};

/// An index token: the keyed hash of a name or tag. Two texts may have the same token, so the caller must compare the
/// texts of what it finds.
pub type IndexToken = [u8; 8];

/// The token that a sweep adds to a session that has expired. It may outlast a renewal. Since format 15.
pub const EXPIRED: IndexToken = *b"\xffexpired";

/// The id under which the key of a tenant's index is stored, among the keys of its sessions. No session has this id.
pub const INDEX_KEY_ID: SessionId = SessionId::from_bytes([0; 16]);

/// Replaces a session's old index tokens by the new ones.
pub(super) fn update_tokens(
    state: &mut impl StateWrite,
    SessionKey { tenant, session }: SessionKey,
    old: &[IndexToken],
    new: &[IndexToken],
) -> Result<(), StateError> {
    for gone in old.iter().filter(|token| !new.contains(token)) {
        if *gone == SITES_INDEXED {
            indexed_sites::add(state, tenant, -1)?;
        } else {
            state.delete(Key::IndexToken(tenant, *gone, session));
        }
    }
    for come in new.iter().filter(|token| !old.contains(token)) {
        if *come == SITES_INDEXED {
            indexed_sites::add(state, tenant, 1)?;
        } else {
            state.put(Key::IndexToken(tenant, *come, session), Bytes::new());
        }
    }
    Ok(())
}

/// A tenant's sessions with this index token, in the order of their ids, from `from` on, at most `limit`.
///
/// # Errors
/// When the state cannot be read.
pub fn sessions_with_token(
    state: &impl StateRead,
    tenant: TenantId,
    token: IndexToken,
    from: SessionId,
    limit: usize,
) -> Result<Vec<SessionId>, StateError> {
    let rows = index_rows(state, tenant, token..=token, from, limit)?;
    Ok(rows.into_iter().map(|(_, session)| session).collect())
}

/// The rows of a tenant's index with these tokens, in order, at most `limit`. Those of the first token begin at `from`.
///
/// # Errors
/// When the state cannot be read.
pub fn index_rows(
    state: &impl StateRead,
    tenant: TenantId,
    tokens: RangeInclusive<IndexToken>,
    from: SessionId,
    limit: usize,
) -> Result<Vec<(IndexToken, SessionId)>, StateError> {
    let rows = state.scan_tenant(&Key::IndexToken(tenant, *tokens.start(), from), limit)?;
    let own = rows.into_iter().map_while(|(key, _)| {
        let Key::IndexToken(owner, token, session) = key else {
            return None;
        };
        (owner == tenant && tokens.contains(&token)).then_some((token, session))
    });
    Ok(own.collect())
}

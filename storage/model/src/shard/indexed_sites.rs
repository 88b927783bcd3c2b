//! Counts a tenant's live sessions whose sites are in the blind index. Since format 15.
//!
//! Sessions of earlier formats have no tokens for their sites, and can come back at any time, as from a backup. The
//! count tells each replica whether the index is complete, without reading a record.

use crate::codec;
use crate::id::TenantId;
use crate::shard::{IndexToken, Live, live_sessions};
use crate::state::{self, Key, StateError, StateRead, StateWrite};

/// Marks a list of tokens that has those of all sites of its session. It is counted, and has no entry in the index.
pub const SITES_INDEXED: IndexToken = *b"\xffsites\xff\xff";

impl Live {
    /// Whether the session has index tokens for all its sites, if it has any.
    #[must_use]
    pub fn has_indexed_sites(&self) -> bool {
        self.index_tokens.contains(&SITES_INDEXED)
    }
}

fn count(state: &impl StateRead, tenant: TenantId) -> Result<u64, StateError> {
    Ok(state::load(state, &Key::SitesIndexed(tenant))?.unwrap_or_default())
}

/// Changes the count. Zero is not stored, so nothing stays of an erased tenant.
pub(super) fn add(
    state: &mut impl StateWrite,
    tenant: TenantId,
    by: i64,
) -> Result<(), StateError> {
    match count(state, tenant)?.saturating_add_signed(by) {
        0 => state.delete(Key::SitesIndexed(tenant)),
        sessions => state.put(Key::SitesIndexed(tenant), codec::encode(&sessions)),
    }
    Ok(())
}

/// Whether the index may lack the sites of one of the tenant's live sessions.
///
/// # Errors
/// When the state cannot be read.
pub fn has_unindexed_sites(state: &impl StateRead, tenant: TenantId) -> Result<bool, StateError> {
    Ok(count(state, tenant)? != live_sessions(state, tenant)?)
}

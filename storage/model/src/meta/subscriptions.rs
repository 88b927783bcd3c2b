//! The kinds of events that each tenant's webhook endpoints want. Since format 15.
//!
//! The endpoints are in the tenant's ledger. This copy lets every node skip the work for events that no endpoint wants.

use bincode::{Decode, Encode};

use crate::codec;
use crate::id::TenantId;
use crate::state::{self, Key, StateError, StateRead, StateWrite};
use crate::tenant::WebhookKinds;

/// What the endpoints of a tenant want.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Subscription {
    /// The number of changes of the tenant's endpoints.
    pub version: u64,
    /// The kinds that at least one endpoint wants.
    pub kinds: WebhookKinds,
}

impl Subscription {
    /// That of a tenant.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(state: &impl StateRead, tenant: TenantId) -> Result<Self, StateError> {
        Ok(state::load(state, &Key::Subscription(tenant))?.unwrap_or_default())
    }

    /// Stores it, unless a later one is stored.
    pub(super) fn store(
        self,
        state: &mut impl StateWrite,
        tenant: TenantId,
    ) -> Result<(), StateError> {
        if Self::load(state, tenant)?.version < self.version {
            state.put(Key::Subscription(tenant), codec::encode(&self));
        }
        Ok(())
    }
}

/// The tenants that have or had endpoints, in order from `from` on, at most `limit`.
///
/// # Errors
/// When the state cannot be read.
pub fn subscribers(
    state: &impl StateRead,
    from: TenantId,
    limit: usize,
) -> Result<Vec<(TenantId, Subscription)>, StateError> {
    let mut found = Vec::new();
    for (key, value) in state.scan(&Key::Subscription(from), limit)? {
        let Key::Subscription(tenant) = key else {
            break;
        };
        found.push((tenant, codec::decode(&value)?));
    }
    Ok(found)
}

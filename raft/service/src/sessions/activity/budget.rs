//! Divides a limit of memory between tenants.
//!
//! A tenant may have as much as is still free. So one tenant gets at most half, two get a third each in the long run,
//! and a tenant that has little finds room.

use std::collections::HashMap;

use model::id::TenantId;

/// The bytes that each tenant has.
pub(super) struct Budget {
    free: usize,
    tenants: HashMap<TenantId, usize>,
}

impl Budget {
    pub(super) fn new(bytes: usize) -> Self {
        Self {
            free: bytes,
            tenants: HashMap::new(),
        }
    }

    fn taken(&self, tenant: TenantId) -> usize {
        self.tenants.get(&tenant).copied().unwrap_or(0)
    }

    /// Takes bytes for a tenant. Returns `false` if it has no room for them.
    pub(super) fn take(&mut self, tenant: TenantId, bytes: usize) -> bool {
        let fits = self.taken(tenant) + 2 * bytes <= self.free;
        if fits {
            self.free -= bytes;
            *self.tenants.entry(tenant).or_default() += bytes;
        }
        fits
    }

    pub(super) fn give_back(&mut self, tenant: TenantId, bytes: usize) {
        self.free += bytes;
        match self.taken(tenant).saturating_sub(bytes) {
            0 => self.tenants.remove(&tenant),
            left => self.tenants.insert(tenant, left),
        };
    }

    /// Whether a tenant has more than half of what it can get.
    pub(super) fn is_tight(&self, tenant: TenantId) -> bool {
        3 * self.taken(tenant) > self.free
    }
}

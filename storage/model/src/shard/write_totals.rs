//! Adds up what consecutive writes of a log entry change in their tenants' counters and retained bytes, so that each is
//! decoded and stored once. `apply` stores the totals before any other command, which may read them.

use crate::calendar::Day;
use crate::id::TenantId;
use crate::shard::retained::RetainedChange;
use crate::shard::versions::Released;
use crate::shard::{TenantCounters, chunk};
use crate::state::{StateError, StateWrite};
use crate::time::UnixMillis;

/// The totals that are not stored yet; at most one for each command of the entry.
#[derive(Default)]
pub(super) struct WriteTotals(Vec<TenantTotal>);

/// The totals of one tenant.
pub(super) struct TenantTotal {
    tenant: TenantId,
    pub(super) counters: TenantCounters,
    retained: RetainedChange,
}

impl WriteTotals {
    pub(super) fn of(
        &mut self,
        state: &mut impl StateWrite,
        tenant: TenantId,
        now: UnixMillis,
    ) -> Result<&mut TenantTotal, StateError> {
        let found = self.0.binary_search_by_key(&tenant, |total| total.tenant);
        let (Ok(index) | Err(index)) = found;
        if found.is_err() {
            let total = TenantTotal {
                tenant,
                counters: TenantCounters::today(state, tenant, Day::of(now))?,
                retained: RetainedChange::default(),
            };
            self.0.insert(index, total);
        }
        Ok(self
            .0
            .get_mut(index)
            .expect("the total was found or inserted there"))
    }

    pub(super) fn store(&mut self, state: &mut impl StateWrite) -> Result<(), StateError> {
        for total in self.0.drain(..) {
            total.counters.put(state, total.tenant);
            total.retained.apply(state, total.tenant)?;
        }
        Ok(())
    }
}

impl TenantTotal {
    /// Like [`Released::apply`], but the sum is stored later.
    pub(super) fn release(
        &mut self,
        state: &mut impl StateWrite,
        released: &Released,
    ) -> Result<(), StateError> {
        let RetainedChange { added, removed } = &mut self.retained;
        *added = added.saturating_add(released.retained.added);
        *removed = removed.saturating_add(released.retained.removed);
        chunk::remove_references(state, &released.chunks)
    }
}

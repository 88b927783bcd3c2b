//! Remembers which ledgers have changed, so that the work for a usage sink or for webhooks grows with what there is to
//! send.
//!
//! Every replica notes the changes that it applies, and only the leader works them off. So a new leader has all that
//! the one before may have left. A shard's ledgers are all read once after a start or a snapshot.

use std::collections::{BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};

use model::id::{GroupId, TenantId};
use parking_lot::Mutex;

#[derive(Default)]
struct Shard {
    /// Whether `unsent` has all ledgers that were behind before this node saw their changes.
    is_scanned: bool,
    /// The tenants that may have unsent events.
    unsent: BTreeSet<TenantId>,
    /// The tenants that may have reached a mark.
    active: BTreeSet<TenantId>,
}

/// The changed ledgers of this node's shards. It has each tenant at most once for each purpose.
#[derive(Default)]
pub(crate) struct ChangedLedgers {
    has_sink: AtomicBool,
    shards: Mutex<HashMap<GroupId, Shard>>,
}

impl ChangedLedgers {
    fn with<T>(&self, group: GroupId, act: impl FnOnce(&mut Shard) -> T) -> T {
        act(self.shards.lock().entry(group).or_default())
    }

    /// Notes that this node has a usage sink.
    pub(crate) fn enable(&self) {
        self.has_sink.store(true, Ordering::SeqCst);
    }

    /// Whether this node has a usage sink.
    pub(crate) fn has_sink(&self) -> bool {
        self.has_sink.load(Ordering::SeqCst)
    }

    /// Notes changes that a view shows by now.
    pub(crate) fn note(&self, group: GroupId, tenants: &[TenantId]) {
        self.with(group, |shard| {
            shard.unsent.extend(tenants);
            shard.active.extend(tenants);
        });
    }

    /// Has all ledgers of a shard read again.
    pub(crate) fn scan_again(&self, group: GroupId) {
        self.with(group, |shard| shard.is_scanned = false);
    }

    /// Whether the caller must read all ledgers of a shard.
    pub(crate) fn begin_scan(&self, group: GroupId) -> bool {
        !self.with(group, |shard| {
            std::mem::replace(&mut shard.is_scanned, true)
        })
    }

    /// Notes tenants that may have unsent events.
    pub(crate) fn add_unsent(&self, group: GroupId, tenants: &[TenantId]) {
        self.with(group, |shard| shard.unsent.extend(tenants));
    }

    /// Removes the first of these after a tenant. The caller reads its ledger afterwards, so no change is missed.
    pub(crate) fn take_unsent(&self, group: GroupId, after: Option<TenantId>) -> Option<TenantId> {
        let later = (
            after.map_or(Bound::Unbounded, Bound::Excluded),
            Bound::Unbounded,
        );
        self.with(group, |shard| {
            let first = *shard.unsent.range(later).next()?;
            shard.unsent.take(&first)
        })
    }

    /// Removes the tenants that may have reached a mark.
    pub(crate) fn take_active(&self, group: GroupId) -> BTreeSet<TenantId> {
        self.with(group, |shard| std::mem::take(&mut shard.active))
    }
}

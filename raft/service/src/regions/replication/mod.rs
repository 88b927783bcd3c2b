//! Geo-replication: copies of sessions in other regions (`model::shard::ReplicationStep`).
//!
//! The leader of a shard sends each change to the other regions (`feed/`), and tracks here what they have. If a tenant
//! wants that, a write is acknowledged only when the tenant's successor region has it.
//!
//! | file | what |
//! |---|---|
//! | `acknowledged.rs` | which writes clients may see |
//! | `position.rs` | where a session stands in its shard's feed |
//! | `admit.rs` | refuses writes and moves that could not be acknowledged |
//! | `held_back.rs` | sessions that a region cannot take because a master key is missing |
//! | `last_acknowledged.rs` | what lists show of sessions whose newest version is not acknowledged |
//! | `queries.rs` | queries of how far copies have come |
//! | `ack_tracker.rs` | tracks what a region has, and waits for acknowledgements |
//!
//! A tenant's replication settings are in its record in the meta group. They enter a session's record with its next
//! write, or by `backfill.rs`. From then on, the session's record decides.

pub(crate) mod ack_tracker;
mod acknowledged;
mod admit;
pub(crate) mod held_back;
pub(crate) mod last_acknowledged;
pub(crate) mod position;
pub(crate) mod queries;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use model::id::{GroupId, RegionId, TenantId};
use model::lru::Lru;
use model::meta::{MetaState, RegionPhase};
use model::tenant::replication::{self, ReplicationMode, SilentSuccessor};
use model::tenant::{ReplicationKind, Residency};
use parking_lot::{Mutex, RwLock};
use tokio::time::{Duration, Instant};

use crate::error::TryError;
use crate::node::local_node::LocalNode;
use crate::regions::leases::Leases;
use crate::regions::states::Regions;
use crate::routing::router::Router;
use raft_api::shard::ShardGroup;

/// How long cached replication settings are used.
const SETTINGS_TTL: Duration = Duration::from_millis(500);
/// Most tenants whose settings are cached.
const MAX_CACHED_TENANTS: usize = 10_000;

/// A tenant's replication settings, as far as this node knows them.
#[derive(Debug, Default)]
pub(crate) struct TenantReplication {
    pub(crate) mode: ReplicationMode,
    /// With `geo-sync`: what happens to writes while the successor does not answer.
    when_silent: SilentSuccessor,
    replication_kind: ReplicationKind,
    /// `None` for a tenant that this node does not know, or that was erased.
    pub(crate) residency: Option<Residency>,
    /// The region that takes over the tenant's sessions if this region is lost.
    successor: Option<RegionId>,
    /// Others that will, once a region has joined or left, or the tenant's new regions have their copies. Writes wait for all.
    next_successors: BTreeSet<RegionId>,
}

impl TenantReplication {
    /// Whether there is a successor, and it passes a test, as do the next ones.
    fn all_successors(&self, test: impl Fn(RegionId) -> bool) -> bool {
        self.successor.is_some_and(&test) && self.next_successors.iter().copied().all(test)
    }
}

/// An entry that is in use is inserted anew after [`SETTINGS_TTL`], so reading it need not count as a use.
type SettingsCache = Lru<TenantId, (Instant, Arc<TenantReplication>), MAX_CACHED_TENANTS>;

/// Knows which copies tenants want, and which writes other regions have.
pub(crate) struct Replication {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    regions: Arc<Regions>,
    leases: Arc<Leases>,
    settings: RwLock<SettingsCache>,
    /// Counts how often `settings` was cleared, so that nothing enters it that was read before.
    settings_clears: AtomicU64,
    /// For each shard that this node leads, and each other region: what the region has of the shard.
    ack_trackers: Mutex<BTreeMap<(GroupId, RegionId), Arc<ack_tracker::AckTracker>>>,
    last_acknowledged: last_acknowledged::LastAcknowledged,
    /// Tenants with writes that were acknowledged without their successor, until the shards' logs record it.
    degraded: Mutex<BTreeSet<(GroupId, TenantId)>>,
}

impl Replication {
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        router: &Arc<Router>,
        regions: &Arc<Regions>,
        leases: &Arc<Leases>,
    ) -> Self {
        Self {
            node: Arc::clone(node),
            router: Arc::clone(router),
            regions: Arc::clone(regions),
            leases: Arc::clone(leases),
            settings: RwLock::default(),
            settings_clears: AtomicU64::new(0),
            ack_trackers: Mutex::default(),
            last_acknowledged: last_acknowledged::LastAcknowledged::default(),
            degraded: Mutex::default(),
        }
    }

    /// Tracks what a region has of a shard that this node leads.
    pub(crate) fn ack_tracker(
        &self,
        group: GroupId,
        region: RegionId,
    ) -> Arc<ack_tracker::AckTracker> {
        Arc::clone(self.ack_trackers.lock().entry((group, region)).or_default())
    }

    /// The tenants whose writes were acknowledged without their successor since the last call, each with the shard.
    pub(crate) fn take_degraded(&self) -> BTreeSet<(GroupId, TenantId)> {
        std::mem::take(&mut *self.degraded.lock())
    }

    /// Has the streams of a shard notice at once whether it was split.
    pub(crate) fn wake_streams(&self, shard: GroupId) {
        let trackers = self.ack_trackers.lock();
        for (_, sent) in trackers.iter().filter(|((group, _), _)| *group == shard) {
            sent.wake.notify_one();
        }
    }

    /// Ends all waiting for shards that this node does not lead any more.
    pub(crate) fn end_unled(&self, led: &[Arc<dyn ShardGroup>]) {
        for ((group, _), sent) in self.ack_trackers.lock().iter() {
            if led.iter().all(|it| it.id() != *group) {
                sent.stop();
            }
        }
    }
}

impl Replication {
    /// A tenant's replication settings, from a cache that is at most [`SETTINGS_TTL`] old.
    pub(crate) fn tenant_replication(
        &self,
        tenant: TenantId,
    ) -> Result<Arc<TenantReplication>, TryError> {
        if let Some((at, settings)) = self.settings.read().peek(&tenant)
            && at.elapsed() < SETTINGS_TTL
        {
            return Ok(Arc::clone(settings));
        }
        let (began, clears) = (Instant::now(), self.settings_clears.load(Ordering::SeqCst));
        let record = self.node.tenant(tenant)?;
        let regions = self.node.links()?.directory.regions();
        let regions: Vec<RegionId> = regions.into_iter().map(|(region, _)| region).collect();
        let map = self.node.read_meta(MetaState::load)?;
        let successor = |residency: &Residency, changing| {
            replication::successor(self.node.region, &regions, residency, |region| {
                self.regions.is_lost(region)
                    || map.phase(region).is_some_and(|phase| phase != changing)
            })
        };
        let settings = record
            .filter(|it| it.erased.is_none())
            .map(|tenant| TenantReplication {
                mode: tenant.replication.mode,
                when_silent: tenant.replication.when_silent,
                replication_kind: tenant.replication.replication_kind(),
                successor: successor(&tenant.residency, RegionPhase::Leaving),
                next_successors: [&tenant.residency, &tenant.residency.confirmed()]
                    .into_iter()
                    .flat_map(|residency| {
                        [RegionPhase::Leaving, RegionPhase::Syncing]
                            .map(|phase| successor(residency, phase))
                    })
                    .filter(|next| *next != successor(&tenant.residency, RegionPhase::Leaving))
                    .flatten()
                    .collect(),
                residency: Some(tenant.residency),
            });
        let settings = Arc::new(settings.unwrap_or_default());
        let mut cache = self.settings.write();
        if self.settings_clears.load(Ordering::SeqCst) == clears
            && cache.peek(&tenant).is_none_or(|(at, _)| *at <= began)
        {
            cache.insert(tenant, (began, Arc::clone(&settings)));
        }
        drop(cache);
        if !settings.requires_successor() {
            self.last_acknowledged.drop_tenant(tenant);
        }

        Ok(settings)
    }

    /// Which copies a tenant's sessions are to have: each write command names it.
    pub(crate) fn replication_kind(&self, tenant: TenantId) -> Result<ReplicationKind, TryError> {
        match self.node.has_other_regions() {
            true => Ok(self.tenant_replication(tenant)?.replication_kind),
            false => Ok(ReplicationKind::None),
        }
    }

    /// Whether the tenant's successor region has all changes of a shard up to this number.
    fn successor_has_changes(
        &self,
        group: GroupId,
        tenant: TenantId,
        number: u64,
    ) -> Result<bool, TryError> {
        Ok(self
            .tenant_replication(tenant)?
            .all_successors(|to| self.ack_tracker(group, to).has_all(tenant, number)))
    }

    /// The regions that a tenant may use. `None` for a tenant that this node does not know, or that was erased.
    pub(crate) fn residency_of(&self, tenant: TenantId) -> Result<Option<Residency>, TryError> {
        Ok(self.tenant_replication(tenant)?.residency.clone())
    }

    /// Clears the cached replication settings, because a tenant's settings may have changed.
    pub(crate) fn clear_tenant_replication(&self) {
        self.settings_clears.fetch_add(1, Ordering::SeqCst);
        self.settings.write().clear();
    }
}

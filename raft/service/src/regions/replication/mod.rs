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

use model::format::Format;
use model::id::{GroupId, RegionId, TenantId};
use model::lru::Lru;
use model::meta::{MetaState, RegionPhase, history};
use model::tenant::replication::{self, FAILOVER_REGIONS, ReplicationMode, SilentSuccessor};
use model::tenant::{CopyRule, ReplicationKind};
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
    pub(crate) rule: Option<CopyRule>,
    /// The regions that neither join nor leave. Only they use up the count of copies.
    settled: Vec<RegionId>,
    /// The regions whose sessions have current copies here.
    pub(crate) followed: Vec<RegionId>,
    /// The region that takes over the tenant's sessions if this region is lost.
    successor: Option<RegionId>,
    /// Others that will, once a region has joined or left, or the tenant's new regions have their copies. Writes wait for all.
    next_successors: BTreeSet<RegionId>,
}

impl TenantReplication {
    /// Whether `to` gets copies of the sessions that live in `home`.
    pub(crate) fn gets_copies(&self, home: RegionId, to: RegionId) -> bool {
        self.rule
            .as_ref()
            .is_some_and(|rule| rule.gets_copies(home, to, &self.settled))
    }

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
        let settings = Arc::new(self.read_settings(tenant)?);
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

    fn read_settings(&self, tenant: TenantId) -> Result<TenantReplication, TryError> {
        let Some(tenant) = self.node.tenant(tenant)?.filter(|it| it.erased.is_none()) else {
            return Ok(TenantReplication::default());
        };
        let (here, rule) = (self.node.region, tenant.copy_rule());
        let map = self.node.read_meta(MetaState::load)?;
        let settled_or = |changing: Option<RegionPhase>| -> Vec<RegionId> {
            let regions = map.regions.keys().copied();
            regions
                .filter(|region| [None, changing].contains(&map.phase(*region)))
                .collect()
        };
        let (present, future) = (
            settled_or(Some(RegionPhase::Leaving)),
            settled_or(Some(RegionPhase::Syncing)),
        );
        let successor_in = |rule: &CopyRule, regions: &[RegionId]| {
            replication::successor(here, regions, rule, |region| self.regions.is_lost(region))
        };
        let (successor, confirmed) = (successor_in(&rule, &present), rule.confirmed());
        let next = [
            successor_in(&rule, &future),
            successor_in(&confirmed, &present),
            successor_in(&confirmed, &future),
        ];
        // Until the sessions are sent again, a region that has just begun to get copies may have outdated surplus ones.
        let may_be_outdated = *rule.residency.generation > 0
            && map.regions.len() + map.removed_regions().len() > FAILOVER_REGIONS
            && self.node.writes_format(Format::PLAN_COPIES)?
            && map.records.copies_confirmed
                < Some(
                    self.node
                        .read_meta(|view| history::copies_changed(view, tenant.id))?,
                );
        let is_followed = |home: &RegionId| {
            if may_be_outdated {
                replication::successor(*home, &present, &rule, |_| false) == Some(here)
            } else {
                rule.gets_copies(*home, here, &present)
            }
        };
        let followed = map.regions.keys().copied().filter(is_followed).collect();
        Ok(TenantReplication {
            mode: tenant.replication.mode,
            when_silent: tenant.replication.when_silent,
            replication_kind: tenant.replication.replication_kind(),
            rule: Some(rule),
            settled: settled_or(None),
            followed,
            successor,
            next_successors: next
                .into_iter()
                .filter(|next| *next != successor)
                .flatten()
                .collect(),
        })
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

    /// Where a tenant's copies go. `None` for a tenant that this node does not know, or that was erased.
    pub(crate) fn copy_rule_of(&self, tenant: TenantId) -> Result<Option<CopyRule>, TryError> {
        Ok(self.tenant_replication(tenant)?.rule.clone())
    }

    /// Clears the cached replication settings, because a tenant's settings may have changed.
    pub(crate) fn clear_tenant_replication(&self) {
        self.settings_clears.fetch_add(1, Ordering::SeqCst);
        self.settings.write().clear();
    }
}

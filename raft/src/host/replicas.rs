//! The replicas that are open on this node, and what its replica of the meta group says of where groups should be.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use model::id::{GroupId, RegionId};
use model::meta::{GroupTarget, RegionSettings};
use model::rebalance::is_usable;
use parking_lot::RwLock;

use super::cluster_view::ClusterView;
use crate::group::{MetaReplica, ShardReplica, view_of};
use crate::replica::Replica;
use crate::replica_server::ReplicaServer;

/// A replica that is open.
pub(super) struct OpenReplica {
    pub(super) replica: Arc<Replica>,
    pub(super) server: Arc<ReplicaServer>,
    pub(super) kind: OpenReplicaKind,
}

/// The replica by the kind of its group, with the proposer for that group's commands.
pub(super) enum OpenReplicaKind {
    Meta(Arc<MetaReplica>),
    Shard(Arc<ShardReplica>),
}

/// The open replicas. `groups.rs` adds and removes them.
pub(super) struct Replicas {
    cluster: Arc<ClusterView>,
    groups: RwLock<BTreeMap<GroupId, Arc<OpenReplica>>>,
    /// Whether they start no elections, because this node transfers its leaderships before it stops.
    draining: AtomicBool,
}

impl Replicas {
    pub(super) fn new(cluster: &Arc<ClusterView>) -> Self {
        Self {
            cluster: Arc::clone(cluster),
            groups: RwLock::default(),
            draining: AtomicBool::new(false),
        }
    }

    pub(super) fn insert(&self, group: GroupId, opened: Arc<OpenReplica>) {
        self.groups.write().insert(group, opened);
    }

    pub(super) fn remove(&self, group: GroupId) -> Option<Arc<OpenReplica>> {
        self.groups.write().remove(&group)
    }

    pub(super) fn open_groups(&self) -> Vec<GroupId> {
        self.groups.read().keys().copied().collect()
    }

    /// A shard's replica, if requests may use it.
    pub(super) fn shard_in_service(&self, group: GroupId) -> Option<Arc<ShardReplica>> {
        let groups = self.groups.read();
        let opened = groups.get(&group)?;
        match &opened.kind {
            OpenReplicaKind::Shard(shard) if opened.replica.is_in_service() => {
                Some(Arc::clone(shard))
            }
            OpenReplicaKind::Shard(_) | OpenReplicaKind::Meta(_) => None,
        }
    }

    pub(super) fn open_replica(&self, group: GroupId) -> Option<Arc<OpenReplica>> {
        self.groups.read().get(&group).cloned()
    }

    pub(super) fn open_replicas(&self) -> Vec<Arc<OpenReplica>> {
        self.groups.read().values().cloned().collect()
    }

    /// The open replicas, each taken only when its turn comes. For long work, which must not keep the others from being
    /// deleted.
    pub(super) fn replicas_in_turn(&self) -> impl Iterator<Item = Arc<OpenReplica>> {
        self.open_groups()
            .into_iter()
            .filter_map(|group| self.open_replica(group))
    }

    pub(super) fn meta(&self) -> Option<Arc<MetaReplica>> {
        match &self.open_replica(GroupId::Meta)?.kind {
            OpenReplicaKind::Meta(meta) => Some(Arc::clone(meta)),
            OpenReplicaKind::Shard(_) => None,
        }
    }

    /// The shards' replicas that are open here.
    pub(super) fn open_shards(&self) -> Vec<Arc<ShardReplica>> {
        let groups = self.groups.read();
        let shards = groups.values().filter_map(|opened| match &opened.kind {
            OpenReplicaKind::Shard(shard) => Some(Arc::clone(shard)),
            OpenReplicaKind::Meta(_) => None,
        });
        shards.collect()
    }

    /// A group's target, as last applied here. It may be outdated (`model::rebalance::is_usable`).
    pub(super) fn target(&self, group: GroupId) -> Option<GroupTarget> {
        let view = view_of(&self.meta()?.replica).ok()?;
        // A damaged value has the replica rebuilt. Until then, the group counts as one without a target.
        GroupTarget::load(&view, group).ok()?
    }

    /// A group's target, unless it has none or an outdated one.
    pub(super) fn usable_target(&self, group: GroupId) -> Option<GroupTarget> {
        self.target(group)
            .filter(|target| is_usable(&self.cluster.map(), group, target))
    }

    /// The number of replicas that a region's groups should have, as last applied here. `None` while the meta group's
    /// state cannot be read.
    pub(super) fn region_replicas(&self, region: RegionId) -> Option<u16> {
        let view = view_of(&self.meta()?.replica).ok()?;
        let settings = RegionSettings::load(&view, &self.cluster.map(), region).ok()?;
        Some(settings.replicas)
    }

    /// Whether this node is draining.
    pub(super) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Acquire)
    }

    pub(super) fn set_draining(&self, is_draining: bool) {
        self.draining.store(is_draining, Ordering::Release);
    }
}

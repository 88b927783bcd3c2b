//! The cluster as this node knows it: from the cluster map, and before there is one, from the configuration.

use std::sync::Arc;

use model::id::{NodeId, RegionId};
use model::meta::{MetaState, NodeAddress, NodePhase, NodeRole};

use super::config::{FirstNodes, HostConfig};
use crate::watch;

/// See the module.
pub(super) struct ClusterView {
    me: NodeId,
    region: RegionId,
    /// The region's number of shards, from the configuration. Once there is a cluster map, its number counts.
    pub(super) shards: u16,
    /// The first nodes of this region in a new cluster: see [`HostConfig::seed`].
    pub(super) seed: Vec<(NodeId, NodeAddress)>,
    /// The other regions of a new cluster.
    pub(super) other_regions: Vec<FirstNodes>,
    /// See [`Self::map()`].
    map: watch::Sender<Arc<MetaState>>,
}

impl ClusterView {
    pub(super) fn new(config: &HostConfig, map: MetaState) -> Self {
        Self {
            me: config.transport.identity.node(),
            region: config.region,
            shards: config.shards,
            seed: config.seed.clone(),
            other_regions: config.other_regions.clone(),
            map: watch::Sender::new(Arc::new(map)),
        }
    }

    /// The cluster map: the meta group's state, as last applied here or as saved on this disk.
    pub(super) fn map(&self) -> Arc<MetaState> {
        Arc::clone(&self.map.borrow())
    }

    /// The cluster map and its changes.
    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<MetaState>> {
        self.map.subscribe()
    }

    /// Replaces the cluster map. Only `map_follower.rs` does.
    pub(super) fn set_map(&self, map: Arc<MetaState>) {
        self.map.send_replace(map);
    }

    /// Whether the cluster exists, with all regions of its first configuration.
    pub(super) fn is_created(&self) -> bool {
        let map = self.map();
        let is_there = |first: &FirstNodes| {
            map.regions.contains_key(&first.region) || map.phase(first.region).is_some()
        };
        map.is_bootstrapped() && self.other_regions.iter().all(is_there)
    }

    /// A node's phase, if it is in the cluster map.
    pub(super) fn phase(&self, node: NodeId) -> Option<NodePhase> {
        self.map
            .borrow()
            .nodes
            .get(&node)
            .map(|record| record.phase)
    }

    /// The other nodes of the cluster. Before it is created, its other first nodes.
    pub(super) fn other_nodes(&self) -> Vec<NodeId> {
        let map = self.map();
        let nodes: Vec<NodeId> = if map.is_bootstrapped() {
            map.nodes.keys().copied().collect()
        } else {
            self.first_nodes().map(|(node, _)| *node).collect()
        };
        nodes.into_iter().filter(|node| *node != self.me).collect()
    }

    /// [`Self::other_nodes`] and this one.
    pub(super) fn all_nodes(&self) -> Vec<NodeId> {
        let mut nodes = self.other_nodes();
        nodes.push(self.me);
        nodes
    }

    /// The first nodes of a new cluster, of all regions.
    pub(super) fn first_nodes(&self) -> impl Iterator<Item = &(NodeId, NodeAddress)> {
        let elsewhere = self.other_regions.iter().flat_map(|region| &region.nodes);
        self.seed.iter().chain(elsewhere)
    }

    /// Whether a node is in this node's region. A node that is not in the cluster map counts as one of the region.
    pub(super) fn is_in_own_region(&self, node: NodeId) -> bool {
        let map = self.map();
        let record = map.nodes.get(&node);
        record.is_none_or(|record| record.region == self.region)
    }

    /// Whether a node was removed from the cluster.
    pub(super) fn is_removed(&self, node: NodeId) -> bool {
        self.map.borrow().removed.contains(&node)
    }

    /// Whether a node is known to be an edge: it serves clients, and stores no sessions.
    pub(super) fn is_edge(&self, node: NodeId) -> bool {
        let map = self.map.borrow();
        let record = map.nodes.get(&node);
        record.is_some_and(|record| record.role == NodeRole::Edge)
    }

    /// The number of shards of this node's region.
    pub(super) fn shards_of_region(&self) -> u16 {
        let map = self.map();
        let region = map.regions.get(&self.region);
        region.map_or(self.shards, |region| region.shards)
    }
}

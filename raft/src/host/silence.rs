//! Measures for how long each node has been silent, and decides which nodes count as lost.
//!
//! A node is silent while neither this node nor any node that this one reaches gets an answer from it. The time counts
//! only while at least half of its region answers. So the outage of a whole region, or of this node's own network,
//! makes no node lost: when they start again, each has the whole time to return.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::id::{NodeId, RegionId};
use model::meta::{MetaState, NodeRole};

use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::local_node::LocalNode;
use super::peers::PeerTable;
use super::permission;

/// Keeps the time for which each peer has been silent.
pub(super) struct Silence {
    node: Arc<LocalNode>,
    cluster: Arc<ClusterView>,
    peers: Arc<PeerTable>,
}

impl Silence {
    pub(super) fn new(core: &Core) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            cluster: Arc::clone(&core.cluster),
            peers: Arc::clone(&core.peers),
        })
    }

    /// Adds `passed` to the silence of each node that is silent, and ends that of all others.
    pub(super) fn advance(&self, passed: Duration) {
        let map = self.cluster.map();
        let mut peers = self.peers.lock();
        let answering = peers.iter().filter(|(_, peer)| peer.answered_recently);
        let heard = answering.flat_map(|(node, peer)| {
            // An edge is not trusted to keep a dead node from being replaced.
            let reached = peer
                .reachable_nodes
                .iter()
                .filter(|_| is_store(&map, *node));
            reached.chain([node]).copied()
        });
        let heard: BTreeSet<NodeId> = heard.chain([self.node.me]).collect();
        let is_up = |region: RegionId| {
            let stores = map
                .nodes
                .iter()
                .filter(|(node, it)| it.region == region && is_store(&map, **node));
            // A node that has been replaced is no longer part of the region's majority.
            let counts = |node: &NodeId| {
                heard.contains(node) || map.replicas.values().any(|it| it.contains(node))
            };
            let stores: Vec<NodeId> = stores.map(|(node, _)| *node).filter(counts).collect();
            stores.iter().filter(|node| heard.contains(node)).count() * 2 >= stores.len()
        };
        for (node, record) in &map.nodes {
            let Some(peer) = peers.get_mut(node) else {
                continue;
            };
            let region = match record.role {
                NodeRole::Store => record.region,
                NodeRole::Edge => self.node.region,
            };
            if heard.contains(node) {
                peer.silence = Duration::ZERO;
            } else if is_up(region) {
                peer.silence += passed;
            }
        }
    }

    /// The nodes with this role that have been silent for `limit` or longer.
    pub(super) fn silent_for(&self, role: NodeRole, limit: Duration) -> BTreeSet<NodeId> {
        let (map, peers) = (self.cluster.map(), self.peers.lock());
        let of_role = map.nodes.iter().filter(|(_, record)| record.role == role);
        let is_over = |node: &NodeId| {
            peers
                .get(node)
                .is_some_and(|peer| !peer.answered_recently && peer.silence >= limit)
        };
        of_role.map(|(node, _)| *node).filter(is_over).collect()
    }

    /// The nodes whose replicas are to be replaced.
    pub(super) fn lost_nodes(&self) -> BTreeSet<NodeId> {
        self.silent_for(NodeRole::Store, self.node.tuning.replace_after)
    }
}

fn is_store(map: &MetaState, node: NodeId) -> bool {
    permission::stores_sessions(map, node)
}

//! Tells whether a restarted node's replicas have caught up with their leaders.
//!
//! A rolling restart waits for this before it stops the next node: a replica that is behind cannot help to commit. A
//! group without a leader is not waited for, because no other node would serve it better.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use model::id::{GroupId, NodeId};

use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::local_node::LocalNode;
use super::peers::{PeerTable, PeerView};
use super::replicas::Replicas;

/// A replica has caught up if it has applied what its leader had committed this long ago.
const MAX_AGE: Duration = Duration::from_secs(2);

/// Follows a node from its start until it has caught up.
pub(super) struct CatchUp {
    node: Arc<LocalNode>,
    cluster: Arc<ClusterView>,
    peers: Arc<PeerTable>,
    replicas: Arc<Replicas>,
    /// Whether the node's replicas have caught up since its start.
    has_caught_up: AtomicBool,
}

impl CatchUp {
    pub(super) fn new(core: &Core) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            cluster: Arc::clone(&core.cluster),
            peers: Arc::clone(&core.peers),
            replicas: Arc::clone(&core.replicas),
            has_caught_up: AtomicBool::default(),
        })
    }

    /// Whether the node has started a short time ago, and a replica of it still lacks what its leader has committed.
    /// Once that is over, it stays over.
    pub(super) fn is_catching_up(&self) -> bool {
        if self.node.is_new || self.has_caught_up.load(Ordering::Relaxed) {
            return false;
        }
        let is_near =
            |node: &NodeId| self.cluster.is_in_own_region(*node) && !self.cluster.is_edge(*node);
        let others: Vec<NodeId> = self
            .cluster
            .other_nodes()
            .into_iter()
            .filter(is_near)
            .collect();
        let mut led: Vec<GroupId> = Vec::new();
        for node in others {
            match self.peers.lock().get(&node) {
                Some(PeerView {
                    answered_recently: true,
                    leads: Some(leads),
                    ..
                }) => led.extend(leads),
                Some(peer) if peer.is_silent() => {}
                // It is not known yet what this node leads.
                _ => return true,
            }
        }
        let map = self.cluster.map();
        let is_behind = led.iter().any(|group| {
            let Some(opened) = self.replicas.open_replica(*group) else {
                // A child that was split off while this node was away is opened only when its leader calls.
                let is_listed = map
                    .replicas
                    .get(group)
                    .is_some_and(|nodes| nodes.contains(&self.node.me));
                return is_listed && map.origin_of(*group).is_some();
            };
            let replica = &opened.replica;
            replica.is_in_service() && replica.staleness().is_none_or(|age| age > MAX_AGE)
        });
        if !is_behind {
            self.has_caught_up.store(true, Ordering::Relaxed);
        }
        is_behind
    }
}

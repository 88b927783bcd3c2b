//! What this node knows of its peers, from their greetings and probes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::id::{GroupId, NodeId};
use model::meta::NodeRole;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::cluster_view::ClusterView;
use super::program::Program;
use super::round_trips::RoundTrips;
use crate::node_files;
use crate::space::DiskSpace;
use crate::transport::Refusal;

/// After this many unanswered probes in a row, a node counts as silent. The answer to a single one may only be late.
const MISSED_UNTIL_SILENT: u32 = 3;

/// What this node knows of a peer since it started.
#[derive(Clone, Debug, Default)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "these facts are independent of each other"
)]
pub(super) struct PeerView {
    pub(super) round_trips: RoundTrips,
    /// How many probes in a row were not answered.
    pub(super) missed_probes: u32,
    /// Whether one of the last [`MISSED_UNTIL_SILENT`] probes was answered.
    pub(super) answered_recently: bool,
    /// When the peer last probed this node. It does so over a connection that it has opened, so it knows this node's
    /// address.
    pub(super) last_probe_received: Option<Instant>,
    /// The nodes that the peer reaches, as its last probe said.
    pub(super) reachable_nodes: Vec<NodeId>,
    /// The groups that the peer leads with a lease, as its last probe said. `None` before the first one.
    pub(super) leads: Option<Vec<GroupId>>,
    /// Whether the peer's disk is short of space, as its last probe said.
    pub(super) is_disk_short: bool,
    /// For how long no node has reached the peer (`silence.rs`).
    pub(super) silence: Duration,
    /// Whether the peer gives its leaderships away: it is draining, or unfit to lead.
    pub(super) draining: bool,
    /// How long the peer's log syncs take, as its last probe said. Zero while unknown.
    pub(super) sync_time: Duration,
    /// For which part of the time the peer's timers are late, in percent, as its last probe said. Zero while unknown.
    pub(super) timer_lateness: u32,
    /// The peer's program, as its last greeting said.
    pub(super) program: Option<Program>,
    /// The cluster whose data the peer has, as its last greeting said. `None` if it has no data.
    pub(super) cluster: Option<[u8; 16]>,
}

impl PeerView {
    /// Records whether a probe was answered.
    pub(super) fn record_probe(&mut self, answered: bool) {
        self.missed_probes = match answered {
            true => 0,
            false => self.missed_probes.saturating_add(1),
        };
        self.answered_recently = answered || self.answered_recently && !self.is_silent();
    }

    /// Whether the last probe was answered.
    pub(super) const fn is_reachable(&self) -> bool {
        self.answered_recently && self.missed_probes == 0
    }

    /// Whether the peer has not answered for more than a second.
    pub(super) const fn is_silent(&self) -> bool {
        self.missed_probes >= MISSED_UNTIL_SILENT
    }

    /// Whether one more missed probe would make the peer count as silent, or it does already.
    pub(super) const fn is_nearly_silent(&self) -> bool {
        self.missed_probes >= MISSED_UNTIL_SILENT - 1
    }
}

/// The peers that this node has met since it started.
pub(super) struct PeerTable {
    me: NodeId,
    cluster: Arc<ClusterView>,
    space: Arc<DiskSpace>,
    views: Mutex<BTreeMap<NodeId, PeerView>>,
}

impl PeerTable {
    pub(super) fn new(me: NodeId, cluster: &Arc<ClusterView>, space: &Arc<DiskSpace>) -> Self {
        Self {
            me,
            cluster: Arc::clone(cluster),
            space: Arc::clone(space),
            views: Mutex::default(),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, PeerView>> {
        self.views.lock()
    }

    /// This node, and those that answered its last probe.
    pub(super) fn answering_nodes(&self) -> BTreeSet<NodeId> {
        let peers = self.views.lock();
        let there = peers.iter().filter(|(_, peer)| peer.is_reachable());
        there.map(|(node, _)| *node).chain([self.me]).collect()
    }

    /// This node, and those that answered one of its last probes.
    pub(super) fn recently_answering(&self) -> BTreeSet<NodeId> {
        let peers = self.views.lock();
        let there = peers.iter().filter(|(_, peer)| peer.answered_recently);
        there.map(|(node, _)| *node).chain([self.me]).collect()
    }

    /// Whether a node's disk is short of space, as far as is known here.
    pub(super) fn is_disk_short(&self, node: NodeId) -> bool {
        if node == self.me {
            return self.space.is_short();
        }
        self.views
            .lock()
            .get(&node)
            .is_some_and(|peer| peer.is_disk_short)
    }

    /// The reachable peers that store sessions. Edges are left out: their load differs, and they cannot lead.
    pub(super) fn reachable_stores(&self) -> Vec<(NodeId, PeerView)> {
        let (map, peers) = (self.cluster.map(), self.views.lock());
        let there = peers.iter().filter(|(node, peer)| {
            let record = map.nodes.get(node);
            peer.is_reachable() && record.is_none_or(|record| record.role == NodeRole::Store)
        });
        there.map(|(node, peer)| (*node, peer.clone())).collect()
    }

    /// Whether another node of the region could lead instead of this one.
    pub(super) fn has_fit_peer(&self) -> bool {
        let mut reachable_stores = self.reachable_stores().into_iter();
        reachable_stores.any(|(node, peer)| !peer.draining && self.cluster.is_in_own_region(node))
    }
}

/// The refusal for a removed node.
pub(super) fn removal_refusal(node: NodeId) -> Refusal {
    node_files::refusal(node, node_files::REMOVED, "it was removed from the cluster")
}

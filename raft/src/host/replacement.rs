//! Decides whether a joining node may take the place of another one, which is then removed for good.
//!
//! Only a silent node of the same role and region is replaced. So a token, which may be limited to a role and a region,
//! removes no node that it could not admit, and a wrong id in a configuration removes no healthy node.

use std::sync::Arc;
use std::time::Duration;

use model::id::{NodeId, RegionId};
use model::meta::{NodePhase, NodeRole};
use tokio::time::Instant;

use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::lifecycle::Lifecycle;
use super::local_node::LocalNode;
use super::peers::PeerTable;
use super::permission;
use super::probe::Prober;

/// Begins the reason of each refused replacement, after which a joining node asks no other seed. It is part of the
/// protocol and never changes. It is no error code, because released nodes would not take a new code for a refusal.
pub const REPLACEMENT_REFUSED: &str = "no node is replaced: ";

/// How long the node has to answer a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long other nodes may still report a node that has just ended: three missed probes, and one more for the report.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(4);
/// Between two looks at these reports.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Checks the requests of nodes that join in the place of others.
pub(super) struct Replacements {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    cluster: Arc<ClusterView>,
    peers: Arc<PeerTable>,
    prober: Arc<Prober>,
}

impl Replacements {
    pub(super) fn new(core: &Core, prober: &Arc<Prober>) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            lifecycle: Arc::clone(&core.lifecycle),
            cluster: Arc::clone(&core.cluster),
            peers: Arc::clone(&core.peers),
            prober: Arc::clone(prober),
        })
    }

    /// The node that has to leave for a new one with this role and region. `None` if `old` is leaving or has left. The
    /// error is the reason of the refusal.
    pub(super) async fn node_to_remove(
        &self,
        old: NodeId,
        role: NodeRole,
        region: RegionId,
    ) -> Result<Option<NodeId>, String> {
        if self.cluster.is_removed(old) {
            return Ok(None);
        }
        self.check_kind(old, role, region)?;
        if self.cluster.phase(old) == Some(NodePhase::Leaving) {
            return Ok(None);
        }
        if self.is_alive(old).await {
            return Err(format!(
                "{REPLACEMENT_REFUSED}node {old} still answers; stop it first, or correct cluster.join.replaces"
            ));
        }
        Ok(Some(old))
    }

    /// Refuses a new node whose role or region is not that of the node whose place it takes.
    pub(super) fn check_kind(
        &self,
        old: NodeId,
        role: NodeRole,
        region: RegionId,
    ) -> Result<(), String> {
        let map = self.cluster.map();
        let Some(record) = map.nodes.get(&old) else {
            return Err(format!(
                "{REPLACEMENT_REFUSED}there is no node {old}; `pspd cluster status` shows the ids"
            ));
        };
        if (record.role, record.region) == (role, region) {
            return Ok(());
        }
        let (was, is) = (kind(record.role, record.region), kind(role, region));
        Err(format!(
            "{REPLACEMENT_REFUSED}node {old} is {was}, so {is} cannot replace it; correct cluster.role, \
             cluster.region or cluster.join.replaces"
        ))
    }

    /// Whether a node answers this one, or any node that stores sessions and that this one reaches.
    async fn is_alive(&self, node: NodeId) -> bool {
        let deadline = Instant::now() + SILENCE_TIMEOUT;
        if node == self.node.me || self.prober.is_answering(node, PROBE_TIMEOUT).await {
            return true;
        }
        while self.is_reached_by_others(node) {
            if Instant::now() >= deadline || !self.lifecycle.pause(POLL_INTERVAL).await {
                return true;
            }
        }
        false
    }

    fn is_reached_by_others(&self, node: NodeId) -> bool {
        let (map, peers) = (self.cluster.map(), self.peers.lock());
        peers.iter().any(|(other, peer)| {
            permission::stores_sessions(&map, *other)
                && peer.answered_recently
                && peer.reachable_nodes.contains(&node)
        })
    }
}

fn kind(role: NodeRole, region: RegionId) -> String {
    let role = match role {
        NodeRole::Store => "a storage node",
        NodeRole::Edge => "an edge",
    };
    format!("{role} of region {}", region.get())
}

//! Removes a node from the cluster, or cancels its removal.
//!
//! A removal is refused while the remaining nodes that answer would have no quorum. A forced one begins anyway, but the
//! planner (`model::rebalance`) still takes no group's quorum away: the node stays a voter until enough others answer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::id::NodeId;
use model::meta::{MetaCommand, MetaState, NodePhase, NodeRole};
use model::rebalance::groups_needing;
use tokio::time::Instant;

use super::change_error::ClusterChangeError;
use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::lifecycle::Lifecycle;
use super::local_node::LocalNode;
use super::meta_change::MetaChanges;
use super::peers::PeerTable;

/// How long a removal waits before its check. By then, each node that was dead before has missed a probe: nodes are
/// probed twice a second, and have half a second to answer.
const PROBE_ROUND: Duration = Duration::from_millis(1500);
/// How long a node may be silent before a removal is refused because of it: one late probe is no reason.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(2);
/// Between two checks whether the removal is possible.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Starts and cancels the removals of nodes.
pub(super) struct Removals {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    cluster: Arc<ClusterView>,
    peers: Arc<PeerTable>,
    meta_changes: Arc<MetaChanges>,
}

impl Removals {
    pub(super) fn new(core: &Core, meta_changes: &Arc<MetaChanges>) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            lifecycle: Arc::clone(&core.lifecycle),
            cluster: Arc::clone(&core.cluster),
            peers: Arc::clone(&core.peers),
            meta_changes: Arc::clone(meta_changes),
        })
    }

    /// Starts the removal of a node: its replicas move away, then it leaves the cluster.
    pub(super) async fn remove(&self, node: NodeId, force: bool) -> Result<(), ClusterChangeError> {
        let is_checked = !force
            && !self.cluster.is_edge(self.node.me)
            && self.cluster.map().nodes.contains_key(&node);
        if is_checked {
            self.lifecycle.pause(PROBE_ROUND).await;
        }
        let deadline = Instant::now() + SILENCE_TIMEOUT;
        while is_checked
            && let Some(reason) =
                objection(&self.cluster.map(), node, &self.peers.answering_nodes())
        {
            if Instant::now() >= deadline || !self.lifecycle.pause(RETRY_INTERVAL).await {
                return Err(ClusterChangeError::Refused(reason));
            }
        }
        self.meta_changes
            .propose(MetaCommand::Leave { node })
            .await
            .map(drop)
    }

    /// Cancels the removal of a node, as long as it has not left the cluster.
    pub(super) async fn cancel(&self, node: NodeId) -> Result<(), ClusterChangeError> {
        self.meta_changes
            .propose(MetaCommand::CancelLeave { node })
            .await
            .map(drop)
    }
}

/// Why a node cannot leave while only the nodes in `answering` answer; `None` if it can.
fn objection(map: &MetaState, node: NodeId, answering: &BTreeSet<NodeId>) -> Option<String> {
    let record = map.nodes.get(&node)?;
    if record.phase == NodePhase::Leaving || groups_needing(map, node, answering).is_empty() {
        return None;
    }
    let region = map.regions.get(&record.region);
    let region = region.map_or("", |region| region.name.as_str());
    let remaining = map.nodes.iter().filter(|(other, it)| {
        **other != node
            && it.region == record.region
            && it.role == NodeRole::Store
            && it.phase != NodePhase::Leaving
    });
    let remaining: Vec<NodeId> = remaining.map(|(other, _)| *other).collect();
    let silent = remaining.iter().filter(|other| !answering.contains(other));
    let silent: Vec<NodeId> = silent.copied().collect();
    if remaining.is_empty() {
        return Some(format!(
            "node {node} cannot leave: it is the last node of region `{region}` that stores sessions. Let another node join first"
        ));
    }
    let (all, missing) = (list(&remaining), list(&silent));
    Some(format!(
        "node {node} cannot leave now: region `{region}` would be left with {all}, of which {missing} does not answer, and would have no majority. \
         Start the nodes that do not answer, or remove them first. With `--force`, node {node} leaves as soon as a majority remains without it"
    ))
}

fn list(nodes: &[NodeId]) -> String {
    let nodes: Vec<String> = nodes.iter().map(|node| format!("node {node}")).collect();
    nodes.join(" and ")
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use model::format::Format;
    use storage::disk::CrashKeeps;
    use storage::state::StateEngine;

    use super::*;
    use crate::testing::{Cluster, shard};

    const REMOVED: NodeId = NodeId(2);
    const DEAD: NodeId = NodeId(3);

    async fn new_cluster(seed: u64) -> Cluster {
        let cluster = Cluster::started(seed, 3, 2).await;
        let is_created = |cluster: &Cluster| {
            let mut hosts = [1, 2, 3].map(|node| cluster.host(NodeId(node))).into_iter();
            hosts.all(|host| {
                let is_newest = host.status().format == Format::NEWEST.0;
                is_newest && host.map().borrow().is_bootstrapped()
            })
        };
        cluster.until("the cluster is created", is_created).await;
        cluster
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_mistaken_removal_is_refused_and_a_forced_one_stops_no_write() {
        let mut cluster = new_cluster(43).await;
        for number in 0..2 {
            cluster.write(shard(number), 0, b"before").await;
        }
        // A node that has acknowledged everything must still not count as answering once it is dead. So the leaders get
        // its acknowledgements before it dies.
        let is_acknowledged = |cluster: &Cluster| {
            (0..2).all(|number| {
                let leader = cluster
                    .leader(shard(number))
                    .filter(|leader| *leader != DEAD);
                let groups = leader.map(|leader| cluster.host(leader).status().groups);
                let mut groups = groups.into_iter().flatten();
                let group = groups.find(|group| group.group == shard(number).to_string());
                let mut replicas = group.into_iter().flat_map(|group| group.replicas);
                replicas.any(|replica| replica.node == DEAD.0 && replica.lag == Some(0))
            })
        };
        cluster
            .until("the node has acknowledged all", is_acknowledged)
            .await;
        cluster.kill(DEAD, CrashKeeps::Everything).await;
        let host = cluster.host(NodeId(1));
        let refused = host.remove(REMOVED, false).await;
        let reason = refused
            .expect_err("what remains has no majority")
            .to_string();
        assert!(reason.contains("node 3 does not answer"), "{reason}");
        assert_eq!(host.map().borrow().nodes[&REMOVED].phase, NodePhase::Active);
        let is = |cluster: &Cluster, phase| {
            let map = cluster.host(NodeId(1)).map();
            map.borrow().nodes[&REMOVED].phase == phase
        };
        host.remove(REMOVED, true).await.unwrap();
        cluster
            .until("it leaves", |it| is(it, NodePhase::Leaving))
            .await;
        host.cancel_removal(REMOVED).await.unwrap();
        cluster
            .until("it stays", |it| is(it, NodePhase::Active))
            .await;
        host.remove(REMOVED, true).await.unwrap();
        // Enough time for two rounds of the planner.
        let later = Instant::now() + Duration::from_secs(2);
        cluster
            .until("some rounds later", |_| Instant::now() >= later)
            .await;
        // If the planner took a quorum away, it would be the meta group's first, and this proposal would fail.
        host.remove(REMOVED, true).await.unwrap();
        for number in 0..2 {
            cluster.write(shard(number), 1, b"goes on").await;
        }
        // Once the dead node is back, the other one can go.
        cluster.start(DEAD).await.unwrap();
        let is_gone = |cluster: &Cluster| {
            let map = cluster.host(NodeId(1)).map();
            map.borrow().removed.contains(&REMOVED)
        };
        cluster.until("the removed node is gone", is_gone).await;
        for number in 0..2 {
            cluster.write(shard(number), 2, b"goes on").await;
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_node_is_not_rebuilt_while_its_groups_have_no_majority_without_it() {
        let mut cluster = new_cluster(46).await;
        for node in [REMOVED, DEAD] {
            cluster.kill(node, CrashKeeps::Everything).await;
        }
        let parts = Arc::clone(&cluster.host(NodeId(1)).parts);
        let is_there = |node| parts.core.peers.answering_nodes().contains(&node);
        let are_silent = |_: &Cluster| !is_there(REMOVED) && !is_there(DEAD);
        cluster.until("both are silent", are_silent).await;
        let request = model::id::RequestId([1; 16]);
        let refused = parts.admissions.check_rebuild(REMOVED, request).await;
        let reason = refused.expect_err("its disk is needed").to_string();
        assert!(reason.contains("no majority without node 2"), "{reason}");
        cluster.start(DEAD).await.unwrap();
        let is_back = |_: &Cluster| is_there(DEAD);
        cluster.until("one is back", is_back).await;
        parts
            .admissions
            .check_rebuild(REMOVED, request)
            .await
            .expect("the others are a majority");
        cluster.stop_all().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_removed_node_is_cut_off_by_a_peer_whose_disk_hangs() {
        let mut cluster = new_cluster(45).await;
        let peer = NodeId(1);
        let gone = cluster.admit(peer, None).await;
        let parts = Arc::clone(&cluster.host(peer).parts);
        let is_connected = |_: &Cluster| parts.core.links.transport().has_accepted(gone);
        cluster.until("the new node is there", is_connected).await;
        // The peer cannot save the removal.
        cluster.own_files(peer).block_syncs(true);
        cluster.host(NodeId(3)).remove(gone, false).await.unwrap();
        let is_removed = |_: &Cluster| parts.core.cluster.is_removed(gone);
        cluster.until("the removal is applied", is_removed).await;
        let is_cut_off = |_: &Cluster| {
            let transport = parts.core.links.transport();
            !transport.has_accepted(gone) && transport.rtt(gone).is_none()
        };
        cluster
            .until("the removed node is cut off", is_cut_off)
            .await;
        cluster.own_files(peer).block_syncs(false);
        drop(parts);
        cluster.stop_all().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_replica_of_a_removed_node_goes_to_one_that_answers() {
        let mut cluster = new_cluster(44).await;
        // The node that the planner would choose first is dead.
        let dead = cluster.admit(NodeId(1), None).await;
        let takes = cluster.admit(NodeId(1), None).await;
        cluster.kill(dead, CrashKeeps::Everything).await;
        let is_silent = |cluster: &Cluster| {
            let nodes = [1, 2, 3].map(|node| {
                cluster
                    .host(NodeId(node))
                    .parts
                    .core
                    .peers
                    .answering_nodes()
            });
            nodes.iter().all(|answering| !answering.contains(&dead))
        };
        cluster.until("all know that it is dead", is_silent).await;
        cluster
            .host(NodeId(1))
            .remove(REMOVED, false)
            .await
            .unwrap();
        let is_gone = |cluster: &Cluster| {
            let map = cluster.host(NodeId(1)).map();
            map.borrow().removed.contains(&REMOVED)
        };
        cluster.until("the removed node is gone", is_gone).await;
        let map = cluster.host(NodeId(1)).map();
        let replicas = map.borrow().replicas[&shard(0)].clone();
        assert_eq!(replicas, [NodeId(1), NodeId(3), takes]);
        let kept = StateEngine::Memory(cluster.state_disk(REMOVED).clone());
        let kept = kept.groups(Path::new("")).unwrap();
        assert!(kept.contains(&shard(0).to_raw()), "it deletes nothing");
    }
}

//! Decides which node leads which group: spreads the leaderships evenly, and transfers them when a node leaves.
//!
//! A group's preferred leader is the one in its target (`planner.rs`). Without a target, it follows from the group's
//! number and its voters. So all nodes agree on it without messages.
//!
//! - A leader that is not the preferred one transfers its leadership to that one, if it is reachable, does not drain,
//!   and has the log. It does so for one group at a time, to keep the load of transfers low.
//! - A node with a wrong clock, a slow disk or processor, or a disk that is short of space gives up all leaderships at
//!   once, and gets none. So does one that is drained.
//! - While the preferred leader of a group cannot lead, the next one in the group's order does. So the leaderships of
//!   an unhealthy or dead node are spread over all others.
//! - A node that does not reach a member of the group that another voter reaches counts as one that cannot lead: that
//!   member would fall behind. In the meta group, so would the member's region.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use model::id::{GroupId, NodeId};
use model::leadership::leader_order;
use model::meta::NodePhase;
use tokio::time::{Instant, timeout, timeout_at};

use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::lifecycle::Lifecycle;
use super::local_node::LocalNode;
use super::peers::PeerTable;
use super::probe::Prober;
use super::replicas::{OpenReplica, Replicas};
use crate::replica::Replica;

/// Between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(700);
/// For how long another node must have been the better leader before it gets a group. Nodes report on each other at
/// different times, so a short difference means nothing.
const STABLE_FOR: Duration = Duration::from_secs(3);
/// How long a transfer may take before another target is tried.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(700);

/// The voter that should lead a group while only the voters that are `fit` can lead.
fn preferred_of(
    group: GroupId,
    voters: &[NodeId],
    fit: impl Fn(&NodeId) -> bool,
) -> Option<NodeId> {
    leader_order(group, voters).into_iter().find(fit)
}

/// Transfers this node's leaderships.
pub(super) struct Balancer {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    cluster: Arc<ClusterView>,
    peers: Arc<PeerTable>,
    replicas: Arc<Replicas>,
    prober: Arc<Prober>,
}

impl Balancer {
    pub(super) fn new(core: &Core, prober: &Arc<Prober>) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            lifecycle: Arc::clone(&core.lifecycle),
            cluster: Arc::clone(&core.cluster),
            peers: Arc::clone(&core.peers),
            replicas: Arc::clone(&core.replicas),
            prober: Arc::clone(prober),
        })
    }

    /// Balances, for as long as the host runs.
    pub(super) async fn run(self: Arc<Self>) {
        let mut candidates = BTreeMap::new();
        while self.lifecycle.pause(CHECK_INTERVAL).await {
            if self.replicas.is_draining() {
                continue;
            }
            if self.prober.has_wrong_clock() {
                tracing::error!(
                    "this node's wall clock is far from the others'; it gives up leadership"
                );
            }
            let unfit = self.prober.is_unfit_to_lead();
            let mut leaving = Vec::new();
            for opened in self.replicas.open_replicas() {
                if let Some(to) = self.target(&opened.replica, unfit, &mut candidates) {
                    leaving.push((opened, to));
                }
            }
            // To balance, one at a time. An unfit node gives up all leaderships at once.
            leaving.truncate(if unfit { usize::MAX } else { 1 });
            join_all(leaving.iter().map(|(opened, to)| {
                let group = opened.replica.parts.group;
                tracing::info!(%group, %to, unfit, "transferring the leadership");
                transfer_leadership(&opened.replica, *to)
            }))
            .await;
        }
    }

    /// The node to which a group that this node leads should be transferred now. `candidates` has the best leader of
    /// each group, and since when it is the best one.
    fn target(
        &self,
        replica: &Replica,
        unfit: bool,
        candidates: &mut BTreeMap<GroupId, (NodeId, Instant)>,
    ) -> Option<NodeId> {
        let group = replica.parts.group;
        let best_leader = self
            .best_leader(replica, unfit)
            .filter(|_| replica.role().is_ready_leader);
        let Some(best_leader) = best_leader else {
            candidates.remove(&group);
            return None;
        };
        let candidate = candidates
            .entry(group)
            .or_insert_with(|| (best_leader, Instant::now()));
        if candidate.0 != best_leader {
            *candidate = (best_leader, Instant::now());
        }
        if !unfit && candidate.1.elapsed() < STABLE_FOR {
            return None;
        }
        let mut ready = replica.transfer_targets();
        ready.retain(|node| self.may_lead(*node));
        match ready.contains(&best_leader) {
            true => Some(best_leader),
            false => ready.first().copied().filter(|_| unfit),
        }
    }

    /// The node that should lead a group.
    fn best_leader(&self, replica: &Replica, unfit: bool) -> Option<NodeId> {
        let (me, voters, members) = (replica.parts.me, replica.voters(), replica.members());
        let map = self.cluster.map();
        let leaves = |node: &NodeId| {
            let record = map.nodes.get(node);
            record.is_some_and(|record| record.phase != NodePhase::Active)
        };
        // One late probe is no reason to choose another leader.
        let is_there = |node: &NodeId| {
            let peers = self.peers.lock();
            peers
                .get(node)
                .is_some_and(|it| it.answered_recently && !it.draining)
        };
        let may = |node: &NodeId| match *node == me {
            true => !unfit,
            // A node that is leaving or draining would transfer the leadership again at once.
            false => is_there(node) && !leaves(node),
        };
        let misses = |node: &NodeId| {
            let count = |of| self.unreached(*node, of);
            // Unreached voters matter most, then all unreached members.
            (count(&voters), count(&members))
        };
        let least = voters.iter().filter(|node| may(node)).map(misses).min();
        let fit = |node: &NodeId| may(node) && Some(misses(node)) == least;
        let group = replica.parts.group;
        let Some(target) = self.replicas.usable_target(group) else {
            return preferred_of(group, &voters, fit);
        };
        // While the wanted leader is being copied, the present one stays.
        let first = if voters.contains(&target.leader) {
            target.leader
        } else {
            me
        };
        let stays = |node: &NodeId| fit(node) && target.voters.contains(node);
        Some(first)
            .filter(fit)
            .or_else(|| preferred_of(group, &voters, stays))
            .or_else(|| preferred_of(group, &voters, fit))
    }

    /// How many of these a node does not reach, as far as is known here.
    fn unreached(&self, node: NodeId, of: &[NodeId]) -> usize {
        let peers = self.peers.lock();
        let reaches = |other: &NodeId| match node == self.node.me {
            true => peers.get(other).is_some_and(|peer| peer.answered_recently),
            false => peers
                .get(&node)
                .is_some_and(|peer| peer.reachable_nodes.contains(other)),
        };
        let others = of.iter().filter(|other| **other != node);
        others.filter(|other| !reaches(other)).count()
    }

    /// Transfers a group's leadership to one of the nodes `to`. Returns whether one of them leads then.
    pub(super) async fn transfer_to_any(&self, replica: &Replica, to: &BTreeSet<NodeId>) -> bool {
        let mut ready = replica.transfer_targets();
        ready.retain(|node| to.contains(node));
        // All of them may be draining. Then one of them must lead until the group has other voters.
        ready.sort_by_key(|node| !self.may_lead(*node));
        for node in ready {
            if transfer_leadership(replica, node).await {
                return true;
            }
        }
        false
    }

    fn may_lead(&self, node: NodeId) -> bool {
        let peers = self.peers.lock();
        peers
            .get(&node)
            .is_some_and(|peer| peer.is_reachable() && !peer.draining)
    }

    /// Transfers all leaderships at once to replicas that have the log. Returns how many are left when there is no
    /// target or no time any more. From then on, this node starts no elections.
    pub(super) async fn drain(&self, limit: Duration) -> usize {
        self.replicas.set_draining(true);
        let opened = self.replicas.open_replicas();
        for opened in &opened {
            opened.replica.parts.raft.runtime_config().elect(false);
        }
        let deadline = Instant::now() + limit;
        let left = join_all(
            opened
                .iter()
                .map(|opened| self.transfer_away(opened, deadline)),
        )
        .await;
        left.into_iter().filter(|left| *left).count()
    }

    /// Transfers one group's leadership, and tries one target after another. Returns whether this node still leads the
    /// group in the end.
    pub(super) async fn transfer_away(&self, opened: &OpenReplica, deadline: Instant) -> bool {
        let replica = &opened.replica;
        let mut tries = 0_usize;
        while leads(replica) && Instant::now() < deadline {
            let mut targets = replica.transfer_targets();
            // Nodes that would transfer it again, or that have just stopped answering, come last.
            targets.sort_by_key(|node| !self.may_lead(*node));
            let Some(to) = targets
                .get(tries.checked_rem(targets.len()).unwrap_or(0))
                .copied()
            else {
                if replica.voters().len() <= 1 {
                    return true;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
                continue;
            };
            tries += 1;
            transfer_leadership(replica, to).await;
        }
        leads(replica)
    }

    /// Allows this node to start elections again.
    pub(super) fn undrain(&self) {
        self.replicas.set_draining(false);
        for opened in self.replicas.open_replicas() {
            if !opened.replica.parts.vote_gate.is_closed() && !opened.replica.is_returning() {
                opened.replica.parts.raft.runtime_config().elect(true);
            }
        }
    }
}

/// Transfers the leadership to `to`. Returns whether another node leads then.
async fn transfer_leadership(replica: &Replica, to: NodeId) -> bool {
    let me = replica.parts.me;
    let mut roles = replica.roles();
    // The group itself may wait for a disk that does not answer.
    if !matches!(
        timeout(TRANSFER_TIMEOUT, replica.transfer_leadership(to)).await,
        Ok(true)
    ) {
        return false;
    }
    let gone = roles
        .wait_for(|role| !role.is_ready_leader && role.leader.is_some_and(|leader| leader != me));
    let done = timeout_at(Instant::now() + TRANSFER_TIMEOUT, gone).await;
    matches!(done, Ok(Ok(_)))
}

fn leads(replica: &Replica) -> bool {
    replica.role().leader == Some(replica.parts.me)
}

#[cfg(test)]
mod tests {
    use model::id::{RegionId, ShardId};
    use model::leadership::preferred_leader;

    use super::*;

    #[test]
    fn six_shards_are_led_by_three_nodes_evenly() {
        let region = RegionId::new(1).unwrap();
        let voters = [NodeId(3), NodeId(1), NodeId(2)];
        let leaders: Vec<u64> = (0..6)
            .filter_map(|shard| preferred_leader(GroupId::Shard(region, ShardId(shard)), &voters))
            .map(|node| node.0)
            .collect();
        assert_eq!(leaders, [1, 2, 3, 1, 2, 3]);
        assert_eq!(preferred_leader(GroupId::Meta, &[]), None);
    }

    #[test]
    fn what_one_node_cannot_lead_is_spread_over_the_others() {
        let region = RegionId::new(1).unwrap();
        let voters = [NodeId(3), NodeId(1), NodeId(2)];
        for unfit in voters {
            let leaders: Vec<NodeId> = (0..6)
                .map(|shard| GroupId::Shard(region, ShardId(shard)))
                .filter_map(|group| {
                    let leader = preferred_of(group, &voters, |node| *node != unfit)?;
                    let stays = preferred_leader(group, &voters)
                        .is_some_and(|it| it == leader || it == unfit);
                    assert!(stays, "{group} has no reason to move");
                    Some(leader)
                })
                .collect();
            for node in voters {
                let leads = leaders.iter().filter(|leader| **leader == node).count();
                assert_eq!(
                    leads,
                    if node == unfit { 0 } else { 3 },
                    "{node} beside {unfit}"
                );
            }
        }
        assert_eq!(preferred_of(GroupId::Meta, &voters, |_| false), None);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn leadership_is_offered_to_living_nodes_only() {
        use storage::disk::CrashKeeps;

        use crate::testing::{Cluster, shard};

        let mut cluster = Cluster::started(45, 3, 1).await;
        cluster.write(shard(0), 1, b"one").await;
        let leader = cluster.wait_for_leader(shard(0)).await;
        let others: Vec<NodeId> = [1, 2, 3]
            .map(NodeId)
            .into_iter()
            .filter(|it| *it != leader)
            .collect();
        let (alive, dead) = (others[0], others[1]);
        let targets = |cluster: &Cluster| {
            let opened = cluster
                .host(leader)
                .parts
                .core
                .replicas
                .open_replica(shard(0));
            opened.unwrap().replica.transfer_targets()
        };
        cluster
            .until("both have the log", |cluster| targets(cluster).len() == 2)
            .await;
        cluster.kill(dead, CrashKeeps::Everything).await;
        cluster
            .until("one is left", |cluster| targets(cluster) == [alive])
            .await;
        assert_eq!(cluster.host(leader).drain(Duration::from_secs(3)).await, 0);
        assert_eq!(cluster.wait_for_leader(shard(0)).await, alive);
        cluster.stop_all().await;
    }
}

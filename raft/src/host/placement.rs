//! Moves replicas to the nodes that should have them, one step in each round. `model::rebalance` decides on the steps,
//! `planner.rs` on the targets, and `copies.rs` on when a copy begins.
//!
//! Each group's leader carries out the steps of its own group, and reports the group's replicas to the meta group,
//! which records them (`MetaState::replicas`). The leader of the meta group removes a leaving node once no group has it
//! on record. Every active node has a replica of the meta group and of its region's directory. A leaving node keeps
//! that of the meta group until no other group has it on record: while it leads a group, it must learn that it has to
//! transfer the leadership.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::format::Format;
use model::id::{GroupId, NodeId, ShardId};
use model::meta::{GroupTarget, MetaCommand, MetaState, NodePhase, NodeRole};
use model::rebalance::{GroupView, PlacementStep, next_steps, replicas_of, step_towards};
use openraft::ChangeMembers;
use tokio::time::{Instant, timeout};

use super::balance::Balancer;
use super::change_error::ClusterChangeError;
use super::cluster_view::ClusterView;
use super::copies::Copies;
use super::core_parts::Core;
use super::group_view::view;
use super::lifecycle::Lifecycle;
use super::links::Links;
use super::local_node::LocalNode;
use super::meta_change::MetaChanges;
use super::peers::PeerTable;
use super::replicas::{OpenReplica, Replicas};
use crate::group::barrier;
use crate::replica::Replica;

/// Between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// How long one change may take before the round continues without it.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long it may take to learn whether a target is the newest one.
const TARGET_TIMEOUT: Duration = Duration::from_secs(1);

/// Changes the members of the groups that this node leads.
pub(super) struct Placement {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    cluster: Arc<ClusterView>,
    links: Arc<Links>,
    peers: Arc<PeerTable>,
    replicas: Arc<Replicas>,
    meta_changes: Arc<MetaChanges>,
    balancer: Arc<Balancer>,
}

impl Placement {
    pub(super) fn new(
        core: &Core,
        meta_changes: &Arc<MetaChanges>,
        balancer: &Arc<Balancer>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            lifecycle: Arc::clone(&core.lifecycle),
            cluster: Arc::clone(&core.cluster),
            links: Arc::clone(&core.links),
            peers: Arc::clone(&core.peers),
            replicas: Arc::clone(&core.replicas),
            meta_changes: Arc::clone(meta_changes),
            balancer: Arc::clone(balancer),
        })
    }

    /// Reconciles, for as long as the host runs.
    pub(super) async fn run(self: Arc<Self>) {
        let mut copies = Copies::default();
        while self.lifecycle.pause(ROUND_INTERVAL).await {
            if !self.cluster.map().is_bootstrapped() {
                continue;
            }
            let mut led = self.replicas.open_replicas();
            led.retain(|opened| opened.replica.role().is_ready_leader);
            // The regions of a new cluster enter the map one by one. Their voters must not count as surplus meanwhile.
            if self.node.is_new && !self.cluster.is_created() {
                led.retain(|opened| opened.replica.parts.group != GroupId::Meta);
            }
            // A group that lacks a voter is copied first.
            led.sort_by_cached_key(|opened| {
                let view = view(&self.peers, &opened.replica);
                view.voters.is_subset(&view.answering)
            });
            for opened in led {
                self.advance(&opened, &mut copies).await;
            }
            let leads_meta = self
                .replicas
                .meta()
                .is_some_and(|meta| meta.replica.role().is_ready_leader);
            if let Some(node) = find_removable(&self.cluster.map()).filter(|_| leads_meta) {
                self.report(MetaCommand::Remove { node }).await;
            }
        }
    }

    /// Carries out the next step of a group that this node leads, if there is one.
    async fn advance(&self, opened: &OpenReplica, copies: &mut Copies) {
        let (replica, group) = (&opened.replica, opened.replica.parts.group);
        let next = || {
            let (map, target) = (self.cluster.map(), self.replicas.usable_target(group));
            let step = step(&map, &view(&self.peers, replica), target.as_ref());
            Some((
                step.filter(|_| replica.role().is_ready_leader)?,
                target.is_some(),
            ))
        };
        let Some((step, has_target)) = next() else {
            return;
        };
        if let PlacementStep::AddLearner { node, .. } = step
            && self.node.format.applied() >= Format::TARGETS
            && !always_has(&self.cluster.map(), group, node)
        {
            // Only the planner knows which nodes have room.
            if !has_target {
                return;
            }
            // A copy is expensive, so it does not begin on a target that is old.
            let Some(meta) = self.replicas.meta() else {
                return;
            };
            let deadline = Instant::now() + TARGET_TIMEOUT;
            let is_new = barrier(&meta.replica, self.links.reads(), deadline)
                .await
                .is_ok();
            if !is_new
                || next() != Some((step.clone(), true))
                || !copies.may_begin(&self.replicas, &self.peers, opened).await
            {
                return;
            }
        }
        tracing::info!(?step, "changing the placement of a group");
        self.carry_out(replica, step, has_target).await;
    }

    async fn report(&self, command: MetaCommand) {
        if let Err(error) = self.meta_changes.propose(command).await {
            tracing::warn!(%error, "placement was not reported");
        }
    }

    async fn carry_out(&self, replica: &Replica, step: PlacementStep, has_target: bool) {
        let raft = &replica.parts.raft;
        let group = replica.parts.group;
        let done = match step {
            PlacementStep::AddLearner { node, .. } => {
                let added = raft.add_learner(node.0, (), false);
                timeout(CHANGE_TIMEOUT, added).await.map(refusal)
            }
            PlacementStep::ChangeVoters { voters, .. } if !voters.contains(&self.node.me) => {
                // The next leader makes the change: a leader that removes itself leaves the group without one for a
                // while.
                if !self.balancer.transfer_to_any(replica, &voters).await {
                    tracing::warn!(%group, "no other node takes the leadership from this one, which has to leave the group");
                }
                return;
            }
            PlacementStep::ChangeVoters { voters, .. } => {
                if let Err(error) = self.put_on_record(replica, &voters).await {
                    tracing::warn!(%group, %error, "new voters are not on record yet");
                    return;
                }
                let voters: BTreeSet<u64> = voters.iter().map(|node| node.0).collect();
                // In these cases, a node that is no longer a voter stays a learner until `step` drops it.
                let changed =
                    raft.change_membership(voters, has_target || group.region().is_none());
                timeout(CHANGE_TIMEOUT, changed).await.map(refusal)
            }
            PlacementStep::DropLearner { node, .. } => {
                let remove = ChangeMembers::RemoveNodes(BTreeSet::from([node.0]));
                let changed = raft.change_membership(remove, false);
                timeout(CHANGE_TIMEOUT, changed).await.map(refusal)
            }
            PlacementStep::RecordReplicas { group, replicas } => {
                return self
                    .report(MetaCommand::SetReplicas { group, replicas })
                    .await;
            }
            PlacementStep::Remove { node } => {
                return self.report(MetaCommand::Remove { node }).await;
            }
        };
        match done {
            Ok(None) => {}
            // The next round checks the result.
            Ok(Some(error)) => tracing::warn!(%group, error, "membership was not changed"),
            Err(_late) => {
                tracing::warn!(%group, "the change of the membership is not finished yet");
            }
        }
    }

    /// Reports new voters to the meta group before they vote, because the meta group removes a leaving node that no
    /// group has on record. This node's own copy of the record may be old, if it is leaving too.
    async fn put_on_record(
        &self,
        replica: &Replica,
        voters: &BTreeSet<NodeId>,
    ) -> Result<(), ClusterChangeError> {
        let group = replica.parts.group;
        let map = self.cluster.map();
        let recorded = map.replicas.get(&group);
        if voters
            .iter()
            .all(|node| recorded.is_some_and(|nodes| nodes.contains(node)))
        {
            return Ok(());
        }
        let present = replica.voters();
        let replicas = present.iter().chain(voters).copied();
        let replicas: BTreeSet<NodeId> = replicas
            .filter(|node| map.nodes.contains_key(node))
            .collect();
        let replicas = replicas.into_iter().collect();
        self.meta_changes
            .propose(MetaCommand::SetReplicas { group, replicas })
            .await
            .map(drop)
    }
}

/// The next step of one group.
fn step(map: &MetaState, view: &GroupView, target: Option<&GroupTarget>) -> Option<PlacementStep> {
    let stays = |node: &NodeId| {
        map.nodes
            .get(node)
            .is_some_and(|record| record.phase != NodePhase::Leaving)
    };
    let group = view.group;
    let learns = |node: &NodeId| stays(node) && always_has(map, group, *node);
    if view.stable {
        let member = |node: &NodeId| view.voters.contains(node) || view.learners.contains(node);
        if let Some(node) = map.nodes.keys().find(|node| learns(node) && !member(node)) {
            return Some(PlacementStep::AddLearner { group, node: *node });
        }
    }
    let mut kept = view.clone();
    let staying = view.voters.iter().filter(|node| stays(node)).count();
    let enough = staying >= replicas_of(view.voters.len());
    let may_vote = |node: &NodeId| match target {
        Some(target) => target.voters.contains(node),
        None => {
            !enough
                && !is_edge(map, *node)
                && map
                    .nodes
                    .get(node)
                    .is_some_and(|record| map.voting_regions(group).contains(&record.region))
        }
    };
    // `model::rebalance` does not see these learners, so it neither drops them as surplus nor makes them voters.
    let only_learns = |node: &NodeId| learns(node) && !may_vote(node);
    let still_leaves = |node: &NodeId| group == GroupId::Meta && has_shards(map, *node);
    kept.learners
        .retain(|node| !only_learns(node) && !still_leaves(node));
    if let Some(target) = target {
        return step_towards(map, &kept, target);
    }
    next_steps(map, std::slice::from_ref(&kept))
        .into_iter()
        .find(|step| !matches!(step, PlacementStep::Remove { .. }))
}

fn is_edge(map: &MetaState, node: NodeId) -> bool {
    let record = map.nodes.get(&node);
    record.is_some_and(|record| record.role == NodeRole::Edge)
}

/// Whether a node has a replica of the group in any case: every node has the meta group, and the directory of its
/// region.
fn always_has(map: &MetaState, group: GroupId, node: NodeId) -> bool {
    let record = map.nodes.get(&node);
    match group {
        GroupId::Meta => true,
        GroupId::Shard(region, ShardId::DIRECTORY) => {
            record.is_some_and(|record| record.region == region)
        }
        GroupId::Shard(..) => false,
        GroupId::Records(_) => map.keeps_records(group, node),
    }
}

/// Whether a node is leaving, and a group other than the meta group still has it on record.
fn has_shards(map: &MetaState, node: NodeId) -> bool {
    let record = map.nodes.get(&node);
    let mut recorded = map.replicas.iter();
    record.is_some_and(|record| record.phase == NodePhase::Leaving)
        && recorded.any(|(group, nodes)| *group != GroupId::Meta && nodes.contains(&node))
}

/// A leaving node that no group has on record.
fn find_removable(map: &MetaState) -> Option<NodeId> {
    let held = |node: &NodeId| {
        map.replicas
            .values()
            .any(|replicas| replicas.contains(node))
    };
    let mut leaving = map
        .nodes
        .iter()
        .filter(|(_, record)| record.phase == NodePhase::Leaving);
    leaving.find(|(node, _)| !held(node)).map(|(node, _)| *node)
}

/// Why openraft refused a change; `None` if it did not.
fn refusal<T, E: std::error::Error>(result: Result<T, E>) -> Option<String> {
    result.err().map(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use model::id::RegionId;
    use model::meta::{NodeAddress, NodeRecord};

    use super::*;
    use crate::testing::{Cluster, shard};

    #[test]
    fn a_leaving_node_learns_the_meta_group_until_no_other_group_has_it() {
        let mut map = MetaState::default();
        for (node, phase) in [(1, NodePhase::Active), (2, NodePhase::Leaving)] {
            let record = NodeRecord {
                region: RegionId::new(1).unwrap(),
                address: NodeAddress::default(),
                phase,
                role: NodeRole::Store,
            };
            map.nodes.insert(NodeId(node), record);
        }
        let of = |nodes: &[u64]| nodes.iter().copied().map(NodeId).collect::<Vec<_>>();
        map.replicas.insert(GroupId::Meta, of(&[1]));
        map.replicas.insert(shard(0), of(&[1, 2]));
        let view = GroupView {
            group: GroupId::Meta,
            voters: BTreeSet::from([NodeId(1)]),
            learners: BTreeSet::from([NodeId(2)]),
            caught_up: BTreeSet::from([NodeId(1), NodeId(2)]),
            answering: BTreeSet::from([NodeId(1), NodeId(2)]),
            stable: true,
            unfinished: None,
        };
        assert_eq!(step(&map, &view, None), None);
        map.replicas.insert(shard(0), of(&[1]));
        let (group, node) = (GroupId::Meta, NodeId(2));
        assert_eq!(
            step(&map, &view, None),
            Some(PlacementStep::DropLearner { group, node })
        );
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_node_is_on_record_with_a_group_before_it_votes() {
        const FIRST: NodeId = NodeId(1);
        let mut cluster = Cluster::started(48, 1, 1).await;
        let is_made = |cluster: &Cluster| cluster.host(FIRST).map().borrow().is_bootstrapped();
        cluster.until("the cluster is created", is_made).await;
        for _ in 0..2 {
            cluster.admit(FIRST, None).await;
        }
        let is_whole = |cluster: &Cluster| {
            let voters = cluster
                .host(FIRST)
                .parts
                .core
                .replicas
                .open_replica(shard(0));
            let voters = voters.map_or_else(Vec::new, |opened| opened.replica.voters());
            // The node that leads the meta group knows first.
            let maps = cluster.running().into_iter();
            let maps = maps.map(|node| Arc::clone(&cluster.host(node).map().borrow()));
            let recorded: Vec<_> = maps
                .filter_map(|map| map.replicas.get(&shard(0)).cloned())
                .collect();
            let is_known = |voter: &NodeId| {
                recorded.is_empty() || recorded.iter().any(|nodes| nodes.contains(voter))
            };
            assert!(voters.iter().all(is_known), "{voters:?} of {recorded:?}");
            voters.len() == 3
        };
        cluster.until("all three vote", is_whole).await;
        cluster.stop_all().await;
    }
}

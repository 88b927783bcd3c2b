//! Runs the planner (`model::rebalance::plan`) on the meta group's leader, and stores the targets that it changes.
//!
//! It plans the shards of each region together, and each other group by itself. Of the nodes that are
//! lost (`silence.rs`), one in each region is replaced at a time. It also removes edges that have been silent for too
//! long, if that is configured, and has `split_starts.rs` begin the splits that are due.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::format::Format;
use model::id::{GroupId, NodeId, RegionId};
use model::leadership::preferred_leader;
use model::meta::{GroupTarget, MetaCommand, MetaState, NodePhase, NodeRecord, NodeRole};
use model::placement::{directory_group, shard_groups};
use model::rebalance::plan::{Balance, NodeState, PlanGroup, PlanNode, plan};
use model::rebalance::{REPLICAS, spanning_target};
use tokio::time::Instant;

use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::lifecycle::Lifecycle;
use super::load::{LoadMeter, LoadReports};
use super::local_node::LocalNode;
use super::meta_change::MetaChanges;
use super::peers::PeerTable;
use super::replicas::Replicas;
use super::silence::Silence;
use super::split_starts::{SplitMemory, SplitStarts};
use super::status::StatusReporter;
use crate::metrics;

/// Between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// Between two measurements of the load.
const MEASURE_INTERVAL: Duration = Duration::from_secs(10);

/// Decides where the groups should be, while this node leads the meta group.
pub(super) struct Planner {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    cluster: Arc<ClusterView>,
    peers: Arc<PeerTable>,
    replicas: Arc<Replicas>,
    silence: Arc<Silence>,
    meta_changes: Arc<MetaChanges>,
    status: Arc<StatusReporter>,
    load_reports: Arc<LoadReports>,
    split_starts: SplitStarts,
}

impl Planner {
    pub(super) fn new(
        core: &Core,
        silence: &Arc<Silence>,
        meta_changes: &Arc<MetaChanges>,
        status: &Arc<StatusReporter>,
        load_reports: &Arc<LoadReports>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            lifecycle: Arc::clone(&core.lifecycle),
            cluster: Arc::clone(&core.cluster),
            peers: Arc::clone(&core.peers),
            replicas: Arc::clone(&core.replicas),
            silence: Arc::clone(silence),
            meta_changes: Arc::clone(meta_changes),
            status: Arc::clone(status),
            load_reports: Arc::clone(load_reports),
            split_starts: SplitStarts::new(core, meta_changes, status, load_reports),
        })
    }

    /// Plans, for as long as the host runs.
    pub(super) async fn run(self: Arc<Self>) {
        let mut meter = LoadMeter::default();
        let mut splits = SplitMemory::default();
        let mut measured: Option<Instant> = None;
        let mut is_odd_round = false;
        while self.lifecycle.pause(ROUND_INTERVAL).await {
            self.silence.advance(ROUND_INTERVAL);
            let lost = self.silence.lost_nodes();
            is_odd_round = !is_odd_round;
            if is_odd_round {
                self.set_metrics(lost.len());
            }
            let leads = self
                .replicas
                .meta()
                .is_some_and(|meta| meta.replica.role().is_ready_leader);
            if !leads || self.node.format.applied() < Format::TARGETS || !self.cluster.is_created()
            {
                (meter, measured) = (LoadMeter::default(), None);
                splits = SplitMemory::default();
                continue;
            }
            let mut balance = Balance::Counts;
            if measured
                .is_none_or(|at| at.elapsed() >= MEASURE_INTERVAL.min(self.node.tuning.load_window))
            {
                measured = Some(Instant::now());
                if meter.measure(&self.load_reports).await {
                    balance = Balance::CountsAndLoad;
                    self.split_starts.measure(&mut splits, &meter).await;
                }
            }
            for command in self.commands(&meter, &lost, balance) {
                tracing::info!(?command, "the planner changes the cluster");
                if let Err(error) = self.meta_changes.propose(command).await {
                    tracing::warn!(%error, "the planner's change was not made");
                    break;
                }
            }
            // After the targets, so that the halves of the last split can move before one of them is split again.
            self.split_starts.round(&mut splits).await;
        }
    }

    fn set_metrics(&self, lost: usize) {
        let lacking = self.status.under_replicated_shards();
        metrics::set_placement(self.status.moving_groups(), lacking, lost);
        if let Some(region) = self.cluster.map().regions.get(&self.node.region) {
            metrics::set_shards(region);
        }
    }

    /// The changes of one round.
    fn commands(
        &self,
        meter: &LoadMeter,
        lost: &BTreeSet<NodeId>,
        balance: Balance,
    ) -> Vec<MetaCommand> {
        let (map, Some(meta)) = (self.cluster.map(), self.replicas.meta()) else {
            return Vec::new();
        };
        let states = self.node_states(&map, lost);
        let node = |(id, record): (&NodeId, &NodeRecord)| {
            Some(PlanNode {
                id: *id,
                zone: record.address.zone.clone(),
                state: *states.get(id)?,
                free_bytes: meter.free_bytes(*id),
            })
        };
        let group = |id: GroupId| PlanGroup {
            id,
            replicas: map.replicas.get(&id).cloned().unwrap_or_default(),
            target: self.replicas.target(id),
            load: meter.load(id),
            is_splitting: map.split_of(id).is_some(),
        };
        let mut targets = Vec::new();
        let mut all_nodes = Vec::new();
        let voting = map.voting_regions(GroupId::Meta);
        // Unless `plan_wide` decides.
        let mut meta_replicas = REPLICAS;
        for (region, record) in map
            .regions
            .iter()
            .filter(|(region, _)| !map.is_founding(**region))
        {
            let Some(replicas) = self.replicas.region_replicas(*region).map(usize::from) else {
                return Vec::new();
            };
            if voting.len() == 1 && voting.contains(region) {
                meta_replicas = replicas;
            }
            let of_region = map.nodes.iter().filter(|(_, it)| it.region == *region);
            let nodes: Vec<PlanNode> = of_region.filter_map(node).collect();
            let shards: Vec<PlanGroup> = shard_groups(*region, record.shards).map(group).collect();
            targets.extend(plan(&nodes, &shards, replicas, balance));
            targets.extend(plan(
                &nodes,
                &[group(directory_group(*region))],
                replicas,
                Balance::Counts,
            ));
            // The meta group must survive the loss of a region, so with several regions each is one zone for it.
            let zone = (voting.len() > 1).then(|| region.get().to_string());
            let in_zone = |node: PlanNode| PlanNode {
                zone: zone.clone().unwrap_or(node.zone),
                // The vote of a lost region moves at once. Otherwise one more silent voter would end the leases of all
                // regions.
                state: match node.state {
                    _ if !voting.contains(region) => NodeState::Leaving,
                    NodeState::Silent if map.is_lost(*region) => NodeState::Lost,
                    state => state,
                },
                ..node
            };
            all_nodes.extend(nodes.into_iter().map(in_zone));
        }
        // The record of a new cluster has the nodes of its first region, which are not the voters.
        let meta_group = PlanGroup {
            replicas: meta.replica.voters(),
            ..group(GroupId::Meta)
        };
        let meta_nodes = meta_nodes(&map, &meta_group.replicas, &all_nodes);
        let mut spanning = vec![(meta_group, (meta_nodes, meta_replicas))];
        let records = map.records.regions.keys();
        spanning.extend(records.map(|id| (group(*id), self.record_nodes(&map, *id, &all_nodes))));
        for (group, (nodes, replicas)) in spanning {
            let wide = self.plan_wide(&map, &group, &states);
            targets
                .extend(wide.unwrap_or_else(|| plan(&nodes, &[group], replicas, Balance::Counts)));
        }
        let set = (!targets.is_empty()).then_some(MetaCommand::SetTargets(targets));
        set.into_iter().chain(self.edge_removals()).collect()
    }

    /// The changed target of a group that spans three regions. `None` for other groups, and in older formats: these have
    /// three voters, or those of one region.
    fn plan_wide(
        &self,
        map: &MetaState,
        group: &PlanGroup,
        states: &BTreeMap<NodeId, NodeState>,
    ) -> Option<Vec<(GroupId, GroupTarget)>> {
        if self.node.format.applied() < Format::WIDE_QUORUMS {
            return None;
        }
        let actual = GroupTarget {
            leader: preferred_leader(group.id, &group.replicas)?,
            voters: group.replicas.clone(),
        };
        let present = group.target.as_ref().unwrap_or(&actual);
        let target = spanning_target(map, group.id, states, present)?;
        Some(Vec::from_iter(
            (target != *present).then_some((group.id, target)),
        ))
    }

    /// Removes the edges that have been silent for too long.
    fn edge_removals(&self) -> impl Iterator<Item = MetaCommand> {
        let limit = self.node.tuning.remove_edges_after;
        let edges = limit
            .into_iter()
            .flat_map(|limit| self.silence.silent_for(NodeRole::Edge, limit));
        let edges = edges.filter(|node| self.cluster.phase(*node) != Some(NodePhase::Leaving));
        edges.map(|node| MetaCommand::Leave { node })
    }

    /// The nodes as the planner sees them for a record group, and the group's number of voters. A vote goes only to a
    /// node that has a replica anyway.
    fn record_nodes(
        &self,
        map: &MetaState,
        group: GroupId,
        all: &[PlanNode],
    ) -> (Vec<PlanNode>, usize) {
        let regions = map.voting_regions(group);
        let only = regions.first().filter(|_| regions.len() == 1);
        let mut nodes = all.to_vec();
        for node in &mut nodes {
            let Some(record) = map.nodes.get(&node.id) else {
                continue;
            };
            if only.is_some() {
                node.zone.clone_from(&record.address.zone);
            }
            if !regions.contains(&record.region) {
                node.state = NodeState::Leaving;
            } else if node.state == NodeState::Open && !map.keeps_records(group, node.id) {
                node.state = NodeState::Full;
            }
        }
        (
            nodes,
            only.and_then(|region| self.replicas.region_replicas(*region))
                .map_or(REPLICAS, usize::from),
        )
    }

    /// What the planner may do with each node that stores sessions.
    fn node_states(&self, map: &MetaState, lost: &BTreeSet<NodeId>) -> BTreeMap<NodeId, NodeState> {
        let answering = self.peers.recently_answering();
        let waiting = waiting_for_replacement(map, lost, &answering);
        let state = |node: NodeId, phase: NodePhase| match phase {
            NodePhase::Leaving => NodeState::Leaving,
            NodePhase::Draining | NodePhase::Retiring => NodeState::Draining,
            NodePhase::Active if lost.contains(&node) && !waiting.contains(&node) => {
                NodeState::Lost
            }
            NodePhase::Active if !answering.contains(&node) => NodeState::Silent,
            NodePhase::Active if self.peers.is_disk_short(node) => NodeState::Full,
            NodePhase::Active => NodeState::Open,
        };
        let stores = map
            .nodes
            .iter()
            .filter(|(_, it)| it.role == NodeRole::Store);
        stores
            .map(|(node, it)| (*node, state(*node, it.phase)))
            .collect()
    }
}

/// The nodes as the planner sees them for the meta group. Of two regions, the first one has the majority, as it has in
/// the record group. Otherwise the cluster would need both.
fn meta_nodes(map: &MetaState, voters: &[NodeId], all: &[PlanNode]) -> Vec<PlanNode> {
    let mut nodes = all.to_vec();
    if let [first, second] = map.voting_regions(GroupId::Meta)[..] {
        let is_open_in = |node: &PlanNode, region| {
            node.state == NodeState::Open
                && map
                    .nodes
                    .get(&node.id)
                    .is_some_and(|record| record.region == region)
        };
        if all.iter().filter(|node| is_open_in(node, first)).count() > 1 {
            let mut others: Vec<_> = nodes
                .iter_mut()
                .filter(|node| is_open_in(node, second))
                .collect();
            others.sort_by_key(|node| !voters.contains(&node.id));
            for node in others.into_iter().skip(1) {
                node.state = NodeState::Draining;
            }
        }
    }
    nodes
}

/// The lost nodes that wait while another one of their region is replaced. A group without a majority cannot replace a
/// voter, so it keeps no node waiting.
fn waiting_for_replacement(
    map: &MetaState,
    lost: &BTreeSet<NodeId>,
    answering: &BTreeSet<NodeId>,
) -> BTreeSet<NodeId> {
    let can_replace = |voters: &&Vec<NodeId>| {
        voters
            .iter()
            .filter(|node| answering.contains(node))
            .count()
            * 2
            > voters.len()
    };
    let has_work = |node: &&NodeId| {
        map.replicas
            .values()
            .filter(can_replace)
            .any(|voters| voters.contains(node))
    };
    let mut busy: BTreeSet<RegionId> = BTreeSet::new();
    let is_later = |node: &&NodeId| {
        map.nodes
            .get(node)
            .is_some_and(|it| !busy.insert(it.region))
    };
    lost.iter()
        .filter(has_work)
        .filter(is_later)
        .copied()
        .collect()
}

#[cfg(test)]
mod tests {
    use model::meta::NodeAddress;

    use super::*;
    use crate::testing::{region, shard};

    #[test]
    fn a_second_lost_node_waits_only_while_the_first_can_be_replaced() {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        let set = |of: &[u64]| ids(of).into_iter().collect::<BTreeSet<_>>();
        let mut map = MetaState::default();
        for node in ids(&[1, 2, 3, 4, 5]) {
            let record = NodeRecord {
                region: region(),
                address: NodeAddress::default(),
                phase: NodePhase::Active,
                role: NodeRole::Store,
            };
            map.nodes.insert(node, record);
        }
        map.replicas.insert(shard(0), ids(&[1, 2, 3]));
        map.replicas.insert(shard(1), ids(&[2, 3, 4]));
        let waiting =
            |map: &MetaState| waiting_for_replacement(map, &set(&[1, 2]), &set(&[3, 4, 5]));
        assert_eq!(waiting(&map), set(&[]));
        map.replicas.insert(shard(2), ids(&[1, 4, 5]));
        assert_eq!(waiting(&map), set(&[2]));
    }
}

//! A region in virtual time, which the autoscaler, the planner and the rule for splits run together.
//!
//! Each slot has the same load. Half of a shard's load falls on its leader, and the other half on all its replicas.

#![expect(
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    reason = "a panic fails the test"
)]

use std::collections::BTreeMap;

use super::*;
use crate::format::Format;
use crate::id::{GroupId, NodeId, RegionId, ShardId, Slot};
use crate::meta::GroupTarget;
use crate::placement::{ShardTable, Split};
use crate::rebalance::plan::{Balance, GroupLoad, NodeState, PlanGroup, PlanNode, plan};
use crate::rebalance::splits::{NextSplit, next_split};
use crate::status::{ClusterStatus, GroupPlacement, NodeStatus, RegionStatus};

/// Each step of a split takes so long, and so does a move.
const TICK: Duration = Duration::from_secs(20);
/// Until a new node runs.
const START: Duration = Duration::from_secs(90);
const GROWING: Policy = Policy {
    max_nodes: 100,
    ..POLICY
};

#[derive(Default)]
struct Region {
    now: Duration,
    pace: Pace,
    nodes: Vec<PlanNode>,
    /// In the order of their numbers. Each has a target.
    groups: Vec<PlanGroup>,
    /// The number of slots of each group.
    widths: Vec<u16>,
    splits: Vec<Split>,
    splitting: Option<Split>,
    wanted_shards: u16,
    /// The number of nodes that the provider was asked for, and when they run.
    order: Option<(u32, Duration)>,
    /// Whether the planner would change nothing.
    is_planned: bool,
}

fn target(group: &PlanGroup) -> &GroupTarget {
    group.target.as_ref().unwrap()
}

impl Region {
    fn founded() -> Self {
        let mut region = Self::default();
        region.grow(3);
        let voters: Vec<NodeId> = region.nodes.iter().map(|node| node.id).collect();
        let group = |(shard, leader): (u16, &NodeId)| PlanGroup {
            id: GroupId::Shard(RegionId::FIRST, ShardId(shard)),
            replicas: voters.clone(),
            target: Some(GroupTarget {
                voters: voters.clone(),
                leader: *leader,
            }),
            load: GroupLoad::default(),
            is_splitting: false,
        };
        region.groups = (0..).zip(&voters).map(group).collect();
        region.widths = (0..3)
            .map(|shard| region.table().slots(ShardId(shard)).width())
            .collect();
        region
    }

    fn table(&self) -> ShardTable {
        ShardTable::with_splits(3, self.splits.iter().copied().collect())
    }

    fn grow(&mut self, count: u32) {
        let node = |id| PlanNode {
            id: NodeId(id),
            zone: String::new(),
            state: NodeState::Open,
            free_bytes: None,
        };
        self.nodes = (1..=u64::from(count)).map(node).collect();
        self.is_planned = false;
    }

    /// Each node's load in thousandths of its processors, if all requests take `work` of them.
    fn loads(&self, work: u64) -> Vec<u64> {
        let mut slots: BTreeMap<NodeId, u64> = self.nodes.iter().map(|node| (node.id, 0)).collect();
        for (width, group) in self.widths.iter().copied().map(u64::from).zip(&self.groups) {
            *slots.get_mut(&target(group).leader).unwrap() += 3 * width;
            for node in &group.replicas {
                *slots.get_mut(node).unwrap() += width;
            }
        }
        slots
            .values()
            .map(|sixths| work * sixths / (6 * u64::from(Slot::COUNT)))
            .collect()
    }

    /// Ends what the last tick has begun.
    fn advance(&mut self) {
        self.now += TICK;
        if let Some((count, _)) = self.order.take_if(|(_, at)| *at <= self.now) {
            self.grow(count);
        }
        for group in &mut self.groups {
            group.replicas = target(group).voters.clone();
        }
        let groups = &self.groups;
        let holds = |node: &PlanNode| groups.iter().any(|it| it.replicas.contains(&node.id));
        self.nodes
            .retain(|node| node.state == NodeState::Open || holds(node));
        let Some(split) = self.splitting else {
            return;
        };
        self.is_planned = false;
        if self.splits.last() == Some(&split) {
            self.splitting = None;
            for group in &mut self.groups {
                group.is_splitting = false;
            }
        } else {
            self.splits.push(split);
            self.widths[usize::from(split.parent.0)] = split.kept.width();
            self.widths.push(split.given.width());
            let id = GroupId::Shard(RegionId::FIRST, split.child);
            let parent = self.groups[usize::from(split.parent.0)].clone();
            self.groups.push(PlanGroup { id, ..parent });
        }
    }

    fn replan(&mut self) {
        if std::mem::replace(&mut self.is_planned, true) {
            return;
        }
        for (id, target) in plan(&self.nodes, &self.groups, 3, Balance::Counts) {
            let group = self.groups.iter_mut().find(|it| it.id == id).unwrap();
            assert!(!group.is_splitting, "{id} moves during its split");
            group.target = Some(target);
        }
    }

    fn split(&mut self) {
        let shards = self.table().shards();
        if self.splitting.is_some() || self.wanted_shards <= shards {
            return;
        }
        let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
        let group = |group: &PlanGroup| GroupPlacement {
            group: group.id.to_string(),
            replicas: ids(&group.replicas),
            target_replicas: ids(&target(group).voters),
            leader: Some(target(group).leader.0),
            target_leader: None,
        };
        let region = RegionStatus {
            region: RegionId::FIRST.get(),
            shards,
            founded_shards: 3,
            splits: self.splits.iter().copied().map(Into::into).collect(),
            wanted_shards: self.wanted_shards,
            ..RegionStatus::default()
        };
        let node = |node: &PlanNode| NodeStatus {
            id: node.id.0,
            region: region.region,
            reachable: true,
            ..NodeStatus::default()
        };
        let status = ClusterStatus {
            format: Format::SPLITS.0,
            nodes: self.nodes.iter().map(node).collect(),
            placement: self.groups.iter().map(group).collect(),
            ..ClusterStatus::default()
        };
        if let NextSplit::Begin(split, _) = next_split(&status, &region, None, &[]) {
            self.splitting = Some(split);
            self.groups[usize::from(split.parent.0)].is_splitting = true;
        }
    }

    fn scale(&mut self, work: u64) {
        let usage = |load: u64| Usage {
            cpu: u32::try_from(load).unwrap().min(WHOLE),
            ..Usage::default()
        };
        let is_changing = self.order.is_some()
            || self.nodes.iter().any(|node| node.state != NodeState::Open)
            || self
                .groups
                .iter()
                .any(|it| it.replicas != target(it).voters);
        let nodes = Nodes {
            count: u32::try_from(self.nodes.len()).unwrap(),
            usage: self.loads(work).into_iter().map(usage).collect(),
            voters: 3,
            shards: self.table().shards().into(),
            may_split: true,
            fault: is_changing.then(|| "a step is under way".to_owned()),
        };
        let decision = decide_nodes(&GROWING, &nodes, &mut self.pace, self.now);
        let shards = shards_for(&GROWING, &decision, &nodes, 3, true);
        self.wanted_shards = self.wanted_shards.max(shards.unwrap_or(0));
        if decision.wanted > nodes.count {
            self.order = Some((decision.wanted, self.now + START));
        } else if decision.wanted < nodes.count {
            self.nodes.last_mut().unwrap().state = NodeState::Draining;
            self.is_planned = false;
        }
    }

    /// Runs for so many hours, and returns the numbers of nodes that the region has had.
    fn run(&mut self, hours: u64, work: u64) -> Vec<usize> {
        let (end, mut counts) = (self.now + Duration::from_hours(hours), Vec::new());
        while self.now < end {
            self.advance();
            self.replan();
            self.split();
            self.scale(work);
            counts.push(self.nodes.len());
        }
        counts.dedup();
        counts
    }
}

#[test]
fn a_hundredfold_load_takes_a_region_from_3_nodes_to_100_and_back() {
    const WORK: u64 = 700;
    let mut region = Region::founded();
    assert_eq!((region.run(1, WORK), region.groups.len()), (vec![3], 3));

    let up = region.run(8, 100 * WORK);
    let loads = region.loads(100 * WORK);
    println!("up: {up:?}, with {} shards", region.groups.len());
    assert!(up.is_sorted(), "{up:?}");
    assert_eq!(
        (region.nodes.len(), region.groups.len()),
        (100, 192),
        "{up:?}"
    );
    assert!(loads.iter().all(|load| *load < 800), "{loads:?}");
    let leads = |node: &PlanNode| region.groups.iter().any(|it| target(it).leader == node.id);
    assert!(region.nodes.iter().all(leads));

    let down = region.run(8, WORK);
    assert_eq!(down, (3..=100).rev().collect::<Vec<_>>());
    assert_eq!(region.groups.len(), 192);
}

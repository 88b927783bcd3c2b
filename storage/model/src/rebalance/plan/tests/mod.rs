//! Tests of the planner, and the model of a region that they share.

mod cases;
mod properties;
mod simulation;

use std::collections::{BTreeMap, BTreeSet};

use super::{Balance, GroupLoad, NodeState, PlanGroup, PlanNode, plan};
use crate::id::{GroupId, NodeId, RegionId, ShardId};
use crate::leadership::preferred_leader;
use crate::meta::GroupTarget;
use crate::rebalance::replicas_of;

/// A seeded source of numbers: a linear congruential generator with Knuth's constants.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005);
        self.0 = self.0.wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.0 >> 33).unwrap() % bound
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }
}

/// The planner's input. The ids of the nodes count from 1.
#[derive(Clone, Debug)]
struct Region {
    nodes: Vec<PlanNode>,
    groups: Vec<PlanGroup>,
    /// The number of replicas that is stored for the region.
    voters: usize,
}

fn ids(numbers: &[u64]) -> Vec<NodeId> {
    numbers.iter().copied().map(NodeId).collect()
}

/// The group's row, or what counts as one.
fn target_of(group: &PlanGroup) -> GroupTarget {
    group.target.clone().unwrap_or_else(|| GroupTarget {
        voters: group.replicas.clone(),
        leader: preferred_leader(group.id, &group.replicas).unwrap(),
    })
}

/// The difference between the largest and the smallest count.
fn spread(counts: &[usize]) -> usize {
    counts.iter().max().unwrap_or(&0) - counts.iter().min().unwrap_or(&0)
}

impl Region {
    /// A new region, in which every node has every shard. Each letter of `zones` is a node in that zone.
    fn founded(zones: &str, shards: u16) -> Self {
        let mut region = Self {
            nodes: Vec::new(),
            groups: Vec::new(),
            voters: replicas_of(zones.len()),
        };
        region.join(zones);
        let group = |shard| PlanGroup {
            id: GroupId::Shard(RegionId::FIRST, ShardId(shard)),
            replicas: region.nodes.iter().map(|node| node.id).collect(),
            target: None,
            load: GroupLoad::default(),
            is_splitting: false,
        };
        region.groups = (0..shards).map(group).collect();
        region
    }

    fn join(&mut self, zones: &str) {
        for zone in zones.chars() {
            self.nodes.push(PlanNode {
                id: NodeId(self.nodes.last().map_or(1, |node| node.id.0 + 1)),
                zone: zone.to_string(),
                state: NodeState::Open,
                free_bytes: None,
            });
        }
    }

    fn node(&self, id: NodeId) -> &PlanNode {
        &self.nodes[self.nodes.binary_search_by_key(&id, |it| it.id).unwrap()]
    }

    fn set(&mut self, id: u64, state: NodeState) {
        let node = self.nodes.iter_mut().find(|node| node.id.0 == id);
        node.unwrap().state = state;
    }

    fn store(&mut self, targets: Vec<(GroupId, GroupTarget)>) {
        for (id, target) in targets {
            assert!(target.voters.is_sorted_by(|a, b| a < b), "{target:?}");
            assert!(target.voters.contains(&target.leader), "{target:?}");
            let at = self.groups.binary_search_by_key(&id, |it| it.id).unwrap();
            assert_ne!(self.groups[at].target.as_ref(), Some(&target));
            self.groups[at].target = Some(target);
        }
    }

    /// Plans, and stores the targets. Returns how many changed.
    fn replan(&mut self, balance: Balance) -> usize {
        let targets = plan(&self.nodes, &self.groups, self.voters, balance);
        let changed = targets.len();
        self.store(targets);
        changed
    }

    /// The copies that the targets still need.
    fn pending(&self) -> usize {
        let of_group = |group: &PlanGroup| {
            let voters = target_of(group).voters.into_iter();
            voters.filter(|it| !group.replicas.contains(it)).count()
        };
        self.groups.iter().map(of_group).sum()
    }

    /// Puts all groups at their targets. Returns the copies that it took.
    fn carry_out(&mut self) -> usize {
        let copies = self.pending();
        for group in &mut self.groups {
            group.replicas = target_of(group).voters;
        }
        copies
    }

    /// Plans and carries out. Returns the copies that it took.
    fn settle(&mut self) -> usize {
        self.replan(Balance::Counts);
        let copies = self.carry_out();
        assert_eq!(self.replan(Balance::Counts), 0, "{self:?}");
        copies
    }

    /// For each open node, in how many targets `named` finds it.
    fn counts(&self, named: impl Fn(GroupTarget) -> Vec<NodeId>) -> Vec<usize> {
        let open = self.nodes.iter().filter(|it| it.state == NodeState::Open);
        let mut counts: BTreeMap<NodeId, usize> = open.map(|node| (node.id, 0)).collect();
        for node in self.groups.iter().map(target_of).flat_map(named) {
            counts.entry(node).and_modify(|count| *count += 1);
        }
        counts.into_values().collect()
    }

    fn replicas(&self) -> Vec<usize> {
        self.counts(|target| target.voters)
    }

    fn leaderships(&self) -> Vec<usize> {
        self.counts(|target| vec![target.leader])
    }

    /// The smallest number of zones that a group is in.
    fn fewest_zones(&self) -> usize {
        let zones = |group: &PlanGroup| {
            let zones = group.replicas.iter().map(|node| &self.node(*node).zone);
            zones.collect::<BTreeSet<_>>().len()
        };
        self.groups.iter().map(zones).min().unwrap()
    }

    #[track_caller]
    fn assert_even(&self) {
        let (replicas, leaderships) = (self.replicas(), self.leaderships());
        assert!(spread(&replicas) <= 1, "replicas {replicas:?}");
        assert!(spread(&leaderships) <= 1, "leaderships {leaderships:?}");
    }
}

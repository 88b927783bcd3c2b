//! The planner in virtual time: 100 nodes and 10,000 groups, with random joins, drains, undrains and deaths. The groups
//! carry out their moves step by step, while further events arrive.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::{Balance, NodeId, NodeState, Random, Region, plan, spread};
use crate::meta::MetaState;
use crate::rebalance::{GroupView, PlacementStep, REPLICAS, step_towards};

const NODES: usize = 100;
const GROUPS: u16 = 10_000;
const EVENTS: usize = 24;
/// Most ticks between two events. A join takes about ten, so about half of the events interrupt moves.
const MAX_GAP: usize = 14;
/// Copies that a node receives in a tick.
const COPIES_PER_TICK: usize = 40;
/// Ticks after which a silent node is lost.
const REPLACE_AFTER: usize = 5;
/// Ticks within which all moves must end after the last event.
const MAX_TICKS_TO_REST: usize = 60;
const TIME_LIMIT: Duration = Duration::from_millis(100);

struct Simulation {
    random: Random,
    zones: Vec<char>,
    region: Region,
    /// The record of the groups' replicas.
    meta: MetaState,
    /// The groups' actual members. `caught_up` has all that have a full copy, also those that do not answer.
    members: Vec<GroupView>,
    /// Positions of the groups that may have a step to make.
    moving: BTreeSet<usize>,
    /// The silent node, and the ticks for which it has been silent.
    silent: Option<(NodeId, usize)>,
    /// Copies that were made, also those that were thrown away.
    copies: usize,
    /// The fewest copies that could have made the same progress.
    least: usize,
    times: Vec<Duration>,
}

impl Simulation {
    fn new(zones: &str, seed: u64) -> Self {
        let names: String = zones.chars().cycle().take(NODES).collect();
        let mut region = Region::founded(&names[..REPLICAS], GROUPS);
        region.join(&names[REPLICAS..]);
        region.replan(Balance::Counts);
        region.carry_out();
        let mut random = Random(seed);
        let mut meta = MetaState::default();
        let mut members = Vec::new();
        for group in &mut region.groups {
            group.load.requests = 100 + random.below(100) as u64;
            group.load.bytes = (100 + random.below(100) as u64) << 20;
            meta.replicas.insert(group.id, group.replicas.clone());
            members.push(GroupView {
                group: group.id,
                voters: group.replicas.iter().copied().collect(),
                learners: BTreeSet::new(),
                caught_up: group.replicas.iter().copied().collect(),
                answering: BTreeSet::new(),
                stable: true,
                unfinished: None,
            });
        }
        Self {
            random,
            zones: zones.chars().collect(),
            region,
            meta,
            members,
            moving: BTreeSet::new(),
            silent: None,
            copies: 0,
            least: 0,
            times: Vec::new(),
        }
    }

    fn nodes_in(&self, states: &[NodeState]) -> Vec<NodeId> {
        let nodes = self.region.nodes.iter();
        let chosen = nodes.filter(|node| states.contains(&node.state));
        chosen.map(|node| node.id).collect()
    }

    /// Makes one random event happen. A node dies only if every group keeps its quorum.
    fn event(&mut self) {
        let away = self.nodes_in(&[NodeState::Silent, NodeState::Lost]);
        let is_away = |node: &NodeId| away.contains(node);
        let may_die = !self.members.iter().any(|it| it.voters.iter().any(is_away));
        let (before, after): (&[NodeState], _) = match self.random.below(8) {
            0 | 1 => (&[NodeState::Open], NodeState::Draining),
            2 => (&[NodeState::Draining], NodeState::Open),
            3 | 4 if may_die && self.silent.is_none() => (&[NodeState::Open], NodeState::Silent),
            5 => (&[NodeState::Silent, NodeState::Lost], NodeState::Open),
            _ => (&[], NodeState::Open),
        };
        let nodes = self.nodes_in(before);
        if nodes.is_empty() {
            let zone = self.random.pick(&self.zones);
            return self.region.join(&zone.to_string());
        }
        // In half of the cases it is the node with the most replicas, so that drains are also cancelled halfway.
        let held = self.held();
        let fullest = *nodes.iter().max_by_key(|node| held.get(node)).unwrap();
        let any = self.random.pick(&nodes);
        let node = self.random.pick(&[fullest, any]);
        self.region.set(node.0, after);
        self.silent.take_if(|(silent, _)| *silent == node);
        if after == NodeState::Silent {
            self.silent = Some((node, 0));
        }
    }

    /// How many groups each node votes in.
    fn held(&self) -> BTreeMap<NodeId, usize> {
        let mut held = BTreeMap::new();
        for node in self.members.iter().flat_map(|view| &view.voters) {
            *held.entry(*node).or_default() += 1;
        }
        held
    }

    /// The nodes that stay, in sets that must each have a known number of replicas. With three zones, each zone has
    /// one replica of every group. Otherwise there is one set.
    fn pools(&self) -> Vec<Vec<NodeId>> {
        let mut pools: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
        for node in self.nodes_in(&[NodeState::Open, NodeState::Silent]) {
            let zone = Some(self.region.node(node).zone.as_str());
            let pool = zone.filter(|_| self.zones.len() == REPLICAS);
            pools.entry(pool.unwrap_or("")).or_default().push(node);
        }
        pools.into_values().collect()
    }

    /// A lower bound of the copies from here to any even layout, by counting alone. In such a layout each node has its
    /// share, and some have one more. A node can keep no more than that of what it has, and the rest must be copied.
    ///
    /// One copy lowers the bound by at most one. So its fall between two events is the least that any planner needs for
    /// the same progress, and the sum of these falls is the least for the whole run.
    fn distance(&self) -> usize {
        let (held, pools) = (self.held(), self.pools());
        let total = REPLICAS * usize::from(GROUPS) / pools.len();
        let of_pool = |pool: &Vec<NodeId>| {
            let (share, extra) = (total / pool.len(), total % pool.len());
            let counts = pool.iter().map(|it| held.get(it).copied().unwrap_or(0));
            let kept: usize = counts.clone().map(|count| count.min(share)).sum();
            total - kept - counts.filter(|count| *count > share).count().min(extra)
        };
        pools.iter().map(of_pool).sum()
    }

    /// Plans. A slow call is measured again, twice at most, because other tests share the processor.
    #[expect(clippy::disallowed_methods, reason = "measures real computing time")]
    fn decide(&mut self) {
        let mut best = Duration::MAX;
        let mut targets = Vec::new();
        for _ in 0..3 {
            let began = Instant::now();
            targets = plan(
                &self.region.nodes,
                &self.region.groups,
                REPLICAS,
                Balance::CountsAndLoad,
            );
            best = best.min(began.elapsed());
            if best < TIME_LIMIT / 2 {
                break;
            }
        }
        self.times.push(best);
        let position = |id| self.members.binary_search_by_key(id, |view| view.group);
        self.moving
            .extend(targets.iter().map(|(id, _)| position(id).unwrap()));
        self.region.store(targets);
    }

    /// One call of the planner, and then one step of every group that has one.
    fn tick(&mut self) {
        if let Some((node, _)) = self.silent.take_if(|(_, ticks)| *ticks == REPLACE_AFTER) {
            self.region.set(node.0, NodeState::Lost);
        }
        if let Some((_, ticks)) = &mut self.silent {
            *ticks += 1;
        }
        let before = self.distance();
        self.decide();
        let answering = self.nodes_in(&[NodeState::Open, NodeState::Draining]);
        let answering: BTreeSet<NodeId> = answering.into_iter().collect();
        let mut received: BTreeMap<NodeId, usize> = BTreeMap::new();
        for at in self.moving.clone() {
            let members = &mut self.members[at];
            for learner in members.learners.intersection(&answering) {
                let count = received.entry(*learner).or_default();
                if *count < COPIES_PER_TICK && members.caught_up.insert(*learner) {
                    *count += 1;
                    self.copies += 1;
                }
            }
            self.step(at, &answering);
        }
        self.least = self.least + before - self.distance();
    }

    fn step(&mut self, at: usize, answering: &BTreeSet<NodeId>) {
        let (members, group) = (&mut self.members[at], &mut self.region.groups[at]);
        let target = group.target.as_ref().unwrap();
        let view = GroupView {
            caught_up: members.caught_up.intersection(answering).copied().collect(),
            answering: answering.clone(),
            ..members.clone()
        };
        match step_towards(&self.meta, &view, target) {
            Some(PlacementStep::AddLearner { node, .. }) => {
                members.learners.insert(node);
            }
            Some(PlacementStep::ChangeVoters { voters, .. }) => {
                members.learners = &(&members.learners | &members.voters) - &voters;
                members.voters = voters;
            }
            Some(PlacementStep::RecordReplicas { replicas, .. }) => {
                self.meta.replicas.insert(group.id, replicas.clone());
                group.replicas = replicas;
            }
            Some(PlacementStep::DropLearner { node, .. }) => {
                members.learners.remove(&node);
                members.caught_up.remove(&node);
            }
            Some(step @ PlacementStep::Remove { .. }) => panic!("{step:?} is no step of a move"),
            None if members.voters.iter().eq(&target.voters) => {
                self.moving.remove(&at);
            }
            None => {}
        }
        let live = members.voters.intersection(&view.caught_up).count();
        assert!(members.voters.len() >= REPLICAS, "{members:?}");
        assert!(live * 2 > members.voters.len(), "no quorum: {members:?}");
    }

    fn assert_even(&self) {
        let held = self.held();
        for pool in self.pools() {
            let counts: Vec<usize> = pool.iter().map(|node| held[node]).collect();
            assert!(spread(&counts) <= 1, "replicas {counts:?}");
        }
        assert_eq!(held.len(), self.nodes_in(&[NodeState::Open]).len());
        assert_eq!(self.region.fewest_zones(), self.zones.len().min(REPLICAS));
        let leaderships = self.region.leaderships();
        assert!(spread(&leaderships) <= 1, "leaderships {leaderships:?}");
        assert_eq!(leaderships.iter().sum::<usize>(), usize::from(GROUPS));
    }
}

/// Runs one history. Each letter of `zones` is a zone.
fn run(zones: &str, seed: u64) {
    println!("zones {zones}, seed {seed}");
    let mut simulation = Simulation::new(zones, seed);
    for _ in 0..EVENTS {
        simulation.event();
        for _ in 0..=simulation.random.below(MAX_GAP) {
            simulation.tick();
        }
    }
    let mut ticks = 0;
    while !simulation.moving.is_empty() || simulation.silent.is_some() {
        ticks += 1;
        assert!(ticks <= MAX_TICKS_TO_REST, "the moves do not end");
        simulation.tick();
    }
    assert_eq!(simulation.region.replan(Balance::CountsAndLoad), 0);
    simulation.assert_even();
    let (copies, least) = (simulation.copies, simulation.least);
    let times = &mut simulation.times;
    times.sort_unstable();
    let (median, slowest) = (times[times.len() / 2], times[times.len() - 1]);
    println!("{copies} copies, at least {least}; median call {median:?}, slowest {slowest:?}");
    assert!(least > 1000, "the history has too few moves to tell");
    assert!(copies * 5 <= least * 6);
    kit::aim_at_most("slowest plan for 10,000 groups", slowest, TIME_LIMIT);
}

#[test]
fn a_hundred_nodes_without_zones_end_even_after_few_moves() {
    run("a", 1);
}

#[test]
fn a_hundred_nodes_in_three_zones_end_even_after_few_moves() {
    run("abc", 2);
}

#[test]
fn a_hundred_nodes_in_five_zones_end_even_after_few_moves() {
    run("abcde", 3);
}

#[test]
#[ignore = "takes a minute: make measure"]
fn a_hundred_nodes_end_even_after_few_moves_in_many_histories() {
    for seed in 10..14 {
        for zones in ["a", "ab", "abc", "abcde"] {
            run(zones, seed);
        }
    }
}

//! Damages stored state: a value of a replica, or its snapshot, cannot be read correctly any more.
//!
//! The replica must find the damage by a read, when it applies an entry, or by a scrub, and must then be rebuilt from
//! another one. A damaged snapshot must be found before a replica installs it. No client may see any effect. This fault
//! happens in addition to the others, in some runs. It has a random generator of its own, so it does not change the
//! other faults of a seed.

use model::id::{GroupId, NodeId};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use super::plan::{Plan, Style, rng};
use super::world::World;

/// The name under which this fault is counted.
pub(super) const DECAY: &str = "fault Decay";

/// One of so many runs has this fault.
const RUNS: u32 = 3;
/// In such a run, one of so many other faults is followed by this one.
const FAULTS: u32 = 6;

/// One of so many times, the snapshot is damaged instead of a value.
const SNAPSHOTS: u32 = 4;

/// Decides when state is damaged, and which.
pub(super) struct Decay {
    dice: StdRng,
    is_on: bool,
}

impl Decay {
    pub(super) fn new(plan: &Plan) -> Self {
        let mut dice = rng(plan.seed, 7);
        let is_on = dice.random_ratio(1, RUNS) || plan.style == Style::Steps;
        Self { dice, is_on }
    }
}

impl World {
    /// Damages a value of a replica, and starts a scrub on its node.
    pub(super) fn damage_state(&mut self, node: NodeId) {
        let groups = self.groups();
        let group = groups.choose(&mut self.dice);
        let number = self.dice.random();
        let (Some(group), Some(machine)) = (group, self.machines.get(&node)) else {
            return;
        };
        let damaged = machine.state.damage_one_of(group.to_raw(), number);
        if let (Some(key), Some(host)) = (damaged, machine.host()) {
            self.trace_fault(format!("{key:?} of {group} at {node} is damaged"));
            self.lab.coverage.count(DECAY);
            host.scrub();
        }
    }

    /// Damages a value or a snapshot, if the random generator says so.
    pub(super) fn decay(&mut self) {
        if !self.decay.is_on || !self.decay.dice.random_ratio(1, FAULTS) {
            return;
        }
        self.damage_one_of(&self.groups());
    }

    /// Damages a value or the snapshot of a replica of one of these groups, in a run that has this fault.
    pub(super) fn damage_one_of(&mut self, groups: &[GroupId]) {
        if !self.decay.is_on {
            return;
        }
        let running = self.running();
        let dice = &mut self.decay.dice;
        let (Some(group), Some(node)) = (groups.choose(dice), running.choose(dice)) else {
            return;
        };
        let number = dice.random();
        let snapshot = dice.random_ratio(1, SNAPSHOTS);
        // The replica counts as lost until it is repaired, so other replicas must have everything that is committed.
        if !self.may_lose_disk(*node) || self.machines.keys().any(|it| self.is_damaged(*it)) {
            return;
        }
        let Some(machine) = self.machines.get(node) else {
            return;
        };
        if snapshot {
            if machine.state.damage_snapshot(group.to_raw()) {
                self.trace_fault(format!("the snapshot of {group} at {node} is damaged"));
                self.lab.coverage.count("snapshot damaged");
            }
        } else if let Some(key) = machine.state.damage_one_of(group.to_raw(), number) {
            self.trace_fault(format!("{key:?} of {group} at {node} is damaged"));
            self.lab.coverage.count(DECAY);
        }
    }

    /// Whether this machine has damaged state that is not repaired yet.
    pub(super) fn is_damaged(&self, node: NodeId) -> bool {
        let machine = self.machines.get(&node).filter(|_| self.decay.is_on);
        machine.is_some_and(|machine| {
            let mut groups = self.groups().into_iter();
            groups.any(|group| machine.state.is_damaged(group.to_raw()))
        })
    }

    /// Starts scrubs on all nodes with damaged state. Returns one of these nodes.
    pub(super) fn scrub_damaged(&self) -> Option<NodeId> {
        let damaged = self.machines.keys().filter(|node| self.is_damaged(**node));
        let damaged: Vec<NodeId> = damaged.copied().collect();
        for node in &damaged {
            if let Some(host) = self.machines.get(node).and_then(|it| it.host()) {
                host.scrub();
            }
        }
        damaged.first().copied()
    }

    fn groups(&self) -> Vec<GroupId> {
        let shards = self.lab.shards().into_iter();
        shards.chain([GroupId::Meta]).collect()
    }
}

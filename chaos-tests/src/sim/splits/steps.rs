//! The steps of a split as the nodes show them, and the faults that strike at a step.
//!
//! A step takes milliseconds, which is less than the time between two checks of the replicas. So while a fault waits for
//! one, the split alone is looked at in each virtual millisecond.

use std::sync::Arc;
use std::time::Duration;

use model::id::{GroupId, NodeId, RegionId, ShardId};
use model::placement::Split;
use model::shard::split::{SplitState, Stage};
use raft::shard::ShardGroup;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use tokio::time::{Instant, sleep};

use crate::sim::faults::Fault;
use crate::sim::machine::Machine;
use crate::sim::world::{Action, World};

/// The name of the count of regions that were lost during a split or right after it.
pub const LOSS_AT_SPLIT: &str = "region was lost at a split";

const STEP_INTERVAL: Duration = Duration::from_millis(1);

/// How far a split has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    /// The meta group has named it.
    Begun,
    /// The parent counts, or has counted.
    Counting,
    /// The table has the child, and no replica has divided.
    Published,
    /// One replica has divided.
    DividedOnce,
    /// Several have, and the child has no leader.
    Divided,
    /// The child has a leader.
    Pruning,
    /// The meta group has ended it.
    Ended,
}

impl Step {
    pub(super) const ALL: [Self; 7] = [
        Self::Begun,
        Self::Counting,
        Self::Published,
        Self::DividedOnce,
        Self::Divided,
        Self::Pruning,
        Self::Ended,
    ];
}

/// The nodes that are killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Victim {
    ParentLeader,
    /// A follower of the parent.
    Follower,
    MetaLeader,
    /// All nodes of the region.
    All,
}

impl Victim {
    pub(super) const ALL: [Self; 4] = [
        Self::ParentLeader,
        Self::Follower,
        Self::MetaLeader,
        Self::All,
    ];

    /// The name under which its death at a step is counted.
    pub(super) fn killed_at(self, step: Step) -> String {
        format!("split: {self:?} killed at {step:?}")
    }
}

/// What happens at a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Strike {
    /// Nodes are killed, and start again soon.
    Restart(Victim),
    /// Nodes are killed, and stay down.
    Kill(Victim),
    /// The next fault of the run's style comes at once.
    RandomFault,
    /// A node is cut off while the others purge their logs, so it may skip the entry that divides.
    PurgeLogs,
    /// The state of one half is damaged on a node.
    Damage,
    /// The region of the split is down until it is taken over.
    LoseRegion,
    /// A random region is, which may send its copies to that one or get them from it.
    LoseAnyRegion,
}

/// A fault that waits for a step of a split.
#[derive(Clone, Copy, Debug)]
pub(in crate::sim) struct Awaited {
    pub(super) region: RegionId,
    /// The shard that the split will make.
    pub(super) child: ShardId,
    pub(super) step: Step,
    pub(super) strike: Strike,
    /// Whether the random faults pause until then.
    pub(super) holds_faults: bool,
    /// When it gives up.
    pub(super) deadline: Option<Instant>,
}

impl World {
    /// The replicas of a group that are in service on running nodes.
    fn replicas_of(&self, group: GroupId) -> Vec<(NodeId, Arc<dyn ShardGroup>)> {
        let hosts = self.machines.values().filter_map(Machine::host);
        hosts
            .filter_map(|host| Some((host.node(), host.handle().topology.local_replica(group)?)))
            .collect()
    }

    /// What the readable ones of them have of splits.
    pub(super) fn split_states(&self, group: GroupId) -> Vec<SplitState> {
        let replicas = self.replicas_of(group).into_iter();
        replicas
            .filter_map(|(_, replica)| SplitState::load(&replica.view().ok()?).ok())
            .collect()
    }

    /// The split that makes this child, and its step on the node that is furthest. `None` before it has begun.
    fn step_of(&self, region: RegionId, child: ShardId) -> Option<(Split, Step)> {
        let of_maps = self.maps().filter_map(|map| {
            let record = map.regions.get(&region)?;
            match record
                .splits
                .under_way
                .filter(|progress| progress.split.child == child)
            {
                Some(progress) if progress.is_published => Some((progress.split, Step::Published)),
                Some(progress) => Some((progress.split, Step::Begun)),
                None => Some((record.table().origin(child)?, Step::Ended)),
            }
        });
        let (split, by_maps) = of_maps.max_by_key(|(_, step)| *step)?;
        let parents = self.split_states(GroupId::Shard(region, split.parent));
        let divided = parents.iter().filter(|own| own.has_given_away(split.given));
        let counts = |own: &SplitState| {
            matches!(
                own.stage.as_deref(),
                Some(Stage::Counting(..) | Stage::Counted(_))
            )
        };
        let by_replicas = match divided.count() {
            _ if self.leader(GroupId::Shard(region, child)).is_some() => Step::Pruning,
            0 if parents.iter().any(counts) => Step::Counting,
            0 => Step::Begun,
            1 => Step::DividedOnce,
            _ => Step::Divided,
        };
        Some((split, by_maps.max(by_replicas)))
    }

    /// The awaited split and its step, if that is the awaited step or a later one.
    fn reached_step(&self) -> Option<(Split, Step)> {
        let awaited = self.splits.awaited?;
        let reached = self.step_of(awaited.region, awaited.child);
        reached.filter(|(_, step)| *step >= awaited.step)
    }

    /// Returns when a split reaches the step for which a fault waits.
    pub(in crate::sim) async fn until_awaited_step(&self) {
        while self.reached_step().is_none() {
            sleep(STEP_INTERVAL).await;
        }
    }

    /// Injects the fault that waits, if its step has come.
    pub(in crate::sim) fn follow_splits(&mut self) {
        let Some(awaited) = self.splits.awaited else {
            return;
        };
        if let Some((split, step)) = self.reached_step() {
            // The nodes that know the new table may be dead in a moment.
            drop(self.lab.table(awaited.region));
            self.trace_fault(format!("{split:?} is at {step:?}: {:?}", awaited.strike));
            // A copied machine needs a calm cluster (`machine_copies.rs`).
            self.end_copies();
            self.strike(&awaited, split, step);
        } else if awaited
            .deadline
            .is_none_or(|deadline| Instant::now() < deadline)
        {
            return;
        }
        self.splits.awaited = None;
        self.schedule_split();
    }

    fn strike(&mut self, awaited: &Awaited, split: Split, step: Step) {
        let parent = GroupId::Shard(awaited.region, split.parent);
        match awaited.strike {
            Strike::Restart(victim) | Strike::Kill(victim) => {
                let nodes = self.nodes_for(victim, parent);
                if !nodes.is_empty() {
                    self.lab.coverage.count(&victim.killed_at(step));
                }
                for node in nodes {
                    let keeps = self.dice.random_ratio(1, 2).then(|| self.keeps());
                    self.trace_fault(format!("{node} is killed, power cut: {keeps:?}"));
                    self.kill(node, keeps);
                    if awaited.strike == Strike::Restart(victim) {
                        self.start_later(node);
                    }
                }
            }
            Strike::RandomFault => {
                self.unschedule(|todo| *todo == Action::Fault);
                self.schedule(0, Action::Fault);
            }
            Strike::PurgeLogs => {
                self.purge_logs(Fault::PurgeLogsAndCut);
            }
            Strike::Damage => {
                self.damage_one_of(&[parent, GroupId::Shard(awaited.region, split.child)]);
            }
            Strike::LoseRegion | Strike::LoseAnyRegion => {
                let mut regions = self.lab.plan.all_regions();
                regions.retain(|region| {
                    awaited.strike == Strike::LoseAnyRegion || *region == awaited.region
                });
                let region = *regions.choose(&mut self.dice).expect("there is a region");
                if self.lose_until_taken_over(region) {
                    self.lab.coverage.count(LOSS_AT_SPLIT);
                }
            }
        }
    }

    fn nodes_for(&mut self, victim: Victim, parent: GroupId) -> Vec<NodeId> {
        let leader = self.leader(parent);
        match victim {
            Victim::ParentLeader => Vec::from_iter(leader),
            Victim::Follower => {
                let mut replicas = self.replicas_of(parent);
                replicas.retain(|(node, _)| Some(*node) != leader);
                Vec::from_iter(replicas.choose(&mut self.dice).map(|(node, _)| *node))
            }
            Victim::MetaLeader => Vec::from_iter(self.leads(GroupId::Meta)),
            Victim::All => {
                let mut nodes = self.running();
                nodes.retain(|node| Some(self.lab.plan.region_of(*node)) == parent.region());
                nodes
            }
        }
    }
}

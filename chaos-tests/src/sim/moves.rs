//! Drained and lost nodes, and the replicas that move because of them: away from a node, which deletes them, and back.
//!
//! In the style `moves`, one or two nodes join the three founders, and a node counts as lost after two seconds. In
//! every style with one region, all moves must end after the faults: each group is at its target, and no node keeps a
//! replica that has left.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::id::{GroupId, NodeId, ShardId};
use model::meta::NodePhase;
use model::placement::all_groups;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use tokio::time::Instant;

use super::faults::Fault;
use super::heal::not_recovered;
use super::lab::region;
use super::machine::Machine;
use super::plan::{Plan, Style, rng};
use super::world::{Action, World};
use crate::invariants::{Life, Violation};

const MOVED: &str = "replica moved";
const DELETED: &str = "replica deleted";
const RETURNED: &str = "replica returned";
const REPLACED: &str = "replica of a lost node replaced";
/// What a campaign of this style must have shown, besides its faults.
pub(super) const REQUIRED_EVENTS: [&str; 4] = [MOVED, DELETED, RETURNED, REPLACED];

/// After this time of silence, a node counts as lost.
const REPLACE_AFTER: Duration = Duration::from_secs(2);
/// A closed replica counts as deleted after this time. One that its leader does not release is opened again sooner.
const DELETED_AFTER: Duration = Duration::from_secs(2);
/// Time limit for the moves after the faults.
const PLACEMENT_LIMIT: Duration = Duration::from_secs(40);
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// What is known about the moves of a run.
#[derive(Default)]
pub(super) struct Moves {
    /// The last committed voters of each shard.
    voters: BTreeMap<GroupId, Vec<NodeId>>,
    /// Replicas that are out of service, with their node's start and the time when they were last seen.
    out_of_service: BTreeMap<(GroupId, NodeId), (u64, Instant)>,
    /// Replicas that vote on a node which has deleted an earlier one.
    returned: BTreeSet<Life>,
    /// The node that is down until it counts as lost.
    lost: Option<NodeId>,
    /// Whether the next node that closes a replica for its deletion is killed.
    kills_in_deletion: bool,
}

impl Plan {
    /// Gives a run of the style [`Style::Moves`] time for its moves. Other plans stay unchanged.
    pub(super) fn with_moves(mut self) -> Self {
        if self.style == Style::Moves {
            let mut dice = rng(self.seed, 30);
            // Groups that begin with five voters keep them, and would have nowhere to move.
            self.nodes = 3;
            self.shards = dice.random_range(2..=3);
            self.faults = Duration::from_millis(dice.random_range(20_000..=30_000));
            self.fault_gap = 200..=2_500;
            self.think = 0..=200;
            self.tuning.replace_after = REPLACE_AFTER;
        }
        self
    }
}

impl World {
    /// Lets the nodes join to which replicas can move.
    pub(super) fn add_spare_nodes(&mut self) {
        if self.lab.plan.style == Style::Moves {
            for _ in 0..self.dice.random_range(1..=2) {
                self.add_node(false);
            }
        }
    }

    /// Injects a fault that moves replicas. Returns whether it is complete; else it is counted when it is.
    pub(super) fn cause_moves(&mut self, fault: Fault) -> bool {
        let Some(node) = self.victim() else {
            return false;
        };
        if fault == Fault::LoseNode {
            return self.lose(node);
        }
        self.moves.kills_in_deletion |= fault == Fault::KillInDeletion;
        let Some(host) = self.any_host() else {
            return false;
        };
        self.trace_fault(format!("{node} is to be drained"));
        let lab = Arc::clone(&self.lab);
        self.lab.tasks.spawn(async move {
            if host.drain_node(node, false).await.is_ok() {
                lab.coverage.count(&Fault::Drain.name());
            }
        });
        // The drain ends during its first move, or before its replicas are deleted, or after that.
        let millis = [1_200, 2_500, 5_000, 9_000].choose(&mut self.dice);
        let millis = millis.expect("not empty") + self.dice.random_range(0..=1_000);
        self.schedule(millis, Action::Undrain(node));
        false
    }

    /// Kills a node for longer than the cluster waits for it, unless another one is down for that long.
    fn lose(&mut self, node: NodeId) -> bool {
        if self.moves.lost.is_some() {
            return false;
        }
        let keeps = self.keeps();
        self.trace_fault(format!("{node} is lost for a while, keeps {keeps:?}"));
        self.kill(node, Some(keeps));
        self.moves.lost = Some(node);
        let millis = self.dice.random_range(3_000..=10_000);
        self.schedule(millis, Action::Start(node));
        true
    }

    pub(super) fn undrain(&mut self, node: NodeId) {
        let Some(host) = self.any_host() else {
            return self.schedule(300, Action::Undrain(node));
        };
        self.trace_fault(format!("{node} is to be undrained"));
        // If this fails, the node stays drained until the faults end.
        let undrain = async move { drop(host.undrain_node(node).await) };
        self.lab.tasks.spawn(undrain);
    }

    /// Lets a lost node return at once.
    pub(super) fn end_moves(&mut self) {
        self.moves.kills_in_deletion = false;
        if let Some(node) = self.moves.lost.take() {
            self.unschedule(|todo| *todo == Action::Start(node));
        }
    }

    /// Counts the replicas that have moved, were deleted or have returned since the last call.
    pub(super) fn follow_moves(&mut self) {
        if !matches!(self.lab.plan.style, Style::Moves | Style::Members) {
            return;
        }
        let (now, running) = (Instant::now(), self.running());
        let (moves, coverage) = (&mut self.moves, &self.lab.coverage);
        moves
            .lost
            .take_if(|node| running.contains(node) || !self.machines.contains_key(node));
        let mut open = BTreeSet::new();
        for machine in self.machines.values() {
            for replica in machine.host().into_iter().flat_map(|host| host.inspect()) {
                let place = (replica.group, machine.node);
                open.insert(place);
                if !replica.is_in_service {
                    moves
                        .out_of_service
                        .insert(place, (machine.incarnation, now));
                    continue;
                }
                moves.out_of_service.remove(&place);
                let has_returned =
                    replica.departed_at > 0 && replica.voters.contains(&machine.node);
                if has_returned && moves.returned.insert(Life::of(&replica, machine.node, 0)) {
                    coverage.count(RETURNED);
                }
                if !replica.ready || !replica.is_membership_settled || !is_shard(replica.group) {
                    continue;
                }
                let before = moves.voters.insert(replica.group, replica.voters.clone());
                for gone in before
                    .iter()
                    .flatten()
                    .filter(|it| !replica.voters.contains(it))
                {
                    if moves.lost == Some(*gone) {
                        coverage.count(REPLACED);
                    } else if running.contains(gone) {
                        coverage.count(MOVED);
                    }
                }
            }
        }
        self.follow_deletions(&open);
    }

    /// Follows the replicas that were out of service and are not `open` any more, although their nodes run.
    fn follow_deletions(&mut self, open: &BTreeSet<(GroupId, NodeId)>) {
        let mut deleting = None;
        self.moves
            .out_of_service
            .retain(|place, (incarnation, seen)| {
                let machine = self.machines.get(&place.1);
                let host = machine
                    .filter(|it| it.incarnation == *incarnation)
                    .and_then(Machine::host);
                if host.is_none_or(|host| !host.repairs().is_empty()) {
                    return false;
                }
                if seen.elapsed() >= DELETED_AFTER {
                    self.lab.coverage.count(DELETED);
                    return false;
                }
                if !open.contains(place) && seen.elapsed() <= self.lab.plan.look_interval() {
                    deleting = Some(place.1);
                }
                true
            });
        if let Some(node) = deleting
            && std::mem::take(&mut self.moves.kills_in_deletion)
        {
            let millis = *[0, 0, 2, 5, 15].choose(&mut self.dice).expect("not empty");
            self.schedule(millis, Action::Kill(node, Fault::KillInDeletion));
        }
    }

    /// Undrains all nodes, and waits until all moves have ended.
    pub(super) async fn until_placed(&mut self) -> Result<(), Violation> {
        let began = Instant::now();
        while let Some(problem) = self.unplaced() {
            if began.elapsed() > PLACEMENT_LIMIT {
                return Err(not_recovered(format!(
                    "after {PLACEMENT_LIMIT:?}: {problem}"
                )));
            }
            self.until(Instant::now() + CHECK_INTERVAL).await?;
        }
        Ok(())
    }

    /// A reason why replicas are not where they should be, or `None`. Undrains a node that is the reason.
    fn unplaced(&mut self) -> Option<String> {
        let drained = self.maps().find_map(|map| {
            let mut nodes = map.nodes.iter();
            nodes.find_map(|(node, it)| (it.phase == NodePhase::Draining).then_some(*node))
        });
        if let Some(node) = drained {
            self.undrain(node);
            return Some(format!("{node} is still drained"));
        }
        let (voters, shards) = (self.voters(), self.lab.table(region()).shards());
        for machine in self.machines.values() {
            let (node, Some(host)) = (machine.node, machine.host()) else {
                return Some(format!("{} does not run", machine.node));
            };
            if let Some(moving) = host.status().placement.iter().find(|it| it.is_moving()) {
                return Some(format!("{node} sees a move: {moving:?}"));
            }
            let has: BTreeSet<GroupId> = host.inspect().iter().map(|it| it.group).collect();
            for group in all_groups(region(), shards).chain([GroupId::Meta]) {
                let Some(voters) = voters.get(&group) else {
                    return Some(format!("{group} has no leader"));
                };
                // Every node has the meta group and the directory.
                let should = !is_shard(group) || voters.contains(&node);
                if has.contains(&group) != should {
                    return Some(format!(
                        "{group} has the voters {voters:?}, and {node} has {has:?}"
                    ));
                }
            }
        }
        None
    }
}

fn is_shard(group: GroupId) -> bool {
    matches!(group, GroupId::Shard(_, shard) if shard != ShardId::DIRECTORY)
}

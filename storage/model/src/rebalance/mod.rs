//! Chooses the next safe steps from the present replicas to the wanted ones. It is a pure function.
//!
//! The input is the meta group's state and a report by each group's leader. The result is at most one step for each
//! group. A step never removes a voter before its replacement has caught up, and never leaves a group without a live
//! quorum. No step is made while the group's membership is changing, unless it completes a change whose leader is gone.
//! Any step may fail when it is carried out: the next decision starts from the actual state.
//!
//! A group with a target goes there (`follow.rs`). The planner sets the targets, for all groups of a region together
//! (`plan/`). A group without a usable target, as in a cluster that writes an older format, only keeps its number
//! of voters and leaves the nodes that leave the cluster.
//!
//! A mistaken removal of a node loses no quorum: the node stays a voter until enough other nodes answer. `forecast.rs`
//! tells beforehand whether a node can leave. `splits/` chooses the shard that is split next, and `spanning.rs`
//! the voters of groups that span three regions.

mod follow;
mod forecast;
pub mod plan;
mod spanning;
pub mod splits;

pub use follow::{is_usable, step_towards};
pub use forecast::groups_needing;
pub use spanning::{spanning_target, spanning_voters};

use std::collections::{BTreeMap, BTreeSet};

use crate::id::{GroupId, NodeId, RegionId};
use crate::meta::{MetaState, NodePhase, NodeRole};

/// The fewest voters that a group should have if there are enough nodes.
pub const REPLICAS: usize = 3;

/// The number of replicas that a group with so many voters is meant to have. During a move, it has one voter more.
#[must_use]
pub fn replicas_of(voters: usize) -> usize {
    usable_voters(voters).max(REPLICAS)
}

/// How many of so many nodes should vote. More than [`REPLICAS`] are an odd number: one voter less than an even number
/// survives as many losses with a smaller quorum.
const fn usable_voters(nodes: usize) -> usize {
    if nodes > REPLICAS && nodes.is_multiple_of(2) {
        nodes.saturating_sub(1)
    } else {
        nodes
    }
}

/// A group, as its leader reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupView {
    /// The group.
    pub group: GroupId,
    /// Its voters.
    pub voters: BTreeSet<NodeId>,
    /// Its learners.
    pub learners: BTreeSet<NodeId>,
    /// Voters and learners that answer the leader and are near the end of its log.
    pub caught_up: BTreeSet<NodeId>,
    /// All nodes of the cluster that answer the leader, also those without a replica of the group.
    pub answering: BTreeSet<NodeId>,
    /// Whether no change of its membership is in progress.
    pub stable: bool,
    /// The new voters of a committed joint membership, if the group has one. The leader that began the change may be
    /// gone, so the present leader must complete it.
    pub unfinished: Option<BTreeSet<NodeId>>,
}

/// A change of a group or of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlacementStep {
    /// Adds a node to a group as a learner.
    AddLearner {
        /// The group.
        group: GroupId,
        /// The node.
        node: NodeId,
    },
    /// Changes the group's voters. A majority of the old and of the new ones has caught up.
    ChangeVoters {
        /// The group.
        group: GroupId,
        /// The voters from now on.
        voters: BTreeSet<NodeId>,
    },
    /// Removes a learner that is not needed.
    DropLearner {
        /// The group.
        group: GroupId,
        /// The node.
        node: NodeId,
    },
    /// Updates the meta group's record of a group's replicas.
    RecordReplicas {
        /// The group.
        group: GroupId,
        /// Its replicas.
        replicas: Vec<NodeId>,
    },
    /// Removes a node that has no replica left.
    Remove {
        /// The node.
        node: NodeId,
    },
}

/// The steps that are safe now.
#[must_use]
pub fn next_steps(meta: &MetaState, views: &[GroupView]) -> Vec<PlacementStep> {
    steps_for(meta, views, |view| replicas_of(view.voters.len()))
}

/// The steps that are safe now, if each group should have so many `replicas`.
fn steps_for(
    meta: &MetaState,
    views: &[GroupView],
    replicas: fn(&GroupView) -> usize,
) -> Vec<PlacementStep> {
    let active: BTreeSet<NodeId> = meta
        .nodes
        .iter()
        .filter(|(_, record)| record.phase != NodePhase::Leaving && record.role == NodeRole::Store)
        .map(|(node, _)| *node)
        .collect();
    let mut load: BTreeMap<NodeId, usize> = active.iter().map(|node| (*node, 0)).collect();
    let is_reported = |group: &GroupId| views.iter().any(|view| view.group == *group);
    let recorded = meta
        .replicas
        .iter()
        .filter(|(group, _)| !is_reported(group));
    let reported = views
        .iter()
        .flat_map(|view| view.voters.union(&view.learners));
    for node in reported.chain(recorded.flat_map(|(_, nodes)| nodes)) {
        if let Some(count) = load.get_mut(node) {
            *count = count.saturating_add(1);
        }
    }
    let mut steps: Vec<PlacementStep> = views
        .iter()
        .filter(|view| view.stable || view.unfinished.is_some())
        .filter_map(|view| step_of(meta, view, replicas(view), &active, &mut load))
        .collect();
    // A node is removed only if the leader of every group has reported. A group without a report may still have a
    // replica on it.
    if steps.is_empty() && meta.replicas.keys().all(is_reported) {
        steps.extend(removable_nodes(meta, views));
    }
    steps
}

fn step_of(
    meta: &MetaState,
    view: &GroupView,
    replicas: usize,
    active: &BTreeSet<NodeId>,
    load: &mut BTreeMap<NodeId, usize>,
) -> Option<PlacementStep> {
    let group = view.group;
    if let Some(voters) = view.unfinished.clone() {
        return Some(PlacementStep::ChangeVoters { group, voters });
    }
    let may_hold = |node: &&NodeId| match group {
        GroupId::Meta => region_of(meta, **node).is_some_and(|region| meta.phase(region).is_none()),
        GroupId::Records(_) => region_of(meta, **node)
            .is_some_and(|region| meta.voting_regions(group).contains(&region)),
        GroupId::Shard(region, _) => region_of(meta, **node) == Some(region),
    };
    let active = &active.iter().filter(may_hold).copied().collect();
    // Good voters may stay. Surplus ones are on nodes that leave or may not have this group.
    let good: BTreeSet<NodeId> = view.voters.intersection(active).copied().collect();
    let surplus: BTreeSet<NodeId> = view.voters.difference(active).copied().collect();
    let wanted = usable_voters(replicas.min(active.len()));
    if good.len() < wanted {
        let is_ready =
            |node: &NodeId| view.learners.contains(node) && view.caught_up.contains(node);
        let ready = best(meta, view, active, &|node| is_ready(node), load);
        if let Some(node) = ready {
            // One voter is replaced in a single joint change, to which the old quorum and the new one must agree.
            let mut voters = view.voters.clone();
            voters.insert(node);
            let silent = surplus.difference(&view.caught_up).next();
            if let Some(old) = silent.or_else(|| surplus.first()) {
                voters.remove(old);
            }
            return may_become(&voters, view)
                .then_some(PlacementStep::ChangeVoters { group, voters });
        }
        // If the chosen learner does not answer any more, another node is added.
        let comes = |node: &NodeId| active.contains(node) && view.answering.contains(node);
        if !view.learners.iter().any(comes) {
            let node = candidate(meta, view, active, load)?;
            return Some(PlacementStep::AddLearner { group, node });
        }
        return None;
    }
    let voters = odd(&good, wanted, view);
    if voters != view.voters {
        return may_become(&voters, view).then_some(PlacementStep::ChangeVoters { group, voters });
    }
    if let Some(&node) = view.learners.first() {
        return Some(PlacementStep::DropLearner { group, node });
    }
    record(meta, view)
}

/// The step that puts a group's voters on record, unless they are.
fn record(meta: &MetaState, view: &GroupView) -> Option<PlacementStep> {
    let group = view.group;
    let replicas: Vec<NodeId> = view.voters.iter().copied().collect();
    let recorded: BTreeSet<NodeId> = meta
        .replicas
        .get(&group)
        .into_iter()
        .flatten()
        .copied()
        .collect();
    (recorded != view.voters).then_some(PlacementStep::RecordReplicas { group, replicas })
}

/// Makes the number of voters odd if it is above `wanted`.
fn odd(good: &BTreeSet<NodeId>, wanted: usize, view: &GroupView) -> BTreeSet<NodeId> {
    let mut voters = good.clone();
    if voters.len() > wanted && voters.len().is_multiple_of(2) {
        let behind = voters.difference(&view.caught_up).next().copied();
        if let Some(node) = behind.or_else(|| voters.last().copied()) {
            voters.remove(&node);
        }
    }
    voters
}

/// Whether the group can change to these voters and has a quorum afterwards. The change needs a majority of the old
/// voters and of the new ones.
fn may_become(voters: &BTreeSet<NodeId>, view: &GroupView) -> bool {
    quorum_lives(&view.voters, view) && quorum_lives(voters, view)
}

/// Whether a majority of these voters has caught up.
fn quorum_lives(voters: &BTreeSet<NodeId>, view: &GroupView) -> bool {
    let live = voters.intersection(&view.caught_up).count();
    live.saturating_mul(2) > voters.len()
}

fn region_of(meta: &MetaState, node: NodeId) -> Option<RegionId> {
    meta.nodes.get(&node).map(|record| record.region)
}

/// The first voters of the meta group, chosen from the first nodes of each region. With one region, all of them are
/// voters. With more, up to [`REPLICAS`] nodes are, spread over the regions: the group then survives the loss of one of
/// three regions.
#[must_use]
pub fn first_meta_voters(regions: &[Vec<NodeId>]) -> Vec<NodeId> {
    if let [only] = regions {
        return only.clone();
    }
    let most = regions.iter().map(Vec::len).max().unwrap_or(0);
    let in_turns = (0..most).flat_map(|at| regions.iter().filter_map(move |nodes| nodes.get(at)));
    in_turns.copied().take(REPLICAS).collect()
}

/// The node that gets a new replica. It must answer.
fn candidate(
    meta: &MetaState,
    view: &GroupView,
    active: &BTreeSet<NodeId>,
    load: &mut BTreeMap<NodeId, usize>,
) -> Option<NodeId> {
    let node = best(
        meta,
        view,
        active,
        &|node| view.answering.contains(node),
        load,
    )?;
    if let Some(count) = load.get_mut(&node) {
        *count = count.saturating_add(1);
    }
    Some(node)
}

/// The best node for a new replica among those that `among` accepts. It prefers one that is not draining, then a
/// region and a zone without a voter of the group, then the node with the fewest replicas.
fn best(
    meta: &MetaState,
    view: &GroupView,
    active: &BTreeSet<NodeId>,
    among: &dyn Fn(&NodeId) -> bool,
    load: &BTreeMap<NodeId, usize>,
) -> Option<NodeId> {
    let zone = |node: &NodeId| {
        meta.nodes
            .get(node)
            .map(|record| record.address.zone.as_str())
    };
    let taken: BTreeSet<Option<&str>> = view.voters.intersection(active).map(zone).collect();
    let near: BTreeSet<Option<RegionId>> = view
        .voters
        .intersection(active)
        .map(|node| region_of(meta, *node))
        .collect();
    active
        .iter()
        .filter(|node| !view.voters.contains(node) && among(node))
        .min_by_key(|node| {
            (
                meta.nodes
                    .get(node)
                    .is_some_and(|it| it.phase.is_draining()),
                near.contains(&region_of(meta, **node)),
                taken.contains(&zone(node)),
                load.get(node).copied(),
                **node,
            )
        })
        .copied()
}

/// Leaving nodes without a replica, both by the reports and by the record.
fn removable_nodes(meta: &MetaState, views: &[GroupView]) -> Vec<PlacementStep> {
    meta.nodes
        .iter()
        .filter(|(_, record)| record.phase == NodePhase::Leaving)
        .map(|(node, _)| *node)
        .filter(|node| {
            !meta
                .replicas
                .values()
                .any(|replicas| replicas.contains(node))
                && !views
                    .iter()
                    .any(|view| view.voters.contains(node) || view.learners.contains(node))
        })
        .map(|node| PlacementStep::Remove { node })
        .collect()
}

#[cfg(test)]
mod tests;

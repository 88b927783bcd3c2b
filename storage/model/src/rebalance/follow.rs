//! The next safe step of a group towards its target: one move at a time.
//!
//! A move has four steps. The new node becomes a learner. Once it has caught up, it takes the vote of the old node,
//! which becomes a learner. The new voters are put on record, so the old node stops serving from its replica. Only then
//! is the old node dropped: until it has seen the record, its replica must not fall behind.
//!
//! A move is rolled back by a change of the target: a learner that is not in it is dropped.

use std::collections::BTreeSet;

use super::{GroupView, PlacementStep, REPLICAS, may_become, record};
use crate::id::{GroupId, NodeId};
use crate::meta::{GroupTarget, MetaState, NodePhase, NodeRecord, NodeRole};

/// Whether a group may follow this target: all its nodes may have the group and stay in the cluster, and it gives up
/// no replica that the group should have. A target that is not usable is outdated, and the planner will replace it.
#[must_use]
pub fn is_usable(meta: &MetaState, group: GroupId, target: &GroupTarget) -> bool {
    let may_hold = |node: &NodeRecord| {
        let is_near = match group {
            GroupId::Meta => meta.phase(node.region).is_none(),
            GroupId::Records(_) => meta.voting_regions(group).contains(&node.region),
            GroupId::Shard(region, _) => node.region == region,
        };
        is_near && node.role == NodeRole::Store && node.phase != NodePhase::Leaving
    };
    let present = meta.replicas.get(&group).map_or(0, Vec::len);
    let holders = meta.nodes.values().filter(|node| may_hold(node));
    let mut voters = target.voters.iter().map(|node| meta.nodes.get(node));
    target.voters.len() >= holders.take(REPLICAS.min(present)).count()
        && voters.all(|node| node.is_some_and(may_hold))
}

/// The step that is safe now. `None` if the group is at its target, or has to wait.
#[must_use]
pub fn step_towards(
    meta: &MetaState,
    view: &GroupView,
    target: &GroupTarget,
) -> Option<PlacementStep> {
    let group = view.group;
    if !view.stable {
        let voters = view.unfinished.clone()?;
        return Some(PlacementStep::ChangeVoters { group, voters });
    }
    let wanted: BTreeSet<NodeId> = target.voters.iter().copied().collect();
    if let Some(voters) = next_voters(meta, view, &wanted).filter(|voters| may_become(voters, view))
    {
        return Some(PlacementStep::ChangeVoters { group, voters });
    }
    if let Some(step) = record(meta, view) {
        return Some(step);
    }
    if let Some(&node) = view.learners.difference(&wanted).next() {
        return Some(PlacementStep::DropLearner { group, node });
    }
    let missing = wanted.difference(&view.voters);
    let missing: Vec<NodeId> = missing
        .filter(|node| view.answering.contains(node))
        .copied()
        .collect();
    let is_copying = missing.iter().any(|node| view.learners.contains(node));
    let node = *missing.first().filter(|_| !is_copying)?;
    Some(PlacementStep::AddLearner { group, node })
}

/// The voters after the next change: with one wanted node more that has caught up, or one unwanted node less, or both.
fn next_voters(
    meta: &MetaState,
    view: &GroupView,
    wanted: &BTreeSet<NodeId>,
) -> Option<BTreeSet<NodeId>> {
    let mut voters = view.voters.clone();
    let is_ready = |node: &&NodeId| view.learners.contains(node) && view.caught_up.contains(node);
    let ready = wanted.difference(&view.voters).filter(is_ready);
    // A group that spans regions grows in one change. Voter by voter, one region would have the majority for a while.
    let grows =
        view.group.region().is_none() && wanted.len() > REPLICAS && voters.len() < wanted.len();
    voters.extend(ready.take(if grows { usize::MAX } else { 1 }));
    // One of the present voters must stay, to lead during the change.
    if voters.len() > wanted.len() && view.voters.len() > 1 {
        let unwanted = view.voters.difference(wanted);
        // The votes of a region that leaves go first, or it would have half of them for a while.
        let stays = |node: &NodeId| {
            meta.nodes
                .get(node)
                .is_some_and(|it| meta.is_settled(it.region))
        };
        let old = unwanted.min_by_key(|node| (view.caught_up.contains(node), stays(node)))?;
        voters.remove(old);
    }
    (voters != view.voters).then_some(voters)
}

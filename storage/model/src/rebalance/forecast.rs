//! Simulates the planner's steps to their end on a copy of the state.
//!
//! It tells whether a node can leave before it is asked to. It assumes that the nodes which answer now continue to
//! answer. The result is no promise: the planner checks again before each step.

use std::collections::BTreeSet;

use super::{GroupView, PlacementStep, REPLICAS, steps_for};
use crate::id::{GroupId, NodeId};
use crate::meta::{MetaState, NodePhase};

/// More rounds than any removal takes. Replacing one voter takes four.
const MAX_ROUNDS: usize = 64;

/// The groups that would keep the node as a voter if it were asked to leave while only these nodes answer, because they
/// would have no quorum without it. Empty if the node can leave.
#[must_use]
pub fn groups_needing(
    meta: &MetaState,
    node: NodeId,
    answering: &BTreeSet<NodeId>,
) -> Vec<GroupId> {
    let mut meta = meta.clone();
    if let Some(record) = meta.nodes.get_mut(&node) {
        record.phase = NodePhase::Leaving;
    }
    let view = |(group, replicas): (&GroupId, &Vec<NodeId>)| {
        let voters: BTreeSet<NodeId> = replicas.iter().copied().collect();
        GroupView {
            group: *group,
            learners: BTreeSet::new(),
            caught_up: voters.intersection(answering).copied().collect(),
            answering: answering.clone(),
            stable: true,
            unfinished: None,
            voters,
        }
    };
    let of_node = meta
        .replicas
        .iter()
        .filter(|(_, nodes)| nodes.contains(&node));
    let mut views: Vec<GroupView> = of_node.map(view).collect();
    simulate(&mut meta, &mut views);
    let kept = views.iter().filter(|view| view.voters.contains(&node));
    kept.map(|view| view.group).collect()
}

/// Carries out the planner's steps until there is none. Voters above [`REPLICAS`] do not keep a node for good: the
/// planner gives them up once the node that could take them is lost.
pub(super) fn simulate(meta: &mut MetaState, views: &mut [GroupView]) {
    for _ in 0..MAX_ROUNDS {
        let steps = steps_for(meta, views, |_| REPLICAS);
        if steps.is_empty() {
            return;
        }
        for step in steps {
            carry_out(meta, views, step);
        }
    }
}

/// Applies a step to the simulated state. A new learner that answers has caught up at once.
fn carry_out(meta: &mut MetaState, views: &mut [GroupView], step: PlacementStep) {
    match step {
        PlacementStep::AddLearner { group, node } => change(views, group, |view| {
            view.learners.insert(node);
            if view.answering.contains(&node) {
                view.caught_up.insert(node);
            }
        }),
        PlacementStep::ChangeVoters { group, voters } => change(views, group, |view| {
            view.learners.retain(|node| !voters.contains(node));
            view.voters = voters;
        }),
        PlacementStep::DropLearner { group, node } => change(views, group, |view| {
            view.learners.remove(&node);
        }),
        PlacementStep::RecordReplicas { group, replicas } => {
            meta.replicas.insert(group, replicas);
        }
        PlacementStep::Remove { node } => {
            meta.nodes.remove(&node);
            meta.removed.insert(node);
        }
    }
}

fn change(views: &mut [GroupView], group: GroupId, change: impl FnOnce(&mut GroupView)) {
    if let Some(view) = views.iter_mut().find(|view| view.group == group) {
        change(view);
    }
}

//! What each group needs for itself: the right number of voters, on nodes that stay, in different zones.

use std::cmp::Reverse;

use super::NodeState;
use super::layout::{Layout, Move};
use crate::rebalance::{REPLICAS, usable_voters};

/// Gives every group `replicas` voters, or as many as the nodes allow, and replaces those that must go.
pub(super) fn repair(layout: &mut Layout, replicas: usize) {
    let states = layout.nodes.iter().map(|node| node.state);
    let remaining = states.filter(|state| *state != NodeState::Leaving).count();
    // If all nodes leave, there is no place to go to.
    if remaining == 0 {
        return;
    }
    for group in 0..layout.groups.len() {
        let wanted = wanted_voters(layout, group, replicas.min(remaining));
        let voters = &layout.groups[group].voters;
        let fits =
            voters.len() == wanted && voters.iter().all(|node| may_stay(layout, group, *node));
        if fits || layout.groups[group].is_pinned {
            continue;
        }
        let (before, mut after) = (voters.clone(), choose_voters(layout, group, wanted));
        // Too few nodes can take a replica now.
        if usable_voters(after.len()) < after.len() {
            after = choose_voters(layout, group, usable_voters(after.len()));
        }
        for &node in before.iter().filter(|node| !after.contains(node)) {
            layout.remove_voter(group, node);
        }
        for &node in after.iter().filter(|node| !before.contains(node)) {
            layout.add_voter(group, node);
        }
    }
}

/// The number of voters that a group should have now, at most `most`. Above [`REPLICAS`], a group waits for a silent
/// node, which may be about to start, but not for a lost one that has no replica of it.
fn wanted_voters(layout: &Layout, group: usize, most: usize) -> usize {
    if most <= REPLICAS {
        return most;
    }
    let counts = |node: &usize| match layout.nodes[*node].state {
        NodeState::Leaving => false,
        NodeState::Lost => layout.holds(*node, group),
        NodeState::Open | NodeState::Full | NodeState::Silent | NodeState::Draining => true,
    };
    let nodes = (0..layout.nodes.len()).filter(counts).count();
    usable_voters(nodes.clamp(REPLICAS, most))
}

fn may_stay(layout: &Layout, group: usize, node: usize) -> bool {
    match layout.nodes[node].state {
        NodeState::Open => true,
        NodeState::Full | NodeState::Silent => layout.holds(node, group),
        NodeState::Draining => layout.holds(node, group) && !layout.groups[group].has_quorum,
        NodeState::Lost | NodeState::Leaving => false,
    }
}

fn choose_voters(layout: &Layout, group: usize, wanted: usize) -> Vec<usize> {
    let entry = &layout.groups[group];
    let mut voters = entry.voters.clone();
    voters.retain(|node| may_stay(layout, group, *node));
    while voters.len() > wanted {
        let spare = most_dispensable(layout, group, &voters);
        voters.retain(|node| Some(*node) != spare);
    }
    while voters.len() < wanted {
        let next = best_taker(layout, group, &voters);
        let Some(node) = next.or_else(|| best_holder(layout, group, &voters)) else {
            break;
        };
        voters.push(node);
    }
    // A voter that answers is not given up if the others have no majority without it.
    for &node in &entry.voters {
        let is_needed = layout.answering(&voters) * 2 <= voters.len() && voters.len() < REPLICAS;
        let can_help = layout.nodes[node].answers() && layout.holds(node, group);
        if is_needed && can_help && !voters.contains(&node) {
            voters.push(node);
        }
    }
    voters
}

/// The voter that a group with too many gives up.
fn most_dispensable(layout: &Layout, group: usize, voters: &[usize]) -> Option<usize> {
    voters.iter().copied().max_by_key(|&at| {
        let node = &layout.nodes[at];
        (
            !node.answers(),
            layout.in_zone(voters, node.zone),
            !layout.holds(at, group),
            node.replicas(),
            layout.groups[group].leader != Some(at),
            at,
        )
    })
}

/// The open node that is the best addition to these voters.
fn best_taker(layout: &Layout, group: usize, voters: &[usize]) -> Option<usize> {
    let mut best: Option<(usize, bool, usize, usize)> = None;
    for open in &layout.open_by_zone {
        let crowd = layout.in_zone(voters, layout.nodes[open[0]].zone);
        if best.is_some_and(|(least, ..)| least < crowd) {
            continue;
        }
        for &node in open {
            let needs_copy = !layout.holds(node, group);
            let rank = (crowd, needs_copy, layout.nodes[node].replicas(), node);
            if best.is_none_or(|best| rank < best)
                && !voters.contains(&node)
                && layout.can_take(node, group)
            {
                best = Some(rank);
            }
        }
    }
    best.map(|(.., node)| node)
}

/// The node that keeps its replica because no open node can take it.
fn best_holder(layout: &Layout, group: usize, voters: &[usize]) -> Option<usize> {
    let entry = &layout.groups[group];
    let others = entry.holders.iter().filter(|node| !voters.contains(node));
    others.copied().min_by_key(|&at| {
        let node = &layout.nodes[at];
        (
            node.state == NodeState::Leaving,
            !node.answers(),
            !entry.voters.contains(&at),
            layout.in_zone(voters, node.zone),
            at,
        )
    })
}

/// Moves replicas out of zones that have at least two more of their group than another zone.
pub(super) fn spread_over_zones(layout: &mut Layout) {
    if layout.open_by_zone.len() < 2 {
        return;
    }
    for group in 0..layout.groups.len() {
        while let Some(step) = spreading_move(layout, group) {
            layout.move_replica(step);
        }
    }
}

fn spreading_move(layout: &Layout, group: usize) -> Option<Move> {
    let entry = &layout.groups[group];
    let crowd = |node: usize| layout.in_zone(&entry.voters, layout.nodes[node].zone);
    let open = entry.voters.iter().copied();
    let from = open
        .filter(|&node| layout.nodes[node].is_open() && crowd(node) > 1)
        .max_by_key(|&node| {
            let replicas = layout.nodes[node].replicas();
            let follows = entry.leader != Some(node);
            let is_coming = !layout.holds(node, group);
            (crowd(node), is_coming, replicas, follows, Reverse(node))
        })?;
    let is_emptier = |node: usize| crowd(node) + 2 <= crowd(from);
    if !entry.has_quorum
        || entry.is_pinned
        || !layout.open_by_zone.iter().any(|open| is_emptier(open[0]))
    {
        return None;
    }
    let to = best_taker(layout, group, &entry.voters).filter(|to| is_emptier(*to))?;
    Some(Move { group, from, to })
}

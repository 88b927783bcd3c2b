//! Gives every group a leader that can lead. `even.rs` makes the leaderships even afterwards.
//!
//! No replica moves for the sake of a leadership. If each of a group's `k` voters led a `k`-th of it, nodes with even
//! replicas would have even leaderships. A flow in fractions between whole bounds has a counterpart in whole numbers,
//! and the chains of `even.rs` find it. Only nodes that are not open, or groups of different sizes, can prevent that.

use super::NodeState;
use super::layout::Layout;

/// Keeps the leaders that may stay, and gives each other group to its fittest voter with the fewest leaderships.
pub(super) fn appoint(layout: &mut Layout) {
    let Layout { nodes, groups, .. } = layout;
    for node in nodes.iter_mut() {
        node.leads.clear();
    }
    let mut vacant = Vec::new();
    for (at, group) in groups.iter().enumerate() {
        let may_stay = |leader: &usize| {
            let state = nodes[*leader].state;
            let is_fitter = |voter: &usize| unfitness(nodes[*voter].state) < unfitness(state);
            let keeps = matches!(state, NodeState::Open | NodeState::Full | NodeState::Silent);
            group.voters.contains(leader)
                && (keeps || group.is_pinned || !group.voters.iter().any(is_fitter))
        };
        match group.leader.filter(may_stay) {
            Some(leader) => nodes[leader].leads.push(at),
            None => vacant.push(at),
        }
    }
    for at in vacant {
        let group = &mut groups[at];
        group.leader = group.voters.iter().copied().min_by_key(|&voter| {
            let node = &nodes[voter];
            let is_coming = !group.holders.contains(&voter);
            (unfitness(node.state), node.leads.len(), is_coming, voter)
        });
        if let Some(leader) = group.leader {
            nodes[leader].leads.push(at);
        }
    }
}

/// A voter gets a leadership only if no other one has a lower number. One that does not answer cannot lead.
const fn unfitness(state: NodeState) -> u8 {
    match state {
        NodeState::Open => 0,
        NodeState::Full => 1,
        NodeState::Draining => 2,
        NodeState::Leaving => 3,
        NodeState::Silent => 4,
        NodeState::Lost => 5,
    }
}

//! Which voter of a group should lead it.
//!
//! Every node computes the same order, because it follows from the group's number and voters alone. So two nodes never
//! transfer a leadership back and forth. The order spreads the leaderships evenly over the nodes, also when one of them
//! cannot lead.

use crate::id::{GroupId, NodeId, ShardId};

/// The voters of a group in the order in which they should lead it: the preferred leader first.
#[must_use]
pub fn leader_order(group: GroupId, voters: &[NodeId]) -> Vec<NodeId> {
    let mut order = voters.to_vec();
    order.sort_unstable();
    let number = match group {
        GroupId::Meta => 0,
        GroupId::Records(number) => usize::from(number),
        // Not 0 like the meta group, so that another node leads the directory.
        GroupId::Shard(_, ShardId::DIRECTORY) => 1,
        GroupId::Shard(_, shard) => usize::from(shard.0),
    };
    let others = order.len().saturating_sub(1);
    if others == 0 {
        return order;
    }
    // How many times the groups before this one went around all voters.
    let round = number.checked_div(order.len()).unwrap_or(0);
    order.rotate_left(number.checked_rem(voters.len()).unwrap_or(0));
    // If the preferred node cannot lead, its groups go to different nodes.
    if let Some(rest) = order.get_mut(1..) {
        rest.rotate_left(round.checked_rem(others).unwrap_or(0));
    }
    order
}

/// The voter that should lead a group. `None` if there is no voter.
#[must_use]
pub fn preferred_leader(group: GroupId, voters: &[NodeId]) -> Option<NodeId> {
    leader_order(group, voters).first().copied()
}

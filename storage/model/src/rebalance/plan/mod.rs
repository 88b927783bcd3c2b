//! The planner: decides which nodes should have the replicas of each group, and which should lead it. It is a pure
//! function over all groups of a region.
//!
//! It starts from the present targets, and changes one only for a reason. The reasons are, by priority:
//!
//! 1. A group has the right number of voters, on nodes that stay (`copies.rs`).
//! 2. Its voters are spread over the zones (`copies.rs`).
//! 3. The nodes have equally many replicas, as far as the zones allow (`even.rs`).
//! 4. The nodes lead equally many groups (`leaders.rs`, `even.rs`).
//! 5. No node has much more measured load than the others (`load.rs`).
//!
//! The targets tell whether there is a reason; the actual replicas tell which change is the cheapest. So a plan stays
//! the same while it is carried out.

#![expect(
    clippy::indexing_slicing,
    clippy::arithmetic_side_effects,
    reason = "indices are positions in the layout's own lists, and sums of measured values saturate or have 128 bits"
)]

mod copies;
mod even;
mod layout;
mod leaders;
mod load;

use self::layout::Layout;
use crate::id::{GroupId, NodeId};
use crate::meta::GroupTarget;

/// Most rounds over the replicas in one call. A round can free disk space that an earlier decision lacked, so rounds
/// repeat until one changes nothing. That is usually the second.
const MAX_ROUNDS: usize = 8;

/// What the planner may do with a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeState {
    /// It answers, and takes replicas and leaderships.
    Open,
    /// It answers, but its disk is short of space. It keeps what it has, and takes nothing more.
    Full,
    /// It does not answer, but may return soon. It keeps what it has, and takes nothing more.
    Silent,
    /// It should lead nothing. Its replicas move where other nodes can take them, and stay otherwise.
    Draining,
    /// It has not answered for a long time. Its replicas are replaced where other nodes can take them, and stay
    /// otherwise.
    Lost,
    /// It leaves the cluster. Its replicas move, or are given up if too few nodes remain for them.
    Leaving,
}

/// A node that stores sessions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanNode {
    /// Its id.
    pub id: NodeId,
    /// Its failure domain. Nodes with the same text, also the empty one, are in one zone.
    pub zone: String,
    /// What the planner may do with it.
    pub state: NodeState,
    /// Free bytes of its disk above the reserve; `None` if they are not known.
    pub free_bytes: Option<u64>,
}

/// What a group costs, as measured. Zero while unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupLoad {
    /// Reads and writes in a second.
    pub requests: u64,
    /// Size of one replica on a disk, in bytes.
    pub bytes: u64,
    /// Processor time that one replica takes to apply the group's entries, in microseconds for each second.
    pub cpu_micros: u64,
}

/// A group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanGroup {
    /// Its id.
    pub id: GroupId,
    /// Its replicas, as on record. During a move, they include the old and the new voter.
    pub replicas: Vec<NodeId>,
    /// Its present target.
    pub target: Option<GroupTarget>,
    /// What it costs.
    pub load: GroupLoad,
    /// Whether it is the parent or the child of a split that is under way. It then keeps its target, unless that has a
    /// node that is lost or leaves.
    pub is_splitting: bool,
}

/// What a plan makes even.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Balance {
    /// The numbers of replicas and of leaderships on the nodes.
    Counts,
    /// Those numbers, and then the measured load.
    CountsAndLoad,
}

/// The targets that should change, so that each group has `replicas` voters if there are enough nodes.
///
/// A group without a target counts as having its replicas and their preferred leader as one. A target that names a
/// node outside `nodes` is replaced.
#[must_use]
pub fn plan(
    nodes: &[PlanNode],
    groups: &[PlanGroup],
    replicas: usize,
    balance: Balance,
) -> Vec<(GroupId, GroupTarget)> {
    let mut layout = Layout::new(nodes, groups);
    even_counts(&mut layout, replicas);
    if balance == Balance::CountsAndLoad && layout.is_at_rest() && load::swap(&mut layout) {
        even_counts(&mut layout, replicas);
    }
    layout.changed_targets(groups)
}

fn even_counts(layout: &mut Layout, replicas: usize) {
    for _ in 0..MAX_ROUNDS {
        let before = layout.edits;
        copies::repair(layout, replicas);
        even::cancel_moves(layout);
        // A silent node may return or be lost. Either changes what is even, and its groups have no voter to spare.
        if !layout.has_silent_voter() {
            copies::spread_over_zones(layout);
            even::replicas(layout);
        }
        if layout.edits == before {
            break;
        }
        // Only after another change, because a swap for load looks like a detour.
        even::skip_detours(layout);
    }
    leaders::appoint(layout);
    even::leaderships(layout);
}

#[cfg(test)]
mod tests;

//! The planner: decides which nodes should have the replicas of each group, and which should lead it. It is a pure
//! function over all groups of a region.

use crate::id::{GroupId, NodeId};
use crate::meta::GroupTarget;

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
}

/// What a plan makes even.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Balance {
    /// The numbers of replicas and of leaderships on the nodes.
    Counts,
    /// Those numbers, and then the measured load.
    CountsAndLoad,
}

/// The targets that should change.
#[must_use]
pub fn plan(
    _nodes: &[PlanNode],
    _groups: &[PlanGroup],
    _balance: Balance,
) -> Vec<(GroupId, GroupTarget)> {
    Vec::new()
}

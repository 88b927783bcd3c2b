//! How many nodes one resource needs.
//!
//! More nodes relieve only the part of a resource that moves with replicas and requests. A cache fills its budget on
//! each node, and other files on a disk stay where they are. So only the rest is divided among the nodes.

use super::{Edges, Policy, WHOLE};

/// A step up needs a load above this many hundredths of the target.
const UPPER_PERCENT: u64 = 110;
/// A step down must leave the load at or below this many hundredths of the target. The gap to [`UPPER_PERCENT`] keeps
/// noise from undoing a step.
const LOWER_PERCENT: u64 = 85;

/// What can run short.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    /// Processor time.
    Cpu,
    /// Memory.
    Memory,
    /// Disk space.
    Disk,
    /// The requests that an edge can serve.
    Requests,
}

/// A node's use of one resource, in thousandths of what it may use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Share {
    /// All that is in use.
    pub used: u32,
    /// The part of `used` that more nodes would not relieve.
    pub fixed: u32,
}

/// What one node uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Thousandths of its processors.
    pub cpu: u32,
    /// Its memory. Caches are fixed.
    pub memory: Share,
    /// The file system with its data. Files of other programs are fixed.
    pub disk: Share,
}

/// One resource of all nodes together.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demand {
    pub(super) resource: Resource,
    /// The sum of what can be divided among nodes.
    movable: u64,
    /// What stays on the average node.
    fixed: u64,
    target: u64,
    /// How much of `movable` one node should have. Never zero.
    room: u64,
}

impl Demand {
    pub(super) fn of_nodes(policy: &Policy, usage: &[Usage]) -> Vec<Self> {
        let of = |resource, target: u32, share: fn(&Usage) -> Share| {
            let shares = || usage.iter().map(share);
            let movable = shares().map(|it| u64::from(it.used.saturating_sub(it.fixed)));
            let fixed: u64 = shares().map(|it| u64::from(it.fixed.min(it.used))).sum();
            let fixed = fixed.checked_div(usage.len() as u64).unwrap_or(0);
            let target = u64::from(target);
            // If the fixed part alone is near the target, no number of nodes reaches it. A quarter of the rest is used.
            let least_room = u64::from(WHOLE).saturating_sub(fixed).min(target) / 4;
            Self {
                resource,
                movable: movable.sum(),
                fixed,
                target,
                room: target.saturating_sub(fixed).max(least_room).max(1),
            }
        };
        let cpu = |usage: &Usage| Share {
            used: usage.cpu,
            fixed: 0,
        };
        // Of equal demands the last one is named.
        vec![
            of(Resource::Disk, policy.disk, |usage| usage.disk),
            of(Resource::Memory, policy.memory, |usage| usage.memory),
            of(Resource::Cpu, policy.cpu, cpu),
        ]
    }

    pub(super) fn of_edges(policy: &Policy, edges: &Edges) -> Self {
        let target = u64::from(policy.edge_requests);
        Self {
            resource: Resource::Requests,
            movable: edges.requests,
            fixed: 0,
            target,
            room: target.max(1),
        }
    }

    /// The least number of nodes that holds the target.
    pub(super) fn need(&self) -> u32 {
        u32::try_from(self.movable.div_ceil(self.room)).unwrap_or(u32::MAX)
    }

    /// [`Self::need`] in hundredths of a node.
    pub(super) const fn pressure(&self) -> u64 {
        self.movable.saturating_mul(100).div_ceil(self.room)
    }

    pub(super) fn is_above(&self, nodes: u32) -> bool {
        self.pressure() > UPPER_PERCENT.saturating_mul(nodes.into())
    }

    pub(super) fn is_well_below(&self, nodes: u32) -> bool {
        self.pressure() <= LOWER_PERCENT.saturating_mul(nodes.into())
    }

    /// The average of this many nodes beside the target, in words.
    pub(super) fn describe(&self, nodes: u32) -> String {
        let each = self.movable.checked_div(nodes.into()).unwrap_or(0);
        let (used, target) = (each.saturating_add(self.fixed), self.target);
        let name = match self.resource {
            Resource::Cpu => "cpu",
            Resource::Memory => "memory",
            Resource::Disk => "disk",
            Resource::Requests => {
                return format!("an edge has {used} requests a second (target {target})");
            }
        };
        let (used, target, fixed) = (used / 10, target / 10, self.fixed / 10);
        if fixed == 0 {
            return format!("{name} is at {used}% (target {target}%)");
        }
        format!("{name} is at {used}% (target {target}%; {fixed}% does not fall with more nodes)")
    }
}

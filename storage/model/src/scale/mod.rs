//! The autoscaler's rules: from a region's measured load to its number of nodes and of edges, with the reason.
//!
//! | rule | nodes |
//! |---|---|
//! | up | when a resource is a tenth above its target: to what the load needs, at most twice as many |
//! | down | by one, when all resources would have stayed 15 % below their targets for a whole pause |
//! | least | `min_nodes`, and one for each voter of a group |
//! | most | `max_nodes`, and one for each shard that the region can have |
//! | shards | double until each wanted node has one to lead |
//! | never | during a fault and for a window after it; within a pause after a change |
//!
//! Edges follow the same rules, with requests as their only resource. Time is an argument. Nothing here measures a node
//! or starts one.

mod demand;
mod pace;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use demand::{Resource, Share, Usage};
pub use pace::Pace;

use crate::placement::MAX_SHARDS;
use demand::Demand;

/// All of a resource. Shares and targets are thousandths.
pub const WHOLE: u32 = 1000;

/// What the operator has set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// Least number of nodes that store sessions.
    pub min_nodes: u32,
    /// Largest number of nodes that store sessions.
    pub max_nodes: u32,
    /// The average node's share of its processors, in thousandths.
    pub cpu: u32,
    /// The average node's share of its memory, in thousandths.
    pub memory: u32,
    /// The average node's share of its disk, in thousandths.
    pub disk: u32,
    /// The time over which load is averaged.
    pub window: Duration,
    /// The least time between two steps.
    pub pause: Duration,
    /// Least number of edges.
    pub min_edges: u32,
    /// Largest number of edges.
    pub max_edges: u32,
    /// Requests a second for one edge.
    pub edge_requests: u32,
}

/// The nodes of a region that store sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Nodes {
    /// How many are in service.
    pub count: u32,
    /// What they use. Without a fault, there is one entry for each.
    pub usage: Vec<Usage>,
    /// Voters of each group.
    pub voters: u32,
    /// Shards of the region.
    pub shards: u32,
    /// Whether the autoscaler may ask for more shards: see [`shards_for`].
    pub may_split: bool,
    /// What forbids a step now, in plain words.
    pub fault: Option<String>,
}

/// The edges of a region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Edges {
    /// How many are in service.
    pub count: u32,
    /// Requests a second, of all of them together.
    pub requests: u64,
    /// What forbids a step now, in plain words.
    pub fault: Option<String>,
}

/// How many nodes or edges there should be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// How many there are.
    pub present: u32,
    /// How many there should be.
    pub wanted: u32,
    /// The kind of reason. Unlike `reason`, it does not change with each measurement.
    pub cause: Cause,
    /// The reason in plain words, with its figures.
    pub reason: String,
}

/// The rule that made a [`Decision`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The number fits the load.
    Fits,
    /// This resource is above its target.
    Above(Resource),
    /// One less can carry the load.
    Below,
    /// The least number.
    Least,
    /// The largest number.
    Most,
    /// A step is due, but has to wait.
    Pause,
    /// A fault.
    Fault,
}

/// Decides on the nodes that store sessions. `now` is the time since any fixed moment, the same for each call with this
/// `pace`.
#[must_use]
pub fn decide_nodes(policy: &Policy, nodes: &Nodes, pace: &mut Pace, now: Duration) -> Decision {
    let least = if nodes.voters > policy.min_nodes {
        Bound::new(nodes.voters, "each voter of a group needs a node")
    } else {
        Bound::new(policy.min_nodes, "scale.min_nodes")
    };
    let ceiling = Bound::new(policy.max_nodes.max(least.count), "scale.max_nodes");
    let shards = if nodes.may_split {
        Bound::new(MAX_SHARDS.into(), "a region has no more shards to lead")
    } else {
        Bound::new(
            nodes.shards,
            "more nodes would have no shard to lead, and automatic splits are off or need `pspd cluster upgrade`",
        )
    };
    let most = if shards.count < ceiling.count {
        shards
    } else {
        ceiling
    };
    let case = Case {
        present: nodes.count,
        demands: Demand::of_nodes(policy, &nodes.usage),
        least,
        most,
        ceiling,
        fault: nodes.fault.as_deref(),
    };
    case.decide(policy, pace, now)
}

/// The number of shards that a region should ask for after this decision on its nodes, if that is more than it has. It
/// doubles the number with which the region was `founded`, so that all shards are equally wide.
///
/// Shards are never merged, so only nodes that are needed count: for the average's sake, or for an overloaded node's.
/// Without `has_provider`, the wanted ones may never come, and only the present ones count.
#[must_use]
pub fn shards_for(
    policy: &Policy,
    decision: &Decision,
    nodes: &Nodes,
    founded: u16,
    has_provider: bool,
) -> Option<u16> {
    // Nodes with nothing to lead keep the average low, however busy the leaders are.
    let is_overloaded = |usage: &Usage| usage.cpu > policy.cpu.saturating_add(policy.cpu / 10);
    let has_overloaded = nodes.usage.iter().any(is_overloaded);
    let is_needed = match decision.cause {
        Cause::Above(_) => true,
        Cause::Most => decision.wanted == decision.present,
        Cause::Least if decision.wanted > decision.present => has_provider,
        Cause::Least | Cause::Fits | Cause::Below => has_overloaded,
        Cause::Pause | Cause::Fault => false,
    };
    let leaders = if has_provider {
        decision.wanted
    } else {
        decision.present
    };
    if !is_needed || !nodes.may_split || leaders <= nodes.shards {
        return None;
    }
    let mut shards = founded.max(1);
    while u32::from(shards) < leaders && shards < MAX_SHARDS {
        shards = shards.saturating_mul(2).min(MAX_SHARDS);
    }
    (u32::from(shards) > nodes.shards).then_some(shards)
}

/// Decides on the edges, as [`decide_nodes`] does. They need a `pace` of their own.
#[must_use]
pub fn decide_edges(policy: &Policy, edges: &Edges, pace: &mut Pace, now: Duration) -> Decision {
    let most = Bound::new(policy.max_edges.max(policy.min_edges), "scale.max_edges");
    let case = Case {
        present: edges.count,
        demands: vec![Demand::of_edges(policy, edges)],
        least: Bound::new(policy.min_edges, "scale.min_edges"),
        most,
        ceiling: most,
        fault: edges.fault.as_deref(),
    };
    case.decide(policy, pace, now)
}

/// A least or largest number, and where it comes from.
#[derive(Clone, Copy)]
struct Bound {
    count: u32,
    source: &'static str,
}

impl Bound {
    const fn new(count: u32, source: &'static str) -> Self {
        Self { count, source }
    }
}

/// What nodes and edges have in common.
struct Case<'a> {
    present: u32,
    demands: Vec<Demand>,
    least: Bound,
    /// No step goes above it.
    most: Bound,
    /// Above it, steps go down whatever the load is.
    ceiling: Bound,
    fault: Option<&'a str>,
}

impl Case<'_> {
    fn decide(&self, policy: &Policy, pace: &mut Pace, now: Duration) -> Decision {
        if let Some(fault) = self.fault {
            pace.note_fault(now);
            return self.keep(Cause::Fault, format!("no step while {fault}"));
        }
        let step = self.step();
        let wait = pace.wait(policy, &step, now);
        if wait.is_zero() {
            return step;
        }
        let (reason, wanted) = (step.reason, step.wanted);
        let seconds = wait.as_millis().div_ceil(1000);
        let reason = format!("{reason}; the step to {wanted} waits for {seconds}s");
        self.keep(Cause::Pause, reason)
    }

    /// The decision, if time did not matter.
    fn step(&self) -> Decision {
        let (present, fewer) = (self.present, self.present.saturating_sub(1));
        let limit =
            |word, bound: Bound| format!("{} is the {word} ({})", bound.count, bound.source);
        let above = self.demands.iter().filter(|it| it.is_above(present));
        let above = above.max_by_key(|it| it.need());
        let need = above.map_or(present, Demand::need);
        let wanted = need.min(present.saturating_mul(2)).min(self.most.count);
        if present < self.least.count && wanted <= self.least.count {
            return self.go(self.least.count, Cause::Least, limit("least", self.least));
        }
        let is_disk = |demand: &&Demand| demand.resource == Resource::Disk;
        // A processor above its target makes requests slow, but a full disk refuses them.
        let data_fits = !(self.demands.iter().filter(is_disk)).any(|it| it.is_above(fewer));
        if present > self.ceiling.count && data_fits {
            return self.go(fewer, Cause::Most, limit("most", self.ceiling));
        }
        if let Some(demand) = above {
            let load = demand.describe(present);
            if wanted > present {
                return self.go(wanted, Cause::Above(demand.resource), load);
            }
            let reason = format!("{load}, but {}", limit("most", self.most));
            return self.keep(Cause::Most, reason);
        }
        let busiest = self.demands.iter().max_by_key(|it| it.pressure());
        let load = busiest.map(|it| it.describe(present)).unwrap_or_default();
        if !self.demands.iter().all(|it| it.is_well_below(fewer)) {
            return self.keep(Cause::Fits, load);
        }
        if present <= self.least.count {
            let reason = format!("{load}, and {}", limit("least", self.least));
            return self.keep(Cause::Least, reason);
        }
        let reason = format!("{load}, so {fewer} can carry the load");
        self.go(fewer, Cause::Below, reason)
    }

    const fn keep(&self, cause: Cause, reason: String) -> Decision {
        self.go(self.present, cause, reason)
    }

    const fn go(&self, wanted: u32, cause: Cause, reason: String) -> Decision {
        Decision {
            present: self.present,
            wanted,
            cause,
            reason,
        }
    }
}

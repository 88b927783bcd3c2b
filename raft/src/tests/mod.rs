//! The crate's own tests of groups: openraft's suite on our stores, and clusters on simulated machines.

mod clocks;
mod commits;
mod conformance;
mod creation;
mod damage;
mod deletions;
mod disks;
mod groups;
mod hashes;
mod leases;
mod messages;
mod outage_splits;
mod pipeline;
mod rebuild;
mod recovery;
mod relays;
mod replicas;
mod snapshots;
mod space;
mod splits;
mod upgrade;

use model::id::NodeId;

/// The two other nodes of a cluster of three.
fn others(node: NodeId) -> [NodeId; 2] {
    let others: Vec<_> = (1..=3).map(NodeId).filter(|other| *other != node).collect();
    others.try_into().expect("of three nodes two are others")
}

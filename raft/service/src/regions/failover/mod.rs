//! The loss of a region, the takeover of its sessions, and its return (`model::meta::RegionState`,
//! `model::shard::FailoverStep`).
//!
//! | file | what |
//! |---|---|
//! | `failure_detector.rs` | watches the state of all regions, and declares a region lost whose lease is not renewed |
//! | `takeover.rs` | turns the copies of a lost region's sessions into live sessions |
//! | `rejoin.rs` | a region that was lost follows the regions that took over, then it serves again |
//! | `conflicts.rs` | delivers what was written on a lost branch of history to the region in which the session lives |
//! | `handover.rs` | brings the older versions of a region that was lost there, too |
//!
//! A request for a session checks whether this node may still serve it (`leases/`), and has its copy promoted if need
//! be (`promotions.rs`). A list waits for takeovers that are not complete. Everything else runs in the background.

pub(crate) mod conflicts;
mod failure_detector;
mod handover;
pub(crate) mod rejoin;
mod takeover;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use crate::core_parts::Core;
use crate::node::local_node::LocalNode;
use crate::regions::leases::Leases;
use crate::regions::promotions::Promotions;
use crate::regions::replication::Replication;
use crate::regions::states::Regions;
use crate::regions::successors::Successors;
use crate::routing::proposer::Proposer;

/// Declares regions lost, takes over from them, and brings its own region back.
pub(crate) struct Failover {
    node: Arc<LocalNode>,
    regions: Arc<Regions>,
    leases: Arc<Leases>,
    replication: Arc<Replication>,
    successors: Arc<Successors>,
    proposer: Arc<Proposer>,
    promotions: Arc<Promotions>,
    /// Held while a batch of copies is promoted, so that the background work occupies one shard of this node at a time.
    promotion_turn: tokio::sync::Mutex<()>,
}

impl Failover {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            node: Arc::clone(&core.node),
            regions: Arc::clone(&core.regions),
            leases: Arc::clone(&core.leases),
            replication: Arc::clone(&core.replication),
            successors: Arc::clone(&core.successors),
            proposer: Arc::clone(&core.proposer),
            promotions: Arc::clone(&core.promotions),
            promotion_turn: tokio::sync::Mutex::default(),
        }
    }
}

//! Sessions in several regions: moves, copies, and the loss of a region.
//!
//! | module | what |
//! |---|---|
//! | `states.rs` | `Regions` knows the states of regions, and which a tenant may use |
//! | `silence.rs` | bounds the wait for a region that is lost or unreachable |
//! | `homes.rs`, `location_query.rs` | `Homes` finds sessions that live outside their birth region |
//! | `leases/` | `Leases` decides whether this node may serve what another region could take over |
//! | `replication/` | `Replication` knows what other regions have, and so which writes may be acknowledged |
//! | `successors.rs` | `Successors` knows which region serves the sessions of a lost one |
//! | `promotions.rs` | `Promotions` takes over a session of a lost region at its first use |
//! | `access_log.rs` | `AccessLog` notes from which regions a session is used |
//! | `moves/` | `Moves` moves sessions between regions |
//! | `feed/`, `backfill.rs` | `Feed` sends changes to other regions; `Backfill` gives existing sessions copies |
//! | `surplus.rs` | removes copies beyond their tenant's count |
//! | `failover/` | `Failover`, `Conflicts`: the loss of a region, and its return |
//! | `phases.rs` | regions that join or leave the cluster |
//! | `residency.rs` | `ResidencyEnforcer` keeps tenants' data in their regions |
//! | `session_counts.rs` | reports on the regions to operators |

pub(crate) mod access_log;
pub(crate) mod backfill;
pub(crate) mod failover;
pub(crate) mod feed;
pub(crate) mod homes;
pub(crate) mod leases;
pub(crate) mod leftovers;
pub(crate) mod location_query;
pub(crate) mod moves;
pub(crate) mod phases;
pub(crate) mod promotions;
pub(crate) mod replication;
pub(crate) mod residency;
pub(crate) mod session_counts;
mod silence;
pub(crate) mod states;
pub(crate) mod successors;
pub(crate) mod surplus;
pub(crate) mod takeover_query;

//! The way of a request or a command to the node that has its group.
//!
//! | module | what |
//! |---|---|
//! | `wire/`, `links.rs` | messages between nodes, and the way to them |
//! | `shards.rs` | a shard with the slots that a table gives it, so that no question misses a split |
//! | `deadline.rs`, `retry.rs` | how long and how often a request is tried |
//! | `router/` | `Router` sends a request or a typed query to a node that has the group |
//! | `proposer/` | `Proposer` proposes commands other than clients' writes to any group |

pub(crate) mod deadline;
pub(crate) mod links;
pub(crate) mod proposer;
pub(crate) mod retry;
pub(crate) mod router;
pub(crate) mod shards;
pub(crate) mod wire;

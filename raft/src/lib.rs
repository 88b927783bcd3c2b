//! Raft groups over QUIC: consensus, the node that hosts the groups, and the connections between nodes.
//!
//! | module | what |
//! |---|---|
//! | [`host`] | a node's groups, from start to stop |
//! | [`shard`] | the traits by which the replicated service (crate `service`) sees groups and other nodes |
//! | [`transport`] | calls and streams between nodes |
//! | `replica`, `group`, `proposer`, `reads`, `coalesce` | one replica: proposals and reads |
//! | `log_time`, `sleep`, `lease`, `acks`, `timing` | clocks, leases and Raft timers |
//! | `node_files` | small files, among them the restart counter by which peers notice an old disk |
//! | [`random`], [`blocking`], [`watch`] | random numbers, blocking work and watched values that simulations repeat |
//! | `log_store`, `entries`, `state_machine`, `progress`, `snapshot`, `network`, `replica_server` | openraft's storage and RPCs |
//! | `fetch` | copies another replica's state to a replica whose state is damaged |
//! | `fork` | the first state of a shard that a split makes |
//! | `space` | the disks' reserve, below which groups refuse writes |
//! | `format` | the format that the cluster writes, and the note about it in the node's folder |
//! | `types`, `handle`, `runtime`, `message`, `kinds` | openraft's type parameters, their encoding, and the numbers of calls between nodes |
//! | `error`, `metrics`, `traced_entries` | why a host does not start or must end; what is measured; the traces of log entries |
//!
//! # Invariants, and the modules that keep them
//! - **R-1** An acknowledged write is on the disks of a quorum and in the log of each later leader (openraft,
//!   `log_store`).
//! - **R-2** A linearizable read shows every write acknowledged before it began (`replica`, `lease`, `acks`, `reads`).
//! - **R-3** After a crash, a replica's state never contradicts its log. It may be ahead of the log (`state_machine`).
//! - **R-4** Peers refuse a node whose disk lost votes or acknowledged entries (`node_files`, `host::hello`). Its
//!   process then ends.
//! - **R-5** A proposal appends its command at most once. Its result is an outcome, "not appended", or `Unknown`
//!   (`proposer`).
//! - **R-6** Log time never goes back (`log_time`).

mod acks;
mod coalesce;
mod copy_pace;
mod entries;
pub mod error;
mod fetch;
mod fork;
mod format;
mod group;
mod handle;
pub mod host;
mod kinds;
mod lease;
mod log_store;
mod message;
mod metrics;
mod network;
mod node_files;
mod progress;
mod proposer;
mod reads;
mod replica;
mod replica_server;
mod runtime;
mod snapshot;
mod space;
mod state_machine;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
pub mod timing;
mod traced_entries;
mod types;

pub use raft_api::{blocking, log_time, random, shard, sleep, watch};
pub use transport;

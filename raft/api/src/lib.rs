//! What the crates `raft` and `service` share, so that the service is built without openraft and RocksDB: the traits of
//! groups and nodes ([`shard`]), log time, and the helpers that a simulation can repeat.

pub mod blocking;
pub mod log_time;
mod metric_help;
pub mod random;
pub mod shard;
pub mod sleep;
pub mod watch;

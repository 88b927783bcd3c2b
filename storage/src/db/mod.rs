//! A replica's state in RocksDB. Types of RocksDB are not visible outside this folder.
//!
//! - [`options`]: what all tablets of a process share, and the RocksDB options of each.
//! - `tablet`: an open RocksDB database as a [`crate::state::Tablet`].
//! - `handle`: an open database with its directory.
//! - `write_buffer`: the commits that RocksDB does not have yet.
//! - `value_cache`: the values that each write reads.
//! - `shared_memory`: divides the memory for write buffers and value caches among the tablets.
//! - `uncached`: a copy of a tablet that is read past all caches, for a scrub.
//! - `compact`: rewrites a tablet, so that overwritten and deleted data takes no disk space.
//! - `fork`: turns a checkpoint into the first tablet of another group.
//! - `group_storage`: a group's directory: the pointer to its tablet, its snapshots, its staging area.
//! - `quarantine`: directories of damaged groups, and of groups that are being removed.

pub mod options;

mod compact;
mod fork;
pub(crate) mod group_storage;
mod handle;
pub(crate) mod quarantine;
mod shared_memory;
pub(crate) mod tablet;
mod uncached;
mod value_cache;
mod write_buffer;

pub use options::{EngineStats, RocksEngine, StateConfig};

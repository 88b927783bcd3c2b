//! The Raft log of all groups of a process: segment files with one writer, whose syncs serve many groups at once.
//!
//! | file | content |
//! |---|---|
//! | `engine.rs` | [`LogEngine`]: opens and closes the log, and returns the logs of groups |
//! | `handle.rs` | [`GroupLog`]: append, vote, truncate, purge, read |
//! | `group.rs` | a group in memory: metadata, recent entries, locations of older ones |
//! | `metadata.rs` | a group's metadata: vote, purged and committed log ids, range of entries |
//! | `queue.rs`, `shared.rs` | what the callers and the writer share |
//! | `writer.rs`, `build.rs`, `batch.rs` | turn queued operations into one write and one sync |
//! | `segment.rs` | the segment files: in use, free, and the groups that need each |
//! | `format.rs` | the stored bytes |
//! | `recover.rs`, `scan.rs`, `replay.rs` | opening: tell a torn tail from damage, rebuild the groups |
//! | `read.rs` | reads entries that are no longer in memory |
//! | `scrub.rs` | reads old segments again, to find damage early |
//! | `admission.rs` | admission: reserves log space before entries are queued |
//! | `watermark.rs` | a lower bound of the durable end of the log |
//! | `config.rs`, `types.rs`, `error.rs`, `stats.rs` | configuration, common types, errors, statistics |
//!
//! # Guarantees
//! - An operation whose callback got `Ok` survives any crash, with all earlier operations of its group.
//! - After a crash, each group has a prefix of its operations, in the order of the calls. Batches are complete or
//!   missing.
//! - A log that lost or changed an acknowledged operation does not open ([`OpenError::Damaged`]). It cannot detect two
//!   losses itself, only other nodes can: a loss after the last watermark (at most 100 ms of batches) that no valid
//!   batch follows, and an old image of the whole disk ([`crate::incarnation`] exists for that).
//! - Reading a damaged entry is an error. The entry is never served.
//! - After a write or sync error other than a full disk, nothing is acknowledged any more. The process should end then.
//!
//! # Limits
//! The log knows nothing of elections or commits: its callers must follow Raft's rules. It does not repair damage. It
//! does not limit how much log a group keeps: [`GroupLog::bytes`] and [`LogEngine::oldest_segment_groups`] tell the
//! layer above which groups to purge.

mod admission;
mod batch;
mod build;
mod config;
mod engine;
mod error;
mod format;
mod group;
mod handle;
mod metadata;
mod queue;
mod read;
mod recover;
mod replay;
mod scan;
mod scrub;
mod segment;
mod shared;
mod stats;
mod types;
mod watermark;
mod writer;

pub use admission::Admission;
pub use config::LogConfig;
pub use engine::LogEngine;
#[cfg(any(test, feature = "testing"))]
pub use engine::ManualWriter;
pub use error::{Damage, OpenError};
pub use handle::GroupLog;
pub use recover::Recovery;
pub use scrub::{LogCursor, LogScrub, SealedSegments};
pub use stats::{LogStats, SYNC_BUCKETS};
pub use types::{Callback, Entry, LogId, LogState, Vote};
pub use writer::StepResult;

#[cfg(test)]
mod tests;

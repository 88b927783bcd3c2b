//! The rules of the session store, without disk, network or clock.
//!
//! Everything that all replicas must agree on is decided here by pure functions: `apply(state, entry)`. Time is an
//! argument, documents are bytes, and state is read and written through [`state::StateRead`] and [`state::StateWrite`].
//!
//! | module | content |
//! |---|---|
//! | [`shard`] | a shard's commands and their `apply` |
//! | [`meta`] | the meta group's commands and their `apply` |
//! | [`tenant`] | tenants, plans, keys, and what a month costs |
//! | [`placement`] | the shard and group of a session |
//! | [`leadership`] | which voter of a group should lead it |
//! | [`rebalance`] | the steps from the present replicas to the wanted ones |
//! | [`scale`] | how many nodes and edges a load needs |
//! | [`state`], `extent`, [`format`](mod@format) | the keys of stored values, and the formats |
//! | [`service`] | the errors of calls to the store |
//! | [`status`] | the schema of a cluster's status |
//! | [`backup`] | the frames of a backup |
//!
//! The modules of `primitives` are re-exported. Documents are in the crate `document`, which the model does not use.
//!
//! # Invariants
//! - **S-1** A request id changes a session at most once, until log time passes its `not_after`.
//! - **S-2** A version never identifies two contents: each write makes a higher one.
//! - **S-3** A write that was made from a version is applied to that version or refused.
//! - **S-4** Log time never goes back. `apply` reads no other clock.
//! - **S-5** No session is purged less than [`limits::PURGE_AFTER`] of log time after it expired.
//! - **S-6** A chunk to which a body refers exists. A chunk without a reference is removed after [`limits::CHUNK_TTL`]
//!   at the latest.
//! - **S-7** The same state and entry give the same state, outcomes and events on every replica.
//! - **Unique node ids.** A node id is assigned once.
//! - **U-1** A session that is created, written or read (linearizably) in a month is in its tenant's ledger once for
//!   that month. A session with only local reads may be there too.
//! - **U-2** Nothing else is billed. The records of a ledger are numbered without a gap, and none is ever changed.
//! - **U-3** A tenant with a limit of live sessions never has more: the same `apply` checks the limit, creates, deletes
//!   and counts.
//! - **U-4** The usage sink is known to have each ledger up to a certain record, and that position never goes back.
//! - **U-5** A shard with rights to activate a tenant's sessions creates one only by spending a right, and no right is
//!   spent twice.

#![warn(
    clippy::float_arithmetic,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    clippy::wildcard_enum_match_arm
)]

pub mod backup;
mod extent;
pub mod format;
pub mod leadership;
pub mod meta;
pub mod placement;
pub mod rebalance;
pub mod scale;
pub mod service;
pub mod shard;
pub mod state;
pub mod status;
pub mod tenant;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use primitives::{
    calendar, codec, date, id, limits, lru, name, scope, sharing, tagged, tagged_fields, time,
    units,
};

//! Backs up a cluster into a folder or an object store, and restores it.
//!
//! | object | content |
//! |---|---|
//! | `sets/SET.json` | a backup: its groups, and the packs of each with their hashes. It is written last |
//! | `data/SET/GROUP-N` | a pack: frames of encrypted sessions. It never changes, and later sets use it, too: after a split, for both halves |
//! | `sums/SET/GROUP-N` | a checksum for each session in that pack. It is read only if the pack is damaged |
//! | `lists/SET/GROUP` | the sessions of a shard, with their versions and the hashes of their content |
//! | `ledgers/SET/GROUP`, `ledgers/SET/GROUP-N` | the summaries of a shard's ledgers; a pack of their records, closed invoices and audit records, which later sets use, too |
//! | `keys/GROUP` | the keys of all sessions of all sets, without erased ones. Each backup replaces it |
//! | `keys/names` | the name keys of tenants that are pinned to regions, in the same way |
//! | `keys/….copy` | the second copy of each |
//! | `id` | what tells the place of scheduled backups from another one of the same name |
//! | `owner.json` | the cluster that may write here |
//! | `new/N` | in a folder only: an object that is being written. It is renamed when it is complete |
//! | `lock` | in a folder only: a process locks it while it replaces `owner.json` or an object below `keys` |
//! | `tenants/SET` | plans, tenants, and hashes of API keys |
//!
//! Guarantees:
//!
//! - Each group is in the state of one moment. A session that moves meanwhile is in one of them (`moved_sessions.rs`),
//!   or the set counts it as missing.
//! - Each slot of a region is in one group, whenever shards split (`walk.rs`).
//! - A set that exists is complete. `verify` reads all of it, with its keys.
//! - No session in it can be decrypted without the cluster's master key. That key also authenticates the set
//!   (`proof.rs`).
//! - The next backup, or `pspd backup forget`, removes the keys of erased sessions from `keys`. Then no older set can
//!   decrypt them. Older versions of these objects are removed, too. A cluster that got the place by a
//!   restore keeps these keys and fails, until it adopts the place (`owner.rs`).

mod base;
pub mod catalog;
mod check;
mod cluster_keys;
mod cluster_tenants;
pub mod create;
mod deleted;
mod erased_tenants;
pub mod findings;
mod frames;
mod keys;
mod ledgers;
mod lists;
pub mod losses;
mod moved_sessions;
mod owner;
mod packs;
pub mod proof;
pub mod prune;
pub mod restore;
pub mod schedule;
mod send;
pub mod set;
mod shard;
mod source;
pub mod store;
mod tenants;
#[cfg(test)]
mod tests;
pub mod verify;
mod walk;
pub mod webhooks;

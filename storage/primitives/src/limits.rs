//! All constant limits, with their units. Relations between them are asserted when this compiles.

use std::time::Duration;

/// Largest document in bytes, after its content coding is removed.
pub const MAX_DOCUMENT_BYTES: usize = 52_428_800;
/// Deepest nesting of a document.
pub const MAX_DEPTH: usize = 128;
/// A body with more encrypted bytes is stored as chunks, which arrive before the list that refers to them.
pub const MAX_INLINE_BYTES: usize = 256 * 1024;
/// Largest chunk, in bytes.
pub const MAX_CHUNK_BYTES: usize = 256 * 1024;
/// Maximum number of chunks of one body: enough for the largest document if it does not compress, and for the overhead
/// of encryption.
pub const MAX_CHUNKS: usize = 256;
/// Longest time between a request's arrival and the log time at which its command may still be applied.
pub const MAX_NOT_AFTER: Duration = Duration::from_secs(65);
/// How long after a name was claimed its session can be created. If it does not exist then, the name is free again.
pub const NAME_CLAIM_TTL: Duration = MAX_NOT_AFTER;
/// A session remembers at least this many request outcomes, even if they have expired.
pub const MIN_REMEMBERED_REQUESTS: usize = 16;
/// Maximum number of request outcomes of a session that have not expired; more requests get 429.
pub const MAX_REMEMBERED_REQUESTS: usize = 1024;
/// How long an `Idempotency-Key` is remembered. In log time.
pub const IDEMPOTENCY_TTL: Duration = Duration::from_hours(24);
/// Maximum number of remembered idempotency keys of a tenant in one slot; more get 429.
pub const MAX_IDEMPOTENCY_KEYS: u64 = 10_000;
/// From so many keys in a slot on, a write that may be skipped gets 429 for a new key. Its client saves often and can go
/// without one. The other half stays for other writes and for repetitions.
pub const MAX_KEYS_FOR_SKIPPABLE_WRITES: u64 = 5_000;
/// How long an expired session can be renewed before it is purged. In log time.
pub const PURGE_AFTER: Duration = Duration::from_hours(24);
/// How long a tombstone is kept. In log time.
pub const TOMBSTONE_TTL: Duration = Duration::from_hours(7 * 24);
/// How long a prepared move may block the writes of its session. Then the home region aborts the move without asking
/// any other. In log time.
pub const PREPARE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of the older versions that move with a session, in bytes.
pub const MAX_MOVED_REVISIONS_BYTES: usize = 2 * 1024 * 1024;
/// How long a chunk may stay without a reference. In log time.
pub const CHUNK_TTL: Duration = Duration::from_mins(10);
/// Maximum size of a tenant's unreferenced chunks in one shard, in bytes.
pub const MAX_UNREFERENCED_CHUNK_BYTES: u64 = 256 * 1024 * 1024;
/// How long after the end of a month its invoice still takes usage of that month. In log time.
pub const INVOICE_CLOSE_DELAY: Duration = Duration::from_hours(6);
/// How long an API key is listed after it was revoked or has expired. In log time.
pub const KEY_RETENTION: Duration = Duration::from_hours(24);
/// Maximum number of activations that one log entry adds to ledgers.
pub const MAX_BOOKED_ACTIVATIONS: usize = 256;
/// Maximum number of due items in one sweep, so that no entry takes long to apply.
pub const MAX_SWEEP_ITEMS: usize = 256;
/// Maximum number of commands in one entry.
pub const MAX_BATCH_COMMANDS: usize = 512;
/// An entry takes no more commands once they have this many bytes. A single larger command still fits.
pub const MAX_BATCH_BYTES: usize = 1024 * 1024;
/// Largest stored or transmitted value in bytes. Larger ones are not decoded.
pub const MAX_VALUE_BYTES: usize = 8 * 1024 * 1024;
/// Maximum number of sessions in one page of a list.
pub const MAX_LIST: usize = 1000;
/// Shards with which a region begins, unless its configuration says otherwise: one for each of three nodes to lead.
pub const DEFAULT_SHARDS: u16 = 3;

const _: () = assert!(MAX_CHUNKS * MAX_CHUNK_BYTES > MAX_DOCUMENT_BYTES + MAX_DOCUMENT_BYTES / 100);
const _: () = assert!(MAX_CHUNK_BYTES + 64 * 1024 < MAX_VALUE_BYTES);
const _: () = assert!(MAX_BATCH_BYTES + MAX_CHUNK_BYTES < MAX_VALUE_BYTES);
const _: () = assert!(MIN_REMEMBERED_REQUESTS < MAX_REMEMBERED_REQUESTS);
const _: () = assert!(MAX_NOT_AFTER.as_secs() < CHUNK_TTL.as_secs());

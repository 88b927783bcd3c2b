//! Chunks of large bodies. They are stored before the body that refers to them, and their references are counted.
//!
//! The bytes of chunks without a reference are limited for each tenant. Such a chunk is removed when its write has
//! failed, or after [`CHUNK_TTL`]. A chunk that loses its last reference is removed at once.

use bincode::{Decode, Encode};
use bytes::Bytes;

use crate::codec::{self, Blob};
use crate::id::{ChunkId, TenantId};
use crate::limits::{CHUNK_TTL, MAX_UNREFERENCED_CHUNK_BYTES};
use crate::shard::{Outcome, Rejection, counter, set_counter};
use crate::state::{self, Due, Key, StateError, StateRead, StateWrite};
use crate::time::UnixMillis;

/// A chunk's owner, size and number of references.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ChunkInfo {
    /// The owner. Bodies of other tenants cannot refer to the chunk.
    pub tenant: TenantId,
    /// The encrypted length in bytes.
    pub bytes: u64,
    /// The number of bodies that refer to it.
    pub references: u32,
}

impl ChunkInfo {
    /// The owner, size and references of a chunk, if it exists.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(state: &impl StateRead, chunk: ChunkId) -> Result<Option<Self>, StateError> {
        load(state, chunk)
    }
}

fn load(state: &impl StateRead, chunk: ChunkId) -> Result<Option<ChunkInfo>, StateError> {
    state::load(state, &Key::ChunkInfo(chunk))
}

fn change_unreferenced_bytes(
    state: &mut impl StateWrite,
    info: &ChunkInfo,
    change: impl Fn(u64, u64) -> u64,
) -> Result<(), StateError> {
    let key = Key::UnreferencedChunkBytes(info.tenant);
    let loose = counter(state, &key)?;
    set_counter(state, key, change(loose, info.bytes));
    Ok(())
}

/// Stores a chunk. If the tenant already has it, nothing changes.
pub(super) fn put(
    state: &mut impl StateWrite,
    tenant: TenantId,
    chunk: ChunkId,
    data: &Blob,
    now: UnixMillis,
) -> Result<Outcome, StateError> {
    if let Some(info) = load(state, chunk)? {
        return Ok(if info.tenant == tenant {
            Outcome::Done { changed: 0 }
        } else {
            Outcome::Rejected(Rejection::Exists)
        });
    }
    let bytes = u64::try_from(data.0.len()).unwrap_or(u64::MAX);
    let loose = counter(state, &Key::UnreferencedChunkBytes(tenant))?;
    if loose.saturating_add(bytes) > MAX_UNREFERENCED_CHUNK_BYTES {
        return Ok(Outcome::Rejected(Rejection::TooManyUnreferencedChunks));
    }
    let info = ChunkInfo {
        tenant,
        bytes,
        references: 0,
    };
    state.put(Key::ChunkInfo(chunk), codec::encode(&info));
    state.put(Key::Chunk(chunk), data.0.clone());
    let due = Due::Chunk(chunk);
    state.put(Key::Due(now.plus(CHUNK_TTL), due), Bytes::new());
    change_unreferenced_bytes(state, &info, u64::saturating_add)?;
    Ok(Outcome::Done { changed: 0 })
}

/// The chunks in the list that the tenant does not have here.
pub(super) fn missing(
    state: &impl StateRead,
    tenant: TenantId,
    chunks: &[ChunkId],
) -> Result<Vec<ChunkId>, StateError> {
    let mut missing = Vec::new();
    for &chunk in chunks {
        if load(state, chunk)?.is_none_or(|info| info.tenant != tenant) {
            missing.push(chunk);
        }
    }
    Ok(missing)
}

/// Adds a reference to each chunk. The caller must have checked with [`missing`] that all exist.
pub(super) fn add_references(
    state: &mut impl StateWrite,
    chunks: &[ChunkId],
) -> Result<(), StateError> {
    for &chunk in chunks {
        if let Some(mut info) = load(state, chunk)? {
            if info.references == 0 {
                change_unreferenced_bytes(state, &info, u64::saturating_sub)?;
            }
            info.references = info.references.saturating_add(1);
            state.put(Key::ChunkInfo(chunk), codec::encode(&info));
        }
    }
    Ok(())
}

/// Removes a reference from each chunk, and removes the chunks that have none left.
pub(super) fn remove_references(
    state: &mut impl StateWrite,
    chunks: &[ChunkId],
) -> Result<(), StateError> {
    for &chunk in chunks {
        if let Some(mut info) = load(state, chunk)? {
            info.references = info.references.saturating_sub(1);
            if info.references == 0 {
                state.delete(Key::ChunkInfo(chunk));
                state.delete(Key::Chunk(chunk));
            } else {
                state.put(Key::ChunkInfo(chunk), codec::encode(&info));
            }
        }
    }
    Ok(())
}

/// Removes a tenant's chunks that have no reference. The outcome has their number.
pub(super) fn remove_unreferenced(
    state: &mut impl StateWrite,
    tenant: TenantId,
    chunks: &[ChunkId],
) -> Result<Outcome, StateError> {
    let mut changed: u32 = 0;
    for &chunk in chunks {
        let info = load(state, chunk)?;
        if info.is_some_and(|info| info.tenant == tenant && info.references == 0) {
            remove_if_unreferenced(state, chunk)?;
            changed = changed.saturating_add(1);
        }
    }
    Ok(Outcome::Done { changed })
}

/// Removes a chunk if it still has no reference.
pub(super) fn remove_if_unreferenced(
    state: &mut impl StateWrite,
    chunk: ChunkId,
) -> Result<(), StateError> {
    if let Some(info) = load(state, chunk)?.filter(|info| info.references == 0) {
        change_unreferenced_bytes(state, &info, u64::saturating_sub)?;
        state.delete(Key::ChunkInfo(chunk));
        state.delete(Key::Chunk(chunk));
    }
    Ok(())
}

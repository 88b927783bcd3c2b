//! Converts documents to their stored form and back.
//!
//! A body that is small after compression is sealed as a whole under its session's key. A larger one is cut into
//! chunks, each sealed under a random key of its own. The session's key then seals a manifest with the ids, lengths,
//! keys and hashes of the chunks. Nothing here is asynchronous: callers choose the thread for large documents.

use std::collections::BTreeMap;
use std::fmt;

use bincode::{Decode, Encode};
use bytes::Bytes;
use document::{PreparedDocument, Sections, Summary};
use interface::VersionNote;
use model::codec::{self, Blob};
use model::id::{ChunkId, SessionKey, TenantId};
use model::limits::{MAX_CHUNK_BYTES, MAX_CHUNKS, MAX_INLINE_BYTES};
use model::shard::{self, Body, Content, DeltaBase, TenantKeys};
use model::state::{Key, StateError, StateRead};
use model::tagged::Added;

use crate::encryption::delta::Base;
use crate::encryption::keys::{KeyRing, SESSION_KEY_ID, SealingKey};
use crate::encryption::pack::{self, Coding, Packed};
use crate::encryption::seal::{self, Kind, OVERHEAD_BYTES, Owner, SealError, Sealer};
use crate::encryption::secret::{KEY_BYTES, Secret, random};

/// The key id in a chunk's envelope. The key itself is in the manifest.
const CHUNK_KEY_ID: u32 = 0;
/// Summaries of this size and more are compressed.
const LONG_SUMMARY_BYTES: usize = 1024;

/// Why stored content cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ContentError {
    /// The state store failed, or a value is damaged.
    #[error("state cannot be read")]
    State(#[from] StateError),
    /// An envelope does not open.
    #[error("sealed value cannot be opened")]
    Seal(#[from] SealError),
    /// The session's key, its body or a chunk is missing.
    #[error("{0} is missing")]
    Missing(&'static str),
    /// The content opens, but has an unknown form.
    #[error("sealed content cannot be read")]
    Unreadable,
}

/// One chunk in the manifest.
#[derive(Encode, Decode)]
struct ChunkEntry {
    id: ChunkId,
    /// Sealed length in bytes.
    bytes: u32,
    key: [u8; KEY_BYTES],
    /// BLAKE3 of the sealed bytes.
    hash: [u8; 32],
}

impl Drop for ChunkEntry {
    fn drop(&mut self) {
        zeroize::Zeroize::zeroize(&mut self.key);
    }
}

/// The list of a large body's chunks, sealed by the session's key.
#[derive(Encode, Decode)]
struct Manifest {
    coding: Coding,
    /// Length of the body before compression.
    plain_bytes: u64,
    chunks: Vec<ChunkEntry>,
}

/// A sealed chunk. It is stored before the body that refers to it.
#[derive(Clone)]
pub(crate) struct Chunk {
    pub(crate) id: ChunkId,
    pub(crate) data: Bytes,
}

impl fmt::Debug for Chunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Chunk({} bytes)", self.data.len())
    }
}

/// A sealed document, ready to be proposed.
#[derive(Debug)]
pub(crate) struct SealedDocument {
    pub(crate) content: Content,
    /// Chunks to store first. Empty for a small body.
    pub(crate) chunks: Vec<Chunk>,
    /// The plain document, for the cache and the answer.
    pub(crate) sections: Sections,
    /// The base for a delta of the next version.
    pub(crate) base: Option<Base>,
}

/// Compresses and seals a document for a session, with the note of its version. `small`: see [`pack::pack`]. With a
/// `base`, the body becomes a delta if that is small.
pub(crate) fn seal_document(
    key: &SealingKey,
    SessionKey { tenant, session }: SessionKey,
    input: PreparedDocument,
    note: Option<&VersionNote>,
    small: Coding,
    base: Option<Base>,
) -> SealedDocument {
    let owner = Owner::session(tenant, session);
    let summary = codec::encode(input.sections.summary());
    // A short summary hardly gets smaller, and compressing it takes as long as a body of some KiB.
    let summary = if summary.len() < LONG_SUMMARY_BYTES {
        pack::plain(summary)
    } else {
        pack::pack(summary, small)
    };

    let mut sealer = Sealer::new(&key.0, SESSION_KEY_ID, owner);
    let summary = sealer.seal(Kind::Summary, &summary);
    let note = note.map(|note| pack::plain(codec::encode(note)));
    let note = note.map(|note| Blob(sealer.seal(Kind::Note, &note)));
    let plain = Bytes::from(input.sections.encode());
    let (body, chunks, base) = if let Some(delta) = base.as_ref().and_then(|base| base.pack(&plain))
    {
        let delta = Blob(sealer.seal(Kind::Delta, &delta));
        (
            Body::Delta {
                base: DeltaBase::Current,
                delta,
            },
            Vec::new(),
            base,
        )
    } else {
        let packed = pack::pack(plain.clone(), small);
        if packed.bytes.len() + OVERHEAD_BYTES <= MAX_INLINE_BYTES {
            let body = sealer.seal(Kind::Body, &packed);
            let base = Base::new(plain, &body);
            (Body::Inline(Blob(body)), Vec::new(), Some(base))
        } else {
            let (manifest, chunks) = cut_into_chunks(tenant, &packed);
            let manifest = zeroize::Zeroizing::new(Vec::from(codec::encode(&manifest)));
            let manifest = Blob(seal::seal(
                &key.0,
                Kind::Manifest,
                SESSION_KEY_ID,
                owner,
                &manifest,
            ));
            let ids = chunks.iter().map(|chunk| chunk.id).collect();
            (
                Body::Chunked {
                    manifest,
                    chunks: ids,
                },
                chunks,
                None,
            )
        }
    };
    SealedDocument {
        content: Content {
            summary: Blob(summary),
            // Index tokens differ between shards, so the proposal adds them.
            index_tokens: Vec::new(),
            body,
            plain_bytes: u64::try_from(input.sections.len()).unwrap_or(u64::MAX),
            note: Added(note),
            expires: input.expires,
        },
        chunks,
        sections: input.sections,
        base,
    }
}

/// Cuts a compressed body into sealed chunks.
fn cut_into_chunks(tenant: TenantId, packed: &Packed) -> (Manifest, Vec<Chunk>) {
    let mut entries = Vec::new();
    let mut chunks = Vec::new();
    for piece in packed.bytes.chunks(MAX_CHUNK_BYTES) {
        let id = ChunkId(random());
        let secret = Secret::random();
        let owner = Owner::chunk(tenant, id);
        let data = seal::seal(&secret, Kind::Chunk, CHUNK_KEY_ID, owner, piece);
        entries.push(ChunkEntry {
            id,
            bytes: u32::try_from(data.len()).expect("a chunk is far below 4 GiB"),
            key: *secret.bytes(),
            hash: *blake3::hash(&data).as_bytes(),
        });
        chunks.push(Chunk { id, data });
    }
    let manifest = Manifest {
        coding: packed.coding,
        plain_bytes: u64::try_from(packed.plain_bytes).unwrap_or(u64::MAX),
        chunks: entries,
    };
    (manifest, chunks)
}

/// Opens a body. Reads its chunks from the view, one by one.
pub(crate) fn open_body(
    state: &impl StateRead,
    key: &SealingKey,
    SessionKey { tenant, session }: SessionKey,
    body: &Body,
) -> Result<Sections, ContentError> {
    let owner = Owner::session(tenant, session);
    let plain = match body {
        Body::Inline(blob) => open_inline(key, owner, blob)?,
        Body::Delta { base, delta } => open_delta(key, owner, base, delta)?,
        Body::Chunked { manifest, .. } => {
            join_chunks(state, tenant, &open_manifest(key, owner, manifest)?)?
        }
    };
    Sections::decode(&plain).map_err(|_content| ContentError::Unreadable)
}

/// Checks that a body opens. Its chunks need not be here: it is enough that their hashes are those in its manifest.
pub(crate) fn check_body(
    key: &SealingKey,
    SessionKey { tenant, session }: SessionKey,
    body: &Body,
    hashes: &BTreeMap<ChunkId, [u8; 32]>,
) -> Result<(), ContentError> {
    let owner = Owner::session(tenant, session);
    match body {
        Body::Inline(blob) => open_inline(key, owner, blob).map(drop),
        Body::Delta { base, delta } => open_delta(key, owner, base, delta).map(drop),
        Body::Chunked { manifest, .. } => {
            let manifest = open_manifest(key, owner, manifest)?;
            let is_there = |entry: &ChunkEntry| hashes.get(&entry.id) == Some(&entry.hash);
            let is_whole = manifest.chunks.iter().all(is_there);
            is_whole
                .then_some(())
                .ok_or(ContentError::Missing("a chunk"))
        }
    }
}

fn open_inline(key: &SealingKey, owner: Owner, sealed: &Blob) -> Result<Bytes, ContentError> {
    let packed = seal::open_packed(&key.0, Kind::Body, SESSION_KEY_ID, owner, &sealed.0)?;
    Ok(pack::unpack(packed).ok_or(SealError::Damaged)?)
}

/// Opens a whole body as the base of deltas.
pub(crate) fn open_base(
    key: &SealingKey,
    owner: Owner,
    sealed: &Blob,
) -> Result<Base, ContentError> {
    Ok(Base::new(open_inline(key, owner, sealed)?, &sealed.0))
}

fn open_delta(
    key: &SealingKey,
    owner: Owner,
    base: &DeltaBase,
    delta: &Blob,
) -> Result<Bytes, ContentError> {
    let DeltaBase::Sealed(base) = base else {
        return Err(ContentError::Missing("a delta's base"));
    };
    let delta = seal::open_packed(&key.0, Kind::Delta, SESSION_KEY_ID, owner, &delta.0)?;
    Ok(open_base(key, owner, base)?
        .unpack(&delta)
        .ok_or(SealError::Damaged)?)
}

/// Seals the document of a delta as a whole body. That may be a little longer than a write would store inline.
pub(crate) fn expand_delta(
    key: &SealingKey,
    of: SessionKey,
    body: &Body,
) -> Result<Blob, ContentError> {
    let Body::Delta { base, delta } = body else {
        return Err(ContentError::Missing("a delta"));
    };
    let owner = Owner::session(of.tenant, of.session);
    let packed = pack::pack(open_delta(key, owner, base, delta)?, Coding::ZstdWithTables);
    Ok(Blob(
        Sealer::new(&key.0, SESSION_KEY_ID, owner).seal(Kind::Body, &packed),
    ))
}

fn open_manifest(key: &SealingKey, owner: Owner, sealed: &Blob) -> Result<Manifest, ContentError> {
    let bytes = seal::open(&key.0, Kind::Manifest, SESSION_KEY_ID, owner, &sealed.0)?;
    let bytes = zeroize::Zeroizing::new(bytes);
    codec::decode(&bytes).map_err(|_content| ContentError::Unreadable)
}

fn join_chunks(
    state: &impl StateRead,
    tenant: TenantId,
    manifest: &Manifest,
) -> Result<Bytes, ContentError> {
    if manifest.chunks.len() > MAX_CHUNKS {
        return Err(ContentError::Unreadable);
    }
    let total: usize = manifest
        .chunks
        .iter()
        .filter_map(|entry| usize::try_from(entry.bytes).ok())
        .sum();
    let mut packed = Vec::with_capacity(total);
    for entry in &manifest.chunks {
        let sealed = state
            .get(&Key::Chunk(entry.id))?
            .ok_or(ContentError::Missing("a chunk"))?;
        if blake3::hash(&sealed) != blake3::Hash::from_bytes(entry.hash) {
            return Err(SealError::Damaged.into());
        }
        let owner = Owner::chunk(tenant, entry.id);
        let secret = Secret::new(entry.key);
        let piece = seal::open(&secret, Kind::Chunk, CHUNK_KEY_ID, owner, &sealed)?;
        packed.extend(piece);
    }
    let plain_bytes =
        usize::try_from(manifest.plain_bytes).map_err(|_too_large| SealError::Damaged)?;
    let packed = Packed {
        bytes: Bytes::from(packed),
        coding: manifest.coding,
        plain_bytes,
    };
    Ok(pack::unpack(packed).ok_or(SealError::Damaged)?)
}

pub(crate) fn open_summary(
    key: &SealingKey,
    SessionKey { tenant, session }: SessionKey,
    sealed: &Blob,
) -> Result<Summary, ContentError> {
    let owner = Owner::session(tenant, session);
    let bytes = seal::open(&key.0, Kind::Summary, SESSION_KEY_ID, owner, &sealed.0)?;
    codec::decode(&bytes).map_err(|_content| ContentError::Unreadable)
}

/// Loads a session's key and opens it.
pub(crate) fn load_key(
    state: &impl StateRead,
    ring: &KeyRing,
    SessionKey { tenant, session }: SessionKey,
) -> Result<SealingKey, ContentError> {
    let wrapped = state
        .get(&Key::WrappedKey(tenant, session))?
        .ok_or(ContentError::Missing("a session's key"))?;
    let keys = TenantKeys::load(state, tenant)?;
    Ok(ring.open_session_key(&keys, SessionKey { tenant, session }, &wrapped)?)
}

/// Loads the body that is a session's current one in this view, still sealed.
pub(crate) fn load_body(state: &impl StateRead, key: SessionKey) -> Result<Body, ContentError> {
    shard::current_body(state, key)?.ok_or(ContentError::Missing("a session's body"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::id::SessionId;
    use model::state::StateWrite;
    use model::testing::MemoryState;

    const SESSION: SessionKey = SessionKey::new(TenantId(1), SessionId::from_bytes([5; 16]));

    fn key() -> SealingKey {
        SealingKey::for_test()
    }

    /// A document that does not compress.
    fn incompressible(bytes: usize) -> PreparedDocument {
        let mut raw = vec![0; bytes / 2];
        blake3::Hasher::new()
            .update(b"noise")
            .finalize_xof()
            .fill(&mut raw);
        let body = format!(r#"{{"name":"n","extra":"{}"}}"#, hex::encode(raw));
        document::create(&Bytes::from(body)).unwrap()
    }

    fn stored(prepared: &SealedDocument) -> MemoryState {
        let mut state = MemoryState::default();
        for chunk in &prepared.chunks {
            state.put(Key::Chunk(chunk.id), chunk.data.clone());
        }
        state
    }

    #[test]
    fn a_large_body_is_cut_and_comes_back_whole() {
        let key = key();
        let input = incompressible(5 * 1024 * 1024);
        let sections = input.sections.clone();
        let prepared = seal_document(&key, SESSION, input, None, Coding::ZstdWithTables, None);
        assert!(prepared.chunks.len() >= 3);
        assert!(
            prepared
                .chunks
                .iter()
                .all(|chunk| chunk.data.len() <= MAX_CHUNK_BYTES + OVERHEAD_BYTES)
        );
        let state = stored(&prepared);
        let back = open_body(&state, &key, SESSION, &prepared.content.body).unwrap();
        assert_eq!(back, sections);
    }

    #[test]
    fn a_chunk_that_is_changed_exchanged_or_gone_is_refused() {
        let key = key();
        let prepared = seal_document(
            &key,
            SESSION,
            incompressible(3 * 1024 * 1024),
            None,
            Coding::ZstdWithTables,
            None,
        );
        let whole = stored(&prepared);
        let (first, second) = (prepared.chunks[0].id, prepared.chunks[1].id);
        let mut changed = whole.clone();
        let mut bytes = prepared.chunks[0].data.to_vec();
        bytes[500] ^= 1;
        changed.put(Key::Chunk(first), Bytes::from(bytes));
        let mut exchanged = whole.clone();
        exchanged.put(Key::Chunk(first), prepared.chunks[1].data.clone());
        exchanged.put(Key::Chunk(second), prepared.chunks[0].data.clone());
        let mut gone = whole;
        gone.delete(Key::Chunk(second));
        for state in [changed, exchanged, gone] {
            assert!(open_body(&state, &key, SESSION, &prepared.content.body).is_err());
        }
    }

    #[test]
    fn nothing_of_a_document_is_readable_in_what_is_stored() {
        let key = key();
        let body = br#"{"name":"very-secret-name","cookies":[{"name":"sid","value":"hunter2","domain":"a.b","path":"/"}]}"#;
        let input = document::create(&Bytes::from_static(body)).unwrap();
        let prepared = seal_document(&key, SESSION, input, None, Coding::ZstdWithTables, None);
        let bytes = codec::encode(&prepared.content);
        for secret in [&b"hunter2"[..], b"very-secret-name", b"sid", b"a.b"] {
            assert!(!bytes.windows(secret.len()).any(|window| window == secret));
        }
        assert!(!format!("{prepared:?}").contains("hunter2"));
        let summary = open_summary(&key, SESSION, &prepared.content.summary).unwrap();
        assert_eq!(summary.name, "very-secret-name");
    }
}

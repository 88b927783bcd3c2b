//! Older versions of a session as formats before 15 store them: each in rows of its own. `versions/` calls this.
//!
//! A write with another content keeps the previous version unchanged, with its references to chunks. Versions with one
//! content are kept as one, under the last of them (`equal_versions.rs`). Each write also removes versions above the
//! plan's limit. The record of a version has the time at which it is removed at the latest. Older versions are removed
//! with their session.
//!
//! Invariant: `Live::revisions` is the number of a session's older versions. If it is 0, none are searched.

use bincode::{Decode, Encode};
use bytes::Bytes;

use crate::codec::{self, Blob};
use crate::id::{ChunkId, SessionKey, Version};
use crate::shard::record::{Live, Record};
use crate::shard::retained::Retained;
use crate::shard::{BodyPlace, EqualVersions, chunk, versions};
use crate::state::{self, Due, Key, StateError, StateRead, StateWrite};
use crate::tagged::Added;
use crate::tenant::Retention;
use crate::time::UnixMillis;

/// An older version of a session. Its body is a value of its own, still encrypted under the session's key.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Revision {
    /// Log time of the write that made it.
    pub written: UnixMillis,
    /// Log time of the write that replaced it.
    pub replaced: UnixMillis,
    /// The versions that have its content. Since format 15.
    pub equal_versions: Added<EqualVersions>,
    /// Log time at which it is removed at the latest, if the plan limits the time.
    pub until: Option<UnixMillis>,
    /// Its sealed note. Since format 15.
    pub note: Added<Option<Blob>>,
    /// Length of the document's sections before compression, in bytes.
    pub plain_bytes: u64,
    /// The chunks to which its body refers.
    pub chunks: Vec<ChunkId>,
}

impl Revision {
    fn load(
        state: &impl StateRead,
        SessionKey { tenant, session }: SessionKey,
        version: Version,
    ) -> Result<Option<Self>, StateError> {
        state::load(state, &Key::Revision(tenant, session, version))
    }

    /// The older version that has the content of `version`, if it is kept: that version itself, or a later equal one.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn with_content_of(
        state: &impl StateRead,
        key: SessionKey,
        version: Version,
    ) -> Result<Option<(BodyPlace, Self)>, StateError> {
        versions::find_older(state, key, version)
    }

    /// The row that counts its bytes.
    pub(super) const fn retained(&self, key: SessionKey, version: Version) -> Retained {
        Retained {
            tenant: key.tenant,
            session: key.session,
            version,
            since: self.replaced,
        }
    }
}

/// The rows of a session's older versions, the oldest first, at most `limit`.
pub(super) fn rows(
    state: &impl StateRead,
    SessionKey { tenant, session }: SessionKey,
    limit: usize,
) -> Result<Vec<(Version, Revision)>, StateError> {
    let none = Version::ZERO;
    let mut found = Vec::new();
    for (key, value) in state.scan_tenant(&Key::Revision(tenant, session, none), limit)? {
        let Key::Revision(owner, of, version) = key else {
            break;
        };
        if (owner, of) != (tenant, session) {
            break;
        }
        found.push((version, codec::decode(&value)?));
    }
    Ok(found)
}

/// Keeps the current version as an older one, if the plan says so, and removes versions above the plan's limit. Returns
/// the chunks that lose a reference. The caller must remove these references after it has added those of the next
/// version.
pub(super) fn archive_current(
    state: &mut impl StateWrite,
    key: SessionKey,
    live: &mut Live,
    retention: Retention,
    now: UnixMillis,
) -> Result<Vec<ChunkId>, StateError> {
    let equal_versions = std::mem::take(&mut live.equal_versions);
    let kept = retention.revisions_kept();
    if kept == 0 && live.revisions == 0 {
        return body_chunks(state, key, live);
    }
    let mut loose = Vec::new();
    let current = body_chunks(state, key, live)?;
    match state
        .get(&Key::Body(key.tenant, key.session))?
        .filter(|_| kept > 0)
    {
        Some(body) => {
            let revision = Revision {
                written: live.updated,
                replaced: now,
                equal_versions,
                until: retention.revision_end(now),
                note: Added(live.note().cloned()),
                plain_bytes: live.plain_bytes,
                chunks: current,
            };
            // The current version has no row yet, and looking for one would read from the disk.
            put_revision(state, key, live.version, &revision, body);
            let row = revision.retained(key, live.version);
            row.add(state, revision.plain_bytes)?;
            live.revisions = live.revisions.saturating_add(1);
        }
        None => loose = current,
    }
    let surplus = live.revisions.saturating_sub(kept);
    if surplus > 0 {
        let oldest = match oldest_without_gap(state, key, live, surplus)? {
            Some(oldest) => oldest,
            None => rows(state, key, usize::try_from(surplus).unwrap_or(usize::MAX))?,
        };
        loose.extend(remove_all(state, key, oldest)?);
    }
    live.revisions = live.revisions.min(kept);
    Ok(loose)
}

/// The oldest `count` of a session's older versions. `None` if the versions have a gap: usually the newest one is
/// `live.version`, and each ends where the next one begins.
///
/// They are read one by one. A scan would also visit the deleted keys of all versions that were removed since RocksDB's
/// last compaction.
fn oldest_without_gap(
    state: &impl StateRead,
    key: SessionKey,
    live: &Live,
    count: u32,
) -> Result<Option<Vec<(Version, Revision)>>, StateError> {
    let mut found = Vec::new();
    let mut version = live.version;
    for _ in 0..live.revisions {
        let Some(revision) = Revision::load(state, key, version)? else {
            return Ok(None);
        };
        let first = revision.equal_versions.first_like(version);
        found.push((version, revision));
        version = Version::new(first.epoch, first.revision.saturating_sub(1));
    }
    found.reverse();
    found.truncate(usize::try_from(count).unwrap_or(usize::MAX));
    Ok(Some(found))
}

/// Stores an older version.
pub(super) fn store_revision(
    state: &mut impl StateWrite,
    key: SessionKey,
    version: Version,
    revision: &Revision,
    body: Bytes,
) -> Result<(), StateError> {
    put_revision(state, key, version, revision, body);
    let row = revision.retained(key, version);
    row.replace(state, revision.plain_bytes)
}

/// Stores an older version without the row that counts its bytes.
fn put_revision(
    state: &mut impl StateWrite,
    SessionKey { tenant, session }: SessionKey,
    version: Version,
    revision: &Revision,
    body: Bytes,
) {
    let key = Key::Revision(tenant, session, version);
    state.put(key, codec::encode_with_capacity(revision, 48));
    state.put(Key::RevisionBody(tenant, session, version), body);
    if let Some(until) = revision.until {
        let due = Due::Revision(tenant, session, version);
        state.put(Key::Due(until, due), Bytes::new());
    }
}

fn remove(
    state: &mut impl StateWrite,
    key: SessionKey,
    version: Version,
    revision: &Revision,
) -> Result<(), StateError> {
    state.delete(Key::RevisionBody(key.tenant, key.session, version));
    remove_rows(state, key, version, revision)
}

/// Removes all of an older version but its body.
pub(super) fn remove_rows(
    state: &mut impl StateWrite,
    SessionKey { tenant, session }: SessionKey,
    version: Version,
    revision: &Revision,
) -> Result<(), StateError> {
    state.delete(Key::Revision(tenant, session, version));
    if let Some(until) = revision.until {
        state.delete(Key::Due(until, Due::Revision(tenant, session, version)));
    }
    revision
        .retained(SessionKey { tenant, session }, version)
        .remove(state)
}

/// Removes the oldest `count` versions. Returns the chunks to which they referred.
pub(super) fn drop_oldest(
    state: &mut impl StateWrite,
    key: SessionKey,
    count: u32,
) -> Result<Vec<ChunkId>, StateError> {
    if count == 0 {
        return Ok(Vec::new());
    }
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    let oldest = rows(state, key, count)?;
    remove_all(state, key, oldest)
}

/// Removes older versions. Returns the chunks to which they referred.
fn remove_all(
    state: &mut impl StateWrite,
    key: SessionKey,
    versions: Vec<(Version, Revision)>,
) -> Result<Vec<ChunkId>, StateError> {
    let mut loose = Vec::new();
    for (version, revision) in versions {
        remove(state, key, version, &revision)?;
        loose.extend(revision.chunks);
    }
    Ok(loose)
}

/// Removes an older version whose time is over.
pub(super) fn remove_expired(
    state: &mut impl StateWrite,
    SessionKey { tenant, session }: SessionKey,
    version: Version,
    now: UnixMillis,
) -> Result<(), StateError> {
    let revision = Revision::load(state, SessionKey { tenant, session }, version)?;
    let is_over = revision.is_some_and(|it| it.until.is_some_and(|until| until <= now));
    if is_over && let Some(until) = remove_revision(state, SessionKey { tenant, session }, version)?
    {
        let due = Due::Revision(tenant, session, version);
        state.put(Key::Due(until, due), Bytes::new());
    }
    Ok(())
}

/// Removes an older version, if it exists. If its session is prepared for a move, nothing changes, and the log time is
/// returned at which the move is decided at the latest.
pub(super) fn remove_revision(
    state: &mut impl StateWrite,
    key: SessionKey,
    version: Version,
) -> Result<Option<UnixMillis>, StateError> {
    let SessionKey { tenant, session } = key;
    let Some(revision) = Revision::load(state, key, version)? else {
        return Ok(None);
    };
    let mut record = Record::load(state, tenant, session)?;
    let live = match &mut record {
        Some(Record::Live(live)) => Some(live),
        // The deleted session may be restored.
        Some(Record::Tombstone(tombstone)) => tombstone.restorable.as_deref_mut(),
        Some(Record::Moved(_) | Record::Replica(_) | Record::Erased(_)) | None => None,
    };
    if let Some(live) = live {
        if let Some(moving) = live.moving {
            return Ok(Some(moving.until));
        }
        live.revisions = live.revisions.saturating_sub(1);
    }
    if let Some(record) = record {
        record.put(state, key);
    }
    remove(state, key, version, &revision)?;
    chunk::remove_references(state, &revision.chunks)?;
    Ok(None)
}

/// The chunks of a session's body. The body is read only if it has chunks.
pub(super) fn body_chunks(
    state: &impl StateRead,
    key: SessionKey,
    live: &Live,
) -> Result<Vec<ChunkId>, StateError> {
    if live.chunks == 0 {
        return Ok(Vec::new());
    }
    live.body_place(key).chunks(state)
}

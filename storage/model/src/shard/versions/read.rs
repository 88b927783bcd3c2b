//! Reads the bodies and older versions of a session, in whichever format they were stored.
//!
//! Slots are reused. So a function that takes a record needs the view from which that record was read.

use super::MAX_OLDER_VERSIONS;
use super::list::{self, Listed};
use crate::codec::{self, Blob};
use crate::id::{ChunkId, SessionKey, Version};
use crate::limits::{MAX_CHUNK_BYTES, MAX_MOVED_REVISIONS_BYTES};
use crate::shard::{Body, DeltaBase, EqualVersions, Live, Record, Revision, revision};
use crate::state::{Key, StateError, StateRead};
use crate::time::UnixMillis;

/// Where a body is stored, in the view from which its record was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodyPlace(pub Key);

impl BodyPlace {
    /// Slot 0 is the key under which earlier formats store the current body.
    pub(super) const fn of_slot(SessionKey { tenant, session }: SessionKey, slot: u8) -> Self {
        Self(match slot {
            0 => Key::Body(tenant, session),
            slot => Key::BodySlot(tenant, session, slot),
        })
    }

    /// The body, still sealed.
    ///
    /// # Errors
    /// When the state cannot be read, or lacks the body.
    pub fn load(self, state: &impl StateRead) -> Result<Body, StateError> {
        self.find(state)?
            .ok_or_else(|| StateError::Damaged("a session has no body".to_owned()))
    }

    /// The body, if it is stored. A delta gets its base.
    pub(in crate::shard) fn find(self, state: &impl StateRead) -> Result<Option<Body>, StateError> {
        let mut body = self.as_stored(state)?;
        if let Some(Body::Delta { base, .. }) = &mut body
            && let DeltaBase::Slot(slot) = *base
            && let Key::Body(tenant, session) | Key::BodySlot(tenant, session, _) = self.0
        {
            let sealed = Self::of_slot(SessionKey::new(tenant, session), slot)
                .as_stored(state)?
                .and_then(Body::into_base);
            *base = DeltaBase::Sealed(
                sealed.ok_or_else(|| StateError::Damaged("a delta has no base".to_owned()))?,
            );
        }
        Ok(body)
    }

    pub(super) fn as_stored(self, state: &impl StateRead) -> Result<Option<Body>, StateError> {
        Ok(state
            .get(&self.0)?
            .as_ref()
            .map(codec::decode_shared)
            .transpose()?)
    }

    pub(in crate::shard) fn chunks(
        self,
        state: &impl StateRead,
    ) -> Result<Vec<ChunkId>, StateError> {
        Ok(match self.as_stored(state)? {
            Some(Body::Chunked { chunks, .. }) => chunks,
            Some(Body::Inline(_) | Body::Delta { .. }) | None => Vec::new(),
        })
    }
}

impl Live {
    /// Where the current body is.
    #[must_use]
    pub fn body_place(&self, key: SessionKey) -> BodyPlace {
        BodyPlace::of_slot(key, self.versions().slot)
    }
}

impl Record {
    /// The record of the stored content: of a session that lives here, of a deleted one that can be restored, or of a
    /// copy.
    pub fn content_mut(&mut self) -> Option<&mut Live> {
        match self {
            Self::Live(live) => Some(live),
            Self::Tombstone(tombstone) => tombstone.restorable.as_deref_mut(),
            Self::Replica(replica) => Some(&mut replica.live),
            Self::Moved(_) | Self::Erased(_) => None,
        }
    }
}

/// The current or an older version of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredVersion {
    /// The last version with this content.
    pub version: Version,
    /// The other versions with this content.
    pub equal_versions: EqualVersions,
    /// Log time of the write that brought the content.
    pub first_written: UnixMillis,
    /// Log time of the last write with this content.
    pub written: UnixMillis,
    /// Log time of the write that replaced it; `None` for the current version.
    pub replaced: Option<UnixMillis>,
    /// Log time at which it is removed at the latest, if the plan limits the time.
    pub until: Option<UnixMillis>,
    /// Length of the document's sections before compression, in bytes.
    pub plain_bytes: u64,
    /// The sealed note.
    pub note: Option<Blob>,
    /// Whether it has the content of one of the session's good versions.
    pub is_good: bool,
    /// Whether it is an older version that was the current one at the end of one of the past seven UTC days.
    pub is_last_of_day: bool,
    /// Where its body is.
    pub body: BodyPlace,
}

impl StoredVersion {
    /// Whether `version` had this content. Equal saves, moves, undeletions and restores change only the version.
    #[must_use]
    pub fn has_content_of(&self, live: &Live, version: Version) -> bool {
        live.is_same_content(self.version, &self.equal_versions, version)
    }
}

/// All stored versions of a session, the oldest first. The last one is the current version.
///
/// # Errors
/// When the state cannot be read.
pub fn stored_versions(
    state: &impl StateRead,
    key: SessionKey,
    live: &Live,
    now: UnixMillis,
) -> Result<Vec<StoredVersion>, StateError> {
    let older = older(state, key, live)?
        .into_iter()
        .map(|listed| StoredVersion {
            version: listed.version,
            first_written: listed.equal_versions.first_written(listed.written),
            written: listed.written,
            replaced: Some(listed.replaced),
            until: listed.until,
            plain_bytes: listed.plain_bytes,
            is_good: listed.is_good(live),
            is_last_of_day: listed.is_last_of_day(now),
            body: listed.place(key),
            equal_versions: listed.equal_versions,
            note: listed.note,
        });
    let current = StoredVersion {
        version: live.version,
        equal_versions: live.equal_versions.0.clone(),
        first_written: live.equal_versions.first_written(live.updated),
        written: live.updated,
        replaced: None,
        until: None,
        plain_bytes: live.plain_bytes,
        note: live.note().cloned(),
        is_good: live.is_good(live.version, &live.equal_versions),
        is_last_of_day: false,
        body: live.body_place(key),
    };
    Ok(older.chain([current]).collect())
}

/// The current body of a session, a copy or a deleted session, by the record in the same view.
///
/// # Errors
/// When the state cannot be read.
pub fn current_body(state: &impl StateRead, key: SessionKey) -> Result<Option<Body>, StateError> {
    let mut record = Record::load(state, key.tenant, key.session)?;
    match record.as_mut().and_then(Record::content_mut) {
        Some(live) => live.body_place(key).find(state),
        None => Ok(None),
    }
}

/// The body that a command has just stored, as watches get it. They may open it after its base has left the state.
pub(in crate::shard) fn with_base(
    state: &impl StateRead,
    key: SessionKey,
    live: &Live,
    body: &Body,
) -> Result<Body, StateError> {
    if matches!(
        body,
        Body::Delta {
            base: DeltaBase::Current,
            ..
        }
    ) {
        live.body_place(key).load(state)
    } else {
        Ok(body.clone())
    }
}

/// The stored older versions of a session, the oldest first, at most `limit`.
///
/// # Errors
/// When the state cannot be read.
pub fn revisions(
    state: &impl StateRead,
    key: SessionKey,
    limit: usize,
) -> Result<Vec<(Version, Revision)>, StateError> {
    let mut found = Vec::new();
    for listed in load_older(state, key)?.into_iter().take(limit) {
        let chunks = listed.chunks(state, key)?;
        found.push((listed.version, listed.into_revision(chunks)));
    }
    Ok(found)
}

/// See [`Revision::with_content_of`].
pub(in crate::shard) fn find_older(
    state: &impl StateRead,
    key: SessionKey,
    version: Version,
) -> Result<Option<(BodyPlace, Revision)>, StateError> {
    let is_wanted =
        |listed: &Listed| listed.version == version || listed.equal_versions.contains(version);
    let Some(listed) = load_older(state, key)?.into_iter().find(is_wanted) else {
        return Ok(None);
    };
    let chunks = listed.chunks(state, key)?;
    Ok(Some((listed.place(key), listed.into_revision(chunks))))
}

/// The older versions for a move or a backup, the oldest first. The good ones and then the newest are taken as far as
/// they fit into [`MAX_MOVED_REVISIONS_BYTES`].
pub(in crate::shard) fn older_for_transfer(
    state: &impl StateRead,
    key: SessionKey,
    live: &Live,
) -> Result<Vec<(Version, Revision, Body)>, StateError> {
    let mut candidates = older(state, key, live)?;
    candidates.sort_by_key(|listed| listed.is_good(live));
    let (mut taken, mut room) = (Vec::new(), MAX_MOVED_REVISIONS_BYTES);
    for listed in candidates.into_iter().rev() {
        let Some(body) = listed.place(key).find(state)? else {
            break;
        };
        let mut bytes = body.weight().saturating_add(listed.note_bytes());
        if live.moving.is_some() && !listed.is_good(live) {
            // The session's writes wait until these chunks are sent. Those of good versions are sent ahead.
            bytes = bytes.saturating_add(body.chunks().len().saturating_mul(MAX_CHUNK_BYTES));
        }
        if let Some(left) = room.checked_sub(bytes) {
            room = left;
            taken.push((
                listed.version,
                listed.into_revision(body.chunks().to_vec()),
                body,
            ));
        } else if !listed.is_good(live) {
            break;
        }
    }
    taken.sort_by_key(|(version, ..)| *version);
    Ok(taken)
}

pub(super) fn load_older(
    state: &impl StateRead,
    key: SessionKey,
) -> Result<Vec<Listed>, StateError> {
    let mut record = Record::load(state, key.tenant, key.session)?;
    match record.as_mut().and_then(Record::content_mut) {
        Some(live) => older(state, key, live),
        None => Ok(Vec::new()),
    }
}

pub(super) fn older(
    state: &impl StateRead,
    key: SessionKey,
    live: &Live,
) -> Result<Vec<Listed>, StateError> {
    if live.revisions == 0 {
        return Ok(Vec::new());
    }
    if let Some(older) = list::decode(live)? {
        return Ok(older);
    }
    let rows = revision::rows(state, key, MAX_OLDER_VERSIONS)?.into_iter();
    Ok(rows
        .map(|(version, revision)| Listed::of(version, revision, None))
        .collect())
}

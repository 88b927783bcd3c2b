//! The list of older versions in a session's record, with one `Due` row and one `Retained` row for all of them.
//!
//! A write moves a row only if it is missing or too late. Sweep and trim consult the list, and move the row that was too
//! early.

use bincode::de::{Decode, Decoder};
use bincode::error::DecodeError;
use bytes::Bytes;

use super::{BodyPlace, MAX_OLDER_VERSIONS};
use crate::codec::{self, Blob};
use crate::id::{ChunkId, SessionKey, Version};
use crate::shard::{EqualVersions, Live, Revision};
use crate::state::{Due, Key, StateError, StateRead, StateWrite};
use crate::tagged::Added;
use crate::tagged_fields;
use crate::time::UnixMillis;

/// Stands for the version in the keys of a list's rows.
pub(in crate::shard) const WHOLE_LIST: Version = Version::ZERO;

/// The encoded size of a usual [`Listed`] without its note, in bytes.
const LISTED_BYTES: usize = 64;

/// An older version. [`Revision`] describes the fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Listed {
    pub(super) version: Version,
    /// `None` for a body that an earlier format has stored as [`Key::RevisionBody`].
    pub(super) slot: Option<u8>,
    /// The slot of its base, if it is a delta that shares one.
    pub(super) base: Option<u8>,
    pub(super) written: UnixMillis,
    pub(super) replaced: UnixMillis,
    pub(super) plain_bytes: u64,
    pub(super) until: Option<UnixMillis>,
    /// Only the body has the ids of its chunks.
    pub(super) has_chunks: bool,
    pub(super) equal_versions: EqualVersions,
    pub(super) note: Option<Blob>,
    /// In a copy: whether the session's home region may lack this version. Since format 16.
    pub(super) needs_handover: bool,
}

tagged_fields!(Listed {
    1: version, 2: slot, 3: written, 4: replaced, 5: plain_bytes
} optional { 6: until, 7: has_chunks, 8: equal_versions, 9: note, 10: base, 11: needs_handover });

impl Listed {
    pub(super) fn of(version: Version, revision: Revision, slot: Option<u8>) -> Self {
        Self {
            version,
            slot,
            base: None,
            written: revision.written,
            replaced: revision.replaced,
            plain_bytes: revision.plain_bytes,
            until: revision.until,
            has_chunks: !revision.chunks.is_empty(),
            equal_versions: revision.equal_versions.0,
            note: revision.note.0,
            needs_handover: false,
        }
    }

    pub(super) fn into_revision(self, chunks: Vec<ChunkId>) -> Revision {
        Revision {
            written: self.written,
            replaced: self.replaced,
            equal_versions: Added(self.equal_versions),
            until: self.until,
            note: Added(self.note),
            plain_bytes: self.plain_bytes,
            chunks,
        }
    }

    pub(super) const fn place(&self, key: SessionKey) -> BodyPlace {
        match self.slot {
            Some(slot) => BodyPlace::of_slot(key, slot),
            None => BodyPlace(Key::RevisionBody(key.tenant, key.session, self.version)),
        }
    }

    /// Identifies its content, whichever equal version a region has stored it under.
    pub(super) fn first_version(&self) -> Version {
        self.equal_versions.first_version(self.version)
    }

    /// The slots that it needs.
    pub(super) fn slots(&self) -> impl Iterator<Item = u8> + use<> {
        self.slot.into_iter().chain(self.base)
    }

    /// The body is read only if it has chunks.
    pub(super) fn chunks(
        &self,
        state: &impl StateRead,
        key: SessionKey,
    ) -> Result<Vec<ChunkId>, StateError> {
        if self.has_chunks {
            self.place(key).chunks(state)
        } else {
            Ok(Vec::new())
        }
    }

    pub(super) fn note_bytes(&self) -> usize {
        self.note.as_ref().map_or(0, |note| note.0.len())
    }
}

/// Decodes as a vector, with capacity for the version that a write adds.
struct List(Vec<Listed>);

impl<C> Decode<C> for List {
    fn decode<D: Decoder<Context = C>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let length = usize::decode(decoder)?;
        let mut older = Vec::with_capacity(length.min(MAX_OLDER_VERSIONS).saturating_add(1));
        for _ in 0..length {
            older.push(Listed::decode(decoder)?);
        }
        Ok(Self(older))
    }
}

/// The list of a record, the oldest first. `None` if the session has no older versions, or has them in rows.
pub(super) fn decode(live: &Live) -> Result<Option<Vec<Listed>>, StateError> {
    let older = live.versions().older.as_ref();
    let list = older.map(|older| codec::decode_shared::<List>(&older.0));
    Ok(list.transpose()?.map(|list| list.0))
}

/// The bytes that count for the tenant's budget.
pub(super) fn plain_bytes(older: &[Listed]) -> u64 {
    let lengths = older.iter().map(|listed| listed.plain_bytes);
    lengths.fold(0, u64::saturating_add)
}

/// The bytes of a record's list that count for the tenant's budget.
pub(in crate::shard) fn listed_bytes(live: &Live) -> Result<u64, StateError> {
    Ok(decode(live)?.map_or(0, |older| plain_bytes(&older)))
}

/// What becomes of a row that is too early.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EarlyRows {
    Stay,
    Move,
}

/// Puts a list into the record, and stores its rows.
pub(super) fn store(
    state: &mut impl StateWrite,
    key: SessionKey,
    live: &mut Live,
    older: &[Listed],
    early: EarlyRows,
) {
    let choose = |stored: Option<UnixMillis>, exact: Option<UnixMillis>| match stored {
        Some(_) if early == EarlyRows::Stay => stored.min(exact),
        Some(_) | None => exact,
    };
    let before = live.versions();
    let due = choose(
        before.due,
        older.iter().filter_map(|listed| listed.until).min(),
    );
    let retained = choose(
        before.retained,
        older.iter().map(|listed| listed.rank(live)).min(),
    );
    move_row(state, before.due, due, |at| due_key(key, at));
    move_row(state, before.retained, retained, |at| retained_key(key, at));
    let has_handover = older.iter().any(|listed| listed.needs_handover);
    if has_handover && !before.has_handover {
        state.put(handover_key(key), Bytes::new());
    } else if before.has_handover && !has_handover {
        state.delete(handover_key(key));
    }
    let fields = older.len().saturating_mul(LISTED_BYTES);
    let capacity = older
        .iter()
        .map(Listed::note_bytes)
        .fold(fields, usize::saturating_add);
    let encoded = (!older.is_empty()).then(|| Blob(codec::encode_with_capacity(&older, capacity)));
    live.revisions = u32::try_from(older.len()).unwrap_or(u32::MAX);
    live.edit_versions(|versions| {
        (versions.older, versions.due, versions.retained) = (encoded, due, retained);
        versions.has_handover = has_handover;
    });
}

/// Stores the `Due` row that a sweep has taken again, for a later time.
pub(super) fn postpone(
    state: &mut impl StateWrite,
    key: SessionKey,
    live: &mut Live,
    until: UnixMillis,
) {
    state.put(due_key(key, until), Bytes::new());
    live.edit_versions(|versions| versions.due = Some(until));
}

pub(super) fn remove_rows(state: &mut impl StateWrite, key: SessionKey, live: &Live) {
    let versions = live.versions();
    move_row(state, versions.due, None, |at| due_key(key, at));
    move_row(state, versions.retained, None, |at| retained_key(key, at));
    if versions.has_handover {
        state.delete(handover_key(key));
    }
}

fn move_row(
    state: &mut impl StateWrite,
    from: Option<UnixMillis>,
    to: Option<UnixMillis>,
    key_at: impl Fn(UnixMillis) -> Key,
) {
    if from == to {
        return;
    }
    if let Some(from) = from {
        state.delete(key_at(from));
    }
    if let Some(to) = to {
        state.put(key_at(to), Bytes::new());
    }
}

pub(super) const fn handover_key(key: SessionKey) -> Key {
    Key::PendingHandover(key.tenant, key.session)
}

const fn due_key(key: SessionKey, at: UnixMillis) -> Key {
    Key::Due(at, Due::Revision(key.tenant, key.session, WHOLE_LIST))
}

pub(super) const fn retained_key(key: SessionKey, at: UnixMillis) -> Key {
    Key::Retained(key.tenant, at, key.session, WHOLE_LIST)
}

/// The keys of the bodies and rows that a record names, and the bytes of its list. Asserts V-2.
#[cfg(test)]
pub(in crate::shard) fn checked_rows(key: SessionKey, live: &Live) -> (Vec<Key>, u64) {
    let (older, versions) = (
        decode(live).expect("a list").unwrap_or_default(),
        live.versions(),
    );
    let mut keys = vec![live.body_place(key).0];
    for listed in &older {
        keys.push(listed.place(key).0);
        assert!(versions.retained.is_some_and(|at| at <= listed.rank(live)));
        assert!(listed.until.is_none() || versions.due.is_some());
        assert_eq!(u32::try_from(older.len()), Ok(live.revisions));
    }
    for base in older
        .iter()
        .filter_map(|listed| listed.base)
        .chain(versions.base)
    {
        let base = BodyPlace::of_slot(key, base).0;
        if !keys.contains(&base) {
            keys.push(base);
        }
    }
    keys.extend(versions.due.map(|at| due_key(key, at)));
    keys.extend(versions.retained.map(|at| retained_key(key, at)));
    keys.extend(versions.has_handover.then(|| handover_key(key)));
    (keys, plain_bytes(&older))
}

//! What writes, transfers, sweeps and trims do to a session's versions. Entries of formats before 15 change rows
//! (`revision.rs`). A function that is given a record leaves it to the caller to store it.

use super::list::{self, EarlyRows, Listed};
use super::{BodyPlace, MAX_OLDER_VERSIONS, keep};
use crate::codec;
use crate::format::Format;
use crate::id::{ChunkId, SessionKey, TenantId, Version};
use crate::shard::retained::{RetainedChange, Trimmed};
use crate::shard::{Body, DeltaBase, Live, Record, Revision, chunk, revision};
use crate::state::{StateError, StateWrite};
use crate::tenant::Retention;
use crate::time::UnixMillis;

/// What is left to do after a change of the older versions.
#[derive(Default)]
#[must_use]
pub(in crate::shard) struct Released {
    /// The chunks that lose a reference. Those of a new body must get theirs first, because bodies may share a chunk.
    pub(in crate::shard) chunks: Vec<ChunkId>,
    /// The change of the tenant's sum.
    pub(in crate::shard) retained: RetainedChange,
}

impl Released {
    fn of_chunks(chunks: Vec<ChunkId>) -> Self {
        let retained = RetainedChange::default();
        Self { chunks, retained }
    }

    pub(in crate::shard) fn apply(
        self,
        state: &mut impl StateWrite,
        tenant: TenantId,
    ) -> Result<(), StateError> {
        chunk::remove_references(state, &self.chunks)?;
        self.retained.apply(state, tenant)
    }
}

/// A list while it is changed.
pub(super) struct Edit {
    key: SessionKey,
    pub(super) older: Vec<Listed>,
    /// The versions that were taken out of `older`.
    pub(super) dropped: Vec<Listed>,
    /// The bytes of the list that the tenant's sum has.
    counted: u64,
}

impl Edit {
    pub(super) fn of(key: SessionKey, older: Vec<Listed>) -> Self {
        Self {
            key,
            counted: list::plain_bytes(&older),
            older,
            dropped: Vec::new(),
        }
    }

    /// Decodes the record's list, or converts the rows of an earlier format.
    pub(super) fn open(
        state: &mut impl StateWrite,
        key: SessionKey,
        live: &Live,
    ) -> Result<Self, StateError> {
        let mut edit = Self::of(key, list::decode(live)?.unwrap_or_default());
        if edit.older.is_empty() && live.revisions > 0 {
            for (version, revision) in revision::rows(state, key, MAX_OLDER_VERSIONS)? {
                revision::remove_rows(state, key, version, &revision)?;
                edit.older.push(Listed::of(version, revision, None));
            }
        }
        Ok(edit)
    }

    fn is_needed(&self, slot: u8) -> bool {
        self.older
            .iter()
            .flat_map(Listed::slots)
            .any(|needed| needed == slot)
    }

    /// A slot for a body with this base: that of a dropped version, or else the lowest unused one.
    fn free_slot(&self, base: Option<u8>) -> Result<u8, StateError> {
        let is_free = |slot: &u8| Some(*slot) != base && !self.is_needed(*slot);
        let dropped = self.dropped.iter().flat_map(Listed::slots).find(is_free);
        let slot = dropped.or_else(|| (0..=u8::MAX).find(is_free));
        slot.ok_or_else(too_many_versions)
    }

    /// Sorts a list that has versions of several regions, and drops the oldest ordinary ones for which it has no room.
    fn sort_and_limit(&mut self, live: &Live) {
        self.older.sort_by_key(|listed| listed.version);
        while self.older.len() > MAX_OLDER_VERSIONS {
            let ordinary = self.older.iter().position(|listed| !listed.is_good(live));
            self.dropped.push(self.older.remove(ordinary.unwrap_or(0)));
        }
    }

    /// Gives the list to a record from another region, and stores that record's body. `before` is the record that had
    /// the list. Its current version must be in `older` or `dropped`.
    pub(super) fn finish_for(
        mut self,
        state: &mut impl StateWrite,
        before: Option<&Live>,
        live: &mut Live,
        body: &Body,
    ) -> Result<(), StateError> {
        self.sort_and_limit(live);
        let (key, slot) = (self.key, self.free_slot(None)?);
        live.forget_slots();
        if let Some(before) = before {
            let rows = before.versions();
            live.edit_versions(|versions| {
                (versions.due, versions.retained) = (rows.due, rows.retained);
                (versions.slot, versions.has_handover) = (slot, rows.has_handover);
            });
            if !self.older.is_empty() {
                live.take_base_of(before);
            }
        }
        let released = self.finish(state, live, EarlyRows::Stay)?;
        put_body(state, key, live, body);
        released.apply(state, key.tenant)
    }

    /// Deletes the dropped bodies and their bases, but for those whose slots another version needs.
    fn delete_dropped(
        &self,
        state: &mut impl StateWrite,
        live: &Live,
    ) -> Result<Released, StateError> {
        let mut chunks = Vec::new();
        for listed in &self.dropped {
            chunks.extend(listed.chunks(state, self.key)?);
            if listed.slot.is_none() {
                state.delete(listed.place(self.key).0);
            }
            for slot in listed.slots() {
                if live.versions().slots().all(|current| current != slot) && !self.is_needed(slot) {
                    state.delete(BodyPlace::of_slot(self.key, slot).0);
                }
            }
        }
        let retained = RetainedChange {
            added: list::plain_bytes(&self.older),
            removed: self.counted,
        };
        Ok(Released { chunks, retained })
    }

    pub(super) fn finish(
        self,
        state: &mut impl StateWrite,
        live: &mut Live,
        early: EarlyRows,
    ) -> Result<Released, StateError> {
        list::store(state, self.key, live, &self.older, early);
        self.delete_dropped(state, live)
    }
}

fn too_many_versions() -> StateError {
    StateError::Damaged("a session lists too many versions".to_owned())
}

fn writes_rows(state: &impl StateWrite) -> bool {
    state.format() < Format::VERSION_LISTS
}

/// Keeps the current version as an older one if the plan says so, drops the surplus, and chooses the slot in which
/// [`put_body`] stores `next`.
pub(in crate::shard) fn archive_current(
    state: &mut impl StateWrite,
    key: SessionKey,
    live: &mut Live,
    next: &Body,
    retention: Retention,
    now: UnixMillis,
) -> Result<Released, StateError> {
    if writes_rows(state) {
        return revision::archive_current(state, key, live, retention, now)
            .map(Released::of_chunks);
    }
    let equal_versions = std::mem::take(&mut live.equal_versions).0;
    let current = live.versions();
    let base = matches!(
        next,
        Body::Delta {
            base: DeltaBase::Current,
            ..
        }
    )
    .then(|| current.base.unwrap_or(current.slot));
    if retention.revisions_kept() == 0 && live.revisions == 0 && base.or(current.base).is_none() {
        return revision::body_chunks(state, key, live).map(Released::of_chunks);
    }
    let mut edit = Edit::open(state, key, live)?;
    let versions = live.versions.get_or_insert_default();
    if base.or(versions.base).is_some() {
        versions.bases_until = versions
            .bases_until
            .into_iter()
            .chain(retention.revision_end(now))
            .min();
    }
    edit.older.push(Listed {
        version: live.version,
        slot: Some(versions.slot),
        base: versions.base,
        written: live.updated,
        replaced: now,
        plain_bytes: live.plain_bytes,
        until: retention.revision_end(now),
        has_chunks: live.chunks > 0,
        equal_versions,
        note: versions.note.take(),
        needs_handover: false,
    });
    edit.dropped = keep::take_surplus(&mut edit.older, live, retention, now);
    let slot = edit.free_slot(base)?;
    live.edit_versions(|versions| (versions.slot, versions.base) = (slot, base));
    edit.finish(state, live, EarlyRows::Stay)
}

/// Drops the older versions that this retention does not keep.
pub(in crate::shard) fn drop_surplus(
    state: &mut impl StateWrite,
    key: SessionKey,
    live: &mut Live,
    retention: Retention,
    now: UnixMillis,
) -> Result<Released, StateError> {
    if writes_rows(state) || live.revisions == 0 {
        let surplus = live.revisions.saturating_sub(retention.revisions_kept());
        live.revisions = live.revisions.saturating_sub(surplus);
        return revision::drop_oldest(state, key, surplus).map(Released::of_chunks);
    }
    let mut edit = Edit::open(state, key, live)?;
    edit.dropped = keep::take_surplus(&mut edit.older, live, retention, now);
    edit.finish(state, live, EarlyRows::Stay)
}

/// Updates the order of trimming after the good versions have changed without a write.
pub(in crate::shard) fn note_good_versions(
    state: &mut impl StateWrite,
    key: SessionKey,
    live: &mut Live,
) -> Result<(), StateError> {
    if writes_rows(state) || live.revisions == 0 {
        return Ok(());
    }
    let edit = Edit::open(state, key, live)?;
    edit.finish(state, live, EarlyRows::Stay)?
        .apply(state, key.tenant)
}

/// Stores the current body in the slot that the record names. Its chunks get no reference here.
pub(in crate::shard) fn put_body(
    state: &mut impl StateWrite,
    key: SessionKey,
    live: &Live,
    body: &Body,
) {
    let stored = match (body, live.versions().base) {
        (Body::Delta { delta, .. }, Some(slot)) => encode(&Body::Delta {
            base: DeltaBase::Slot(slot),
            delta: delta.clone(),
        }),
        _ => encode(body),
    };
    state.put(live.body_place(key).0, stored);
}

fn encode(body: &Body) -> bytes::Bytes {
    codec::encode_with_capacity(body, body.weight().saturating_add(16))
}

/// Removes the current body with its base and its references to chunks. No older version may stay.
pub(in crate::shard) fn release_body(
    state: &mut impl StateWrite,
    key: SessionKey,
    live: &Live,
) -> Result<(), StateError> {
    let chunks = revision::body_chunks(state, key, live)?;
    for slot in live.versions().slots() {
        state.delete(BodyPlace::of_slot(key, slot).0);
    }
    chunk::remove_references(state, &chunks)
}

/// Removes all older versions with their rows and their references to chunks.
pub(in crate::shard) fn remove_older(
    state: &mut impl StateWrite,
    key: SessionKey,
    live: &Live,
) -> Result<(), StateError> {
    let Some(older) = list::decode(live)? else {
        let chunks = revision::drop_oldest(state, key, live.revisions)?;
        return chunk::remove_references(state, &chunks);
    };
    list::remove_rows(state, key, live);
    let mut edit = Edit::of(key, older);
    edit.dropped = std::mem::take(&mut edit.older);
    edit.delete_dropped(state, live)?.apply(state, key.tenant)
}

/// Stores the bodies of a transferred session. Their chunks have their references already.
pub(in crate::shard) fn install(
    state: &mut impl StateWrite,
    key: SessionKey,
    live: &mut Live,
    body: &Body,
    older: Vec<(Version, Revision, Body)>,
) -> Result<(), StateError> {
    live.forget_slots();
    put_body(state, key, live, body);
    if writes_rows(state) {
        live.revisions = u32::try_from(older.len()).unwrap_or(u32::MAX);
        for (version, revision, body) in older {
            revision::store_revision(state, key, version, &revision, encode(&body))?;
        }
        return Ok(());
    }
    let mut edit = Edit::of(key, Vec::new());
    let mut slots = (1..=u8::MAX).take(MAX_OLDER_VERSIONS);
    for (version, revision, body) in older.into_iter().rev() {
        // Only an altered backup has more versions than slots.
        let Some(slot) = slots.next() else {
            chunk::remove_references(state, &revision.chunks)?;
            continue;
        };
        let listed = Listed::of(version, revision, Some(slot));
        state.put(listed.place(key).0, encode(&body));
        edit.older.push(listed);
    }
    edit.older.reverse();
    edit.finish(state, live, EarlyRows::Move)?
        .apply(state, key.tenant)
}

/// Adds older versions from another region, except contents that the session has. Their chunks have their references
/// already.
pub(super) fn add_older(
    state: &mut impl StateWrite,
    key: SessionKey,
    live: &mut Live,
    older: Vec<(Version, Revision, Body)>,
) -> Result<(), StateError> {
    if older.is_empty() {
        return Ok(());
    }
    let mut edit = Edit::open(state, key, live)?;
    for (version, revision, body) in older {
        let mut listed = Listed::of(version, revision, None);
        if live.has_content(&edit.older, &listed) {
            chunk::remove_references(state, body.chunks())?;
            continue;
        }
        let is_current = |slot: u8| live.versions().slots().any(|current| current == slot);
        let slot = (0..=u8::MAX).find(|slot| !is_current(*slot) && !edit.is_needed(*slot));
        listed.slot = Some(slot.ok_or_else(too_many_versions)?);
        state.put(listed.place(key).0, encode(&body));
        edit.older.push(listed);
        edit.sort_and_limit(live);
        // The next version may take the slot of a dropped one.
        let released = edit.delete_dropped(state, live)?;
        chunk::remove_references(state, &released.chunks)?;
        edit.dropped.clear();
    }
    edit.finish(state, live, EarlyRows::Move)?
        .apply(state, key.tenant)
}

/// Removes the listed versions whose time is over. The sweep has deleted the list's `Due` row.
pub(in crate::shard) fn remove_expired(
    state: &mut impl StateWrite,
    key: SessionKey,
    now: UnixMillis,
) -> Result<(), StateError> {
    let Some(mut record) = Record::load(state, key.tenant, key.session)? else {
        return Ok(());
    };
    let Some(live) = record
        .content_mut()
        .filter(|live| live.versions().due.is_some())
    else {
        return Ok(());
    };
    if let Some(moving) = live.moving {
        // The chunks of the versions are being sent.
        list::postpone(state, key, live, moving.until);
    } else {
        let mut edit = Edit::open(state, key, live)?;
        let is_over = |listed: &mut Listed| listed.until.is_some_and(|until| until <= now);
        edit.dropped = edit.older.extract_if(.., is_over).collect();
        edit.finish(state, live, EarlyRows::Move)?
            .apply(state, key.tenant)?;
    }
    record.put(state, key);
    Ok(())
}

/// Removes the version whose turn it is at the list's `Retained` row with this time, and moves the row to the next one.
/// If the row was too early, it only moves.
pub(in crate::shard) fn trim_one(
    state: &mut impl StateWrite,
    key: SessionKey,
    at: UnixMillis,
) -> Result<Trimmed, StateError> {
    let mut record = Record::load(state, key.tenant, key.session)?;
    let live = record.as_mut().and_then(Record::content_mut);
    let Some(live) = live.filter(|live| live.versions().retained == Some(at)) else {
        state.delete(list::retained_key(key, at));
        return Ok(Trimmed::default());
    };
    if live.moving.is_some() {
        return Ok(Trimmed::default());
    }
    let mut edit = Edit::open(state, key, live)?;
    let first = edit.older.iter().position(|listed| listed.rank(live) <= at);
    edit.dropped
        .extend(first.map(|index| edit.older.remove(index)));
    edit.finish(state, live, EarlyRows::Move)?
        .apply(state, key.tenant)?;
    let next_row = live
        .versions()
        .retained
        .map(|at| list::retained_key(key, at));
    if let Some(record) = record {
        record.put(state, key);
    }
    Ok(Trimmed {
        is_removed: first.is_some(),
        next_row,
    })
}

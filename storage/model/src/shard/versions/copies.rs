//! The older versions of a copy in another region. Since format 16.
//!
//! An update only names the session's good versions. The copy usually has them, because each was once its current
//! version. Otherwise the update is rejected and comes again with their bodies. So a copy never has a good mark whose
//! version is still on its way.
//!
//! A copy lists its versions like a live session, so sweeps, trims, splits and erasures treat both alike.

use super::change::{Edit, add_older};
use super::list::{EarlyRows, Listed};
use super::read;
use crate::id::{SessionKey, Version};
use crate::limits::{MAX_DOCUMENT_BYTES, MAX_INLINE_BYTES, MAX_MOVED_REVISIONS_BYTES};
use crate::shard::{Body, Live, Revision, SessionTransfer};
use crate::state::{StateError, StateRead, StateWrite};

impl SessionTransfer {
    /// Names the good versions in an update for a copy. The newest are taken as far as their bodies fit into one log
    /// entry, and their chunks into one largest document. `state` is the view from which the update was read.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn name_good_versions(
        &mut self,
        state: &impl StateRead,
        key: SessionKey,
    ) -> Result<(), StateError> {
        if self.live.sharing().good_versions.is_empty() {
            return Ok(());
        }
        let (mut inline_room, mut chunk_room) = (MAX_MOVED_REVISIONS_BYTES, MAX_DOCUMENT_BYTES);
        let mut named = Vec::new();
        let older = read::load_older(state, key)?.into_iter().rev();
        for listed in older.filter(|listed| listed.is_good(&self.live)) {
            let (room, most) = if listed.has_chunks {
                (&mut chunk_room, MAX_DOCUMENT_BYTES)
            } else {
                (&mut inline_room, MAX_INLINE_BYTES)
            };
            let bytes = usize::try_from(listed.plain_bytes).unwrap_or(most);
            if let Some(left) = room.checked_sub(bytes.min(most)) {
                *room = left;
                named.push(Listed {
                    slot: None,
                    base: None,
                    note: None,
                    needs_handover: false,
                    ..listed
                });
            }
        }
        self.live
            .edit_versions(|versions| versions.named_good = named);
        Ok(())
    }

    /// Adds the bodies of the named good versions, from the same view.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn attach_good_versions(
        &mut self,
        state: &impl StateRead,
        key: SessionKey,
    ) -> Result<(), StateError> {
        let named = &self.live.versions().named_good;
        for listed in read::load_older(state, key)? {
            if named.iter().any(|good| good.version == listed.version) {
                self.revisions.push(listed.load(state, key)?);
            }
        }
        Ok(())
    }
}

impl Listed {
    /// The version as it travels.
    pub(super) fn load(
        self,
        state: &impl StateRead,
        key: SessionKey,
    ) -> Result<(Version, Revision, Body), StateError> {
        let body = self.place(key).load(state)?;
        Ok((
            self.version,
            self.into_revision(body.chunks().to_vec()),
            body,
        ))
    }

    /// The current version of a record. Only the home region knows when it was replaced and when it expires.
    fn of_current(live: &Live) -> Self {
        Self {
            version: live.version,
            slot: Some(live.versions().slot),
            base: live.versions().base,
            written: live.updated,
            replaced: live.updated,
            plain_bytes: live.plain_bytes,
            until: None,
            has_chunks: live.chunks > 0,
            equal_versions: live.equal_versions.0.clone(),
            note: live.note().cloned(),
            needs_handover: false,
        }
    }

    /// Whether its body can serve as a good version of `live`. A body without a slot is stored under its own version.
    fn serves_as(&self, good: &Self, live: &Live) -> bool {
        self.version == good.version
            || (self.slot.is_some()
                && live.is_same_content(good.version, &good.equal_versions, self.version))
    }
}

/// Whether an update names a good version that neither it nor the stored record `before` has.
pub(in crate::shard) fn lacks_good_versions(
    state: &impl StateRead,
    key: SessionKey,
    before: Option<&Live>,
    update: &SessionTransfer,
) -> Result<bool, StateError> {
    let named = &update.live.versions().named_good;
    if named.len() == update.revisions.len() {
        return Ok(false);
    }
    let Some(before) = before else {
        return Ok(true);
    };
    let mut stored = read::older(state, key, before)?;
    stored.push(Listed::of_current(before));
    let is_stored = |good: &Listed| {
        stored
            .iter()
            .any(|listed| listed.serves_as(good, &update.live))
    };
    Ok(!named.iter().all(is_stored))
}

/// Stores the bodies of an update in place of those of `before`, and returns the copy's record. The chunks have their
/// references already. If the session lived here until now (`was_home`), its history stays for the handover.
pub(in crate::shard) fn store_copy(
    state: &mut impl StateWrite,
    key: SessionKey,
    before: Option<&Live>,
    was_home: bool,
    update: &SessionTransfer,
) -> Result<Live, StateError> {
    // A prepared move suspends sweeps and trims, and a copy is not told when the move is aborted.
    let mut live = Live {
        moving: None,
        ..update.live.clone()
    };
    let mut edit = match before {
        Some(before) => Edit::open(state, key, before)?,
        None => Edit::of(key, Vec::new()),
    };
    let mut stored = std::mem::take(&mut edit.older);
    for listed in &mut stored {
        listed.needs_handover |= was_home;
    }
    stored.extend(before.map(Listed::of_current));
    for good in &live.versions().named_good {
        if let Some(index) = stored
            .iter()
            .position(|listed| listed.serves_as(good, &live))
        {
            let Listed {
                slot,
                base,
                has_chunks,
                note,
                ..
            } = stored.remove(index);
            edit.older.push(Listed {
                slot,
                base,
                has_chunks,
                note,
                ..good.clone()
            });
        }
    }
    let stays =
        |listed: &mut Listed| listed.needs_handover && !live.is_on_lost_branch(listed.version);
    edit.older.extend(stored.extract_if(.., stays));
    edit.dropped = stored;
    edit.finish_for(state, before, &mut live, &update.body)?;
    add_older(state, key, &mut live, update.revisions.clone())?;
    Ok(live)
}

/// Like [`super::install`], in place of a copy. The session gets the copy's good versions, and those that wait for a
/// handover.
pub(in crate::shard) fn install_over_copy(
    state: &mut impl StateWrite,
    key: SessionKey,
    copy: &Live,
    live: &mut Live,
    body: &Body,
    older: Vec<(Version, Revision, Body)>,
) -> Result<(), StateError> {
    let arriving = older
        .iter()
        .map(|(version, revision, _)| Listed::of(*version, revision.clone(), None));
    let arriving: Vec<Listed> = arriving.collect();
    let mut edit = Edit::open(state, key, copy)?;
    for listed in std::mem::take(&mut edit.older) {
        let is_history = listed.needs_handover && !live.is_on_lost_branch(listed.version);
        if (is_history || listed.is_good(live)) && !live.has_content(&arriving, &listed) {
            edit.older.push(Listed {
                needs_handover: false,
                ..listed
            });
        } else {
            edit.dropped.push(listed);
        }
    }
    edit.dropped.push(Listed::of_current(copy));
    edit.finish_for(state, Some(copy), live, body)?;
    add_older(state, key, live, older)
}

/// Drops all older versions but the good ones, because the session moves away and leaves a copy.
pub(in crate::shard) fn keep_only_good(
    state: &mut impl StateWrite,
    key: SessionKey,
    live: &mut Live,
) -> Result<(), StateError> {
    let mut edit = Edit::open(state, key, live)?;
    edit.dropped = edit
        .older
        .extract_if(.., |listed| !listed.is_good(live))
        .collect();
    edit.finish(state, live, EarlyRows::Move)?
        .apply(state, key.tenant)
}

//! `StoreActivity`: replaces the sealed activity of sessions, by compare-and-swap. Since format 15.
//!
//! It changes no version, sequence or time, makes no event and is not billed, so no write fails because of it. It leaves
//! the feed alone: with `geo-sync`, a read would otherwise wait for the successor region because of an earlier read.

use crate::codec::Blob;
use crate::id::SessionKey;
use crate::shard::{Live, Outcome, Record};
use crate::state::{StateError, StateWrite};
use crate::tagged_fields;

/// The new activity of a live or deleted session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActivityUpdate {
    /// The session.
    pub key: SessionKey,
    /// The activity, sealed under the session's key.
    pub activity: Blob,
    /// The [`Live::activity_hash`] that the session must have.
    pub expected: Option<[u8; 16]>,
}

tagged_fields!(ActivityUpdate { 1: key, 2: activity } optional { 3: expected });

impl ActivityUpdate {
    /// The approximate size in bytes.
    #[must_use]
    pub const fn weight(&self) -> usize {
        self.activity.0.len().saturating_add(48)
    }
}

impl Live {
    /// Identifies the stored activity. `None` if there is none.
    #[must_use]
    pub fn activity_hash(&self) -> Option<[u8; 16]> {
        let hash = blake3::hash(&self.sharing().activity.as_ref()?.0);
        hash.as_bytes().first_chunk().copied()
    }
}

/// Counts the updates that are applied. A session that is moving stays as the other region has received it.
pub(super) fn store(
    state: &mut impl StateWrite,
    updates: &[ActivityUpdate],
) -> Result<Outcome, StateError> {
    let mut changed: u32 = 0;
    for update in updates {
        let Some(mut record) = Record::load(state, update.key.tenant, update.key.session)? else {
            continue;
        };
        let live = match &mut record {
            Record::Live(live) => Some(live),
            Record::Tombstone(tombstone) => tombstone.restorable.as_deref_mut(),
            Record::Moved(_) | Record::Replica(_) | Record::Erased(_) => None,
        };
        if let Some(live) = live
            && live.moving.is_none()
            && live.activity_hash() == update.expected
        {
            live.sharing.get_or_insert_default().activity = Some(update.activity.clone());
            record.put(state, update.key);
            changed = changed.saturating_add(1);
        }
    }
    Ok(Outcome::Done { changed })
}

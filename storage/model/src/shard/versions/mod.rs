//! The stored versions of a session. All access to bodies goes through this module.
//!
//! Since format 15, bodies are in numbered slots, and the record lists the older versions. A write takes the slot of the
//! version that it drops, so it stores the record and one body. A session of an earlier format has rows for its older
//! versions (`revision.rs`) until its next write.
//!
//! | file | content |
//! |---|---|
//! | `read.rs` | bodies and lists, for readers |
//! | `change.rs` | what commands do to the versions |
//! | `copies.rs` | the good versions of copies in other regions |
//! | `handover.rs` | brings the history of a region that was lost to the session's new home |
//! | `deltas.rs` | ends deltas before their base outlives its version |
//! | `keep.rs` | which versions stay |
//! | `list.rs` | the list in the record, and its two rows |
//!
//! Invariants:
//! - V-1: Each stored body belongs to one version in its session's record or rows, or is the base of their deltas. Bodies
//!   never move.
//! - V-2: A list's `Due` row and its `Retained` row may be too early, but not too late.
//! - V-3: Slots have a meaning only in the view from which the record was read. They never leave the shard.

mod change;
mod copies;
mod deltas;
mod handover;
mod keep;
mod list;
mod read;

pub(super) use change::{
    Released, archive_current, drop_surplus, install, note_good_versions, put_body, release_body,
    remove_expired, remove_older, trim_one,
};
pub(super) use copies::{install_over_copy, keep_only_good, lacks_good_versions, store_copy};
pub use deltas::{EXPANSION_LEAD, ExpandDelta, newest_delta};
pub use handover::{HandoverStep, next_handover, pending_handovers};
pub use keep::{KEPT_DAYS, MAX_GOOD_VERSIONS, MAX_OLDER_VERSIONS};
#[cfg(test)]
pub(super) use list::checked_rows;
pub(super) use list::{WHOLE_LIST, listed_bytes};
pub use read::{BodyPlace, StoredVersion, current_body, revisions, stored_versions};
pub(super) use read::{find_older, older_for_transfer, with_base};

use crate::codec::Blob;
use crate::shard::Live;
use crate::tagged_fields;
use crate::time::UnixMillis;

/// What a record has about its versions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Versions {
    /// The sealed note of the current version.
    note: Option<Blob>,
    /// The slot of the current body.
    slot: u8,
    /// The slot of its base, if it is a delta that shares one.
    base: Option<u8>,
    /// The encoded list of older versions, if there are any. A plain read does not decode it.
    older: Option<Blob>,
    /// The time in the list's `Due` row.
    due: Option<UnixMillis>,
    /// The time in the list's `Retained` row.
    retained: Option<UnixMillis>,
    /// When the days of the oldest base end. Unlike slots, it travels with the session.
    bases_until: Option<UnixMillis>,
    /// Whether the list has a `PendingHandover` row. Since format 16.
    has_handover: bool,
    /// Only in an update for a copy: the good versions that the copy must keep, without slots and notes. Since format 16.
    named_good: Vec<list::Listed>,
}

tagged_fields!(Versions {} optional {
    1: note, 2: slot, 3: older, 4: due, 5: retained, 6: base, 7: bases_until, 8: has_handover, 9: named_good
});

impl Versions {
    /// The slots that the current version needs.
    fn slots(&self) -> impl Iterator<Item = u8> + use<> {
        [self.slot].into_iter().chain(self.base)
    }
}

/// The versions of a record that stores nothing about them.
static UNLISTED: Versions = Versions {
    note: None,
    slot: 0,
    base: None,
    older: None,
    due: None,
    retained: None,
    bases_until: None,
    has_handover: false,
    named_good: Vec::new(),
};

/// The encoded size of [`Versions`] without its blobs, in bytes.
const FIELDS_BYTES: usize = 40;

impl Live {
    /// The sealed note of the current version.
    #[must_use]
    pub fn note(&self) -> Option<&Blob> {
        self.versions().note.as_ref()
    }

    /// The approximate size of the note and the list, in bytes.
    #[must_use]
    pub fn versions_weight(&self) -> usize {
        self.versions.as_deref().map_or(0, |versions| {
            let blobs = versions.note.iter().chain(&versions.older);
            blobs.fold(FIELDS_BYTES, |sum, blob| sum.saturating_add(blob.0.len()))
        })
    }

    /// Drops slots and list from a record that leaves its shard or outlives its view. The note stays.
    pub fn forget_slots(&mut self) {
        if self.versions.is_some() {
            self.edit_versions(|versions| (versions.slot, versions.base) = (0, None));
            self.forget_list();
        }
    }

    /// Drops the list, after [`remove_older`].
    pub(super) fn forget_list(&mut self) {
        self.edit_versions(|versions| {
            (versions.older, versions.due, versions.retained) = (None, None, None);
            (versions.has_handover, versions.named_good) = (false, Vec::new());
        });
    }

    pub(super) fn set_note(&mut self, note: Option<&Blob>) {
        if self.note() != note {
            self.edit_versions(|versions| versions.note = note.cloned());
        }
    }

    fn versions(&self) -> &Versions {
        self.versions.as_deref().unwrap_or(&UNLISTED)
    }

    /// If nothing is left after the edit, the record has the bytes of earlier formats.
    fn edit_versions(&mut self, edit: impl FnOnce(&mut Versions)) {
        edit(self.versions.get_or_insert_default());
        self.versions.take_if(|versions| **versions == UNLISTED);
    }
}

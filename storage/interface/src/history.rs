//! The versions of a session with their notes, and the request to go back to one. Since format 15.

use std::sync::Arc;

use bincode::{Decode, Encode};
use document::sharing::RollbackReport;
use model::id::Version;
use model::tagged_fields;
use model::tenant::Actor;
use model::time::UnixMillis;

/// Most sites in each list of a note. A session's record has the notes of all its versions.
pub const MAX_NOTED_SITES: usize = 32;
/// Most bytes of the names in such a list.
const MAX_NOTED_BYTES: usize = 512;
/// Most bytes of all lists of a note, so that it has about 1 KiB at most, besides the writer's names.
const MAX_LISTS_BYTES: usize = 768;
/// About the bytes of a restored site besides its name.
const RESTORED_BYTES: usize = 8;

/// What the leader notes of a write that stores a content. It is sealed under the session's key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionNote {
    /// The version that the write made.
    pub version: Version,
    /// The writer. `None` for the system.
    pub by: Option<Arc<Actor>>,
    /// The first of the sites whose names or values have changed, sorted.
    pub sites_changed: Vec<String>,
    /// How many further sites have changed.
    pub more_sites: usize,
    /// What a rollback has restored, with its first sites.
    pub rollback: Option<Box<RollbackReport>>,
}

tagged_fields!(VersionNote { 1: version } optional { 2: by, 3: sites_changed, 4: more_sites, 5: rollback });

impl VersionNote {
    /// Cuts the lists of sites to their bounds.
    pub fn shorten(&mut self) {
        let mut room = MAX_LISTS_BYTES;
        self.more_sites = cut(&mut self.sites_changed, &mut room, String::len);
        if let Some(report) = &mut self.rollback {
            let restored = cut(&mut report.restored, &mut room, |restored| {
                restored.site.len().saturating_add(RESTORED_BYTES)
            });
            let left = cut(&mut report.without_good, &mut room, String::len);
            report.is_partial = restored > 0 || left > 0;
        }
    }
}

/// Takes the bytes of the sites that fit from `room`. Returns how many sites were removed.
fn cut<T>(sites: &mut Vec<T>, room: &mut usize, length: fn(&T) -> usize) -> usize {
    let mut bytes = 0_usize;
    let fitting = sites.iter().take(MAX_NOTED_SITES).take_while(|site| {
        bytes = bytes.saturating_add(length(site));
        bytes <= MAX_NOTED_BYTES.min(*room)
    });
    let count = fitting.count();
    *room = room.saturating_sub(sites.iter().take(count).map(length).sum());
    sites.drain(count..).count()
}

/// One stored content of a session. Writes that change nothing give it further versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryEntry {
    /// The last version with this content.
    pub version: Version,
    /// The first one. No version is missing before it if its revision follows that of the entry before.
    pub first_version: Version,
    /// When the first version was written. A rollback to this time chooses this entry.
    pub since: UnixMillis,
    /// When the last one was written.
    pub written: UnixMillis,
    /// Length of the document before compression, in bytes.
    pub bytes: u64,
    /// When another content replaced it. `None` for the current one.
    pub replaced: Option<UnixMillis>,
    /// When it is removed at the latest.
    pub until: Option<UnixMillis>,
    /// `None` for a content from before format 15. The writer's names are opened.
    pub note: Option<VersionNote>,
    /// The sites whose last good version this is, sorted.
    pub good_for: Vec<String>,
    /// Whether it is kept as the last version of a day.
    pub is_daily: bool,
}

tagged_fields!(HistoryEntry { 1: version, 2: first_version, 3: since, 4: written, 5: bytes } optional {
    6: replaced, 7: until, 8: note, 9: good_for, 10: is_daily
});

/// The stored versions of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    /// The current content.
    pub current: HistoryEntry,
    /// The older ones, the oldest first.
    pub older: Vec<HistoryEntry>,
}

tagged_fields!(History { 1: current, 2: older } optional {});

/// The state to which a rollback goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum RollbackTarget {
    /// That of a stored version.
    Version(Version),
    /// The one that was current at a time.
    Time(UnixMillis),
    /// For each site, the last one that an agent has reported as `ok`.
    LastGood,
}

/// A write that restores an earlier login. The session keeps its name, description, tags and expiry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rollback {
    /// Where to go.
    pub to: RollbackTarget,
    /// The sites to restore, as `site_of` spells them, each with its group. `None`: all.
    pub sites: Option<Vec<String>>,
    /// Whether to restore a token that a refresh may have spent.
    pub force: bool,
}

tagged_fields!(Rollback { 1: to } optional { 2: sites, 3: force });

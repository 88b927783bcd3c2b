//! What a node tells a session's leader about the uses that it has served.
//!
//! A process orders its counts by *stamps*, which only grow. A count never changes once it has a stamp, and each report
//! repeats all counts that may not be stored yet. So the highest stored stamp says exactly what is stored.

use bincode::{Decode, Encode};
use interface::KeyActivity;
use model::id::{RegionId, SessionKey};
use model::tagged_fields;

/// Most API keys in a session's activity.
pub(super) const MAX_KEYS: usize = 32;
/// The memory of a session in a map, without its uses, in bytes.
pub(super) const SESSION_BYTES: usize = 192;
/// The value of [`Report::due`] that has all counts stored at once.
pub(super) const ALL_DUE: u64 = u64::MAX;

/// The uses of one session that one process has served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) key: SessionKey,
    /// The random number of the process.
    pub(super) reporter: u64,
    /// Higher than the stamps in `counts`, and lower than the one that `open` will get.
    pub(super) stamp: u64,
    /// The leader stores the session's activity if that lacks a count with a lower stamp.
    pub(super) due: u64,
    /// With their stamps, the oldest first.
    pub(super) counts: Vec<(u64, KeyActivity)>,
    /// Counts that may still grow. They are shown, and never stored.
    pub(super) open: Vec<KeyActivity>,
}

tagged_fields!(Report { 1: key, 2: reporter, 3: stamp, 4: due, 5: counts, 6: open } optional {});

impl Report {
    /// Whether a count is due that is not stored yet, given the highest stored stamp.
    pub(super) fn is_due(&self, stored: u64) -> bool {
        self.counts
            .iter()
            .any(|(stamp, _)| stored < *stamp && *stamp < self.due)
    }

    /// The approximate memory in bytes.
    pub(super) fn weight(&self) -> usize {
        session_weight(&self.counts, &self.open)
    }
}

/// The leader's answer to a [`Report`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Verdict {
    /// The reporter must keep its counts.
    Received,
    /// The counts up to this stamp are stored.
    Stored(u64),
    /// The shard does not have the session.
    Absent(Absence),
}

/// Why a shard does not have a session's activity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Absence {
    /// This region has the session, or had it last.
    Moved(RegionId),
    /// Any other region may have the session, as after a deletion there.
    Unknown,
    /// The session is erased or has never existed.
    Gone,
}

/// The approximate memory of one key's counts, in bytes.
pub(super) fn use_weight(used: &KeyActivity) -> usize {
    96 + used.by.name.len() + used.by.member.as_ref().map_or(0, String::len)
}

/// The approximate memory of a session with these counts, in bytes.
pub(super) fn session_weight(counts: &[(u64, KeyActivity)], open: &[KeyActivity]) -> usize {
    let uses = counts.iter().map(|(_, used)| used).chain(open);
    SESSION_BYTES + uses.map(use_weight).sum::<usize>()
}

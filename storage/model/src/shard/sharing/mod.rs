//! What a session stores so that several agents can share its login. Since format 15.
//!
//! | file | content |
//! |---|---|
//! | `guard.rs` | what a write has read of the sharing state, and what it changes there |
//! | `share.rs` | `Share`: a change that makes no version |
//! | `placeholder.rs` | the lock of a session that does not exist yet |
//! | `takeover.rs` | what becomes of a lock when another region takes the session over |
//!
//! The site table and the answers are sealed. `apply` stores them and never reads them.
//!
//! Invariants:
//! - L-1: While a lock lives, only writes with its token are applied. `Rename` is the exception.
//! - L-2: No command with the token of an ended lock is applied.
//! - L-3: Each change of the table, the answers or the live lock raises the session's [`ChangeStamp`].
//! - L-4: A site table stays with the content for which it was made.

mod guard;
pub(super) mod placeholder;
mod share;
mod takeover;

pub(super) use guard::guard_of;
pub use guard::{AnswersUpdate, SitesUpdate, WriteGuard};
pub use placeholder::{PLACEHOLDER_GRACE, placeholder};
pub use share::{LockUpdate, Share};

use std::time::Duration;

use crate::codec::Blob;
use crate::id::Version;
use crate::shard::{AlertSchedule, Live};
use crate::sharing::{LockToken, Ticket};
use crate::tagged_fields;
use crate::time::UnixMillis;

/// The lock of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lock {
    /// The token that writes must have.
    pub token: LockToken,
    /// The request that took the lock.
    pub ticket: Ticket,
    /// The first log time at which the lock has ended.
    pub until: UnixMillis,
    /// The sealed name of the holder.
    pub holder: Blob,
    /// The time for which a takeover renews the lock. `None` if a takeover ends it, because the successor region may
    /// miss its end. Since format 16.
    pub takeover_ttl: Option<Duration>,
    /// Whether it is held for one browser request, so that writes without a token wait for it. Since format 16.
    pub is_turn: bool,
    /// Whether the turn lasts until another client asks, so that every request waits for it. Since format 17.
    pub is_kept: bool,
}

tagged_fields!(Lock { 1: token, 2: ticket, 3: until, 4: holder } optional { 5: takeover_ttl, 6: is_turn, 7: is_kept });

/// The lock, the site table and the answers of a session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharingState {
    /// The number of applied [`Share`] commands. Writes leave it as it is.
    pub sequence: u64,
    /// The last lock. It may have ended: see [`Self::live_lock`].
    pub lock: Option<Lock>,
    /// The tickets of the last [`Share`] commands that had one, oldest first; at most `sharing::MAX_TICKETS`.
    pub tickets: Vec<Ticket>,
    /// The sealed site table.
    pub sites: Option<Blob>,
    /// The sealed answers to refresh requests.
    pub answers: Option<Blob>,
    /// Whether the document is older than the last answer of one of its sites.
    pub lacks_answer: bool,
    /// The epoch in which the session last took the table of a lost version, or 0.
    pub chosen_epoch: u32,
    /// Log time of the last [`Share`] that changed the table, for incremental backups.
    pub table_changed: UnixMillis,
    /// The versions whose content stays stored because a site last worked with it; at most `MAX_GOOD_VERSIONS`.
    pub good_versions: Vec<Version>,
    /// When a leader checks the session's health next.
    pub alerts: AlertSchedule,
    /// The sealed list of the API keys that have used the session. It changes without `sequence`.
    pub activity: Option<Blob>,
}

tagged_fields!(SharingState { 1: sequence } optional {
    2: lock, 3: tickets, 4: sites, 5: answers, 6: lacks_answer, 7: chosen_epoch, 8: table_changed,
    9: alerts, 10: good_versions,
    12: activity
});

/// The state of a session that stores none.
pub(super) static UNSHARED: SharingState = SharingState {
    sequence: 0,
    lock: None,
    tickets: Vec::new(),
    sites: None,
    answers: None,
    lacks_answer: false,
    chosen_epoch: 0,
    table_changed: UnixMillis(0),
    good_versions: Vec::new(),
    alerts: AlertSchedule::NEVER,
    activity: None,
};

/// The encoded size of a state or a guard without its blobs and tickets, in bytes.
const FIELDS_BYTES: usize = 80;

impl SharingState {
    /// The lock, if it lives at this log time.
    #[must_use]
    pub fn live_lock(&self, now: UnixMillis) -> Option<&Lock> {
        self.lock.as_ref().filter(|lock| now < lock.until)
    }

    /// Whether a version is from before the choice of a lost version. The table does not know what the choice has
    /// changed, so such a version is no base for a merge.
    #[must_use]
    pub fn is_before_choice(&self, version: Version) -> bool {
        version != Version::ZERO && version.epoch < self.chosen_epoch
    }

    fn live_token(&self, now: UnixMillis) -> Option<LockToken> {
        self.live_lock(now).map(|lock| lock.token)
    }

    fn weight(&self) -> usize {
        let holder = self.lock.as_ref().map(|lock| &lock.holder);
        FIELDS_BYTES
            .saturating_add(size_of_val(self.tickets.as_slice()))
            .saturating_add(size_of_val(self.good_versions.as_slice()))
            .saturating_add(length(holder))
            .saturating_add(length(self.sites.as_ref()))
            .saturating_add(length(self.answers.as_ref()))
            .saturating_add(length(self.activity.as_ref()))
    }
}

fn length(blob: Option<&Blob>) -> usize {
    blob.map_or(0, |blob| blob.0.len())
}

/// Orders all states of one session, also those that have the same version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChangeStamp {
    /// The session's version.
    pub version: Version,
    /// Its [`SharingState::sequence`].
    pub sequence: u64,
}

impl From<Version> for ChangeStamp {
    /// The lowest stamp of a version.
    fn from(version: Version) -> Self {
        let sequence = 0;
        Self { version, sequence }
    }
}

impl Live {
    /// The session's sharing state.
    #[must_use]
    pub fn sharing(&self) -> &SharingState {
        self.sharing.as_deref().unwrap_or(&UNSHARED)
    }

    /// The approximate size of the sharing state, in bytes.
    #[must_use]
    pub fn sharing_weight(&self) -> usize {
        self.sharing.as_deref().map_or(0, SharingState::weight)
    }

    /// Whether an incremental backup needs the session. The last backup was made in the millisecond before `since`. A
    /// later write in that millisecond shows in the version, but a change of the site table does not.
    #[must_use]
    pub fn has_changed_since(&self, since: UnixMillis) -> bool {
        self.updated >= since || self.sharing().table_changed.0.saturating_add(1) >= since.0
    }

    /// The session's version and sequence.
    #[must_use]
    pub fn stamp(&self) -> ChangeStamp {
        ChangeStamp {
            version: self.version,
            sequence: self.sharing().sequence,
        }
    }

    /// Removes a lock whose time is over. It would live again in a region whose log time is behind.
    pub(super) fn remove_ended_lock(&mut self, now: UnixMillis) {
        if let Some(sharing) = self.sharing.as_deref_mut() {
            let ended = sharing.lock.take_if(|lock| lock.until <= now);
            // The copies still have it, so it stays until a leader ends it with a `Share`.
            if let Some(lock) = ended.filter(|lock| lock.takeover_ttl.is_some()) {
                let until = UnixMillis(0);
                sharing.lock = Some(Lock { until, ..lock });
            }
        }
    }

    /// For a state that may return after its tokens were spent. The table stays, and shows which sites need the answers.
    pub(super) fn end_lock_and_drop_answers(&mut self) {
        if let Some(sharing) = self.sharing.as_deref_mut() {
            (sharing.lock, sharing.answers) = (None, None);
        }
    }

    /// Takes the table of a lost version whose content the session gets in this epoch.
    pub(super) fn take_table_of(&mut self, lost: &Self, epoch: u32) {
        let activity = self.sharing().activity.clone();
        self.sharing.clone_from(&lost.sharing);
        if activity.is_some() {
            self.sharing.get_or_insert_default().activity = activity;
        }
        self.end_lock_and_drop_answers();
        if let Some(sharing) = self.sharing.as_deref_mut() {
            sharing.chosen_epoch = epoch;
        }
    }
}

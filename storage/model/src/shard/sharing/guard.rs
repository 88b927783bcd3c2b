//! The guard of a write. A write is applied only to the sharing state from which the leader made it, and only with the
//! token of the live lock.

use bincode::{Decode, Encode};

use super::{FIELDS_BYTES, SharingState, length};
use crate::codec::Blob;
use crate::id::Version;
use crate::shard::{Command, Touch};
use crate::sharing::LockToken;
use crate::tagged_fields;
use crate::tenant::Actor;
use crate::time::UnixMillis;

/// What a write expects of the sharing state, and what it changes there. A write without a guard has the default one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteGuard {
    /// The sequence that the session or its placeholder must have. A deletion ignores it.
    pub sequence: u64,
    /// The token of the lock that must live; `None` if no lock may live.
    pub lock: Option<LockToken>,
    /// `None` if the table and the answers stay.
    pub update: Option<SitesUpdate>,
    /// The client of a deletion or a rollback, for the audit log. No other write has one.
    pub audited: Option<Box<Actor>>,
}

tagged_fields!(WriteGuard { 1: sequence } optional { 2: lock, 3: update, 4: audited });

/// A new site table, and what becomes of the answers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SitesUpdate {
    /// Replaces the sealed table. With `None`, the session has no table afterwards.
    pub sites: Option<Blob>,
    /// The change of the answers.
    pub answers: AnswersUpdate,
    /// Replaces [`SharingState::lacks_answer`].
    pub lacks_answer: bool,
    /// Replaces [`SharingState::good_versions`].
    pub good_versions: Vec<Version>,
    /// When the table can first cause an alert.
    pub alert_due: Option<UnixMillis>,
}

tagged_fields!(SitesUpdate { 1: sites, 2: answers, 3: lacks_answer } optional { 4: alert_due, 5: good_versions });

/// A change of a session's answers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub enum AnswersUpdate {
    /// They stay.
    #[default]
    Keep,
    /// All are removed.
    Drop,
    /// These sealed answers replace them.
    Replace(Blob),
}

/// The guard of a command, if it has one.
pub(in crate::shard) fn guard_of(command: &Command) -> Option<&WriteGuard> {
    let (Command::Create { guard, .. }
    | Command::Update { guard, .. }
    | Command::Delete { guard, .. }
    | Command::Touch(Touch { guard, .. })) = command
    else {
        return None;
    };
    guard.as_deref()
}

impl SharingState {
    /// Whether a write may change the session that has this state.
    pub(in crate::shard) fn admits(&self, write: &Command, now: UnixMillis) -> bool {
        if matches!(write, Command::Rename(_)) {
            return true;
        }
        let guard = guard_of(write);
        let (sequence, token) = guard.map_or((0, None), |guard| (guard.sequence, guard.lock));
        token == self.live_token(now)
            && (sequence == self.sequence || matches!(write, Command::Delete { .. }))
    }
}

impl WriteGuard {
    pub(in crate::shard) fn weight(&self) -> usize {
        FIELDS_BYTES.saturating_add(self.update.as_ref().map_or(0, SitesUpdate::weight))
    }
}

impl SitesUpdate {
    /// Changes a state as `apply` does.
    pub fn apply_to(&self, sharing: &mut SharingState) {
        sharing.sites.clone_from(&self.sites);
        sharing.lacks_answer = self.lacks_answer;
        sharing.good_versions.clone_from(&self.good_versions);
        match &self.answers {
            AnswersUpdate::Keep => {}
            AnswersUpdate::Drop => sharing.answers = None,
            AnswersUpdate::Replace(answers) => sharing.answers = Some(answers.clone()),
        }
    }

    pub(super) fn weight(&self) -> usize {
        let answers = match &self.answers {
            AnswersUpdate::Keep | AnswersUpdate::Drop => 0,
            AnswersUpdate::Replace(answers) => answers.0.len(),
        };
        length(self.sites.as_ref())
            .saturating_add(answers)
            .saturating_add(size_of_val(self.good_versions.as_slice()))
    }
}

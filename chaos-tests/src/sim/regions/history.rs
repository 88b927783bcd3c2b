//! The operations of users in several regions, and the rules for these.
//!
//! Each write adds a number of its own, its *mark*, to the session's document, and removes none. So a document shows
//! which writes it contains.
//!
//! | rule | for tenants with |
//! |---|---|
//! | a version has one content, and within an epoch, later versions contain all writes of earlier ones | any copies |
//! | a write that was refused or answered "unavailable" is in no document | any copies |
//! | a request creates one version | any copies |
//! | a linearizable answer has every write that was acknowledged before the request | none, `geo-sync` |
//! | an existing session is found, and a deleted one is not served | none, `geo-sync` |
//! | at the end, each acknowledged write is in the session's document | none, `geo-sync` |
//! | at the end, each acknowledged write is in the session's document, or in a conflict that can be read | `geo` |
//!
//! With `geo`, a write is acknowledged when its own region has it. If that region is lost, its successor may serve the
//! session without the write until the region returns. So the rules about linearizable answers do not hold for these
//! tenants.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use document::{Served, serve};
use interface::StoredSession;
use model::id::{SessionId, Version};
use model::tenant::replication::ReplicationMode;

use crate::invariants::Violation;

/// The writes in a document.
pub(super) type Marks = BTreeSet<u64>;

/// The name of the document's field with the marks.
pub(super) const FIELD: &str = "marks";

/// The marks in a document.
pub(super) fn marks_of(stored: &StoredSession) -> Marks {
    let text = serve(&Served {
        id: stored.session,
        version: stored.version,
        created: stored.created,
        updated: stored.updated,
        expires: stored.expires,
        sections: &stored.sections,
    });
    let document: serde_json::Value = serde_json::from_slice(&text).unwrap_or_default();
    let marks = document.get(FIELD).and_then(serde_json::Value::as_object);
    let marks = marks.into_iter().flat_map(|marks| marks.keys());
    marks.filter_map(|mark| mark.parse().ok()).collect()
}

/// The known history of one session.
#[derive(Clone, Debug)]
pub(super) struct SessionHistory {
    /// Position of the tenant in the run's list of tenants.
    pub(super) tenant: usize,
    mode: ReplicationMode,
    /// The marks of all writes that were sent, and of those that changed nothing.
    sent: Marks,
    refused: Marks,
    /// For each acknowledged write, the time of the answer and the version that it created.
    acknowledged: BTreeMap<u64, (Duration, Version)>,
    /// The documents that answers have shown.
    versions: BTreeMap<Version, Marks>,
    /// When the deletion was first requested, and when it was acknowledged.
    deletion: (Option<Duration>, Option<Duration>),
}

impl SessionHistory {
    /// Whether every linearizable answer must show all acknowledged writes.
    fn is_strict(&self) -> bool {
        self.mode != ReplicationMode::Geo
    }

    /// When the creation was acknowledged.
    fn made(&self) -> Option<Duration> {
        self.acknowledged.values().map(|(at, _)| *at).min()
    }

    /// Whether the session existed during this whole time, as far as its users know.
    pub(super) fn lived(&self, began: Duration, ended: Duration) -> bool {
        let is_made = self.made().is_some_and(|made| made < began);
        is_made && self.deletion.0.is_none_or(|deleted| deleted > ended)
    }

    /// The newest version that was acknowledged before this time.
    pub(super) fn newest(&self, before: Duration) -> Option<Version> {
        let acknowledged = self.acknowledged.values();
        let known = acknowledged.filter(|(at, _)| *at < before);
        known.map(|(_, version)| *version).max()
    }

    /// Compares a document with all that is known. `asked` is the time of the request if the answer was linearizable.
    fn shown(
        &mut self,
        version: Version,
        marks: Marks,
        asked: Option<Duration>,
    ) -> Result<(), String> {
        if let Some(known) = self.versions.get(&version)
            && *known != marks
        {
            return Err(format!(
                "version {version} has two contents: {known:?} and {marks:?}"
            ));
        }
        let same_epoch = |(other, _): &(&Version, &Marks)| other.epoch == version.epoch;
        let before = self.versions.range(..version).next_back();
        if let Some((other, known)) = before.filter(same_epoch)
            && !known.is_subset(&marks)
        {
            return Err(format!(
                "version {version} lacks what {other} has: {known:?}, then {marks:?}"
            ));
        }
        let after = self.versions.range(version..).next();
        if let Some((other, known)) = after.filter(same_epoch)
            && !marks.is_subset(known)
        {
            return Err(format!(
                "version {other} lacks what {version} has: {marks:?}, then {known:?}"
            ));
        }
        if let Some(asked) = asked.filter(|_| self.is_strict()) {
            let mut known = self.acknowledged.iter().filter(|(_, (at, _))| *at < asked);
            if let Some((mark, (at, by))) = known.find(|(mark, _)| !marks.contains(mark)) {
                return Err(format!(
                    "version {version} lacks write {mark}, which was acknowledged as {by} at {at:?}, before {asked:?}"
                ));
            }
            if let Some(deleted) = self.deletion.1.filter(|deleted| *deleted < asked) {
                return Err(format!("it was deleted at {deleted:?}, but is served"));
            }
        }
        self.versions.insert(version, marks);
        Ok(())
    }

    /// Checks the rules that hold for all documents of the session at the end.
    fn check(&self) -> Result<(), String> {
        for (version, marks) in &self.versions {
            if let Some(mark) = marks.intersection(&self.refused).next() {
                return Err(format!(
                    "write {mark} is in version {version}, but its user was told that nothing was changed"
                ));
            }
            if let Some(mark) = marks.difference(&self.sent).next() {
                return Err(format!(
                    "write {mark} is in version {version}, but was never sent"
                ));
            }
        }
        for (mark, (_, made)) in &self.acknowledged {
            let mut earlier = self.versions.range(..made);
            let twice =
                earlier.find(|(other, marks)| other.epoch == made.epoch && marks.contains(mark));
            if let Some((other, _)) = twice {
                return Err(format!(
                    "write {mark} created version {made}, but is also in {other}"
                ));
            }
        }
        Ok(())
    }
}

/// The histories of all sessions in a run.
#[derive(Debug, Default)]
pub(super) struct History {
    sessions: BTreeMap<SessionId, SessionHistory>,
    /// Number of marks that were given to writes so far.
    marks: u64,
    /// The first violation.
    wrong: Option<Violation>,
}

impl History {
    /// Adds a session that a user is about to create. `tenant` is the position of its tenant.
    pub(super) fn begin(&mut self, session: SessionId, tenant: usize, mode: ReplicationMode) {
        let story = SessionHistory {
            tenant,
            mode,
            sent: Marks::new(),
            refused: Marks::new(),
            acknowledged: BTreeMap::new(),
            versions: BTreeMap::new(),
            deletion: (None, None),
        };
        self.sessions.insert(session, story);
    }

    /// A write is sent. Returns its mark.
    pub(super) fn sent(&mut self, session: SessionId) -> u64 {
        self.marks += 1;
        let mark = self.marks;
        self.change(session, |story| {
            story.sent.insert(mark);
        });
        mark
    }

    fn change(&mut self, session: SessionId, change: impl FnOnce(&mut SessionHistory)) {
        if let Some(story) = self.sessions.get_mut(&session) {
            change(story);
        }
    }

    /// A write was acknowledged.
    pub(super) fn acknowledged(
        &mut self,
        session: SessionId,
        mark: u64,
        at: Duration,
        version: Version,
    ) {
        self.change(session, |story| {
            story.acknowledged.insert(mark, (at, version));
        });
    }

    /// A write changed nothing, according to its answer.
    pub(super) fn refused(&mut self, session: SessionId, mark: u64) {
        self.change(session, |story| {
            story.refused.insert(mark);
        });
    }

    /// The deletion was requested, or acknowledged with `is_done`.
    pub(super) fn deleted(&mut self, session: SessionId, at: Duration, is_done: bool) {
        self.change(session, |story| match is_done {
            true => story.deletion.1 = Some(at),
            false => {
                story.deletion.0.get_or_insert(at);
            }
        });
    }

    /// An answer showed a document. `asked` is the time of the request if the answer was linearizable.
    pub(super) fn shown(&mut self, stored: &StoredSession, asked: Option<Duration>) {
        let Some(story) = self.sessions.get_mut(&stored.session) else {
            return;
        };
        if let Err(text) = story.shown(stored.version, marks_of(stored), asked) {
            self.wrong(stored.session, &text);
        }
    }

    /// A linearizable answer to a request at `asked` said that the session does not exist.
    pub(super) fn absent(&mut self, session: SessionId, asked: Duration) {
        let Some(story) = self.sessions.get(&session).filter(|it| it.is_strict()) else {
            return;
        };
        if story.deletion.0.is_none()
            && let Some(made) = story.made().filter(|made| *made < asked)
        {
            let text =
                format!("it was created at {made:?}, but was not found by a request at {asked:?}");
            self.wrong(session, &text);
        }
    }

    /// Records a violation. Only the first one is kept.
    pub(super) fn wrong(&mut self, session: SessionId, text: &str) {
        let story = self.sessions.get(&session);
        let mode = story.map(|story| story.mode).unwrap_or_default();
        self.wrong.get_or_insert_with(|| Violation {
            id: "users in all regions get correct answers",
            text: format!("{session} ({mode:?}): {text}"),
        });
    }

    /// The newest epoch in which the session was shown.
    pub(super) fn epoch(&self, session: SessionId) -> Option<u32> {
        let versions = &self.sessions.get(&session)?.versions;
        versions.keys().next_back().map(|version| version.epoch)
    }

    /// The histories of all sessions.
    pub(super) fn sessions(&self) -> Vec<(SessionId, SessionHistory)> {
        let sessions = self.sessions.iter();
        sessions
            .map(|(session, story)| (*session, story.clone()))
            .collect()
    }

    /// Checks the final state of a session. `current` has the marks of its document, if it exists, and `conflicts`
    /// those of its conflicts. `ended_at` is the newest version at which a conflict ends with a deletion: writes on
    /// that branch were deleted with it.
    pub(super) fn ended(
        &mut self,
        session: SessionId,
        current: Option<&Marks>,
        conflicts: &Marks,
        ended_at: Option<Version>,
    ) {
        let Some(story) = self.sessions.get(&session) else {
            return;
        };
        let mut acknowledged = story.acknowledged.iter();
        let problem = match current {
            None if story.deletion.0.is_some() || story.acknowledged.is_empty() => None,
            None => Some("it is missing, but no user deleted it".to_owned()),
            Some(_) if story.deletion.1.is_some() && (story.is_strict() || ended_at.is_none()) => {
                Some("it was deleted, but still exists".to_owned())
            }
            Some(marks) => acknowledged
                .find(|(mark, (_, version))| {
                    let in_conflict = conflicts.contains(mark) || ended_at >= Some(*version);
                    !marks.contains(mark) && (story.is_strict() || !in_conflict)
                })
                .map(|(mark, _)| format!("write {mark} was acknowledged, but is missing")),
        };
        if let Some(problem) = problem {
            self.wrong(session, &problem);
        }
    }

    /// Returns the first violation. With `is_over`, it first checks the rules for the end of a run.
    ///
    /// # Errors
    /// The first violated rule.
    pub(super) fn check(&mut self, is_over: bool) -> Result<(), Violation> {
        if is_over {
            for (session, story) in self.sessions() {
                if let Err(text) = story.check() {
                    self.wrong(session, &text);
                }
            }
        }
        self.wrong.take().map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST_VERSION: Version = Version::FIRST;

    fn story(mode: ReplicationMode) -> (History, SessionId) {
        let session = SessionId::from_bytes([7; 16]);
        let mut history = History::default();
        history.begin(session, 0, mode);
        for second in 1..=2 {
            let mark = history.sent(session);
            let at = Duration::from_secs(second);
            history.acknowledged(session, mark, at, FIRST_VERSION);
        }
        (history, session)
    }

    fn shown(mode: ReplicationMode, versions: &[(u64, &[u64])]) -> Result<(), String> {
        let (mut history, session) = story(mode);
        let story = history
            .sessions
            .get_mut(&session)
            .expect("the session was added");
        versions.iter().try_for_each(|(revision, marks)| {
            let version = Version {
                revision: *revision,
                ..FIRST_VERSION
            };
            let asked = Duration::from_secs(3);
            story.shown(version, marks.iter().copied().collect(), Some(asked))
        })
    }

    #[test]
    fn contradicting_versions_are_found() {
        assert!(
            shown(
                ReplicationMode::GeoSync,
                &[(2, &[1, 2]), (2, &[1, 2]), (3, &[1, 2, 3])]
            )
            .is_ok()
        );
        let two_contents = shown(ReplicationMode::Geo, &[(2, &[1]), (2, &[1, 2])]);
        assert!(two_contents.unwrap_err().contains("two contents"));
        let lost_update = shown(ReplicationMode::Geo, &[(3, &[1]), (2, &[2])]);
        assert!(lost_update.unwrap_err().contains("lacks what"));
        let stale = shown(ReplicationMode::GeoSync, &[(2, &[1])]);
        assert!(stale.unwrap_err().contains("lacks write 2"));
        assert!(shown(ReplicationMode::Geo, &[(2, &[1])]).is_ok());
    }

    #[test]
    fn a_missing_acknowledged_write_is_found() {
        let ended_at = |mode, current: &[u64], conflicts: &[u64], ended_at| {
            let (mut history, session) = story(mode);
            let marks = |marks: &[u64]| marks.iter().copied().collect::<Marks>();
            history.ended(session, Some(&marks(current)), &marks(conflicts), ended_at);
            history.check(false).is_ok()
        };
        let ended = |mode, current: &[u64], conflicts| ended_at(mode, current, conflicts, None);
        assert!(ended(ReplicationMode::GeoSync, &[1, 2], &[]));
        assert!(ended(ReplicationMode::Geo, &[1], &[2]));
        assert!(!ended(ReplicationMode::GeoSync, &[1], &[2]));
        assert!(!ended(ReplicationMode::Geo, &[1], &[]));
        let earlier = Version {
            epoch: 0,
            ..FIRST_VERSION
        };
        assert!(
            ended_at(ReplicationMode::Geo, &[1], &[], Some(FIRST_VERSION)),
            "the write was deleted, too"
        );
        assert!(!ended_at(ReplicationMode::Geo, &[1], &[], Some(earlier)));
        assert!(!ended_at(
            ReplicationMode::GeoSync,
            &[1],
            &[],
            Some(FIRST_VERSION)
        ));
        let (mut history, session) = story(ReplicationMode::Geo);
        history.ended(session, None, &Marks::new(), None);
        assert!(history.check(false).is_err(), "the session is missing");
    }
}

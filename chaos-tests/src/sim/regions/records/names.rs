//! The history of a name that is never deleted. Each save replaces the document by one with a new mark.
//!
//! The name is one session, a version has one mark, and no answer goes back behind one that came before its request.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::calendar::Month;
use model::id::{SessionId, Version};

/// An answer that showed the name's session.
#[derive(Clone, Copy, Debug)]
pub(super) struct Answer {
    pub(super) session: SessionId,
    pub(super) version: Version,
    pub(super) mark: u64,
    pub(super) at: Duration,
}

/// What users know of a name.
#[derive(Debug, Default)]
pub(super) struct NameHistory {
    /// When each save began that may have been applied, by its mark.
    pub(super) saves: BTreeMap<u64, Duration>,
    answers: Vec<Answer>,
    /// The months for which its session must be billed, and those for which it may be.
    pub(super) must_bill: BTreeSet<Month>,
    pub(super) may_bill: BTreeSet<Month>,
}

impl NameHistory {
    pub(super) fn session(&self) -> Option<SessionId> {
        self.answers.first().map(|answer| answer.session)
    }

    /// A save has changed nothing, according to its answer.
    pub(super) fn refused(&mut self, mark: u64) -> Result<(), String> {
        self.saves.remove(&mark);
        let shown = self.answers.iter().find(|answer| answer.mark == mark);
        shown.map_or(Ok(()), |shown| {
            Err(format!("a refused save was shown: {shown:?}"))
        })
    }

    /// A request that began at `asked` has found no session.
    pub(super) fn absent(&self, asked: Duration) -> Result<(), String> {
        let earlier = self.answers.first().filter(|answer| answer.at < asked);
        earlier.map_or(Ok(()), |earlier| {
            Err(format!("not found after {earlier:?}"))
        })
    }

    /// Adds the answer to a request that began at `asked`.
    pub(super) fn shown(&mut self, new: Answer, asked: Duration) -> Result<(), String> {
        if !self.saves.contains_key(&new.mark) {
            return Err(format!("a refused save was shown: {new:?}"));
        }
        let first = self
            .answers
            .iter()
            .find(|old| old.mark == new.mark)
            .unwrap_or(&new);
        for old in &self.answers {
            // A takeover raises the version, so only the marks show a save that it has lost.
            let is_newer = old.version > new.version || self.saves.get(&old.mark) > Some(&first.at);
            let problem = if old.session != new.session {
                "two sessions"
            } else if old.version == new.version && old.mark != new.mark {
                "two contents"
            } else if old.at < asked && is_newer {
                "a save is lost"
            } else {
                continue;
            };
            return Err(format!("{problem}: {old:?}, then {new:?}"));
        }
        self.answers.push(new);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges an answer that follows the saves 1 and 2.
    fn after_two_saves(session: u8, epoch: u32, mark: u64) -> Result<(), String> {
        let mut name = NameHistory::default();
        let answer = |session, epoch, revision, mark, at| Answer {
            session: SessionId::from_bytes([session; 16]),
            version: Version { epoch, revision },
            mark,
            at,
        };
        for mark in 1..=2 {
            let at = Duration::from_secs(mark);
            name.saves.insert(mark, at);
            name.shown(answer(1, 1, mark, mark, at), at)?;
        }
        let at = Duration::from_secs(3);
        assert!(name.absent(at).is_err());
        name.shown(answer(session, epoch, 2, mark, at), at)
    }

    #[test]
    fn wrong_answers_are_found() {
        assert_eq!(after_two_saves(1, 2, 2), Ok(()));
        for (session, epoch, mark, problem) in [
            (2, 1, 2, "two sessions"),
            (1, 1, 1, "two contents"),
            (1, 2, 1, "a save is lost"),
            (1, 2, 3, "a refused save"),
        ] {
            assert!(
                after_two_saves(session, epoch, mark)
                    .unwrap_err()
                    .starts_with(problem)
            );
        }
    }
}

//! The rules of locks, checked from the agents' history alone. It reads no replica and calls no rule of the product.
//!
//! Requests overlap and have unknown outcomes. So a lock *surely lives* for some time, and has *surely ended* from a
//! later time on. Between the two, any answer is accepted.

use std::ptr;
use std::time::Duration;

use model::id::Version;
use model::time::UnixMillis;

use super::history::{History, Operation, Outcome, RESTORED_EPOCH, Reply, Request};
use crate::invariants::Violation;

/// How far log time may be from the true time. In these runs, clocks drift but do not jump.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(250);
/// An answer this late may be that of a second try. The first try may then still arrive, and renew the lock.
const SLOW_ANSWER: Duration = Duration::from_secs(1);

pub(super) const FENCING: &str = "no write with an ended token is taken";
pub(super) const EXCLUSION: &str = "a live lock keeps other writes out";
pub(super) const ONE_HOLDER: &str = "a lock has one holder";
pub(super) const DURABILITY: &str = "a lock does not end without a reason";
pub(super) const ANSWERS: &str = "agents get correct answers";

/// How the agents know that a lock has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum End {
    /// Another agent got the lock, or a write without its token was taken.
    Successor,
    Release,
    Break,
    Deletion,
    Time,
    Takeover,
    Restore,
    /// Its token was refused.
    Refusal,
}

/// A lock that an agent got.
pub(super) struct Lock<'a> {
    history: &'a History,
    pub(super) grant: &'a Operation,
    pub(super) reply: Reply,
}

impl<'a> Lock<'a> {
    /// All locks of a history.
    pub(super) fn all(history: &'a History) -> impl Iterator<Item = Self> {
        let requests = history.operations.iter().filter(|op| op.is_acquire());
        requests.filter_map(move |grant| {
            grant.reply().map(|reply| Self {
                history,
                grant,
                reply,
            })
        })
    }

    /// The operations with its token, including the grant.
    pub(super) fn uses(&self) -> impl Iterator<Item = &'a Operation> {
        let token = self.grant.token;
        self.history
            .operations
            .iter()
            .filter(move |op| op.token == token)
    }

    /// Whether `reply` shows takeovers that the lock must survive. A placeholder has no copies, so a lock on a free name
    /// must do so only after the first save.
    fn survives_until(&self, reply: Reply) -> bool {
        let mut losses = self.reply.loss() + 1..=reply.loss();
        self.history.keeps_locks
            && reply.is_takeover_of(self.reply)
            && !losses.any(|loss| self.history.double_losses.contains(&loss))
            && self
                .uses()
                .filter_map(Operation::reply)
                .any(|own| own.version != Version::ZERO)
    }

    /// Whether `op` was acknowledged where the lock counts: without a restore, or a takeover that ends it, between the two.
    /// No version shows the takeover of a placeholder. So two sessions of one name are compared only without copies.
    fn covers(&self, op: &Operation) -> bool {
        op.reply().is_some_and(|reply| {
            (reply.branch() == self.reply.branch() || self.survives_until(reply))
                && (reply.session == self.reply.session || !self.history.has_copies)
        })
    }

    /// Whether `op` is a grant or a taken write that is impossible while the lock lives.
    fn excludes(&self, op: &Operation) -> bool {
        op.token != self.grant.token
            && (op.is_acquire() || op.request.is_write())
            && self.covers(op)
    }

    /// The lock surely lives before this time, unless a takeover or a restore ends it.
    fn earliest_end(&self) -> UnixMillis {
        let promised = self.uses().filter_map(|op| op.reply()?.until).max();
        let may_end = |op: &&Operation| match op.request {
            Request::Release | Request::Delete => op.token == self.grant.token,
            // An earlier try may still apply after the answer to a later one.
            Request::Break => op.not_after.plus(CLOCK_TOLERANCE) >= self.grant.began,
            _ => false,
        };
        let ends = self
            .history
            .operations
            .iter()
            .filter(may_end)
            .map(|op| op.began);
        ends.fold(
            promised.unwrap_or_default().minus(CLOCK_TOLERANCE),
            UnixMillis::min,
        )
    }

    /// Whether the time of the grant, and of each renewal that may have come before `op`, was over when `op` began.
    fn has_run_out(&self, op: &Operation) -> bool {
        self.uses().all(|other| {
            let (Request::Acquire { ttl, .. } | Request::Renew { ttl }) = other.request else {
                return true;
            };
            let applied_by = match other.outcome {
                Outcome::Done(_) if other.ended.since(other.began) < SLOW_ANSWER => other.ended,
                Outcome::Done(_) | Outcome::Unknown => other.not_after,
                _ => return true,
            };
            ptr::eq(other, op)
                || op.precedes(other)
                || applied_by.plus(ttl + CLOCK_TOLERANCE) < op.began
        })
    }

    /// Whether a takeover may have renewed the lock for `op`. It happened before the first reply that shows it.
    fn may_be_renewed_for(&self, op: &Operation) -> bool {
        let (Request::Acquire { ttl, .. }, true) = (self.grant.request, self.history.keeps_locks)
        else {
            return false;
        };
        let replies = || {
            let all = self.history.operations.iter();
            all.filter_map(|other| Some((other.reply()?, other.ended)))
                .filter(|(reply, _)| reply.is_takeover_of(self.reply))
        };
        let last = || replies().map(|(reply, _)| reply.branch()).max();
        let branch = op.reply().map(Reply::branch).or_else(last);
        replies()
            .find(|(reply, _)| Some(reply.branch()) == branch)
            .is_some_and(|(_, shown)| op.began <= shown.plus(ttl + CLOCK_TOLERANCE))
    }

    /// The takeover or restore that the version in the answer to `op` shows, if it must end the lock.
    fn later_branch(&self, op: &Operation) -> Option<End> {
        let reply = op.reply()?;
        let end = if reply.version.epoch >= RESTORED_EPOCH {
            End::Restore
        } else if self.history.keeps_locks {
            return None;
        } else {
            End::Takeover
        };
        (reply.session == self.reply.session && reply.branch() > self.reply.branch()).then_some(end)
    }

    /// The end of the lock that `op` proves.
    fn end_shown_by(&self, op: &Operation) -> Option<End> {
        let is_own = op.token == self.grant.token;
        if is_own && op.outcome == Outcome::LockLost {
            return Some(End::Refusal);
        }
        if !self.covers(op) {
            return self.later_branch(op);
        }
        match op.request {
            Request::Release if is_own => Some(End::Release),
            Request::Delete if is_own => Some(End::Deletion),
            Request::Break if self.grant.precedes(op) => Some(End::Break),
            _ => (self.excludes(op) && self.grant.precedes(op)).then_some(End::Successor),
        }
    }

    /// Why the lock had surely ended before `op`. Of several reasons, it is the first in [`End`].
    pub(super) fn ended_before(&self, op: &Operation) -> Option<End> {
        let earlier = self
            .history
            .operations
            .iter()
            .filter(|other| other.precedes(op));
        earlier
            .filter_map(|other| self.end_shown_by(other))
            .chain((self.has_run_out(op) && !self.may_be_renewed_for(op)).then_some(End::Time))
            .chain(self.later_branch(op))
            .min()
    }

    fn violation(&self, rule: &'static str, op: &Operation) -> Violation {
        Violation::new(
            rule,
            format!("{op:?} contradicts the lock of {:?}", self.grant),
        )
    }

    fn check_fencing(&self) -> Result<(), Violation> {
        for op in self.uses() {
            let needs_lock = op.request.is_write() || matches!(op.request, Request::Renew { .. });
            if needs_lock
                && self.history.is_taken(op)
                && let Some(end) = self.ended_before(op)
            {
                let text = format!(
                    "{op:?} came after the end ({end:?}) of the lock of {:?}",
                    self.grant
                );
                return Err(Violation::new(FENCING, text));
            }
        }
        Ok(())
    }

    fn check_exclusion(&self) -> Result<(), Violation> {
        let end = self.earliest_end();
        for other in Self::all(self.history).filter(|other| !ptr::eq(other.grant, self.grant)) {
            let overlaps = self.covers(other.grant)
                && other.grant.ended < end
                && (self.grant.precedes(other.grant) || self.grant.ended < other.earliest_end());
            if overlaps || other.grant.token == self.grant.token {
                return Err(self.violation(ONE_HOLDER, other.grant));
            }
        }
        let all = &self.history.operations;
        for op in all
            .iter()
            .filter(|op| self.grant.precedes(op) && op.ended < end)
        {
            if self.excludes(op) {
                return Err(self.violation(EXCLUSION, op));
            }
            // A refusal has no version. A later answer where the lock counts shows that no takeover explains it.
            if op.token == self.grant.token
                && matches!(op.outcome, Outcome::LockLost | Outcome::Locked)
                && all
                    .iter()
                    .any(|later| op.precedes(later) && self.covers(later))
            {
                return Err(self.violation(DURABILITY, op));
            }
        }
        Ok(())
    }
}

/// Checks a history in which all operations have ended.
///
/// # Errors
/// The first violated rule.
pub(super) fn check(history: &History) -> Result<(), Violation> {
    if let Some(text) = &history.wrong_answer {
        return Err(Violation::new(ANSWERS, text.clone()));
    }
    for op in &history.operations {
        if history.is_taken(op) && !matches!(op.outcome, Outcome::Done(_) | Outcome::Unknown) {
            let text = format!("{op:?} was refused, but a document has its mark");
            return Err(Violation::new(ANSWERS, text));
        }
    }
    Lock::all(history).try_for_each(|lock| lock.check_fencing())?;
    Lock::all(history).try_for_each(|lock| lock.check_exclusion())
}

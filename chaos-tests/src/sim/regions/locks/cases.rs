//! Finds the cases in a history that put the rules of locks to the test. A campaign without one of them fails.

use model::id::Version;

use super::checker::{End, Lock};
use super::history::{History, Operation, Outcome, Request};

const KEPT_OUT: &str = "lock kept a write out";
const HANDED_OVER: &str = "lock went to a waiter";
const RENEWED: &str = "lock renewed";
const MOVED: &str = "lock moved with its session";
const SURVIVED: &str = "lock survived a takeover";
const FIRST_SAVE: &str = "lock on a free name created its session";
/// Counted by the agents, because the rules need no undeletions in the history.
pub(super) const UNDELETED: &str = "token refused after an undeletion";

/// What must have happened in a campaign besides its faults, by the names under which it is counted.
pub(in crate::sim) const REQUIRED_EVENTS: [&str; 14] = [
    KEPT_OUT,
    HANDED_OVER,
    RENEWED,
    MOVED,
    SURVIVED,
    FIRST_SAVE,
    UNDELETED,
    refused_after(End::Successor),
    refused_after(End::Release),
    refused_after(End::Break),
    refused_after(End::Deletion),
    refused_after(End::Time),
    refused_after(End::Takeover),
    refused_after(End::Restore),
];

const fn refused_after(end: End) -> &'static str {
    match end {
        End::Successor => "token refused after another agent's turn",
        End::Release => "token refused after a release",
        End::Break => "token refused after a break",
        End::Deletion => "token refused after a deletion",
        End::Time => "token refused after its time",
        End::Takeover => "token refused after a takeover",
        End::Restore => "token refused after a restore",
        End::Refusal => "token refused again",
    }
}

/// The cases of a history, each as often as it occurred.
pub(super) fn of(history: &History) -> Vec<&'static str> {
    let all = &history.operations;
    let kept_out = all
        .iter()
        .filter(|op| op.request.is_write() && op.outcome == Outcome::Locked);
    let mut cases = vec![KEPT_OUT; kept_out.count()];
    for lock in Lock::all(history) {
        let wait = lock.grant.began..lock.grant.ended;
        if all.iter().any(|op| {
            op.request == Request::Release && op.reply().is_some() && wait.contains(&op.began)
        }) {
            cases.push(HANDED_OVER);
        }
        cases.extend(lock.uses().filter_map(|op| case_of(&lock, op)));
    }
    cases
}

/// The case that an operation with the lock's token shows.
fn case_of(lock: &Lock<'_>, op: &Operation) -> Option<&'static str> {
    match (op.request, op.outcome) {
        (Request::Write(_), Outcome::Done(reply)) if reply.is_takeover_of(lock.reply) => {
            Some(SURVIVED)
        }
        (Request::Renew { .. }, Outcome::Done(_)) => Some(RENEWED),
        (Request::Write(_), Outcome::Done(reply)) if lock.reply.version == Version::ZERO => {
            (reply.version == Version::FIRST).then_some(FIRST_SAVE)
        }
        (Request::Write(_), Outcome::Done(reply)) => {
            (reply.version.epoch > lock.reply.version.epoch).then_some(MOVED)
        }
        (request, Outcome::LockLost) if request.is_write() => {
            lock.ended_before(op).map(refused_after)
        }
        _ => None,
    }
}

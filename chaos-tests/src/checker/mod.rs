//! The checkers: what every history must satisfy, whatever faults happened during it.
//!
//! | module | what it checks |
//! |---|---|
//! | [`register`], [`linearizable`] | some order of a session's operations explains all answers |
//! | [`versions`] | a version names one content, and the order of versions agrees with real time |
//! | [`ledger`] | each acknowledged write was applied once |
//! | [`expiry`] | no session is served after its expiry, or expires early |
//! | [`moves`] | a session that moves keeps its revision and raises its epoch |
//! | [`replicas`] | replicas with the same applied index have the same state |
//! | [`placement`] | moves end, and leave one set of voters and an even spread |
//! | [`secrets`] | no planted secret is in a file, a metric or an error |
//! | [`coverage`] | the run has shown something, which is a verdict of its own |
//!
//! [`events`] converts a history to the input of the search for an order. `constraints` derives what shortens this
//! search. [`applied_once`] is for writers that have a session each.

mod constraints;
pub mod coverage;
pub mod events;
pub mod expiry;
pub mod ledger;
pub mod linearizable;
pub mod moves;
pub mod placement;
pub mod register;
pub mod replicas;
pub mod secrets;
pub mod versions;

#[cfg(test)]
mod mutation_tests;
#[cfg(test)]
mod search_tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use model::id::SessionId;
use model::placement::ShardTable;
use serde::Serialize;

use crate::history::{Operation, OperationOutcome};

/// Number of operations by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutcomeCounts {
    /// Acknowledged operations.
    pub ok: u64,
    /// Refused operations.
    pub fail: u64,
    /// Operations with an unknown outcome.
    pub unknown: u64,
}

/// Counts operations by their outcome.
pub fn count_outcomes<'a>(operations: impl IntoIterator<Item = &'a Operation>) -> OutcomeCounts {
    let mut counts = OutcomeCounts::default();
    for operation in operations {
        match operation.outcome {
            OperationOutcome::Ok => counts.ok += 1,
            OperationOutcome::Fail => counts.fail += 1,
            OperationOutcome::Unknown => counts.unknown += 1,
        }
    }
    counts
}

/// Checks that each write of one session was applied once. `first` is its revision before the history, `last` the one
/// after it.
///
/// # Errors
/// A sentence that describes the violation.
pub fn applied_once(
    operations: &[&Operation],
    first: u64,
    last: u64,
) -> Result<OutcomeCounts, String> {
    let counts = count_outcomes(operations.iter().copied());
    let mut seen = BTreeSet::new();
    for operation in operations
        .iter()
        .filter(|operation| operation.outcome == OperationOutcome::Ok)
    {
        let revision = operation
            .version
            .ok_or("an acknowledgement without a version")?
            .revision;
        if !seen.insert(revision) {
            return Err(format!(
                "two writes were acknowledged with revision {revision}"
            ));
        }
        if revision <= first || revision > last {
            return Err(format!(
                "revision {revision} was acknowledged, but the session went from {first} to {last}"
            ));
        }
    }
    let applied = last - first;
    if applied < counts.ok {
        return Err(format!(
            "{} writes were acknowledged, but only {applied} were applied",
            counts.ok
        ));
    }
    if applied > counts.ok + counts.unknown {
        let most = counts.ok + counts.unknown;
        return Err(format!(
            "{applied} writes were applied, but clients made at most {most}"
        ));
    }
    Ok(counts)
}

/// The operations of each session, by its id.
#[must_use]
pub fn by_session(operations: &[Operation]) -> BTreeMap<&str, Vec<&Operation>> {
    let mut sessions: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    for operation in operations {
        sessions
            .entry(&operation.session)
            .or_default()
            .push(operation);
    }
    sessions
}

/// The longest time without a successful write that reaches beyond `from`, up to `to` (both in microseconds). It counts
/// from when a write was due: while no write is due, no client waits.
#[must_use]
pub fn longest_gap<'a>(
    operations: impl IntoIterator<Item = &'a Operation>,
    from: u64,
    to: u64,
) -> Duration {
    let writes: Vec<&Operation> = operations
        .into_iter()
        .filter(|operation| operation.action.writes())
        .collect();
    let mut ends: Vec<u64> = writes
        .iter()
        .filter(|operation| operation.is_acknowledged() && operation.end <= to)
        .map(|operation| operation.end)
        .collect();
    ends.sort_unstable();
    let first = ends.iter().rfind(|end| **end <= from).copied();
    ends.retain(|end| *end > from);
    ends.insert(0, first.unwrap_or(from));
    ends.push(to);
    let mut longest = 0;
    for pair in ends.windows(2) {
        if pair[1] - pair[0] <= longest {
            continue;
        }
        let waits = |write: &&&Operation| write.end > pair[0] && write.due < pair[1];
        let first = writes.iter().filter(waits).map(|write| write.due).min();
        if let Some(due) = first {
            longest = longest.max(pair[1] - due.max(pair[0]));
        }
    }
    Duration::from_micros(longest)
}

/// The longest gap of each shard of this table, over all its sessions, also before it was split off.
#[must_use]
pub fn longest_gaps(
    operations: &[Operation],
    table: &ShardTable,
    from: u64,
    to: u64,
) -> BTreeMap<String, Duration> {
    let mut by_shard: BTreeMap<String, Vec<&Operation>> = BTreeMap::new();
    for operation in operations.iter().filter(|it| it.action.writes()) {
        if let Ok(id) = operation.session.parse::<SessionId>() {
            let group = table.group_of(id, id.birth_region()).to_string();
            by_shard.entry(group).or_default().push(operation);
        }
    }
    let gap = |(shard, own): (String, Vec<&Operation>)| {
        // Before its first write, it is unknown whether the shard would have taken one.
        let first = own.iter().map(|it| it.end).min().unwrap_or(from);
        let gap = longest_gap(own, from.max(first), to);
        (shard, gap)
    };
    by_shard.into_iter().map(gap).collect()
}

/// A violation that a checker found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The name of the checker.
    pub checker: &'static str,
    /// The id of the session, if the violation is about one.
    pub session: Option<String>,
    /// A sentence that describes the violation.
    pub text: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.checker)?;
        if let Some(session) = &self.session {
            write!(f, "session {session}: ")?;
        }
        f.write_str(&self.text)
    }
}

/// Runs all checkers that need only the history. Returns their findings and the sessions whose search took too long.
/// With such a session, the run does not pass either. `tolerance` is the one of [`expiry`].
#[must_use]
pub fn check(operations: &[Operation], tolerance: Duration) -> (Vec<Finding>, Vec<String>) {
    let (mut findings, mut undecided) = (Vec::new(), Vec::new());
    for operation in operations {
        if let Some(text) = &operation.broken {
            findings.push(Finding {
                checker: "answers",
                session: Some(operation.session.clone()),
                text: format!("{}: {text}", versions::describe(operation)),
            });
        }
    }
    for (session, own) in by_session(operations) {
        if session.is_empty() {
            continue;
        }
        let mut found = |checker, texts: Vec<String>| {
            findings.extend(texts.into_iter().map(|text| Finding {
                checker,
                session: Some(session.to_owned()),
                text,
            }));
        };
        found("versions", versions::check(&own));
        found("ledger", ledger::check(&own));
        found("expiry", expiry::check(&own, tolerance));
        let (events, initial) = events::from_history(&own);
        match linearizable::check(&events, initial) {
            Ok(()) => {}
            Err(linearizable::Problem::Violated(text)) => found("linearizable", vec![text]),
            Err(linearizable::Problem::Undecided) => undecided.push(session.to_owned()),
        }
    }
    (findings, undecided)
}

#[cfg(test)]
mod tests {
    use model::id::Version;

    use super::*;
    use crate::history::{Action, Shown};

    fn operation(number: u64, outcome: OperationOutcome, revision: Option<u64>) -> Operation {
        Operation {
            number,
            action: Action::Put,
            session: "s".to_owned(),
            due: number * 100,
            start: number * 100,
            end: number * 100,
            outcome,
            shown: (outcome == OperationOutcome::Ok).then_some(Shown::Done),
            version: revision.map(|revision| Version { epoch: 1, revision }),
            ..Operation::default()
        }
    }

    #[test]
    fn a_lost_write_a_repeated_write_and_a_shared_revision_are_found() {
        let two = [
            operation(1, OperationOutcome::Ok, Some(2)),
            operation(2, OperationOutcome::Ok, Some(3)),
        ];
        let refs: Vec<&Operation> = two.iter().collect();
        assert!(applied_once(&refs, 1, 3).is_ok());
        assert!(applied_once(&refs, 1, 2).is_err());
        assert!(applied_once(&refs, 1, 4).is_err());
        let shared = [
            operation(1, OperationOutcome::Ok, Some(2)),
            operation(2, OperationOutcome::Ok, Some(2)),
        ];
        assert!(applied_once(&shared.iter().collect::<Vec<_>>(), 1, 3).is_err());
    }

    #[test]
    fn an_unknown_write_may_be_applied_or_not() {
        let history = [
            operation(1, OperationOutcome::Ok, Some(2)),
            operation(2, OperationOutcome::Unknown, None),
        ];
        let refs: Vec<&Operation> = history.iter().collect();
        assert!(applied_once(&refs, 1, 2).is_ok());
        assert!(applied_once(&refs, 1, 3).is_ok());
        assert!(applied_once(&refs, 1, 4).is_err());
    }

    #[test]
    fn the_longest_gap_is_between_successes_while_a_write_is_due() {
        let acknowledged = |(due, end): (u64, u64)| Operation {
            due: due * 100,
            ..operation(end, OperationOutcome::Ok, Some(end))
        };
        let mut history = vec![(0, 1), (1, 2), (2, 3), (3, 9), (9, 10)];
        let gap = |history: &[(u64, u64)], from, to| {
            let operations: Vec<Operation> = history.iter().copied().map(acknowledged).collect();
            longest_gap(&operations, from, to)
        };
        assert_eq!(gap(&history, 0, 1000), Duration::from_micros(600));
        // The gap began before `from`.
        assert_eq!(gap(&history, 500, 1000), Duration::from_micros(600));
        // No write was due after the last one.
        assert_eq!(gap(&history, 950, 3000), Duration::from_micros(100));
        // A write was due, and has not ended by then.
        history.push((12, 40));
        assert_eq!(gap(&history, 950, 3000), Duration::from_micros(1800));
        // A late success is no gap if its write was not due earlier.
        assert_eq!(gap(&[(0, 1), (8, 9)], 0, 900), Duration::from_micros(100));
    }

    #[test]
    fn a_gap_begins_after_the_first_write_and_may_last_until_the_end() {
        let region = model::id::RegionId::new(1).unwrap();
        let id = SessionId::new(region, model::id::Slot::wrapping(0), [7; 16]);
        let mut history =
            [20, 21, 22, 23].map(|number| operation(number, OperationOutcome::Ok, Some(number)));
        // The last write was due, and had no answer until long after.
        (history[3].outcome, history[3].end) = (OperationOutcome::Unknown, 9000);
        for operation in &mut history {
            operation.session = id.to_string();
        }
        let gap = |to| longest_gaps(&history, &ShardTable::new(6), 0, to)["r1-s0"];
        assert_eq!(gap(2200), Duration::ZERO, "no write was due");
        assert_eq!(gap(3000), Duration::from_micros(700));
    }
}

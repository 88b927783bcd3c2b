//! Checks the operations of the clients, session by session. Every change creates a new version.
//!
//! | rule | source |
//! |---|---|
//! | a version has one content, and one request created it | S-2 |
//! | a request or a key creates one version at most, and an acknowledged one the version in its answer | S-1 |
//! | a write that was refused or answered "unavailable" has no effect | `interface::Failure` |
//! | a version differs from the one before by one change, so no update is lost | S-3 |
//! | an answer shows every write that was acknowledged before the request | R-1, R-2 |
//! | a local answer is not older than it says, and not older than the request allows | `ReadReply`, `Consistency` |
//! | a deleted session does not return, and an existing one is always found | R-2 |
//! | no session expires early or is served after its expiry, and "expired" stays so | I-10 ([`no_expired_read`]) |
//!
//! The check runs at the end, on the whole history. An operation with an unknown outcome may have taken effect at any
//! time after it was sent, or never.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use interface::Refused;
use model::id::{RequestId, SessionId, Version};
use model::time::UnixMillis;

use super::clients::describe;
use super::record::{Change, Content, End, Op, Request};
use crate::invariants::ledger_exact::Ledger;
use crate::invariants::no_expired_read::{self, Answer, SessionReply};

/// How far the time of a group may be from the true one while most clocks are right. It covers the errors that probes
/// and slow corrections leave.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(1000);

/// Checks the operations of a run.
///
/// # Errors
/// The first violated rule, with the operations that violate it.
pub(super) fn check(ops: &[Op], ledger: &Ledger, begin: UnixMillis) -> Result<(), String> {
    if let Some(conflict) = &ledger.conflict {
        return Err(conflict.clone());
    }
    for op in ops {
        if let End::Wrong(what) = &op.end {
            return Err(format!("no fault explains \"{what}\": {}", describe(op)));
        }
    }
    let mut sessions: BTreeMap<SessionId, Vec<&Op>> = BTreeMap::new();
    for op in ops {
        sessions.entry(op.session).or_default().push(op);
    }
    for (session, ops) in sessions {
        SessionCheck {
            session,
            ops: &ops,
            ledger,
            begin,
        }
        .check()?;
    }
    Ok(())
}

/// The operations on one session.
struct SessionCheck<'a> {
    session: SessionId,
    ops: &'a [&'a Op],
    ledger: &'a Ledger,
    /// The time at which the run began.
    begin: UnixMillis,
}

/// The version that an operation showed or created.
fn version(op: &Op) -> Option<Version> {
    match &op.end {
        End::Written { version, .. } | End::Found { version, .. } => Some(*version),
        End::Refused(Refused::VersionMismatch { current }) => Some(*current),
        _ => None,
    }
}

/// The change, if the operation is a write.
const fn form(op: &Op) -> Option<&Change> {
    match &op.kind {
        Request::Write { form, .. } => Some(form),
        _ => None,
    }
}

const fn is_local(op: &Op) -> bool {
    matches!(op.kind, Request::Local(_))
}

impl SessionCheck<'_> {
    fn check(&self) -> Result<(), String> {
        self.requests()?;
        let contents = self.contents()?;
        self.steps(&contents)?;
        self.order()?;
        self.absence()?;
        self.expiry()
    }

    fn wrong(&self, rule: &str, ops: &[&Op]) -> String {
        let ops: Vec<String> = ops.iter().map(|op| describe(op)).collect();
        format!("{rule} ({}):\n  {}", self.session, ops.join("\n  "))
    }

    /// Checks that versions and requests belong together as the answers said.
    fn requests(&self) -> Result<(), String> {
        let mut made: BTreeMap<Version, &Op> = BTreeMap::new();
        for op in self.ops {
            let Request::Write {
                requests, if_match, ..
            } = &op.kind
            else {
                continue;
            };
            let applied: BTreeSet<Version> = requests
                .iter()
                .filter_map(|request| self.made_by(*request))
                .collect();
            if applied.len() > 1 {
                return Err(self.wrong("one idempotency key was applied twice", &[op]));
            }
            match &op.end {
                // The answer to a deletion has the version that it ended.
                End::Written { version, .. } if form(op) == Some(&Change::Delete) => {
                    let other = if_match.is_some_and(|named| named != *version);
                    if other {
                        return Err(self.wrong(
                            "the write was applied although its condition named another version",
                            &[op],
                        ));
                    }
                }
                End::Written { version, .. } => {
                    if let Some(other) = made.insert(*version, op) {
                        return Err(self.wrong(
                            "two writes were acknowledged with one version",
                            &[other, op],
                        ));
                    }
                    let by = self.ledger.created_by.get(&(self.session, *version));
                    if by.is_some_and(|by| !requests.contains(by)) {
                        return Err(
                            self.wrong("another request created the version in its answer", &[op])
                        );
                    }
                    if applied.first().is_some_and(|applied| applied != version) {
                        return Err(self.wrong(
                            "it created another version than the one in its answer",
                            &[op],
                        ));
                    }
                    if let Some(named) = if_match
                        && named.next() != *version
                    {
                        return Err(self.wrong(
                            "the write was applied although its condition named another version",
                            &[op],
                        ));
                    }
                }
                End::Refused(_) | End::Unavailable if !applied.is_empty() => {
                    return Err(self.wrong(
                        "the write was applied, but its client was told that nothing was changed",
                        &[op],
                    ));
                }
                End::Refused(Refused::VersionMismatch { current })
                    if if_match.is_none_or(|named| named == *current) =>
                {
                    return Err(self.wrong(
                        "the write was refused although its condition was true",
                        &[op],
                    ));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// The version of this session that a request has created.
    fn made_by(&self, request: RequestId) -> Option<Version> {
        let (session, version) = self.ledger.by_request.get(&request)?;
        (*session == self.session).then_some(*version)
    }

    /// Checks that each version has one content, and returns the contents.
    fn contents(&self) -> Result<BTreeMap<Version, (Content, &Op)>, String> {
        let mut contents: BTreeMap<Version, (Content, &Op)> = BTreeMap::new();
        for op in self.ops {
            let (version, content) = match &op.end {
                End::Written {
                    version,
                    content: Some(content),
                    ..
                } => (version, content),
                End::Found {
                    version, content, ..
                } => (version, content),
                _ => continue,
            };
            if let Some((known, other)) = contents.get(version) {
                if known != content {
                    return Err(self.wrong("one version has two contents", &[other, op]));
                }
            } else {
                contents.insert(*version, (content.clone(), op));
            }
        }
        Ok(contents)
    }

    /// Checks that each content follows from the one before by the change of its request.
    fn steps(&self, contents: &BTreeMap<Version, (Content, &Op)>) -> Result<(), String> {
        let mut writers: BTreeMap<RequestId, &Op> = BTreeMap::new();
        let mut told_by: BTreeMap<Version, &Op> = BTreeMap::new();
        for op in self.ops {
            if let Request::Write { requests, .. } = &op.kind {
                writers.extend(requests.iter().map(|request| (*request, *op)));
                if let End::Written { version, .. } = &op.end
                    && form(op) != Some(&Change::Delete)
                {
                    told_by.insert(*version, op);
                }
            }
        }
        for (version, (content, seen)) in contents {
            let by = self.ledger.created_by.get(&(self.session, *version));
            let by = by
                .and_then(|request| writers.get(request))
                .or_else(|| told_by.get(version));
            let Some(by) = by else {
                // No event and no answer says which request created the version. Still, a client must have written its
                // content.
                if !self.has_author(content) {
                    return Err(self.wrong("no client wrote this content", &[seen]));
                }
                continue;
            };
            let before = Version::new(version.epoch, version.revision - 1);
            let before = contents.get(&before).map(|(content, _)| content);
            let Some(form) = form(by) else { continue };
            let fits = match (form, before) {
                (Change::Create(first), _) => content == first && *version == Version::FIRST,
                (Change::Put(name, expires), before) => {
                    content.name == *name
                        && expires.is_none_or(|at| content.expires == Some(at))
                        && before.is_none_or(|before| {
                            before.tag == content.tag
                                && (expires.is_some() || before.expires == content.expires)
                        })
                }
                (Change::Patch(tag), before) => {
                    content.tag == *tag
                        && before.is_none_or(|before| {
                            before.name == content.name && before.expires == content.expires
                        })
                }
                (Change::Delete, _) => false,
            };
            if !fits {
                return Err(self.wrong(
                    "the version does not follow from the one before by its request",
                    &[by, seen],
                ));
            }
        }
        Ok(())
    }

    /// Whether a client wrote the name or the tag of this content.
    fn has_author(&self, content: &Content) -> bool {
        self.ops.iter().any(|op| match form(op) {
            Some(Change::Create(first)) => first.name == content.name,
            Some(Change::Put(name, _)) => *name == content.name,
            Some(Change::Patch(tag)) => *tag == content.tag,
            _ => false,
        })
    }

    /// Checks that the order of versions agrees with real time.
    fn order(&self) -> Result<(), String> {
        // The newest version at each time, with the operation that showed it.
        let mut ended: Vec<(&Op, Version)> = self
            .ops
            .iter()
            .filter(|op| !is_local(op))
            .filter_map(|op| Some((*op, version(op)?)))
            .collect();
        ended.sort_by_key(|(op, version)| (op.ended, *version));
        let mut newest: Vec<(Duration, Version, &Op)> = Vec::new();
        for (op, version) in ended {
            if newest.last().is_none_or(|(_, last, _)| version > *last) {
                newest.push((op.ended, version, op));
            }
        }
        let known_at = |at: Duration| {
            let before = newest.partition_point(|(ended, _, _)| *ended < at);
            before.checked_sub(1).and_then(|last| newest.get(last))
        };
        for op in self.ops {
            let Some(shown) = version(op) else { continue };
            let asked = match (&op.kind, &op.end) {
                (Request::Local(at_least), End::Found { staleness, .. }) => {
                    if at_least.is_some_and(|least| shown < least) {
                        return Err(
                            self.wrong("a local read is older than the request allows", &[op])
                        );
                    }
                    // An answer without an age comes from the leader and must be up to date.
                    staleness.map_or(op.began, |age| op.ended.saturating_sub(age))
                }
                _ => op.began,
            };
            let Some((_, known, by)) = known_at(asked) else {
                continue;
            };
            let writes = matches!(op.end, End::Written { .. }) && form(op) != Some(&Change::Delete);
            if shown < *known || writes && shown == *known {
                return Err(self.wrong(
                    "the answer is older than one that arrived before its request",
                    &[by, op],
                ));
            }
        }
        Ok(())
    }

    /// Checks that a deleted session does not return, and that an existing one is found.
    fn absence(&self) -> Result<(), String> {
        let deletion: Option<&&Op> = self
            .ops
            .iter()
            .filter(|op| form(op) == Some(&Change::Delete) && matches!(op.end, End::Written { .. }))
            .min_by_key(|op| op.ended);
        let first_deletion = self
            .ops
            .iter()
            .filter(|op| form(op) == Some(&Change::Delete))
            .filter(|op| !matches!(op.end, End::Refused(_) | End::Unavailable))
            .map(|op| op.began)
            .min();
        let shown_before = self
            .ops
            .iter()
            .filter(|op| !is_local(op) && matches!(op.end, End::Written { .. } | End::Found { .. }))
            .filter(|op| form(op) != Some(&Change::Delete))
            .min_by_key(|op| op.ended);
        for op in self.ops.iter().filter(|op| !is_local(op)) {
            let absent = matches!(op.end, End::Refused(Refused::NotFound));
            if absent
                && let Some(shown_before) = shown_before
                && shown_before.ended < op.began
                && first_deletion.is_none_or(|first_deletion| first_deletion > op.ended)
            {
                return Err(self.wrong("an existing session was not found", &[shown_before, op]));
            }
            let writes = matches!(
                op.end,
                End::Written {
                    replayed: false,
                    ..
                }
            );
            let shown = matches!(
                op.end,
                End::Found { .. }
                    | End::Refused(Refused::VersionMismatch { .. } | Refused::Expired { .. })
            );
            let alive = shown || writes;
            if alive
                && let Some(deletion) = deletion
                && deletion.ended < op.began
            {
                return Err(self.wrong("a deleted session has returned", &[deletion, op]));
            }
        }
        Ok(())
    }

    fn expiry(&self) -> Result<(), String> {
        let at = |moment: Duration| self.begin.plus(moment);
        let mut answers: Vec<(&Op, Answer)> = self
            .ops
            .iter()
            .filter(|op| !is_local(op))
            .filter_map(|op| {
                let told = match &op.end {
                    End::Found { content, .. } => SessionReply::Served(content.expires?),
                    End::Refused(Refused::Expired { at }) => SessionReply::Expired(*at),
                    _ => return None,
                };
                let (began, ended) = (at(op.began), at(op.ended));
                Some((
                    *op,
                    Answer {
                        began,
                        ended,
                        reply: told,
                    },
                ))
            })
            .collect();
        answers.sort_by_key(|(op, _)| op.ended);
        let told: Vec<Answer> = answers.iter().map(|(_, answer)| *answer).collect();
        no_expired_read::check(&told, CLOCK_TOLERANCE).map_err(|(rule, places)| {
            let ops: Vec<&Op> = places.into_iter().map(|place| answers[place].0).collect();
            self.wrong(rule, &ops)
        })
    }
}

//! Histories that the checker must refuse, each beside a similar one that it must accept.

use std::time::Duration;

use model::id::{SessionId, Version};
use model::time::UnixMillis;

use super::cases;
use super::checker::{ANSWERS, DURABILITY, EXCLUSION, FENCING, ONE_HOLDER, check};
use super::history::{
    EPOCHS_PER_BRANCH, History, Operation, Outcome, RESTORED_EPOCH, Reply, Request, TokenNumber,
};

const TTL: Duration = Duration::from_secs(5);
const ACQUIRE: Request = Request::Acquire {
    ttl: TTL,
    wait: TTL,
};
const RENEW: Request = Request::Renew { ttl: TTL };
const WRITE: Request = Request::Write(1);
const OWN: Option<TokenNumber> = Some(0);
const OTHER: Option<TokenNumber> = Some(1);

/// An acknowledged operation that begins at this millisecond and takes ten.
fn done(at: u64, request: Request, token: Option<TokenNumber>) -> Operation {
    let began = UnixMillis(at);
    Operation {
        request,
        token,
        began,
        ended: UnixMillis(at + 10),
        not_after: UnixMillis(at + 1_000),
        outcome: Outcome::Done(Reply {
            session: SessionId::from_bytes([1; 16]),
            version: Version::FIRST,
            until: [ACQUIRE, RENEW].contains(&request).then(|| began.plus(TTL)),
        }),
    }
}

impl Operation {
    fn with(self, outcome: Outcome) -> Self {
        Self { outcome, ..self }
    }

    fn in_version(self, epoch: u32, revision: u64) -> Self {
        let version = Version::new(epoch, revision);
        self.with(Outcome::Done(Reply {
            version,
            ..self.reply().unwrap()
        }))
    }
}

/// A history with these operations, in which the token [`OWN`] is granted for the time from 2,000 to 7,000.
fn history(operations: &[Operation]) -> History {
    let mut operations = operations.to_vec();
    operations.push(done(2_000, ACQUIRE, OWN));
    operations.sort_by_key(|op| op.ended);
    History {
        operations,
        ..History::default()
    }
}

fn broken(operations: &[Operation]) -> Option<&'static str> {
    check(&history(operations))
        .err()
        .map(|violation| violation.id)
}

#[test]
fn a_token_that_is_taken_after_a_release_a_break_or_a_deletion_is_found() {
    for (request, token) in [
        (Request::Release, OWN),
        (Request::Break, None),
        (Request::Delete, OWN),
    ] {
        let end = done(3_000, request, token);
        for late in [WRITE, Request::Touch, Request::Delete, RENEW] {
            let after = done(3_011, late, OWN);
            assert_eq!(
                broken(&[end, after]),
                Some(FENCING),
                "{request:?}, {late:?}"
            );
            assert_eq!(broken(&[end, after.with(Outcome::LockLost)]), None);
            assert_eq!(broken(&[end.with(Outcome::Unknown), after]), None);
            assert_eq!(broken(&[end, done(3_005, late, OWN)]), None);
        }
    }
}

#[test]
fn a_token_that_is_taken_after_its_time_is_found() {
    let (renewal, late) = (done(6_000, RENEW, OWN), done(7_500, WRITE, OWN));
    assert_eq!(broken(&[late]), Some(FENCING));
    assert_eq!(broken(&[done(7_100, WRITE, OWN)]), None);
    assert_eq!(broken(&[renewal, late]), None);
    assert_eq!(broken(&[renewal.with(Outcome::Unknown), late]), None);
    assert_eq!(
        broken(&[renewal.with(Outcome::Unavailable), late]),
        Some(FENCING)
    );
    assert_eq!(
        broken(&[done(7_500, RENEW, OWN), done(8_000, RENEW, OWN)]),
        Some(FENCING)
    );
}

#[test]
fn without_geo_sync_a_token_may_survive_a_move_but_no_takeover_and_no_restore() {
    let write = done(3_000, WRITE, OWN);
    assert_eq!(broken(&[write.in_version(2, 2)]), None);
    for epoch in [EPOCHS_PER_BRANCH, RESTORED_EPOCH] {
        assert_eq!(broken(&[write.in_version(epoch, 2)]), Some(FENCING));
        let successor = done(2_500, ACQUIRE, OTHER).in_version(epoch, 1);
        assert_eq!(broken(&[successor]), None);
        assert_eq!(
            broken(&[successor, write]),
            Some(FENCING),
            "the lost region still serves"
        );
    }
}

#[test]
fn versions_show_a_write_that_the_next_holder_overtook() {
    let slow = Operation {
        ended: UnixMillis(7_500),
        ..done(6_900, WRITE, OWN)
    }
    .in_version(1, 2);
    let next = done(7_000, ACQUIRE, OTHER);
    assert_eq!(broken(&[next, slow]), Some(FENCING));
    assert_eq!(broken(&[next.in_version(1, 2), slow]), None);
}

#[test]
fn a_token_that_is_taken_after_its_refusal_is_found() {
    let refused = done(7_000, WRITE, OWN).with(Outcome::LockLost);
    assert_eq!(broken(&[refused, done(7_100, WRITE, OWN)]), Some(FENCING));
}

#[test]
fn a_document_shows_a_late_write_that_was_not_acknowledged() {
    for (outcome, rule) in [(Outcome::Unknown, FENCING), (Outcome::LockLost, ANSWERS)] {
        let mut history = history(&[done(8_000, WRITE, OWN).with(outcome)]);
        assert!(check(&history).is_ok());
        history.shown.insert(1);
        assert_eq!(check(&history).unwrap_err().id, rule);
    }
}

#[test]
fn a_foreign_write_inside_a_live_lock_is_found() {
    for request in [WRITE, Request::Touch, Request::Delete] {
        let foreign = done(4_000, request, None);
        assert_eq!(broken(&[foreign]), Some(EXCLUSION));
        assert_eq!(broken(&[foreign.in_version(2, 2)]), Some(EXCLUSION));
        assert_eq!(broken(&[foreign.with(Outcome::Locked)]), None);
        assert_eq!(broken(&[done(2_005, request, None)]), None);
        let late = done(6_900, request, None);
        assert_eq!(broken(&[late]), None);
        assert_eq!(broken(&[done(5_000, RENEW, OWN), late]), Some(EXCLUSION));
    }
}

#[test]
fn only_a_request_that_may_have_ended_the_lock_excuses_a_foreign_write() {
    let after = |at, request, token| {
        broken(&[
            done(at, request, token).with(Outcome::Unknown),
            done(4_000, WRITE, None),
        ])
    };
    assert_eq!(after(3_000, Request::Release, OWN), None);
    assert_eq!(after(3_000, Request::Release, OTHER), Some(EXCLUSION));
    assert_eq!(after(5_000, Request::Release, OWN), Some(EXCLUSION));
    assert_eq!(after(1_500, Request::Break, None), None);
    assert_eq!(after(0, Request::Break, None), Some(EXCLUSION));
}

#[test]
fn two_holders_are_found() {
    assert_eq!(broken(&[done(2_000, ACQUIRE, OTHER)]), Some(ONE_HOLDER));
    assert_eq!(broken(&[done(8_000, ACQUIRE, OTHER)]), None);
    assert_eq!(
        broken(&[done(8_000, ACQUIRE, OWN)]),
        Some(ONE_HOLDER),
        "a token is used again"
    );
    let waiter = Operation {
        began: UnixMillis(1_000),
        ..done(4_000, ACQUIRE, OTHER)
    };
    assert_eq!(broken(&[waiter]), Some(ONE_HOLDER));
    assert_eq!(broken(&[done(4_005, Request::Release, OWN), waiter]), None);
}

#[test]
fn two_holders_of_one_name_are_found_under_different_ids() {
    let second = done(3_000, ACQUIRE, OTHER);
    let reply = Reply {
        session: SessionId::from_bytes([2; 16]),
        ..second.reply().unwrap()
    };
    assert_eq!(
        broken(&[second.with(Outcome::Done(reply))]),
        Some(ONE_HOLDER)
    );
}

#[test]
fn a_lock_that_a_move_has_dropped_is_found() {
    let refused = done(3_000, WRITE, OWN).with(Outcome::LockLost);
    let later = done(9_000, WRITE, None);
    assert_eq!(broken(&[refused, later.in_version(2, 2)]), Some(DURABILITY));
    assert_eq!(
        broken(&[refused, later.in_version(EPOCHS_PER_BRANCH, 2)]),
        None
    );
}

#[test]
fn a_takeover_counts_as_shown_only_if_nothing_else_ended_the_lock() {
    let takeover = done(3_000, WRITE, None).in_version(EPOCHS_PER_BRANCH, 2);
    let refused_at = |at| {
        cases::of(&history(&[
            takeover,
            done(at, WRITE, OWN).with(Outcome::LockLost),
        ]))
    };
    assert_eq!(refused_at(4_000), ["token refused after a takeover"]);
    assert_eq!(refused_at(8_000), ["token refused after its time"]);
}

/// The first epoch after the first loss.
const TAKEN_OVER: u32 = 2 * EPOCHS_PER_BRANCH;

fn broken_with_geo_sync(operations: &[Operation], double_losses: &[u32]) -> Option<&'static str> {
    let history = History {
        has_copies: true,
        keeps_locks: true,
        double_losses: double_losses.iter().copied().collect(),
        ..history(operations)
    };
    check(&history).err().map(|violation| violation.id)
}

#[test]
fn a_geo_sync_lock_that_a_takeover_has_dropped_is_found() {
    let later = done(9_000, WRITE, None).in_version(TAKEN_OVER, 3);
    for (op, rule) in [
        (
            done(3_000, ACQUIRE, OTHER).in_version(TAKEN_OVER, 1),
            ONE_HOLDER,
        ),
        (
            done(3_000, WRITE, None).in_version(TAKEN_OVER, 2),
            EXCLUSION,
        ),
        (done(3_000, WRITE, OWN).with(Outcome::LockLost), DURABILITY),
    ] {
        assert_eq!(broken_with_geo_sync(&[op, later], &[]), Some(rule));
        assert_eq!(broken_with_geo_sync(&[op, later], &[2]), Some(rule));
        assert_eq!(broken_with_geo_sync(&[op, later], &[1]), None);
    }
}

#[test]
fn a_takeover_may_renew_a_geo_sync_lock_once_unless_an_agent_has_seen_its_end() {
    let write = done(16_000, WRITE, OWN).in_version(TAKEN_OVER, 3);
    assert_eq!(broken_with_geo_sync(&[write], &[]), None);
    for other in [
        done(3_000, Request::Release, OWN),
        done(7_500, WRITE, OWN).with(Outcome::LockLost),
        done(7_500, WRITE, None),
        done(7_500, WRITE, OWN),
        done(22_000, WRITE, OWN).in_version(TAKEN_OVER, 4),
        done(17_000, WRITE, OWN).in_version(RESTORED_EPOCH, 4),
    ] {
        assert_eq!(
            broken_with_geo_sync(&[write, other], &[]),
            Some(FENCING),
            "{other:?}"
        );
    }
}

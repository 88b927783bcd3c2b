//! Leases, their minutes beside the rights of sessions, and schedules.

use std::time::Duration;

use super::*;
use crate::calendar::Month;
use crate::codec;
use crate::id::{GroupId, RegionId, SessionId, TenantId};
use crate::shard::invoices::MonthDetails;
use crate::shard::{Outcome, Rejection, RightsRequest, RightsStep};
use crate::tagged::Added;
use crate::testing::MemoryState;
use crate::time::UnixMillis;

const TENANT: TenantId = TenantId(7);
const MONTH: Month = Month(684);
const FULL: Outcome = Outcome::Rejected(Rejection::TooManyRequests);

fn at(seconds: u64) -> UnixMillis {
    MONTH.start().plus(Duration::from_secs(seconds))
}

fn done(changed: u32) -> Outcome {
    Outcome::Done { changed }
}

fn lease(id: u64, session: u8, purpose: Purpose) -> Lease {
    Lease {
        failure: None,
        id,
        session: SessionId::from_bytes([session; 16]),
        purpose,
        region: RegionId::new(3).unwrap(),
        worker: 9,
        started: UnixMillis(5),
        renewed: UnixMillis(6),
        minutes: 4,
    }
}

fn start(state: &mut MemoryState, lease: Lease, seconds: u64) -> Outcome {
    LeaseStep::Start(lease, 1)
        .apply(state, TENANT, at(seconds))
        .unwrap()
}

/// The outcome, and the month's minutes.
fn book(
    state: &mut MemoryState,
    minutes: u32,
    budget: Option<MinuteBudget>,
    seconds: u64,
) -> (Outcome, u64) {
    let step = LeaseStep::Book(
        Booking {
            lease: 1,
            minutes,
            has_ended: false,
        },
        "payg".into(),
        budget,
    );
    (
        step.apply(state, TENANT, at(seconds)).unwrap(),
        MonthDetails::browser_minutes(state, TENANT, MONTH).unwrap(),
    )
}

#[test]
fn a_failed_lease_keeps_its_cause_and_takes_no_place() {
    let mut state = MemoryState::default();
    start(&mut state, lease(1, 1, Purpose::Agents), 0);
    let end = Booking {
        lease: 1,
        minutes: 1,
        has_ended: true,
    };
    for step in [
        LeaseStep::Fail(1, BrowserFailure::Memory),
        LeaseStep::Book(end, "payg".into(), None),
    ] {
        assert_eq!(step.apply(&mut state, TENANT, at(10)).unwrap(), done(0));
    }
    let failures = |state: &MemoryState| -> Vec<_> {
        let leases = Lease::all(state, TENANT).unwrap();
        leases.iter().map(|lease| lease.failure).collect()
    };
    assert_eq!(start(&mut state, lease(2, 1, Purpose::Agents), 11), done(1));
    assert_eq!(failures(&state), [Some(BrowserFailure::Memory), None]);
    assert_eq!(
        start(&mut state, lease(3, 2, Purpose::Agents), 400),
        done(1)
    );
    assert_eq!(failures(&state), [None]);
}

#[test]
fn a_session_has_one_browser_and_agents_do_not_block_a_repair() {
    let state = &mut MemoryState::default();
    assert_eq!(start(state, lease(1, 1, Purpose::Agents), 0), done(1));
    assert_eq!(start(state, lease(2, 1, Purpose::Agents), 0), done(0));
    assert_eq!(start(state, lease(3, 1, Purpose::Check), 0), FULL);
    assert_eq!(start(state, lease(4, 1, Purpose::Login), 0), done(1));
    assert_eq!(start(state, lease(5, 2, Purpose::Login), 0), FULL);
    assert_eq!(start(state, lease(6, 2, Purpose::Agents), 90), FULL);
    assert_eq!(start(state, lease(7, 2, Purpose::Agents), 91), done(1));
    assert_eq!(start(state, lease(8, 1, Purpose::Agents), 301), done(1));
    assert_eq!(
        Lease::all(state, TENANT)
            .unwrap()
            .iter()
            .map(|lease| lease.id)
            .collect::<Vec<_>>(),
        [7, 8]
    );
}

#[test]
fn repeated_late_and_inflated_reports_bill_only_begun_minutes() {
    let state = &mut MemoryState::default();
    start(state, lease(1, 1, Purpose::Agents), 0);
    for (reported, seconds, billed) in [
        (1, 1, 1),
        (1, 2, 1),
        (3, 121, 3),
        (2, 122, 3),
        (999, 181, 4),
    ] {
        assert_eq!(book(state, reported, None, seconds), (done(0), billed));
    }
    assert_eq!(
        book(state, 9, None, 482),
        (Outcome::Rejected(Rejection::NotFound), 4)
    );
}

#[test]
fn minutes_and_sessions_never_get_the_same_room_below_a_cap() {
    let state = &mut MemoryState::default();
    let budget = |rights| {
        Some(MinuteBudget {
            month: MONTH,
            minutes: 2,
            rights,
        })
    };
    let grant = |minutes| {
        RightsStep::Grant(RightsRequest {
            shard: GroupId::Meta,
            month: MONTH,
            limit: 1,
            browser_minutes: Added(minutes),
            corrections: 0,
            shards: 1,
            waiting: 1,
        })
    };
    start(state, lease(1, 1, Purpose::Agents), 0);
    assert_eq!(book(state, 1, budget(0), 0), (done(0), 1));
    for (minutes, up_to) in [(0, 0), (1, 1)] {
        assert_eq!(
            grant(minutes).apply(state, TENANT).unwrap(),
            Outcome::RightsGranted { after: 0, up_to }
        );
    }
    assert_eq!(
        book(state, 3, budget(0), 120),
        (Outcome::Rejected(Rejection::Late), 1)
    );
    assert_eq!(book(state, 3, budget(1), 120), (done(1), 2));
}

#[test]
fn a_schedule_is_retried_and_outlives_its_session_by_a_week() {
    let state = &mut MemoryState::default();
    let set = CheckStep::Set(Duration::from_secs(300));
    let ended = |end, seconds| (CheckStep::Ended(at(seconds), end, "x".into()), seconds);
    for ((step, seconds), expected) in [
        ((set.clone(), 1), Some((1, 0))),
        (ended(CheckEnd::Postponed, 2), Some((62, 1))),
        (ended(CheckEnd::Postponed, 2), Some((62, 1))),
        (ended(CheckEnd::Conclusive, 70), Some((370, 0))),
        ((set, 80), Some((370, 0))),
        (ended(CheckEnd::Missing, 400), Some((700, 1))),
        (ended(CheckEnd::Missing, 605_200), None),
    ] {
        step.apply(state, TENANT, SessionId::FIRST, at(seconds))
            .unwrap();
        let found = CheckSchedule::all(state, TENANT).unwrap().pop();
        assert_eq!(
            found.map(|(_, it)| (it.next.since(at(0)).as_secs(), it.inconclusive)),
            expected
        );
        assert_eq!(
            CheckSchedule::due(state, at(seconds)).unwrap().len(),
            usize::from(seconds == 1)
        );
    }
}

#[test]
fn the_stored_bytes_stay() {
    assert_eq!(
        hex::encode(codec::encode(&lease(1, 0, Purpose::Login))),
        format!("06010102{}03020403050906050706080400", "00".repeat(16))
    );
    let mut schedule = CheckSchedule::default();
    (schedule.last, schedule.inconclusive) = (Some((UnixMillis(7), "ok".into())), 2);
    assert_eq!(
        hex::encode(codec::encode(&schedule)),
        "060100000200030107026f6b040200"
    );
}

//! Tests session limits, months, ledgers, daily figures and daily calls: U-1 to U-3.

use super::*;
use crate::calendar::{Day, Month};
use crate::date::parse_date;
use crate::limits::INVOICE_CLOSE_DELAY;
use crate::tenant::Retention;
use crate::tenant::service::CallGrant;
use proptest::prelude::*;
use std::collections::BTreeSet;

fn at(text: &str) -> UnixMillis {
    parse_date(text).expect("a date")
}

fn month(text: &str) -> Month {
    text.parse().expect("a month")
}

fn limited(cap: u32) -> Policy {
    Policy {
        version: 1,
        session_limit: Some(cap),
        ..Policy::default()
    }
}

impl Shard {
    fn create_within(&mut self, session: SessionId, cap: u32) -> Outcome {
        let create = self.create_command(session, content("{}"), limited(cap));
        self.apply(create)
    }

    fn read(&mut self, session: SessionId) -> Outcome {
        self.apply(Command::Activate {
            tenant: TENANT,
            session,
        })
    }

    /// Adds the unbooked activations to the ledger in the same shard. Returns how many were new.
    fn deliver(&mut self) -> u32 {
        let rows =
            unbooked_activations(&self.state, None, None, 1000).expect("memory does not fail");
        let Outcome::Done { changed } = self.apply(Command::Book(rows.clone())) else {
            panic!("a booking is never refused");
        };
        let rows = rows.iter().map(|row| (row.tenant, row.session, row.month));
        self.apply(Command::DropBooked(rows.collect()));
        changed
    }

    fn total(&self, month: Month) -> MonthTotal {
        MonthTotal::load(&self.state, TENANT, month).expect("memory does not fail")
    }

    fn ledger(&self) -> Vec<LedgerRecord> {
        ledger_records(&self.state, TENANT, 0, 1000).expect("memory does not fail")
    }
}

#[test]
fn the_session_limit_is_exact_and_a_deletion_allows_one_more() {
    let mut shard = shard();
    for random in 0..10 {
        let made = shard.create_within(session(random), 10);
        assert_written(&made);
    }
    let full = Outcome::Rejected(Rejection::SessionLimit { cap: 10 });
    assert_eq!(shard.create_within(session(10), 10), full);
    assert!(matches!(shard.delete(session(3)), Outcome::Deleted { .. }));
    assert_written(&shard.create_within(session(11), 10));
    assert_eq!(shard.create_within(session(12), 10), full);
    // A lower limit refuses new sessions and removes none.
    assert_rejected(
        &shard.create_within(session(13), 2),
        Rejection::SessionLimit { cap: 2 },
    );
    assert_eq!(live_sessions(&shard.state, TENANT).expect("reads"), 10);
}

#[test]
fn a_retry_of_the_last_create_is_answered_and_not_refused() {
    let mut shard = shard();
    let create = shard.create_command(session(1), content("{}"), limited(1));
    shard.apply(create.clone());
    assert_eq!(was_replayed(&shard.apply(create)), Some(true));
}

#[test]
fn a_session_is_billed_once_for_each_month_in_which_it_is_used() {
    let mut shard = shard();
    shard.now = at("2026-11-30T23:59:59.999Z");
    shard.create(session(1), content("{}"));
    shard.update(session(1), version(1), content("{}"));
    shard.read(session(1));
    assert_eq!(shard.deliver(), 1);
    shard.now = at("2026-12-01T00:00:00.000Z");
    shard.read(session(1));
    shard.read(session(1));
    assert_eq!(shard.deliver(), 1);
    // The session is not used in January, and written in February.
    shard.now = at("2027-02-10T00:00:00.000Z");
    shard.update(session(1), version(2), content("{}"));
    assert_eq!(shard.deliver(), 1);
    assert_eq!(shard.deliver(), 0);
    let sessions = |text: &str| shard.total(month(text)).sessions;
    assert_eq!(
        ["2026-11", "2026-12", "2027-01", "2027-02"].map(sessions),
        [1, 1, 0, 1]
    );
}

#[test]
fn failed_requests_and_deletions_are_not_billed() {
    let mut shard = shard();
    shard.now = at("2026-11-10T00:00:00Z");
    let expiring = Content {
        expires: Some(at("2026-12-05T00:00:00Z")),
        ..content("{}")
    };
    shard.create(session(1), expiring);
    shard.create(session(2), content("{}"));
    shard.deliver();
    shard.now = at("2026-12-10T00:00:00Z");
    assert_eq!(
        shard.read(session(1)),
        Outcome::Rejected(Rejection::NotFound),
        "it has expired"
    );
    assert_rejected(&shard.read(session(3)), Rejection::NotFound);
    shard.update(session(2), version(7), content("{}"));
    shard.delete(session(2));
    assert_eq!(shard.deliver(), 0);
}

#[test]
fn booking_twice_changes_nothing_and_records_are_chained() {
    let mut shard = shard();
    shard.now = at("2026-11-10T00:00:00Z");
    for random in 0..5 {
        shard.create(session(random), content("{}"));
    }
    let rows =
        unbooked_activations(&shard.state, Some(TENANT), None, 1000).expect("memory does not fail");
    assert_eq!(rows.len(), 5);
    assert_eq!(shard.deliver(), 5);
    let (head, before) = (LedgerHead::load(&shard.state, TENANT), shard.ledger());
    assert_done(&shard.apply(Command::Book(rows)), 0);
    assert_eq!(shard.ledger(), before);
    let mut hash = [0; 32];
    for (record, number) in before.iter().zip(1..) {
        assert_eq!(record.number, number);
        assert_eq!(record.hash, record.hash_after(&hash));
        hash = record.hash;
    }
    let head = head.expect("memory does not fail");
    assert_eq!((head.records, head.hash), (5, hash));
}

#[test]
fn a_month_is_closed_and_what_comes_later_goes_to_a_later_invoice() {
    let mut shard = shard();
    shard.now = at("2026-11-30T23:00:00Z");
    let (november, december) = (month("2026-11"), month("2026-12"));
    shard.create(session(1), content("{}"));
    shard.create(session(2), content("{}"));
    let rows = unbooked_activations(&shard.state, None, None, 1).expect("memory does not fail");
    shard.now = november
        .end()
        .plus(INVOICE_CLOSE_DELAY)
        .minus(Duration::from_millis(1));
    assert!(!is_closed(november, shard.now));
    shard.apply(Command::Book(rows));
    shard.now = november.end().plus(INVOICE_CLOSE_DELAY);
    assert!(is_closed(november, shard.now));
    shard.deliver();
    assert_eq!(shard.total(november).sessions, 1);
    assert_eq!(shard.total(december).sessions, 1);
    let last = shard.ledger().pop().expect("two records");
    assert!(matches!(last.charge, Charge::Session { month, .. } if month == november));
    assert_eq!(last.invoice, december);
}

#[test]
fn a_correction_is_booked_once() {
    let mut shard = shard();
    shard.now = at("2026-11-30T23:00:00Z");
    let correct = |micro_dollars, text: &str| Command::Correct {
        tenant: TENANT,
        id: [4; 16],
        micro_dollars,
        text: text.to_owned(),
    };
    shard.apply(correct(-500, "an hour of yesterday"));
    shard.apply(correct(-500, "an hour of yesterday"));
    let total = shard.total(month("2026-11"));
    assert_eq!((total.corrections, total.corrected), (1, -500));
    assert!(matches!(
        shard.apply(correct(1, "a\nb")),
        Outcome::Rejected(Rejection::Invalid(_))
    ));
}

#[test]
fn days_add_up_and_begin_with_the_earlier_session_counts() {
    let mut shard = shard();
    shard.now = at("2026-11-01T10:00:00Z");
    shard.create(session(1), content("{}"));
    shard.create(session(2), content("{}"));
    shard.now = at("2026-11-03T10:00:00Z");
    shard.update(session(1), version(1), content("{}"));
    shard.delete(session(2));
    let day = |text: &str| text.parse::<Day>().expect("a day");
    let of = |from: &str, to: &str| {
        daily_figures(&shard.state, TENANT, day(from), day(to)).expect("memory does not fail")
    };
    let first = DailyFigures {
        created: 2,
        writes: 2,
        live: 2,
        bytes: 2,
        ..DailyFigures::default()
    };
    let third = DailyFigures {
        deleted: 1,
        writes: 1,
        live: 1,
        bytes: 1,
        ..DailyFigures::default()
    };
    let both = [(day("2026-11-01"), first), (day("2026-11-03"), third)];
    assert_eq!(of("2026-11-01", "2026-11-30"), both);
    assert_eq!(of("2026-11-02", "2026-11-30"), both, "what it began with");
    assert_eq!(of("2026-11-04", "2026-11-30"), both[1..]);
    assert_eq!(of("2026-11-01", "2026-11-02"), both[..1]);
}

fn ask(shard: &mut Shard, limit: u32) -> CallGrant {
    let ask = CallRequest {
        tenant: TENANT,
        limit,
        gateways: 3,
    };
    let outcome = shard.apply(Command::GrantCalls(ask));
    let Outcome::CallsGranted(allowed) = outcome else {
        panic!("{outcome:?}")
    };
    allowed
}

#[test]
fn daily_calls_are_granted_once_and_one_by_one_at_the_end() {
    let mut shard = shard();
    shard.now = at("2026-11-01T10:00:00Z");
    let mut given = 0;
    loop {
        let allowed = ask(&mut shard, 10_000);
        assert!(allowed.granted <= 100);
        if allowed.granted == 0 {
            break;
        }
        if given >= 9_900 {
            assert_eq!(allowed.granted, 1);
        }
        given += allowed.granted;
        assert_eq!(allowed.left, 10_000 - given);
    }
    assert_eq!(given, 10_000);
    // A higher limit grants more calls. A lower one takes none back.
    assert_eq!(ask(&mut shard, 20_000).granted, 100);
    assert_eq!(ask(&mut shard, 5).granted, 0);
    shard.now = at("2026-11-02T00:00:00Z");
    assert_eq!(ask(&mut shard, 10_000).granted, 100);
}

#[derive(Clone, Debug)]
enum Act {
    Create(u8),
    Write(u8),
    Read(u8),
    Delete(u8),
    Wait(u32),
    Deliver,
    DeliverTwice,
}

fn act() -> impl Strategy<Value = Act> {
    prop_oneof![
        3 => (0..6_u8).prop_map(Act::Create),
        3 => (0..6_u8).prop_map(Act::Write),
        3 => (0..6_u8).prop_map(Act::Read),
        1 => (0..6_u8).prop_map(Act::Delete),
        2 => (1..400_u32).prop_map(Act::Wait),
        2 => Just(Act::Deliver),
        1 => Just(Act::DeliverTwice),
    ]
}

proptest! {
    #[test]
    fn the_ledger_is_the_set_of_used_sessions(acts in prop::collection::vec(act(), 1..80)) {
        let mut shard = shard();
        shard.now = at("2026-11-15T00:00:00Z");
        let mut touched = BTreeSet::new();
        for act in acts {
            let now = Month::of(shard.now);
            match act {
                Act::Create(key) => {
                    if matches!(shard.create(session(key), content("{}")).1, Outcome::Written { .. }) {
                        touched.insert((now, session(key)));
                    }
                }
                Act::Write(key) => {
                    let current = match shard.record(session(key)) {
                        Some(Record::Live(live)) => live.version,
                        _ => version(1),
                    };
                    if matches!(shard.update(session(key), current, content("{}")), Outcome::Written { .. }) {
                        touched.insert((now, session(key)));
                    }
                }
                Act::Read(key) => {
                    if matches!(shard.read(session(key)), Outcome::Done { .. }) {
                        touched.insert((now, session(key)));
                    }
                }
                Act::Delete(key) => drop(shard.delete(session(key))),
                Act::Wait(hours) => shard.now = shard.now.plus(Duration::from_secs(u64::from(hours) * 3600)),
                Act::Deliver => drop(shard.deliver()),
                Act::DeliverTwice => {
                    let rows = unbooked_activations(&shard.state, None, None, 1000).expect("memory does not fail");
                    shard.apply(Command::Book(rows));
                    shard.deliver();
                }
            }
        }
        shard.deliver();
        let booked: Vec<_> = shard.ledger().into_iter().filter_map(|record| match record.charge {
            Charge::Session { session, month } => Some((month, session)),
            Charge::Correction { .. } => None,
        }).collect();
        let set: BTreeSet<_> = booked.iter().copied().collect();
        prop_assert_eq!(set.len(), booked.len(), "nothing is there twice");
        prop_assert_eq!(set, touched);
        let live = live_sessions(&shard.state, TENANT).expect("reads");
        let there = (0..6).filter(|key| matches!(shard.record(session(*key)), Some(Record::Live(_)))).count();
        prop_assert_eq!(live, there as u64);
    }
}

#[test]
fn a_session_is_kept_no_longer_than_its_plan_says() {
    let mut shard = shard();
    shard.now = at("2026-11-01T00:00:00Z");
    let retention = Retention {
        days: Some(30),
        unwritten_days: Some(7),
        ..Retention::NONE
    };
    let policy = Policy {
        retention,
        ..Policy::default()
    };
    let create = shard.create_command(session(1), content("{}"), policy);
    shard.apply(create);
    let expires = |shard: &Shard| match shard.record(session(1)) {
        Some(Record::Live(live)) => live.expires,
        _ => None,
    };
    assert_eq!(expires(&shard), Some(at("2026-11-08T00:00:00Z")));
    let mut revision = 1;
    let mut write = |shard: &mut Shard, content| {
        let expected = version(revision);
        revision += 1;
        shard.update_with(session(1), expected, content, policy)
    };
    shard.now = at("2026-11-07T00:00:00Z");
    write(&mut shard, content("{}"));
    assert_eq!(expires(&shard), Some(at("2026-11-14T00:00:00Z")));
    let sooner = Content {
        expires: Some(at("2026-11-09T00:00:00Z")),
        ..content("{}")
    };
    write(&mut shard, sooner);
    assert_eq!(
        expires(&shard),
        Some(at("2026-11-09T00:00:00Z")),
        "the client's own"
    );
    shard.now = at("2026-11-28T00:00:00Z");
    write(&mut shard, content("{}"));
    assert_eq!(
        expires(&shard),
        Some(at("2026-12-01T00:00:00Z")),
        "thirty days in all"
    );
}

#[test]
fn the_position_of_a_sink_only_rises_and_stays_within_the_ledger() {
    let mut shard = shard();
    for random in 0..5 {
        shard.create_within(session(random), 10);
    }
    shard.deliver();
    assert_eq!(shard.sink_progress(), (0, 5));
    assert_eq!(
        tenants_with_events(&shard.state, None, 10).unwrap(),
        [TENANT]
    );
    assert_eq!(
        tenants_with_events(&shard.state, Some(TENANT), 10).unwrap(),
        []
    );
    let mut sent = |number| {
        let (tenant, done) = (TENANT, Outcome::Done { changed: 0 });
        assert_eq!(
            shard.apply(Command::SinkAcknowledged { tenant, number }),
            done
        );
        shard.sink_progress()
    };
    assert_eq!(sent(3), (3, 5));
    assert_eq!(sent(2), (3, 5), "an answer that came late");
    assert_eq!(sent(6), (3, 5), "of no ledger that is here");
    assert_eq!(sent(5), (5, 5));
}

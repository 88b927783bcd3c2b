//! Compares the search with one that tries every order, tests it with invalid histories, and limits its time.

use std::time::Duration;

use model::id::Version;
use proptest::prelude::*;
use rand::SeedableRng;
use rand::seq::IndexedRandom as _;
use rand_chacha::ChaCha8Rng;
use tokio::time::Instant;

use super::linearizable::{Problem, check, check_within};
use super::register::{Answer, Call, Change, Event, Expiry, State};

fn version(revision: u64) -> Version {
    Version { epoch: 1, revision }
}

fn put(value: u64) -> Call {
    Call::Write(sets(Some(value), None), None)
}

fn sets(body: Option<u64>, tag: Option<u64>) -> Change {
    Change {
        fields: [body, tag],
        expires: Expiry::Keep,
    }
}

fn event(time: (u64, u64), act: Call, answer: Answer) -> Event {
    Event {
        start: time.0,
        end: time.1,
        call: act,
        answer,
    }
}

fn found(revision: u64, body: u64) -> Answer {
    Answer::Found(version(revision), [Some(body), None])
}

fn done(revision: u64) -> Answer {
    Answer::Done(Some(version(revision)))
}

/// Tries every order, without any rule that shortens the search.
fn tries_every_order(events: &[Event], state: State, placed: &mut Vec<bool>) -> bool {
    let open = |at: &usize| !placed[*at] && events[*at].answer != Answer::Unknown;
    let Some(limit) = (0..events.len())
        .filter(open)
        .map(|at| events[at].end)
        .min()
    else {
        return true;
    };
    for at in 0..events.len() {
        if placed[at] || events[at].start > limit {
            continue;
        }
        if let Some(after) = state.after(&events[at].call, &events[at].answer) {
            placed[at] = true;
            let explained = tries_every_order(events, after, placed);
            placed[at] = false;
            if explained {
                return true;
            }
        }
    }
    false
}

/// A history as a correct store gives it: each operation takes effect at a random moment between its call and its
/// return.
fn valid_history(random: &mut ChaCha8Rng, count: usize, deletes: bool) -> Vec<Event> {
    let mut moments: Vec<(u64, u64, u64)> = (0..count)
        .map(|_| {
            let start = random.random_range(0..count as u64 * 4);
            let length = random.random_range(1..20);
            (
                start + random.random_range(0..=length),
                start,
                start + length,
            )
        })
        .collect();
    moments.sort_unstable();
    let mut state = State::Absent;
    let mut events = Vec::new();
    for (number, (_, start, end)) in moments.into_iter().enumerate() {
        let value = number as u64 + 1;
        let act = act(random, state, value, deletes);
        let unknown = random.random_bool(0.2) && act != Call::Read;
        let answer = answer(state, &act);
        if !unknown || random.random_bool(0.5) {
            state = state
                .after(&act, &answer)
                .expect("the answer fits the state");
        }
        let answer = if unknown { Answer::Unknown } else { answer };
        events.push(event((start, end), act, answer));
    }
    events
}

fn act(random: &mut ChaCha8Rng, state: State, value: u64, deletes: bool) -> Call {
    let named = match state {
        State::Live(live) if random.random_bool(0.6) => live.version,
        _ => version(random.random_range(1..6)),
    };
    let expires = match random.random_bool(0.3) {
        true => Expiry::At(value),
        false => Expiry::Keep,
    };
    let sets = Change {
        expires,
        ..*[sets(Some(value), None), sets(None, Some(value))]
            .choose(random)
            .expect("two")
    };
    match random.random_range(0..20) {
        _ if state == State::Absent && random.random_bool(0.7) => Call::Create(sets),
        0 if deletes => Call::Delete(None),
        1..3 => Call::Write(sets, Some(named)),
        3..9 => Call::Write(sets, None),
        _ => Call::Read,
    }
}

/// The answer of a correct store.
fn answer(state: State, act: &Call) -> Answer {
    let candidates = match (state, act) {
        (State::Live(live), Call::Read) if live.ended => vec![Answer::Expired(live.expires)],
        (State::Live(live), Call::Read) => vec![
            Answer::Expired(live.expires),
            Answer::Found(live.version, live.fields),
        ],
        (State::Live(live), _) => vec![
            Answer::Done(Some(live.version.next())),
            Answer::Mismatch(Some(live.version)),
        ],
        (State::Absent | State::Deleted | State::Unknown, _) => {
            vec![Answer::Done(Some(Version::FIRST)), Answer::Absent]
        }
    };
    let fits = |answer: &Answer| state.after(act, answer).is_some();
    let ends = |answer: &Answer| !matches!(answer, Answer::Expired(None));
    let mut fitting = candidates.into_iter().filter(fits).filter(ends);
    match (fitting.next(), fitting.next()) {
        // The answer is "expired" only for every third expiry.
        (Some(Answer::Expired(at)), Some(live)) if at.is_none_or(|at| at % 3 != 0) => live,
        (Some(first), _) => first,
        (None, _) => unreachable!("a correct store always has an answer"),
    }
}

/// Changes one answer, time or operation, as a broken store would.
fn break_history(random: &mut ChaCha8Rng, events: &mut [Event]) {
    let at = random.random_range(0..events.len());
    let other = events[random.random_range(0..events.len())];
    match random.random_range(0..4) {
        0 => events[at].answer = other.answer,
        1 => {
            let length = events[at].end - events[at].start;
            events[at].start = other.start;
            events[at].end = other.start + length;
        }
        2 => events[at].call = other.call,
        _ => {
            if let Answer::Found(version, _) | Answer::Done(Some(version)) = &mut events[at].answer
            {
                version.revision += random.random_range(0..3);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(50_000))]
    #[test]
    fn the_search_agrees_with_brute_force(seed: u64, count in 1_usize..9, spoiled in 0..4, any: bool) {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut events = valid_history(&mut random, count, true);
        for _ in 0..spoiled {
            break_history(&mut random, &mut events);
        }
        let initial = if any { State::Unknown } else { State::Absent };
        let explained = tries_every_order(&events, initial, &mut vec![false; events.len()]);
        prop_assert_eq!(check(&events, initial).is_ok(), explained, "{:#?}", events);
        if spoiled == 0 {
            prop_assert!(explained);
        }
        // Without time to search, a valid history is undecided, but never a violation.
        let hasty = check_within(&events, initial, 0);
        prop_assert!(!explained || !matches!(hasty, Err(Problem::Violated(_))), "{:#?}", events);
    }
}

#[test]
fn a_stale_read_is_found() {
    let mut history = vec![
        event((0, 1), Call::Create(sets(Some(1), None)), done(1)),
        event((2, 3), put(2), done(2)),
        event((4, 5), Call::Read, found(2, 2)),
    ];
    assert_eq!(check(&history, State::Absent), Ok(()));
    history[2].answer = found(1, 1);
    for steps in [0, 1000] {
        let violated = check_within(&history, State::Absent, steps);
        assert!(
            matches!(violated, Err(Problem::Violated(_))),
            "{violated:?}"
        );
    }
    // If the read begins while the write is in progress, it may return the older value.
    history[2].start = 3;
    assert_eq!(check(&history, State::Absent), Ok(()));
}

#[test]
fn an_unknown_write_may_come_late_or_never_but_not_twice() {
    let history = [
        event((0, 1), Call::Create(sets(Some(1), None)), done(1)),
        event((2, 3), put(2), Answer::Unknown),
        event((4, 5), Call::Read, found(1, 1)),
        event((6, 7), Call::Read, found(2, 2)),
        event((8, 9), put(3), done(3)),
        event((10, 11), Call::Read, found(3, 3)),
    ];
    assert_eq!(check(&history, State::Absent), Ok(()));
    let twice = event((12, 13), Call::Read, found(4, 2));
    assert!(check(&[&history[..], &[twice]].concat(), State::Absent).is_err());
}

#[test]
fn a_lost_write_a_lost_field_and_a_shared_version_are_found() {
    let create = event((0, 1), Call::Create(sets(Some(1), Some(1))), done(1));
    let patch = event((2, 3), Call::Write(sets(None, Some(2)), None), done(2));
    let put = event((2, 3), put(3), done(3));
    let read = |body, tag| {
        let answer = Answer::Found(version(3), [Some(body), Some(tag)]);
        event((4, 5), Call::Read, answer)
    };
    let run = |events: &[Event]| check(events, State::Absent).is_ok();
    assert!(run(&[create, patch, put, read(3, 2)]));
    assert!(
        !run(&[create, patch, put, read(3, 1)]),
        "a merge lost a field"
    );
    assert!(!run(&[create, patch, put, read(1, 2)]), "a write was lost");
    let shared = Event {
        answer: done(2),
        ..put
    };
    assert!(
        !run(&[create, patch, shared]),
        "two writes have one version"
    );
}

#[test]
fn a_deleted_or_expired_session_does_not_return() {
    let create = event(
        (0, 1),
        Call::Create(Change {
            expires: Expiry::At(9),
            ..sets(Some(1), None)
        }),
        done(1),
    );
    let read = |at, answer| event((at, at + 1), Call::Read, answer);
    let run = |events: &[Event]| check(events, State::Absent).is_ok();
    let expired = Answer::Expired(Some(9));
    assert!(run(&[
        create,
        read(2, found(1, 1)),
        read(4, expired),
        read(6, expired)
    ]));
    assert!(!run(&[create, read(2, expired), read(4, found(1, 1))]));
    assert!(
        !run(&[create, read(2, Answer::Expired(Some(8)))]),
        "the answer names another expiry"
    );
    let delete = event((2, 3), Call::Delete(None), Answer::Done(None));
    assert!(run(&[create, delete, read(4, Answer::Absent)]));
    assert!(!run(&[create, delete, read(4, found(1, 1))]));
    let failed = event(
        (2, 3),
        Call::Delete(Some(version(1))),
        Answer::Mismatch(Some(version(1))),
    );
    assert!(
        !run(&[create, failed]),
        "the session has the version in the condition"
    );
}

#[test]
fn the_answers_of_a_correct_store_are_explained() {
    for seed in 0..20_000 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let count = random.random_range(4..40);
        let events = valid_history(&mut random, count, seed % 2 == 0);
        let checked = check(&events, State::Absent);
        assert_eq!(checked, Ok(()), "seed {seed}: {events:#?}");
    }
}

#[test]
fn a_hundred_thousand_operations_take_well_under_a_second() {
    let mut random = ChaCha8Rng::seed_from_u64(7);
    let sessions: Vec<Vec<Event>> = (0..250)
        .map(|_| valid_history(&mut random, 400, false))
        .collect();
    let begun = Instant::now();
    for events in &sessions {
        assert_eq!(check(events, State::Absent), Ok(()));
    }
    let one = Instant::now();
    println!("250 sessions of 400: {:?}", one - begun);
    let long = contended(&mut random, 50_000);
    assert_eq!(check(&long, State::Absent), Ok(()));
    println!("one session of 50,000: {:?}", one.elapsed());
    kit::aim_at_most(
        "checking 150,000 operations",
        begun.elapsed(),
        Duration::from_secs(5),
    );
}

/// The history of one session without deletions, with ten clients at a time.
fn contended(random: &mut ChaCha8Rng, count: u64) -> Vec<Event> {
    let mut events = vec![event((0, 1), Call::Create(sets(Some(0), Some(0))), done(1))];
    let mut state = State::Absent;
    state = state
        .after(&events[0].call, &events[0].answer)
        .expect("creates");
    for number in 1..count {
        let State::Live(live) = state else {
            unreachable!("nothing is deleted")
        };
        let act = if random.random_bool(0.5) {
            put(number)
        } else {
            Call::Read
        };
        let unknown = act != Call::Read && random.random_bool(0.005);
        let answer = match act {
            Call::Read => Answer::Found(live.version, live.fields),
            _ => Answer::Done(Some(live.version.next())),
        };
        let at = number * 10;
        if !unknown || random.random_bool(0.5) {
            state = state
                .after(&act, &answer)
                .expect("the answer fits the state");
        }
        let time = (
            at.saturating_sub(random.random_range(0..50)),
            at + random.random_range(0..50),
        );
        events.push(event(
            time,
            act,
            if unknown { Answer::Unknown } else { answer },
        ));
    }
    events
}

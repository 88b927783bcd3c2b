//! Tests which locks survive a takeover, and for how long.
#![expect(clippy::indexing_slicing, reason = "a test that is wrong may panic")]

use super::super::three_regions::{World, region};
use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn lock(takeover_ttl: Option<Duration>) -> Lock {
    Lock {
        token: token(1),
        ticket: Ticket([1; 16]),
        until: START.plus(TTL),
        holder: blob("h"),
        takeover_ttl,
        is_turn: false,
        is_kept: false,
    }
}

fn locked_world(takeover_ttl: Option<Duration>) -> (World, SessionId) {
    let (mut world, id) = World::with_session();
    let share = Share {
        lock: LockUpdate::Set(lock(takeover_ttl)),
        ..world.shards[0].share_command(id)
    };
    assert_done(&world.shards[0].share(share), 1);
    world.locks_since = Some(START);
    (world, id)
}

/// Loses the first region at this time, and returns the lock's end in the second.
fn end_after_takeover(world: &mut World, id: SessionId, now: UnixMillis) -> Option<UnixMillis> {
    world.stream_all(0, 1);
    world.shards[1].now = now;
    world.lose(0);
    let live = world.shards[1].live(id);
    live.sharing().lock.as_ref().map(|lock| lock.until)
}

#[test]
fn a_takeover_renews_a_lock_that_ran_out_in_the_outage_and_shortens_none() {
    let late = START.plus(TTL).plus(TTL);
    for (now, end) in [(late, late.plus(SECOND)), (START, START.plus(TTL))] {
        let (mut world, id) = locked_world(Some(SECOND));
        assert_eq!(end_after_takeover(&mut world, id, now), Some(end));
        world.shards[1].assert_fences(id, Some(guard(1, None)));
        assert_fenced(&world.shards[1].lock(id, 2));
        assert_done(&world.shards[1].release(id, 1), 1);
    }
}

#[test]
fn a_takeover_ends_a_lock_that_may_be_stale_or_expired_before_the_outage() {
    for (ttl, since) in [
        (None, Some(START)),
        (Some(TTL), None),
        (Some(TTL), Some(START.plus(TTL))),
    ] {
        let (mut world, id) = locked_world(ttl);
        world.locks_since = since;
        assert_eq!(
            end_after_takeover(&mut world, id, START),
            None,
            "{ttl:?}, {since:?}"
        );
    }
}

#[test]
fn a_takeover_ends_a_lock_after_which_another_client_has_written() {
    let (mut world, id) = locked_world(Some(TTL));
    world.shards[0].now = START.plus(TTL);
    let [update, ..] = world.shards[0].guarded_writes(id, Some(guard(1, None)));
    assert_written(&world.shards[0].apply(update));
    assert_eq!(end_after_takeover(&mut world, id, START), None);
}

#[test]
fn an_expired_lock_stays_expired_after_a_move_and_is_left_for_the_leader_to_end() {
    let (mut world, id) = locked_world(Some(TTL));
    world.shards[0].now = START.plus(TTL);
    world.relocate(id, 1, 3);
    world.shards[1].assert_fences(id, Some(guard(1, Some(1))));
    assert!(
        world.shards[1]
            .live(id)
            .sharing()
            .has_renewable_expired_lock(START)
    );
}

#[test]
fn the_bytes_of_surviving_locks_and_of_takeovers_stay() {
    let ones = "01".repeat(16);
    assert_bytes(
        &lock(Some(TTL)),
        &format!("06 01{ones} 02{ones} 03fc70b70f00 040168 05011e00 00"),
    );
    for (since, added) in [(None, ""), (Some(UnixMillis(9)), "ff0109")] {
        let promote = FailoverStep::Promote {
            from: region(0),
            loss: 1,
            home: region(1),
            number: 2,
            locks_since: Added(since),
            all: true,
            sessions: Vec::new(),
        };
        assert_bytes(&promote, &format!("06 00 07 01 08 02 {added} 01 00"));
    }
}

#[test]
fn a_turn_adds_one_field_to_the_bytes_of_a_lock() {
    let turn = Lock {
        is_turn: true,
        ..lock(None)
    };
    let [plain, turn] = [lock(None), turn].map(|lock| hex::encode(codec::encode(&lock)));
    assert_eq!(turn.strip_suffix("060100"), plain.strip_suffix("00"));
}

#[test]
fn a_kept_turn_adds_one_more() {
    let kept = Lock {
        is_turn: true,
        is_kept: true,
        ..lock(None)
    };
    let [plain, kept] = [lock(None), kept].map(|lock| hex::encode(codec::encode(&lock)));
    assert_eq!(kept.strip_suffix("0601070100"), plain.strip_suffix("00"));
}

//! Tests conflicts: versions on a lost branch of a session's history.
#![expect(clippy::indexing_slicing, reason = "a test that is wrong may panic")]

use super::replication::assert_consistent;
use super::three_regions::{SHARD, World, policy, region};
use super::*;
use crate::state::Due;

/// The first region is lost with a write that the second one never received.
fn lost_with_a_write() -> (World, SessionId) {
    let (mut world, session) = World::with_session();
    world.stream_all(0, 1);
    world.write(session);
    world.lose(0);
    (world, session)
}

/// Like [`lost_with_a_write`], after the region has returned: the write is a conflict.
fn with_a_conflict() -> (World, SessionId, Version) {
    let (mut world, session) = lost_with_a_write();
    world.write(session);
    world.settle();
    let found = world.shards[1].conflicts(session);
    let [(there, _)] = &found[..] else {
        panic!("{found:?}")
    };
    (world, session, *there)
}

#[test]
fn a_choice_ends_a_conflict_and_no_version_names_two_contents() {
    for take in [false, true] {
        let (mut world, session, there) = with_a_conflict();
        let (at, before) = world.home(session).expect("it lives");
        assert_eq!((at, there), (1, version(2)));
        let key = SessionKey::new(TENANT, session);
        let choose = FailoverStep::ResolveConflict {
            session_key: key,
            version: there,
            take_lost: take,
            if_match: None,
            home: region(1),
            policy: policy(),
        };
        assert_done(&world.failover(1, choose.clone()), 1);
        let after = world.home(session).expect("it lives").1;
        assert_eq!(after.version.epoch > before.version.epoch, take);
        assert_eq!(world.text(1, session), Some(if take { 2 } else { 3 }));
        let again = world.failover(1, choose);
        assert_rejected(&again, Rejection::NotFound);
        world.settle();
        for other in [0, 2] {
            assert_eq!(world.text(other, session), world.text(1, session));
        }
    }
}

#[test]
fn an_erased_session_leaves_no_copy_and_no_conflict() {
    let (mut world, session, _) = with_a_conflict();
    for shard in &mut world.shards {
        shard.erase(session);
        let of_session = |key: &&Key| {
            let own = matches!(key, Key::WrappedKey(_, it) | Key::Body(_, it) | Key::Conflict(_, it, _) if *it == session);
            own || matches!(key, Key::FeedEntry(_))
        };
        assert_eq!(shard.state.0.keys().find(of_session), None);
    }
    world.settle();
    let gone = |shard: &Shard| matches!(shard.record(session), Some(Record::Erased(_)));
    assert!(world.shards.iter().all(gone));
}

fn choose(session: SessionId, version: Version) -> FailoverStep {
    FailoverStep::ResolveConflict {
        session_key: SessionKey::new(TENANT, session),
        version,
        take_lost: true,
        if_match: None,
        home: region(1),
        policy: policy(),
    }
}

#[test]
fn a_chosen_version_that_had_expired_can_be_renewed() {
    for is_deleted in [false, true] {
        let (mut world, session, there) = with_a_conflict();
        if is_deleted {
            world.delete(session);
        }
        let shard = &mut world.shards[1];
        let load = Conflict::load(&shard.state, SessionKey::new(TENANT, session), there);
        let mut conflict = load.expect("reads").expect("it is there");
        if let Some((live, _)) = &mut conflict.content {
            live.expires = Some(START);
        }
        let key = Key::Conflict(TENANT, session, there);
        shard.state.put(key, codec::encode(&conflict));
        shard.now = START.plus(PURGE_AFTER * 2);
        let chosen = world.failover(1, choose(session, there));
        assert_done(&chosen, 1);
        let shard = &mut world.shards[1];
        shard.apply(Command::Sweep);
        let (_, live) = world.home(session).expect("it lives");
        assert_eq!(live.expires, Some(world.shards[1].now));
        assert_eq!(world.text(1, session), Some(2));
        let shard = &mut world.shards[1];
        shard.sweep_after(PURGE_AFTER);
        let purged = shard.record(session);
        let can_come_back =
            matches!(&purged, Some(Record::Tombstone(it)) if it.restorable.is_some());
        assert!(can_come_back, "deleted before: {is_deleted}, {purged:?}");
    }
}

#[test]
fn a_purged_session_lives_in_the_region_that_chooses() {
    let (mut world, session) = lost_with_a_write();
    let (_, mut live) = world.home(session).expect("it lives");
    (live.updated, live.expires) = (UnixMillis(0), Some(START));
    let shard = &mut world.shards[1];
    let key = Key::Session(TENANT, session);
    shard.state.put(key, Record::Live(live).encode());
    let due = Key::Due(START.plus(PURGE_AFTER), Due::Purge(TENANT, session));
    shard.state.put(due, Bytes::new());
    shard.sweep_at(START.plus(PURGE_AFTER));
    let purged = shard.record(session);
    assert!(
        matches!(&purged, Some(Record::Tombstone(it)) if it.restorable.is_none()),
        "{purged:?}"
    );
    world.settle();
    let found = world.shards[1].conflicts(session);
    let chosen = world.failover(1, choose(session, found[0].0));
    assert_done(&chosen, 1);
    let (at, live) = world.home(session).expect("it lives");
    assert_eq!((at, live.home), (1, region(1)));
    assert_eq!(world.text(1, session), Some(2));
}

#[test]
fn there_is_a_week_to_choose_also_when_the_session_was_deleted_long_ago() {
    let (mut world, session) = World::with_session();
    (1..3).for_each(|to| world.stream_all(0, to));
    world.write(session);
    world.lose(0);
    world.delete(session);
    world.stream_all(1, 2);
    let is_ended = |world: &World, at: usize| {
        let record = world.shards[at].record(session);
        matches!(record, Some(Record::Tombstone(_)))
    };
    for shard in &mut world.shards {
        shard.sweep_at(START.plus(TOMBSTONE_TTL * 2));
    }
    assert!(is_ended(&world, 1), "the lost region needs the tombstone");
    assert!(
        is_ended(&world, 2),
        "the tombstone refuses older updates of the lost region"
    );
    world.bring_back();
    let there = world.shards[0].conflicts(session)[0].0;
    // The choice is made where the session was deleted, not where the conflict was found.
    let early = world.failover(0, choose(session, there));
    assert!(
        matches!(early, Outcome::Rejected(Rejection::Moved(_))),
        "{early:?}"
    );
    world.settle();
    for at in [1, 2] {
        world.failover(at, FailoverStep::RegionReturned(region(0), 1));
    }
    let pass = |world: &mut World, days: u32| {
        for shard in &mut world.shards {
            shard.sweep_after(Duration::from_hours(24) * days);
        }
    };
    pass(&mut world, 2);
    assert!(is_ended(&world, 1) && !is_ended(&world, 2));
    pass(&mut world, 7);
    assert_eq!(world.shards[1].record(session), None);
    let left = |key: &&Key| matches!(key, Key::Conflict(..) | Key::WrappedKey(..));
    assert_eq!(world.shards[1].state.0.keys().find(left), None);
}

#[test]
fn a_lost_branch_gives_way_also_in_a_region_that_may_no_longer_have_copies() {
    let (mut world, session) = lost_with_a_write();
    world.write(session);
    let here = &world.shards[1].state;
    let rows = feed_entries(here, 0, 100).expect("reads");
    let sent = withheld_update(here, rows[0].0, rows[0].1)
        .expect("reads")
        .expect("it was taken over");
    let batch = FeedBatch {
        from: (region(1), SHARD),
        round: 1,
        after: 0,
        upto: rows[0].0,
        at: START,
        is_complete: true,
        sessions: vec![(TENANT, session, sent)],
    };
    world.take(0, batch.clone());
    world.take(0, batch);
    let left = world.shards[0].record(session);
    let Some(Record::Moved(away)) = left else {
        panic!("{left:?}")
    };
    assert_eq!(away.home, region(1));
    let found = world.shards[0].conflicts(session);
    assert_eq!(found.len(), 1, "the write that had not been sent");
    assert_consistent(&world.shards[0].state);
    // The home region has not received the conflict, so it stays.
    let lost = &mut world.shards[0];
    lost.sweep_at(START.plus(TOMBSTONE_TTL * 2));
    let found = lost.conflicts(session);
    assert_eq!(found.len(), 1, "no other region has it");
}

#[test]
fn a_deletion_after_an_aborted_move_survives_the_loss_of_the_region() {
    let (mut world, session) = World::with_session();
    world.stream_all(0, 1);
    let (epoch, _) = arrive(&mut world, session, 0, 2);
    world.shards[0].apply(Command::Move(TENANT, session, MoveStep::Abort(epoch)));
    world.delete(session);
    world.stream_all(0, 1);
    world.lose(0);
    assert_eq!(world.home(session), None);
    world.settle();
    assert_eq!(world.home(session), None);
    let found = world.shards[2].conflicts(session);
    assert_eq!(found, []);
}

#[test]
fn a_copy_with_a_lost_write_becomes_a_conflict_when_only_the_deletion_is_known() {
    let (mut world, session) = World::with_session();
    world.relocate(session, 1, 3);
    for (from, to) in [(1, 0), (1, 2), (0, 2)] {
        world.stream_all(from, to);
    }
    world.write(session);
    world.stream_all(1, 0);
    world.lose(1);
    world.delete(session);
    let Some(Record::Tombstone(ended)) = world.shards[2].record(session) else {
        panic!("the successor had it")
    };
    let point = MoveStep::Redirect {
        home: None,
        epoch: ended.version.epoch,
        expires: false,
        lost: ended.lost,
    };
    world.shards[0].apply(Command::Move(TENANT, session, point));
    let found = world.shards[0].conflicts(session);
    assert_eq!(found.len(), 1, "no other region has it");
}

#[test]
fn a_region_that_is_lost_again_has_not_returned() {
    let mut world = World::new();
    world.lose(0);
    world.bring_back();
    world.lose(0);
    let is_away = |world: &World| {
        let taken = TakeoverState::load(&world.shards[1].state, region(0));
        taken.expect("reads").is_away
    };
    world.failover(1, FailoverStep::RegionReturned(region(0), 1));
    assert!(is_away(&world));
    world.failover(1, FailoverStep::RegionReturned(region(0), 2));
    assert!(!is_away(&world));
}

/// Stages a session in another region: the first two steps of a move.
fn arrive(world: &mut World, session: SessionId, from: usize, to: usize) -> (u32, Outcome) {
    let step = |step| Command::Move(TENANT, session, step);
    let frozen = world.shards[from].apply(step(MoveStep::Prepare(region(to))));
    let Outcome::Prepared(moving) = frozen else {
        panic!("{frozen:?}")
    };
    let arrival = prepared_transfer(&world.shards[from].state, SessionKey::new(TENANT, session))
        .expect("reads");
    let arrival = arrival.expect("it is frozen");
    for chunk in arrival.chunks() {
        world.shards[to].put_chunk(chunk.0[0]);
    }
    let arrived = world.shards[to].apply(step(MoveStep::Stage(Box::new(arrival))));
    (moving.epoch, arrived)
}

/// A restored session has a later epoch than the block of any loss, so the block does not keep the two regions apart.
#[test]
fn two_regions_that_take_over_a_restored_session_use_different_versions() {
    let (mut world, session) = World::with_session();
    let key = Key::Session(TENANT, session);
    let mut live = world.shards[0].live(session);
    (live.version.epoch, live.highest_epoch) = (1 << 30, 1 << 30);
    world.shards[0].state.put(key, Record::Live(live).encode());
    arrive(&mut world, session, 0, 2);
    // The copy has the epoch that the move was given.
    world.stream_all(0, 1);
    let versions = [1, 2].map(|at| {
        let promote = FailoverStep::Promote {
            from: region(0),
            loss: 1,
            home: region(at),
            number: 1,
            locks_since: Added(None),
            all: false,
            sessions: vec![SessionKey::new(TENANT, session)],
        };
        let taken = world.failover(at, promote);
        assert_done(&taken, 1);
        match world.shards[at].record(session) {
            Some(Record::Live(live)) => live.version,
            other => panic!("{other:?}"),
        }
    });
    assert!(versions[0] < versions[1], "{versions:?}");
}

#[test]
fn no_session_moves_to_a_region_that_still_has_its_lost_branch() {
    for is_deleted in [false, true] {
        let (mut world, session) = World::with_session();
        world.stream_all(0, 1);
        world.write(session);
        if is_deleted {
            world.delete(session);
        }
        world.lose(0);
        let (epoch, early) = arrive(&mut world, session, 1, 0);
        assert_rejected(&early, Rejection::Moving);
        world.shards[1].apply(Command::Move(TENANT, session, MoveStep::Abort(epoch)));
        world.settle();
        world.check(session);
        assert_done(&arrive(&mut world, session, 1, 0).1, 0);
    }
}

#[test]
fn a_conflict_waits_until_its_session_is_activated_in_a_new_region() {
    let (mut world, session, there) = with_a_conflict();
    world.shards[2] = shard();
    let (epoch, _) = arrive(&mut world, session, 1, 2);
    let session_key = SessionKey::new(TENANT, session);
    let conflict = Conflict::load(&world.shards[1].state, session_key, there).expect("reads");
    let told = FailoverStep::AddConflict {
        session_key,
        version: there,
        conflict: Box::new(conflict.expect("it is there")),
        key: Blob(Bytes::from_static(b"key")),
    };
    world.shards[1].apply(Command::Move(TENANT, session, MoveStep::Commit(epoch)));
    let early = world.failover(2, told.clone());
    assert_rejected(&early, Rejection::Moving);
    world.shards[2].apply(Command::Move(TENANT, session, MoveStep::Activate(epoch)));
    assert_done(&world.failover(2, told), 1);
}

#[test]
fn a_session_that_has_just_moved_is_taken_over_by_a_region_without_the_pointer() {
    let (mut world, session) = World::with_session();
    (1..3).for_each(|to| world.stream_all(0, to));
    world.relocate(session, 1, 3);
    world.stream_all(1, 0);
    world.lose(1);
    let (at, _) = world.home(session).expect("it lives");
    assert_eq!(at, 2);
    world.settle();
    world.check(session);
}

#[test]
fn a_takeover_keeps_writes_that_an_earlier_successor_had_confirmed() {
    let (mut world, session) = World::with_session();
    world.stream_all(0, 2);
    world.write(session);
    // The write is acknowledged only after the successor has it.
    world.stream_all(0, 1);
    world.relocate(session, 1, 3);
    world.lose(1);
    assert_eq!(world.home(session).expect("it lives").0, 2);
    assert_eq!(world.text(2, session), Some(2));
}

#[test]
fn a_choice_is_refused_if_the_client_has_not_seen_the_current_version() {
    let (mut world, session, there) = with_a_conflict();
    let now = world.home(session).expect("it lives").1.version;
    for (seen, is_over) in [(there, false), (now, true)] {
        let mut choice = choose(session, there);
        if let FailoverStep::ResolveConflict { if_match, .. } = &mut choice {
            *if_match = Some(vec![seen]);
        }
        let refused = Outcome::Rejected(Rejection::VersionMismatch { current: now });
        let chosen = world.failover(1, choice);
        assert_eq!(chosen == refused, !is_over, "{chosen:?}");
    }
    assert_eq!(world.text(1, session), Some(2));
}

#[test]
fn a_staged_session_that_another_region_took_over_is_not_activated() {
    let (mut world, session) = World::with_session();
    (1..3).for_each(|to| world.stream_all(0, to));
    let (epoch, _) = arrive(&mut world, session, 0, 2);
    world.shards[0].apply(Command::Move(TENANT, session, MoveStep::Commit(epoch)));
    world.stream_all(0, 1);
    world.lose(2);
    assert_eq!(world.home(session).expect("it lives").0, 0);
    world.settle();
    world.check(session);
}

#[test]
fn a_chosen_delta_is_expanded_when_its_base_ends() {
    let (mut world, session, there) = with_a_conflict();
    let (mut lost, mut policy) = (shard(), policy());
    policy.retention.revision_days = Some(1);
    lost.create(session, content("base"));
    let body = Body::Delta {
        base: DeltaBase::Current,
        delta: Blob::default(),
    };
    let save = lost.save_command(
        session,
        Content {
            body,
            ..content("")
        },
        policy,
        None,
    );
    lost.apply(save);
    let state = &mut world.shards[1].state;
    let mut conflict = Conflict::load(state, SessionKey::new(TENANT, session), there)
        .expect("reads")
        .expect("it is there");
    conflict.content.as_mut().expect("no deletion").0.versions = lost.live(session).versions;
    state.put(
        Key::Conflict(TENANT, session, there),
        codec::encode(&conflict),
    );
    assert_done(&world.failover(1, choose(session, there)), 1);
    assert!(
        world.shards[1]
            .live(session)
            .must_expand(lost.now.plus(PURGE_AFTER))
    );
}

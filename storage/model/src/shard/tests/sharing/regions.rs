//! Tests the sharing state in moves, copies, takeovers and conflicts.
#![expect(clippy::indexing_slicing, reason = "a test that is wrong may panic")]

use super::super::three_regions::{World, policy, region};
use super::*;

#[test]
fn a_live_lock_moves_with_its_session_and_an_ended_one_does_not() {
    let (mut world, id) = World::with_session();
    world.shards[0].lock_with_table(id, "t");
    let before = world.shards[0].live(id).sharing;
    world.relocate(id, 1, 3);
    assert_eq!(world.shards[1].live(id).sharing, before);
    let left = world.shards[0].lock(id, 2);
    assert!(matches!(left, Outcome::Rejected(Rejection::Moved(_))));
    // The third region's log time is still before the lock's end.
    world.shards[1].now = START.plus(TTL);
    world.relocate(id, 2, 3);
    world.shards[2].assert_fences(id, Some(guard(1, Some(1))));
}

#[test]
fn a_takeover_ends_the_lock_and_has_the_newest_answers_despite_late_batches_and_old_moves() {
    let (mut world, id) = World::with_session();
    let step = |step| Command::Move(TENANT, id, step);
    world.shards[0].lock_with_table(id, "old");
    world.stream_all(0, 1);
    world.shards[0].apply(step(MoveStep::Prepare(region(1))));
    assert_rejected(&world.shards[0].release(id, 1), Rejection::Moving);
    let staged = prepared_transfer(&world.shards[0].state, SessionKey::new(TENANT, id));
    let staged = Box::new(staged.unwrap().unwrap());
    world.shards[0].apply(step(MoveStep::Abort(staged.moving.epoch)));
    assert_done(&world.shards[1].apply(step(MoveStep::Stage(staged))), 0);
    world.shards[0].lock_with_table(id, "new");
    world.stream_all(0, 1);
    world.take(1, world.old[0].1.clone());
    world.lose(0);
    let sharing = world.shards[1].live(id).sharing().clone();
    assert_eq!((sharing.lock, sharing.answers), (None, Some(blob("new"))));
    world.shards[1].assert_fences(id, Some(guard(2, Some(1))));
}

#[test]
fn a_chosen_version_brings_its_own_table_and_ends_the_lock() {
    for (take_lost, is_deleted) in [(true, false), (true, true), (false, false)] {
        let (mut world, id) = World::with_session();
        world.stream_all(0, 1);
        world.write(id);
        world.shards[0].lock_with_table(id, "lost");
        world.lose(0);
        world.settle();
        world.shards[1].lock_with_table(id, "own");
        let before = world.shards[1].live(id);
        if is_deleted {
            world.shards[1].release(id, 1);
            world.delete(id);
        }
        let choice = FailoverStep::ResolveConflict {
            session_key: SessionKey::new(TENANT, id),
            version: version(2),
            take_lost,
            if_match: None,
            home: region(1),
            policy: policy(),
        };
        assert_done(&world.failover(1, choice), 1);
        let after = world.shards[1].live(id);
        if take_lost {
            world.shards[1].assert_has_only_table(id, "lost");
            assert_eq!(after.index_tokens, [index_token("lost")]);
            assert!(after.sharing().is_before_choice(before.version));
            assert!(!after.sharing().is_before_choice(after.version));
        } else {
            assert_eq!(after, before);
        }
    }
}

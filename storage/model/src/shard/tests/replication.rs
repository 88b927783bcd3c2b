//! Tests copies in three regions, of which one can be lost and return, with writes, deletions and moves meanwhile.
#![expect(
    clippy::indexing_slicing,
    clippy::arithmetic_side_effects,
    clippy::wildcard_enum_match_arm,
    reason = "a test that is wrong may panic"
)]

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::three_regions::{SHARD, World, policy, region};
use super::*;
use crate::tenant::ReplicationKind;

fn keys_are_found_by_session(state: &MemoryState) {
    let count = |is: fn(&Key) -> bool| state.0.keys().filter(|key| is(key)).count();
    let keys = count(|key| matches!(key, Key::Idempotency(..)));
    assert_eq!(
        count(|key| matches!(key, Key::SessionIdempotency(..))),
        keys
    );
}

/// Asserts the invariants of the feed, the counts, the chunks and the keys.
pub(super) fn assert_consistent(state: &MemoryState) {
    let (mut wanted, mut fed) = (BTreeMap::new(), BTreeMap::new());
    let (mut copying, mut references) = (ReplicationCounts::default(), BTreeMap::new());
    for (key, value) in &state.0 {
        match key {
            Key::FeedEntry(number) => {
                let session_key: SessionKey = codec::decode(value).expect("a session");
                fed.insert(*number, session_key);
            }
            Key::Session(tenant, session) => {
                let record: Record = codec::decode(value).expect("a record");
                if let Some(change) = record.feed_position() {
                    wanted.insert(change.number, SessionKey::new(*tenant, *session));
                }
                let has_key = match &record {
                    Record::Live(live) => {
                        copying.without_lease +=
                            u64::from(live.feed_position.is_some_and(|it| !it.leased));
                        copying.with_lease +=
                            u64::from(live.feed_position.is_some_and(|it| it.leased));
                        true
                    }
                    Record::Replica(_) => {
                        copying.replicas += 1;
                        true
                    }
                    Record::Tombstone(tombstone) => tombstone.restorable.is_some(),
                    Record::Moved(_) | Record::Erased(_) => false,
                };
                let secret = Key::WrappedKey(*tenant, *session);
                assert!(!has_key || state.0.contains_key(&secret), "{record:?}");
            }
            Key::Body(..) | Key::BodySlot(..) | Key::RevisionBody(..) => {
                // A test may have stored a damaged body, which no code should read.
                let Ok(body) = codec::decode::<Body>(value) else {
                    continue;
                };
                refer(&mut references, body.chunks());
            }
            Key::StagedSession(..) => {
                let arrival: SessionTransfer = codec::decode(value).expect("an arrival");
                refer(&mut references, &arrival.chunks());
            }
            Key::Conflict(tenant, session, _) => {
                let conflict: Conflict = codec::decode(value).expect("a conflict");
                if let Some((_, body)) = conflict.content {
                    refer(&mut references, body.chunks());
                    assert!(state.0.contains_key(&Key::WrappedKey(*tenant, *session)));
                }
            }
            _ => {}
        }
    }
    assert_eq!(
        fed, wanted,
        "the feed must have exactly the places in the records"
    );
    for (key, value) in &state.0 {
        if let Key::ChunkInfo(chunk) = key {
            let info: ChunkInfo = codec::decode(value).expect("a chunk's");
            let referred = references.remove(chunk).unwrap_or(0);
            assert_eq!(info.references, referred, "{chunk:?}");
        }
    }
    assert_eq!(references, BTreeMap::new(), "chunks that are not there");
    keys_are_found_by_session(state);
    let counted = state.0.iter().filter_map(|(key, value)| match key {
        Key::ReplicationCounts(_) => {
            Some(codec::decode::<ReplicationCounts>(value).expect("counts"))
        }
        _ => None,
    });
    let counted = counted.fold(ReplicationCounts::default(), |sum, it| ReplicationCounts {
        without_lease: sum.without_lease + it.without_lease,
        with_lease: sum.with_lease + it.with_lease,
        replicas: sum.replicas + it.replicas,
        sent_to: 0,
    });
    assert_eq!(counted, copying);
}

fn refer(references: &mut BTreeMap<ChunkId, u32>, chunks: &[ChunkId]) {
    for chunk in chunks {
        *references.entry(*chunk).or_default() += 1;
    }
}

#[derive(Clone, Debug)]
enum Act {
    Create(usize, u8),
    Write(usize, u8),
    Delete(usize, u8),
    Move(usize, u8, usize, usize),
    Stream(usize, usize, usize),
    Again(usize),
    Lose(usize),
    Return,
}

fn act() -> impl Strategy<Value = Act> {
    let at = || 0..3_usize;
    prop_oneof![
        10 => (at(), 0..3_u8).prop_map(|(at, it)| Act::Create(at, it)),
        30 => (at(), 0..3_u8).prop_map(|(at, it)| Act::Write(at, it)),
        3 => (at(), 0..3_u8).prop_map(|(at, it)| Act::Delete(at, it)),
        5 => (at(), 0..3_u8, at()).prop_map(|(at, it, to)| Act::Move(at, it, to, 3)),
        3 => (at(), 0..3_u8, at(), 0..3_usize).prop_map(|(at, it, to, steps)| Act::Move(at, it, to, steps)),
        30 => (at(), at(), 1..5_usize).prop_map(|(at, to, most)| Act::Stream(at, to, most)),
        10 => any::<usize>().prop_map(Act::Again),
        3 => at().prop_map(Act::Lose),
        4 => Just(Act::Return),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]
    #[test]
    fn regions_agree_in_the_end_and_what_was_lost_is_a_conflict(
        acts in prop::collection::vec(act(), 1..80)
    ) {
        let mut world = World::new();
        for act in acts {
            match act {
                Act::Create(at, it) => world.create(at, it),
                Act::Write(at, it) => world.write(World::session(at, it)),
                Act::Delete(at, it) => world.delete(World::session(at, it)),
                Act::Move(at, it, to, steps) => {
                    world.relocate(World::session(at, it), to, steps);
                }
                Act::Stream(at, to, most) => {
                    if at != to && ![Some(at), Some(to)].contains(&world.lost) {
                        world.stream(at, to, most);
                    }
                }
                Act::Again(which) => {
                    if !world.old.is_empty() {
                        let (to, batch) = world.old[which % world.old.len()].clone();
                        if world.lost != Some(to) {
                            world.take(to, batch);
                        }
                    }
                }
                Act::Lose(at) => world.lose(at),
                Act::Return => world.bring_back(),
            }
            for (at, it) in (0..3).flat_map(|at| (0..3).map(move |it| (at, it))) {
                world.home(World::session(at, it));
            }
        }
        world.settle();
        for (at, it) in (0..3).flat_map(|at| (0..3).map(move |it| (at, it))) {
            world.check(World::session(at, it));
        }
    }
}

#[test]
fn a_request_that_is_retried_in_a_region_with_a_copy_gets_the_first_outcome() {
    let mut world = World::new();
    let slot = Slot::wrapping(7);
    let mut create = |at: usize, random: u8, hash: u8| {
        let session = SessionId::new(region(at), slot, [random; 16]);
        let idempotency = Some(IdempotencyTag {
            key: [hash; 32],
            fingerprint: [4; 32],
        });
        let request = world.shards[at].tag();
        let key = Blob(Bytes::from_static(b"key"));
        let (content, policy) = (content("a"), policy());
        let made = world.shards[at].apply(Command::Create {
            tenant: TENANT,
            session,
            request,
            guard: Added::default(),
            idempotency,
            key,
            content,
            policy,
        });
        world.stream_all(at, (at + 1) % 3);
        assert_consistent(&world.shards[(at + 1) % 3].state);
        match made {
            Outcome::Written {
                session, replayed, ..
            } => (session, replayed),
            outcome => panic!("{outcome:?}"),
        }
    };
    // Other idempotency keys, before and after the one that is retried.
    for hash in (1..60).filter(|it| *it != 30) {
        assert!(!create(0, hash, hash).1);
    }
    let (first, _) = create(0, 100, 30);
    assert_eq!(create(1, 200, 30), (first, true));
    assert!(!create(1, 201, 61).1);
}

#[test]
fn a_region_that_was_away_for_long_starts_a_new_round_and_removes_old_copies() {
    let mut world = World::new();
    (1..=3).for_each(|it| world.create(0, it));
    world.stream_all(0, 1);
    world.delete(World::session(0, 1));
    world.shards[0].now = START.plus(TOMBSTONE_TTL * 2);
    world.shards[0].apply(Command::Sweep);
    assert_eq!(world.shards[0].record(World::session(0, 1)), None);
    let source = (region(0), SHARD);
    let here = &world.shards[0].state;
    let rows = feed_entries(here, 0, 100).expect("reads").into_iter();
    let sessions = rows.filter_map(|(number, key)| {
        let sent = feed_update(here, number, key, region(1)).expect("reads");
        sent.map(|sent| (key.tenant, key.session, sent))
    });
    let batch = FeedBatch {
        from: source,
        round: 2,
        after: 0,
        upto: ShardHead::load(here).expect("reads").changes,
        at: world.shards[0].now,
        is_complete: true,
        sessions: sessions.collect(),
    };
    let old = FeedBatch {
        round: 1,
        ..batch.clone()
    };
    world.take(1, batch);
    let late = Command::Replicate(ReplicationStep::ApplyBatch(Box::new(old)));
    let refused = Outcome::Rejected(Rejection::OutdatedRound);
    assert_eq!(world.shards[1].apply(late), refused);
    let stream = FeedProgress::load(&world.shards[1].state, source.0, source.1).expect("reads");
    assert_eq!((stream.complete_round, stream.cleared_round), (2, 0));
    let all: BTreeSet<_> = (1..=3)
        .map(|it| SessionKey::new(TENANT, World::session(0, it)))
        .collect();
    let drop = ReplicationStep::RemoveReplicas(all.into_iter().collect(), stream.round);
    let dropped = world.shards[1].apply(Command::Replicate(drop));
    assert_done(&dropped, 1);
    let left = world.shards[1].record(World::session(0, 1));
    assert!(matches!(left, Some(Record::Moved(_))), "{left:?}");
    let copy = world.shards[1].record(World::session(0, 2));
    assert!(matches!(copy, Some(Record::Replica(_))), "{copy:?}");
}

#[test]
fn a_key_of_an_erased_session_that_arrives_again_is_another_erasure() {
    let mut world = World::new();
    world.create(0, 1);
    world.stream_all(0, 1);
    let session = World::session(0, 1);
    world.shards[1].erase(session);
    let number = |world: &World| erasure(&world.shards[1].state, TENANT, Some(session));
    let first = number(&world).expect("reads").expect("it is erased");
    // The home region does not know of the erasure.
    world.write(session);
    world.stream_all(0, 1);
    assert_eq!(number(&world).expect("reads"), Some(first + 1));
}

#[test]
fn no_tombstone_with_copies_is_purged_while_others_may_have_taken_over() {
    let mut world = World::new();
    world.create(0, 1);
    let session = World::session(0, 1);
    world.delete(session);
    let shard = &mut world.shards[0];
    shard.now = START.plus(TOMBSTONE_TTL * 2);
    shard.apply(Command::Replicate(ReplicationStep::SweepIsolated));
    assert!(matches!(shard.record(session), Some(Record::Tombstone(_))));
    shard.sweep_after(TOMBSTONE_TTL);
    assert_eq!(shard.record(session), None);
}

#[test]
fn a_tenant_that_wants_copies_later_gets_them_for_all_sessions() {
    let mut shard = shard();
    shard.create(session(1), content("a"));
    shard.create(session(2), content("b"));
    let key = vec![
        SessionKey::new(TENANT, session(1)),
        SessionKey::new(TENANT, session(2)),
        SessionKey::new(TENANT, session(3)),
    ];
    let back = |backing| {
        Command::Replicate(ReplicationStep::SetReplication {
            sessions: key.clone(),
            replication_kind: backing,
            resend: false,
        })
    };
    assert_eq!(feed_entries(&shard.state, 0, 10).expect("reads"), []);
    for (backing, changed, counts) in [
        (ReplicationKind::Copied, 2, (2, 0)),
        (ReplicationKind::Copied, 0, (2, 0)),
        (ReplicationKind::Leased, 2, (0, 2)),
        (ReplicationKind::None, 2, (0, 0)),
    ] {
        assert_eq!(shard.apply(back(backing)), Outcome::Done { changed });
        let copying = ReplicationCounts::load(&shard.state, TENANT).expect("reads");
        assert_eq!((copying.without_lease, copying.with_lease), counts);
    }
}

/// The session's epoch is later than the block of epochs that belongs to the loss, so the block does not keep the two
/// branches apart.
#[test]
fn a_lost_branch_of_a_restored_session_shares_no_version_with_its_successor() {
    for (format, unsent) in [(Format(8), 2), (Format::LOST_BRANCH_EPOCHS, 64)] {
        let mut world = World::new();
        world.shards.iter_mut().for_each(|it| it.format = format);
        world.create(0, 1);
        world.stream_all(0, 1);
        let session = World::session(0, 1);
        let promote = FailoverStep::Promote {
            from: region(0),
            loss: 1,
            home: region(1),
            // Its block of epochs begins at 0, which is before the session's epoch.
            number: 0,
            locks_since: Added(None),
            all: false,
            sessions: vec![SessionKey::new(TENANT, session)],
        };
        let taken = world.failover(1, promote);
        assert_done(&taken, 1);
        let live = world.shards[1].live(session);
        assert_eq!(live.version.epoch, Version::FIRST.epoch + unsent);
    }
}

/// Restores a session from a backup in `region(0)`, with copies in both other regions. Returns its epoch.
fn restored(world: &mut World, session: SessionId) -> u32 {
    let mut before = shard();
    before.create(session, content("a"));
    let mut kept = before.backup_of(session);
    kept.prepare_restore(START);
    let restore = Command::Restore(TENANT, session, region(0), Box::new(kept));
    assert_done(&world.shards[0].apply(restore), 1);
    let back = ReplicationStep::SetReplication {
        sessions: vec![SessionKey::new(TENANT, session)],
        replication_kind: ReplicationKind::Leased,
        resend: false,
    };
    world.shards[0].apply(Command::Replicate(back));
    (1..3).for_each(|to| world.stream_all(0, to));
    world.shards[0].live(session).version.epoch
}

#[test]
fn a_restored_session_has_later_epochs_after_each_loss_of_its_region() {
    // Older formats do not distinguish losses. Their behaviour never changes.
    let formats = [(Format(8), [2, 2]), (Format::LOST_BRANCH_EPOCHS, [64, 192])];
    for (format, distances) in formats {
        let mut world = World::new();
        world.shards.iter_mut().for_each(|it| it.format = format);
        let session = World::session(0, 1);
        let epoch = restored(&mut world, session);
        // Neither region receives an update of the other before it takes over.
        let promoted = [(1, 1), (2, 3)].map(|(at, number)| {
            let promote = FailoverStep::Promote {
                from: region(0),
                loss: number,
                home: region(at),
                number,
                locks_since: Added(None),
                all: true,
                sessions: vec![SessionKey::new(TENANT, session)],
            };
            let taken = world.failover(at, promote);
            assert_done(&taken, 1);
            world.shards[at].live(session).version.epoch - epoch
        });
        assert_eq!(promoted, distances);
    }
}

#[test]
fn a_surplus_copy_that_was_sent_again_is_not_removed() {
    let (mut world, session) = World::with_session();
    let key = SessionKey::new(TENANT, session);
    let received = |world: &mut World| {
        world.stream_all(0, 2);
        let Some(Record::Replica(copy)) = world.shards[2].record(session) else {
            panic!("no copy")
        };
        SurplusCopy::of(key, &copy)
    };
    let first = received(&mut world);
    assert!(!first.is_covered_by(&world.shards[1].state).unwrap());
    world.stream_all(0, 1);
    assert!(first.is_covered_by(&world.shards[1].state).unwrap());
    world.shards[0].apply(Command::Replicate(ReplicationStep::SetReplication {
        sessions: vec![key],
        replication_kind: ReplicationKind::Leased,
        resend: true,
    }));
    for (copy, removed) in [(first, 0), (received(&mut world), 1)] {
        let step = ReplicationStep::RemoveSurplus(vec![copy]);
        assert_done(&world.shards[2].apply(Command::Replicate(step)), removed);
    }
}

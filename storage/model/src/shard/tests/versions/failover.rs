//! Tests that a session's history outlasts the loss of its region.
#![expect(
    clippy::indexing_slicing,
    clippy::arithmetic_side_effects,
    reason = "a test that is wrong may panic"
)]

use super::*;
use crate::shard::tests::three_regions::{World, policy, region};
use crate::tenant::Retention;

#[derive(Clone, Copy)]
enum Shape {
    Whole,
    Delta,
    Chunked,
}

fn key() -> SessionKey {
    SessionKey::new(TENANT, World::session(0, 1))
}

fn retention(revisions: u32) -> Retention {
    keeping(Some(revisions), Some(30)).retention
}

fn transfers(batch: &mut FeedBatch) -> Vec<(SessionKey, &mut SessionTransfer)> {
    let mut found = Vec::new();
    for (tenant, session, update) in &mut batch.sessions {
        if let FeedUpdate::Live(transfer) | FeedUpdate::PointerAndReplica(transfer, _) = update {
            found.push((SessionKey::new(*tenant, *session), &mut **transfer));
        }
    }
    found
}

impl World {
    /// Names the good versions like a leader, and attaches them if the receiver asks for that.
    pub(in crate::shard::tests) fn with_good_versions(
        &mut self,
        from: usize,
        to: usize,
        plain: FeedBatch,
    ) -> FeedBatch {
        let mut batch = plain.clone();
        for (key, transfer) in transfers(&mut batch) {
            transfer
                .name_good_versions(&self.shards[from].state, key)
                .expect("reads");
        }
        if batch == plain {
            return plain;
        }
        let step = ReplicationStep::ApplyBatch(Box::new(batch.clone()));
        if let Outcome::Rejected(Rejection::GoodVersionsMissing(_)) =
            self.shards[to].apply(Command::Replicate(step))
        {
            for (key, transfer) in transfers(&mut batch) {
                transfer
                    .attach_good_versions(&self.shards[from].state, key)
                    .expect("reads");
            }
        }
        batch
    }

    /// Saves a body whose text is its revision. With `replaces_good`, the version before it becomes the good one.
    fn save(&mut self, shape: Shape, replaces_good: bool) {
        let (at, live) = self.home(key().session).expect("it is served");
        let revision = u8::try_from(live.version.revision + 1).expect("small");
        let text = Blob(Bytes::from(revision.to_string()));
        let body = match shape {
            Shape::Delta if live.chunks == 0 => Body::Delta {
                base: DeltaBase::Current,
                delta: text,
            },
            Shape::Whole | Shape::Delta => Body::Inline(text),
            Shape::Chunked => Body::Chunked {
                manifest: text,
                chunks: vec![ChunkId([0; 16]), ChunkId([revision; 16])],
            },
        };
        let shard = &mut self.shards[at];
        shard.put_chunks(body.chunks());
        let policy = Policy {
            retention: retention(100),
            ..policy()
        };
        let good = replaces_good.then(|| vec![live.version]);
        let command = shard.save_command(
            key().session,
            Content {
                body,
                ..content("")
            },
            policy,
            good,
        );
        assert_written(&shard.apply(command));
    }

    /// The revisions of a region's older versions. Asserts that each has its own body.
    fn older(&self, at: usize) -> Vec<u64> {
        let (state, mut found) = (&self.shards[at].state, Vec::new());
        for (version, _) in revisions(state, key(), usize::MAX).expect("reads") {
            let kept = Revision::with_content_of(state, key(), version).expect("reads");
            let (Body::Inline(text)
            | Body::Delta { delta: text, .. }
            | Body::Chunked { manifest: text, .. }) =
                kept.expect("is kept").0.load(state).expect("reads");
            assert_eq!(text.0, version.revision.to_string());
            found.push(version.revision);
        }
        found
    }

    /// One step of a region's handover, which arrives twice. Returns whether it has made progress.
    fn hand_over(&mut self, from: usize, retention: Retention) -> bool {
        let versions = next_handover(&self.shards[from].state, key()).expect("reads");
        let Some(Record::Replica(copy)) = self.shards[from].record(key().session) else {
            return false;
        };
        let home = (0..3)
            .find(|at| region(*at) == copy.pointer.home)
            .expect("a region");
        if versions.is_empty() || [Some(from), Some(home)].contains(&self.lost) {
            return false;
        }
        let step = |step| Command::Replicate(ReplicationStep::Handover(key(), step));
        let sent = HandoverStep::Sent(versions.iter().map(|older| older.0).collect());
        let add = step(HandoverStep::Add(versions, retention));
        if let Outcome::Rejected(Rejection::ChunksMissing(chunks)) =
            self.shards[home].apply(add.clone())
        {
            self.shards[home].put_chunks(&chunks);
        }
        let is_added = matches!(self.shards[home].apply(add), Outcome::Done { .. });
        if is_added {
            self.shards[from].apply(step(sent));
        }
        is_added
    }

    fn has_handover(&self, at: usize) -> bool {
        !pending_handovers(&self.shards[at].state, FIRST_KEY, 1)
            .expect("reads")
            .is_empty()
    }

    /// The second region has taken over revision 5, whose good version is 2. Revisions 6 and 7 are a lost branch.
    fn taken_over(format: Format) -> Self {
        let (mut world, _) = Self::with_session();
        for shard in &mut world.shards {
            shard.format = format;
        }
        world.save(Shape::Delta, false);
        world.save(Shape::Chunked, true);
        world.save(Shape::Whole, false);
        world.save(Shape::Delta, false);
        world.stream_all(0, 1);
        world.save(Shape::Delta, false);
        world.save(Shape::Whole, false);
        world.lose(0);
        world
    }
}

#[test]
fn since_format_16_a_takeover_has_the_good_version_and_the_return_brings_the_rest() {
    for (format, good, whole) in [
        (Format(15), vec![], vec![5]),
        (Format::WHOLE_FAILOVER, vec![2], vec![1, 2, 3, 4, 5]),
    ] {
        let mut world = World::taken_over(format);
        assert_eq!(world.older(1), good);
        world.save(Shape::Delta, false);
        world.bring_back();
        while world.hand_over(0, retention(100)) {}
        assert_eq!((world.older(0), world.older(1)), (good, whole));
        assert!(!world.has_handover(0));
    }
}

#[test]
fn a_good_version_is_sent_only_to_a_copy_that_never_had_it_and_only_once() {
    let (mut world, _) = World::with_session();
    world.stream_all(0, 1);
    for step in 0..5 {
        world.save(Shape::Delta, step == 0);
        world.stream_all(0, 1);
        world.stream_all(0, 2);
    }
    let mut sent = [0; 3];
    for (to, batch) in &mut world.old {
        for (_, transfer) in transfers(batch) {
            sent[*to] += transfer.revisions.len();
        }
    }
    assert_eq!(sent, [0, 0, 1]);
    assert_eq!([world.older(1), world.older(2)], [[1], [1]]);
}

#[test]
fn a_handover_adds_only_what_the_retention_keeps() {
    for (revisions, kept) in [(0, vec![2]), (1, vec![2, 4])] {
        let mut world = World::taken_over(Format::NEWEST);
        world.bring_back();
        while world.hand_over(0, retention(revisions)) {}
        assert_eq!(world.older(1), kept);
        assert!(!world.has_handover(0));
    }
}

#[test]
fn versions_that_wait_for_a_handover_expire_and_are_trimmed_and_erased() {
    let trim = Command::TrimRetained {
        tenant: TENANT,
        budget: 0,
    };
    let erase = Erase::Session {
        session: key().session,
        notify_regions: false,
    };
    for command in [Command::Sweep, trim, Command::Erase(TENANT, erase)] {
        let mut world = World::taken_over(Format::NEWEST);
        world.bring_back();
        assert!(world.has_handover(0));
        world.shards[0].now = START.plus(DAY * 31);
        world.shards[0].apply(command);
        assert_eq!(world.shards[0].retains(), 0);
        assert!(world.older(0).is_empty() && !world.has_handover(0));
    }
}

#[test]
fn a_history_is_whole_after_any_order_of_losses_moves_and_handovers() {
    for seed in 0..150_u8 {
        println!("seed {seed}");
        let ((mut world, session), mut good) = (World::with_session(), None);
        for step in 0..40 {
            let dice = blake3::hash(&[seed, step]).as_bytes().map(usize::from);
            let ((home, live), other) = (world.home(session).expect("it is served"), dice[1] % 3);
            assert!(
                good.is_none_or(|good| world.older(home).contains(&good)),
                "step {step}"
            );
            match dice[0] % 9 {
                0 if world.lost.is_none() && live.lost_branches.len() < 8 => {
                    world.stream_all(home, (home + 1) % 3);
                    world.lose(home);
                }
                1 | 2 => world.bring_back(),
                3 => world.relocate(session, other, 3),
                4 if other != home && world.lost != Some(other) => world.stream_all(home, other),
                5 => {
                    world.hand_over(other, retention(100));
                }
                _ => {
                    let is_good = dice[2] < 80;
                    good = is_good.then_some(live.version.revision).or(good);
                    // A move takes only 2 MiB, and counts each chunk as a full one.
                    let is_large = [2, 5, 9].contains(&live.version.revision);
                    let small = [Shape::Whole, Shape::Delta, Shape::Delta][other];
                    world.save(if is_large { Shape::Chunked } else { small }, is_good);
                }
            }
        }
        world.settle();
        while (0..3).any(|at| world.hand_over(at, retention(100))) {}
        let (home, live) = world.home(session).expect("it is served");
        assert_eq!(world.older(home), Vec::from_iter(1..live.version.revision));
        for copy in (0..3).filter(|at| *at != home) {
            assert_eq!(world.older(copy), Vec::from_iter(good));
        }
    }
}

#[test]
fn the_bytes_of_a_handover_stay() {
    let steps = [
        HandoverStep::Add(Vec::new(), retention(5)),
        HandoverStep::Sent(vec![version(3)]),
    ];
    assert_eq!(
        hex::encode(codec::encode(&steps)),
        "06000000000105011e01010103"
    );
}

//! Applies random histories to two regions in format 14, in format 15, and with a switch of each region midway.
//!
//! Within one day and without good versions, all answers must be equal. Otherwise format 15 may also have good and daily
//! versions. After each command, `Shard::apply` checks bodies, rows, sums and references to chunks.
#![expect(
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    reason = "a panic fails the test"
)]

use super::*;
use crate::calendar::Day;
use crate::id::ShardId;
use crate::tenant::ReplicationKind;

const SEEDS: u64 = 30;
const STEPS: u8 = 100;

fn region(index: usize) -> RegionId {
    RegionId::new([7, 8][index]).expect("in range")
}

/// The sessions of a history. The first one has copies.
fn ids() -> [SessionId; 2] {
    [1, 2].map(session)
}

/// Two regions, and what they have answered.
struct World {
    shards: [Shard; 2],
    /// Whether days pass and versions are named as good.
    keeps_more: bool,
    outcomes: Vec<Outcome>,
    /// The shard into which the last step has restored a backup.
    restored: Option<Shard>,
    /// The bodies that were ever named as good.
    good: Vec<Body>,
}

impl World {
    fn new(keeps_more: bool) -> Self {
        // The regions' request ids differ.
        let shards = [0, 128].map(|requests| Shard {
            requests,
            format: Format(14),
            ..shard()
        });
        Self {
            shards,
            keeps_more,
            outcomes: Vec::new(),
            restored: None,
            good: Vec::new(),
        }
    }

    fn run(&mut self, at: usize, command: Command) {
        self.outcomes.push(self.shards[at].apply(command));
    }

    fn step(&mut self, dice: &[u8; 32]) {
        let id = ids()[usize::from(dice[1] % 2)];
        let hours = if self.keeps_more && dice[2] < 30 {
            dice[3] % 60
        } else {
            0
        };
        for shard in &mut self.shards {
            shard.sweep_after(
                Duration::from_hours(hours.into()) + Duration::from_secs((dice[3] % 2).into()),
            );
        }
        let home = self
            .shards
            .iter()
            .position(|shard| matches!(shard.record(id), Some(Record::Live(_))));
        self.restored = None;
        match (dice[0], home) {
            (0, _) => self.erase(id),
            (1..16, _) => {
                // Another budget would take other things: format 15 keeps more, and deleted sessions for longer.
                let shard = &mut self.shards[usize::from(dice[5] % 2)];
                let is_restorable = |id: &SessionId| matches!(shard.record(*id), Some(Record::Tombstone(it)) if it.restorable.is_some());
                let differs = self.keeps_more || ids().iter().any(is_restorable);
                let budget = if differs { 0 } else { dice[4] % 40 };
                while shard.trim(budget.into()) > 0 {}
            }
            (_, None) if self.shards.iter().all(|shard| shard.record(id).is_none()) => {
                self.outcomes
                    .push(self.shards[0].create(id, content("first")).1);
            }
            (_, None) => self
                .outcomes
                .extend(self.shards.each_mut().map(|shard| shard.undelete(id))),
            (16..30, Some(at)) => self.outcomes.push(self.shards[at].delete(id)),
            (30..45, Some(at)) => self.relocate(at, id),
            (45..65, Some(at)) => self.copy(at, id),
            (65..75, Some(at)) => self.restored = Some(self.shards[at].restored_elsewhere(id)),
            (_, Some(at)) => self.save(at, id, dice),
        }
    }

    fn save(&mut self, at: usize, id: SessionId, dice: &[u8; 32]) {
        let shard = &mut self.shards[at];
        let count = [None, Some(0), Some(1), Some(6)]
            .get(usize::from(dice[4] % 24))
            .copied();
        let mut policy = keeping(
            count.unwrap_or(Some(3)),
            [None, Some(1), Some(9)][usize::from(dice[5] % 3)],
        );
        if id == session(1) {
            policy.replication_kind = ReplicationKind::Copied;
        }
        let text = Blob(dice.to_vec().into());
        let has_lists = shard.format >= Format::VERSION_LISTS;
        // Format 14 stands in for the expected bodies: there, each delta has its own base.
        let base = current_body(&shard.state, SessionKey::new(TENANT, id))
            .expect("reads")
            .and_then(Body::into_base);
        let mut content = Content {
            note: Added(has_lists.then(|| text.clone())),
            body: match (dice[6] % 12, base) {
                (5.., Some(base)) => Body::Delta {
                    base: DeltaBase::Sealed(base),
                    delta: text,
                },
                (chunk @ 0..3, _) => Body::Chunked {
                    manifest: text,
                    chunks: vec![ChunkId([chunk; 16])],
                },
                _ => Body::Inline(text),
            },
            plain_bytes: u64::from(dice[7] % 9 + 1),
            expires: (dice[8] < 128).then(|| Day::of(shard.now).start().plus(DAY * 4)),
            ..content("")
        };
        shard.put_chunks(content.body.chunks());
        let is_good = self.keeps_more && has_lists && dice[9] < 30;
        let good = is_good.then(|| vec![shard.live(id).version.next()]);
        self.good.extend(is_good.then(|| content.body.clone()));
        if has_lists && let Body::Delta { base, .. } = &mut content.body {
            *base = DeltaBase::Current;
        }
        let command = shard.save_command(id, content, policy, good);
        self.run(at, command);
    }

    fn relocate(&mut self, from: usize, id: SessionId) {
        let (to, step) = (1 - from, |step| Command::Move(TENANT, id, step));
        self.run(from, step(MoveStep::Prepare(region(to))));
        let transfer = prepared_transfer(&self.shards[from].state, SessionKey::new(TENANT, id));
        let transfer = transfer.expect("reads").expect("is prepared");
        let epoch = transfer.moving.epoch;
        self.shards[to].put_chunks(&transfer.chunks());
        self.run(to, step(MoveStep::Stage(Box::new(transfer))));
        self.run(from, step(MoveStep::Commit(epoch)));
        self.run(to, step(MoveStep::Activate(epoch)));
        assert_eq!(self.shards[to].live(id).version.epoch, epoch);
    }

    fn copy(&mut self, from: usize, id: SessionId) {
        let (shard, key) = (&self.shards[from], SessionKey::new(TENANT, id));
        let Some(FeedPosition { number, .. }) = shard.live(id).feed_position else {
            return;
        };
        let update = feed_update(&shard.state, number, key, region(1 - from)).expect("reads");
        let body = current_body(&shard.state, key)
            .expect("reads")
            .expect("a body");
        let batch = FeedBatch {
            from: (region(from), ShardId(0)),
            round: 1,
            after: 0,
            upto: number,
            at: shard.now,
            is_complete: true,
            sessions: vec![(TENANT, id, update.expect("an update"))],
        };
        self.shards[1 - from].put_chunks(body.chunks());
        self.run(
            1 - from,
            Command::Replicate(ReplicationStep::ApplyBatch(Box::new(batch))),
        );
        assert_eq!(
            current_body(&self.shards[1 - from].state, key).expect("reads"),
            Some(body)
        );
    }

    fn erase(&mut self, id: SessionId) {
        for shard in &mut self.shards {
            self.outcomes.push(shard.erase(id));
            // Notes and activity are in the record.
            assert!(matches!(shard.record(id), Some(Record::Erased(_))));
            let left = shard.state.0.keys().find(|key| {
                matches!(key, Key::Body(_, of) | Key::BodySlot(_, of, _) | Key::WrappedKey(_, of)
                    | Key::Revision(_, of, _) | Key::RevisionBody(_, of, _) | Key::Retained(_, _, of, _)
                    | Key::Due(_, state::Due::Revision(_, of, _)) if *of == id)
            });
            assert_eq!(left, None);
        }
    }

    fn assert_answers_like(&self, old: &Self) {
        assert_eq!(self.outcomes, old.outcomes);
        let shards = self.shards.iter().chain(&self.restored);
        for (new, old) in shards.zip(old.shards.iter().chain(&old.restored)) {
            let counters =
                |shard: &Shard| TenantCounters::load(&shard.state, TENANT).expect("reads");
            assert_eq!(counters(new), counters(old));
            assert_eq!(new.events.len(), old.events.len());
            assert!(self.keeps_more || new.retains() == old.retains());
            for id in ids() {
                assert_eq!(current(new, id), current(old, id));
                let (mut found, wanted) = (older(new, id), older(old, id));
                found.retain(|(row, ends_a_day)| {
                    wanted.iter().any(|(old, _)| old.0 == row.0)
                        || !(*ends_a_day || self.good.contains(&row.2))
                });
                let rows = |all: Vec<(Older, bool)>| {
                    all.into_iter().map(|(row, _)| row).collect::<Vec<_>>()
                };
                assert_eq!(rows(found), rows(wanted));
            }
        }
    }
}

/// Each note of these histories has the bytes of its body.
fn assert_note_belongs_to(note: Option<&Blob>, body: &Body) {
    let (Body::Inline(text)
    | Body::Chunked { manifest: text, .. }
    | Body::Delta { delta: text, .. }) = body;
    assert!(note.is_none_or(|note| note == text));
}

/// The record without the fields of format 15, and the current body.
fn current(shard: &Shard, id: SessionId) -> (Option<Record>, Option<Body>) {
    let body = current_body(&shard.state, SessionKey::new(TENANT, id)).expect("reads");
    let mut record = shard.record(id);
    if let Some(live) = record.as_mut().and_then(Record::content_mut) {
        assert_note_belongs_to(live.note(), body.as_ref().expect("a body"));
        (
            live.versions,
            live.equal_versions,
            live.sharing,
            live.revisions,
        ) = Default::default();
    }
    (record, body)
}

type Older = (Version, Revision, Body);

/// The older versions without the fields of format 15, and whether each was current at the end of a day.
fn older(shard: &Shard, id: SessionId) -> Vec<(Older, bool)> {
    let (state, key) = (&shard.state, SessionKey::new(TENANT, id));
    let mut found = Vec::new();
    for (version, mut revision) in revisions(state, key, usize::MAX).expect("reads") {
        let kept = Revision::with_content_of(state, key, version).expect("reads");
        let body = kept.expect("is kept").0.load(state).expect("reads");
        assert_note_belongs_to(revision.note.take().as_ref(), &body);
        let first = std::mem::take(&mut revision.equal_versions).first_written(revision.written);
        let ends_a_day = Day::of(first) < Day::of(revision.replaced);
        found.push(((version, revision, body), ends_a_day));
    }
    found
}

fn compare_histories(keeps_more: bool) {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let dice = |step: u8| *blake3::hash(&codec::encode(&(seed, keeps_more, step))).as_bytes();
        let switch = dice(STEPS).map(|number| number % STEPS);
        let mut old = World::new(keeps_more);
        let mut others =
            [[0, 0], [switch[0], switch[1]]].map(|steps| (steps, World::new(keeps_more)));
        for step in 0..STEPS {
            old.step(&dice(step));
            for (switches, world) in &mut others {
                for (shard, switch) in world.shards.iter_mut().zip(*switches) {
                    shard.format = Format(if step < switch { 14 } else { 15 });
                }
                world.step(&dice(step));
                world.assert_answers_like(&old);
            }
        }
        for (_, mut world) in others {
            for id in ids() {
                world.erase(id);
            }
            assert_eq!(world.shards.each_ref().map(Shard::retains), [0, 0]);
        }
    }
}

#[test]
fn histories_of_one_day_give_the_same_answers_in_formats_14_and_15() {
    compare_histories(false);
}

#[test]
fn histories_of_weeks_differ_only_in_good_and_daily_versions() {
    compare_histories(true);
}

#[test]
fn an_expansion_changes_no_other_version() {
    let bodies = |shard: &Shard, id| -> Vec<Body> {
        older(shard, id)
            .into_iter()
            .map(|(row, _)| row.2)
            .chain(current(shard, id).1)
            .collect()
    };
    let mut expanded = 0;
    for seed in 0..SEEDS {
        let mut world = World::new(true);
        for shard in &mut world.shards {
            shard.format = Format::VERSION_LISTS;
        }
        for step in 0..STEPS {
            let dice = *blake3::hash(&codec::encode(&(seed, step))).as_bytes();
            world.step(&dice);
            let (shard, id) = (
                &mut world.shards[usize::from(dice[30] % 2)],
                ids()[usize::from(dice[31] % 2)],
            );
            let (key, mut record, mut wanted) = (
                SessionKey::new(TENANT, id),
                shard.record(id),
                bodies(shard, id),
            );
            let Some(live) = record.as_mut().and_then(Record::content_mut) else {
                continue;
            };
            let Some((version, _)) = newest_delta(&shard.state, key, live).expect("reads") else {
                continue;
            };
            let newest = wanted
                .iter_mut()
                .rfind(|body| matches!(body, Body::Delta { .. }))
                .expect("a delta");
            let Body::Delta { delta, .. } = newest.clone() else {
                unreachable!("it was found as one")
            };
            shard.apply(Command::ExpandDelta(ExpandDelta {
                key,
                whole: Some((version, delta.clone())),
            }));
            if live.must_expand(shard.now) {
                (*newest, expanded) = (Body::Inline(delta), expanded + 1);
            }
            assert_eq!(bodies(shard, id), wanted, "seed {seed}");
        }
    }
    assert!(expanded > 30, "{expanded}");
}

//! Tests older versions: which are kept, for how long, and with which chunks.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::tenant::Retention;

pub(super) const SESSION: SessionId = SessionId::from_bytes([7; 16]);

pub(super) fn keeping(revisions: Option<u32>, revision_days: Option<u32>) -> Policy {
    Policy {
        retention: Retention {
            revisions,
            revision_days,
            ..Retention::NONE
        },
        ..Policy::default()
    }
}

impl Shard {
    pub(super) fn rewrite(&mut self, content: Content, policy: Policy) -> Outcome {
        let Some(Record::Live(live)) = self.record(SESSION) else {
            return Outcome::Rejected(Rejection::NotFound);
        };
        self.update_with(SESSION, live.version, content, policy)
    }

    pub(super) fn touch(&mut self, policy: Policy) {
        let Some(Record::Live(live)) = self.record(SESSION) else {
            return;
        };
        let touch = Touch {
            tenant: TENANT,
            session: SESSION,
            request: self.tag(),
            guard: Added::default(),
            idempotency: None,
            expected: live.version,
            predecessor: None,
            expires: None,
            policy,
        };
        self.apply(Command::Touch(touch));
    }

    pub(super) fn kept(&self) -> Vec<u64> {
        let found =
            revisions(&self.state, SessionKey::new(TENANT, SESSION), usize::MAX).expect("reads");
        let numbers = found.into_iter().map(|(version, _)| version.revision);
        numbers.collect()
    }
}

#[test]
fn the_newest_versions_are_kept_unchanged_until_their_session_ends() {
    let mut shard = shard();
    shard.create(SESSION, content("a"));
    for text in ["b", "c", "d", "e"] {
        shard.rewrite(content(text), keeping(Some(2), None));
    }
    assert_eq!(shard.kept(), [3, 4]);
    let old = Revision::with_content_of(&shard.state, SessionKey::new(TENANT, SESSION), version(3));
    let (place, _) = old.expect("reads").expect("is kept");
    assert_eq!(place.load(&shard.state).expect("reads"), content("c").body);
    shard.rewrite(content("f"), keeping(Some(1), None));
    assert_eq!(
        shard.kept(),
        [5],
        "a plan that keeps less holds from the next write on"
    );
    shard.delete(SESSION);
    assert_eq!(shard.kept(), [5], "it may be brought back");
    shard.sweep_after(TOMBSTONE_TTL);
    assert_eq!(shard.kept(), [0_u64; 0]);
}

/// A state in which scans fail.
struct OnlyByKey(MemoryState);

impl StateRead for OnlyByKey {
    fn get(&self, key: &Key) -> Result<Option<Bytes>, StateError> {
        self.0.get(key)
    }

    fn scan_within(
        &self,
        _: state::Extent,
        from: &Key,
        _: usize,
    ) -> Result<Vec<(Key, Bytes)>, StateError> {
        panic!("a scan from {from:?} passes all that was removed there");
    }
}

impl StateWrite for OnlyByKey {
    fn put(&mut self, key: Key, value: Bytes) {
        self.0.put(key, value);
    }

    fn delete(&mut self, key: Key) {
        self.0.delete(key);
    }
}

#[test]
fn a_write_of_format_14_finds_the_version_to_remove_without_a_scan() {
    let policy = keeping(Some(3), None);
    let mut shard = shard();
    shard.format = Format(14);
    shard.create(SESSION, content("a"));
    for text in ["b", "c", "d", "e"] {
        shard.rewrite(content(text), policy);
    }
    assert_eq!(shard.kept(), [2, 3, 4]);
    let mut live = shard.live(SESSION);
    let mut state = OnlyByKey(shard.state);
    let kept = (policy.retention, shard.now);
    revision::archive_current(
        &mut state,
        SessionKey::new(TENANT, SESSION),
        &mut live,
        kept.0,
        kept.1,
    )
    .expect("reads");
    shard.state = state.0;
    assert_eq!(shard.kept(), [3, 4, 5]);
}

#[test]
fn versions_with_one_content_are_one_older_version() {
    let policy = keeping(Some(2), None);
    let mut shard = shard();
    shard.create(SESSION, content("a"));
    for text in ["b", "c"] {
        shard.touch(policy);
        shard.touch(policy);
        shard.rewrite(content(text), policy);
    }
    shard.touch(policy);
    assert_eq!(shard.kept(), [3, 6]);
    let event = shard.events.last().expect("an event");
    assert!(matches!(&event.kind, EventKind::Updated(_, body) if *body == content("c").body));
    shard.rewrite(content("d"), policy);
    assert_eq!(shard.kept(), [6, 8]);
}

#[test]
fn equal_versions_are_found_after_a_restore() {
    let (policy, key) = (keeping(Some(2), None), SessionKey::new(TENANT, SESSION));
    let mut old = shard();
    old.create(SESSION, content("a"));
    old.touch(policy);
    old.rewrite(content("b"), policy);
    old.touch(policy);
    let backup = codec::encode(&old.backup_of(SESSION));
    let backup: SessionTransfer = codec::decode(&backup).expect("decodes");
    assert!(backup.has_equal_versions());
    let mut new = shard();
    let home = SESSION.birth_region();
    new.apply(Command::Restore(TENANT, SESSION, home, Box::new(backup)));
    let found = Revision::with_content_of(&new.state, key, version(1)).expect("reads");
    let (place, _) = found.expect("is kept");
    assert_eq!(place.load(&new.state).expect("reads"), content("a").body);
    let equal = new.live(SESSION).equal_versions;
    assert!(equal.contains(version(3)) && equal.contains(version(4)));
    assert!(!equal.contains(version(2)) && !equal.contains(version(5)));
}

#[test]
fn the_oldest_version_is_removed_also_if_a_later_one_is_missing() {
    let policy = keeping(Some(3), None);
    let mut shard = shard();
    shard.create(SESSION, content("a"));
    shard.rewrite(content("b"), policy);
    shard.rewrite(content("c"), policy);
    shard.rewrite(content("d"), keeping(Some(3), Some(1)));
    shard.rewrite(content("e"), policy);
    shard.sweep_after(Duration::from_hours(24));
    assert_eq!(shard.kept(), [2, 4]);
    for (text, kept) in [("f", [2, 4, 5]), ("g", [4, 5, 6]), ("h", [5, 6, 7])] {
        shard.rewrite(content(text), policy);
        assert_eq!(shard.kept(), kept);
    }
}

#[test]
fn an_older_version_is_removed_when_its_days_are_over() {
    const DAY: Duration = Duration::from_hours(24);
    let mut shard = shard();
    shard.create(SESSION, content("a"));
    shard.rewrite(content("b"), keeping(None, Some(2)));
    shard.now = START.plus(DAY);
    shard.rewrite(content("c"), keeping(None, Some(2)));
    for (days, kept) in [(1, &[1, 2][..]), (2, &[2]), (3, &[])] {
        shard.sweep_at(START.plus(DAY * days));
        assert_eq!(shard.kept(), kept, "after {days} days");
    }
    let live = shard.live(SESSION);
    assert_eq!((live.revisions, live.version), (0, version(3)));
}

#[derive(Clone, Debug)]
enum Step {
    Write(Vec<u8>, Option<u32>, Option<u32>),
    Touch(Option<u32>),
    Pass(u64),
    Delete,
    Undelete,
}

fn step() -> impl Strategy<Value = Step> {
    let chunks = prop::collection::btree_set(1..6_u8, 0..3);
    let write = (
        chunks,
        prop::option::of(0..4_u32),
        prop::option::of(1..3_u32),
    );
    prop_oneof![
        12 => write.prop_map(|(chunks, count, days)| Step::Write(chunks.into_iter().collect(), count, days)),
        6 => prop::option::of(0..4_u32).prop_map(Step::Touch),
        4 => (1..40_u64).prop_map(Step::Pass),
        1 => Just(Step::Delete),
        1 => Just(Step::Undelete),
    ]
}

proptest! {
    #[test]
    fn every_kept_body_has_a_record_and_every_chunk_a_reference(
        steps in prop::collection::vec(step(), 1..40)
    ) {
        let mut shard = shard();
        shard.create(SESSION, content("a"));
        for step in steps {
            match step {
                Step::Write(chunks, count, days) => {
                    for chunk in &chunks {
                        shard.put_chunk(*chunk);
                    }
                    let body = if chunks.is_empty() { content("b") } else { chunked(&chunks) };
                    shard.rewrite(body, keeping(count, days));
                }
                Step::Touch(count) => shard.touch(keeping(count, None)),
                Step::Pass(hours) => {
                    shard.sweep_after(Duration::from_hours(hours));
                }
                Step::Delete => {
                    shard.delete(SESSION);
                }
                Step::Undelete => {
                    shard.undelete(SESSION);
                }
            }
            let kept = shard.kept();
            let count = match shard.record(SESSION) {
                Some(Record::Live(live)) => live.revisions,
                Some(Record::Tombstone(it)) => it.restorable.map_or(0, |live| live.revisions),
                _ => 0,
            };
            let count = usize::try_from(count).expect("few");
            prop_assert_eq!(kept.len(), count);
            let mut references: BTreeMap<ChunkId, u32> = BTreeMap::new();
            for (key, value) in &shard.state.0 {
                if matches!(key, Key::Body(..) | Key::BodySlot(..) | Key::RevisionBody(..)) {
                    let body: Body = codec::decode(value).expect("a body");
                    for chunk in body.chunks() {
                        let count = references.entry(*chunk).or_default();
                        *count = count.saturating_add(1);
                    }
                }
            }
            for (key, value) in &shard.state.0 {
                if let Key::ChunkInfo(chunk) = key {
                    let info: ChunkInfo = codec::decode(value).expect("a chunk");
                    prop_assert_eq!(info.references, references.remove(chunk).unwrap_or(0));
                }
            }
            prop_assert!(references.is_empty(), "chunks that are referred to are there");
        }
    }
}

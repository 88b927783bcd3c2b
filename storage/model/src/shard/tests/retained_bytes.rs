//! Tests the budget of older versions and deleted sessions.

use super::*;
use crate::format::Format;

const MINUTE: Duration = Duration::from_mins(1);

impl Shard {
    pub(super) fn trim(&mut self, budget: u64) -> u32 {
        let tenant = TENANT;
        let trimmed = self.apply(Command::TrimRetained { tenant, budget });
        let Outcome::Done { changed } = trimmed else {
            panic!("{trimmed:?}")
        };
        changed
    }

    pub(super) fn retains(&self) -> u64 {
        retained_bytes(&self.state, TENANT).expect("reads")
    }
}

fn of_bytes(plain_bytes: u64) -> Content {
    Content {
        plain_bytes,
        ..content("a")
    }
}

#[test]
fn above_the_budget_the_sessions_that_were_deleted_first_are_removed() {
    let mut shard = shard();
    for number in 1..=4 {
        shard.create(session(number), of_bytes(100));
    }
    for number in [2, 1, 3] {
        shard.now = shard.now.plus(MINUTE);
        shard.delete(session(number));
    }
    assert_eq!(shard.retains(), 300);
    assert_eq!(shard.trim(300), 0);
    assert_eq!((shard.trim(150), shard.retains()), (2, 100));
    for number in [1, 2] {
        let gone = shard.undelete(session(number));
        assert_rejected(&gone, Rejection::NotFound);
        let secret = shard.state.get(&Key::WrappedKey(TENANT, session(number)));
        assert_eq!(secret.expect("reads"), None);
    }
    assert_written(&shard.undelete(session(3)));
    assert_eq!((shard.retains(), shard.trim(0)), (0, 0));
    assert_eq!(live_sessions(&shard.state, TENANT).expect("reads"), 2);
    // The tombstones of the removed sessions end at their usual time.
    shard.sweep_after(TOMBSTONE_TTL);
    assert_eq!(shard.record(session(1)), None);
}

#[test]
fn older_versions_are_removed_before_newer_ones_and_never_the_session() {
    let mut shard = shard();
    let mut policy = Policy::default();
    policy.retention.revisions = Some(10);
    shard.create(session(1), of_bytes(10));
    for revision in 1..=4 {
        shard.now = shard.now.plus(MINUTE);
        shard.update_with(session(1), version(revision), of_bytes(10), policy);
    }
    assert_eq!(shard.retains(), 40);
    assert_eq!(shard.trim(25), 2);
    let left = revisions(&shard.state, SessionKey::new(TENANT, session(1)), 10).expect("reads");
    let left: Vec<u64> = left.iter().map(|(version, _)| version.revision).collect();
    assert_eq!(left, [3, 4]);
    let live = shard.live(session(1));
    assert_eq!((live.revisions, live.version), (2, version(5)));
    // Older versions of a session that is prepared for a move stay.
    let to = RegionId::new(8).expect("in range");
    let step = Command::Move(TENANT, session(1), MoveStep::Prepare(to));
    assert!(matches!(shard.apply(step), Outcome::Prepared(_)));
    assert_eq!((shard.trim(0), shard.retains()), (0, 20));
}

#[test]
fn sessions_deleted_in_an_older_format_are_not_counted() {
    let mut shard = shard();
    shard.create(session(1), of_bytes(10));
    let request = shard.tag();
    let entry = ShardEntry {
        apply_version: Format(7).apply_version(),
        log_time: shard.now,
        commands: vec![Command::Delete {
            tenant: TENANT,
            session: session(1),
            request,
            guard: Added::default(),
            idempotency: None,
            expected: None,
        }],
    };
    apply(&mut shard.state, &entry).expect("memory does not fail");
    let counts = |key: &Key| matches!(key, Key::Retained(..) | Key::RetainedBytes(_));
    assert!(!shard.state.0.keys().any(counts));
    assert_written(&shard.undelete(session(1)));
    shard.delete(session(1));
    assert_eq!(shard.retains(), 10);
}

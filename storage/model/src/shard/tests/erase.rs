//! Tests that a deleted session can be restored for a week, and an erased one never.

use super::*;
use crate::shard::encryption_keys::count_erasure;
use crate::shard::{Erase, SessionTransfer, TenantKeyStep, TenantKeys, erasure};

const DAY: Duration = Duration::from_hours(24);

fn rows_of(shard: &Shard, id: SessionId) -> usize {
    let is = |key: &&Key| {
        matches!(key, Key::Chunk(_))
            || matches!(key, Key::WrappedKey(_, of) | Key::Body(_, of) | Key::Revision(_, of, _) if *of == id)
    };
    shard.state.0.keys().filter(is).count()
}

#[test]
fn a_deleted_session_can_be_restored_for_a_week_in_a_new_version() {
    let mut shard = shard();
    let id = session(1);
    shard.put_chunk(1);
    shard.create(id, chunked(&[1]));
    let before = shard.live(id);
    shard.delete(id);
    assert_eq!(live_sessions(&shard.state, TENANT).expect("reads"), 0);
    shard.sweep_after(6 * DAY);
    let back = shard.undelete(id);
    assert_eq!(was_replayed(&back), Some(false));
    let after = shard.live(id);
    assert!(after.version.epoch > before.version.epoch);
    assert!(after.version.revision > before.version.revision);
    assert_eq!((after.chunks, after.created), (1, before.created));
    assert_eq!(rows_of(&shard, id), 3, "its key, its body and its chunk");
    assert_eq!(live_sessions(&shard.state, TENANT).expect("reads"), 1);
    // The tombstone's time is over. The session must stay.
    shard.sweep_after(2 * DAY);
    assert_eq!(shard.live(id), after);
    shard.delete(id);
    shard.sweep_after(TOMBSTONE_TTL);
    assert_eq!(rows_of(&shard, id), 0);
    let late = shard.undelete(id);
    assert_rejected(&late, Rejection::NotFound);
}

#[test]
fn an_undeleted_session_that_had_expired_can_be_renewed_for_a_day() {
    let mut shard = shard();
    let id = session(1);
    shard.create(id, expiring(START.plus(Duration::from_secs(60))));
    shard.delete(id);
    shard.sweep_at(START.plus(3 * DAY));
    shard.undelete(id);
    shard.sweep_after(DAY / 2);
    assert!(matches!(shard.record(id), Some(Record::Live(_))));
    shard.sweep_after(DAY / 2);
    assert!(matches!(shard.record(id), Some(Record::Tombstone(_))));
    // The undeletion left the session expired, so it can be undeleted again.
    let back = shard.undelete(id);
    assert_written(&back);
}

#[test]
fn an_erased_session_is_destroyed_and_refused_from_every_source() {
    let mut shard = shard();
    let id = session(1);
    shard.put_chunk(1);
    let (create, _) = shard.create(id, chunked(&[1]));
    let kept = shard.backup_of(id);
    assert_eq!(
        erasure(&shard.state, TENANT, Some(id)).expect("reads"),
        None
    );
    assert_done(&shard.erase(id), 1);
    assert_done(&shard.erase(id), 0);
    let number = erasure(&shard.state, TENANT, Some(id)).expect("reads");
    assert_eq!(number, Some(1));
    assert_eq!(rows_of(&shard, id), 0);
    assert_eq!(live_sessions(&shard.state, TENANT).expect("reads"), 0);
    let refused = |outcome| matches!(outcome, Outcome::Rejected(_) | Outcome::Done { changed: 0 });
    assert!(refused(shard.undelete(id)));
    assert!(refused(shard.apply(create)));
    let restore = Command::Restore(TENANT, id, id.birth_region(), Box::new(kept.clone()));
    assert!(refused(shard.apply(restore)));
    let arrive = Command::Move(TENANT, id, MoveStep::Stage(Box::new(kept)));
    shard.apply(arrive);
    shard.apply(Command::Move(TENANT, id, MoveStep::Activate(1)));
    shard.sweep_after(100 * DAY);
    assert!(matches!(shard.record(id), Some(Record::Erased(_))));
    assert_eq!(rows_of(&shard, id), 0);
}

#[test]
fn a_deleted_session_can_be_erased_too() {
    let mut shard = shard();
    let id = session(1);
    shard.create(id, content("a"));
    shard.delete(id);
    assert_eq!(rows_of(&shard, id), 2);
    shard.erase(id);
    assert_eq!(rows_of(&shard, id), 0);
}

fn restored(
    shard: &mut Shard,
    id: SessionId,
    mut kept: SessionTransfer,
    now: UnixMillis,
) -> Outcome {
    kept.prepare_restore(now);
    let restore = Command::Restore(TENANT, id, id.birth_region(), Box::new(kept));
    shard.apply(restore)
}

#[test]
fn a_session_is_restored_from_a_backup_only_if_the_shard_does_not_know_it() {
    let mut old = shard();
    let id = session(1);
    old.create(id, content("a"));
    let kept = old.backup_of(id);
    let now = UnixMillis(1_800_000_000_000);
    let same = Outcome::Done { changed: 0 };
    assert_eq!(restored(&mut old, id, kept.clone(), now), same);
    let mut new = shard();
    let changed = Outcome::Done { changed: 1 };
    assert_eq!(restored(&mut new, id, kept.clone(), now), changed);
    assert_eq!(restored(&mut new, id, kept, now), same);
    assert_eq!(rows_of(&new, id), 2);
    assert_eq!(live_sessions(&new.state, TENANT).expect("reads"), 1);
}

/// The cluster continues after the backup and is lost. The backup is restored, the restored cluster is lost, too, and
/// the same backup is restored again.
#[test]
fn no_version_after_a_restore_was_shown_before_it() {
    let mut shard = shard();
    let id = session(1);
    shard.create(id, content("a"));
    let kept = shard.backup_of(id);
    let mut now = UnixMillis(1_800_000_000_000);
    let mut last = Version::FIRST;
    for _ in 0..3 {
        for _ in 0..5 {
            shard.delete(id);
            shard.undelete(id);
            let version = shard.live(id).version;
            assert!(version > last, "{version} after {last}");
            last = version;
        }
        // The cluster is lost.
        shard = Shard {
            requests: shard.requests,
            ..self::shard()
        };
        now = now.plus(Duration::from_secs(60));
        restored(&mut shard, id, kept.clone(), now);
        let version = shard.live(id).version;
        assert!(version > last, "{version} after {last}");
        last = version;
    }
}

#[test]
fn a_restored_session_that_has_expired_meanwhile_can_be_renewed_for_a_day() {
    let mut old = shard();
    let id = session(1);
    old.create(id, expiring(START.plus(DAY)));
    let kept = old.backup_of(id);
    let mut new = shard();
    new.now = START.plus(30 * DAY);
    let now = new.now;
    restored(&mut new, id, kept, now);
    new.apply(Command::Sweep);
    new.sweep_after(DAY / 2);
    assert_eq!(new.live(id).expires, Some(now));
}

/// A wrapped key that names the tenant's key with this number.
fn form(number: u32) -> Blob {
    let mut form = vec![1, 1, 5, 0];
    form.extend(number.to_be_bytes());
    form.extend([7; 8]);
    Blob(form.into())
}

fn create_under(shard: &mut Shard, id: SessionId, number: u32) -> Outcome {
    let request = shard.tag();
    shard.apply(Command::Create {
        tenant: TENANT,
        session: id,
        request,
        guard: Added::default(),
        idempotency: None,
        key: form(number),
        content: content("a"),
        policy: Policy::default(),
    })
}

#[test]
fn a_session_is_taken_only_under_its_tenants_newest_key() {
    let mut shard = shard();
    let step = |shard: &mut Shard, step| shard.apply(Command::TenantKey(TENANT, step));
    let old = Outcome::Rejected(Rejection::OutdatedKey);
    assert_eq!(create_under(&mut shard, session(1), 1), old);
    let (changed, same) = (Outcome::Done { changed: 1 }, Outcome::Done { changed: 0 });
    let first = || TenantKeyStep::Next(1, form(9));
    assert_eq!(step(&mut shard, first()), changed);
    assert_eq!(step(&mut shard, first()), same);
    assert_written(&create_under(&mut shard, session(1), 1));
    step(&mut shard, TenantKeyStep::Next(2, form(9)));
    assert_eq!(create_under(&mut shard, session(2), 1), old);
    let before = ShardHead::load(&shard.state).expect("reads").erasures;
    assert_eq!(step(&mut shard, TenantKeyStep::Retire(2)), changed);
    let keys = TenantKeys::load(&shard.state, TENANT).expect("reads");
    assert_eq!((keys.newest(), keys.keys.len()), (2, 1));
    let after = ShardHead::load(&shard.state).expect("reads").erasures;
    assert!(
        after > before,
        "the removed key must be purged from the disks"
    );
}

#[test]
fn an_erased_tenant_is_removed_and_never_gets_a_key_again() {
    let mut shard = shard();
    let step = TenantKeyStep::Next(1, form(9));
    shard.apply(Command::TenantKey(TENANT, step));
    for number in 1..=100 {
        create_under(&mut shard, session(number), 1);
    }
    let mut rest = |what| shard.apply(Command::Erase(TENANT, what));
    assert_eq!(
        rest(Erase::Remains),
        Outcome::Done { changed: 0 },
        "it lives"
    );
    assert_done(&rest(Erase::Tenant), 1);
    while rest(Erase::Remains) != (Outcome::Done { changed: 0 }) {}
    let left = |key: &&Key| matches!(key, Key::Session(..) | Key::WrappedKey(..) | Key::Body(..));
    assert_eq!(shard.state.0.keys().filter(left).count(), 0);
    let erased = Outcome::Rejected(Rejection::Erased);
    assert_eq!(create_under(&mut shard, session(1), 1), erased);
    let next = Command::TenantKey(TENANT, TenantKeyStep::Next(1, form(9)));
    assert_eq!(shard.apply(next), erased);
    let recorded = erasure(&shard.state, TENANT, None).expect("reads");
    assert!(recorded.is_some());
    assert!(count_erasure(&mut shard.state).expect("counts") > 1);
}

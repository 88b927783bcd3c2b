//! Tests the list of versions in the record: its bytes, and the good and daily versions.

mod failover;
mod formats;
mod keys_of_a_write;

use super::revisions::{SESSION, keeping};
use super::*;
use crate::limits::{MAX_INLINE_BYTES, PREPARE_TIMEOUT};

const KEY: SessionKey = SessionKey::new(TENANT, SESSION);
const DAY: Duration = Duration::from_hours(24);

fn noted(text: &'static str) -> Content {
    let note = Added(Some(Blob(Bytes::from_static(text.as_bytes()))));
    Content {
        note,
        ..content(text)
    }
}

impl Shard {
    /// An update of the current version. With `good`, it also names the good versions.
    pub(super) fn save_command(
        &mut self,
        session: SessionId,
        content: Content,
        policy: Policy,
        good: Option<Vec<Version>>,
    ) -> Command {
        let live = self.live(session);
        let guard = good.map(|good_versions| WriteGuard {
            sequence: live.sharing().sequence,
            update: Some(SitesUpdate {
                good_versions,
                ..SitesUpdate::default()
            }),
            ..WriteGuard::default()
        });
        Command::Update {
            tenant: TENANT,
            session,
            request: self.tag(),
            guard: Added(guard.map(Box::new)),
            idempotency: None,
            expected: live.version,
            predecessor: None,
            content,
            policy,
        }
    }

    /// Replaces the current version, and names it as the good one.
    fn replace_good(&mut self, content: Content, policy: Policy) {
        let good = vec![self.live(SESSION).version];
        let command = self.save_command(SESSION, content, policy, Some(good));
        assert_written(&self.apply(command));
    }

    fn stored_versions(&self) -> Vec<StoredVersion> {
        stored_versions(&self.state, KEY, &self.live(SESSION), self.now).expect("reads")
    }

    /// A new shard with this format and time, which has a session from a backup of this one.
    fn restored_elsewhere(&self, session: SessionId) -> Self {
        let mut new = Self {
            now: self.now,
            format: self.format,
            requests: self.requests,
            ..shard()
        };
        let backup = Box::new(self.backup_of(session));
        new.put_chunks(&backup.chunks());
        assert_done(
            &new.apply(Command::Restore(
                TENANT,
                session,
                session.birth_region(),
                backup,
            )),
            1,
        );
        new
    }

    fn put_chunks(&mut self, chunks: &[ChunkId]) {
        for ChunkId([id, ..]) in chunks {
            self.put_chunk(*id);
        }
    }
}

#[test]
fn a_good_version_outlasts_a_thousand_saves_but_not_the_plan() {
    let policy = keeping(Some(2), None);
    let mut shard = shard();
    shard.create(SESSION, noted("good"));
    shard.replace_good(noted("bad"), policy);
    for _ in 0..1000 {
        shard.now = shard.now.plus(Duration::from_secs(1));
        shard.rewrite(noted("bad"), policy);
    }
    assert_eq!(shard.kept(), [1, 1000, 1001]);
    let good = shard.stored_versions().remove(0);
    assert_eq!((good.is_good, good.note), (true, noted("good").note.0));
    assert_eq!(
        good.body.load(&shard.state).expect("reads"),
        noted("good").body
    );
    let (live, shorter) = (shard.live(SESSION), keeping(Some(2), Some(1)));
    assert!(
        live.keeps_no_surplus(policy.retention, shard.now)
            .expect("reads")
    );
    assert!(
        !live
            .keeps_no_surplus(shorter.retention, shard.now)
            .expect("reads")
    );
    shard.touch(shorter);
    shard.sweep_after(DAY);
    assert_eq!(shard.kept(), [1000, 1001]);
    shard.replace_good(noted("bad"), keeping(None, None));
    assert_eq!((shard.kept().len(), shard.retains()), (0, 0));
}

#[test]
fn a_good_version_is_recognized_after_equal_saves_undeletions_and_a_restore() {
    let policy = keeping(Some(1), None);
    let mut shard = shard();
    shard.create(SESSION, noted("a"));
    let command = shard.save_command(SESSION, noted("good"), policy, Some(vec![version(2)]));
    shard.apply(command);
    for _ in 0..20 {
        shard.delete(SESSION);
        shard.undelete(SESSION);
        shard.touch(policy);
    }
    let lost = shard.live(SESSION).version.next();
    let mut shard = shard.restored_elsewhere(SESSION);
    for text in ["b", "c", "d"] {
        shard.rewrite(noted(text), policy);
    }
    let (good, live) = (shard.stored_versions().remove(0), shard.live(SESSION));
    assert_eq!(good.note, noted("good").note.0);
    let has = [version(1), version(2), lost].map(|version| good.has_content_of(&live, version));
    assert_eq!(has, [false, true, false]);
    for never_made in [Version::new(1, 999), Version::new(2, 1)] {
        assert!(!good.has_content_of(&live, never_made), "{never_made}");
    }
}

#[test]
fn the_last_version_of_each_of_seven_days_is_kept_also_if_the_next_day_saves_it_again() {
    let policy = keeping(Some(1), None);
    let mut shard = shard();
    shard.create(SESSION, content("a"));
    for _ in 0..10 {
        shard.sweep_after(DAY);
        shard.touch(policy);
        for _ in 0..9 {
            shard.rewrite(content("b"), policy);
        }
    }
    assert_eq!(shard.kept(), [32, 42, 52, 62, 72, 82, 92, 100]);
    let stored = shard.stored_versions();
    assert_eq!(
        stored.iter().filter(|stored| stored.is_last_of_day).count(),
        7
    );
}

#[test]
fn a_trim_takes_good_versions_after_those_of_other_sessions_until_they_are_no_longer_good() {
    let policy = keeping(Some(5), None);
    let mut shard = shard();
    shard.create(SESSION, content("good"));
    shard.replace_good(content("b"), policy);
    shard.rewrite(content("c"), policy);
    shard.sweep_after(Duration::from_mins(1));
    shard.create(session(1), content("a"));
    shard.update_with(session(1), version(1), content("b"), policy);
    assert_eq!((shard.trim(1), shard.kept()), (2, vec![1]));
    shard.update_with(session(1), version(2), content("c"), policy);
    let share = Share {
        update: Some(SitesUpdate::default()),
        ..shard.share_command(SESSION)
    };
    assert_done(&shard.apply(Command::Share(Box::new(share))), 1);
    assert_eq!((shard.trim(1), shard.kept()), (1, vec![]));
}

#[test]
fn a_trim_takes_the_versions_of_many_saves_before_daily_ones_and_deleted_sessions() {
    let policy = keeping(Some(5), None);
    let mut shard = shard();
    shard.create(session(1), content("d"));
    shard.delete(session(1));
    shard.create(SESSION, content("a"));
    shard.sweep_after(DAY);
    for _ in 0..10 {
        shard.now = shard.now.plus(Duration::from_secs(1));
        shard.rewrite(content("b"), policy);
    }
    assert_eq!((shard.trim(2), shard.kept()), (5, vec![1]));
    assert_written(&shard.undelete(session(1)));
    shard.now = shard.now.plus(Duration::from_secs(1));
    shard.delete(session(1));
    assert_eq!((shard.trim(1), shard.kept()), (1, vec![]));
    assert_eq!((shard.trim(0), shard.retains()), (1, 0));
}

#[test]
fn daily_versions_that_fill_the_budget_leave_room_for_the_newest_ones() {
    let policy = keeping(Some(1), None);
    let mut shard = shard();
    shard.create(SESSION, content("a"));
    for _ in 0..4 {
        shard.sweep_after(DAY + Duration::from_secs(1));
        shard.rewrite(content("b"), policy);
    }
    shard.rewrite(content("c"), policy);
    assert_eq!((shard.trim(2), shard.kept()), (3, vec![4, 5]));
}

#[test]
fn a_backup_that_cannot_take_all_versions_takes_the_good_one_and_the_newest() {
    let policy = keeping(Some(20), None);
    let large = Content {
        body: Body::Inline(Blob(vec![0; MAX_INLINE_BYTES].into())),
        ..content("")
    };
    let mut shard = shard();
    shard.create(SESSION, large.clone());
    shard.replace_good(large.clone(), policy);
    for _ in 0..10 {
        shard.rewrite(large.clone(), policy);
    }
    assert_eq!(
        shard.restored_elsewhere(SESSION).kept(),
        [1, 5, 6, 7, 8, 9, 10, 11]
    );
}

#[test]
fn a_move_takes_a_good_version_of_any_size() {
    let chunks: Vec<_> = (1..=9).map(|id| ChunkId([id; 16])).collect();
    let mut shard = shard();
    shard.put_chunks(&chunks);
    let manifest = Blob::default();
    let large = Content {
        body: Body::Chunked { manifest, chunks },
        ..content("")
    };
    shard.create(SESSION, large);
    shard.replace_good(content("guest"), keeping(Some(5), None));
    let prepare = MoveStep::Prepare(RegionId::FIRST);
    shard.apply(Command::Move(TENANT, SESSION, prepare));
    let sent = prepared_transfer(&shard.state, KEY).expect("reads");
    assert_eq!(sent.expect("prepared").chunks().len(), 9);
}

#[test]
fn a_version_whose_days_end_during_a_move_stays_until_the_move_is_decided() {
    let mut shard = shard();
    shard.create(SESSION, content("a"));
    shard.rewrite(content("b"), keeping(None, Some(1)));
    shard.now = START.plus(DAY);
    shard.apply(Command::Move(
        TENANT,
        SESSION,
        MoveStep::Prepare(RegionId::FIRST),
    ));
    shard.sweep_after(Duration::ZERO);
    assert_eq!(shard.kept(), [1]);
    shard.sweep_after(PREPARE_TIMEOUT);
    shard.sweep_after(Duration::ZERO);
    assert_eq!(shard.kept().len(), 0);
}

#[test]
fn the_bytes_of_a_list_of_versions_stay() {
    let policy = keeping(None, Some(1));
    let mut shard = shard();
    shard.create(SESSION, noted("a"));
    shard.touch(policy);
    shard.rewrite(noted("b"), policy);
    let (start, end) = ("fc40420f00", "fc409e3505");
    let equal = format!("0101 010101 020102 00 0201 010101 02{start} 00 00");
    let listed = format!("010102 020100 03{start} 04{start} 0501 0601{end} 08{equal} 09010161 00");
    let wanted = format!("06 ff01 01010162 0201 030139 0601{listed} 0401{end} 0501{start} 00");
    let bytes = codec::encode(&shard.live(SESSION).versions);
    assert_eq!(hex::encode(bytes), wanted.replace(' ', ""));
}

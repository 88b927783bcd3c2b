//! Tests locks, guards and `Share` in one shard, and their bytes.

mod activity;
mod placeholders;
mod regions;
mod takeovers;

use super::*;
use crate::sharing::{LockToken, MAX_TICKETS, Ticket};

const TTL: Duration = Duration::from_secs(30);

fn blob(text: &'static str) -> Blob {
    Blob(Bytes::from_static(text.as_bytes()))
}

fn token(number: u8) -> LockToken {
    LockToken([number; 16])
}

/// A table, and answers with the same bytes.
fn table(text: &'static str) -> SitesUpdate {
    SitesUpdate {
        sites: Some(blob(text)),
        answers: AnswersUpdate::Replace(blob(text)),
        lacks_answer: true,
        good_versions: Vec::new(),
        alert_due: None,
    }
}

fn guard(sequence: u64, lock: Option<u8>) -> WriteGuard {
    WriteGuard {
        sequence,
        lock: lock.map(token),
        audited: None,
        update: None,
    }
}

#[track_caller]
fn assert_fenced(outcome: &Outcome) {
    assert_rejected(outcome, Rejection::SharingChanged);
}

impl Shard {
    fn placeholder(&self, id: SessionId) -> Option<SharingState> {
        placeholder(&self.state, SessionKey::new(TENANT, id)).expect("reads")
    }

    /// A command that is made from the present state and changes only the sequence.
    pub(super) fn share_command(&self, id: SessionId) -> Share {
        let (expected, sequence) = if let Some(Record::Live(live)) = self.record(id) {
            (live.version, live.sharing().sequence)
        } else {
            (
                Version::ZERO,
                self.placeholder(id).unwrap_or_default().sequence,
            )
        };
        Share {
            key: SessionKey::new(TENANT, id),
            not_after: self.now.plus(TTL),
            ticket: None,
            expected,
            sequence,
            held: None,
            lock: LockUpdate::Keep,
            update: None,
            index_tokens: None,
            broken_by: None,
            alerts: None,
        }
    }

    fn lock_command(&self, id: SessionId, number: u8) -> Share {
        let lock = Lock {
            token: token(number),
            ticket: Ticket([number; 16]),
            until: self.now.plus(TTL),
            holder: blob("h"),
            takeover_ttl: None,
            is_turn: false,
            is_kept: false,
        };
        Share {
            lock: LockUpdate::Set(lock),
            ..self.share_command(id)
        }
    }

    fn share(&mut self, share: Share) -> Outcome {
        self.apply(Command::Share(Box::new(share)))
    }

    fn lock(&mut self, id: SessionId, number: u8) -> Outcome {
        self.share(self.lock_command(id, number))
    }

    fn release(&mut self, id: SessionId, number: u8) -> Outcome {
        self.share(Share {
            ticket: Some(Ticket([number; 16])),
            held: Some(token(number)),
            lock: LockUpdate::End,
            ..self.share_command(id)
        })
    }

    /// Takes or renews lock 1, and stores a table with answers.
    fn lock_with_table(&mut self, id: SessionId, text: &'static str) {
        let share = Share {
            update: Some(table(text)),
            index_tokens: Some(vec![index_token(text)]),
            ..self.lock_command(id, 1)
        };
        assert_done(&self.share(share), 1);
    }

    /// An update, a touch and a deletion of the present version.
    fn guarded_writes(&mut self, id: SessionId, guard: Option<WriteGuard>) -> [Command; 3] {
        let (expected, guard) = (self.live(id).version, Added(guard.map(Box::new)));
        [
            Command::Update {
                tenant: TENANT,
                session: id,
                request: self.tag(),
                guard: guard.clone(),
                idempotency: None,
                expected,
                predecessor: None,
                content: content("b"),
                policy: Policy::default(),
            },
            Command::Touch(Touch {
                tenant: TENANT,
                session: id,
                request: self.tag(),
                guard: guard.clone(),
                idempotency: None,
                expected,
                predecessor: None,
                expires: None,
                policy: Policy::default(),
            }),
            Command::Delete {
                tenant: TENANT,
                session: id,
                request: self.tag(),
                guard,
                idempotency: None,
                expected: None,
            },
        ]
    }

    #[track_caller]
    fn assert_fences(&mut self, id: SessionId, guard: Option<WriteGuard>) {
        let before = self.record(id);
        for write in self.guarded_writes(id, guard) {
            assert_fenced(&self.apply(write));
        }
        assert_eq!(self.record(id), before);
    }

    #[track_caller]
    fn assert_has_only_table(&self, id: SessionId, text: &'static str) {
        let sharing = self.live(id).sharing().clone();
        assert_eq!((sharing.lock, sharing.answers), (None, None));
        assert_eq!(sharing.sites, Some(blob(text)));
    }
}

/// A session with lock 1, sequence 1 and the table `t`.
fn locked() -> (Shard, SessionId) {
    let (mut shard, id) = (shard(), session(1));
    shard.create(id, content("a"));
    assert_eq!(*shard.live(id).sharing, None);
    shard.lock_with_table(id, "t");
    (shard, id)
}

#[test]
fn a_live_lock_admits_only_its_token_and_an_ended_one_only_a_replay() {
    let (mut shard, id) = locked();
    for wrong in [None, Some(guard(1, None)), Some(guard(1, Some(2)))] {
        shard.assert_fences(id, wrong);
    }
    assert_fenced(&shard.lock(id, 2));
    assert_fenced(&shard.release(id, 2));
    let [update, ..] = shard.guarded_writes(id, Some(guard(1, Some(1))));
    assert_written(&shard.apply(update.clone()));
    shard.now = START.plus(TTL);
    shard.assert_fences(id, Some(guard(1, Some(1))));
    assert_eq!(was_replayed(&shard.apply(update)), Some(true));
    assert_fenced(&shard.lock(id, 1));
    assert_fenced(&shard.release(id, 1));
    assert_done(&shard.lock(id, 2), 1);
    assert_done(&shard.release(id, 2), 1);
    shard.assert_fences(id, Some(guard(3, Some(2))));
    let [update, ..] = shard.guarded_writes(id, Some(guard(3, None)));
    assert_written(&shard.apply(update));
}

#[test]
fn a_share_and_a_write_from_one_state_do_not_both_apply() {
    let (mut shard, id) = locked();
    let [update, touch, _] = shard.guarded_writes(id, Some(guard(1, Some(1))));
    let share = shard.share_command(id);
    assert_done(&shard.share(share.clone()), 1);
    assert_fenced(&shard.share(share));
    assert_fenced(&shard.apply(update));
    assert_fenced(&shard.apply(touch));
    let share = shard.share_command(id);
    let changing = WriteGuard {
        update: Some(table("new")),
        ..guard(2, Some(1))
    };
    let [_, touch, _] = shard.guarded_writes(id, Some(changing));
    assert_written(&shard.apply(touch));
    assert_eq!(shard.live(id).sharing().sites, Some(blob("new")));
    let current = version(2);
    assert_rejected(&shard.share(share), Rejection::VersionMismatch { current });
    let late = shard.share_command(id);
    shard.now = START.plus(TTL).plus(TTL);
    assert_rejected(&shard.share(late), Rejection::Late);
}

#[test]
fn a_share_makes_no_version_or_bill_and_keeps_the_last_tickets() {
    let (mut shard, id) = locked();
    let before = shard.live(id);
    shard.now = START.plus(Duration::from_hours(40 * 24));
    for number in 0..=40 {
        shard.share(Share {
            ticket: Some(Ticket([number; 16])),
            update: Some(table("t")),
            ..shard.share_command(id)
        });
    }
    let mut after = shard.live(id);
    assert!(after.has_changed_since(shard.now));
    assert_eq!(after.sharing().tickets.len(), MAX_TICKETS);
    assert_eq!(after.sharing().tickets.last(), Some(&Ticket([40; 16])));
    after.sharing.clone_from(&before.sharing);
    let of_versions = shard
        .events
        .iter()
        .filter(|event| event.kind != EventKind::Shared);
    assert_eq!((after, of_versions.count()), (before, 1));
}

#[test]
fn a_renaming_and_an_erasure_ignore_the_lock() {
    let (mut shard, id) = locked();
    let before = shard.live(id).sharing;
    let rename = Rename {
        key: SessionKey::new(TENANT, id),
        request: shard.tag(),
        expected: Version::FIRST,
        content: content("b"),
        policy: Policy::default(),
    };
    assert_written(&shard.apply(Command::Rename(Box::new(rename))));
    assert_eq!(shard.live(id).sharing, before);
    assert_done(&shard.erase(id), 1);
    assert_rejected(&shard.lock(id, 2), Rejection::NotFound);
}

#[test]
fn a_deletion_and_a_restore_end_the_lock_and_drop_the_answers() {
    let (mut old, id) = locked();
    let mut backup = Box::new(old.backup_of(id));
    assert!(backup.has_sharing() && backup.live.sharing().answers.is_none());
    backup.live.sharing = old.live(id).sharing;
    let mut new = shard();
    new.apply(Command::Restore(TENANT, id, id.birth_region(), backup));
    new.assert_has_only_table(id, "t");
    let [.., delete] = old.guarded_writes(id, Some(guard(0, Some(1))));
    assert!(matches!(old.apply(delete), Outcome::Deleted { .. }));
    assert_written(&old.undelete(id));
    old.assert_has_only_table(id, "t");
}

#[test]
fn weights_count_the_table_and_the_answers() {
    let (mut shard, id) = locked();
    let large = Blob(vec![0; 5000].into());
    let update = Some(SitesUpdate {
        sites: Some(large.clone()),
        answers: AnswersUpdate::Replace(large),
        lacks_answer: false,
        good_versions: Vec::new(),
        alert_due: None,
    });
    let share = Command::Share(Box::new(Share {
        update: update.clone(),
        ..shard.share_command(id)
    }));
    let [update, touch, _] = shard.guarded_writes(
        id,
        Some(WriteGuard {
            update,
            ..guard(1, None)
        }),
    );
    for command in [&share, &update, &touch] {
        assert!(command.weight() > 10_000);
    }
    shard.apply(share);
    let transfer = SessionTransfer {
        live: shard.live(id),
        ..shard.backup_of(id)
    };
    assert!(transfer.weight() > 10_000);
}

#[track_caller]
fn assert_bytes<T>(value: &T, expected: &str)
where
    T: Encode + Decode<()> + PartialEq + std::fmt::Debug,
{
    let bytes = codec::encode(value);
    assert_eq!(hex::encode(&bytes), expected.replace(' ', ""));
    assert_eq!(&codec::decode::<T>(&bytes).expect("decodes"), value);
}

#[test]
fn the_bytes_of_states_guards_and_shares_stay() {
    let (mut shard, id) = locked();
    let (ones, id_hex) = ("01".repeat(16), hex::encode(id.as_bytes()));
    let key = format!("{:02x}{id_hex}", TENANT.0);
    let lock = format!("01{ones} 02{ones} 03fc70b70f00 040168 00");
    let update = "01010174 02020174 0301 00";
    let state = SharingState {
        tickets: vec![Ticket([1; 16])],
        chosen_epoch: 9,
        ..shard.live(id).sharing().clone()
    };
    assert_bytes(
        &state,
        &format!("06 0101 0201{lock} 0301{ones} 04010174 05010174 0601 0709 08fc40420f00 00"),
    );
    let share = Share {
        ticket: Some(Ticket([1; 16])),
        held: Some(token(1)),
        update: Some(table("t")),
        index_tokens: Some(Vec::new()),
        ..shard.lock_command(id, 1)
    };
    let head = format!("061b 01{key} 02fc70b70f00 030101 0401");
    assert_bytes(
        &Command::Share(Box::new(share)),
        &format!("{head} 0501{ones} 0601{ones} 0701{lock} 0801{update} 090100 00"),
    );
    let full = WriteGuard {
        update: Some(table("t")),
        ..guard(5, Some(1))
    };
    let added = format!("ff01 0105 0201{ones} 0301{update} 00");
    for (guard, bytes) in [(None, ""), (Some(full), &added)] {
        shard.requests = 0;
        let writes = shard.guarded_writes(id, guard);
        assert_eq!(
            codec::decode(&codec::encode(&writes)).ok(),
            Some(writes.clone())
        );
        let request = format!("03{}fc50690f00", "00".repeat(15));
        assert_bytes(&writes[2], &format!("0602 {key} {request} {bytes} 0000"));
    }
    shard.lock(session(2), 1);
    let stored = shard.state.0.get(&Key::Placeholder(TENANT, session(2)));
    assert_eq!(
        stored.map(hex::encode),
        Some(format!("06 01 0101 0201{lock} 00 02fc58b51000 00").replace(' ', ""))
    );
}

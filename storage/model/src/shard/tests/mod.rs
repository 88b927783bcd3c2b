//! Tests the shard's commands and the invariants in the crate's header.

mod audit;
mod billing;
mod blind_index;
mod call_reports;
mod cancel;
mod chunks;
mod conflicts;
mod encryption_keys;
mod erase;
mod expiry;
mod keys;
mod ledger_backup;
mod moves;
mod names;
mod outages;
mod outbox;
mod pipelined;
mod replication;
mod retained_bytes;
mod revisions;
mod session_events;
mod sessions_elsewhere;
mod sharing;
mod split;
mod three_regions;
mod versions;
mod webhook_queues;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

use super::*;
use crate::codec;
use crate::format::Format;
use crate::id::{RegionId, SessionKey, Slot};
use crate::limits::{
    CHUNK_TTL, IDEMPOTENCY_TTL, MAX_REMEMBERED_REQUESTS, PURGE_AFTER, TOMBSTONE_TTL,
};
use crate::state::{self, Key, StateError, StateRead, StateWrite};
use crate::testing::MemoryState;

const TENANT: TenantId = TenantId::DEFAULT;
const START: UnixMillis = UnixMillis(1_000_000);
/// The key at which a scan of all sessions begins.
const FIRST_KEY: SessionKey = SessionKey::new(TenantId(0), SessionId::from_bytes([0; 16]));

/// A shard in memory. The test sets its log time.
struct Shard {
    state: MemoryState,
    now: UnixMillis,
    requests: u8,
    events: Vec<Event>,
    /// The format of its log entries.
    format: Format,
}

impl Shard {
    /// The record of a session that lives here.
    #[track_caller]
    fn live(&self, session: SessionId) -> Live {
        match self.record(session) {
            Some(Record::Live(live)) => live,
            other => panic!("it does not live here: {other:?}"),
        }
    }
}

fn shard() -> Shard {
    Shard {
        state: MemoryState::default(),
        now: START,
        requests: 0,
        events: Vec::new(),
        format: Format::NEWEST,
    }
}

fn session(random: u8) -> SessionId {
    SessionId::new(
        RegionId::new(7).expect("in range"),
        Slot::wrapping(5),
        [random; 16],
    )
}

/// A stand-in for the index token of a text.
fn index_token(text: &str) -> IndexToken {
    let mut token = [0; 8];
    token
        .iter_mut()
        .zip(text.bytes())
        .for_each(|(to, from)| *to = from);
    token
}

fn content(text: &'static str) -> Content {
    Content {
        summary: Blob::default(),
        index_tokens: vec![index_token(text)],
        body: Body::Inline(Blob(Bytes::from_static(text.as_bytes()))),
        plain_bytes: 1,
        note: Added::default(),
        expires: None,
    }
}

impl Shard {
    /// A new request id, with a deadline in ten seconds.
    fn tag(&mut self) -> RequestTag {
        self.requests = self.requests.wrapping_add(1);
        let mut id = [0; 16];
        id[0] = self.requests;
        RequestTag {
            id: RequestId(id),
            not_after: self.now.plus(Duration::from_secs(10)),
        }
    }

    fn apply(&mut self, command: Command) -> Outcome {
        let entry = ShardEntry {
            apply_version: self.format.apply_version(),
            log_time: self.now,
            commands: vec![command],
        };
        let mut applied = apply(&mut self.state, &entry).expect("memory does not fail");
        self.events.append(&mut applied.events);
        blind_index::assert_consistent(&self.state);
        session_events::assert_consistent(&self.state);
        replication::assert_consistent(&self.state);
        retained::assert_consistent(&self.state);
        self.assert_splits_whole();
        applied.outcomes.pop().expect("one outcome for one command")
    }

    fn bill(&mut self, step: BillingStep) -> Outcome {
        self.apply(Command::Billing(step))
    }

    /// Books sessions as active now.
    fn book(&mut self, plan: &str, sessions: impl Iterator<Item = u8>) {
        let row = |number| Activation {
            tenant: TENANT,
            session: session(number),
            month: Month::of(self.now),
            at: self.now,
        };
        let rows = sessions.map(row).collect();
        self.bill(BillingStep::Book([(plan.to_owned(), rows)].into()));
    }

    fn create_command(&mut self, session: SessionId, content: Content, policy: Policy) -> Command {
        Command::Create {
            tenant: TENANT,
            session,
            request: self.tag(),
            guard: Added::default(),
            idempotency: None,
            key: Blob(Bytes::from_static(b"key")),
            content,
            policy,
        }
    }

    fn create(&mut self, session: SessionId, content: Content) -> (Command, Outcome) {
        let command = self.create_command(session, content, Policy::default());
        (command.clone(), self.apply(command))
    }

    fn update(&mut self, session: SessionId, expected: Version, content: Content) -> Outcome {
        self.update_with(session, expected, content, Policy::default())
    }

    fn update_with(
        &mut self,
        session: SessionId,
        expected: Version,
        content: Content,
        policy: Policy,
    ) -> Outcome {
        let request = self.tag();
        self.apply(Command::Update {
            tenant: TENANT,
            session,
            request,
            guard: Added::default(),
            idempotency: None,
            expected,
            predecessor: None,
            content,
            policy,
        })
    }

    fn delete(&mut self, session: SessionId) -> Outcome {
        let request = self.tag();
        let (idempotency, expected) = (None, None);
        self.apply(Command::Delete {
            tenant: TENANT,
            session,
            request,
            guard: Added::default(),
            idempotency,
            expected,
        })
    }

    fn undelete(&mut self, session: SessionId) -> Outcome {
        self.apply(Command::Undelete {
            by: Added::default(),
            tenant: TENANT,
            session,
            policy: Policy::default(),
        })
    }

    /// Erases a session in this region only.
    fn erase(&mut self, session: SessionId) -> Outcome {
        let erase = Erase::Session {
            session,
            notify_regions: false,
        };
        self.apply(Command::Erase(TENANT, erase))
    }

    fn sweep_at(&mut self, now: UnixMillis) {
        self.now = now;
        self.apply(Command::Sweep);
    }

    fn sweep_after(&mut self, time: Duration) {
        self.sweep_at(self.now.plus(time));
    }

    fn put_chunk(&mut self, id: u8) -> Outcome {
        let data = Blob(Bytes::from_static(b"sealed"));
        self.apply(Command::PutChunk {
            tenant: TENANT,
            chunk: ChunkId([id; 16]),
            data,
        })
    }

    fn backup_of(&self, session: SessionId) -> SessionTransfer {
        let key = SessionKey::new(TENANT, session);
        backup_transfer(&self.state, key, self.live(session)).expect("reads")
    }

    fn conflicts(&self, session: SessionId) -> Vec<(Version, Conflict)> {
        conflicts_of(&self.state, SessionKey::new(TENANT, session)).expect("reads")
    }

    fn record(&self, session: SessionId) -> Option<Record> {
        Record::load(&self.state, TENANT, session).expect("memory does not fail")
    }
}

fn version(revision: u64) -> Version {
    Version { epoch: 1, revision }
}

fn expiring(expires: UnixMillis) -> Content {
    Content {
        expires: Some(expires),
        ..content("a")
    }
}

/// The outcome of the creation of the first session.
fn created(replayed: bool) -> Outcome {
    Outcome::Written {
        session: session(1),
        version: Version::FIRST,
        replayed,
    }
}

/// Whether a write was a replay. `None` if it was not written.
fn was_replayed(outcome: &Outcome) -> Option<bool> {
    let Outcome::Written { replayed, .. } = outcome else {
        return None;
    };
    Some(*replayed)
}

#[track_caller]
fn assert_written(outcome: &Outcome) {
    assert!(matches!(outcome, Outcome::Written { .. }), "{outcome:?}");
}

#[track_caller]
fn assert_done(outcome: &Outcome, changed: u32) {
    assert_eq!(*outcome, Outcome::Done { changed });
}

#[track_caller]
fn assert_rejected(outcome: &Outcome, rejection: Rejection) {
    assert_eq!(*outcome, Outcome::Rejected(rejection));
}

fn chunked(ids: &[u8]) -> Content {
    let chunks = ids.iter().map(|&id| ChunkId([id; 16])).collect();
    Content {
        body: Body::Chunked {
            manifest: Blob::default(),
            chunks,
        },
        ..content("")
    }
}

#[test]
fn a_retried_create_is_applied_once_and_answers_the_same() {
    let mut shard = shard();
    let (command, outcome) = shard.create(session(1), content("a"));
    assert_eq!(outcome, created(false));
    let before = shard.state.clone();
    let again = shard.apply(command);
    assert_eq!(again, created(true));
    assert_eq!(shard.state, before);
    assert_eq!(shard.events.len(), 1);
    assert_eq!(live_sessions(&shard.state, TENANT).expect("reads"), 1);
}

#[test]
fn an_update_from_an_old_version_is_refused_and_names_the_current_one() {
    let mut shard = shard();
    shard.create(session(1), content("a"));
    shard.update(session(1), version(1), content("b"));
    let outcome = shard.update(session(1), version(1), content("c"));
    let current = version(2);
    assert_rejected(&outcome, Rejection::VersionMismatch { current });
}

#[test]
fn a_command_past_its_deadline_is_refused_unless_it_was_already_applied() {
    let mut shard = shard();
    let (first, _) = shard.create(session(1), content("a"));
    let late = shard.create_command(session(2), content("b"), Policy::default());
    shard.now = shard.now.plus(Duration::from_secs(11));
    assert_rejected(&shard.apply(late), Rejection::Late);
    assert_eq!(was_replayed(&shard.apply(first)), Some(true));
}

#[test]
fn log_time_does_not_go_back() {
    let mut shard = shard();
    shard.create(session(1), content("a"));
    shard.now = UnixMillis(5);
    shard.update(session(1), version(1), content("b"));
    let live = shard.live(session(1));
    assert_eq!(live.updated, START);
}

#[test]
fn a_session_remembers_its_last_requests_and_refuses_too_many_unexpired_ones() {
    let mut shard = shard();
    shard.create(session(1), content("a"));
    let mut revision = 1;
    for i in 1..MAX_REMEMBERED_REQUESTS {
        let mut id = [9; 16];
        id[..8].copy_from_slice(&(i as u64).to_be_bytes());
        let request = RequestTag {
            id: RequestId(id),
            not_after: START.plus(Duration::from_secs(60)),
        };
        let command = Command::Update {
            tenant: TENANT,
            session: session(1),
            request,
            guard: Added::default(),
            idempotency: None,
            expected: version(revision),
            predecessor: None,
            content: content("b"),
            policy: Policy::default(),
        };
        assert_written(&shard.apply(command));
        revision += 1;
    }
    let full = shard.update(session(1), version(revision), content("c"));
    assert_rejected(&full, Rejection::TooManyRequests);
    shard.now = START.plus(Duration::from_secs(61));
    assert_written(&shard.update(session(1), version(revision), content("c")));
    let record = shard.record(session(1)).expect("is there");
    assert_eq!(record.remembered().len(), 16);
}

#[test]
fn a_deleted_session_is_gone_and_a_retried_delete_gets_its_first_outcome() {
    let mut shard = shard();
    shard.create(session(1), content("a"));
    let request = shard.tag();
    let (idempotency, expected) = (None, Some(version(1)));
    let command = Command::Delete {
        tenant: TENANT,
        session: session(1),
        request,
        guard: Added::default(),
        idempotency,
        expected,
    };
    let deleted = |replayed| Outcome::Deleted {
        session: session(1),
        replayed,
    };
    assert_eq!(shard.apply(command.clone()), deleted(false));
    assert_eq!(shard.apply(command), deleted(true));
    assert_rejected(&shard.delete(session(1)), Rejection::NotFound);
    assert_eq!(live_sessions(&shard.state, TENANT).expect("reads"), 0);
    shard.sweep_after(TOMBSTONE_TTL);
    assert_eq!(shard.record(session(1)), None);
    let secret = shard.state.get(&Key::WrappedKey(TENANT, session(1)));
    assert_eq!(secret.expect("reads"), None);
}

#[test]
fn an_idempotency_key_answers_with_the_first_session_for_a_day_and_refuses_another_request() {
    let mut shard = shard();
    let keyed = |shard: &mut Shard, id: u8, fingerprint: u8| {
        let request = shard.tag();
        let idempotency = Some(IdempotencyTag {
            key: [4; 32],
            fingerprint: [fingerprint; 32],
        });
        let (key, content) = (Blob::default(), content("a"));
        shard.apply(Command::Create {
            tenant: TENANT,
            session: session(id),
            request,
            guard: Added::default(),
            idempotency,
            key,
            content,
            policy: Policy::default(),
        })
    };
    assert_eq!(was_replayed(&keyed(&mut shard, 1, 1)), Some(false));
    assert_eq!(keyed(&mut shard, 2, 1), created(true));
    assert_rejected(&keyed(&mut shard, 3, 2), Rejection::KeyReused);
    shard.sweep_at(START.plus(IDEMPOTENCY_TTL));
    assert_eq!(was_replayed(&keyed(&mut shard, 4, 2)), Some(false));
}

#[test]
fn the_bytes_of_an_entry_are_those_of_format_six() {
    let entry = ShardEntry {
        apply_version: Format::OLDEST.apply_version(),
        log_time: UnixMillis(1000),
        commands: vec![
            Command::PutChunk {
                tenant: TenantId(1),
                chunk: ChunkId([7; 16]),
                data: Blob(Bytes::from_static(b"xyz")),
            },
            Command::Sweep,
        ],
    };
    let bytes = codec::encode(&entry);
    assert_eq!(
        hex::encode(&bytes),
        "0601fbe8030203010707070707070707070707070707070703".to_owned() + "78797a04"
    );
    assert_eq!(codec::decode::<ShardEntry>(&bytes).expect("decodes"), entry);
}

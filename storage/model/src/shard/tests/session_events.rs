//! Tests the way of session events into the audit log, its bounds, and the index of alerts.

use super::*;
use crate::id::GroupId;
use crate::tenant::{Actor, KeyId};

const MINUTE: Duration = Duration::from_mins(1);

/// Asserts that the index of alerts has exactly the rows of the live sessions.
pub(super) fn assert_consistent(state: &MemoryState) {
    let (mut wanted, mut stored) = (BTreeSet::new(), BTreeSet::new());
    for (key, value) in &state.0 {
        if let Key::AlertDue(..) = key {
            stored.insert(*key);
        }
        if let Key::Session(tenant, session) = *key
            && let Record::Live(live) = codec::decode(value).expect("a record")
        {
            wanted.extend(live.sharing().alerts.rows(SessionKey { tenant, session }));
        }
    }
    assert_eq!(stored, wanted);
}

fn ann() -> Actor {
    Actor {
        key: Some(KeyId([7; 8])),
        name: String::new(),
        member: Some("ann".to_owned()),
    }
}

fn action(number: u64, action: SessionAction) -> SessionEvent {
    SessionEvent {
        number,
        at: START,
        session: session(1),
        kind: SessionEventKind::Action(action, ann()),
        details: None,
    }
}

impl Shard {
    /// Deletes and undeletes the first session, with each command twice.
    fn delete_and_undelete(&mut self) {
        let guard = WriteGuard {
            audited: Some(Box::new(ann())),
            ..WriteGuard::default()
        };
        let delete = Command::Delete {
            tenant: TENANT,
            session: session(1),
            request: self.tag(),
            guard: Added(Some(Box::new(guard))),
            idempotency: None,
            expected: None,
        };
        let undelete = Command::Undelete {
            tenant: TENANT,
            session: session(1),
            by: Added(Some(Box::new(ann()))),
            policy: Policy::default(),
        };
        for command in [delete.clone(), delete, undelete.clone(), undelete] {
            self.apply(command);
        }
    }

    fn receive_events(&mut self, events: Vec<SessionEvent>) {
        self.apply(Command::Relay(
            TENANT,
            RelayStep::Receive(GroupId::Meta, events),
        ));
    }

    /// Empties the outbox, with each step twice.
    fn relay_to(&mut self, ledger: &mut Self) {
        while let events @ [.., last] = SessionEvent::batch(&self.state, TENANT).unwrap().as_slice()
        {
            for _ in 0..2 {
                ledger.receive_events(events.to_vec());
                self.apply(Command::Relay(TENANT, RelayStep::Acknowledge(last.number)));
            }
        }
    }

    fn audit_lines(&self, after: u64) -> Vec<String> {
        let records = audit_records(&self.state, TENANT, after, 10).unwrap();
        let line =
            |AuditRecord { act, .. }| format!("{}: {} {}", act.actor, act.action, act.target);
        records.into_iter().map(line).collect()
    }
}

fn line(action: &str) -> String {
    format!("key 0707070707070707 of ann: {action} {}", session(1))
}

#[test]
fn repeated_commands_and_steps_make_one_record_and_a_full_outbox_refuses_nothing() {
    let (mut home, mut ledger) = (shard(), shard());
    home.create(session(1), content("a"));
    home.delete_and_undelete();
    home.relay_to(&mut ledger);
    assert_eq!(
        ledger.audit_lines(0),
        ["session.delete", "session.undelete"].map(line)
    );
    for _ in 0..103 {
        home.now = home.now.plus(MINUTE);
        home.delete_and_undelete();
    }
    home.relay_to(&mut ledger);
    ledger.sweep_after(MINUTE);
    assert_eq!(
        ledger.audit_lines(202),
        ["unnamed keys: session.counted 3 session.delete, 3 session.undelete"]
    );
}

#[test]
fn a_flood_of_deletions_gets_one_record_a_minute_and_hides_no_rollback() {
    let mut ledger = shard();
    ledger.receive_events(
        (1..=3000)
            .map(|number| action(number, SessionAction::Delete))
            .collect(),
    );
    ledger.receive_events(vec![action(3001, SessionAction::Rollback)]);
    ledger.sweep_after(Duration::from_secs(59));
    assert_eq!(ledger.audit_lines(1000), [line("session.rollback")]);
    ledger.sweep_after(Duration::from_secs(1));
    ledger.sweep_after(Duration::from_hours(24));
    assert_eq!(
        ledger.audit_lines(1001),
        ["key 0707070707070707: session.counted 2000 session.delete"]
    );
    ledger.receive_events(vec![action(3002, SessionAction::Delete)]);
    let late = format!(
        "{} at {}",
        line("session.delete"),
        crate::date::format_date(START)
    );
    assert_eq!(ledger.audit_lines(1002), [late]);
}

#[test]
fn a_grant_that_is_retried_after_a_flood_of_deletions_has_one_record() {
    let mut ledger = shard();
    let grant = AuditEvent {
        id: [1; 16],
        actor: "operator".to_owned(),
        action: "key.make".to_owned(),
        target: "ci".to_owned(),
    };
    ledger.apply(Command::Audit(TENANT, grant.clone()));
    ledger.receive_events(
        (1..=300)
            .map(|number| action(number, SessionAction::Delete))
            .collect(),
    );
    assert_eq!(
        ledger.apply(Command::Audit(TENANT, grant)),
        Outcome::Done { changed: 0 }
    );
}

#[test]
fn the_erasure_of_a_live_session_is_an_event_since_format_15() {
    for (format, count) in [(Format(14), 0), (Format::SESSION_EVENTS, 1)] {
        let mut shard = Shard { format, ..shard() };
        shard.create(session(1), content("a"));
        shard.erase(session(1));
        shard.erase(session(2));
        assert_eq!(
            SessionEvent::batch(&shard.state, TENANT).unwrap().len(),
            count
        );
    }
}

#[test]
fn the_bytes_of_session_events_and_checks_stay() {
    let (mut shard, id) = (shard(), hex::encode(session(1).as_bytes()));
    let actor = "01010707070707070707 030103616e6e 00";
    let event = action(5, SessionAction::BreakLock);
    let check = AlertCheck {
        schedule: AlertSchedule {
            due: Some(UnixMillis(9)),
            muted: Some(AlertKind::EndsSoon),
        },
        fired: vec![(AlertKind::NeedsLogin, Blob(Bytes::from_static(b"d")))],
    };
    shard.create(session(1), content("a"));
    shard.erase(session(1));
    shard.receive_events(vec![event.clone()]);
    let stored = |key| shard.state.0.get(&key).unwrap().clone();
    for (bytes, expected) in [
        (
            codec::encode(&event),
            format!("06 0105 02fc40420f00 03{id} 040003{actor} 00").as_str(),
        ),
        (codec::encode(&check), "06 0101090101 0201000164 00"),
        (
            stored(Key::SessionOutbox(TENANT)),
            "06 01fc0000093d 0201 00",
        ),
        (stored(Key::AuditQuota(TENANT)), "06 0100 02010301 00"),
    ] {
        assert_eq!(hex::encode(bytes), expected.replace(' ', ""));
    }
}

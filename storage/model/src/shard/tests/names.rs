//! Tests the bindings of names: compare-and-swap, and erasure.

use super::*;
use crate::tagged::Added;

const TOKEN: NameToken = [1; 16];

fn binding(random: u8) -> Option<NameBinding> {
    Some(NameBinding {
        session: session(random),
        epoch: 1,
        losses: Added(0),
        open_until: START,
        basis: Added::default(),
        previous: None,
    })
}

impl Shard {
    fn swap(&mut self, expected: Option<NameBinding>, new: Option<NameBinding>) -> Outcome {
        let token = TOKEN;
        let swap = NameStep::Swap {
            token,
            expected,
            new,
        };
        self.apply(Command::Name(TENANT, swap))
    }

    fn binding(&self) -> Option<NameBinding> {
        NameBinding::load(&self.state, TENANT, TOKEN).expect("reads")
    }

    fn name_erasure(&self, random: u8) -> NameErasure {
        NameErasure::of(&self.state, SessionKey::new(TENANT, session(random))).expect("reads")
    }
}

#[test]
fn a_binding_changes_only_from_the_expected_one() {
    let mut shard = shard();
    assert_done(&shard.swap(None, binding(1)), 1);
    assert_done(&shard.swap(None, binding(2)), 0);
    assert_done(&shard.swap(binding(3), None), 0);
    assert_eq!(shard.binding(), binding(1));
    shard.swap(binding(1), binding(2));
    assert_eq!(shard.binding(), binding(2));
    let bound = (shard.name_erasure(1), shard.name_erasure(2));
    assert_eq!(bound, (NameErasure::Unbound, NameErasure::Bound));
}

#[test]
fn an_erasure_removes_the_binding_to_its_session_and_no_other() {
    let mut shard = shard();
    shard.swap(None, binding(1));
    shard.apply(Command::Name(TENANT, NameStep::Erase(session(2))));
    assert_eq!(shard.binding(), binding(1));
    for _repeated in 0..2 {
        shard.apply(Command::Name(TENANT, NameStep::Erase(session(1))));
        assert_eq!(shard.binding(), None);
        assert_eq!(shard.name_erasure(1), NameErasure::Erased(1));
        assert_eq!(ShardHead::load(&shard.state).expect("reads").erasures, 1);
    }
}

#[test]
fn an_erased_tenant_loses_its_bindings_and_gets_no_new_ones() {
    let mut shard = shard();
    shard.swap(None, binding(1));
    shard.apply(Command::Erase(TENANT, Erase::Tenant));
    assert!(has_remains(&shard.state, TENANT).expect("reads"));
    shard.apply(Command::Erase(TENANT, Erase::Remains));
    assert!(!has_remains(&shard.state, TENANT).expect("reads"));
    assert_eq!(shard.name_erasure(1), NameErasure::Unbound);
    let refused = Outcome::Rejected(Rejection::Erased);
    assert_eq!(shard.swap(None, binding(2)), refused);
}

#[test]
fn the_bytes_of_a_binding_stay() {
    let binding = NameBinding {
        session: SessionId::from_bytes([0xab; 16]),
        epoch: 2,
        losses: Added(0),
        open_until: UnixMillis(3),
        basis: Added::default(),
        previous: None,
    };
    let expected = format!("06{}020300", "ab".repeat(16));
    assert_eq!(hex::encode(codec::encode(&binding)), expected);
    let basis = Added(BindingBasis::Confirmed);
    let confirmed = codec::encode(&NameBinding { basis, ..binding });
    assert!(hex::encode(confirmed).ends_with("0203ff0200"));
}

#[test]
fn a_name_remembers_the_sessions_that_it_has_lost_for_a_day() {
    let mut shard = shard();
    let former = |shard: &Shard| {
        let list = former_sessions(&shard.state, TENANT, TOKEN).expect("reads");
        list.iter().map(|former| former.session).collect::<Vec<_>>()
    };
    let previous = Some(Predecessor {
        session: session(1),
        replaced: START,
    });
    let after_first = |random| {
        binding(random).map(|binding| NameBinding {
            previous,
            ..binding
        })
    };
    shard.swap(None, binding(1));
    shard.swap(binding(1), after_first(2));
    // The second session was never created.
    shard.swap(after_first(2), after_first(3));
    shard.sweep_after(Duration::from_secs(1));
    shard.apply(Command::Name(TENANT, NameStep::Erase(session(3))));
    assert_eq!(former(&shard), [session(3), session(1)]);
    shard.sweep_at(START.plus(IDEMPOTENCY_TTL));
    assert_eq!(former(&shard), [session(3)]);
    shard.sweep_after(Duration::from_secs(1));
    assert_eq!(former(&shard), []);

    shard.format = Format::LEDGER_EVENTS;
    shard.swap(None, binding(4));
    shard.apply(Command::Name(TENANT, NameStep::Erase(session(4))));
    assert_eq!(former(&shard), []);
}

#[test]
fn an_abandoned_id_is_not_created_and_an_existing_session_is_not_abandoned() {
    let mut shard = shard();
    shard.create(session(1), content("a"));
    for (random, changed) in [(1, 0), (2, 1), (2, 0)] {
        let abandon = Command::Name(TENANT, NameStep::Abandon(session(random)));
        assert_done(&shard.apply(abandon), changed);
    }
    assert_eq!(shard.live(session(1)).version, Version::FIRST);
    assert_rejected(&shard.create(session(2), content("b")).1, Rejection::Exists);
    shard.sweep_after(TOMBSTONE_TTL);
    assert_eq!(shard.record(session(2)), None);
}

#[test]
fn the_bytes_of_a_former_session_and_of_the_later_steps_stay() {
    let session = SessionId::from_bytes([0xab; 16]);
    let former = FormerSession {
        session,
        epoch: 2,
        until: UnixMillis(3),
    };
    let tag = IdempotencyTag {
        key: [1; 32],
        fingerprint: [2; 32],
    };
    let (id, hashes) = ("ab".repeat(16), "01".repeat(32) + &"02".repeat(32));
    let golden = [
        (codec::encode(&former), format!("0601{id}0202030300")),
        (
            codec::encode(&NameStep::Abandon(session)),
            format!("0602{id}"),
        ),
        (
            codec::encode(&NameStep::RememberErasure(session, tag)),
            format!("0603{id}{hashes}"),
        ),
        (
            codec::encode(&MoveStep::DeletionRedirected(3)),
            "060803".to_owned(),
        ),
    ];
    for (bytes, expected) in golden {
        assert_eq!(hex::encode(bytes), expected);
    }
}

#[test]
fn a_renamed_session_does_not_become_active() {
    let mut shard = shard();
    shard.create(session(1), content("a"));
    let active = shard.live(session(1)).active_months;
    shard.now = START.plus(Duration::from_hours(32 * 24));
    let rename = Command::Rename(Box::new(Rename {
        key: SessionKey::new(TENANT, session(1)),
        request: shard.tag(),
        expected: Version::FIRST,
        content: content("b"),
        policy: Policy::default(),
    }));
    assert!(hex::encode(codec::encode(&rename)).starts_with("061a01"));
    for replayed in [false, true] {
        assert_eq!(was_replayed(&shard.apply(rename.clone())), Some(replayed));
    }
    let live = shard.live(session(1));
    assert_eq!((live.version, live.active_months), (version(2), active));
}

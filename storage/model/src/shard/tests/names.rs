//! Tests the bindings of names: compare-and-swap, and erasure.

use super::*;

const TOKEN: NameToken = [1; 16];

fn binding(random: u8) -> Option<NameBinding> {
    Some(NameBinding {
        session: session(random),
        epoch: 1,
        open_until: START,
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
        open_until: UnixMillis(3),
        previous: None,
    };
    let expected = format!("06{}020300", "ab".repeat(16));
    assert_eq!(hex::encode(codec::encode(&binding)), expected);
}

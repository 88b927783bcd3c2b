//! Tests the blind index, from a session's creation to its erasure.

use super::*;
use crate::shard::sessions_with_token;

/// Asserts that the index has exactly the tokens of the live sessions.
pub(super) fn assert_consistent(state: &MemoryState) {
    let (mut wanted, mut there) = (BTreeSet::new(), BTreeSet::new());
    for (key, value) in &state.0 {
        if let Key::IndexToken(..) = key {
            there.insert(*key);
        }
        if let Key::Session(tenant, session) = key
            && let Record::Live(live) = codec::decode(value).expect("a record")
        {
            let index_tokens = live.index_tokens.iter();
            wanted.extend(index_tokens.map(|token| Key::IndexToken(*tenant, *token, *session)));
        }
    }
    assert_eq!(
        there, wanted,
        "the index must have exactly the tokens in the records"
    );
}

fn found(shard: &Shard, text: &str) -> Vec<SessionId> {
    let first = SessionId::from_bytes([0; 16]);
    sessions_with_token(&shard.state, TENANT, index_token(text), first, 100)
        .expect("memory does not fail")
}

#[test]
fn a_session_is_found_by_its_current_tokens_only_while_it_lives() {
    let mut shard = shard();
    for number in [3, 1, 2] {
        shard.create(session(number), content("a"));
    }
    let all = [session(1), session(2), session(3)];
    assert_eq!(found(&shard, "a"), all);
    let first = shard.update(session(1), version(1), content("b"));
    assert_written(&first);
    assert_eq!(found(&shard, "a"), all[1..]);
    assert_eq!(found(&shard, "b"), all[..1]);
    shard.delete(session(1));
    assert_eq!(found(&shard, "b"), []);
    shard.undelete(session(1));
    assert_eq!(found(&shard, "b"), all[..1]);
    shard.erase(session(1));
    assert_eq!(found(&shard, "b"), []);
    let other = sessions_with_token(&shard.state, TenantId(9), index_token("a"), session(0), 100);
    assert_eq!(other.expect("memory does not fail"), []);
}

//! Tests the rewrapping of sessions' keys.

use super::*;
use crate::codec::Blob;
use crate::shard::{RewrappedKey, wrapped_keys};

#[test]
fn a_wrapped_key_is_replaced_only_if_it_is_the_expected_one() {
    let mut shard = shard();
    let (first, second) = (session(1), session(2));
    for session in [first, second] {
        let (_, created) = shard.create(session, content("x"));
        assert_written(&created);
    }
    assert!(
        wrapped_keys(&shard.state, FIRST_KEY, 10)
            .unwrap()
            .is_empty(),
        "another tenant"
    );
    let from = SessionKey::new(TENANT, SessionId::FIRST);
    let all = wrapped_keys(&shard.state, from, 10).expect("memory does not fail");
    let ids: Vec<SessionId> = all.iter().map(|(_, session, _)| *session).collect();
    assert_eq!(ids, [first, second]);
    let (_, _, old) = all.into_iter().next().expect("two");
    let rewrap = |session, old: &'static [u8], new: &'static [u8]| RewrappedKey {
        tenant: TENANT,
        session,
        old: Blob(old.into()),
        new: Blob(new.into()),
    };
    let new = RewrappedKey {
        old: Blob(old),
        ..rewrap(first, b"", b"new")
    };
    let stale = rewrap(second, b"old", b"no");
    let gone = rewrap(session(3), b"", b"no");
    let commands = vec![new.clone(), new, stale, gone];
    let done = shard.apply(Command::RewrapKeys(commands));
    assert_done(&done, 1);
    let all = wrapped_keys(&shard.state, from, 10).expect("memory does not fail");
    let forms: Vec<&[u8]> = all.iter().map(|(.., form)| &form[..]).collect();
    assert_eq!(forms, [&b"new"[..], b"key"]);
}

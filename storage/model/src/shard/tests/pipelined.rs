//! Tests pipelined updates, which are built on another one that is not applied yet.

use super::*;

#[test]
fn a_pipelined_update_is_applied_only_if_the_expected_request_made_its_base() {
    let mut shard = shard();
    shard.create(session(1), content("a"));
    let pipelined = |shard: &mut Shard, revision, after| {
        let request = shard.tag();
        let outcome = shard.apply(Command::Update {
            tenant: TENANT,
            session: session(1),
            request,
            guard: Added::default(),
            idempotency: None,
            expected: version(revision),
            predecessor: after,
            content: content("b"),
            policy: Policy::default(),
        });
        (request.id, outcome)
    };
    let (first, outcome) = pipelined(&mut shard, 1, None);
    assert_written(&outcome);
    let (second, outcome) = pipelined(&mut shard, 2, Some(first));
    assert_written(&outcome);
    // Version 3 exists, but another request than the expected one has made it.
    let (_, outcome) = pipelined(&mut shard, 3, Some(first));
    let current = version(3);
    assert_rejected(&outcome, Rejection::VersionMismatch { current });
    let (_, outcome) = pipelined(&mut shard, 3, Some(second));
    assert_written(&outcome);
}

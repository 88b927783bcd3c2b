//! API keys for a tag: sessions without the tag do not exist for them.

use interface::Refused;
use model::scope::KeyScope;
use model::shard::IdempotencyTag;

use super::*;

#[tokio::test]
async fn a_key_for_a_tag_learns_nothing_of_a_session_that_has_left_it() {
    let region = region(1, 1);
    let session = create_session(&region, r#"{"tags":["mine"]}"#).await;
    let scoped = |op| WriteRequest {
        scope: Some(KeyScope::Tag("mine".to_owned())),
        ..write(&region, session, op)
    };
    let mut first = scoped(WriteOp::Put(blob(r#"{"name":"seen"}"#)));
    first.idempotency = Some(IdempotencyTag {
        key: [1; 32],
        fingerprint: [1; 32],
    });
    let seen = region.write(1, first.clone()).await.unwrap();
    assert!(seen.stored.is_some());
    put(&region, session, r#"{"name":"secret","tags":[]}"#)
        .await
        .unwrap();
    first.request = RequestId(secret::random());
    let again = region.write(1, first).await.unwrap();
    assert!(again.replayed && again.stored.is_none());
    let none = Err(Failure::Refused(Refused::NotFound));
    for op in [WriteOp::Put(blob("{}")), WriteOp::Delete, WriteOp::Clean] {
        let mut conditional = scoped(op);
        conditional.if_match = Some(vec![version(1)]);
        let refused = region.write(1, conditional).await;
        assert_eq!(refused.map(|_| ()), none);
    }
}

//! Writes of the content that a session has already: in order, after lost answers, in old formats, and across a move.

use futures::future::join_all;
use interface::Refused;
use model::format::Format;
use model::id::{NodeId, SessionKey};
use model::shard::{self, Record};

use super::*;
use crate::testing::{CallFault, EU, FakeRegions, US};

const BODY: &str = r#"{"name":"a"}"#;

fn save(clock: &dyn Clock, session: SessionId, body: &str) -> WriteRequest {
    let mut request = write_request(clock, TENANT, session, WriteOp::Put(blob(body)));
    request.policy.retention.revisions = Some(5);
    request
}

fn save_if_changed(region: &FakeRegion, session: SessionId) -> WriteRequest {
    let mut request = save(&*region.clock, session, BODY);
    request.options.wants_report = true;
    request.options.skip_unchanged = true;
    request
}

fn older_versions(region: &FakeRegion, session: SessionId) -> Vec<u64> {
    let state = region.group(session).stored(NodeId(1));
    let kept = shard::revisions(&state, SessionKey::new(TENANT, session), 100).unwrap();
    kept.iter().map(|(version, _)| version.revision).collect()
}

#[tokio::test]
async fn equal_writes_that_build_on_each_other_keep_one_older_version_for_each_content() {
    let region = region(1, 1);
    let session = create_session(&region, BODY).await;
    let other = r#"{"name":"b"}"#;
    let bodies = [BODY, BODY, other, other, BODY, BODY];
    let writes = bodies.map(|body| region.write(1, save(&*region.clock, session, body)));
    let replies = join_all(writes).await.into_iter();
    let versions: Vec<_> = replies.map(|it| it.unwrap().version.revision).collect();
    assert_eq!(versions, [2, 3, 4, 5, 6, 7]);
    assert_eq!(older_versions(&region, session), [3, 5]);
}

#[tokio::test]
async fn a_save_is_not_skipped_after_a_try_with_an_unknown_outcome() {
    let region = region(2, 1);
    let session = create_session(&region, BODY).await;
    let record = || Record::load(&region.group(session).stored(NodeId(1)), TENANT, session);
    let before = record().unwrap();
    let reply = region.write(2, save_if_changed(&region, session)).await;
    assert!(reply.unwrap().report.is_skipped);
    assert_eq!(record().unwrap(), before);
    region.call_fault(CallFault::AnswerLost);
    let reply = region.write(2, save_if_changed(&region, session)).await;
    assert_eq!(reply.unwrap().version, version(2));
}

#[tokio::test]
async fn a_save_is_not_skipped_because_of_content_that_is_being_replaced() {
    let region = region(1, 1);
    let session = create_session(&region, BODY).await;
    let (_, last) = tokio::join!(
        put(&region, session, r#"{"name":"b"}"#),
        region.write(1, save_if_changed(&region, session))
    );
    assert_eq!(last.unwrap().version, version(3));
    let stored = read(&region, 1, session).await.unwrap();
    assert_eq!(stored.sections.summary().name, "a");
}

#[tokio::test]
async fn saves_that_may_be_skipped_leave_half_of_the_keys_to_other_writes() {
    let region = region(1, 1);
    let session = create_session(&region, BODY).await;
    region.group(session).damage(NodeId(1), |state| {
        let key = model::state::Key::IdempotencyCount(TENANT, session.slot());
        let count = model::limits::MAX_KEYS_FOR_SKIPPABLE_WRITES - 1;
        model::state::StateWrite::put(state, key, model::codec::encode(&count));
    });
    let send = |name: &str, key: Option<u8>, may_skip: bool| {
        let mut request = save(&*region.clock, session, &format!(r#"{{"name":"{name}"}}"#));
        request.options.skip_unchanged = may_skip;
        request.idempotency = key.map(|key| shard::IdempotencyTag {
            key: [key; 32],
            fingerprint: [key; 32],
        });
        region.write(1, request)
    };
    assert_eq!(send("b", Some(1), true).await.unwrap().version, version(2));
    assert!(matches!(
        send("c", Some(2), true).await,
        Err(Failure::Refused(Refused::TooManyRequests { .. }))
    ));
    assert_eq!(send("b", Some(3), true).await.unwrap().version, version(2));
    assert_eq!(send("c", None, true).await.unwrap().version, version(3));
    assert_eq!(send("d", Some(4), false).await.unwrap().version, version(4));
    assert!(send("b", Some(1), true).await.unwrap().replayed);
}

#[tokio::test]
async fn an_older_format_stores_equal_content_again_but_can_skip_it() {
    let region = region(1, 1);
    region.write_format(Format::LEDGER_EVENTS);
    let session = create_session(&region, BODY).await;
    let request = save(&*region.clock, session, BODY);
    region.write(1, request).await.unwrap();
    assert_eq!(older_versions(&region, session), [1]);
    let reply = region.write(1, save_if_changed(&region, session)).await;
    assert_eq!(reply.unwrap().version, version(2));
}

#[tokio::test(start_paused = true)]
async fn equal_versions_can_be_loaded_after_a_move() {
    let regions = FakeRegions::new([1.0; 3]);
    let session = SessionId::new(EU, Slot::wrapping(5), secret::random());
    let create = write_request(
        &*regions.clock,
        TENANT,
        session,
        WriteOp::Create(blob(BODY)),
    );
    let service = regions.service(EU);
    service.write(create, &NoPermit).await.unwrap();
    for body in [BODY, r#"{"name":"b"}"#, "{}"] {
        let request = save(&*regions.clock, session, body);
        service.write(request, &NoPermit).await.unwrap();
    }
    let limit = Duration::from_secs(10);
    service.relocate(TENANT, session, US, limit).await.unwrap();
    for (revision, name) in [(1, "a"), (2, "a"), (3, "b"), (4, "b")] {
        let request = ReadRequest {
            revision: Some(version(revision)),
            ..read_request(session)
        };
        let ReadReply::Found { stored, .. } = service.read(request, &NoPermit).await.unwrap()
        else {
            panic!("no version was known");
        };
        assert_eq!(stored.sections.summary().name, name);
    }
}

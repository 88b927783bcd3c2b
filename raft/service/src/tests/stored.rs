//! Limits of the bytes that a tenant stores.

use interface::{NoPermit, Refused};
use model::format::Format;
use model::id::NodeId;
use model::meta::TenantChange;
use model::shard::{IdempotencyTag, retained_bytes};
use model::tenant::Limits;
use model::tenant::service::Tenancy as _;

use super::erase::run_background_until;
use super::*;
use crate::testing::Fault;

fn of_bytes(bytes: usize) -> String {
    format!("{{\"tags\":null,\"x\":\"{}\"}}", "y".repeat(bytes))
}

async fn limit(region: &FakeRegion, stored_bytes: u64) -> Result<(), Failure> {
    let limits = Limits {
        stored_bytes: Some(stored_bytes),
        ..Limits::NONE
    };
    let change = TenantChange::Limits(Some(limits));
    let changed = region.tenancy(1).change_tenant(TENANT, change).await;
    changed.map(drop)
}

async fn create(region: &FakeRegion, bytes: usize) -> Result<SessionId, Failure> {
    let session = new_session(region);
    let body = WriteOp::Create(blob(&of_bytes(bytes)));
    let created = region.write(1, write(region, session, body)).await;
    created.map(|_| session)
}

#[tokio::test]
async fn above_its_limit_a_tenant_changes_and_deletes_what_it_has_but_stores_no_more() {
    let region = region(3, 3);
    let (large, small) = (
        create(&region, 200_000).await.unwrap(),
        create(&region, 1000).await.unwrap(),
    );
    limit(&region, 100_000).await.unwrap();
    let refused = Failure::Refused(Refused::StorageLimit { bytes: 100_000 });
    assert_eq!(create(&region, 10).await, Err(refused.clone()));
    let more = put(&region, large, &of_bytes(201_000)).await;
    assert_eq!(more.err(), Some(refused));
    for (session, bytes) in [(large, 199_000), (small, 60_000)] {
        put(&region, session, &of_bytes(bytes)).await.unwrap();
    }
    // Deleted sessions make room at once.
    delete(&region, large).await;
    create(&region, 20_000).await.unwrap();
}

#[tokio::test]
async fn past_their_budget_the_oldest_of_the_deleted_sessions_cannot_come_back() {
    // With one shard, that shard has the whole budget.
    let region = FakeRegion::new(3, 3, 1, &config());
    limit(&region, 50_000).await.unwrap();
    let mut deleted = Vec::new();
    for _ in 0..12 {
        let session = create(&region, 40_000).await.unwrap();
        delete(&region, session).await;
        // Without a pause, the ids would decide which session is the oldest.
        region.clock.advance(Duration::from_millis(1));
        deleted.push(session);
    }
    let retained = || {
        let stored = region.group(deleted[0]).stored(NodeId(2));
        retained_bytes(&stored, TENANT).unwrap()
    };
    assert!(retained() > 200_000, "no deletion waits for this");
    run_background_until(&region, || retained() <= 200_000).await;
    let back = async |session: SessionId| {
        let (policy, timeout) = (Policy::default(), Duration::from_secs(5));
        let undelete = region.service(2);
        undelete
            .undelete(TENANT, session, policy, None, timeout)
            .await
    };
    assert_eq!(back(deleted[0]).await, Err(Refused::NotFound.into()));
    assert!(back(deleted[11]).await.is_ok());
    let full = Refused::StorageLimit { bytes: 50_000 };
    assert_eq!(back(deleted[10]).await, Err(full.into()));
}

#[tokio::test]
async fn a_retry_of_what_was_stored_is_answered_although_there_is_no_more_room() {
    let region = region(3, 3);
    limit(&region, 50_000).await.unwrap();
    let body = WriteOp::Create(blob(&of_bytes(40_000)));
    let first = write(&region, new_session(&region), body.clone());
    region.group(first.session).fault(Fault::UnknownApplied);
    let written = region.write(1, first.clone()).await.unwrap();
    assert_eq!(written.session, first.session);
    let again = region.write(2, first).await.unwrap();
    assert!(again.replayed);
    let key = IdempotencyTag {
        key: [7; 32],
        fingerprint: [7; 32],
    };
    delete(&region, written.session).await;
    let keyed = |session| WriteRequest {
        idempotency: Some(key),
        ..write(&region, session, body.clone())
    };
    let session = new_session(&region);
    // The first try is under way when the client sends the next one, which gets an id of its own.
    region
        .group(session)
        .fault(Fault::SlowAnswer(Duration::from_millis(200)));
    let service = region.service(1);
    let second = async {
        let other = SessionId::new(region.region(), session.slot(), secret::random());
        service.write(keyed(other), &NoPermit).await
    };
    let (one, two) = tokio::join!(service.write(keyed(session), &NoPermit), second);
    assert_eq!(one.unwrap().session, session);
    assert_eq!(two.unwrap().session, session);
}

#[tokio::test]
async fn a_limit_of_stored_bytes_waits_for_the_format_that_has_it() {
    let region = region(1, 1);
    region.write_format(Format(7));
    assert_eq!(limit(&region, 1000).await, Err(Failure::Upgrading));
    region.write_format(Format::NEWEST);
    limit(&region, 1000).await.unwrap();
}

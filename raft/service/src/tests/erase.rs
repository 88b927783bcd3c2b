//! Erased sessions and tenants, undeleted sessions, and keys that change meanwhile.

use interface::Refused;
use model::id::{NodeId, SessionKey};
use model::meta::TenantChange;
use model::shard::{Record, TenantKeys, wrapped_keys, wrapping_key};
use model::state::{Key, StateRead as _};
use model::tenant::service::Tenancy as _;

use super::*;

const FIRST: SessionId = SessionId::from_bytes([0; 16]);

/// Runs a node's background tasks until a condition holds.
pub(super) async fn run_background_until(region: &FakeRegion, what: impl Fn() -> bool) {
    let service = region.service(1);
    tokio::select! {
        () = Box::pin(service.run_background()) => panic!("the tasks run until the service is closed"),
        () = until(what) => {}
    }
}

fn is_not_found(end: &Result<StoredSession, Failure>) -> bool {
    matches!(end, Err(Failure::Refused(Refused::NotFound)))
}

#[tokio::test]
async fn an_erased_session_is_gone_with_its_key_and_its_id_is_refused() {
    let region = region(3, 3);
    let session = create_session(&region, r#"{"name":"x"}"#).await;
    read(&region, 2, session).await.unwrap();
    let limit = Duration::from_secs(5);
    let none = region.service(2).erasure(TENANT, session).await.unwrap();
    assert_eq!(none, None);
    let receipt = region.service(2).erase(TENANT, session, limit).await;
    assert!(receipt.unwrap().is_complete());
    for node in 1..=3 {
        assert!(is_not_found(&read(&region, node, session).await));
        let stored = region.group(session).stored(NodeId(node));
        let secret = stored.get(&Key::WrappedKey(TENANT, session)).unwrap();
        assert_eq!(secret, None);
    }
    let again = write(&region, session, WriteOp::Create(blob("{}")));
    assert!(region.write(1, again).await.is_err());
    let back = region.service(1);
    let back = back.undelete(TENANT, session, Policy::default(), None, limit);
    assert_eq!(back.await, Err(Refused::NotFound.into()));
    let receipt = region.service(3).erasure(TENANT, session).await.unwrap();
    assert!(receipt.is_some_and(|it| it.is_complete()));
    // A node that does not answer may still have the key.
    region.kill(2);
    let receipt = region.service(3).erasure(TENANT, session).await.unwrap();
    assert_eq!(receipt.unwrap().nodes, [NodeId(2)]);
}

#[tokio::test]
async fn an_id_that_never_existed_is_not_known() {
    let region = region(2, 2);
    let known = async |session| region.service(1).is_known(TENANT, session).await;
    assert_eq!(known(new_session(&region)).await, Ok(false));
    let session = create_session(&region, "{}").await;
    assert_eq!(known(session).await, Ok(true));
    delete(&region, session).await;
    assert_eq!(known(session).await, Ok(true), "it can come back");
    assert_eq!(
        region.service(1).is_known(TenantId(9), session).await,
        Ok(false)
    );
}

#[tokio::test]
async fn a_deleted_session_comes_back_as_it_was() {
    let region = region(2, 2);
    let session = create_session(&region, r#"{"name":"kept"}"#).await;
    delete(&region, session).await;
    assert!(is_not_found(&read(&region, 2, session).await));
    let limit = Duration::from_secs(5);
    let back = region.service(2);
    let version = back.undelete(TENANT, session, Policy::default(), None, limit);
    let version = version.await.unwrap().version;
    let stored = read(&region, 1, session).await.unwrap();
    assert_eq!(stored.sections.summary().name, "kept");
    assert_eq!(stored.version, version);
    assert!(version.epoch > Version::FIRST.epoch);
    let next = put(&region, session, r#"{"name":"goes on"}"#)
        .await
        .unwrap();
    assert_eq!(next.version, version.next());
}

/// For each session of a tenant, and for its index in each shard, the number of the tenant's key that wraps their key.
fn under(region: &FakeRegion, tenant: TenantId) -> Vec<u32> {
    let groups = region.groups().map(|group| group.stored(NodeId(1)));
    let forms = groups
        .flat_map(|state| wrapped_keys(&state, SessionKey::new(tenant, FIRST), 1000).unwrap());
    let own = forms.filter(|(owner, ..)| *owner == tenant);
    let mut numbers: Vec<u32> = own.map(|(.., form)| wrapping_key(&form)).collect();
    numbers.sort_unstable();
    numbers
}

#[tokio::test]
async fn a_tenants_key_is_changed_and_every_session_is_read_throughout() {
    let region = region(2, 2);
    let mut sessions = Vec::new();
    for number in 0..40 {
        sessions.push(create_session(&region, &format!(r#"{{"name":"{number}"}}"#)).await);
    }
    assert_eq!(under(&region, TENANT), [1; 40 + 3]);
    region.tenancy(2).rotate_keys(TENANT).await.unwrap();
    // The old keys still exist, and new sessions are under the new ones.
    sessions.push(create_session(&region, r#"{"name":"40"}"#).await);
    let (shards, pending) = region.tenancy(1).old_keys(TENANT).await.unwrap();
    assert_eq!((shards, pending), (3, 3));
    for session in &sessions {
        read(&region, 2, *session).await.unwrap();
    }
    let is_done = || {
        let mut groups = region.groups().map(|group| group.stored(NodeId(1)));
        groups.all(|state| TenantKeys::load(&state, TENANT).unwrap().keys.len() <= 1)
    };
    run_background_until(&region, is_done).await;
    assert_eq!(under(&region, TENANT), [2; 41 + 3]);
    for (number, session) in sessions.iter().enumerate() {
        let stored = read(&region, 1, *session).await.unwrap();
        assert_eq!(stored.sections.summary().name, number.to_string());
    }
}

#[tokio::test]
async fn an_erased_tenant_has_no_key_and_nothing_under_one() {
    let region = region(2, 2);
    let tenancy = region.tenancy(1);
    let made = tenancy.make_tenant("acme".into(), "Acme".into(), "payg".into(), Vec::new());
    let tenant = made.await.unwrap().id;
    for _ in 0..30 {
        let session = new_session(&region);
        let request = WriteRequest {
            tenant,
            ..write(&region, session, WriteOp::Create(blob("{}")))
        };
        region.write(1, request).await.unwrap();
    }
    let other = create_session(&region, r#"{"name":"another tenant's"}"#).await;
    let own = tenancy.change_tenant(TENANT, TenantChange::Erase).await;
    assert!(own.is_err(), "the cluster's own stays");
    let erased = tenancy.change_tenant(tenant, TenantChange::Erase).await;
    assert!(erased.unwrap().erased.is_some());
    let is_gone = || {
        let mut groups = region.groups().map(|group| group.stored(NodeId(2)));
        groups.all(|state| {
            let own = |key: &Key| {
                matches!(key, Key::WrappedKey(of, _) | Key::Session(of, _) | Key::Body(of, _) | Key::BodySlot(of, ..) if *of == tenant)
            };
            !state.0.keys().any(own)
        })
    };
    run_background_until(&region, is_gone).await;
    assert!(tenancy.erased(tenant).await.unwrap().is_complete());
    let request = WriteRequest {
        tenant,
        ..write(&region, new_session(&region), WriteOp::Create(blob("{}")))
    };
    assert_eq!(
        region.write(1, request).await.map(|_| ()),
        Err(Refused::Erased.into())
    );
    let back = tenancy.change_tenant(tenant, TenantChange::Suspended(false));
    assert!(back.await.is_err());
    read(&region, 2, other).await.unwrap();
    let kept = region.group(other).stored(NodeId(1));
    let record = Record::load(&kept, TENANT, other).unwrap();
    assert!(matches!(record, Some(Record::Live(_))));
}

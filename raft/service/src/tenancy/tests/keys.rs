//! API keys are known everywhere at once, and are revoked without a leader.

use model::backup::Frame;
use model::format::Format;
use model::tenant::service::NewKey;
use model::time::UnixMillis;

use super::*;

#[tokio::test]
async fn a_new_key_is_accepted_on_every_node_and_a_revoked_one_on_none() {
    let region = region();
    let tenant = tenant(&region, "acme", "payg").await;
    for node in 1..=3 {
        let new = new_key(tenant);
        let (key, spread) = region.tenancy(node).make_key(new.clone()).await.unwrap();
        assert_eq!(spread.confirmed.len(), 3);
        assert_eq!(known(&region, &new.hash), [true; 3]);
        let other = region.service(node % 3 + 1);
        let spread = other.tenancy().revoke_key(tenant, key.id).await.unwrap();
        assert!(spread.committed);
        assert_eq!(known(&region, &new.hash), [false; 3]);
    }
    let unknown = region.tenancy(1).revoke_key(tenant, KeyId([1; 8])).await;
    assert_eq!(unknown.err(), Some(Refused::NotFound.into()));
}

#[tokio::test]
async fn a_key_is_refused_everywhere_while_no_log_takes_its_revocation_and_for_good_once_one_does()
{
    let region = region();
    let tenant = tenant(&region, "acme", "payg").await;
    let new = new_key(tenant);
    let (key, _) = region.tenancy(1).make_key(new.clone()).await.unwrap();
    let directory = region.group_by_id(placement::directory_group(region.region()));
    directory.lead(None);
    region.kill(3);
    let spread = region.tenancy(2).revoke_key(tenant, key.id).await.unwrap();
    assert!(!spread.committed);
    assert_eq!(
        spread.missing,
        [NodeId(3)],
        "the answer names the node that was not reached"
    );
    assert_eq!(known(&region, &new.hash), [false, false, true]);
    // The node that took the revocation is gone. Another one delivers it to the log.
    directory.lead(Some(NodeId(1)));
    region.kill(2);
    until(region.service(1), || !knows(&region, 3, &new.hash)).await;
    let identities = &region.service(1).parts.authenticator.identities;
    assert!(identities.denied().is_empty() || !knows(&region, 1, &new.hash));
}

#[tokio::test]
async fn a_node_that_is_cut_off_for_too_long_accepts_no_key() {
    let config = ServiceConfig {
        auth_max_age: Duration::from_millis(500),
        ..config()
    };
    let region = FakeRegion::new(3, 3, 6, &config);
    let tenant = tenant(&region, "acme", "payg").await;
    let new = new_key(tenant);
    region.tenancy(1).make_key(new.clone()).await.unwrap();
    let directory = region.group_by_id(placement::directory_group(region.region()));
    directory.lag(NodeId(2), true);
    region.service(2).parts.authenticator.identities.clear();
    assert!(matches!(
        region.tenancy(2).identify(&new.hash),
        KeyLookup::Stale
    ));
    assert!(knows(&region, 1, &new.hash));
    directory.lag(NodeId(2), false);
    assert!(knows(&region, 2, &new.hash));
}

#[tokio::test]
async fn what_a_key_permits_follows_its_tenant_and_its_member() {
    use model::meta::TenantChange;
    let region = region();
    let id = tenant(&region, "acme", "free").await;
    let service = region.service(2);
    let mut new = new_key(id);
    new.member = Some("ann".to_owned());
    service.tenancy().make_key(new.clone()).await.unwrap();
    assert!(!knows(&region, 3, &new.hash), "there is no such member");
    let change = |change| service.tenancy().change_tenant(id, change);
    let member = TenantChange::SetMember("ann".to_owned(), Role::Reader);
    change(member).await.unwrap();
    let access = |node| match region.tenancy(node).identify(&new.hash) {
        KeyLookup::Known(access) => access,
        other => panic!("{other:?}"),
    };
    assert_eq!(access(3).role, Role::Reader);
    assert_eq!(access(3).policy().session_limit, Some(10));
    change(TenantChange::Plan("payg".to_owned())).await.unwrap();
    assert_eq!(access(1).policy().session_limit, None);
    change(TenantChange::Suspended(true)).await.unwrap();
    assert_eq!(known(&region, &new.hash), [false; 3]);
}

#[tokio::test]
async fn a_limited_key_is_made_or_restored_only_in_a_format_that_has_its_limits() {
    let prefix = KeyScope::Prefix(Box::new("ci.*".parse().unwrap()));
    for (scope, no_delete) in [(Some(prefix), false), (None, true)] {
        let region = region();
        region.write_format(Format::LEDGER_EVENTS);
        let new = NewKey {
            scope,
            no_delete,
            ..new_key(tenant(&region, "acme", "payg").await)
        };
        let frames = || vec![Frame::ApiKey(new.hash, new.clone().record(UnixMillis(0)))];
        let made = region.tenancy(1).make_key(new.clone()).await;
        assert_eq!(made.err(), Some(Failure::Upgrading));
        assert_eq!(
            region.service(1).restore(frames()).await,
            Err(Failure::Upgrading)
        );
        assert_eq!(known(&region, &new.hash), [false; 3]);
        region.write_format(Format::KEY_LIMITS);
        region.service(1).restore(frames()).await.unwrap();
        let keys = region.tenancy(1).keys(new.tenant).await.unwrap();
        assert_eq!(
            (&keys[0].scope, keys[0].no_delete.0),
            (&new.scope, no_delete)
        );
    }
}

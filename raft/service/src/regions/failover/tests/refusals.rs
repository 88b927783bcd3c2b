//! What a node can tell a client that it refuses: the regions that are away, and why an API key has ended.

use std::time::Duration;

use interface::{RegionOutages, Sessions as _};
use model::meta::TenantChange;
use model::tenant::service::{KeyLookup, NewKey, Tenancy as _};
use model::tenant::{KeyEnd, KeyHash, ReplicationSettings};

use super::{Clients, SYNC_AUTOMATIC, make_tenant, until, until_passed};
use crate::encryption::secret::random;
use crate::testing::requests::new_key;
use crate::testing::{EU, FakeRegions, US};

/// Waits until `us`, which stores a key, and `eu`, which must ask for it, both refuse it for this reason.
async fn until_ended(regions: &FakeRegions, hash: &KeyHash, reason: KeyEnd) {
    until("both regions give the reason", async || {
        let (own, other) = (regions.service(US), regions.service(EU));
        let lookups = [
            own.tenancy().identify(hash),
            other.tenancy().identify_in(US, hash).await,
        ];
        let is_refused = lookups.iter().all(|it| matches!(it, KeyLookup::Unknown));
        let reasons = [own.tenancy().key_end(hash), other.tenancy().key_end(hash)];
        (is_refused && reasons == [Some(reason); 2]).then_some(())
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn every_region_says_why_a_key_of_a_pinned_tenant_has_ended() {
    let regions = FakeRegions::new([1.0; 3]);
    let tenant = make_tenant(&regions, "bank", ReplicationSettings::default(), &[US]).await;
    let tenancy = regions.tenancy(US);
    let lifetimes = [Some(Duration::from_secs(20)), None, None];
    let [brief, revoked, lasting] = lifetimes.map(|lifetime| NewKey {
        lifetime,
        ..new_key(tenant)
    });
    let (record, _) = tenancy.make_key(brief.clone()).await.unwrap();
    tenancy.make_key(revoked.clone()).await.unwrap();
    tenancy.make_key(lasting.clone()).await.unwrap();
    assert_eq!(tenancy.key_end(&lasting.hash), None);
    assert_eq!(tenancy.key_end(&KeyHash(random())), None);

    tenancy.revoke_key(tenant, revoked.id).await.unwrap();
    until_ended(&regions, &revoked.hash, KeyEnd::Revoked).await;
    until_passed(Duration::from_secs(20)).await;
    let at = record.expires.unwrap();
    until_ended(&regions, &brief.hash, KeyEnd::Expired { at }).await;

    let suspended = tenancy.change_tenant(tenant, TenantChange::Suspended(true));
    suspended.await.unwrap();
    until_ended(&regions, &lasting.hash, KeyEnd::TenantSuspended).await;
    // The denial in memory is gone by now, so the reason comes from the record. It outranks the suspension.
    until_ended(&regions, &revoked.hash, KeyEnd::Revoked).await;
}

#[tokio::test(start_paused = true)]
async fn a_region_that_is_away_is_named_as_unreachable_and_then_as_lost() {
    let (users, _) = Clients::new(SYNC_AUTOMATIC, &[]).await;
    let service = users.regions.service(US);
    let outages = || service.outages(&|_region| true);
    assert_eq!(outages(), RegionOutages::default());
    users.regions.kill(EU);
    let unreachable = RegionOutages {
        lost: Vec::new(),
        unreachable: vec!["eu".to_owned()],
    };
    assert_eq!(outages(), unreachable);
    let lost = RegionOutages {
        lost: vec!["eu".to_owned()],
        unreachable: Vec::new(),
    };
    until("eu is lost", async || (outages() == lost).then_some(())).await;
    let of_pinned_tenant = service.outages(&|region| region == US);
    assert_eq!(of_pinned_tenant, RegionOutages::default());
}

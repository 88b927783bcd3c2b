//! Tenants without settings of their own survive the loss of a region, by the copies of their plans.

use std::time::Duration;

use model::id::{RegionId, TenantId};
use model::meta::{TenantChange, TenantCommand};
use model::tenant::service::{KeyLookup, Tenancy as _};

use super::{Clients, until, until_passed};
use crate::testing::requests::new_key;
use crate::testing::{AP, EU, FakeRegions, US};

async fn make(regions: &FakeRegions, plan: &str, pin: &[RegionId]) -> TenantId {
    let tenancy = regions.tenancy(US);
    let made = tenancy.make_tenant(plan.into(), "Acme".into(), plan.into(), pin.to_vec());
    made.await.unwrap().id
}

/// A new cluster, and the clients of a tenant with this plan.
async fn found(plan: &str) -> Clients {
    let regions = FakeRegions::new([1.0; 3]);
    let service = regions.service(EU);
    let founded = service.parts.tenants.change_meta(TenantCommand::NewCluster);
    founded.await.unwrap();
    let tenant = make(&regions, plan, &[]).await;
    Clients { regions, tenant }
}

#[tokio::test(start_paused = true)]
async fn a_tenant_that_is_created_during_a_loss_works_and_survives_the_next_one() {
    for pin in [&[][..], &[EU, US, AP]] {
        let mut users = found("free").await;
        users.regions.kill(EU);
        users.until_region_state(EU, "lost").await;
        users.tenant = make(&users.regions, "payg", pin).await;
        let key = new_key(users.tenant);
        users
            .regions
            .tenancy(US)
            .make_key(key.clone())
            .await
            .unwrap();
        let mut sessions = users.create_with_keys(AP, "early").await;
        sessions.push(users.create(AP).await);
        for session in &sessions {
            users.write(AP, *session, 1).await.unwrap();
        }

        users.regions.start(EU).await;
        users.until_region_state(EU, "well").await;
        until("the region that was lost knows the key", async || {
            let found = users.regions.tenancy(EU).identify(&key.hash);
            matches!(found, KeyLookup::Known(_)).then_some(())
        })
        .await;
        users.regions.kill(AP);
        for session in sessions {
            let name = until("it is served", async || users.name(EU, session).await).await;
            assert_eq!(name, "1", "pinned to {pin:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_plan_that_is_chosen_during_a_loss_copies_existing_sessions_after_the_return() {
    let users = found("free").await;
    let session = users.create(US).await;
    users.write(US, session, 1).await.unwrap();
    users.regions.kill(AP);
    users.until_region_state(AP, "lost").await;
    users.set(TenantChange::Plan("payg".to_owned())).await;
    users.regions.start(AP).await;
    users.until_region_state(AP, "well").await;
    until_passed(Duration::from_secs(3)).await;
    users.regions.kill(US);
    let name = until("it is taken over", async || users.name(EU, session).await).await;
    assert_eq!(name, "1");
}

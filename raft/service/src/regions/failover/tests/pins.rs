//! A tenant with copies gets other regions.

use model::state::Key;

use super::*;

impl Clients {
    fn bodies_in(&self, region: RegionId) -> usize {
        let keys = self
            .regions
            .stored(region)
            .into_iter()
            .flat_map(|state| state.0.into_keys());
        keys.filter(|key| matches!(key, Key::Body(..) | Key::BodySlot(..)))
            .count()
    }

    async fn until_bodies(&self, region: RegionId, count: usize) {
        until(&format!("{count} bodies in {region:?}"), async || {
            (self.bodies_in(region) == count).then_some(())
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_region_that_the_tenant_has_just_got_takes_nothing_over() {
    for regions in [vec![], vec![US, AP]] {
        let (users, sessions) = Clients::new(STRICT, &[AP, EU]).await;
        users.regions.kill(EU);
        let tenancy = users.regions.tenancy(AP);
        tenancy
            .change_tenant(users.tenant, TenantChange::Regions(regions))
            .await
            .unwrap();
        for session in sessions {
            assert_eq!(
                until("it is served", async || users.name(US, session).await).await,
                "1"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_replaced_region_keeps_its_copies_until_the_new_one_has_them() {
    for is_lost in [true, false] {
        let (users, sessions) = Clients::new(STRICT, &[EU, AP]).await;
        if is_lost {
            users.regions.kill(EU);
        }
        let tenancy = users.regions.tenancy(AP);
        tenancy
            .change_tenant(users.tenant, TenantChange::Regions(vec![EU, US]))
            .await
            .unwrap();
        users.until_bodies(US, SESSIONS).await;
        if is_lost {
            users.until_written(US, sessions[0], 1).await;
            users.create_with_keys(US, "new").await;
            users.regions.start(EU).await;
        }
        users.until_bodies(AP, 0).await;
        for session in sessions {
            assert_eq!(users.name(US, session).await.unwrap(), "1");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn copies_that_were_off_for_a_moment_are_sent_again() {
    let (users, _) = Clients::new(GEO_MANUAL, &[]).await;
    users.until_bodies(US, SESSIONS).await;
    users.regions.kill(EU);
    let tenancy = users.regions.tenancy(US);
    tenancy
        .change_tenant(users.tenant, TenantChange::Replication(NO_COPIES))
        .await
        .unwrap();
    users.until_bodies(US, 0).await;
    tenancy
        .change_tenant(users.tenant, TenantChange::Replication(GEO_MANUAL))
        .await
        .unwrap();
    users.regions.start(EU).await;
    users.until_bodies(US, SESSIONS).await;
}

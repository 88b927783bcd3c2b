//! A tenant with copies gets other regions.

use model::shard::ReplicationCounts;
use model::state::Key;

use super::*;

impl Clients {
    pub(super) fn bodies_in(&self, region: RegionId) -> usize {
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

#[tokio::test(start_paused = true)]
async fn a_region_that_is_allowed_again_hears_of_earlier_deletions() {
    let (users, sessions) = Clients::new(STRICT, &[EU, AP]).await;
    users.delete(EU, sessions[0]).await;
    users.set(TenantChange::Regions(vec![])).await;
    let key = Key::Session(users.tenant, sessions[0]);
    until("us has the tombstone", async || {
        users
            .regions
            .stored(US)
            .iter()
            .any(|state| state.0.contains_key(&key))
            .then_some(())
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_with_older_settings_skips_nothing_that_was_sent_again() {
    let (users, sessions) = Clients::new(GEO_MANUAL, &[EU, AP]).await;
    until_passed(Duration::from_secs(20)).await;
    // What a leader leaves that knows the next change already.
    users.regions.damage(EU, |state| {
        let counts = ReplicationCounts {
            sent_to: 1,
            ..ReplicationCounts::load(state, users.tenant).unwrap()
        };
        state.0.insert(
            Key::ReplicationCounts(users.tenant),
            model::codec::encode(&counts),
        );
    });
    for session in sessions {
        users.write(EU, session, 2).await.unwrap();
    }
    until_passed(Duration::from_secs(2)).await;
    users.set(TenantChange::Regions(vec![EU, US])).await;
    users.until_bodies(US, SESSIONS).await;
}

#[tokio::test(start_paused = true)]
async fn only_present_regions_become_former_ones_and_none_of_them_is_removed_yet() {
    let (users, _) = Clients::new(STRICT, &[]).await;
    users.set(TenantChange::Regions(vec![EU, US])).await;
    let service = users.regions.service(EU);
    let node = &service.parts.core.node;
    let residency = node.tenant(users.tenant).unwrap().unwrap().residency;
    assert!(residency.gets_copies(AP) && !residency.gets_copies(RegionId::new(9).unwrap()));
    let mut map = node.read_meta(model::meta::MetaState::load).unwrap();
    map.replicas.clear();
    assert!(
        node.read_meta(|view| map.keeps_region(view, AP))
            .unwrap()
            .unwrap()
            .contains("copies")
    );
}

#[tokio::test(start_paused = true)]
async fn a_session_that_has_only_moved_to_the_lost_region_leaves_no_conflict() {
    for millis in (100..700).step_by(40) {
        let (users, sessions) = Clients::new(STRICT, &[]).await;
        let service = users.regions.service(EU);
        let loss = async {
            until_passed(Duration::from_millis(millis)).await;
            users.regions.kill(US);
        };
        drop(tokio::join!(
            service.relocate(users.tenant, sessions[0], US, REQUEST),
            loss
        ));
        users.until_region_state(US, "lost").await;
        users.until_written(EU, sessions[0], 2).await;
        users.regions.start(US).await;
        users.until_region_state(US, "well").await;
        // A session that was only staged is offered to its new home, which knows that version.
        until(
            &format!("no conflict stays after {millis} ms"),
            async || {
                let states = [EU, US, AP]
                    .into_iter()
                    .flat_map(|region| users.regions.stored(region));
                states
                    .flat_map(|state| state.0.into_keys())
                    .all(|key| !matches!(key, Key::Conflict(..)))
                    .then_some(())
            },
        )
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_tenant_with_copies_keeps_its_regions_until_the_upgrade_is_finished() {
    let (users, _) = Clients::in_regions(FakeRegions::before_upgrade(), STRICT, &[EU, AP]).await;
    let tenancy = users.regions.tenancy(EU);
    let pin = |other| TenantChange::Regions(vec![EU, other]);
    let alone = tenancy.change_tenant(users.tenant, pin(US)).await;
    let together = tenancy
        .change_tenant_at_once(users.tenant, vec![TenantChange::Teams(2), pin(US)])
        .await;
    for refused in [alone, together] {
        assert!(matches!(refused, Err(Failure::Upgrading)), "{refused:?}");
    }
    users.set(pin(AP)).await;
    let invalid = tenancy
        .change_tenant(users.tenant, TenantChange::Regions(vec![US]))
        .await;
    assert!(matches!(invalid, Err(Failure::Refused(_))), "{invalid:?}");
    let without_copies = vec![TenantChange::Replication(NO_COPIES), pin(US)];
    tenancy
        .change_tenant_at_once(users.tenant, without_copies)
        .await
        .unwrap();
    users.set(TenantChange::Replication(STRICT)).await;
    users.regions.upgrade();
    until("the pin changes", async || {
        tenancy.change_tenant(users.tenant, pin(AP)).await.ok()
    })
    .await;
}

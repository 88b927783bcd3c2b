//! A region leaves the cluster, or is given up.

use interface::Refused;
use model::id::{GroupId, NodeId};
use model::meta::MetaCommand;
use model::tenant::KeyHash;
use model::tenant::service::KeyLookup;

use super::*;

impl Clients {
    /// Removes `eu`. The test moves its votes, because these regions have no planner.
    async fn remove_eu(&self, act: RegionAction) {
        until("the removal begins", async || {
            self.act(US, "eu", act).await.ok()
        })
        .await;
        self.until_eu_is_gone(&[]).await;
        self.regions.kill(EU);
        self.regions.restart_first(AP).await;
    }

    /// Moves the votes of these groups too.
    async fn until_eu_is_gone(&self, pinned: &[GroupId]) {
        let service = self.regions.service(US);
        for &group in [GroupId::Meta, GroupId::Records(0)].iter().chain(pinned) {
            let votes = MetaCommand::SetReplicas {
                group,
                replicas: vec![NodeId(2)],
            };
            service
                .parts
                .core
                .node
                .meta()
                .unwrap()
                .change(votes)
                .await
                .unwrap();
        }
        until("eu is gone", async || {
            (service.regions() == [US, AP]).then_some(())
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn ids_names_and_idempotency_keys_outlive_the_region_in_which_they_were_born() {
    for copies in [NO_COPIES, STRICT] {
        let (users, sessions) = Clients::new(copies, &[]).await;
        let (named, keyed) = (
            users.until_saved(EU, "shop").await,
            users.create_with_keys(EU, "once").await,
        );
        users.add_key(EU, 1).await;
        let billed = users.billed(EU).await;
        users.remove_eu(RegionAction::Remove).await;
        for session in &sessions {
            users.until_written(AP, *session, 7).await;
        }
        assert_eq!(users.until_saved(AP, "shop").await, named);
        assert_eq!(users.create_with_keys(AP, "once").await, keyed);
        assert_eq!(users.billed(AP).await, billed);
        assert!(matches!(
            users
                .regions
                .tenancy(AP)
                .identify_in(EU, &KeyHash([1; 32]))
                .await,
            KeyLookup::Known(_)
        ));

        users.relocate(US, sessions[0], AP).await;
        assert_eq!(users.name(US, sessions[0]).await.as_deref(), Some("7"));
        users.delete(US, named).await;
        assert_eq!(
            users.write(AP, named, 8).await,
            Err(Refused::NotFound.into())
        );
        assert_ne!(users.save(AP, "shop").await.unwrap().session, named);
        let list = interface::ListRequest::new(users.tenant, 100, REQUEST);
        let listed = users
            .regions
            .service(AP)
            .list(list, &NoPermit)
            .await
            .unwrap();
        assert_eq!(listed.sessions.len(), sessions.len() + keyed.len() + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_region_that_is_given_up_leaves_its_copies_and_frees_the_names_of_other_sessions() {
    for copies in [NO_COPIES, GEO_MANUAL] {
        let (users, _) = Clients::new(copies, &[]).await;
        let (born, moved) = (
            users.until_saved(EU, "born").await,
            users.until_saved(AP, "moved").await,
        );
        users.relocate(AP, moved, EU).await;
        until_passed(Duration::from_secs(3)).await;
        assert!(users.act(US, "eu", RegionAction::GiveUp).await.is_err());
        users.regions.kill(EU);
        users.act(US, "eu", RegionAction::Failover).await.unwrap();
        assert!(users.act(US, "eu", RegionAction::Remove).await.is_err());
        users.remove_eu(RegionAction::GiveUp).await;
        for (name, session) in [("born", born), ("moved", moved)] {
            assert_eq!(
                users.until_saved(AP, name).await == session,
                copies == GEO_MANUAL,
                "{name}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_region_does_not_leave_while_a_tenant_needs_it() {
    for (copies, regions, why) in [
        (NO_COPIES, &[EU][..], "no other region"),
        (STRICT, &[US, EU], "two regions"),
    ] {
        let (users, _) = Clients::new(copies, regions).await;
        until_passed(Duration::from_secs(3)).await;
        let refusal = users
            .act(US, "eu", RegionAction::Remove)
            .await
            .unwrap_err()
            .to_string();
        assert!(
            refusal.contains(why) && refusal.ends_with("(payg)"),
            "{refusal}"
        );
        assert_eq!(users.regions.region_state(EU), "well");
    }
}

#[tokio::test(start_paused = true)]
async fn a_region_that_is_lost_before_it_has_deleted_moved_records_can_be_given_up() {
    let (users, _) = Clients::in_regions(FakeRegions::before_upgrade(), STRICT, &[]).await;
    let session = users.until_saved(EU, "shop").await;
    users.regions.upgrade();
    let regions = std::sync::Arc::clone(&users.regions.service(EU).parts.core.regions);
    until("the switch", async || {
        regions.record_group(users.tenant).unwrap()
    })
    .await;
    users.regions.kill(EU);
    users.remove_eu(RegionAction::GiveUp).await;
    assert_eq!(users.until_saved(AP, "shop").await, session);
}

#[tokio::test(start_paused = true)]
async fn a_tenant_of_two_regions_keeps_its_records_when_the_first_is_given_up() {
    for was_leaving in [false, true] {
        let (users, _) =
            Clients::new(if was_leaving { NO_COPIES } else { STRICT }, &[EU, US]).await;
        let session = users.until_saved(US, "shop").await;
        users.add_key(US, 1).await;
        let billed = users.billed(US).await;
        if was_leaving {
            until("eu leaves", async || {
                users.act(US, "eu", RegionAction::Remove).await.ok()
            })
            .await;
        }
        users.regions.kill(EU);
        users.act(US, "eu", RegionAction::Failover).await.unwrap();
        users.remove_eu(RegionAction::GiveUp).await;
        assert_eq!(users.until_saved(AP, "shop").await, session);
        assert_eq!(users.billed(AP).await, billed);
        assert_eq!(
            users.regions.tenancy(AP).keys(users.tenant).await.unwrap()[0].name,
            "agent"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_only_region_of_a_tenant_is_given_up_once_the_tenant_is_erased() {
    let (users, _) = Clients::new(NO_COPIES, &[]).await;
    users.set(TenantChange::Regions(vec![EU])).await;
    until_passed(Duration::from_secs(5)).await;
    users.regions.kill(EU);
    users.act(US, "eu", RegionAction::Failover).await.unwrap();
    let refusal = users
        .act(US, "eu", RegionAction::GiveUp)
        .await
        .unwrap_err()
        .to_string();
    assert!(refusal.ends_with("erase the tenant (payg)"), "{refusal}");
    users
        .regions
        .tenancy(US)
        .change_tenant(users.tenant, TenantChange::Erase)
        .await
        .unwrap();
    assert_eq!(
        users
            .regions
            .tenancy(US)
            .erased(users.tenant)
            .await
            .unwrap()
            .regions,
        [EU]
    );
    users.remove_eu(RegionAction::GiveUp).await;
    assert_eq!(users.billed(AP).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_the_successor_lacks_outlives_a_region_that_is_given_up() {
    let (users, _) = Clients::new(GEO_MANUAL, &[]).await;
    users.regions.cut(EU, US);
    let session = users.until_saved(EU, "shop").await;
    users.until_written(EU, session, 7).await;
    users.until_copied(AP, session, "7").await;
    users.regions.kill(EU);
    users.act(US, "eu", RegionAction::Failover).await.unwrap();
    users.remove_eu(RegionAction::GiveUp).await;
    assert_eq!(users.name(US, session).await.as_deref(), Some("7"));
    assert_eq!(users.until_saved(US, "shop").await, session);
}

#[tokio::test(start_paused = true)]
async fn an_erasure_outlives_the_only_region_that_knew_it() {
    let (users, sessions) = Clients::new(NO_COPIES, &[EU]).await;
    users
        .regions
        .service(EU)
        .erase(users.tenant, sessions[0], REQUEST)
        .await
        .unwrap();
    until_passed(Duration::from_secs(5)).await;
    users.set(TenantChange::Regions(vec![EU, US])).await;
    users.act(US, "eu", RegionAction::Remove).await.unwrap();
    users.until_eu_is_gone(&[GroupId::Records(2)]).await;
    let has_it = |region| {
        users.regions.stored(region).iter().any(|state| {
            model::shard::erasure(state, users.tenant, Some(sessions[0]))
                .unwrap()
                .is_some()
        })
    };
    assert_eq!([US, AP].map(has_it), [true, false]);
}

#[tokio::test(start_paused = true)]
async fn records_that_were_to_move_to_a_lost_region_go_to_another_one() {
    for millis in (0..1200).step_by(100) {
        let (users, _) = Clients::new(NO_COPIES, &[]).await;
        let session = users.until_saved(US, "shop").await;
        let billed = users.billed(US).await;
        let tenancy = users.regions.tenancy(US);
        let (pinned, ()) = tokio::join!(
            tenancy.change_tenant(users.tenant, TenantChange::Regions(vec![EU, US])),
            async {
                until_passed(Duration::from_millis(millis)).await;
                users.regions.kill(EU);
            }
        );
        pinned.unwrap();
        users.act(US, "eu", RegionAction::Failover).await.unwrap();
        users.remove_eu(RegionAction::GiveUp).await;
        assert_eq!(users.until_saved(AP, "shop").await, session, "{millis}");
        assert_eq!(users.billed(AP).await, billed);
    }
}

#[tokio::test(start_paused = true)]
async fn a_tenant_whose_regions_are_lost_or_leaving_gets_only_a_region_that_the_operator_names() {
    let (users, _) = Clients::new(NO_COPIES, &[AP, EU]).await;
    let session = users.until_saved(EU, "shop").await;
    until_passed(Duration::from_secs(3)).await;
    users.regions.kill(AP);
    users.act(US, "eu", RegionAction::Remove).await.unwrap();
    users.act(US, "ap", RegionAction::Failover).await.unwrap();
    let refusal = users
        .act(US, "ap", RegionAction::GiveUp)
        .await
        .unwrap_err()
        .to_string();
    assert!(refusal.contains("no other region"), "{refusal}");
    users.set(TenantChange::Regions(vec![AP, US])).await;
    users.act(US, "ap", RegionAction::GiveUp).await.unwrap();
    assert_eq!(users.until_saved(US, "shop").await, session);
}

#[tokio::test(start_paused = true)]
async fn the_ledger_of_an_erased_tenant_goes_only_to_a_region_that_the_operator_names() {
    let (users, _) = Clients::new(NO_COPIES, &[EU]).await;
    let billed = users.billed(EU).await;
    users.set(TenantChange::Erase).await;
    until_passed(Duration::from_secs(3)).await;
    let refusal = users
        .act(US, "eu", RegionAction::Remove)
        .await
        .unwrap_err()
        .to_string();
    assert!(refusal.contains("no other region"), "{refusal}");
    users.set(TenantChange::Regions(vec![EU, US])).await;
    users.act(US, "eu", RegionAction::Remove).await.unwrap();
    users.until_eu_is_gone(&[GroupId::Records(2)]).await;
    assert_eq!(users.billed(US).await, billed);
}

#[tokio::test(start_paused = true)]
async fn a_region_that_is_given_up_stays_while_its_successor_is_lost() {
    let (users, _) = Clients::new(STRICT, &[]).await;
    let session = users.until_saved(EU, "shop").await;
    users.regions.cut(EU, AP);
    users.until_written(EU, session, 7).await;
    users.regions.kill(EU);
    until("the removal begins", async || {
        users.act(US, "eu", RegionAction::GiveUp).await.ok()
    })
    .await;
    users.regions.kill(US);
    until_passed(Duration::from_secs(40)).await;
    assert_eq!(users.regions.service(AP).regions(), [EU, US, AP]);
    users.regions.start(US).await;
    until_passed(Duration::from_secs(5)).await;
    users.until_eu_is_gone(&[]).await;
    assert_eq!(users.name(AP, session).await.as_deref(), Some("7"));
    assert_eq!(users.until_saved(AP, "shop").await, session);
}

#[tokio::test(start_paused = true)]
async fn a_region_leaves_with_all_sessions_once_a_split_that_was_under_way_has_ended() {
    for (copies, splitting) in [(NO_COPIES, EU), (STRICT, EU), (STRICT, US)] {
        let (users, mut sessions) = Clients::new(copies, &[]).await;
        // One for each half of the first shard.
        for slot in [1, 4000] {
            sessions.push(users.create_in_slot(slot).await);
        }
        let splitter = users.regions.splitter(splitting);
        let split = splitter.publish(ShardId(0)).await;
        until("the removal begins", async || {
            users.act(US, "eu", RegionAction::Remove).await.ok()
        })
        .await;
        until_passed(Duration::from_secs(1)).await;
        splitter.divide(split);
        let mut gone = Box::pin(users.until_eu_is_gone(&[]));
        let waited = tokio::time::timeout(Duration::from_secs(20), &mut gone).await;
        assert!(waited.is_err(), "the phase waits for the split");
        splitter.finish(split).await;
        gone.await;
        users.regions.kill(EU);
        users.regions.restart_first(AP).await;
        for session in &sessions {
            users.until_written(AP, *session, 7).await;
        }
        let list = interface::ListRequest::new(users.tenant, 100, REQUEST);
        let service = users.regions.service(AP);
        let listed = service.list(list, &NoPermit).await.unwrap().sessions;
        sessions.sort_unstable();
        assert_eq!(
            Vec::from_iter(listed.iter().map(|row| row.session)),
            sessions
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_further_record_group_outlives_a_region() {
    let (users, _) = Clients::new(NO_COPIES, &[]).await;
    let named = users.until_saved(EU, "shop").await;
    let billed = users.billed(EU).await;
    users.spread(2).await;
    users.until_spread().await;
    users.act(US, "eu", RegionAction::Remove).await.unwrap();
    users.until_eu_is_gone(&[GroupId::Records(256)]).await;
    users.regions.kill(EU);
    assert_eq!(users.until_saved(AP, "shop").await, named);
    assert_eq!(users.billed(AP).await, billed);
}

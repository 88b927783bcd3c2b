//! A region has no power or is paused, and returns without its links. It must not serve what another region may have
//! taken over meanwhile.

use std::time::Duration;

use model::id::{SessionId, TenantId};
use model::status::RegionAction;
use tokio::time::{Instant, interval};

use super::{Clients, GEO_AUTOMATIC, GEO_MANUAL, is_server_error, make_tenant, until};
use crate::testing::{EU, FakeRegions, US};

impl Clients {
    /// An operator says that `eu` is lost, and its successor takes over.
    async fn take_over(&self, session: SessionId) {
        let declared = self.act(US, "eu", RegionAction::Failover).await;
        assert_eq!(declared, Ok(()));
        self.until_written(US, session, 2).await;
    }

    /// Asserts that `eu` refuses a session for as long as it reaches no other region.
    async fn must_refuse(&self, session: SessionId) {
        let began = Instant::now();
        while began.elapsed() < Duration::from_secs(20) {
            let end = self.write(EU, session, 3).await;
            assert!(is_server_error(&end), "after {:?}", began.elapsed());
            assert_eq!(self.name(EU, session).await, None);
        }
    }

    /// Asserts that `eu` serves a session for a minute.
    async fn must_serve(&self, session: SessionId) {
        let began = Instant::now();
        let mut ticks = interval(Duration::from_millis(500));
        while began.elapsed() < Duration::from_secs(60) {
            ticks.tick().await;
            let end = self.write(EU, session, 1).await;
            assert_eq!(end, Ok(()), "after {:?}", began.elapsed());
        }
    }

    /// Mends the links of `eu`, and asserts that it follows its successor.
    async fn must_follow(&self, session: SessionId) {
        self.reconnect(EU);
        self.until_region_state(EU, "well").await;
        let last = until("it is served", async || self.name(EU, session).await).await;
        assert_eq!(last, "2");
    }
}

#[tokio::test(start_paused = true)]
async fn a_region_that_was_taken_over_waits_while_it_has_power_and_no_links() {
    let (users, ids) = Clients::new(GEO_MANUAL, &[]).await;
    users.until_copied(US, ids[0], "1").await;
    users.regions.kill(EU);
    users.take_over(ids[0]).await;
    users.cut_off(EU);
    users.regions.start(EU).await;
    users.must_refuse(ids[0]).await;
    users.must_follow(ids[0]).await;
}

#[tokio::test(start_paused = true)]
async fn a_region_that_was_taken_over_while_it_was_paused_waits_when_it_goes_on() {
    let (users, ids) = Clients::new(GEO_MANUAL, &[]).await;
    users.until_copied(US, ids[0], "1").await;
    users.regions.pause(EU);
    users.take_over(ids[0]).await;
    users.cut_off(EU);
    users.regions.resume(EU);
    users.must_refuse(ids[0]).await;
    users.must_follow(ids[0]).await;
}

#[tokio::test(start_paused = true)]
async fn a_region_that_is_declared_lost_while_it_serves_stops_when_its_lease_is_refused() {
    let (users, ids) = Clients::new(GEO_AUTOMATIC, &[]).await;
    let declared = users.act(US, "eu", RegionAction::Failover).await;
    assert_eq!(declared, Ok(()));
    let (began, mut last) = (Instant::now(), Duration::ZERO);
    let mut ticks = interval(Duration::from_millis(100));
    while began.elapsed() < Duration::from_secs(10) {
        if users.write(EU, ids[0], 2).await.is_ok() {
            last = began.elapsed();
        }
        ticks.tick().await;
    }
    // The region renews its lease every two seconds.
    assert!(last < Duration::from_secs(3), "{last:?}");
}

#[tokio::test(start_paused = true)]
async fn a_region_that_restarts_alone_serves_what_no_other_can_have_until_an_operator_says_more() {
    let (mut users, ids) = Clients::new(GEO_MANUAL, &[]).await;
    let with_copies = std::mem::replace(&mut users.tenant, TenantId::DEFAULT);
    let plain = users.create(EU).await;
    users.regions.kill(EU);
    users.cut_off(EU);
    users.regions.start(EU).await;
    assert_eq!(users.write(EU, plain, 2).await, Ok(()));
    users.tenant = with_copies;
    let new = users.create(EU).await;
    users.must_refuse(ids[0]).await;
    assert_eq!(users.write(EU, new, 2).await, Ok(()));
    let elsewhere = users.act(US, "eu", RegionAction::Serve).await;
    assert!(elsewhere.is_err(), "a node of another region cannot say it");
    let serves = users.act(EU, "eu", RegionAction::Serve).await;
    assert_eq!(serves, Ok(()));
    assert_eq!(users.write(EU, ids[0], 2).await, Ok(()));
    users.must_follow(ids[0]).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_restarts_learns_from_one_that_stayed_up_that_nothing_was_taken_over() {
    let (users, ids) = Clients::in_regions(FakeRegions::with_peers(), GEO_MANUAL, &[]).await;
    users.cut_off(EU);
    users.regions.restart_first(EU).await;
    let restarted = Instant::now();
    users.until_written(EU, ids[0], 2).await;
    let took = restarted.elapsed();
    assert!(took < Duration::from_secs(3), "{took:?}");
    // Without a node that stayed up, it is unknown what was taken over.
    users.regions.kill(EU);
    users.regions.start(EU).await;
    users.must_refuse(ids[0]).await;
    users.must_follow(ids[0]).await;
}

#[tokio::test(start_paused = true)]
async fn a_region_that_is_cut_off_goes_on_serving_what_only_an_operator_may_have_taken_over() {
    // Because of this tenant, each region tries to declare regions lost that do not answer.
    let (mut users, _) = Clients::new(GEO_AUTOMATIC, &[]).await;

    users.tenant = make_tenant(&users.regions, "manual", GEO_MANUAL, &[]).await;
    let session = users.create(EU).await;
    users.write(EU, session, 1).await.unwrap();
    users.until_copied(US, session, "1").await;
    users.cut_off(EU);
    users.must_serve(session).await;
    // After a restart, an operator has to say that nothing was taken over. That holds while the region serves without a
    // break.
    users.regions.kill(EU);
    users.regions.start(EU).await;
    let serves = users.act(EU, "eu", RegionAction::Serve).await;
    assert_eq!(serves, Ok(()));
    users.must_serve(session).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_without_replicas_does_not_vouch_for_its_region() {
    let (users, _) = Clients::in_regions(FakeRegions::with_peers(), GEO_MANUAL, &[]).await;
    let first = users.regions.service(EU);
    assert!(first.parts.core.leases.knows_region_state());
    users.regions.drain_first(EU);
    assert!(!first.parts.core.leases.knows_region_state());
}

//! All regions are isolated. None can be declared lost, and each serves only what no other region may take over.

use std::time::Duration;

use futures::future::join_all;
use interface::{Failure, WriteOp, WriteRequest};
use model::codec::Blob;
use model::id::{RegionId, TenantId};
use model::status::RegionAction;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::{Clients, GEO_AUTOMATIC, SYNC_AUTOMATIC, document_named, until_passed};
use crate::testing::{AP, EU, US};

const LINKS: [(RegionId, RegionId); 3] = [(EU, US), (EU, AP), (US, AP)];

#[tokio::test(start_paused = true)]
async fn without_a_meta_group_each_region_serves_what_no_other_may_take_over() {
    let (users, _) = Clients::new(GEO_AUTOMATIC, &[]).await;
    // The cluster's own tenant wants no copies.
    let own = TenantId::DEFAULT;
    let mut pairs = Vec::new();
    for region in [EU, US, AP] {
        let plain = users.id(region, None).await;
        let request = WriteRequest {
            tenant: own,
            ..users.request(plain, WriteOp::Create(Blob::default()))
        };
        users.send(region, request).await.unwrap();
        pairs.push((region, plain, users.create(region).await));
    }
    let cut = Instant::now();
    for (one, other) in LINKS {
        users.regions.cut(one, other);
    }
    let mut refused = [false; 3];
    let mut ticks = interval(Duration::from_millis(20));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while cut.elapsed() < Duration::from_secs(14) || refused != [true; 3] {
        assert!(cut.elapsed() < Duration::from_secs(60), "{refused:?}");
        for (region, plain, leased) in &pairs {
            let request = WriteRequest {
                tenant: own,
                ..users.request(*plain, WriteOp::Patch(document_named("x")))
            };
            let written = users.send(*region, request).await;
            assert!(written.is_ok(), "no other region may write it: {written:?}");
            let began = cut.elapsed();
            let end = users.write(*region, *leased, 1).await;
            if let Err(failure) = &end {
                refused[usize::from(region.get())] |= *failure == Failure::RegionLease;
                // A write that was under way when the lease ended may have been applied. The client is told so when the
                // write's time is over.
                let is_known = [Failure::RegionLease, Failure::Unknown].contains(failure);
                assert!(is_known, "{failure}");
            }
            let late = began > Duration::from_millis(9100);
            assert!(!late || end.is_err(), "{began:?}");
            let near = users.local_name(*region, *leased).await;
            assert!(near.is_some(), "local reads go on");
            // A session takes a limited number of writes in a minute.
            ticks.tick().await;
        }
    }
    let evacuated = [EU, US, AP].map(|through| users.act(through, "ap", RegionAction::Evacuate));
    for end in join_all(evacuated).await {
        assert!(end.is_err(), "no region can decide it");
    }
    for (one, other) in LINKS {
        users.regions.heal(one, other);
    }
    for (region, _, leased) in &pairs {
        users.until_written(*region, *leased, 2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn after_an_outage_of_the_meta_group_only_the_dead_region_is_lost() {
    for (dead, outage) in [(EU, 13_000), (US, 17_300), (AP, 21_700), (US, 26_100)] {
        let (users, _) = Clients::new(SYNC_AUTOMATIC, &[]).await;
        let session = users.create(dead).await;
        let living: Vec<_> = [EU, US, AP].into_iter().filter(|it| *it != dead).collect();
        users.regions.kill(dead);
        users.regions.cut(living[0], living[1]);
        until_passed(Duration::from_millis(outage)).await;
        users.regions.heal(living[0], living[1]);
        for _ in 0..800 {
            for region in &living {
                let state = users.regions.region_state(*region);
                assert_ne!(state, "lost", "{region:?}, after {outage} ms");
            }
            until_passed(Duration::from_millis(10)).await;
        }
        assert_eq!(users.regions.region_state(dead), "lost");
        users.until_written(living[0], session, 2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_declaration_that_began_in_an_outage_of_the_meta_group_ends_with_it() {
    let (users, _) = Clients::new(GEO_AUTOMATIC, &[]).await;
    users.create(AP).await;
    users.cut_off(AP);
    until_passed(Duration::from_secs(7)).await;
    users.regions.kill(US);
    until_passed(Duration::from_secs(8)).await;
    users.regions.heal(EU, AP);
    for _ in 0..800 {
        assert_ne!(users.regions.region_state(AP), "lost");
        until_passed(Duration::from_millis(10)).await;
    }
}

//! A region is lost, and its successor has everything that was acknowledged. When the region returns, it waits for what
//! others took over.

use std::time::Duration;

use futures::future::join_all;
use interface::Sessions as _;
use model::calendar::Month;
use model::id::SessionId;
use model::tenant::service::Tenancy as _;
use model::time::Clock as _;
use tokio::time::Instant;

use super::{Clients, REQUEST, SYNC_AUTOMATIC, is_server_error, until};
use crate::testing::{AP, EU, US};

/// The number after which sessions are named once their region is lost.
const ANEW: u64 = 1_000_000;

/// Writes sessions in turn for a while. Returns the last number that each was given.
async fn written(users: &Clients, ids: &[SessionId]) -> Vec<u64> {
    let mut last = vec![1; ids.len()];
    let end = Instant::now() + Duration::from_secs(3);
    for (number, place) in (2..).zip((0..ids.len()).cycle()) {
        if Instant::now() >= end {
            break;
        }
        users.write(EU, ids[place], number).await.unwrap();
        last[place] = number;
    }
    last
}

/// Asserts that each session is as the successor left it, and that each is billed once.
async fn must_be_whole(users: &Clients, ids: &[SessionId]) {
    for id in ids {
        assert_eq!(users.name(EU, *id).await, Some(ANEW.to_string()));
        let service = users.regions.service(EU);
        let conflicts = service.conflicts(users.tenant, *id, REQUEST).await;
        assert_eq!(conflicts, Ok(Vec::new()));
    }
    let month = Month::of(users.regions.clock.now());
    let total = users.regions.tenancy(AP).month(users.tenant, month).await;
    let keyed = 24;
    assert_eq!(total.unwrap().sessions, ids.len() as u64 + keyed);
}

#[tokio::test(start_paused = true)]
async fn a_region_that_is_gone_loses_nothing_that_its_successor_had() {
    let (users, ids) = Clients::new(SYNC_AUTOMATIC, &[]).await;
    let before = users.create_with_keys(EU, "before").await;
    let last = written(&users, &ids).await;
    users.regions.kill(EU);
    let killed = Instant::now();
    for (id, last) in ids.iter().zip(&last) {
        assert_eq!(users.local_name(US, *id).await, Some(last.to_string()));
    }
    let anew = ids.iter().map(async |id| {
        users.until_written(US, *id, ANEW).await;
    });
    join_all(anew).await;
    let took = killed.elapsed();
    println!("writable in the successor after {took:?}");
    assert!(took < Duration::from_secs(15), "{took:?}");
    for id in &ids {
        assert_eq!(users.name(AP, *id).await, Some(ANEW.to_string()));
    }
    assert_eq!(users.create_with_keys(US, "before").await, before);
    let meanwhile = users.create_with_keys(US, "meanwhile").await;
    assert_eq!(users.create_with_keys(AP, "meanwhile").await, meanwhile);
    users.regions.start(EU).await;
    users.until_region_state(EU, "well").await;
    for (word, made) in [("before", before), ("meanwhile", meanwhile)] {
        assert_eq!(users.create_with_keys(EU, word).await, made);
        assert_eq!(users.create_with_keys(US, word).await, made);
    }
    must_be_whole(&users, &ids).await;
}

#[tokio::test(start_paused = true)]
async fn a_region_waits_for_the_one_that_took_over_from_it() {
    // The tenant may use two regions only, so no other region has anything of it.
    let (users, ids) = Clients::new(SYNC_AUTOMATIC, &[EU, US]).await;
    users.regions.kill(EU);
    users.until_written(US, ids[0], 2).await;
    users.regions.kill(US);
    users.regions.start(EU).await;
    users.until_region_state(US, "lost").await;
    let lost = Instant::now();
    while lost.elapsed() < Duration::from_secs(8) {
        let end = users.write(EU, ids[0], 3).await;
        assert!(is_server_error(&end), "it lacks the last write: {end:?}");
    }
    users.regions.start(US).await;
    users.until_region_state(EU, "well").await;
    // The session lives in the other region, which may be back a moment later.
    let last = until("it is served", async || users.name(EU, ids[0]).await).await;
    assert_eq!(last, "2");
}

//! An operator evacuates a region, fills it again, and declares it lost. No region takes over by itself.

use std::collections::BTreeMap;
use std::time::Duration;

use model::status::RegionAction;
use model::tenant::replication::{FailoverMode, ReplicationMode};
use tokio::time::Instant;

use super::{Clients, SESSIONS, is_server_error, replication, until};
use crate::testing::{EU, US};

#[tokio::test(start_paused = true)]
async fn an_operator_has_a_region_emptied_and_filled_and_says_when_it_is_lost() {
    let (users, ids) =
        Clients::new(replication(ReplicationMode::Geo, FailoverMode::Manual), &[]).await;
    let all_there = BTreeMap::from([("eu".to_owned(), SESSIONS as u64)]);
    assert_eq!(users.sessions_living_in(EU).await, all_there);
    let evacuated = users
        .request_region_act(EU, "eu", RegionAction::Evacuate)
        .await;
    assert_eq!(evacuated, Ok(()));
    until("no session lives there", async || {
        users.sessions_living_in(EU).await.is_empty().then_some(())
    })
    .await;
    let mut all = ids;
    all.push(users.create(EU).await);
    assert_eq!(
        users.sessions_living_in(EU).await,
        BTreeMap::new(),
        "born elsewhere"
    );
    users.until_region_state(EU, "evacuated").await;
    let returned = users
        .request_region_act(EU, "eu", RegionAction::Return)
        .await;
    assert_eq!(returned, Ok(()));
    until("sessions are born there again", async || {
        all.push(users.create(EU).await);
        (!users.sessions_living_in(EU).await.is_empty()).then_some(())
    })
    .await;
    for id in &all {
        assert_eq!(users.write(EU, *id, 2).await, Ok(()));
    }
    let last = *all.last().unwrap();
    users.until_copied(US, last, "2").await;
    users.regions.kill(EU);
    let killed = Instant::now();
    while killed.elapsed() < Duration::from_secs(14) {
        let end = users.write(US, last, 3).await;
        assert!(is_server_error(&end), "no region takes over: {end:?}");
    }
    let declared = users
        .request_region_act(US, "eu", RegionAction::Failover)
        .await;
    assert_eq!(declared, Ok(()));
    until("the successor has taken over", async || {
        users.write(US, last, 4).await.ok()
    })
    .await;
    users.regions.start(EU).await;
    users.until_region_state(EU, "well").await;
    for id in &all {
        let wanted = if *id == last { "4" } else { "2" };
        assert_eq!(users.name(EU, *id).await.as_deref(), Some(wanted));
    }
}

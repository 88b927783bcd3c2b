//! An operator evacuates a region, fills it again, and declares it lost. No region takes over by itself.

use std::collections::BTreeMap;
use std::time::Duration;

use model::status::RegionAction;
use tokio::time::Instant;

use super::{Clients, GEO_MANUAL, SESSIONS, is_server_error, until};
use crate::testing::{EU, US};

#[tokio::test(start_paused = true)]
async fn an_operator_has_a_region_emptied_and_filled_and_says_when_it_is_lost() {
    let (users, ids) = Clients::new(GEO_MANUAL, &[]).await;
    let all_there = BTreeMap::from([("eu".to_owned(), SESSIONS as u64)]);
    assert_eq!(users.sessions_living_in(EU).await, all_there);
    let evacuated = users.act(EU, "eu", RegionAction::Evacuate).await;
    assert_eq!(evacuated, Ok(()));
    let is_empty = async || users.sessions_living_in(EU).await.is_empty().then_some(());
    until("no session lives there", is_empty).await;
    let mut all = ids;
    all.push(users.create(EU).await);
    assert_eq!(
        users.sessions_living_in(EU).await,
        BTreeMap::new(),
        "born elsewhere"
    );
    users.until_region_state(EU, "evacuated").await;
    let returned = users.act(EU, "eu", RegionAction::Return).await;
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
    let declared = users.act(US, "eu", RegionAction::Failover).await;
    assert_eq!(declared, Ok(()));
    users.until_written(US, last, 4).await;
    users.regions.start(EU).await;
    users.until_region_state(EU, "well").await;
    for id in &all {
        let wanted = if *id == last { "4" } else { "2" };
        assert_eq!(users.name(EU, *id).await.as_deref(), Some(wanted));
    }
}

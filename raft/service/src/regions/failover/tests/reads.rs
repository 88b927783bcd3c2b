//! Reads that meet an old pointer, a damaged copy, or a copy whose home region does not answer.

use std::time::Duration;

use interface::{Consistency, Failure};
use model::state::{Key, StateWrite as _};
use model::status::RegionAction;
use model::tenant::service::{KeyLookup, Tenancy as _};
use model::time::Clock as _;
use tokio::time::Instant;

use super::{Clients, GEO_AUTOMATIC, GEO_MANUAL, NO_COPIES, until};
use crate::testing::requests::new_key;
use crate::testing::{AP, EU, FakeRegions, US};

#[tokio::test(start_paused = true)]
async fn two_reads_at_once_find_a_session_whose_remembered_home_is_wrong() {
    let (users, ids) = Clients::new(NO_COPIES, &[]).await;
    // The node remembers a region in which the session lived long ago, and which knows nothing of it any more.
    let service = users.regions.service(AP);
    service.parts.core.homes.home_cache.learn(ids[0], US, 9);
    let reads = [Consistency::Linearizable, Consistency::Local];
    let reads = reads.map(|consistency| users.read(AP, ids[0], consistency));
    for read in futures::future::join_all(reads).await {
        assert_eq!(read.unwrap(), "1");
    }
}

#[tokio::test(start_paused = true)]
async fn a_local_read_goes_to_the_home_when_the_copy_is_damaged() {
    let (users, ids) = Clients::new(GEO_AUTOMATIC, &[]).await;
    users.until_copied(US, ids[0], "1").await;
    let body = Key::Body(users.tenant, ids[0]);
    users.regions.damage(US, |state| state.delete(body));
    users.regions.service(US).parts.core.documents.cache.clear();
    assert_eq!(users.local_name(US, ids[0]).await.as_deref(), Some("1"));
}

#[tokio::test(start_paused = true)]
async fn a_copy_expires_also_while_its_region_is_silent() {
    let (users, ids) = Clients::new(GEO_MANUAL, &[]).await;
    let expires = users.expire_after(ids[0], Duration::from_secs(20)).await;
    users.until_copied(US, ids[0], "brief").await;
    users.regions.kill(EU);
    assert_eq!(users.local_name(US, ids[0]).await.as_deref(), Some("brief"));
    let has_expired = async || users.local_name(US, ids[0]).await.is_none().then_some(());
    until("the copy has expired", has_expired).await;
    assert!(users.regions.clock.now() >= expires);
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_replica_reads_the_copy_of_its_region() {
    let (users, ids) = Clients::in_regions(FakeRegions::with_peers(), GEO_MANUAL, &[]).await;
    users.until_copied(US, ids[0], "1").await;
    users.regions.drain_first(US);
    users.until_copied(US, ids[0], "1").await;
    users.regions.kill(EU);
    assert_eq!(users.local_name(US, ids[0]).await.as_deref(), Some("1"));
}

/// A gateway checks the key of a stream again in the way in which it has first found it.
#[tokio::test(start_paused = true)]
async fn a_key_that_another_region_has_confirmed_is_not_taken_for_a_local_one() {
    let (users, _) = Clients::new(NO_COPIES, &[EU]).await;
    let key = new_key(users.tenant);
    users
        .regions
        .tenancy(EU)
        .make_key(key.clone())
        .await
        .unwrap();
    let far = users.regions.tenancy(US);
    assert!(matches!(
        far.identify_in(EU, &key.hash).await,
        KeyLookup::Known(_)
    ));
    assert!(matches!(far.identify(&key.hash), KeyLookup::Unknown));
}

#[tokio::test(start_paused = true)]
async fn a_session_without_a_copy_in_a_lost_region_is_refused_at_once() {
    let (users, ids) = Clients::new(NO_COPIES, &[]).await;
    users.relocate(EU, ids[1], AP).await;
    users.regions.kill(EU);
    until("the loss is declared", async || {
        users.act(US, "eu", RegionAction::Failover).await.ok()
    })
    .await;
    super::until_passed(Duration::from_secs(2)).await;
    let begun = Instant::now();
    let (read, written) = tokio::join!(
        users.read(US, ids[0], Consistency::Linearizable),
        users.write(US, ids[0], 2)
    );
    assert!(
        begun.elapsed() < Duration::from_millis(500),
        "{:?}",
        begun.elapsed()
    );
    for end in [read.map(drop), written] {
        assert!(matches!(end, Err(Failure::Unavailable { .. })), "{end:?}");
    }
    let (moved, again) = tokio::join!(users.name(US, ids[1]), users.name(US, ids[1]));
    assert!(
        moved.is_some() && again.is_some(),
        "a session that has left is still found"
    );
    users.regions.start(EU).await;
    users.until_written(US, ids[0], 3).await;
}

//! Reads that meet an old pointer, a damaged copy, or a copy whose home region does not answer.

use std::time::Duration;

use interface::Consistency;
use model::state::{Key, StateWrite as _};
use model::time::Clock as _;

use super::{Clients, GEO_AUTOMATIC, GEO_MANUAL, NO_COPIES, until};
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

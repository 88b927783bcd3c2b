//! One shard of a region has no majority, while the region's node runs and reaches all others.

use std::time::Duration;

use futures::future::join_all;
use interface::WriteOp;
use model::codec::Blob;
use model::id::{RegionId, SessionId, Slot};
use tokio::time::Instant;

use super::{Clients, NO_COPIES, STRICT, make_tenant, until, until_passed};
use crate::testing::{AP, EU, US};

/// Creates a session in the region's first shard, which fails, and one in its last.
async fn in_both_shards(users: &Clients, region: RegionId) -> [SessionId; 2] {
    let ids = [0, Slot::COUNT - 1]
        .map(|slot| SessionId::new(region, Slot::wrapping(slot), super::random()));
    for id in ids {
        let create = users.request(id, WriteOp::Create(Blob::default()));
        users.send(region, create).await.unwrap();
    }
    ids
}

async fn until_well(users: &Clients, is_well: bool) -> Duration {
    let began = Instant::now();
    let is_so =
        async || ((users.regions.region_state(EU) == "well") == is_well).then(|| began.elapsed());
    until("the state of the region changes", is_so).await
}

#[tokio::test(start_paused = true)]
async fn one_dead_shard_fails_over_and_the_others_go_on_serving_sessions_without_copies() {
    let (mut users, _) = Clients::new(STRICT, &[]).await;
    // The successor of `ap` is `eu`.
    let ids = [
        in_both_shards(&users, EU).await,
        in_both_shards(&users, AP).await,
    ]
    .concat();
    let plain = make_tenant(&users.regions, "plain", NO_COPIES, &[]).await;
    users.regions.set_first_shard_alive(EU, false);
    until_passed(Duration::from_secs(15)).await;
    // The only node of `eu` has no other replica of the dead shard to ask.
    for (through, ids) in [(US, &ids[..]), (AP, &ids), (EU, &ids[1..])] {
        let ends = join_all(ids.iter().map(|id| users.write(through, *id, 2))).await;
        assert!(ends.iter().all(Result::is_ok), "{through:?}: {ends:?}");
    }
    assert_eq!(users.regions.service(EU).unready(), None);
    users.tenant = plain;
    let id = SessionId::new(EU, Slot::wrapping(Slot::COUNT - 1), super::random());
    let create = users.request(id, WriteOp::Create(Blob::default()));
    users.send(US, create).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn two_damaged_regions_keep_their_leases() {
    let (users, _) = Clients::new(STRICT, &[]).await;
    let [_, spared] = in_both_shards(&users, EU).await;
    for region in [EU, US] {
        users.regions.set_first_shard_alive(region, false);
    }
    for number in 0..40 {
        until_passed(Duration::from_millis(700)).await;
        users.write(EU, spared, number).await.unwrap();
    }
    assert_eq!(
        [EU, US].map(|it| users.regions.region_state(it)),
        ["well"; 2]
    );
    users.regions.set_first_shard_alive(US, true);
    until_well(&users, false).await;
}

#[tokio::test(start_paused = true)]
async fn a_short_outage_of_a_shard_is_no_loss_and_the_third_loss_has_a_probation() {
    let (users, _) = Clients::new(STRICT, &[]).await;
    users.regions.set_first_shard_alive(EU, false);
    until_passed(Duration::from_secs(8)).await;
    users.regions.set_first_shard_alive(EU, true);
    for _ in 0..100 {
        assert_eq!(users.regions.region_state(EU), "well");
        until_passed(Duration::from_millis(100)).await;
    }
    for expected in [0..10, 0..10, 25..40] {
        users.regions.set_first_shard_alive(EU, false);
        until_well(&users, false).await;
        until_passed(Duration::from_secs(20)).await;
        users.regions.set_first_shard_alive(EU, true);
        let took = until_well(&users, true).await;
        assert!(
            expected.contains(&took.as_secs()),
            "{took:?}, not {expected:?}"
        );
    }
}

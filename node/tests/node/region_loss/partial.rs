//! Outages that leave a part of each region, or of one.

use std::time::Duration;

use tokio::time::Instant;

use super::fleet::Fleet;
use super::load::Load;
use crate::support::{FAR, dev};

/// Longer than a lease, which only the meta group renews.
const PAST_LEASE: Duration = Duration::from_secs(12);

async fn under_load() -> (Fleet, Load) {
    let cluster = dev().with_regions(FAR).with_setting("cluster.shards=2");
    let fleet = Fleet::of(cluster.start().await);
    fleet.set_geo_sync();
    fleet.until_records_span().await;
    let mut load = Load::prepare(&fleet).await;
    load.start();
    load.start_locks();
    load.until_served().await;
    (fleet, load)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "minutes on real processes: make chaos"]
async fn no_request_fails_while_the_first_nodes_of_two_regions_are_stopped() {
    let (mut fleet, mut load) = under_load().await;
    fleet.stop(0).await;
    fleet.stop(3).await;
    load.until_served_after(Instant::now() + PAST_LEASE).await;
    for node in fleet.client.gateways() {
        assert_eq!(fleet.client.readiness(node).await, Ok(()), "node {node}");
    }
    load.finish(&fleet).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "minutes on real processes: make chaos"]
async fn a_region_without_two_of_its_three_nodes_gives_way_and_returns() {
    let (mut fleet, mut load) = under_load().await;
    let recovered = fleet.client.expect_loss();
    // The last node of a region reports that it is not ready.
    fleet.client.withdraw(&[3]);
    fleet.kill(&[4, 5]);
    load.until_served_after(recovered).await;
    fleet.until_standing("us", Some("lost")).await;
    fleet.start(&[4]).await;
    fleet.until_standing("us", Some("well")).await;
    load.finish(&fleet).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "minutes on real processes: make chaos"]
async fn a_node_without_its_lease_stays_ready_for_tenants_that_need_none() {
    let cluster = dev().with_nodes(1).with_argument("--regions=eu,us,ap");
    let mut fleet = Fleet::of(cluster.start().await);
    fleet.run("tenant set professional --copies geo-sync --failover automatic");
    fleet.run("tenant set payg --copies none --failover manual");
    let client = std::sync::Arc::clone(&fleet.client);
    let create = client
        .call("PUT sessions/@shop")
        .body(serde_json::json!({}));
    let id = create.ok(0).await["id"].clone();
    let load = client.call(&format!("GET sessions/{}", id.as_str().unwrap()));
    fleet.kill(&[1, 2]);
    let end = Instant::now() + PAST_LEASE;
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    while ticks.tick().await < end {
        load.ok(0).await;
    }
    assert_eq!(client.readiness(0).await, Ok(()));
    client.assert_no_failure();
}

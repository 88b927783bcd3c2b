//! Each region is killed in turn, and returns. An edge outlives its nearest region.

use std::time::Duration;

use serde_json::json;
use tokio::time::interval;

use super::fleet::{Fleet, until_done};
use super::load::Load;
use crate::support::process::{Process, configure_edge};
use crate::support::{EU, FAR, US, dev};

/// Kills the three nodes of a region. Then restarts a voter of the meta group in another one.
pub(super) async fn lose(fleet: &mut Fleet, load: &mut Load, nodes: [usize; 3]) {
    // No gateway that survives has seen these names.
    let unseen = nodes.map(|node| format!("unseen-{node}"));
    for (node, name) in nodes.iter().zip(&unseen) {
        load.names.save(*node, name, 1).await;
    }
    let voters = fleet.voters("meta");
    let voter = *voters
        .iter()
        .find(|node| !nodes.contains(node))
        .expect("a voter elsewhere");
    println!("{}: nodes {nodes:?} are killed", jiff::Timestamp::now());
    let recovered = fleet.client.expect_loss();
    fleet.kill(&nodes);
    load.until_served_after(recovered).await;
    fleet.stop(voter).await;
    load.until_served().await;
    fleet.start(&[voter]).await;
    for node in fleet.client.gateways() {
        for name in &unseen {
            load.names.load(node, name).await;
        }
        let is_ready = async || fleet.client.readiness(node).await;
        until_done(&format!("node {node} is ready"), is_ready).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "minutes on real processes: make chaos"]
async fn no_request_fails_from_15_seconds_after_the_kill_of_any_region() {
    let mut fleet = Fleet::of(
        dev()
            .with_regions(FAR)
            .with_setting("cluster.shards=2")
            .start()
            .await,
    );
    fleet.set_geo_sync();
    fleet.until_records_span().await;
    let mut load = Load::prepare(&fleet).await;
    load.start();
    load.start_locks();
    for (name, nodes) in [("eu", [0, 1, 2]), ("us", [3, 4, 5]), ("ap", [6, 7, 8])] {
        load.until_served().await;
        lose(&mut fleet, &mut load, nodes).await;
        fleet.start(&nodes).await;
        fleet.until_standing(name, Some("well")).await;
        fleet.until_all_nine_vote().await;
    }
    load.finish(&fleet).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "minutes on real processes: make chaos"]
async fn an_edge_asks_another_region_for_keys_when_its_own_is_lost() {
    const EDGE: usize = 3;
    const MAX_AGE: Duration = Duration::from_secs(10);
    let mut fleet = Fleet::of(
        dev()
            .with_nodes(1)
            .with_argument("--regions=eu,us,ap")
            .start()
            .await,
    );
    fleet.set_geo_sync();
    fleet.until_records_span().await;
    let token = fleet.run("node join-token --role edge");
    let seeds = [format!("127.0.0.1:{}", fleet.cluster.port + 200)];
    let folder = configure_edge(&fleet.cluster, 3, &token, &seeds);
    let arguments = format!("--role edge --set keys.auth_max_age={MAX_AGE:?}");
    let _edge = Process::serve(&fleet.cluster, &folder, &arguments);
    let client = std::sync::Arc::clone(&fleet.client);
    until_done("the edge is ready", async || client.readiness(EDGE).await).await;
    client.offer(EDGE);
    let names = Load::prepare(&fleet).await.names;
    let make_key = client.call("POST keys").body(json!({"name": "agent"}));
    let old = make_key.ok(EDGE).await;

    let end = client.expect_loss() + MAX_AGE;
    fleet.kill(&[EU]);
    let (mut ticks, mut number) = (interval(Duration::from_millis(500)), 0);
    while ticks.tick().await < end {
        number += 1;
        names.save(EDGE, "own-0", number).await;
    }
    names.save(EDGE, "new", 1).await;
    let new = make_key.ok(US).await;
    let [with_old, with_new] = [&old, &new].map(|made| {
        client
            .call("GET sessions/@counter")
            .key(made["key"].as_str().unwrap())
    });
    with_old.ok(EDGE).await;
    with_new.ok(EDGE).await;
    assert_eq!(client.readiness(EDGE).await, Ok(()));
    client
        .call(&format!("DELETE keys/{}", old["id"].as_str().unwrap()))
        .ok(US)
        .await;
    client.assert_no_failure();
    let is_refused = || async { with_old.until_answered(EDGE).await.status == 401 };
    kit::until_within("the edge refuses the revoked key", MAX_AGE, is_refused).await;

    // Without a majority of the regions it can check no key, and must say so.
    fleet.kill(&[US]);
    kit::until("the edge is not ready", async || {
        client.readiness(EDGE).await.err()
    })
    .await;
}

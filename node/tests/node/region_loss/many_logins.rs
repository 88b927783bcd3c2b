//! Measures loads after the loss of a region with many logins (`make measure`).
//!
//! `LOGINS` is their number, `NODES` that of each region's nodes, and `PSPD_PROGRAM` the path of another build.

use std::cell::Cell;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{self, StreamExt as _};
use kit::{Cluster, variable};
use serde_json::json;
use tokio::time::{Instant, MissedTickBehavior, interval, interval_at};

use super::client::Client;
use super::fleet::Fleet;
use crate::support::{FAR, PSPD};

const CONCURRENT_SAVES: usize = 384;
/// A first load by name takes several round trips between regions.
const LOAD_LIMIT: Duration = Duration::from_secs(5);
const TAKEOVER_LIMIT: Duration = Duration::from_mins(20);
/// A prime. Steps of this size reach old and new logins alike.
const STRIDE: usize = 7919;

/// Saves logins in the first region, and returns their ids.
async fn fill(client: &Client, logins: usize, nodes: usize) -> Vec<String> {
    let began = Instant::now();
    let saves = stream::iter(0..logins).map(|number| async move {
        let save = client
            .call(&format!("PUT sessions/@login-{number}"))
            .without_headers();
        let save = save.body(json!({"name": number.to_string()}));
        save.ok(number % nodes).await["id"]
            .as_str()
            .unwrap()
            .to_owned()
    });
    let ids = saves.buffered(CONCURRENT_SAVES).collect().await;
    println!("{logins} logins are saved in {:.1?}", began.elapsed());
    ids
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a figure: some minutes, alone on the machine"]
async fn any_login_loads_15_seconds_after_the_loss_of_its_region() {
    let logins: usize = variable("LOGINS").unwrap_or(20_000);
    let nodes: usize = variable("NODES").unwrap_or(1);
    let program = variable("PSPD_PROGRAM").unwrap_or_else(|| PSPD.to_owned());
    let cluster = Cluster::new(program).with_default_shards();
    let cluster = cluster.with_nodes(nodes).with_regions(FAR);
    let mut fleet = Fleet::of(cluster.start().await);
    fleet.set_geo_sync();
    fleet.until_records_span().await;
    // This client's failures do not count.
    let patient = Client::of(&fleet.cluster);
    let ids = fill(&patient, logins, nodes).await;

    let (lost, recovered) = (Instant::now(), fleet.client.expect_loss());
    fleet.kill(&Vec::from_iter(0..nodes));
    let (loads, is_complete) = (Cell::new(0), Cell::new(false));
    let load = async |node: usize, by_name: bool| {
        let number = loads.replace(loads.get() + 1) * STRIDE % logins;
        let login = if by_name {
            format!("@login-{number}")
        } else {
            ids[number].clone()
        };
        let asked = Instant::now();
        let loaded = fleet
            .client
            .call(&format!("GET sessions/{login}"))
            .ok(node)
            .await;
        assert_eq!(loaded["name"], number.to_string());
        asked.elapsed()
    };
    let reader = async |node: usize, by_name: bool| {
        load(node, by_name).await;
        let (first, mut times) = (lost.elapsed(), Vec::new());
        let mut ticks = interval_at(recovered, Duration::from_millis(250));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while times.len() < 10 || !is_complete.get() {
            ticks.tick().await;
            times.push(load(node, by_name).await);
        }
        times.sort_unstable();
        let (count, way) = (times.len(), if by_name { "name" } else { "id" });
        let (median, longest) = (times[count / 2], times[count - 1]);
        println!(
            "by {way} at node {node}: first after {first:.1?}; {count} more, median {median:.2?}, longest {longest:.2?}"
        );
        longest
    };
    let lister = async {
        let (list, mut ticks) = (
            patient.call("GET sessions?limit=1"),
            interval(Duration::from_secs(1)),
        );
        while list.once(nodes).await.is_none() {
            assert!(lost.elapsed() < TAKEOVER_LIMIT, "the takeover does not end");
            ticks.tick().await;
        }
        println!("lists work after {:.1?}", lost.elapsed());
        is_complete.set(true);
    };
    let readers = (nodes..3 * nodes).flat_map(|node| [reader(node, true), reader(node, false)]);
    let (longest, ()) = tokio::join!(join_all(readers), lister);
    fleet.client.assert_no_failure();
    let longest = longest.into_iter().max().expect("there are readers");
    kit::aim_at_most("slowest load after the first", longest, LOAD_LIMIT);
}

//! A region loses two of its three nodes for good, and continues from the third.

mod outage_survivors;

use std::process::Output;

use kit::{Cluster, LIMIT, until, until_within};
use serde_json::Value;

use crate::support::{create_numbered, read_numbered, start};

fn recover(cluster: &Cluster, arguments: &str) -> Output {
    let config = cluster.folder().join("node-0/pspd.toml");
    cluster.pspd(&format!(
        "recover --config={} {arguments}",
        config.display()
    ))
}

/// How many voters each group has, as the first node sees it.
async fn voters(cluster: &Cluster) -> Option<Vec<usize>> {
    let status = cluster.admin(0, "cluster").await?;
    let of_group = |group: &Value| {
        let replicas = group["replicas"].as_array()?.iter();
        Some(
            replicas
                .filter(|replica| replica["role"] == "voter")
                .count(),
        )
    };
    status["groups"].as_array()?.iter().map(of_group).collect()
}

async fn until_it_serves(cluster: &Cluster, node: usize, id: &str) {
    let serves = || cluster.serves(node, id);
    until_within("the node serves", LIMIT, serves).await;
}

#[tokio::test]
async fn one_node_of_three_keeps_its_sessions_and_the_region_becomes_whole_again() {
    let mut cluster = start().await;
    let mut ids = create_numbered(&cluster, 12).await;
    // A node has everything in its own log that it has served.
    for id in &ids {
        cluster.read(0, id).await;
    }
    cluster.dev_node("kill", 1);
    cluster.dev_node("kill", 2);
    let running = recover(&cluster, "--accept-loss");
    assert_eq!(running.status.code(), Some(3), "{running:?}");
    cluster.dev_node("stop", 0);
    let looked = recover(&cluster, "--output=json");
    let found: Value = serde_json::from_slice(&looked.stdout).unwrap();
    assert_eq!(found["changed"], false, "{found}");
    assert_eq!(found["givenUp"].as_array().unwrap().len(), 2, "{found}");
    let changed = recover(&cluster, "--accept-loss");
    assert!(changed.status.success(), "{changed:?}");
    cluster.dev_node("start", 0);
    until_it_serves(&cluster, 0, &ids[0]).await;
    read_numbered(&cluster, 0, &ids).await;
    ids.push(cluster.create(0, r#"{"name":"session 12"}"#).await);
    for node in [1, 2] {
        cluster.dev_node("wipe", node);
        cluster.dev_node("start", node);
    }
    until("every group has three voters", async || {
        let voters = voters(&cluster).await?;
        voters.iter().all(|count| *count == 3).then_some(())
    })
    .await;
    cluster.dev_node("kill", 0);
    until_it_serves(&cluster, 1, &ids[0]).await;
    read_numbered(&cluster, 1, &ids).await;
    cluster.stop().await;
}

//! A node is removed by mistake: the region stays available. The operator learns what would remain, and can keep the
//! node.

use kit::{Cluster, until};
use model::format::Format;
use serde_json::Value;

use crate::support::{dev, start};

/// Stores this many sessions through a node; each must succeed.
async fn create_sessions(cluster: &Cluster, node: usize, count: usize) {
    for number in 0..count {
        let body = format!(r#"{{"name":"{number}"}}"#);
        cluster.create(node, &body).await;
    }
}

/// Waits until `pspd cluster status` shows this.
async fn until_status(cluster: &Cluster, what: &str, is_so: impl Fn(&Value) -> bool) {
    until(what, async || {
        is_so(&cluster.try_json("cluster status -o json")).then_some(())
    })
    .await;
}

/// The phase of a node. `None` if it is gone.
fn phase(status: &Value, node: u64) -> Option<&str> {
    let nodes = status["nodes"].as_array()?;
    let node = nodes.iter().find(|it| it["id"] == node)?;
    node["phase"].as_str()
}

/// Waits until the node with this id has left the cluster.
async fn until_gone(cluster: &Cluster, id: u64) {
    let is_gone = |status: &Value| status["nodes"].is_array() && phase(status, id).is_none();
    until_status(cluster, "the node is gone", is_gone).await;
}

/// Removes a node by mistake, as an operator might, and creates sessions through the nodes that stay and run.
async fn remove_by_mistake(cluster: &Cluster, id: u64, stay: &[usize]) {
    cluster.run(&format!("node remove {id}"));
    until_gone(cluster, id).await;
    for node in stay {
        create_sessions(cluster, *node, 12).await;
    }
}

#[tokio::test]
async fn a_region_of_three_nodes_takes_writes_after_the_removal_of_one() {
    let mut cluster = start().await;
    remove_by_mistake(&cluster, 3, &[0, 1]).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_region_of_five_nodes_takes_writes_after_a_removal_also_beside_a_dead_node() {
    let mut cluster = dev().with_nodes(5).start().await;
    remove_by_mistake(&cluster, 5, &[0, 1, 2, 3]).await;
    // Another node takes its place. Now each group has three voters among five nodes.
    drop(cluster.pspd("dev node kill 4"));
    cluster.dev_node("wipe", 4);
    cluster.dev_node("start", 4);
    cluster.dev_node("kill", 2);
    remove_by_mistake(&cluster, 2, &[0, 3, 4]).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_region_with_a_dead_node_survives_the_mistaken_removal_of_another_one() {
    let mut cluster = start().await;
    // Only in this format can a removal be undone.
    let is_newest = |status: &Value| status["format"] == Format::NEWEST.0;
    until_status(&cluster, "the newest format is written", is_newest).await;
    cluster.dev_node("kill", 2);
    create_sessions(&cluster, 0, 12).await;

    let refused = cluster.pspd("node remove 2");
    let said = String::from_utf8(refused.stderr).unwrap();
    assert_eq!(refused.status.code(), Some(7), "{said}");
    assert!(said.contains("node 3 does not answer"), "{said}");

    cluster.run("node remove 2 --force");
    cluster.run("node keep 2");
    let stays = |status: &Value| phase(status, 2) == Some("active");
    until_status(&cluster, "node 2 stays", stays).await;
    cluster.run("node remove 2 --force");
    // The leaders look for a next step twice a second, and find none.
    create_sessions(&cluster, 0, 200).await;

    // Once the dead node is back, the other one can go.
    cluster.dev_node("start", 2);
    until_gone(&cluster, 2).await;
    create_sessions(&cluster, 0, 12).await;
    create_sessions(&cluster, 2, 12).await;
    cluster.stop().await;
}

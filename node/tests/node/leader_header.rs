//! `PSP-Leader` names the node at which a write needs no second hop, and only where going there helps.

use kit::{Cluster, until};
use reqwest::Method;
use serde_json::json;

use crate::support::{start, start_regions};

/// The header in the answer to a write through a node. The outer `None` is a failed write.
async fn leader_named(cluster: &Cluster, node: usize, session: &str) -> Option<Option<String>> {
    let request = cluster.request(Method::PUT, node, &format!("/{session}"));
    let answer = request.json(&json!({"name": "led"})).send().await.ok()?;
    let answer = answer.error_for_status().ok()?;
    let header = answer.headers().get("psp-leader");
    Some(header.map(|url| url.to_str().expect("a text").to_owned()))
}

/// Waits until one of these nodes sends no header, and all others name it. Returns that node.
async fn agreed_leader(cluster: &Cluster, nodes: &[usize], session: &str) -> usize {
    until("the nodes name one leader", async || {
        let mut named = Vec::new();
        for node in nodes {
            named.push((*node, leader_named(cluster, *node, session).await?));
        }
        let (leader, _) = named.iter().find(|(_, url)| url.is_none())?;
        let own = cluster.node(*leader);
        let mut others = named.iter().filter(|(node, _)| node != leader);
        others
            .all(|(_, url)| url.as_deref() == Some(&own.http))
            .then_some(*leader)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_nodes_name_the_leader_and_then_its_successor() {
    let cluster = start().await;
    let id = cluster.create(0, "{}").await;
    let first = agreed_leader(&cluster, &[0, 1, 2], &id).await;
    agreed_leader(&cluster, &[0, 1, 2], "@named").await;
    cluster.dev_node("kill", first);
    agreed_leader(&cluster, &[(first + 1) % 3, (first + 2) % 3], &id).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_in_another_region_is_not_named() {
    let cluster = start_regions("eu-us=10,us-ap=10,eu-ap=10").await;
    let id = cluster.create(0, "{}").await;
    for _ in 0..2 {
        assert_eq!(leader_named(&cluster, 1, &id).await, Some(None));
    }
}

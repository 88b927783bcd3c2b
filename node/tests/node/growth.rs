//! A region grows from three nodes to five and shrinks again, with the commands of an operator. No session is lost, and
//! backups and erasures work while no node has every shard.

use kit::{Cluster, until};
use model::status::{ClusterStatus, NodeStatus};
use serde_json::json;

use crate::support::{create_numbered, read_numbered, start, start_beside};

const SESSIONS: usize = 30;

fn status(cluster: &Cluster) -> ClusterStatus {
    serde_json::from_value(cluster.json("cluster status -o json")).expect("a status")
}

/// Whether nothing moves, and these many nodes differ by at most one in their replicas and leaderships of shards.
fn is_even(status: &ClusterStatus, nodes: usize) -> bool {
    let is_within_one = |count: &dyn Fn(&NodeStatus) -> usize| {
        let counts = || status.nodes.iter().map(count);
        counts().max() <= counts().min().map(|least| least + 1)
    };
    let shards = || status.placement.iter().filter(|group| group.is_shard());
    status.nodes.len() == nodes
        && status.placement.iter().all(|group| !group.is_moving())
        && shards().all(|shard| shard.leader.is_some())
        && is_within_one(&|node| shards().filter(|it| it.replicas.contains(&node.id)).count())
        && is_within_one(&|node| shards().filter(|it| it.leader == Some(node.id)).count())
}

pub(crate) async fn until_even(cluster: &Cluster, nodes: usize) -> ClusterStatus {
    until("replicas and leaderships are even", async || {
        Some(status(cluster)).filter(|status| is_even(status, nodes))
    })
    .await
}

/// The positions in `dev.json`.
fn positions(cluster: &Cluster) -> Vec<usize> {
    cluster.nodes().iter().map(|node| node.id).collect()
}

async fn read_everywhere(cluster: &Cluster, ids: &[String]) {
    for position in positions(cluster) {
        read_numbered(cluster, position, ids).await;
    }
}

async fn until_reasons(cluster: &Cluster, position: usize, reasons: &[&str]) {
    until("/readyz has these reasons", async || {
        let (code, found) = cluster.readiness(position).await?;
        (found["reasons"] == json!(reasons) && code.is_success() == reasons.is_empty())
            .then_some(())
    })
    .await;
}

/// Backs up through a node that lacks shards, and restores into another cluster.
async fn back_up_and_restore(cluster: &Cluster, ids: &[String]) {
    let folder = tempfile::tempdir().expect("a folder");
    let place = folder.path().to_str().expect("a path");
    let through = cluster.node(4).admin;
    let made = cluster.json(&format!(
        "backup create --to {place} --admin {through} -o json"
    ));
    assert_eq!(made["sessions"], ids.len(), "{made}");
    let mut other = start_beside(cluster).await;
    other.run(&format!("backup restore --from {place}"));
    read_everywhere(&other, ids).await;
    other.stop().await;
}

/// Drains the node with the id 4, restarts it and the whole cluster, and undrains it.
async fn drain_and_undrain(cluster: &mut Cluster, ids: &[String]) {
    let done = cluster.pspd("node drain 4 --wait --timeout 60s");
    let said = String::from_utf8_lossy(&done.stderr);
    assert!(
        done.status.success() && said.contains("node 4 is drained"),
        "{said}"
    );
    let drained = status(cluster).nodes.remove(3);
    assert_eq!((drained.phase.as_str(), drained.replicas), ("draining", 0));
    until_reasons(cluster, 3, &["draining"]).await;
    read_everywhere(cluster, ids).await;
    cluster.dev_node("stop", 3);
    cluster.dev_node("start", 3);
    cluster.stop().await;
    cluster.start_again().await;
    assert_eq!(positions(cluster), [0, 1, 2, 3, 4]);
    until_reasons(cluster, 3, &["draining"]).await;
    cluster.run("node undrain 4");
    until_reasons(cluster, 3, &[]).await;
}

#[tokio::test]
async fn three_nodes_become_five_and_three_again_and_keep_every_session() {
    let mut cluster = start().await;
    let mut ids = create_numbered(&cluster, SESSIONS).await;
    cluster.run("dev node add");
    cluster.run("dev node add");
    assert_eq!(positions(&cluster), [0, 1, 2, 3, 4]);
    // The replicas move meanwhile.
    let folder = tempfile::tempdir().expect("a folder");
    let place = folder.path().to_str().expect("a path");
    let made = cluster.json(&format!("backup create --to {place} -o json"));
    assert_eq!(made["sessions"], SESSIONS, "{made}");

    let even = until_even(&cluster, 5).await;
    assert!(even.nodes.iter().all(|it| it.replicas < 6), "{even:?}");
    read_everywhere(&cluster, &ids).await;
    back_up_and_restore(&cluster, &ids).await;
    let erased = ids.pop().expect("a session");
    cluster.run(&format!("session erase {erased} --wait --timeout 60s"));

    drain_and_undrain(&mut cluster, &ids).await;
    until_even(&cluster, 5).await;

    // The first command asks the node that it removes. The second one removes a first node, which is down.
    for (id, position, asked) in [("5", 4, 4), ("1", 0, 1)] {
        if asked != position {
            cluster.dev_node("stop", position);
        }
        let through = cluster.node(asked).admin;
        let line = format!("node remove {id} --wait --timeout 60s --admin {through}");
        assert_eq!(cluster.run(&line).trim(), id);
        let has_left = async || (!positions(&cluster).contains(&position)).then_some(());
        until("the node leaves dev.json", has_left).await;
    }
    until_even(&cluster, 3).await;
    read_everywhere(&cluster, &ids).await;
    cluster.stop().await;
    cluster.start_again().await;
    assert_eq!(positions(&cluster), [1, 2, 3]);
    read_everywhere(&cluster, &ids).await;
    cluster.stop().await;
}

//! A region grows from three nodes to five and shrinks again, with the commands of an operator. No session is lost, and
//! backups and erasures work while no node has every shard.

use model::status::{ClusterStatus, NodeStatus};
use serde_json::{Value, json};

use crate::support::{Cluster, until};

const SESSIONS: usize = 30;

/// Runs `pspd`, which must succeed. Returns its standard output and its standard error.
fn run(cluster: &Cluster, line: &[&str]) -> (String, String) {
    let done = cluster.pspd(line);
    assert!(done.status.success(), "{line:?}: {done:?}");
    let text = |bytes| String::from_utf8(bytes).expect("a text");
    (text(done.stdout), text(done.stderr))
}

fn json_of(cluster: &Cluster, line: &[&str]) -> Value {
    let (printed, _) = run(cluster, &[line, &["-o", "json"]].concat());
    serde_json::from_str(&printed).expect("it prints JSON")
}

fn status(cluster: &Cluster) -> ClusterStatus {
    serde_json::from_value(json_of(cluster, &["cluster", "status"])).expect("a status")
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

async fn until_even(cluster: &Cluster, nodes: usize) -> ClusterStatus {
    until("replicas and leaderships are even", async || {
        Some(status(cluster)).filter(|status| is_even(status, nodes))
    })
    .await
}

/// The positions in `dev.json`.
fn positions(cluster: &Cluster) -> Vec<usize> {
    let record = cluster.record();
    let nodes = record["nodes"].as_array().expect("a list").iter();
    let position = |node: &Value| serde_json::from_value(node["id"].clone()).expect("a number");
    nodes.map(position).collect()
}

fn admin(cluster: &Cluster, position: usize) -> String {
    let node = cluster.node(position);
    node["admin"].as_str().expect("a URL").to_owned()
}

async fn read_everywhere(cluster: &Cluster, ids: &[String]) {
    for position in positions(cluster) {
        for (number, id) in ids.iter().enumerate() {
            assert_eq!(cluster.read(position, id).await["name"], number.to_string());
        }
    }
}

async fn until_reasons(cluster: &Cluster, position: usize, reasons: &[&str]) {
    until("/readyz has these reasons", async || {
        let (code, found) = cluster.readiness(position).await?;
        (found == json!(reasons) && code.is_success() == reasons.is_empty()).then_some(())
    })
    .await;
}

/// Backs up through a node that lacks shards, and restores into another cluster.
async fn back_up_and_restore(cluster: &Cluster, ids: &[String]) {
    let folder = tempfile::tempdir().expect("a folder");
    let place = folder.path().to_str().expect("a path");
    let through = admin(cluster, 4);
    let line = ["backup", "create", "--to", place, "--admin", &through];
    let made = json_of(cluster, &line);
    assert_eq!(made["sessions"], ids.len(), "{made}");
    let mut other = Cluster::start_beside(cluster, "1").await;
    run(&other, &["backup", "restore", "--from", place]);
    read_everywhere(&other, ids).await;
    assert!(other.stop().await.success());
}

/// Drains the node with the id 4, restarts it and the whole cluster, and undrains it.
async fn drain_and_undrain(cluster: &mut Cluster, ids: &[String]) {
    let (_, said) = run(
        cluster,
        &["node", "drain", "4", "--wait", "--timeout", "60s"],
    );
    assert!(said.contains("node 4 is drained"), "{said}");
    let drained = status(cluster).nodes.remove(3);
    assert_eq!((drained.phase.as_str(), drained.replicas), ("draining", 0));
    until_reasons(cluster, 3, &["draining"]).await;
    read_everywhere(cluster, ids).await;
    cluster.dev_node("stop", 3);
    cluster.dev_node("start", 3);
    assert!(cluster.stop().await.success());
    cluster.boot().await;
    assert_eq!(positions(cluster), [0, 1, 2, 3, 4]);
    until_reasons(cluster, 3, &["draining"]).await;
    run(cluster, &["node", "undrain", "4"]);
    until_reasons(cluster, 3, &[]).await;
}

#[tokio::test]
async fn three_nodes_become_five_and_three_again_and_keep_every_session() {
    let mut cluster = Cluster::start().await;
    let mut ids = Vec::new();
    for number in 0..SESSIONS {
        let body = json!({"name": number.to_string()}).to_string();
        ids.push(cluster.create(number % 3, &body).await);
    }
    run(&cluster, &["dev", "node", "add"]);
    run(&cluster, &["dev", "node", "add"]);
    assert_eq!(positions(&cluster), [0, 1, 2, 3, 4]);
    // The replicas move meanwhile.
    let folder = tempfile::tempdir().expect("a folder");
    let place = folder.path().to_str().expect("a path");
    let made = json_of(&cluster, &["backup", "create", "--to", place]);
    assert_eq!(made["sessions"], SESSIONS, "{made}");

    let even = until_even(&cluster, 5).await;
    assert!(even.nodes.iter().all(|it| it.replicas < 6), "{even:?}");
    read_everywhere(&cluster, &ids).await;
    back_up_and_restore(&cluster, &ids).await;
    let erased = ids.pop().expect("a session");
    run(
        &cluster,
        &["session", "erase", &erased, "--wait", "--timeout", "60s"],
    );

    drain_and_undrain(&mut cluster, &ids).await;
    until_even(&cluster, 5).await;

    // The first command asks the node that it removes. The second one removes a first node, which is down.
    for (id, position, asked) in [("5", 4, 4), ("1", 0, 1)] {
        if asked != position {
            cluster.dev_node("stop", position);
        }
        let through = admin(&cluster, asked);
        let line = [
            "node",
            "remove",
            id,
            "--wait",
            "--timeout",
            "60s",
            "--admin",
            &through,
        ];
        assert_eq!(run(&cluster, &line).0.trim(), id);
        until("the node leaves dev.json", async || {
            (!positions(&cluster).contains(&position)).then_some(())
        })
        .await;
    }
    until_even(&cluster, 3).await;
    read_everywhere(&cluster, &ids).await;
    assert!(cluster.stop().await.success());
    cluster.boot().await;
    assert_eq!(positions(&cluster), [1, 2, 3]);
    read_everywhere(&cluster, &ids).await;
    assert!(cluster.stop().await.success());
}

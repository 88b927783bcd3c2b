//! A region of three nodes: what is written through one node can be read through the others, whichever one dies.

use environment::clock::SystemClock;
use kit::{Cluster, until};
use model::date::parse_date;
use model::time::Clock as _;
use serde_json::Value;

use crate::support::{assert_contains, create_numbered, read_numbered, start};

/// The position of the node that leads the most shards. If no node has joined later, ids are positions plus one.
fn busiest(status: &Value) -> Option<usize> {
    let nodes = status["nodes"].as_array()?;
    let most = nodes.iter().max_by_key(|node| node["leads"].as_u64())?;
    usize::try_from(most["id"].as_u64()? - 1).ok()
}

/// What `pspd cluster status -o json` prints.
fn status(cluster: &Cluster) -> Value {
    cluster.try_json("cluster status -o json")
}

fn leaders_known(status: &Value) -> bool {
    let groups = status["groups"].as_array();
    groups.is_some_and(|groups| {
        groups.len() == 8 && groups.iter().all(|group| !group["leader"].is_null())
    })
}

#[tokio::test]
async fn a_session_survives_the_death_of_its_leader() {
    let mut cluster = start().await;
    let ids = create_numbered(&cluster, 12).await;
    for node in 0..3 {
        read_numbered(&cluster, node, &ids).await;
    }

    let status = until("every group has a leader", async || {
        Some(status(&cluster)).filter(leaders_known)
    })
    .await;
    let victim = busiest(&status).unwrap();
    cluster.dev_node("kill", victim);
    for node in (0..3).filter(|node| *node != victim) {
        read_numbered(&cluster, node, &ids).await;
    }

    let old = cluster.node(victim).pid;
    cluster.dev_node("start", victim);
    assert_ne!(
        cluster.node(victim).pid,
        old,
        "dev.json names the new process"
    );
    read_numbered(&cluster, victim, &ids).await;
    cluster.stop().await;
}

#[tokio::test]
async fn the_whole_cluster_starts_again_with_what_it_had() {
    let mut cluster = start().await;
    let id = cluster.create(0, r#"{"name":"kept","tags":["a"]}"#).await;
    let before = cluster.read(1, &id).await;
    cluster.stop().await;
    cluster.start_again().await;
    assert_eq!(cluster.read(2, &id).await, before);
    cluster.stop().await;
}

#[tokio::test]
async fn a_node_whose_log_cannot_be_written_serves_on() {
    let mut cluster = start().await;
    let id = cluster.create(0, r#"{"name":"kept"}"#).await;
    cluster.dev_node("kill", 1);
    // As on a full disk.
    let log = cluster.folder().join("node-1").join("pspd.log");
    std::fs::remove_file(&log).unwrap();
    std::os::unix::fs::symlink("/dev/full", &log).unwrap();
    cluster.dev_node("start", 1);
    assert_eq!(cluster.read(1, &id).await["name"], "kept");
    cluster.stop().await;
}

#[tokio::test]
async fn the_client_commands_do_what_they_say() {
    let mut cluster = start().await;
    let file = cluster.folder().join("document.json");
    std::fs::write(&file, r#"{"name":"from a file","tags":["x"]}"#).unwrap();
    let put = cluster.run(&format!("session put {}", file.display()));
    let id = put.trim();
    let document = cluster.json(&format!("session get {id}"));
    assert_eq!(document["name"], "from a file");
    let listed = cluster.run("session ls --tag x");
    assert_contains(&listed, &[id, "from a file"]);

    cluster.run(&format!("session rm {id}"));
    let gone = cluster.pspd(&format!("session get {id}"));
    assert_eq!(gone.status.code(), Some(6), "{gone:?}");

    let table = cluster.run("cluster status");
    assert_contains(&table, &["LEADER", "r0-s5", "meta"]);
    cluster.stop().await;
}

#[tokio::test]
async fn a_wiped_node_comes_back_under_a_new_id() {
    let mut cluster = start().await;
    let id = cluster.create(0, r#"{"name":"rebuilt"}"#).await;
    for verb in ["kill", "wipe", "start"] {
        cluster.dev_node(verb, 1);
    }
    assert_eq!(cluster.read(1, &id).await["name"], "rebuilt");
    until(
        "the old id is gone and the new one has all replicas",
        async || {
            let status = status(&cluster);
            let ids = |list: &Value, key: &str| -> Vec<u64> {
                list.as_array()
                    .into_iter()
                    .flatten()
                    .filter_map(|item| item[key].as_u64())
                    .collect()
            };
            let whole = status["groups"].as_array()?.iter().all(|group| {
                let mut replicas = ids(&group["replicas"], "node");
                replicas.sort_unstable();
                replicas == [1, 3, 4]
            });
            (whole && ids(&status["nodes"], "id") == [1, 3, 4]).then_some(())
        },
    )
    .await;
    assert_eq!(cluster.nodes()[1].id, 1, "its position stays");
    cluster.stop().await;
}

#[tokio::test]
async fn a_new_region_dates_no_session_in_the_future() {
    let cluster = start().await;
    // So many that each shard gets one.
    for _ in 0..60 {
        let id = cluster.create(0, r#"{"name": "dated"}"#).await;
        let now = SystemClock.now();
        let session = cluster.read(0, &id).await;
        let updated = session["timestamps"]["updated"].as_str().unwrap();
        let ahead = parse_date(updated).unwrap().since(now);
        assert!(ahead.is_zero(), "{updated} is {ahead:?} ahead");
    }
}

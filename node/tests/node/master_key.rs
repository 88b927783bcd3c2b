//! The master key and a tenant's keys are rotated while sessions are used and nodes are killed. Every session stays
//! readable, and in the end the old keys open nothing on any disk.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kit::{Cluster, until};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use service::testing::KeyScanner;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::support::clients::{Clients, ok};
use crate::support::{assert_members, disks, start};

const SESSIONS: usize = 200;

/// Reads and writes sessions through all nodes until it is stopped. No session may ever be unreadable.
async fn use_sessions(
    clients: Clients,
    ids: Vec<String>,
    used: Arc<AtomicU64>,
    stop: CancellationToken,
) {
    for number in 0_usize.. {
        if stop.is_cancelled() {
            return;
        }
        let id = &ids[number % ids.len()];
        let path = format!("sessions/{id}");
        let (method, body) = match number % 3 {
            0 => (Method::PATCH, json!({"tags": [number.to_string()]})),
            _ => (Method::GET, Value::Null),
        };
        let request = clients.request(number / 7, clients.key("payg"), method, &path);
        let request = match body.is_null() {
            true => request,
            false => request.json(&body),
        };
        // A killed node does not answer. A node that answers has the session.
        if let Ok(answer) = request.timeout(Duration::from_secs(5)).send().await {
            let status = answer.status();
            let text = answer.text().await.unwrap_or_default();
            let away = [StatusCode::SERVICE_UNAVAILABLE, StatusCode::GATEWAY_TIMEOUT];
            assert!(
                status == StatusCode::OK || away.contains(&status),
                "{status} {text}"
            );
            used.fetch_add(u64::from(status == StatusCode::OK), Ordering::Relaxed);
        }
    }
}

/// Waits until each node has exactly these master keys from its file.
async fn until_all_know(cluster: &Cluster, keys: &[u32]) {
    for node in 0..3 {
        until(&format!("the node knows the keys {keys:?}"), async || {
            (cluster.admin(node, "master-key").await?["known"] == json!(keys)).then_some(())
        })
        .await;
    }
}

/// Adds a master key to the file of all nodes. Returns the path of the file.
pub(crate) async fn add_master_key(cluster: &Cluster) -> std::path::PathBuf {
    // There is no other key yet.
    cluster.run("key rotate-master -o json");
    let file = cluster.folder().join("secrets/master-key");
    cluster.run(&format!("key new-master {}", file.display()));
    until_all_know(cluster, &[1, 2]).await;
    file
}

/// The old master key must open nothing on any disk.
async fn the_old_key_opens_nothing(cluster: &mut Cluster, keys: &str) {
    cluster.stop().await;
    for (line, opens) in keys.lines().zip([false, true]) {
        let (number, digits) = line.split_once(' ').expect("a number and a key");
        let mut key = [0; 32];
        hex::decode_to_slice(digits, &mut key).expect("digits");
        let mut burglar = KeyScanner::new(&[(number.parse().expect("a number"), key)]);
        for node in 0..3 {
            let mut found = 0;
            disks::search(cluster, node, &mut |_, bytes| {
                found = burglar.collect_tenant_keys(bytes);
            });
            assert_eq!(found > 0, opens, "master key {number} on node {node}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_keys_are_rotated_under_load_while_nodes_are_killed() {
    let mut cluster = start().await;
    let clients = Clients::of(&cluster);
    let ids = clients.create_many(clients.key("payg"), SESSIONS).await;
    let file = add_master_key(&cluster).await;
    let stop = CancellationToken::new();
    let used = Arc::new(AtomicU64::new(0));
    let load = use_sessions(
        clients.clone(),
        ids.clone(),
        Arc::clone(&used),
        stop.clone(),
    );
    let mut loads = JoinSet::new();
    loads.spawn(load);
    let killing = |line: &str| {
        std::thread::scope(|scope| {
            let done = scope.spawn(|| cluster.json(line));
            for round in 0..4 {
                cluster.dev_node("kill", round % 3);
                cluster.dev_node("start", round % 3);
            }
            done.join().expect("it ends")
        })
    };
    let done = killing("key rotate-master -o json");
    assert_members(&done, &json!({"key": 2, "tenantKeys": 6}));
    let done = killing("key rotate-sealing payg");
    assert_eq!(done, json!({"shards": 6, "pending": 0}));
    stop.cancel();
    // This panics if a session was ever unreadable.
    loads.join_all().await;
    let used = used.load(Ordering::Relaxed);
    println!("{used} requests were answered meanwhile");
    assert!(used > 100, "{used}");
    // All sessions open without the old key, even after a restart.
    let keys = fs::read_to_string(&file).expect("the keys");
    let newest = keys.lines().last().expect("the new one");
    fs::write(&file, newest).expect("written");
    cluster.dev_node("stop", 1);
    cluster.dev_node("start", 1);
    until_all_know(&cluster, &[2]).await;
    for (number, id) in ids.iter().enumerate() {
        let path = format!("sessions/{id}");
        ok(clients.get(number, clients.key("payg"), &path).await);
    }
    the_old_key_opens_nothing(&mut cluster, &keys).await;
}

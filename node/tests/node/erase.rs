//! What was erased cannot be opened any more with any key that is left: not on the disk of a node that was away, and
//! not in a log.

use kit::{Cluster, until};
use model::id::SessionId;
use reqwest::StatusCode;
use serde_json::{Value, json};
use service::testing::KeyScanner;

use crate::support::clients::{Clients, ok};
use crate::support::{disks, start};

/// An attacker with the cluster's master keys, and with all tenants' keys on the disks of these nodes.
fn burglar(cluster: &Cluster, nodes: &[usize]) -> KeyScanner {
    let path = cluster.folder().join("secrets/master-key");
    let text = std::fs::read_to_string(path).expect("a file");
    let mut key = [0; 32];
    hex::decode_to_slice(text.trim(), &mut key).expect("one key");
    let mut burglar = KeyScanner::new(&[(1, key)]);
    for node in nodes {
        disks::search(cluster, *node, &mut |_, bytes| {
            burglar.collect_tenant_keys(bytes);
        });
    }
    burglar
}

/// The places where a key of this session is found that can be opened.
fn opened(cluster: &Cluster, nodes: &[usize], session: &str) -> Vec<String> {
    let (burglar, mut found) = (burglar(cluster, nodes), Vec::new());
    let id: SessionId = session.parse().expect("an id");
    for node in nodes {
        disks::search(cluster, *node, &mut |place, bytes| {
            if burglar.opens(id, bytes) {
                found.push(format!("node {node}: {place}"));
            }
        });
    }
    found
}

async fn receipt(clients: &Clients, key: &str, session: &str) -> Value {
    let path = format!("sessions/{session}/erase");
    clients.get(0, key, &path).await.1
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_erased_session_opens_nowhere_once_its_receipt_is_complete() {
    let mut cluster = start().await;
    let clients = Clients::of(&cluster);
    let key = clients.key("payg").to_owned();
    let ids = clients.create_many(&key, 40).await;
    let [erased, deleted, kept, ..] = &ids[..] else {
        panic!("forty")
    };
    let path = format!("sessions/{deleted}");
    let (status, _) = clients.delete(0, &key, &path).await;
    assert_eq!(status, StatusCode::OK);
    cluster.dev_node("stop", 2);
    // Before the erasure, all three can be opened. Otherwise the test would show nothing.
    for id in [erased, deleted, kept] {
        assert!(!opened(&cluster, &[2], id).is_empty());
    }
    for id in [erased, deleted] {
        let path = format!("sessions/{id}/erase");
        let said = ok(clients.post(1, &key, &path, Value::Null).await);
        assert_eq!(said["status"], "pending");
        let (status, _) = clients.read(0, &key, id).await;
        assert_eq!(status, StatusCode::NOT_FOUND);
    }
    until(
        "all nodes but the one that is away have purged it",
        async || {
            let missing = receipt(&clients, &key, erased).await["missing"].clone();
            (missing == json!({"regions": [], "nodes": [3]})).then_some(())
        },
    )
    .await;
    cluster.dev_node("start", 2);
    for id in [erased, deleted] {
        until("nothing of it is left", async || {
            let receipt = receipt(&clients, &key, id).await;
            (receipt["status"] == "complete").then_some(())
        })
        .await;
    }
    for id in &ids[2..] {
        ok(clients.read(2, &key, id).await);
    }
    cluster.stop().await;
    let all = [0, 1, 2];
    assert_eq!(opened(&cluster, &all, erased), [""; 0]);
    assert_eq!(opened(&cluster, &all, deleted), [""; 0]);
    assert!(!opened(&cluster, &all, kept).is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_erased_tenant_opens_nowhere_once_its_receipt_is_complete() {
    let mut cluster = start().await;
    let clients = Clients::of(&cluster);
    let (own, other) = (clients.key("payg"), clients.key("enterprise"));
    let ids = clients.create_many(own, 20).await;
    let kept = clients.create(0, other).await;
    cluster.dev_node("kill", 1);
    let said = cluster.json("tenant erase payg");
    assert_eq!(said["status"], "pending", "{said}");
    clients.until_refused(0, own).await;
    cluster.dev_node("start", 1);
    cluster.run("tenant erase payg --wait");
    ok(clients.read(1, other, &kept).await);
    cluster.stop().await;
    let all = [0, 1, 2];
    for id in ids.iter().take(3) {
        assert_eq!(opened(&cluster, &all, id), [""; 0]);
    }
    assert!(!opened(&cluster, &all, &kept).is_empty());
}

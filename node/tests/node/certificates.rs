//! The certificates between nodes are replaced while requests run, and no request fails. A certificate of another
//! authority is refused, and the old one stays.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use environment::clock::SystemClock;
use kit::{Cluster, until};
use model::time::Clock as _;
use reqwest::Method;
use serde_json::json;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::support::clients::{Clients, ok};
use crate::support::start;

/// Reads and writes through all nodes until it is stopped. Every request must succeed.
async fn use_sessions(
    clients: Clients,
    ids: Vec<String>,
    used: Arc<AtomicU64>,
    stop: CancellationToken,
) {
    let key = clients.key("payg").to_owned();
    for number in 0_usize.. {
        if stop.is_cancelled() {
            return;
        }
        let path = format!("sessions/{}", ids[number % ids.len()]);
        let (method, body) = match number % 4 {
            0 => (Method::PATCH, json!({"tags": [number.to_string()]})),
            _ => (Method::GET, serde_json::Value::Null),
        };
        ok(clients.ask(number, &key, method, &path, body).await);
        used.fetch_add(1, Ordering::Relaxed);
    }
}

/// Issues a new certificate for a node, and replaces the present one.
fn replace(cluster: &Cluster, node: usize, authority: &Path, days: &str) {
    let out = tempfile::tempdir().expect("a folder");
    let (id, ca, new) = (node + 1, authority.display(), out.path().display());
    cluster.run(&format!(
        "node issue --cluster dev --ca {ca} --id {id} --days {days} --out {new}"
    ));
    for name in ["node.key", "node.crt"] {
        let to = cluster
            .folder()
            .join(format!("node-{node}/identity/{name}"));
        std::fs::copy(out.path().join(name), to).expect("copied");
    }
}

/// Days until the certificate of a node expires.
async fn days_left(cluster: &Cluster, node: usize) -> Option<u64> {
    let series = r#"psp_certificate_expires_seconds{for="nodes"}"#;
    let end = cluster.metric(node, series).await?;
    let now = std::time::Duration::from_millis(SystemClock.now().0);
    let left = std::time::Duration::try_from_secs_f64(end).ok()? - now;
    Some(left.as_secs() / 86_400)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_are_replaced_while_requests_run_and_a_foreign_one_is_refused() {
    let cluster = start().await;
    let clients = Clients::of(&cluster);
    let ids = clients.create_many(clients.key("payg"), 41).await;
    let id = ids[0].clone();
    let (stop, used) = (CancellationToken::new(), Arc::new(AtomicU64::new(0)));
    let mut load = JoinSet::new();
    load.spawn(use_sessions(
        clients.clone(),
        ids,
        Arc::clone(&used),
        stop.clone(),
    ));
    let authority = cluster.folder().join("secrets");
    for node in 0..3 {
        assert!(days_left(&cluster, node).await > Some(31));
        replace(&cluster, node, &authority, "30");
        let is_new = async || (days_left(&cluster, node).await? < 31).then_some(());
        until("the node uses the new one", is_new).await;
    }
    let foreign = tempfile::tempdir().expect("a folder");
    let folder = foreign.path().join("ca");
    cluster.run(&format!(
        "node init-ca --cluster dev --out {}",
        folder.display()
    ));
    replace(&cluster, 0, &folder, "90");
    until("the foreign one is refused", async || {
        let text = cluster.log(0)?;
        text.contains("new certificate is refused").then_some(())
    })
    .await;
    stop.cancel();
    load.join_all().await;
    let used = used.load(Ordering::Relaxed);
    assert!(used > 100, "{used} requests");
    // The restarted nodes connect with the new certificates.
    for node in [1, 2] {
        cluster.dev_node("kill", node);
        cluster.dev_node("start", node);
        clients.until_read(node, clients.key("payg"), &id).await;
    }
}

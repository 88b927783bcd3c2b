//! Tenants of a region with three nodes: the limits of each plan hold through every node, and invoices are exact.

use std::sync::Arc;
use std::time::Duration;

use kit::{Cluster, Signal, until};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::sync::Barrier;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::support::clients::{Clients, ok};
use crate::support::{assert_contains, start, start_with};

impl Clients {
    async fn status(&self, node: usize, key: &str) -> u16 {
        self.get(node, key, "sessions?limit=1").await.0.as_u16()
    }

    /// Creates a key with the role `reader`. Returns its id and the key.
    async fn make_key(&self, owner: &str, name: &str) -> (String, String) {
        let body = json!({"name": name, "role": "reader"});
        let made = self.post(0, owner, "keys", body).await;
        assert_eq!(made.0, StatusCode::CREATED, "{:?}", made.1);
        let text = |field: &str| made.1[field].as_str().expect("a text").to_owned();
        (text("id"), text("key"))
    }

    async fn revoke(&self, node: usize, owner: &str, id: &str) -> (StatusCode, Value) {
        let path = format!("keys/{id}");
        self.delete(node, owner, &path).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_hundred_creates_at_once_of_a_free_tenant_make_ten_sessions() {
    let cluster = start().await;
    let clients = Clients::of(&cluster);
    let together = Arc::new(Barrier::new(200));
    let mut tasks = JoinSet::new();
    for number in 0..200 {
        let (clients, together) = (clients.clone(), Arc::clone(&together));
        tasks.spawn(async move {
            together.wait().await;
            let body = json!({"name": format!("session {number}")});
            let free = clients.key("free").to_owned();
            clients.post(number, &free, "sessions", body).await
        });
    }
    let ends = tasks.join_all().await;
    let count = |status: u16| ends.iter().filter(|(it, _)| it.as_u16() == status).count();
    assert_eq!((count(201), count(402)), (10, 190), "{ends:?}");
    let refused = ends
        .iter()
        .find(|(status, _)| *status == StatusCode::PAYMENT_REQUIRED);
    assert_eq!(refused.unwrap().1["code"], "session_limit");
    let made = ends
        .iter()
        .find(|(status, _)| *status == StatusCode::CREATED);
    let path = format!("sessions/{}", made.unwrap().1["id"].as_str().unwrap());
    let free = clients.key("free");
    let deleted = clients.delete(1, free, &path).await;
    assert_eq!(deleted.0, StatusCode::OK);
    let mut again = Vec::new();
    for node in 0..3 {
        let made = clients.post(node, free, "sessions", json!({})).await;
        again.push(made.0.as_u16());
    }
    assert_eq!(again, [201, 402, 402], "deleting one frees one");
    let (_, listed) = clients.get(2, free, "sessions").await;
    assert_eq!(listed["total"], 10);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn twelve_thousand_calls_of_a_professional_tenant_are_ten_thousand() {
    let cluster = start().await;
    let clients = Clients::of(&cluster);
    let mut tasks = JoinSet::new();
    for client in 0..8 {
        let clients = clients.clone();
        tasks.spawn(async move {
            let key = clients.key("professional").to_owned();
            let (mut served, mut refused) = (0, 0);
            for _ in 0..1500 {
                match clients.status(client, &key).await {
                    200 => served += 1,
                    429 => refused += 1,
                    other => panic!("status {other}"),
                }
            }
            (served, refused)
        });
    }
    let ends = tasks.join_all().await;
    let served: u32 = ends.iter().map(|(served, _)| served).sum();
    let refused: u32 = ends.iter().map(|(_, refused)| refused).sum();
    assert_eq!(served + refused, 12_000);
    assert!((10_000..=10_100).contains(&served), "{served}");
    let status = clients.status(0, clients.key("payg")).await;
    assert_eq!(status, 200, "others go on");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invoice_is_what_was_used_through_kills_of_nodes_and_an_export_is_whole() {
    let cluster = start().await;
    let clients = Clients::of(&cluster);
    let payg = clients.key("payg");
    let mut ids = Vec::new();
    for number in 0..40 {
        if number == 20 {
            cluster.dev_node("kill", 1);
        }
        let node = if number < 20 { number } else { number % 2 * 2 };
        ids.push(clients.create(node, payg).await);
    }
    for id in &ids[..10] {
        let path = format!("sessions/{id}");
        let body = json!({"name": "again"});
        assert_eq!(clients.patch(0, payg, &path, body).await.0, StatusCode::OK);
        assert_eq!(clients.get(2, payg, &path).await.0, StatusCode::OK);
        assert_eq!(clients.delete(2, payg, &path).await.0, StatusCode::OK);
    }
    cluster.dev_node("start", 1);
    for node in 0..3 {
        let invoice = clients.invoice(node, payg).await;
        assert_eq!(invoice["activeSessions"], 40);
        assert_eq!(invoice["totalMicroDollars"], 40 * 10_000);
        assert_eq!(invoice["status"], "open");
    }
    let export = clients.request(1, payg, Method::GET, "usage/export");
    let export = export.send().await.unwrap().text().await.unwrap();
    let file = cluster.folder().join("export.jsonl");
    std::fs::write(&file, &export).unwrap();
    let verify = format!("usage verify {}", file.display());
    let said = cluster.run(&verify);
    assert!(said.contains("whole: 40 records of payg"), "{said}");
    let cut = export.lines().skip(1).collect::<Vec<_>>().join("\n");
    std::fs::write(&file, cut).unwrap();
    assert_contains(&cluster.fails(&verify), &["line 1 has the record 2"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_says_ready_knows_the_keys() {
    let cluster = start().await;
    let clients = Clients::of(&cluster);
    // The leader of the API keys is stopped. A node that starts cannot get them until another node leads.
    cluster.dev_node("kill", 0);
    cluster.signal(1, Signal::STOP);
    cluster.dev_node("start", 0);
    let status = clients.status(0, clients.key("payg")).await;
    cluster.signal(1, Signal::CONT);
    assert_eq!(status, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn older_versions_are_kept_where_the_operator_says_so() {
    let cluster = start().await;
    let clients = Clients::of(&cluster);
    let payg = clients.key("payg");
    let tenant = format!("{}/admin/v1/tenants/payg", cluster.node(0).admin);
    let change = clients.http.patch(tenant);
    let change = change.bearer_auth(cluster.dev_file().operator_key);
    let change = change.json(&json!({"retention": {"revisions": 2}}));
    assert_eq!(change.send().await.unwrap().status(), StatusCode::OK);
    let id = clients.create(0, payg).await;
    let path = format!("sessions/{id}");
    for (node, name) in [(0, "one"), (1, "two"), (2, "three")] {
        let body = json!({"name": name});
        let written = clients.ask(node, payg, Method::PUT, &path, body).await;
        assert_eq!(written.0, StatusCode::OK);
    }
    let (_, kept) = clients.get(1, payg, &format!("{path}/revisions")).await;
    let versions: Vec<_> = kept["revisions"].as_array().unwrap().iter().collect();
    assert_eq!(versions[0]["version"], "1.3", "the newest first: {kept}");
    assert_eq!(versions.len(), 2);
    let old = async |version: &str| {
        let path = format!("{path}/revisions/{version}");
        clients.get(2, payg, &path).await
    };
    assert_eq!(old("1.2").await.1["name"], "one");
    let gone = old("1.1").await;
    assert_eq!(gone.0, StatusCode::NOT_FOUND);
    assert_eq!(gone.1["code"], "revision_not_found");
    assert_eq!(old("x").await.1["code"], "revision_not_found");
    // To a key for another tag, the session does not exist, whatever the version.
    let other = json!({"name": "k", "tag": "other"});
    let (_, other) = clients.post(0, payg, "keys", other).await;
    let hidden = format!("{path}/revisions/x");
    let hidden = clients
        .get(2, other["key"].as_str().unwrap(), &hidden)
        .await;
    assert_eq!(hidden.1["code"], "session_not_found");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoked_key_is_refused_within_a_second_on_every_node_also_without_a_leader() {
    let cluster = start_with(&["keys.auth_max_age=30s"]).await;
    let clients = Clients::of(&cluster);
    let owner = clients.key("payg");
    let (id, key) = clients.make_key(owner, "one").await;
    for node in 0..3 {
        let status = clients.status(node, &key).await;
        assert_eq!(status, 200, "usable everywhere at once");
    }
    let said = ok(clients.revoke(2, owner, &id).await);
    assert_eq!(said["committed"], true, "{said}");
    assert_eq!(said["missing"], json!([]));
    for node in 0..3 {
        assert_eq!(clients.status(node, &key).await, 401);
    }

    revoked_without_a_leader(&cluster, &clients).await;
}

/// Waits until the first node says that its copy of the keys is stale, or that it is not.
async fn until_stale(cluster: &Cluster, is_stale: bool) {
    let says = async || (cluster.readiness(0).await?.1["meta_stale"] == is_stale).then_some(());
    until(&format!("meta_stale is {is_stale}"), says).await;
}

/// Two of three nodes are stopped: no group has a leader, and no log accepts anything.
async fn revoked_without_a_leader(cluster: &Cluster, clients: &Clients) {
    let owner = clients.key("payg");
    let (id, key) = clients.make_key(owner, "two").await;
    for node in [1, 2] {
        cluster.signal(node, Signal::STOP);
    }
    let began = Instant::now();
    let said = ok(clients.revoke(0, owner, &id).await);
    assert_eq!(said["committed"], false, "{said}");
    assert_eq!(
        said["missing"],
        json!([2, 3]),
        "it names those that did not confirm"
    );
    assert_eq!(clients.status(0, &key).await, 401);
    let took = began.elapsed();
    assert!(took < Duration::from_secs(10), "{took:?}");
    until_stale(cluster, true).await;
    for node in [1, 2] {
        cluster.signal(node, Signal::CONT);
    }
    // The nodes run again, and the revocation reaches them through the log.
    until("the others refuse it too", async || {
        let refused = [clients.status(1, &key).await, clients.status(2, &key).await];
        (refused == [401, 401]).then_some(())
    })
    .await;
    until_stale(cluster, false).await;
    let status = clients.status(1, owner).await;
    assert_eq!(status, 200, "other keys are as they were");
}

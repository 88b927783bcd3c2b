//! A region dies while an agent refreshes a `geo-sync` login. The agent keeps its lock and stores the fresh token.
//!
//! `raft/service/src/regions/failover/tests/locks.rs` has the other cases, in virtual time.

use kit::until;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use crate::support::clients::{Clients, Reply, succeeded};
use crate::support::{AP, EU, FAR, US, start_regions};

const SITE: &str = "shop.test";

fn login(token: &str) -> Value {
    json!({"cookies": [{"name": "refresh", "value": token, "domain": SITE, "path": "/", "httpOnly": true}]})
}

/// Repeats a request for the login until it succeeds or is refused.
async fn until_decided(
    clients: &Clients,
    node: usize,
    method: Method,
    path: &str,
    lock: Option<&str>,
    body: Value,
) -> Reply {
    let path = format!("sessions/@shop{path}");
    until(&path, async || {
        let mut request = clients.request(node, clients.key("payg"), method.clone(), &path);
        if let Some(token) = lock {
            request = request.header("psp-lock", token);
        }
        if !body.is_null() {
            request = request.json(&body);
        }
        let response = request.send().await.expect("a response");
        let reply: Reply = (response.status(), response.json().await.unwrap_or_default());
        (!reply.0.is_server_error()).then_some(reply)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_and_its_refresh_survive_the_loss_of_their_region() {
    let cluster = start_regions(FAR).await;
    cluster.run("tenant set payg --copies geo-sync --when-silent stop --failover automatic");
    let clients = Clients::of(&cluster);
    let ask = async |node: usize, method: Method, path: &str, lock: Option<&str>, body: Value| {
        until_decided(&clients, node, method, path, lock, body).await
    };
    succeeded(ask(EU, Method::PUT, "", None, login("spent")).await);
    let before = succeeded(ask(US, Method::GET, "/sites", None, Value::Null).await);
    let base = before["version"].as_str().expect("a version");
    let generation = before["sites"][SITE]["generation"]
        .as_u64()
        .expect("a generation");
    // The lock's time is over before the takeover.
    let grant = succeeded(ask(US, Method::POST, "/lock", None, json!({"ttlSeconds": 10})).await);
    let lock = grant["token"].as_str();
    let begin = json!({"site": SITE, "generation": generation});
    succeeded(ask(US, Method::POST, "/refresh", lock, begin).await);

    cluster.dev_node("kill", EU);
    let (status, body) = ask(AP, Method::POST, "/lock", None, json!({})).await;
    assert_eq!(status, StatusCode::LOCKED, "a second agent got {body}");
    succeeded(ask(US, Method::PUT, "/lock", lock, json!({})).await);
    let during = succeeded(ask(AP, Method::GET, "/sites", None, Value::Null).await);
    assert_ne!(during["version"], base, "no takeover");
    assert_eq!(during["sites"][SITE]["refreshState"], "refreshing");
    let save = format!("?sites={SITE}");
    succeeded(ask(US, Method::PUT, &save, lock, login("fresh")).await);
    succeeded(ask(US, Method::DELETE, "/lock", lock, Value::Null).await);

    succeeded(ask(AP, Method::POST, "/lock", None, json!({})).await);
    let after = succeeded(ask(AP, Method::GET, "/sites", None, Value::Null).await);
    assert_eq!(after["sites"][SITE]["refreshState"], "idle");
    let stored = succeeded(ask(AP, Method::GET, "", None, Value::Null).await);
    assert!(stored.to_string().contains(r#""fresh""#), "{stored}");
}

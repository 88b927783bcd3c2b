//! Small changes of large sessions. Each change writes the whole document again.

use std::time::Duration;

use chaos_tests::run::{Load, create_sessions, start};
use chaos_tests::target::Target;
use kit::{Cluster, variable};
use reqwest::{Client, Method, Response, StatusCode};
use serde_json::{Value, json};

use super::large_body::{VALUE_BYTES, large_document, p99};
use crate::{dev, start_balanced};

/// Longer than the time limit of any request.
const TIMEOUT: Duration = Duration::from_secs(90);

/// A client with the API key of the cluster's own tenant.
struct User {
    http: Client,
    key: String,
}

impl User {
    fn of(cluster: &Cluster) -> Self {
        Self {
            http: Client::new(),
            key: cluster.api_key(),
        }
    }

    async fn send(&self, method: Method, url: String, body: String) -> Response {
        let request = self.http.request(method, url).timeout(TIMEOUT);
        let request = request.bearer_auth(&self.key).body(body);
        let request = request.header("content-type", "application/json");
        request.send().await.expect("an answer")
    }

    /// Creates a session, and returns its path.
    async fn create(&self, node: &str, document: String) -> String {
        let url = format!("{node}/api/v2/sessions");
        let made = self.send(Method::POST, url, document).await;
        assert_eq!(made.status(), StatusCode::CREATED);
        let made: Value = made.json().await.expect("JSON");
        format!("/api/v2/sessions/{}", made["id"].as_str().expect("an id"))
    }

    /// Changes the name of a session, and returns the document.
    async fn rename(&self, url: String, name: &str) -> Value {
        let body = json!({"name": name}).to_string();
        let changed = self.send(Method::PATCH, url, body).await;
        let status = changed.status();
        let changed: Value = changed.json().await.expect("JSON");
        assert_eq!(status, StatusCode::OK, "{}", changed["error"]);
        changed["session"].clone()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_large_session_is_renamed_through_every_node_while_small_ones_are_created() {
    let mut cluster = start(dev()).await;
    let user = User::of(&cluster);
    let nodes = cluster.nodes();
    // For a node that does not lead the shard, the answer is larger than the limit for small ones.
    let (value, document) = large_document(12 << 20);
    let session = user.create(&nodes[0].http, document).await;
    for (number, node) in nodes.iter().cycle().take(6).enumerate() {
        let name = format!("name {number}");
        let changed = user.rename(format!("{}{session}", node.http), &name).await;
        assert_eq!(changed["name"], name.as_str());
        assert!(changed["origins"][0]["localStorage"][0]["value"] == value.as_str());
        user.create(&node.http, "{}".to_owned()).await;
    }
    cluster.stop().await;
}

/// `REWRITES` sets the number of changes.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "takes minutes: `make measure` runs it"]
async fn the_largest_session_is_rewritten_while_others_write() {
    let rewrites = variable("REWRITES").unwrap_or(200);
    let mut cluster = start_balanced(dev()).await;
    let small = create_sessions(&cluster, 8, None).await;
    let nodes = Target::of(&cluster).gateways();
    let period = Duration::from_millis(20);
    let user = User::of(&cluster);

    let mut load = Load::start(&cluster, &small, &nodes, period).await;
    load.until_progress(200).await;
    let begun = load.history().now();
    load.until_progress(2000).await;
    let quiet = load.history().now();
    let session = user.create(&nodes[0], large_document(VALUE_BYTES).1).await;
    for number in 0..rewrites {
        let url = format!("{}{session}", nodes[number % nodes.len()]);
        let body = json!({"name": format!("name {number}")}).to_string();
        let request = user.http.patch(url).timeout(TIMEOUT).bearer_auth(&user.key);
        let request = request.header("content-type", "application/json");
        let request = request.header("prefer", "return=minimal").body(body);
        let changed = request.send().await.expect("an answer");
        assert_eq!(changed.status(), StatusCode::OK, "rewrite {number}");
    }
    let done = load.history().now();
    load.until_progress(200).await;
    load.finish().await;
    let operations = load.history().operations();
    let (without, with) = (
        p99(&operations, begun..quiet),
        p99(&operations, quiet..done),
    );
    let seconds = (done - quiet) / 1_000_000;
    let limit = (without * 5).max(Duration::from_millis(30));
    println!(
        "{rewrites} rewrites in {seconds} s; p99 of small writes: without {without:?}, with {with:?}, limit {limit:?}"
    );
    load.check(&cluster).await;
    cluster.stop().await;
    kit::aim_at_most("p99 of small writes beside changes of 50 MiB", with, limit);
}

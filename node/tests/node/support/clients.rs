//! Clients of a cluster. They send requests to its nodes with a tenant's key, and do not depend on its processes.

use kit::{Cluster, DevFile, until};
use reqwest::{Method, RequestBuilder, StatusCode};
use serde_json::{Value, json};

/// The status and the body of an answer.
pub(crate) type Reply = (StatusCode, Value);

/// The addresses and keys that a client needs.
#[derive(Clone)]
pub(crate) struct Clients {
    pub(crate) http: reqwest::Client,
    dev_file: DevFile,
}

impl Clients {
    pub(crate) fn of(cluster: &Cluster) -> Self {
        Self {
            http: cluster.http.clone(),
            dev_file: cluster.dev_file(),
        }
    }

    /// The key of the tenant with this plan.
    pub(crate) fn key(&self, plan: &str) -> &str {
        &self.dev_file.keys[plan]
    }

    /// A request for a path below `/api/v2/`. After the last node, the first one follows.
    pub(crate) fn request(
        &self,
        node: usize,
        key: &str,
        method: Method,
        path: &str,
    ) -> RequestBuilder {
        let nodes = &self.dev_file.nodes;
        let url = format!("{}/api/v2/{path}", nodes[node % nodes.len()].http);
        self.http.request(method, url).bearer_auth(key)
    }

    /// Sends a request, without a body if it is `null`.
    pub(crate) async fn ask(
        &self,
        node: usize,
        key: &str,
        method: Method,
        path: &str,
        body: Value,
    ) -> Reply {
        let mut request = self.request(node, key, method, path);
        if !body.is_null() {
            request = request.json(&body);
        }
        let answer = request.send().await.expect("answers");
        (answer.status(), answer.json().await.expect("is JSON"))
    }

    pub(crate) async fn get(&self, node: usize, key: &str, path: &str) -> Reply {
        self.ask(node, key, Method::GET, path, Value::Null).await
    }

    pub(crate) async fn post(&self, node: usize, key: &str, path: &str, body: Value) -> Reply {
        self.ask(node, key, Method::POST, path, body).await
    }

    pub(crate) async fn patch(&self, node: usize, key: &str, path: &str, body: Value) -> Reply {
        self.ask(node, key, Method::PATCH, path, body).await
    }

    pub(crate) async fn delete(&self, node: usize, key: &str, path: &str) -> Reply {
        self.ask(node, key, Method::DELETE, path, Value::Null).await
    }

    /// Reads a session.
    pub(crate) async fn read(&self, node: usize, key: &str, id: &str) -> Reply {
        self.get(node, key, &format!("sessions/{id}")).await
    }

    /// Gives a session of the tenant `payg` a number as its name.
    pub(crate) async fn write(&self, node: usize, id: &str, number: u64) -> Reply {
        let (path, body) = (
            format!("sessions/{id}"),
            json!({"name": number.to_string()}),
        );
        self.patch(node, self.key("payg"), &path, body).await
    }

    /// Repeats [`Self::write`] until it succeeds.
    pub(crate) async fn until_written(&self, node: usize, id: &str, number: u64) {
        let write = async || (self.write(node, id, number).await.0 == StatusCode::OK).then_some(());
        until(&format!("node {node} writes {id}"), write).await;
    }

    /// Repeats [`Self::read`] until it succeeds, and returns the session.
    pub(crate) async fn until_read(&self, node: usize, key: &str, id: &str) -> Value {
        let read =
            async || Some(self.read(node, key, id).await).filter(|it| it.0 == StatusCode::OK);
        until(&format!("node {node} serves {id}"), read).await.1
    }

    pub(crate) async fn is_refused(&self, node: usize, key: &str) -> bool {
        self.get(node, key, "sessions").await.0 == StatusCode::UNAUTHORIZED
    }

    pub(crate) async fn until_refused(&self, node: usize, key: &str) {
        let is_refused = async || self.is_refused(node, key).await.then_some(());
        until("the key is refused", is_refused).await;
    }

    /// Creates an empty session. Returns its id.
    pub(crate) async fn create(&self, node: usize, key: &str) -> String {
        let (status, made) = self.post(node, key, "sessions", json!({})).await;
        assert_eq!(status, StatusCode::CREATED, "{made}");
        made["id"].as_str().expect("an id").to_owned()
    }

    /// Creates empty sessions through one node after another. Returns their ids.
    pub(crate) async fn create_many(&self, key: &str, count: usize) -> Vec<String> {
        let mut ids = Vec::new();
        for node in 0..count {
            ids.push(self.create(node, key).await);
        }
        ids
    }

    /// The invoice of the first month in a tenant's usage.
    pub(crate) async fn invoice(&self, node: usize, key: &str) -> Value {
        let (_, usage) = self.get(node, key, "usage").await;
        let month = usage["months"][0]["month"].as_str().expect("a month");
        ok(self.get(node, key, &format!("invoices/{month}")).await)
    }
}

/// The body of an answer, which must have the status 200.
#[track_caller]
pub(crate) fn ok(reply: Reply) -> Value {
    let (status, body) = reply;
    assert_eq!(status, StatusCode::OK, "{body}");
    body
}

/// The body of a reply with any status of success.
#[track_caller]
pub(crate) fn succeeded(reply: Reply) -> Value {
    assert!(reply.0.is_success(), "{}: {}", reply.0, reply.1);
    reply.1
}

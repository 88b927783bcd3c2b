//! Single requests to the nodes of a cluster: to their admin listeners, and for sessions of its own tenant.

use reqwest::{Method, RequestBuilder, StatusCode};
use serde_json::Value;

use crate::Cluster;

impl Cluster {
    /// The status and the text of a page of a node's admin listener. `None` if the node does not answer.
    pub async fn admin_page(&self, position: usize, path: &str) -> Option<(StatusCode, String)> {
        let url = format!("{}/{path}", self.node(position).admin);
        let answer = self.http.get(url).send().await.ok()?;
        Some((answer.status(), answer.text().await.ok()?))
    }

    /// A node's successful answer to a path below `/admin/v1`.
    pub async fn admin(&self, position: usize, path: &str) -> Option<Value> {
        let path = format!("admin/v1/{path}");
        let (status, text) = self.admin_page(position, &path).await?;
        serde_json::from_str(status.is_success().then_some(&text)?).ok()
    }

    /// The status and the body of a node's `/readyz`.
    pub async fn readiness(&self, position: usize) -> Option<(StatusCode, Value)> {
        let (status, text) = self.admin_page(position, "readyz").await?;
        Some((status, serde_json::from_str(&text).ok()?))
    }

    /// The value of a node's metric, as in `name{label="value"}`.
    pub async fn metric(&self, position: usize, series: &str) -> Option<f64> {
        let (_, text) = self.admin_page(position, "metrics").await?;
        let mut samples = text.lines().filter_map(|line| line.rsplit_once(' '));
        samples.find(|(name, _)| *name == series)?.1.parse().ok()
    }

    /// A request for a path below `/api/v2/sessions`, such as `/ID`.
    pub fn request(&self, method: Method, position: usize, path: &str) -> RequestBuilder {
        let url = format!("{}/api/v2/sessions{path}", self.node(position).http);
        self.http.request(method, url).bearer_auth(self.api_key())
    }

    /// Creates a session through a node. Returns its id.
    pub async fn create(&self, position: usize, body: &str) -> String {
        let request = self.request(Method::POST, position, "");
        let request = request.header("content-type", "application/json");
        let created = json_of(request.body(body.to_owned()), StatusCode::CREATED).await;
        created["id"].as_str().expect("an id").to_owned()
    }

    /// Reads a session through a node, with one request.
    pub async fn read(&self, position: usize, id: &str) -> Value {
        let request = self.request(Method::GET, position, &format!("/{id}"));
        json_of(request, StatusCode::OK).await
    }

    /// Whether a node returns a session.
    pub async fn serves(&self, position: usize, id: &str) -> bool {
        let request = self.request(Method::GET, position, &format!("/{id}"));
        matches!(request.send().await, Ok(answer) if answer.status() == StatusCode::OK)
    }
}

async fn json_of(request: RequestBuilder, expected: StatusCode) -> Value {
    let answer = request.send().await.expect("the node answers");
    let status = answer.status();
    let text = answer.text().await.expect("a whole answer");
    assert_eq!(status, expected, "{text}");
    serde_json::from_str(&text).expect("it is JSON")
}

//! The console's routes, through the real gateway and service. `gateway/console/tests` has its pages in a browser.

mod invitations;
mod logins;
mod sign_in;

use reqwest::Client;
use serde_json::{Value, json};

use super::saves::Tenant;

/// A page of the console, with its secret and its cookie.
#[derive(Clone)]
struct Page {
    client: Client,
    base: String,
    secret: String,
    /// The last `Set-Cookie`.
    cookie: String,
    headers: Vec<(&'static str, String)>,
}

impl Page {
    fn at(base: String) -> Self {
        let secret = hex::encode(rand::random::<[u8; 16]>());
        Self {
            client: Client::new(),
            base,
            secret,
            cookie: String::new(),
            headers: Vec::new(),
        }
    }

    fn new(tenant: &Tenant) -> Self {
        Self::at(format!(
            "http://{}/api/v2",
            tenant.served.gateway.addresses().http
        ))
    }

    fn of_operator(tenant: &Tenant) -> Self {
        Self::at(format!(
            "http://{}/admin/v1",
            tenant.served.gateway.addresses().admin
        ))
    }

    async fn signed_in(tenant: &Tenant, key: &str) -> Self {
        let mut page = Self::new(tenant);
        page.send("POST /sign-in", json!({"key": key}), 204).await;
        page
    }

    fn with(&self, name: &'static str, value: &str) -> Self {
        let mut page = self.clone();
        page.headers.push((name, value.to_owned()));
        page
    }

    async fn open(&self, line: &str, body: Value) -> reqwest::Response {
        let (method, path) = line.split_once(' ').unwrap();
        let request = self
            .client
            .request(method.parse().unwrap(), format!("{}{path}", self.base));
        let cookies = format!(
            "other=caf\u{e9}; {}",
            self.cookie.split(';').next().unwrap()
        );
        let mut request = request.header("cookie", cookies.into_bytes());
        if !self.secret.is_empty() {
            request = request.header("psp-console", &self.secret);
        }
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        if !body.is_null() {
            request = request.json(&body);
        }
        request.send().await.unwrap()
    }

    /// Sends a request such as `POST /keys`, which must get this status.
    async fn send(&mut self, line: &str, body: Value, status: u16) -> Value {
        let answer = self.open(line, body).await;
        if let Some(cookie) = answer.headers().get("set-cookie") {
            cookie.to_str().unwrap().clone_into(&mut self.cookie);
        }
        let (got, text) = (answer.status(), answer.text().await.unwrap());
        assert_eq!(got, status, "{line}: {text}");
        serde_json::from_str(&text).unwrap_or_default()
    }

    async fn ask(&mut self, line: &str, status: u16) -> Value {
        self.send(line, Value::Null, status).await
    }
}

/// A tenant, and the page of its owner.
async fn owner() -> (Tenant, Page) {
    let tenant = Tenant::with_retention(json!({"revisions": 5})).await;
    let page = Page::signed_in(&tenant, &tenant.owner).await;
    (tenant, page)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

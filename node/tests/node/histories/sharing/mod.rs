//! The contract of `docs/reference/sharing-api.md`, through the real gateway and service.

mod allowance;
mod audit;
mod history_routes;
mod last_good;
mod locks;
mod sites;
mod turns;

use std::sync::Arc;

use reqwest::header::HeaderMap;
use reqwest::{Method, Response};
use serde_json::{Value, json};

use super::served::Served;

/// A client with a key, and with headers that all its requests have.
#[derive(Clone)]
struct Agent {
    served: Arc<Served>,
    key: String,
    headers: Vec<(&'static str, String)>,
}

#[derive(Debug)]
struct Reply {
    status: u16,
    headers: HeaderMap,
    body: Value,
}

impl Reply {
    fn header(&self, name: &str) -> &str {
        self.headers
            .get(name)
            .map_or("", |value| value.to_str().unwrap())
    }

    fn text(&self, member: &str) -> &str {
        self.body[member].as_str().unwrap_or("")
    }

    /// The state of `shop.test`.
    fn shop(&self) -> &Value {
        &self.body["sites"]["shop.test"]
    }

    #[track_caller]
    fn with_status(self, status: u16) -> Self {
        assert_eq!(self.status, status, "{self:?}");
        self
    }

    #[track_caller]
    fn assert_error(&self, status: u16, code: &str) {
        assert_eq!((self.status, self.text("code")), (status, code), "{self:?}");
    }
}

impl Agent {
    /// The owner of a tenant in a new cluster, and the id of its session `@shop`. That has version 1.1 and the tag `t`.
    async fn start() -> (Self, String) {
        let served = Arc::new(Served::start().await);
        let tenant = json!({"name": "acme", "plan": "payg"});
        served.operate(Method::POST, "tenants", &tenant).await;
        let change = json!({"retention": {"revisions": 5}});
        served.operate(Method::PATCH, "tenants/acme", &change).await;
        let keyless = Self {
            served,
            key: String::new(),
            headers: Vec::new(),
        };
        let owner = keyless.with_key("acme", json!({"role": "owner"})).await;
        let mut first = login("s1", "m1");
        first["tags"] = json!(["t"]);
        let made = owner.send("PUT @shop", first).await.with_status(201);
        (owner, made.text("id").to_owned())
    }

    async fn with_key(&self, tenant: &str, mut key: Value) -> Self {
        key["name"] = json!("k");
        let path = format!("tenants/{tenant}/keys");
        let made = self.served.operate(Method::POST, &path, &key).await;
        let key = made["key"].as_str().unwrap().to_owned();
        Self {
            key,
            ..self.clone()
        }
    }

    fn with_header(&self, name: &'static str, value: &str) -> Self {
        let mut agent = self.clone();
        agent.headers.push((name, value.to_owned()));
        agent
    }

    /// Takes a lock. The returned agent sends its token.
    async fn lock(&self, session: &str) -> Self {
        let taken = self.ask(&format!("POST {session}/lock")).await;
        self.with_header("psp-lock", taken.with_status(200).text("token"))
    }

    /// Sends a request such as `PUT @shop`, for a path under `/api/v2/sessions/`.
    async fn open(&self, line: &str, body: Value) -> Response {
        let (method, path) = line.split_once(' ').unwrap();
        let (method, path) = (method.parse().unwrap(), format!("sessions/{path}"));
        Box::pin(
            self.served
                .open(&self.key, method, &path, &self.headers, &body),
        )
        .await
    }

    async fn send(&self, line: &str, body: Value) -> Reply {
        let response = self.open(line, body).await;
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        let body = response.json().await.unwrap_or_default();
        Reply {
            status,
            headers,
            body,
        }
    }

    async fn ask(&self, line: &str) -> Reply {
        self.send(line, Value::Null).await
    }

    /// The sorted values of the cookies of `@shop`.
    async fn cookies(&self) -> Vec<String> {
        let read = self.ask("GET @shop").await.with_status(200);
        let cookies = read.body["cookies"].as_array().unwrap().iter();
        let mut values: Vec<_> = cookies
            .map(|cookie| cookie["value"].as_str().unwrap().to_owned())
            .collect();
        values.sort();
        values
    }
}

/// A document with logins at `shop.test` and `mail.test`.
fn login(shop: &str, mail: &str) -> Value {
    let cookie = |domain: &str, value: &str| json!({"name": "sid", "value": value, "domain": domain, "path": "/", "httpOnly": true});
    json!({"name": "login", "cookies": [cookie("www.shop.test", shop), cookie("mail.test", mail)]})
}

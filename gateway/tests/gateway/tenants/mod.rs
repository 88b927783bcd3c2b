//! Tenants: keys, limits, usage, audit logs, and isolation from each other.
//!
//! | file | what |
//! |---|---|
//! | `keys.rs` | roles, scopes and expiry of keys; the operator's key |
//! | `limited_keys.rs` | how keys with `prefix` or `noDelete` are made, rotated and audited |
//! | `limits.rs` | limits of sessions, calls and spending |
//! | `refusals.rs` | refusals say which limit, key, role or region is the cause, and what to do |
//! | `usage.rs` | exports and invoices |
//! | `oracle/` | a year of random use, against invoices computed from the manual |
//! | `audit.rs` | audit logs |
//! | `isolation.rs` | no route shows anything of another tenant |
//! | `routes.rs` | the permissions that each route needs, with every kind of key |
//! | `saves.rs` | saves of logins: unusable cookies, and turns for conversions |
//! | `streams.rs` | open streams end with their key, and count as reads |

mod audit;
mod isolation;
mod keys;
mod limited_keys;
mod limits;
mod oracle;
mod refusals;
mod routes;
mod saves;
mod streams;
mod usage;

use bytes::Bytes;
use http::{Method, Request, StatusCode};
use http_body_util::Full;
use model::id::{SessionId, TenantId};
use model::tenant::service::Tenancy as _;
use serde_json::{Value, json};

use crate::client::{Protocol, Reply, send, to_origin_form};
use crate::setup::{OPERATOR, Setup};

pub(super) const SESSIONS: &str = "/api/v2/sessions";

pub(super) fn build_request(
    url: String,
    method: Method,
    key: &str,
    body: &Value,
) -> Request<Full<Bytes>> {
    let mut request = Request::builder()
        .method(method)
        .uri(url)
        .header("authorization", format!("Bearer {key}"));
    let mut text = Bytes::new();
    if !body.is_null() {
        request = request.header("content-type", "application/json");
        text = body.to_string().into();
    }
    to_origin_form(request.body(Full::new(text)).expect("well formed"))
}

pub(super) async fn ask(
    setup: &Setup,
    key: &str,
    method: Method,
    path: &str,
    body: Value,
) -> Reply {
    let url = format!("http://{}{path}", setup.http());
    let request = build_request(url, method, key, &body);
    send(setup.http(), Protocol::Http1, request).await
}

pub(super) async fn get(setup: &Setup, key: &str, path: &str) -> Reply {
    ask(setup, key, Method::GET, path, Value::Null).await
}

pub(super) async fn post(setup: &Setup, key: &str, path: &str, body: Value) -> Reply {
    ask(setup, key, Method::POST, path, body).await
}

pub(super) async fn put(setup: &Setup, key: &str, path: &str, body: Value) -> Reply {
    ask(setup, key, Method::PUT, path, body).await
}

pub(super) async fn patch(setup: &Setup, key: &str, path: &str, body: Value) -> Reply {
    ask(setup, key, Method::PATCH, path, body).await
}

pub(super) async fn delete(setup: &Setup, key: &str, path: &str) -> Reply {
    ask(setup, key, Method::DELETE, path, Value::Null).await
}

pub(super) async fn operator(setup: &Setup, method: Method, path: &str, body: Value) -> Reply {
    let url = format!("http://{}/admin/v1/{path}", setup.admin());
    let request = build_request(url, method, OPERATOR, &body);
    send(setup.admin(), Protocol::Http1, request).await
}

/// Creates a tenant. Returns an owner's key.
pub(super) async fn create_tenant(setup: &Setup, name: &str, plan: &str) -> String {
    let body = json!({"name": name, "plan": plan});
    let made = operator(setup, Method::POST, "tenants", body).await;
    assert_eq!(made.status, StatusCode::CREATED, "{:?}", made.json());
    let path = format!("tenants/{name}/keys");
    let body = json!({"name": "first", "role": "owner"});
    let made = operator(setup, Method::POST, &path, body).await;
    assert_eq!(made.status, StatusCode::CREATED);
    made.json()["key"].as_str().expect("a key").to_owned()
}

/// Starts a gateway with the tenant `acme` on the plan `payg`. Returns an owner's key, too.
pub(super) async fn acme() -> (Setup, String) {
    let setup = Setup::new().await;
    let owner = create_tenant(&setup, "acme", "payg").await;
    (setup, owner)
}

pub(super) async fn id_of(setup: &Setup, name: &str) -> TenantId {
    let tenant = setup.tenancy.tenant_named(name).await;
    tenant.expect("reads").expect("is there").id
}

pub(super) async fn set_limits(setup: &Setup, name: &str, limits: Value) {
    let path = format!("tenants/{name}");
    let changed = operator(setup, Method::PATCH, &path, json!({ "limits": limits })).await;
    assert_eq!(changed.status, StatusCode::OK, "{:?}", changed.json());
}

pub(super) async fn create_key(setup: &Setup, owner: &str, body: Value) -> Value {
    let made = post(setup, owner, "/api/v2/keys", body).await;
    assert_eq!(made.status, StatusCode::CREATED, "{:?}", made.json());
    made.json()
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

pub(super) async fn create(setup: &Setup, key: &str, body: Value) -> SessionId {
    let made = post(setup, key, SESSIONS, body).await;
    assert_eq!(made.status, StatusCode::CREATED, "{:?}", made.json());
    text(&made.json()["id"]).parse().expect("an id")
}

//! What a hosted service stores: accounts, pending codes, notices, turns, checks and hosted browsers. Since format 16.

use std::path::Path;
use std::process::Command;

use kit::until;
use reqwest::Method;
use serde_json::{Value, json};

use super::contents::login;
use super::fill::Filled;
use super::nodes::Ask;
use super::sharing::{WEBHOOKS, text};
use crate::support::mails;

const NOTHING: Value = Value::Null;
/// The end of the URL of a webhook endpoint that says that it is gone.
pub(super) const GONE: &str = "/gone";

/// Sends a request as the console's page does before a sign-in.
async fn as_page(one: &Filled<'_>, route: &str, body: Value) -> Value {
    let url = one.nodes.0.node(0).http;
    let request = one.nodes.0.http.post(format!("{url}/api/v2/{route}"));
    let request = request
        .header("psp-console", "0123456789abcdef".repeat(2))
        .header("origin", url);
    let response = request.json(&body).send().await.expect("a response");
    let response = response.error_for_status().expect("a success");
    response.json().await.expect("JSON")
}

/// Signs a person up, and gives the new tenant a key. Returns the tenant's name.
async fn sign_up(one: &mut Filled<'_>, email: &str) -> String {
    let asked = as_page(one, "sign-in/email", json!({"email": email})).await;
    let code = mails::sign_in_code(&one.nodes.0, email).await;
    let verify = json!({"attempt": asked["attempt"], "code": code});
    let person = as_page(one, "sign-in/verify", verify).await;
    let account = json!({"proof": person["proof"], "title": "Signed up"});
    let tenant = text(&as_page(one, "sign-up", account).await, "name");
    one.make_owner_key(&tenant).await;
    tenant
}

/// An approved account with a member for billing, and notices by e-mail.
pub(super) async fn open_an_account(one: &mut Filled<'_>) {
    let tenant = sign_up(one, "owner@shop.example").await;
    one.store(&tenant, "of an account", json!({})).await;
    let approved = json!({"approved": true});
    one.operate(Method::PATCH, &format!("tenants/{tenant}"), approved)
        .await;
    let member = json!({"name": "books@shop.example", "role": "billing"});
    one.act(&tenant, Method::PUT, "/api/v2/members", member)
        .await;
    let notice = json!({"url": "mailto:owner@shop.example"});
    one.act(&tenant, Method::POST, WEBHOOKS, notice).await;
}

/// Registers an endpoint for Slack, which then disables itself.
pub(super) async fn disable_a_webhook(one: &Filled<'_>, url: &str) {
    let body = json!({"url": format!("{url}{GONE}"), "format": "slack"});
    let id = text(&one.act("acme", Method::POST, WEBHOOKS, body).await, "id");
    let path = format!("{WEBHOOKS}/{id}");
    one.act("acme", Method::POST, &format!("{path}/test"), NOTHING)
        .await;
    until("the endpoint is disabled", async || {
        let found = one.act("acme", Method::GET, WEBHOOKS, NOTHING).await;
        let mut endpoints = found["webhooks"].as_array()?.iter();
        let endpoint = endpoints.find(|endpoint| endpoint["id"] == *id)?;
        (!endpoint["disabled"].is_null() && endpoint["disabled"] != false).then_some(())
    })
    .await;
}

/// Gives the shared login a rotating cookie, a check and evidence of health. Saves another login during a turn.
pub(super) async fn take_a_turn(filled: &Filled<'_>, by: &str) {
    let page = "https://shop.example/orders";
    let check = json!({"url": page, "until": "text=Sign out"});
    let site =
        json!({"site": "shop.example", "rotating": ["sid"], "steady": ["device"], "check": check});
    filled.on(by, "shared", Method::PATCH, "/sites", site).await;
    let report = json!({"site": "mail.example", "status": "needs_login", "url": "https://mail.example/inbox",
        "agent": "agent 2", "cause": "password_form", "inferred": true});
    filled
        .on(by, "shared", Method::POST, "/health", report)
        .await;

    let key = &filled.known.keys[by];
    let lock = "/api/v2/sessions/@turns/lock";
    let session = "/api/v2/sessions/@turns";
    filled.act(by, Method::PUT, session, login(1)).await;
    let take = Ask::new(key, Method::POST, lock, json!({"holder": "agent 1"}));
    let turn = filled.nodes.ask(take.with("prefer", "turn")).await;
    let token = text(&turn.success(), "token");
    let release = format!("{lock}?failure=refused");
    for (method, path, body) in [
        (Method::PUT, session, login(2)),
        (Method::DELETE, release.as_str(), NOTHING),
    ] {
        let ask = Ask::new(key, method, path, body).with("psp-lock", &token);
        filled.nodes.ask(ask).await.success();
    }
}

/// Books minutes of a hosted browser and schedules a check, with the scripted worker of the clients' tests.
pub(super) fn use_a_browser(one: &Filled<'_>) {
    let script = "../gateway/clients/tests/hosted/use-a-browser.mjs";
    let output = Command::new("node")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join(script))
        .arg(one.nodes.0.node(0).http)
        .arg(one.nodes.0.folder().join("secrets/worker-key"))
        .arg("turns")
        .env("PSP_API_KEY", &one.known.keys["acme"])
        .output();
    let output = output.expect("Node.js is installed");
    assert!(output.status.success(), "{output:?}");
}

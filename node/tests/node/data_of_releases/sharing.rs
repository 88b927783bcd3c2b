//! What a team that shares logins stores: versions, sites, refreshes, locks, limited keys and webhooks. Since format 15.

use kit::until;
use reqwest::Method;
use serde_json::{Value, json};

use super::contents::login;
use super::fill::Filled;
use super::nodes::Ask;
use super::record::{OTHER_KEY, SHARED};

const NOTHING: Value = Value::Null;
pub(super) const WEBHOOKS: &str = "/api/v2/webhooks";
/// The end of the URL of a webhook endpoint that accepts nothing.
pub(super) const FAILING: &str = "/failing";

pub(super) fn text(answer: &Value, member: &str) -> String {
    answer[member].as_str().expect("a text").to_owned()
}

/// Saves a login by name, and reports that it works. So it has a good version.
pub(super) async fn log_in(filled: &mut Filled<'_>, by: &str) {
    let id = text(&filled.act(by, Method::PUT, SHARED, login(1)).await, "id");
    filled.known.sessions.insert("shared".to_owned(), id);
    report(filled, by, "shared", "shop.example", "ok").await;
}

/// Reports the health of a site.
pub(super) async fn report(filled: &Filled<'_>, by: &str, name: &str, site: &str, status: &str) {
    let body = json!({"site": site, "status": status});
    filled.on(by, name, Method::POST, "/health", body).await;
}

/// Locks a session for ten minutes. Returns the token.
pub(super) async fn lock(filled: &Filled<'_>, by: &str, name: &str) -> String {
    let body = json!({"ttlSeconds": 600, "holder": "agent 1"});
    text(
        &filled.on(by, name, Method::POST, "/lock", body).await,
        "token",
    )
}

/// Gives the login of [`log_in`] small changes, a write of equal content, a rollback, settings and refreshes.
pub(super) async fn share(filled: &Filled<'_>, by: &str) {
    for token in [2, 3, 3, 4] {
        filled.act(by, Method::PUT, SHARED, login(token)).await;
    }
    let to = json!({"to": "last-good"});
    filled.on(by, "shared", Method::POST, "/rollback", to).await;
    filled.act(by, Method::PUT, SHARED, login(5)).await;
    let site =
        json!({"site": "shop.example", "refresh": ["**/refresh"], "group": ["login.example"]});
    filled.on(by, "shared", Method::PATCH, "/sites", site).await;
    refresh(filled, by).await;
}

/// Stores the answer to the refresh of one site, and interrupts the refresh of another.
async fn refresh(filled: &Filled<'_>, by: &str) {
    let token = lock(filled, by, "shared").await;
    let found = filled
        .on(by, "shared", Method::GET, "/sites", NOTHING)
        .await;
    let begin =
        |site: &str| json!({"site": site, "generation": found["sites"][site]["generation"]});
    let answer = json!({"site": "shop.example", "answer": {
        "url": "https://shop.example/refresh", "status": 200, "body": "eyJ0b2tlbiI6Nn0=",
        "headers": [{"name": "content-type", "value": "application/json"}],
    }});
    for (method, route, body) in [
        (Method::POST, "refresh", begin("shop.example")),
        (Method::PUT, "refresh", answer),
        (Method::POST, "refresh", begin("mail.example")),
        (Method::DELETE, "lock", NOTHING),
    ] {
        let path = format!("{SHARED}/{route}");
        let ask = Ask::new(&filled.known.keys[by], method, &path, body);
        filled
            .nodes
            .ask(ask.with("psp-lock", &token))
            .await
            .success();
    }
}

/// Lets a key for a prefix and one for a tag save a session each, under a name that another session had before.
pub(super) async fn save_with_limited_keys(one: &mut Filled<'_>) {
    for key in [
        json!({"name": "prefix", "prefix": "ci-", "noDelete": true}),
        json!({"name": "tag", "tag": "ci"}),
    ] {
        let name = text(&key, "name");
        let made = one.act("acme", Method::POST, "/api/v2/keys", key).await;
        let by = format!("acme{OTHER_KEY}{name}");
        one.known.keys.insert(by.clone(), text(&made, "key"));
        let (path, body) = (
            format!("/api/v2/sessions/@ci-{name}"),
            json!({"tags": ["ci"]}),
        );
        one.act(&by, Method::PUT, &path, body.clone()).await;
        one.act("acme", Method::DELETE, &path, NOTHING).await;
        one.act(&by, Method::PUT, &path, body).await;
    }
    let invited = json!({"name": "invited", "role": "reader"});
    one.act("acme", Method::POST, "/api/v2/invitations", invited)
        .await;
}

/// Registers an endpoint that accepts its events, and one whose events keep waiting.
pub(super) async fn add_webhooks(one: &Filled<'_>, url: &str) {
    for (end, count) in [("", "delivered"), (FAILING, "pending")] {
        let body = json!({"url": format!("{url}{end}"), "events": ["login.needs_login"]});
        let id = text(&one.act("acme", Method::POST, WEBHOOKS, body).await, "id");
        let path = format!("{WEBHOOKS}/{id}/test");
        one.act("acme", Method::POST, &path, NOTHING).await;
        let path = format!("{WEBHOOKS}/{id}/deliveries");
        until("the endpoint has its test event", async || {
            let found = one.act("acme", Method::GET, &path, NOTHING).await;
            (found["counts"][count] != 0).then_some(())
        })
        .await;
    }
}

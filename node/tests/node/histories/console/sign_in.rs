//! The cookie, links that sign in, and the console's files.

use serde_json::json;

use super::{Page, owner, text};
use crate::histories::saves::HOUR;

#[tokio::test]
async fn the_cookie_ends_with_its_key_its_time_or_a_sign_out() {
    let (tenant, mut page) = owner().await;
    let key = page
        .send("POST /keys", json!({"name": "laptop"}), 201)
        .await;
    let mut member = Page::signed_in(&tenant, &format!(" {}\n", text(&key["key"]))).await;
    assert!(member.cookie.contains("; HttpOnly") && !member.cookie.contains(text(&key["key"])));
    assert_eq!(
        member.ask("GET /sign-in", 200).await["caller"]["role"],
        "member"
    );
    member.ask("GET /keys", 403).await;
    page.ask(&format!("DELETE /keys/{}", text(&key["id"])), 200)
        .await;
    member.ask("GET /search", 401).await;
    assert!(text(&member.ask("GET /sign-in", 200).await["reason"]).contains("revoked"));

    let mut leaving = page.clone();
    leaving.ask("DELETE /sign-in", 204).await;
    leaving.ask("GET /keys", 401).await;
    tenant.served.pass(11 * HOUR);
    page.ask("GET /keys", 200).await;
    tenant.served.pass(HOUR);
    page.ask("GET /keys", 401).await;
}

#[tokio::test]
async fn the_cookie_counts_only_with_its_page_and_from_our_origin() {
    let (tenant, page) = owner().await;
    for secret in [String::new(), "0".repeat(32)] {
        Page {
            secret,
            ..page.clone()
        }
        .ask("GET /keys", 401)
        .await;
    }
    for (name, value) in [
        ("sec-fetch-site", "same-site"),
        ("sec-fetch-site", "none"),
        ("origin", "http://127.0.0.1:1"),
        ("origin", "null"),
    ] {
        page.with(name, value).ask("GET /keys", 403).await;
        page.with(name, value)
            .send("POST /sign-in", json!({"key": tenant.owner}), 403)
            .await;
    }
    page.with("origin", page.base.trim_end_matches("/api/v2"))
        .ask("GET /keys", 200)
        .await;

    let mut secure = page
        .with("origin", "https://psp.example")
        .with("x-forwarded-host", "psp.example");
    secure
        .send("POST /sign-in", json!({"key": tenant.owner}), 204)
        .await;
    assert!(secure.cookie.starts_with("__Host-") && secure.cookie.ends_with("; Secure"));
    secure.ask("GET /keys", 200).await;
}

#[tokio::test]
async fn only_the_operator_signs_in_on_the_admin_listener_and_gets_no_backup() {
    let (tenant, mut page) = owner().await;
    let mut operator = Page::of_operator(&tenant);
    Page {
        base: operator.base.clone(),
        ..page.clone()
    }
    .ask("GET /tenants", 401)
    .await;
    operator.ask("POST /nodes/1/drain", 401).await;
    operator
        .send("POST /sign-in", json!({"key": tenant.owner}), 401)
        .await;
    page.send("POST /sign-in", json!({"key": "psp_operator"}), 401)
        .await;
    operator
        .send("POST /sign-in", json!({"key": "psp_operator"}), 204)
        .await;
    operator.ask("GET /tenants", 200).await;
    for line in [
        "GET /backup/meta",
        "POST /join-tokens",
        "POST /tenants/acme/erase",
    ] {
        operator.ask(line, 403).await;
    }
}

#[tokio::test]
async fn a_link_signs_in_once_and_ends() {
    let (tenant, mut page) = owner().await;
    let member = tenant.key(json!({"name": "agents"})).await;
    page.send("POST /sign-in/links", json!({"key": member}), 403)
        .await;
    let kinds = [
        (Page::new(&tenant), &*tenant.owner, "GET /keys"),
        (Page::new(&tenant), "psp_own", "GET /keys"),
        (Page::of_operator(&tenant), "psp_operator", "GET /tenants"),
    ];
    for (mut page, key, line) in kinds {
        let mut link = async || json!({"link": page.send("POST /sign-in/links", json!({"key": key}), 201).await["link"]});
        let (used, raced, late) = (link().await, link().await, link().await);
        let mut first = page.with("idempotency-key", "0123456789abcdef");
        for _repetition in 0..2 {
            first.send("POST /sign-in", used.clone(), 204).await;
        }
        first.ask(line, 200).await;
        let answers =
            futures::future::join_all((0..6).map(|_| page.open("POST /sign-in", raced.clone())))
                .await;
        assert_eq!(
            answers
                .iter()
                .filter(|answer| answer.status() == 204)
                .count(),
            1
        );
        tenant.served.pass(11 * HOUR);
        page.send("POST /sign-in", used, 401).await;
        tenant.served.pass(HOUR);
        page.send("POST /sign-in", late, 401).await;
    }
}

#[tokio::test]
async fn a_browser_gets_the_console_and_a_program_the_json() {
    let (tenant, _) = owner().await;
    let addresses = tenant.served.gateway.addresses();
    for (address, console) in [(addresses.http, "tenant"), (addresses.admin, "operator")] {
        let page = Page::at(format!("http://{address}")).with("upgrade-insecure-requests", "1");
        for line in ["GET /", "GET /console/logins/@Shop.js"] {
            let answer = page.open(line, json!(null)).await;
            assert!(answer.headers().contains_key("content-security-policy"));
            page.with("if-none-match", answer.headers()["etag"].to_str().unwrap())
                .ask(line, 304)
                .await;
            assert!(
                answer
                    .text()
                    .await
                    .unwrap()
                    .contains(&format!("data-console=\"{console}\""))
            );
        }
    }
    let mut java = Page::at(format!("http://{}", addresses.http))
        .with("accept", "text/html, image/gif, */*; q=.2");
    assert_eq!(java.ask("GET /", 200).await["name"], "PSP Edge");
    java.ask("GET /consoles", 404).await;
}

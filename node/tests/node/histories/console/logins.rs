//! What the console shows of logins, and what that costs.

use std::time::Duration;

use futures::future::join_all;
use gateway::routes::{ConsoleUse, ROUTES};
use reqwest::Method;
use serde_json::{Value, json};
use service::testing::{AP, EU};

use super::{Page, owner, text};
use crate::histories::regions::{Regions, Request};
use crate::histories::saves::{HOUR, login};

#[tokio::test]
async fn the_cookie_gets_a_value_only_with_a_record_in_the_audit_log() {
    let (tenant, mut page) = owner().await;
    let mut state = login("hush \"1\"");
    state["origins"] = json!([{"origin": "https://shop.test", "localStorage": [{"name": "sid", "value": "hush 2"}]}]);
    for route in ROUTES
        .iter()
        .filter(|route| route.path.contains("/sessions"))
    {
        let name = format!("@{}", route.operation.id);
        tenant.ask(&format!("PUT /{name}"), &state).await;
        let path = route
            .path
            .replace("{id}", &name)
            .replace("{version}", "1.1");
        let body = if route.method == Method::GET {
            Value::Null
        } else {
            json!({"to": "1.1"})
        };
        let answer = page
            .open(&format!("{} /../..{path}", route.method), body)
            .await;
        assert_eq!(
            answer.status() == 403,
            route.operation.console == ConsoleUse::Refused,
            "{path}"
        );
        assert!(!answer.text().await.unwrap().contains("hush"), "{path}");
    }
    let listed = page.ask("GET /sessions/@listEntries/entries", 200).await;
    for (place, value) in ["hush \"1\"", "hush 2"].into_iter().enumerate() {
        let mut entry = listed["entries"][place].clone();
        assert_eq!(
            page.send("POST /sessions/@listEntries/reveal", entry.clone(), 200)
                .await["value"],
            value
        );
        entry["name"] = json!("other");
        page.send("POST /sessions/@listEntries/reveal", entry, 404)
            .await;
    }
    let log = page.ask("GET /audit/records", 200).await.to_string();
    assert_eq!(log.matches("session.reveal").count(), 2);
    assert!(!log.contains("hush") && !log.contains("shop.test"));
    let first = page.ask("GET /audit/records?before=2", 200).await;
    assert_eq!(first["records"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn looking_bills_no_session_and_uses_no_call_of_the_plan() {
    let (tenant, mut page) = owner().await;
    let billed = async |page: &mut Page| {
        let usage = page.ask("GET /usage", 200).await;
        usage["months"].as_array().unwrap().last().unwrap()["activeSessions"].clone()
    };
    tenant.ask("PUT /@shop", &login("a")).await;
    assert_eq!(billed(&mut page).await, 1);
    tenant.served.pass(40 * 24 * HOUR);
    let limits = json!({"limits": {"callsPerDay": 2, "callsPerSecond": 100, "burst": 100}});
    tenant
        .served
        .operate(Method::PATCH, "tenants/acme", &limits)
        .await;
    let mut page = Page::signed_in(&tenant, &tenant.owner).await;
    for route in [
        "entries",
        "sites",
        "activity",
        "revisions",
        "revisions/1.1/changes",
        "conflicts",
    ] {
        page.ask(&format!("GET /sessions/@shop/{route}"), 200).await;
        assert_eq!(billed(&mut page).await, 0, "{route}");
    }
    page.send(
        "POST /sessions/@shop/reveal",
        json!({"kind": "cookie", "location": "", "name": ""}),
        404,
    )
    .await;
    assert_eq!(billed(&mut page).await, 0);
    let entry = page.ask("GET /sessions/@shop/entries", 200).await["entries"][0].take();
    page.send("POST /sessions/@shop/reveal", entry, 200).await;
    assert_eq!(billed(&mut page).await, 1);
    page.send("PUT /sessions/@shop", login("b"), 429).await;
    assert_eq!(page.ask("GET /search?prefix=SH", 200).await["count"], 1);
}

#[tokio::test]
async fn a_search_finds_the_logins_that_are_empty_or_have_lost_a_site() {
    let (tenant, _) = owner().await;
    let mut both = login("a");
    both["origins"] =
        json!([{"origin": "https://mail.test", "localStorage": [{"name": "token", "value": "b"}]}]);
    for name in ["wiped", "halved", "tidied", "good"] {
        tenant.ask(&format!("PUT /@{name}"), &both).await;
    }
    let report = tenant
        .ask(
            "POST /@halved/health",
            &json!({"site": "mail.test", "status": "ok"}),
        )
        .await;
    assert_eq!(report.status, 200, "{report:?}");
    for (line, body) in [
        ("POST ", json!({})),
        ("PUT /@new", json!({})),
        (
            "PUT /@wiped?replace=login",
            json!({"cookies": [], "origins": []}),
        ),
        ("PUT /@halved?replace=login", login("a")),
        ("PUT /@tidied?replace=login", login("a")),
    ] {
        tenant.ask(line, &body).await;
    }
    let found = async || -> Value {
        let page = tenant.get("/../search?unusable=true").await.json();
        let rows = page["sessions"].as_array().unwrap().iter();
        rows.map(|row| (text(&row["pspName"]), row["unusable"].clone()))
            .collect()
    };
    assert_eq!(
        found().await,
        json!({"new": "empty", "wiped": "empty", "halved": "site_removed"})
    );
    tenant.ask("PUT /@new", &both).await;
    tenant.served.pass(8 * 24 * HOUR);
    assert_eq!(found().await, json!({"wiped": "empty"}));
}

#[tokio::test]
async fn a_search_follows_a_new_name_and_keeps_its_cursor_and_its_scope() {
    let (tenant, mut page) = owner().await;
    let id = tenant.ask("POST ", &json!({"name": "Label"})).await.json()["id"].take();
    assert_eq!(page.ask("GET /search?prefix=Label", 200).await["count"], 1);
    page.send(
        &format!("PUT /sessions/{}/name", text(&id)),
        json!({"name": "ci.one"}),
        200,
    )
    .await;
    tenant.ask("PUT /@CI.two", &login("a")).await;
    let first = page.ask("GET /search?prefix=ci.&limit=1", 200).await;
    let cursor = text(&first["nextCursor"]);
    let second = page
        .ask(&format!("GET /search?prefix=ci.&cursor={cursor}"), 200)
        .await;
    assert_eq!(second["count"], 1);
    assert_ne!(first["sessions"], second["sessions"]);
    page.ask(&format!("GET /search?prefix=c&cursor={cursor}"), 400)
        .await;

    let mut scoped = Page::signed_in(
        &tenant,
        &tenant.key(json!({"name": "ci", "prefix": "ci.*"})).await,
    )
    .await;
    for line in ["GET /search", "GET /search?prefix=C"] {
        let found = scoped.ask(line, 200).await;
        assert_eq!(
            (&found["count"], &found["sessions"][0]["id"]),
            (&json!(1), &id)
        );
    }
}

/// Reads a stream until it has this text.
async fn until(stream: &mut reqwest::Response, wanted: &str) -> String {
    let mut read = String::new();
    while !read.contains(wanted) {
        let chunk = tokio::time::timeout(Duration::from_secs(20), stream.chunk()).await;
        read.push_str(str::from_utf8(&chunk.expect(wanted).unwrap().expect(wanted)).unwrap());
    }
    read
}

#[tokio::test]
async fn the_stream_has_reports_and_deletions_within_the_scope_and_ends_with_the_key() {
    let (tenant, mut page) = owner().await;
    let id = tenant.ask("PUT /@shop", &login("hush")).await.json()["id"].take();
    let key = page
        .send("POST /keys", json!({"name": "ci", "prefix": "ci.*"}), 201)
        .await;
    let mut scoped = Page::signed_in(&tenant, text(&key["key"]))
        .await
        .open("GET /events", Value::Null)
        .await;
    let mut all = page.open("GET /events", Value::Null).await;
    for stream in [&mut all, &mut scoped] {
        until(stream, "\"resync\":true").await;
    }
    tenant
        .ask(
            "POST /@shop/health",
            &json!({"site": "shop.test", "status": "needs_login"}),
        )
        .await;
    assert!(!until(&mut all, "needs_login").await.contains("hush"));
    tenant.ask("DELETE /@shop", &Value::Null).await;
    tenant.ask("PUT /@ci.shop", &login("a")).await;
    until(&mut all, &format!("\"removed\":[{id}]")).await;
    assert!(!until(&mut scoped, "ci.shop").await.contains(text(&id)));
    page.ask(&format!("DELETE /keys/{}", text(&key["id"])), 200)
        .await;
    until(&mut scoped, "event: ended").await;
}

#[tokio::test]
async fn streams_are_limited_and_a_key_keeps_its_own_limit() {
    let (tenant, mut page) = owner().await;
    let streams = join_all((0..64).map(|_| page.open("GET /events", Value::Null))).await;
    assert!(streams.iter().all(|stream| stream.status() == 200));
    page.ask("GET /events", 429).await;
    let slow = Page::signed_in(
        &tenant,
        &tenant
            .key(json!({"name": "slow", "callsPerSecond": 1}))
            .await,
    )
    .await;
    let answers = join_all((0..20).map(|_| slow.open("GET /search", Value::Null))).await;
    assert!(answers.iter().any(|answer| answer.status() == 429));
}

#[tokio::test(start_paused = true)]
async fn only_a_partial_search_leaves_out_a_region_that_is_away() {
    let regions = Regions::start().await;
    for region in [EU, AP] {
        assert_eq!(
            regions
                .send(region, &Request::new("POST ").body(json!({"name": "shop"})))
                .await
                .status,
            201
        );
    }
    regions.cluster.kill(AP);
    for filter in ["", "prefix=shop"] {
        let search = async |partial: bool| {
            regions
                .send(
                    EU,
                    &Request::new(&format!("GET /../search?partial={partial}&{filter}")),
                )
                .await
        };
        assert_eq!(search(true).await.json()["count"], 1);
        assert_eq!(search(false).await.status, 503);
    }
}

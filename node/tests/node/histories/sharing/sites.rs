//! Saves by site, refreshes and health over HTTP.

use std::time::Duration;

use reqwest::Response;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{Agent, Reply, login};

async fn generation(agent: &Agent) -> u64 {
    let sites = agent.ask("GET @shop/sites").await.with_status(200);
    sites.shop()["generation"].as_u64().unwrap()
}

async fn begin_refresh(holder: &Agent, generation: u64) -> Reply {
    let note = json!({"site": "https://api.shop.test/refresh", "generation": generation});
    holder.send("POST @shop/refresh", note).await
}

#[tokio::test]
async fn a_save_replaces_only_its_sites_and_names_those_that_stay() {
    let (owner, _) = Agent::start().await;
    let saved = owner
        .send("PUT @shop?sites=WWW.shop.test", login("s2", "x"))
        .await;
    assert_eq!(saved.body["kept"], json!([]));
    assert_eq!(owner.cookies().await, ["m1", "s2"]);

    let minimal = owner.with_header("prefer", "return=minimal");
    let merged = minimal.send("PUT @shop?base=1.1", login("x", "m2")).await;
    assert_eq!(merged.body["kept"], json!(["shop.test"]));
    assert_eq!(merged.header("psp-kept"), "shop.test");
    let exposed = merged.header("access-control-expose-headers");
    assert!(exposed.contains("PSP-Kept") && exposed.contains("PSP-Sharing"));
    assert_eq!(owner.cookies().await, ["m2", "s2"]);

    for line in ["PUT @shop?base=1.99", "PUT @free?base=1.1"] {
        let refused = owner.send(line, login("x", "x")).await;
        refused.assert_error(409, "base_too_old");
    }
}

#[tokio::test]
async fn a_second_first_login_is_kept_also_in_the_answer_to_its_repetition() {
    let (owner, _) = Agent::start().await;
    let late = owner.with_header("idempotency-key", "late");
    for _ in 0..2 {
        let saved = late.send("PUT @shop?base=0.0", login("x", "y")).await;
        assert_eq!(
            saved.with_status(200).header("psp-kept"),
            "mail.test,shop.test"
        );
    }
    assert_eq!(owner.cookies().await, ["m1", "s1"]);
}

#[tokio::test]
async fn the_holder_wins_a_conflict_unless_it_asks_to_keep() {
    let (owner, _) = Agent::start().await;
    owner.send("PUT @shop?base=1.1", login("s2", "m1")).await;
    let holder = owner.lock("@shop").await;
    for (query, shop) in [("&conflict=keep", "s2"), ("", "s3")] {
        let line = format!("PUT @shop?base=1.1{query}");
        holder.send(&line, login("s3", "m1")).await.with_status(200);
        assert_eq!(owner.cookies().await, ["m1", shop]);
    }
}

#[tokio::test]
async fn the_tag_of_an_earlier_session_of_the_name_changes_nothing() {
    let (owner, _) = Agent::start().await;
    let read = owner.ask("GET @shop?format=playwright").await;
    let save = format!("PUT @shop?base={}", read.header("etag"));
    owner.send(&save, login("s2", "m1")).await.with_status(200);
    owner.ask("DELETE @shop").await.with_status(200);
    let next = owner.send("PUT @shop", login("s3", "m3")).await;
    for line in [save.replace("@shop", next.text("id")), save] {
        let refused = owner.send(&line, login("x", "x")).await;
        refused.assert_error(409, "base_too_old");
    }
    let report =
        json!({"site": "shop.test", "status": "needs_login", "version": read.header("etag")});
    let reported = owner.send("POST @shop/health", report).await;
    assert_eq!(reported.body["ignored"], true);
    assert_eq!(reported.shop()["health"], "unknown");
}

#[tokio::test]
async fn patterns_and_groups_are_added_and_cleared() {
    let (owner, _) = Agent::start().await;
    let line = "PUT @shop?refresh=**/a&group=shop.test,id.mail.test";
    owner.send(line, login("s1", "m1")).await.with_status(200);
    let more = json!({"site": "www.shop.test", "refresh": ["**/b"]});
    let sites = owner.send("PATCH @shop/sites", more).await;
    assert_eq!(sites.shop()["refresh"], json!(["**/a", "**/b"]));
    assert_eq!(sites.shop()["group"], json!(["mail.test", "shop.test"]));
    let half = "PUT @shop?sites=shop.test";
    owner.send(half, login("s2", "m1")).await.with_status(400);
    let none = json!({"site": "shop.test", "refresh": [], "group": []});
    let sites = owner.send("PATCH @shop/sites", none).await;
    assert_eq!(sites.shop()["refresh"], json!([]));
    owner.send(half, login("s2", "m1")).await.with_status(200);
}

#[tokio::test]
async fn one_agent_refreshes_and_the_others_read_its_answer() {
    let (owner, id) = Agent::start().await;
    let (holder, first) = (owner.lock("@shop").await, generation(&owner).await);
    let begun = begin_refresh(&holder, first).await.with_status(200);
    assert_eq!((begun.text("id"), begun.text("site")), (&*id, "shop.test"));
    assert_eq!(begun.shop()["refreshState"], "refreshing");
    let second = begin_refresh(&holder, first).await;
    second.assert_error(409, "refresh_in_progress");

    let mut answer = json!({"url": "https://api.shop.test/refresh", "body": "AP8=",
        "headers": [{"name": "set-cookie", "value": "sid=s2"}, {"name": "set-cookie", "value": "a=b"}]});
    for (of_site, status) in [(500, 400), (200, 200)] {
        answer["status"] = json!(of_site);
        let body = json!({"site": "shop.test", "answer": answer});
        holder
            .send("PUT @shop/refresh", body)
            .await
            .with_status(status);
    }
    let outdated = begin_refresh(&holder, first).await;
    outdated.assert_error(409, "outdated_generation");
    assert_eq!(outdated.body["generation"], first + 1);

    answer["generation"] = json!(first + 1);
    for (after, answers) in [(first, json!([answer])), (first + 1, json!([]))] {
        let read = owner
            .ask(&format!("GET {id}/refresh?site=shop.test&after={after}"))
            .await;
        assert_eq!(read.body["answers"], answers);
        assert_eq!(read.text("version"), "1.1");
        assert_eq!(read.header("cache-control"), "no-store");
        assert_eq!(read.header("psp-sharing"), "1");
    }
    let save = format!("PUT @shop?base=1.1&generations=shop.test:{}", first + 1);
    holder.send(&save, login("s2", "m1")).await.with_status(200);
    for (query, saved) in [("", first + 1), ("?version=1.1", first)] {
        let sites = owner.ask(&format!("GET @shop/sites{query}")).await;
        assert_eq!(sites.shop()["savedGeneration"], saved);
    }
}

#[tokio::test]
async fn a_refresh_without_an_end_needs_a_new_login() {
    let (owner, _) = Agent::start().await;
    let (holder, first) = (owner.lock("@shop").await, generation(&owner).await);
    begin_refresh(&holder, first).await.with_status(200);
    let cancelled = holder.ask("DELETE @shop/refresh?site=shop.test").await;
    assert_eq!(cancelled.shop()["refreshState"], "idle");
    begin_refresh(&holder, first).await.with_status(200);
    holder.ask("DELETE @shop/lock").await.with_status(204);

    let next = owner.lock("@shop").await;
    let refused = begin_refresh(&next, first).await;
    refused.assert_error(409, "refresh_interrupted");
    let sites = owner.ask("GET @shop/sites").await;
    assert_eq!(sites.shop()["health"], "needs_login");
    assert_eq!(sites.shop()["reason"], "interrupted");
    next.send("PUT @shop", login("s2", "m1"))
        .await
        .with_status(200);
    begin_refresh(&next, first + 1).await.with_status(200);
}

/// Reads a stream until it has a whole event with the text `wanted`. Returns what was read.
pub(super) async fn read_until(stream: &mut Response, wanted: &str) -> String {
    let mut text = String::new();
    while !(text.contains(wanted) && text.ends_with("\n\n")) {
        let chunk = timeout(Duration::from_secs(10), stream.chunk()).await;
        let Ok(Ok(Some(chunk))) = chunk else {
            panic!("the stream lacks {wanted}: {text}");
        };
        text.push_str(&String::from_utf8_lossy(&chunk));
    }
    text
}

#[tokio::test]
async fn a_report_needs_no_lock_and_reaches_the_watches_that_ask() {
    let (owner, _) = Agent::start().await;
    let holder = owner.lock("@shop").await;
    let mut plain = owner.open("GET @shop/events", Value::Null).await;
    let mut asking = owner
        .open("GET @shop/events?health=true", Value::Null)
        .await;
    read_until(&mut asking, r#""shop.test":"unknown""#).await;

    let report = json!({"site": "shop.test", "status": "needs_login", "version": "1.1"});
    let reported = owner.send("POST @shop/health", report.clone()).await;
    assert_eq!(reported.text("version"), "1.1");
    assert_eq!(reported.shop()["reason"], "reported");
    let event = read_until(&mut asking, r#""shop.test":"needs_login""#).await;
    assert!(event.starts_with("event: health\ndata: "), "{event}");

    holder
        .send("PUT @shop", login("s2", "m1"))
        .await
        .with_status(200);
    read_until(&mut asking, r#""shop.test":"unknown""#).await;
    let events = read_until(&mut plain, "session.updated").await;
    assert!(!events.contains("health"), "{events}");
    let late = owner.send("POST @shop/health", report).await;
    assert_eq!(late.body["ignored"], true);
}

#[tokio::test]
async fn the_next_holder_may_try_an_interrupted_refresh_once_more() {
    let (owner, _) = Agent::start().await;
    let holder = owner.lock("@shop").await;
    begin_refresh(&holder, 1).await.with_status(200);
    holder.ask("DELETE @shop/lock").await.with_status(204);
    let end = "DELETE @shop/refresh?site=shop.test&interrupted=true";
    holder.ask(end).await.assert_error(409, "lock_lost");
    let next = owner.lock("@shop").await;
    assert_eq!(next.ask(end).await.shop()["health"], "unknown");
    begin_refresh(&next, 1).await.with_status(200);
}

#[tokio::test]
async fn a_site_shows_its_rotating_and_steady_cookies_only_if_it_has_some() {
    let (owner, _) = Agent::start().await;
    let settings = json!({"site": "shop.test", "rotating": ["sid"], "steady": ["sid", "lang"]});
    let sites = owner.send("PATCH @shop/sites", settings).await;
    assert_eq!(sites.shop()["rotating"], json!(["sid"]));
    assert_eq!(sites.shop()["steady"], json!(["lang"]));
    assert_eq!(sites.body["sites"]["mail.test"].get("rotating"), None);
}

#[tokio::test]
async fn a_login_at_another_host_of_a_site_names_the_host_that_it_replaces() {
    let (owner, _) = Agent::start().await;
    let cookie = json!({"name": "sid", "value": "s", "domain": "staging.shop.test", "path": "/"});
    let state = json!({"cookies": [cookie], "origins": []});
    let saved = owner.send("PUT @shop?sites=staging.shop.test", state).await;
    let warnings = saved.body["warnings"].to_string();
    assert!(warnings.contains("removed: `www.shop.test`;"), "{saved:?}");
}

#[tokio::test]
async fn checks_and_evidence_lose_their_secrets_and_an_inference_marks_nothing_as_good() {
    let (owner, _) = Agent::start().await;
    let url = "https://ada:secret@App.shop.test/home;jsessionid=secret?code=secret#secret";
    let check = json!({"site": "shop.test", "check": {"url": url, "until": "#out"}});
    owner
        .send("PATCH @shop/sites", check)
        .await
        .with_status(200);
    let report =
        json!({"site": "shop.test", "status": "ok", "url": url, "agent": "ci:7", "inferred": true});
    let reply = owner
        .send("POST @shop/health", report)
        .await
        .with_status(200);
    let (shop, host) = (reply.shop(), &reply.shop()["hosts"][0]);
    assert_eq!(
        host["check"],
        json!({"url": "https://app.shop.test/home", "until": "#out"})
    );
    assert_eq!(host["worked"]["agent"], "ci:7");
    assert_eq!(shop["worked"], shop["reported"]);
    assert_eq!(shop["isLastGood"], false);
    assert!(!shop.to_string().contains("secret"), "{shop}");

    let local = json!({"site": "shop.test", "check": {"url": "file:///home"}});
    owner
        .send("PATCH @shop/sites", local)
        .await
        .assert_error(400, "invalid_request");
}

#[tokio::test]
async fn a_check_keeps_its_query_on_request_and_the_names_of_its_headers() {
    let (owner, _) = Agent::start().await;
    let url = "https://ada:secret@shop.test/index.php?route=my account#/orders";
    let check = json!({"url": url, "keepQuery": true, "headers": ["X-Gate"]});
    let reply = owner
        .send(
            "PATCH @shop/sites",
            json!({"site": "shop.test", "check": check}),
        )
        .await
        .with_status(200);
    let stored = "https://shop.test/index.php?route=my%20account#/orders";
    assert_eq!(
        reply.shop()["hosts"][0]["check"],
        json!({"url": stored, "keepQuery": true, "headers": ["x-gate"]})
    );

    let with_value = json!({"url": url, "headers": ["X-Gate: secret"]});
    owner
        .send(
            "PATCH @shop/sites",
            json!({"site": "shop.test", "check": with_value}),
        )
        .await
        .assert_error(400, "invalid_request");
}

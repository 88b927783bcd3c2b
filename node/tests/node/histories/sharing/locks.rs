//! Locks over HTTP: fencing, waits, free names and permissions.

use reqwest::Method;
use serde_json::{Value, json};
use service::testing::{EU, US};
use tokio::time::Instant;

use super::{Agent, login};
use crate::histories::regions::{Regions, Request};

async fn assert_writes_refused(agent: &Agent, session: &str, status: u16, code: &str) {
    for line in ["PUT ID", "PATCH ID", "POST ID/clean", "DELETE ID"] {
        let reply = agent
            .send(&line.replace("ID", session), login("x", "x"))
            .await;
        reply.assert_error(status, code);
    }
}

#[tokio::test]
async fn only_the_live_token_writes_by_id_and_by_name() {
    let (owner, id) = Agent::start().await;
    for session in [id.as_str(), "@shop"] {
        let [take, renew, release] =
            ["POST", "PUT", "DELETE"].map(|method| format!("{method} {session}/lock"));
        let before = owner.ask("GET @shop/sites").await;
        let taken = owner
            .send(&take, json!({"holder": "one"}))
            .await
            .with_status(200);
        let holder = owner.with_header("psp-lock", taken.text("token"));
        let sites = owner.ask("GET @shop/sites").await;
        assert_eq!(
            sites.body["lock"],
            json!({"holder": "one", "expires": taken.text("expires")})
        );
        assert_eq!(sites.text("version"), before.text("version"));

        let refused = owner.ask(&take).await;
        refused.assert_error(423, "locked");
        assert_eq!(refused.text("holder"), "one");
        assert_eq!(refused.text("expires"), taken.text("expires"));
        assert_eq!(refused.header("retry-after"), "1");
        assert_writes_refused(&owner, session, 423, "locked").await;

        let renewed = holder.send(&renew, json!({"ttlSeconds": 600})).await;
        assert_eq!(renewed.text("token"), taken.text("token"));
        assert!(renewed.text("expires") > taken.text("expires"));
        for line in ["PUT ID", "PATCH ID", "POST ID/clean"] {
            let line = line.replace("ID", session);
            holder
                .send(&line, login(session, "m1"))
                .await
                .with_status(200);
        }
        holder.ask(&release).await.with_status(204);
        assert_writes_refused(&holder, session, 409, "lock_lost").await;
        holder.ask(&renew).await.assert_error(409, "lock_lost");
        holder.ask(&release).await.assert_error(409, "lock_lost");
    }
}

#[tokio::test]
async fn a_repeated_request_gets_its_lock_and_a_repeated_release_succeeds() {
    let (owner, _) = Agent::start().await;
    let taker = owner.with_header("idempotency-key", "take");
    let first = taker.ask("POST @shop/lock").await.with_status(200);
    let again = taker
        .send("POST @shop/lock", json!({"waitSeconds": 0.5}))
        .await;
    assert_eq!(again.text("token"), first.text("token"));
    let holder = owner.with_header("psp-lock", first.text("token"));
    let holder = holder.with_header("idempotency-key", "release");
    for _ in 0..2 {
        holder.ask("DELETE @shop/lock").await.with_status(204);
    }
}

#[tokio::test(start_paused = true)]
async fn the_longest_wait_is_answered_and_the_next_one_gets_the_ended_lock() {
    let regions = Regions::start().await;
    regions.send(EU, &Request::save("shop", "first")).await;
    let take = Request::new("POST /@shop/lock").body(json!({"waitSeconds": 55}));
    assert_eq!(regions.send(EU, &take).await.status, 200);
    let begun = Instant::now();
    for (status, seconds) in [(423, 54..58), (200, 58..65)] {
        let answer = regions.send(US, &take).await;
        assert_eq!(answer.status, status, "{answer:?}");
        let waited = begun.elapsed().as_secs();
        assert!(seconds.contains(&waited), "{waited} s");
    }
}

#[tokio::test]
async fn a_locked_free_name_is_not_found_until_its_holder_saves() {
    let (owner, _) = Agent::start().await;
    let holder = owner.lock("@new").await;
    let missing = owner.ask("GET @new/sites").await.with_status(404);
    assert_eq!(missing.header("psp-sharing"), "1");
    owner.ask("GET @new").await.with_status(404);
    assert_eq!(owner.ask("GET ").await.body["count"], 1);
    owner.ask("POST @new/lock").await.with_status(423);
    owner
        .send("PUT @new", login("x", "x"))
        .await
        .with_status(423);
    holder.ask("PUT @new/lock").await.with_status(200);
    holder
        .send("PUT @new?base=0.0", login("s", "m"))
        .await
        .with_status(201);
    assert_writes_refused(&owner, "@new", 423, "locked").await;
    holder.ask("DELETE @new").await.with_status(200);
    let late = holder.send("PUT @new", login("x", "x")).await;
    late.assert_error(409, "lock_lost");
}

#[tokio::test]
async fn only_an_owner_breaks_a_lock_and_an_erasure_ignores_it() {
    let (owner, _) = Agent::start().await;
    let member = owner.with_key("acme", json!({"role": "member"})).await;
    let (holder, force) = (member.lock("@shop").await, "DELETE @shop/lock?force=true");
    member.ask(force).await.assert_error(403, "forbidden");
    owner.ask(force).await.with_status(204);
    assert_writes_refused(&holder, "@shop", 409, "lock_lost").await;

    member.lock("@shop").await;
    owner.ask("POST @shop/erase").await.with_status(200);
}

#[tokio::test]
async fn a_conditional_erasure_ignores_the_lock_and_leaves_it_if_it_is_refused() {
    let (owner, _) = Agent::start().await;
    let keyed = owner.with_header("idempotency-key", "erase");
    for eraser in [&owner, &keyed] {
        let made = owner.send("PUT @new", login("s", "m")).await;
        let holder = owner.lock("@new").await;
        let outdated = eraser.with_header("if-match", "\"1.9\"");
        outdated.ask("POST @new/erase").await.with_status(412);
        holder.ask("PUT @new/lock").await.with_status(200);
        let current = eraser.with_header("if-match", made.header("etag"));
        current.ask("POST @new/erase").await.with_status(200);
        let late = holder.send("PUT @new", login("x", "x")).await;
        late.assert_error(409, "lock_lost");
    }
}

#[tokio::test]
async fn a_locked_session_gets_a_name_only_after_the_release() {
    let (owner, _) = Agent::start().await;
    let made = owner.send("POST ", login("s", "m")).await.with_status(201);
    let id = made.text("id");
    let holder = owner.lock(id).await;
    let (give, name) = (format!("PUT {id}/name"), json!({"name": "new"}));
    let refused = owner.send(&give, name.clone()).await;
    refused.assert_error(423, "locked");
    holder
        .ask(&format!("DELETE {id}/lock"))
        .await
        .with_status(204);
    owner.send(&give, name).await.with_status(200);
}

#[tokio::test]
async fn a_key_shares_only_the_sessions_that_it_sees() {
    let (owner, id) = Agent::start().await;
    let other = owner.send("PUT @other", login("s", "m")).await;
    let token = owner.ask("POST @other/lock").await.with_status(200);
    let tenant = json!({"name": "rival", "plan": "payg"});
    owner.served.operate(Method::POST, "tenants", &tenant).await;
    let rival = owner.with_key("rival", json!({"role": "owner"})).await;
    let single = owner
        .with_key("acme", json!({"role": "owner", "session": id}))
        .await;
    let tagged = owner
        .with_key("acme", json!({"role": "owner", "tag": "t"}))
        .await;
    for agent in [&single, &tagged] {
        let holder = agent.lock("@shop").await;
        holder.ask("DELETE @shop/lock").await.with_status(204);
        agent.ask("POST @other/lock").await.with_status(404);
        agent.ask("GET @other/sites").await.with_status(404);
    }
    single.ask("POST @free/lock").await.with_status(404);
    for agent in [&single, &tagged, &rival] {
        for (line, body) in [
            ("POST ID/lock", Value::Null),
            ("DELETE ID/lock?force=true", Value::Null),
            ("GET ID/sites", Value::Null),
            ("GET ID/refresh?site=shop.test", Value::Null),
            ("PATCH ID/sites", json!({"site": "shop.test", "group": []})),
            ("POST ID/health", json!({"site": "a.test", "status": "ok"})),
            ("PUT ID", login("x", "x")),
        ] {
            let reply = agent
                .send(&line.replace("ID", other.text("id")), body)
                .await;
            reply.assert_error(404, "session_not_found");
        }
        let with_token = agent.with_header("psp-lock", token.text("token"));
        let release = with_token
            .ask(&format!("DELETE {}/lock", other.text("id")))
            .await;
        assert!(matches!(release.status, 404 | 409), "{release:?}");
    }
    owner.ask("POST @other/lock").await.with_status(423);
    let reader = owner.with_key("acme", json!({"role": "reader"})).await;
    reader.ask("GET @shop/sites").await.with_status(200);
    reader.ask("POST @shop/lock").await.with_status(403);
}

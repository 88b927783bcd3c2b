//! Turns over HTTP: their grant, the writes that wait for them, and the two ways to release one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use model::id::SessionId;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{Agent, Reply, login};

impl Agent {
    /// Waits for a turn. The returned agent sends its token.
    pub(super) async fn turn(&self, session: &str, query: &str) -> (Self, Reply) {
        let (taker, line) = (
            self.with_header("prefer", "turn"),
            format!("POST {session}/lock{query}"),
        );
        let grant = taker
            .send(&line, json!({"waitSeconds": 20}))
            .await
            .with_status(200);
        (self.with_header("psp-lock", grant.text("token")), grant)
    }

    async fn release(&self, session: &str) {
        self.ask(&format!("DELETE {session}/lock"))
            .await
            .with_status(204);
    }
}

#[tokio::test]
async fn a_turn_has_the_sites_and_any_other_version_of_the_login() {
    let (owner, _) = Agent::start().await;
    let storage = json!([{"origin": "https://shop.test", "sessionStorage": {"k": "v"}}]);
    owner
        .send("PATCH @shop", json!({"origins": storage}))
        .await
        .with_status(200);
    for (query, form) in [
        ("", None),
        ("?since=1.2", None),
        ("?since=1.1", Some("")),
        (
            "?since=1.1&whole=true&version=1.60",
            Some("&whole=true&version=1.60"),
        ),
    ] {
        let (holder, grant) = owner.turn("@shop", query).await;
        assert_eq!(grant.header("psp-warning"), "");
        assert_eq!(grant.body["sites"], owner.ask("GET @shop/sites").await.body);
        let state = match form {
            Some(form) => Some(
                owner
                    .ask(&format!("GET @shop?format=playwright{form}"))
                    .await
                    .body,
            ),
            None => None,
        };
        assert_eq!(grant.body.get("state"), state.as_ref(), "{query}");
        holder.release("@shop").await;
    }
    let (_, free) = owner.turn("@free", "?since=1.1").await;
    assert_eq!(
        (free.body.get("sites"), free.body.get("state")),
        (None, None)
    );
    let wrong = owner
        .with_header("prefer", "turn")
        .ask("POST @shop/lock?since=x")
        .await;
    wrong.assert_error(400, "invalid_query");
    let explicit = owner.ask("POST @shop/lock").await.with_status(200);
    assert_eq!(explicit.body.get("sites"), None);
}

#[tokio::test]
async fn the_turn_of_a_login_that_cannot_be_read_is_granted_without_it() {
    let (owner, _) = Agent::start().await;
    let expired = json!({"timestamps": {"expires": "2020-01-01T00:00:00Z"}});
    owner.send("PATCH @shop", expired).await.with_status(200);
    let (_, grant) = owner.turn("@shop", "?since=1.1").await;
    assert_eq!(grant.body["sites"]["version"], "1.2");
    assert_eq!(grant.body.get("state"), None);
}

#[tokio::test]
async fn every_kind_of_write_succeeds_while_three_agents_take_turns() {
    let (owner, _) = Agent::start().await;
    let made = owner.send("POST ", login("s", "m")).await.with_status(201);
    let (id, is_done) = (made.text("id"), AtomicBool::new(false));
    let (first, _) = owner.turn(id, "").await;
    let agent = async || {
        let taker = owner.with_header("prefer", "turn");
        while !is_done.load(Ordering::Relaxed) {
            let grant = taker
                .send(&format!("POST {id}/lock"), json!({"waitSeconds": 20}))
                .await;
            let holder = owner.with_header("psp-lock", grant.text("token"));
            holder.ask(&format!("DELETE {id}/lock")).await;
        }
    };
    let writes = async {
        for (line, body) in [
            ("PUT ID", login("s2", "m")),
            ("PUT ID/name", json!({"name": "new"})),
            ("PUT @new", login("s3", "m")),
            ("PATCH ID", json!({"name": "x"})),
            ("POST ID/clean", Value::Null),
            ("POST ID/rollback", json!({"to": "1.1"})),
            ("DELETE @new", Value::Null),
        ] {
            owner
                .send(&line.replace("ID", id), body)
                .await
                .with_status(200);
        }
        is_done.store(true, Ordering::Relaxed);
    };
    let mut all = Box::pin(async { tokio::join!(writes, join_all([agent(), agent(), agent()])) });
    timeout(Duration::from_millis(200), &mut all)
        .await
        .unwrap_err();
    first.release(id).await;
    all.await;
}

#[tokio::test]
async fn a_save_that_has_waited_does_not_win_as_a_holder_would() {
    let (owner, _) = Agent::start().await;
    let (holder, _) = owner.turn("@shop", "").await;
    let line = "PUT @shop?sites=shop.test&base=1.1";
    let mut stale = Box::pin(owner.send(line, login("stale", "m1")));
    timeout(Duration::from_millis(200), &mut stale)
        .await
        .unwrap_err();
    let rotating = holder.with_header("prefer", "rotation, release");
    rotating
        .send(line, login("s2", "m1"))
        .await
        .with_status(200);
    assert_eq!(stale.await.body["kept"], json!(["shop.test"]));
    assert_eq!(owner.cookies().await, ["m1", "s2"]);
}

#[tokio::test]
async fn a_save_releases_its_lock_only_if_it_succeeds_and_can_be_repeated() {
    let (owner, _) = Agent::start().await;
    let has_released = |reply: &Reply| {
        reply
            .headers
            .get_all("preference-applied")
            .iter()
            .any(|name| name == "release")
    };
    let prefer = "return=minimal, skip-unchanged, release";
    for (key, name, value) in [
        ("changed", "@shop", "s2"),
        ("unchanged", "@shop", "s2"),
        ("first", "@new", "s"),
    ] {
        let holder = owner.lock(name).await.with_header("prefer", prefer);
        let refused = holder
            .send(&format!("PUT {name}"), json!({"cookies": 1}))
            .await;
        assert!(!has_released(&refused.with_status(400)));
        let keyed = holder.with_header("idempotency-key", key);
        for _ in 0..2 {
            let saved = keyed.send(&format!("PUT {name}"), login(value, "m1")).await;
            assert!(has_released(&saved), "{key}: {saved:?}");
            owner.lock(name).await.release(name).await;
        }
    }
    let plain = owner
        .with_header("prefer", prefer)
        .send("PUT @shop", login("s3", "m1"))
        .await;
    assert!(!has_released(&plain.with_status(200)));
}

#[tokio::test]
async fn the_next_holders_get_the_failure_of_a_session_or_a_free_name() {
    let (owner, _) = Agent::start().await;
    for name in ["@shop", "@free"] {
        let release = format!("DELETE {name}/lock?failure=x{}", "%C3%A9".repeat(300));
        owner.lock(name).await.ask(&release).await.with_status(204);
        for _ in 0..2 {
            let (holder, grant) = owner.turn(name, "").await;
            assert_eq!(
                grant.body["failure"]["message"],
                format!("x{}", "é".repeat(255))
            );
            assert!(grant.body["failure"]["ageSeconds"].is_f64());
            holder.release(name).await;
        }
    }
    assert_eq!(owner.turn("@other", "").await.1.body.get("failure"), None);
}

#[tokio::test]
async fn all_placeholders_of_a_name_have_one_slot() {
    let (owner, _) = Agent::start().await;
    let create = async || {
        let holder = owner.lock("@new").await;
        let made = holder
            .send("PUT @new", login("s", "m"))
            .await
            .with_status(201);
        holder.ask("DELETE @new").await.with_status(200);
        made.text("id").parse::<SessionId>().unwrap()
    };
    let (first, second) = (create().await, create().await);
    assert!(first != second && first.slot() == second.slot());
}

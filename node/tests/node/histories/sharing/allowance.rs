//! What sharing a login costs a tenant, and what still works when its limits are used up.

use reqwest::Method;
use serde_json::{Value, json};

use super::sites::read_until;
use super::{Agent, login};

impl Agent {
    async fn set_limits(&self, calls_per_day: u32, rate: u32) {
        let limits = json!({"callsPerDay": calls_per_day, "callsPerSecond": rate, "burst": rate});
        self.served
            .operate(Method::PATCH, "tenants/acme", &json!({"limits": limits}))
            .await;
    }

    async fn use_up_limits(&self) {
        while self.ask("GET @shop").await.status != 429 {}
    }

    /// Refreshes `shop.test` as release 0.10.0 does, and releases the lock.
    async fn finish_refresh(&self) {
        let begin = json!({"site": "shop.test", "generation": 1});
        let answer =
            json!({"site": "shop.test", "answer": {"url": "https://shop.test/r", "status": 200}});
        for (line, body) in [
            ("PUT @shop/lock", Value::Null),
            ("POST @shop/refresh", begin.clone()),
            ("DELETE @shop/refresh?site=shop.test", Value::Null),
            ("POST @shop/refresh", begin),
            ("PUT @shop/refresh", answer),
            (
                "PUT @shop?sites=shop.test&base=1.1&generations=shop.test:2",
                login("s2", "m1"),
            ),
        ] {
            self.send(line, body).await.with_status(200);
        }
        self.ask("DELETE @shop/lock").await.with_status(204);
    }
}

#[tokio::test]
async fn coordination_uses_neither_the_day_nor_the_rate_of_its_tenant() {
    let (owner, _) = Agent::start().await;
    owner.set_limits(2, 2).await;
    let rotating = owner.with_header("prefer", "rotation");
    let mut documents = rotating.open("GET @shop/events", Value::Null).await;
    let mut versions = owner
        .open("GET @shop/events?document=false&health=true", Value::Null)
        .await;
    for round in 2..8 {
        let (holder, _) = owner.turn("@shop", "?since=1.1").await;
        let report = json!({"site": "shop.test", "status": "ok"});
        owner
            .send("POST @shop/health", report)
            .await
            .with_status(200);
        owner
            .send("PATCH @shop/sites", json!({"site": "shop.test"}))
            .await
            .with_status(200);
        owner.ask("GET @shop/sites").await.with_status(200);
        owner
            .ask("GET @shop/refresh?site=shop.test")
            .await
            .with_status(200);
        rotating.ask("GET @shop").await.with_status(200);
        let (saver, value) = (
            holder.with_header("prefer", "rotation, release"),
            format!("s{round}"),
        );
        saver
            .send("PUT @shop?sites=shop.test", login(&value, "m1"))
            .await
            .with_status(200);
        read_until(&mut documents, &format!("\"{value}\"")).await;
        let events = read_until(&mut versions, &format!("\"version\":\"1.{round}\"}}")).await;
        assert!(!events.contains("\"session\""), "{events}");
    }
    // The other call has opened the watch without a preference.
    let last = owner.ask("GET @shop").await.with_status(200);
    assert_eq!(last.header("ratelimit-remaining"), "0");
}

#[tokio::test]
async fn a_refresh_of_an_older_agent_is_stored_after_the_last_call_of_the_day() {
    let (owner, _) = Agent::start().await;
    owner.set_limits(3, 1000).await;
    owner.use_up_limits().await;
    let holder = owner.lock("@shop").await;
    holder
        .send("PUT @shop", login("x", "x"))
        .await
        .assert_error(429, "daily_limit");
    holder.finish_refresh().await;
}

#[tokio::test]
async fn a_key_above_its_rate_finishes_a_refresh_but_its_reserve_is_bounded() {
    let (owner, _) = Agent::start().await;
    let slow = owner
        .with_key("acme", json!({"role": "member", "callsPerSecond": 1}))
        .await;
    let holder = slow.lock("@shop").await;
    slow.use_up_limits().await;
    holder.finish_refresh().await;

    // Successes return their deposit, so the reserve serves more calls than a key has deposits.
    for _ in 0..150 {
        let (_, grant) = owner.turn("@shop", "").await;
        let holder = slow.with_header("psp-lock", grant.text("token"));
        holder.ask("DELETE @shop/lock").await.with_status(204);
    }
    let (_, grant) = owner.turn("@shop", "").await;
    for is_bogus in [false, true] {
        let mut calls = 0_u32;
        loop {
            let token = if is_bogus {
                format!("{calls:032x}")
            } else {
                grant.text("token").to_owned()
            };
            if slow
                .with_header("psp-lock", &token)
                .ask("PUT @shop/lock")
                .await
                .status
                == 429
            {
                break;
            }
            calls += 1;
            assert!(calls < 500, "the reserve has no end");
        }
    }
}

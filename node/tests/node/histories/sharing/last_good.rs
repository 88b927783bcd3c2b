//! The way back to a login that worked, after a refresh and more saves than the plan keeps.

use serde_json::json;

use super::{Agent, login};

#[tokio::test]
async fn last_good_has_the_refreshed_token_and_the_spent_one_needs_force() {
    let (owner, _) = Agent::start().await;
    let holder = owner.lock("@shop").await;
    let answer =
        json!({"url": "https://shop.test/refresh", "status": 200, "headers": [], "body": ""});
    for (line, body) in [
        (
            "POST @shop/health",
            json!({"site": "shop.test", "status": "ok"}),
        ),
        (
            "POST @shop/refresh",
            json!({"site": "shop.test", "generation": 1}),
        ),
        (
            "PUT @shop/refresh",
            json!({"site": "shop.test", "answer": answer}),
        ),
        (
            "PUT @shop?base=1.1&generations=shop.test:2",
            login("s2", "m1"),
        ),
    ] {
        holder.send(line, body).await.with_status(200);
    }
    let roll_back = |body| holder.send("POST @shop/rollback", body);
    roll_back(json!({"to": "1.1"}))
        .await
        .assert_error(409, "spent_token");
    roll_back(json!({"to": "1.1", "force": true}))
        .await
        .with_status(200);
    assert_eq!(owner.cookies().await, ["m1", "s1"]);
    for guest in 0..12 {
        holder
            .send("PUT @shop", login(&format!("guest{guest}"), "m2"))
            .await
            .with_status(200);
    }
    let done = roll_back(json!({"to": "last-good"})).await.with_status(200);
    assert_eq!(done.body["restored"], json!({"shop.test": "1.2"}));
    assert_eq!(owner.cookies().await, ["m2", "s2"]);
}

#[tokio::test]
async fn a_rotation_spends_the_earlier_cookie_and_marks_no_version_as_good() {
    let (owner, _) = Agent::start().await;
    let holder = owner.lock("@shop").await;
    let rotate = async |base: &str, value: &str| {
        let line = format!("PUT @shop?sites=shop.test&base={base}");
        let rotating = holder.with_header("prefer", "rotation");
        rotating
            .send(&line, login(value, "m1"))
            .await
            .with_status(200);
        owner.ask("GET @shop/sites").await.shop().clone()
    };
    let report = |status| {
        owner.send(
            "POST @shop/health",
            json!({"site": "shop.test", "status": status}),
        )
    };
    let roll_back = |to| holder.send("POST @shop/rollback", json!({"to": to}));

    assert_eq!(rotate("1.1", "s2").await["isLastGood"], false);
    roll_back("1.1").await.assert_error(409, "spent_token");
    report("ok").await.with_status(200);
    assert_eq!(rotate("1.2", "s3").await["isLastGood"], false);
    roll_back("1.2").await.assert_error(409, "spent_token");

    report("needs_login").await.with_status(200);
    let guest = rotate("1.3", "guest").await;
    assert_eq!(guest["health"], "needs_login");
    assert_eq!(guest["isLastGood"], false);
    roll_back("last-good")
        .await
        .assert_error(409, "spent_token");
}

//! The requests and answers of the routes for versions, changes and rollbacks.

use serde_json::json;

use super::{Agent, login};

/// `@shop` has the versions 1.1, 1.2 with another login at `shop.test`, and 1.3 with another one at `mail.test`.
async fn three_versions() -> Agent {
    let (owner, _) = Agent::start().await;
    for mail in ["m1", "m2"] {
        owner
            .send("PUT @shop", login("s2", mail))
            .await
            .with_status(200);
    }
    owner
}

#[tokio::test]
async fn changes_name_entries_and_the_version_that_they_compare_with() {
    let owner = three_versions().await;
    let cookie = json!({"kind": "cookie", "location": "www.shop.test/", "name": "sid"});
    assert_eq!(
        owner.ask("GET @shop/revisions/1.2/changes").await.body,
        json!({"version": "1.2", "since": "1.1", "skipsVersions": false, "truncated": false,
            "sites": {"shop.test": {"added": [], "changed": [cookie], "removed": []}}})
    );
    for (path, expected) in [
        ("1.1/changes", json!([null, false, 2])),
        ("1.3/changes", json!(["1.2", false, 1])),
        ("1.3/changes?since=1.1", json!(["1.1", true, 2])),
    ] {
        let body = owner
            .ask(&format!("GET @shop/revisions/{path}"))
            .await
            .with_status(200)
            .body;
        let count = body["sites"].as_object().unwrap().len();
        assert_eq!(
            json!([body["since"], body["skipsVersions"], count]),
            expected,
            "{path}"
        );
    }
    let stranger = owner.with_key("acme", json!({"tag": "other"})).await;
    for (agent, path, status, code) in [
        (&owner, "1.9/changes", 404, "revision_not_found"),
        (&owner, "1.2/changes?since=1.9", 404, "revision_not_found"),
        (&owner, "1.2/changes?since=x", 400, "invalid_query"),
        (&stranger, "1.2/changes", 404, "session_not_found"),
        (&stranger, "x/changes", 404, "session_not_found"),
    ] {
        agent
            .ask(&format!("GET @shop/revisions/{path}"))
            .await
            .assert_error(status, code);
    }
}

#[tokio::test]
async fn a_rollback_that_could_be_misread_changes_nothing() {
    let owner = three_versions().await;
    let other = owner.send("PUT @other", login("o1", "o2")).await;
    for (body, status, code) in [
        (json!({}), 400, "invalid_request"),
        (json!({"to": 1.1}), 400, "invalid_request"),
        (json!({"to": "2020-01-01 10:00"}), 400, "invalid_request"),
        (json!({"to": "1.1", "sites": []}), 400, "invalid_request"),
        (
            json!({"to": "1.1", "site": "shop.test"}),
            400,
            "invalid_request",
        ),
        (
            json!({"to": other.header("etag")}),
            404,
            "revision_not_found",
        ),
        (json!({"to": "2 weeks ago"}), 404, "revision_not_found"),
        (json!({"to": "last-good"}), 404, "no_good_version"),
    ] {
        owner
            .send("POST @shop/rollback", body)
            .await
            .assert_error(status, code);
    }
    let in_query = owner.send("POST @shop/rollback?sites=shop.test", json!({"to": "1.1"}));
    in_query.await.assert_error(400, "invalid_query");
    assert_eq!(owner.cookies().await, ["m2", "s2"]);
}

#[tokio::test]
async fn a_repeated_rollback_gets_its_first_answer_and_is_listed_once() {
    let owner = three_versions().await;
    let keyed = owner.with_header("idempotency-key", "once");
    let body = json!({"to": "1.1", "sites": ["https://www.shop.test/cart"]});
    for replayed in ["", "true"] {
        let done = keyed
            .send("POST @shop/rollback", body.clone())
            .await
            .with_status(200);
        assert_eq!(
            (done.text("version"), done.header("idempotency-replayed")),
            ("1.4", replayed)
        );
        assert_eq!(done.body["restored"], json!({"shop.test": "1.1"}));
    }
    assert_eq!(owner.cookies().await, ["m2", "s1"]);
    let listed = owner.ask("GET @shop/revisions").await.body;
    let current = &listed["current"];
    assert_eq!(
        json!([
            listed["count"],
            current["by"]["name"],
            current["sitesChanged"],
            current["rolledBackTo"]
        ]),
        json!([3, "k", ["shop.test"], "1.1"])
    );
}

#[tokio::test]
async fn the_first_version_that_a_key_may_read_is_compared_with_nothing() {
    let (owner, _) = Agent::start().await;
    owner
        .send("PUT @shop", json!({"tags": ["ci"], "cookies": []}))
        .await
        .with_status(200);
    let limited = owner.with_key("acme", json!({"tag": "ci"})).await;
    assert_eq!(
        limited.ask("GET @shop/revisions/1.2/changes").await.body,
        json!({"version": "1.2", "since": null, "skipsVersions": true, "truncated": false, "sites": {}})
    );
}

#[tokio::test]
async fn the_version_that_names_a_session_has_its_writer() {
    let (owner, _) = Agent::start().await;
    let made = owner.send("POST ", login("s1", "m1")).await;
    let naming = format!("PUT {}/name", made.text("id"));
    owner
        .send(&naming, json!({"name": "late"}))
        .await
        .with_status(200);
    let current = &owner.ask("GET @late/revisions").await.body["current"];
    assert_eq!(
        json!([current["version"], current["by"]["name"]]),
        json!(["1.2", "k"])
    );
}

#[tokio::test]
async fn naming_a_session_pushes_out_no_version() {
    let (owner, _) = Agent::start().await;
    let made = owner.send("POST ", login("s1", "m1")).await;
    let id = made.text("id");
    for save in 2..10 {
        let saved = owner
            .send(&format!("PUT {id}"), login(&format!("s{save}"), "m1"))
            .await;
        saved.with_status(200);
    }
    let count = async || owner.ask(&format!("GET {id}/revisions")).await.body["count"].as_u64();
    let before = count().await.unwrap();
    assert!(before < 8, "the list is full");
    let named = owner
        .send(&format!("PUT {id}/name"), json!({"name": "late"}))
        .await;
    named.with_status(200);
    assert_eq!(count().await, Some(before + 1));
}

#[tokio::test]
async fn only_the_repeat_of_an_undeletion_succeeds_while_the_name_is_taken() {
    let owner = three_versions().await;
    let repeater = owner.with_header("prefer", "handling=strict");
    let undelete = "POST @shop/undelete";
    owner.ask("DELETE @shop").await.with_status(200);
    owner
        .send("PUT @shop", login("n1", "n2"))
        .await
        .with_status(201);
    repeater.ask(undelete).await.assert_error(409, "name_taken");
    owner.ask("DELETE @shop").await.with_status(200);
    owner.ask(undelete).await.with_status(200);
    repeater.ask(undelete).await.with_status(200);
    owner.ask(undelete).await.assert_error(409, "name_taken");
}

#[tokio::test]
async fn a_mail_address_is_one_name_with_and_without_escapes() {
    let owner = three_versions().await;
    owner
        .send("PUT @Ada+ci@a.test", login("a1", "a2"))
        .await
        .with_status(201);
    let read = owner.ask("GET %40Ada%2Bci%40a.test").await.with_status(200);
    assert_eq!(read.header("psp-name"), "Ada+ci@a.test");
    for name in ["@%40a", "@+a", "@a%2Fb", "@a%ff"] {
        owner
            .ask(&format!("GET {name}"))
            .await
            .assert_error(400, "invalid_name");
    }
}

//! For a key with `prefix`, only the sessions with such names exist.

use serde_json::json;

use super::{User, expiring, text};
use crate::histories::saves::{PAST, Tenant, login};

#[tokio::test]
async fn a_key_for_a_prefix_creates_lists_and_ends_only_its_names() {
    let tenant = Tenant::with_retention(json!({"revisions": 5})).await;
    let agent = User::new(&tenant, json!({"prefix": "ci.*"})).await;
    let labels = json!({"name": "ci.x", "tags": ["ci.", "ci.*"]});
    for line in ["POST ", "PUT /@ci", "PUT /@CI.x", "PUT /@prod.ci.x"] {
        assert_eq!(agent.send(line, &labels, 403).await["prefix"], "ci.*");
        assert_eq!(tenant.ask(line, &labels).await.status, 201);
    }
    let own = agent.create("ci.a").await;
    agent.create("ci.b").await;
    assert_eq!(agent.ask("GET ", 200).await["total"], 2);
    assert_eq!(agent.ask("GET ?tag=ci.", 200).await["total"], 0);
    let first = agent.ask("GET ?limit=1", 200).await;
    let next = format!("GET ?cursor={}", text(&first["nextCursor"]));
    assert_eq!(agent.ask(&next, 200).await["total"], 1);

    let rename = format!("PUT /{own}/name");
    let taken = agent.send(&rename, &json!({"name": "ci"}), 409).await;
    let free = agent.send(&rename, &json!({"name": "free"}), 409).await;
    assert_eq!(taken["error"], free["error"]);
    agent.send("PATCH /@ci.a", &expiring(PAST), 200).await;
    agent.ask("GET /@ci.a", 410).await;
    agent.ask(&format!("DELETE /{own}"), 200).await;
    agent.ask("POST /@ci.a/undelete", 403).await;
    agent.ask("POST /@ci.b/erase", 200).await;
    assert_eq!(tenant.get("").await.json()["total"], 4);
    tenant.served.end().await;
}

#[tokio::test]
async fn a_key_for_a_prefix_locks_only_its_free_names() {
    let tenant = Tenant::with_retention(json!({"revisions": 5})).await;
    let agent = User::new(&tenant, json!({"prefix": "ci.*"})).await;
    let lock = json!({"holder": "first", "waitSeconds": 0});
    agent.send("POST /@prod/lock", &lock, 403).await;
    assert_eq!(tenant.ask("PUT /@prod", &login("a")).await.status, 201);
    let token = text(&agent.send("POST /@ci.a/lock", &lock, 200).await["token"]);
    let (headers, body) = ([("psp-lock", token.as_str())], login("a"));
    assert_eq!(
        agent.send("PUT /@ci.a", &body, 423).await["holder"],
        "first"
    );
    let saved = tenant.send(&agent.key, "PUT /@ci.a", &headers, &body).await;
    assert_eq!(saved.status, 201, "{saved:?}");
    tenant.served.end().await;
}

#[tokio::test]
async fn a_key_for_a_prefix_sees_neither_repeats_of_others_nor_versions_before_the_name() {
    let tenant = Tenant::with_retention(json!({"revisions": 5})).await;
    let agent = User::new(&tenant, json!({"prefix": "ci.*"})).await;
    let (once, body) = ([("idempotency-key", "once")], login("private"));
    let id = text(
        &tenant
            .send(&tenant.owner, "POST ", &once, &body)
            .await
            .json()["id"],
    );
    for (line, status) in [("POST ", 403), ("PUT /@ci.a", 201), ("PUT /@ci.a", 201)] {
        let answer = tenant.send(&agent.key, line, &once, &body).await;
        assert_eq!(answer.status, status, "{answer:?}");
    }
    tenant.ask(&format!("PUT /{id}"), &login("shared")).await;
    let (naming, name) = (format!("PUT /{id}/name"), json!({"name": "ci.b"}));
    agent.send(&naming, &name, 404).await;
    tenant.ask(&naming, &name).await;
    agent.ask(&format!("GET /{id}"), 200).await;
    agent.ask("GET /@ci.b/revisions/1.1", 404).await;
    agent.ask("GET /@ci.b/revisions/1.2/changes", 404).await;
    let back = json!({"to": "1.1"});
    agent.send("POST /@ci.b/rollback", &back, 404).await;
    tenant.served.end().await;
}

//! What clients do to sessions reaches the audit log afterwards.

use reqwest::Method;
use serde_json::{Value, json};

use super::{Agent, login};

#[tokio::test]
async fn rollbacks_broken_locks_deletions_and_undeletions_are_audited_once_by_id_and_key() {
    let (owner, id) = Agent::start().await;
    let new_key = json!({"name": "colleague", "role": "owner"});
    let made = owner
        .served
        .operate(Method::POST, "tenants/acme/keys", &new_key)
        .await;
    let colleague = Agent {
        key: made["key"].as_str().unwrap().to_owned(),
        ..owner.clone()
    };
    colleague
        .send("PUT @shop", login("s2", "m1"))
        .await
        .with_status(200);
    colleague
        .send("POST @shop/rollback", json!({"to": "1.1"}))
        .await
        .with_status(200);
    owner.lock("@shop").await;
    for (line, status) in [
        ("DELETE @shop", 423),
        ("DELETE @shop/lock?force=true", 204),
        ("DELETE @shop/lock?force=true", 204),
        ("DELETE @shop", 200),
        ("POST @shop/undelete", 200),
    ] {
        colleague.ask(line).await.with_status(status);
    }
    let log = kit::until("the undeletion is audited", async || {
        let log = owner
            .served
            .operate(Method::GET, "tenants/acme/audit", &Value::Null)
            .await;
        log.to_string().contains("session.undelete").then_some(log)
    })
    .await;
    assert!(!log.to_string().contains("shop"), "{log}");
    let records = log["records"]
        .as_array()
        .unwrap()
        .iter()
        .map(Value::to_string);
    let records: Vec<_> = records.filter(|record| record.contains(&id)).collect();
    let actions = [
        "session.rollback",
        "lock.break",
        "session.delete",
        "session.undelete",
    ];
    assert_eq!(records.len(), actions.len(), "{log}");
    for (record, action) in records.iter().zip(actions) {
        assert!(
            record.contains(action) && record.contains(made["id"].as_str().unwrap()),
            "{record}"
        );
    }
}

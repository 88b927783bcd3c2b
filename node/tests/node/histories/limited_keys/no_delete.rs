//! A key with `noDelete` loads and saves, and ends no session by other means.

use serde_json::json;

use super::{User, expiring, text};
use crate::histories::saves::{HOUR, PAST, Tenant, login};

#[tokio::test]
async fn a_key_with_no_delete_extends_a_life_and_never_shortens_it() {
    let tenant = Tenant::with_retention(json!({"revisions": 5})).await;
    let agent = User::new(&tenant, json!({"noDelete": true})).await;
    let by_id = format!("PUT /{}", agent.create("shop").await);
    let year = |year: u32| expiring(&format!("{year}-01-01T00:00:00Z"));
    for stored in [json!({}), year(2091)] {
        tenant.ask("PATCH /@shop", &stored).await;
        for line in ["PUT /@shop", "PATCH /@shop", by_id.as_str()] {
            for body in [expiring(PAST), year(2090)] {
                assert_eq!(agent.send(line, &body, 403).await["reason"], "no_delete");
            }
        }
    }
    for body in [login("b"), year(2091), year(2092)] {
        agent.send("PUT /@shop", &body, 200).await;
    }
    let back = json!({"to": "1.1"});
    agent.send("POST /@shop/rollback", &back, 200).await;
    assert_eq!(tenant.cookie("/@shop").await, "a");
    tenant.served.end().await;
}

#[tokio::test]
async fn a_key_with_no_delete_replaces_an_expired_session_only_if_no_key_can_renew_it() {
    let tenant = Tenant::with_retention(json!({"days": 1})).await;
    let agent = User::new(&tenant, json!({"noDelete": true, "prefix": "s"})).await;
    let id = agent.create("shop").await;
    // The loaded document has the expiry that the retention sets.
    let loaded = agent.ask("GET /@shop", 200).await;
    agent.send("PUT /@shop", &loaded, 200).await;
    tenant.ask("PATCH /@shop", &expiring(PAST)).await;
    let (only_new, body) = ([("if-none-match", "*")], login("b"));
    let refused = tenant
        .send(&agent.key, "PUT /@shop", &only_new, &body)
        .await;
    assert_eq!(refused.json()["reason"], "no_delete", "{refused:?}");
    assert_eq!(agent.send("PUT /@shop", &body, 200).await["id"], id);
    tenant.served.pass(25 * HOUR);
    assert_ne!(agent.create("shop").await, id);
    tenant.served.end().await;
}

#[tokio::test]
async fn a_key_for_one_session_inherits_no_delete() {
    let tenant = Tenant::with_retention(json!({"revisions": 5})).await;
    let mut agent = User::new(&tenant, json!({"noDelete": true})).await;
    agent.create("shop").await;
    let wanted = json!({"role": "owner"});
    agent.key = text(&agent.send("POST /@shop/keys", &wanted, 201).await["key"]);
    agent.send("PUT /@shop", &login("b"), 200).await;
    assert_eq!(agent.ask("DELETE /@shop", 403).await["reason"], "no_delete");
    tenant.served.end().await;
}

#[tokio::test]
async fn a_key_with_no_delete_saves_back_an_end_by_unwritten_days_without_fixing_it() {
    let tenant = Tenant::with_retention(json!({"unwrittenDays": 1})).await;
    let agent = User::new(&tenant, json!({"noDelete": true, "prefix": "s"})).await;
    agent.create("shop").await;
    let loaded = agent.ask("GET /@shop", 200).await;
    tenant.served.pass(10 * HOUR);
    agent.send("PUT /@shop", &login("b"), 200).await;
    agent.send("PUT /@shop", &loaded, 200).await;
    agent.send("PUT /@shop", &expiring(PAST), 403).await;
    tenant.served.pass(20 * HOUR);
    assert_eq!(tenant.cookie("/@shop").await, "a");
    tenant.served.end().await;
}

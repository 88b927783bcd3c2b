//! Keys with the role `agent`, and a login's allowed hosts. The suite `hosted` has what needs a browser.

use reqwest::Method;
use serde_json::{Value, json};

use super::User;
use crate::histories::saves::{Tenant, login};

/// One field of each row.
fn column<'a>(rows: &'a Value, field: &str) -> Vec<&'a str> {
    let rows = rows.as_array().unwrap().iter();
    rows.map(|row| row[field].as_str().unwrap()).collect()
}

#[tokio::test]
async fn an_agent_learns_the_health_but_no_evidence_and_cannot_choose_its_hosts() {
    let tenant = Tenant::with_retention(json!({})).await;
    let member = User::new(&tenant, json!({})).await;
    let agent = User::new(&tenant, json!({"role": "agent"})).await;
    let id = member.create("shop").await;
    let report =
        json!({"site": "shop.test", "status": "needs_login", "url": "https://shop.test/private"});
    member.send("POST /@shop/health", &report, 200).await;

    let health = agent.ask("GET /@shop/health", 200).await;
    let expected = json!({"shop.test": {"health": "needs_login", "reason": "reported"}});
    assert_eq!(health["sites"], expected);
    let link = health["loginUrl"].as_str().unwrap();
    assert!(link.ends_with(&format!("/console/logins/{id}")), "{link}");

    let hosts = json!({"hosts": ["other.test"]});
    let refused = agent.send("PUT /@shop/hosts", &hosts, 403).await;
    assert_eq!(refused["role"], "agent");
    agent.ask("GET /@shop", 403).await;
    tenant.served.end().await;
}

#[tokio::test]
async fn an_agent_of_a_member_works_only_while_that_member_may_change_sessions() {
    let tenant = Tenant::with_retention(json!({})).await;
    User::new(&tenant, json!({})).await.create("shop").await;
    let ask = async |method, path, body: Value| {
        let served = &tenant.served;
        served.ask(&tenant.owner, method, path, &[], &body).await
    };
    let set_role = async |role: &str| {
        let member = json!({"name": "dev@example.com", "role": role});
        ask(Method::PUT, "members", member).await.status
    };
    assert_eq!(set_role("agent").await, 400);
    assert_eq!(set_role("member").await, 200);
    let key = json!({"name": "a", "role": "agent", "member": "dev@example.com"});
    let agent = User::new(&tenant, key.clone()).await;
    agent.ask("GET /@shop/health", 200).await;

    for role in ["reader", "billing"] {
        assert_eq!(set_role(role).await, 200);
        let refused = agent.ask("GET /@shop/health", 401).await;
        assert_eq!(refused["reason"], "member_demoted");
        assert_eq!(ask(Method::POST, "keys", key.clone()).await.status, 400);
    }
    assert_eq!(set_role("owner").await, 200);
    agent.ask("GET /@shop/health", 200).await;
    agent.ask("GET /@shop", 403).await;
    tenant.served.end().await;
}

#[tokio::test]
async fn the_list_outlasts_saves_and_rollbacks_and_reports_only_propose() {
    let tenant = Tenant::with_retention(json!({"revisions": 5})).await;
    let member = User::new(&tenant, json!({})).await;
    member.create("shop").await;
    let seen = json!({"contacted": ["www.shop.test", "id.test", "no host"]});
    member.send("POST /@shop/hosts", &seen, 204).await;
    let hosts = member.ask("GET /@shop/hosts", 200).await;
    assert_eq!(hosts["allowed"], Value::Null);
    let proposed = ["shop.test", "*.shop.test", "id.test"];
    assert_eq!(column(&hosts["proposed"], "host"), proposed);
    let reasons = ["site", "site", "sign_in"];
    assert_eq!(column(&hosts["proposed"], "reason"), reasons);

    let given = json!({"hosts": ["https://Shop.test/cart", "", "*.shop.test", "shop.test:8443"]});
    member.send("PUT /@shop/hosts", &given, 200).await;
    let seen = json!({"refused": ["cdn.test", "www.shop.test"]});
    member.send("POST /@shop/hosts", &seen, 204).await;
    member.send("POST /@shop/hosts", &given, 400).await;
    let wrong = json!({"hosts": ["a.test, b.test"]});
    let error = member.send("PUT /@shop/hosts", &wrong, 400).await;
    assert!(error["error"].as_str().unwrap().contains("a.test, b.test"));
    member.send("PUT /@shop", &login("b"), 200).await;
    let first = json!({"to": "1.1"});
    member.send("POST /@shop/rollback", &first, 200).await;
    let hosts = member.ask("GET /@shop/hosts", 200).await;
    assert_eq!(hosts["allowed"], json!(["*.shop.test", "shop.test"]));
    assert_eq!(column(&hosts["proposed"], "host"), ["id.test"]);
    assert_eq!(column(&hosts["refused"], "host"), ["cdn.test"]);

    let hosts = member.ask("DELETE /@shop/hosts", 200).await;
    assert_eq!(hosts["allowed"], Value::Null);
    let served = &tenant.served;
    let audit = served.ask(&tenant.owner, Method::GET, "audit", &[], &Value::Null);
    let audit = audit.await.text;
    assert!(audit.contains("hosts.set") && audit.contains("hosts.remove"));
    assert!(!audit.contains("shop.test"));
    tenant.served.end().await;
}

#[tokio::test]
async fn the_list_outlasts_a_save_that_replaces_the_whole_login() {
    let tenant = Tenant::with_retention(json!({})).await;
    let member = User::new(&tenant, json!({})).await;
    member.create("shop").await;
    let given = json!({"hosts": ["shop.test"]});
    member.send("PUT /@shop/hosts", &given, 200).await;
    let empty = json!({"cookies": [], "origins": []});
    member.send("PUT /@shop?replace=login", &empty, 200).await;
    let hosts = member.ask("GET /@shop/hosts", 200).await;
    assert_eq!(hosts["allowed"], given["hosts"]);
    tenant.served.end().await;
}

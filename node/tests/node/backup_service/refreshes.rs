//! A restore over a login whose token was refreshed after the backup.

use kit::until;
use reqwest::Method;
use serde_json::{Value, json};

use super::{Place, Site, noise, schedule};
use crate::support::assert_contains;
use crate::support::clients::Clients;

const REPLACE: &str = "restore --tenant acme --replace";

fn login(token: &str) -> Value {
    let cookie = json!({"name": "sid", "value": token, "domain": "a.example", "httpOnly": true});
    json!({"cookies": [cookie], "extra": token})
}

/// Exchanges the token under the lock, and returns the new version.
async fn refresh(site: &Site<'_>, name: &str) -> Value {
    let lock = site
        .call(Method::POST, &format!("{name}/lock"), json!({}))
        .await;
    for (method, path, body) in [
        (
            Method::POST,
            "/refresh",
            Some(json!({"site": "a.example", "generation": 1})),
        ),
        (Method::PUT, "", Some(login("fresh"))),
        (Method::DELETE, "/lock", None),
    ] {
        let mut request = Clients::of(&site.cluster)
            .request(0, &site.key, method, &format!("sessions/{name}{path}"))
            .header("psp-lock", lock["token"].as_str().unwrap());
        if let Some(body) = body {
            request = request.json(&body);
        }
        request.send().await.unwrap().error_for_status().unwrap();
    }
    site.call(Method::GET, &format!("{name}/sites"), Value::Null)
        .await["version"]
        .take()
}

#[tokio::test]
async fn a_spent_token_is_restored_only_by_force_and_the_tenant_can_see_and_undo_that() {
    let place = Place::folder();
    let site = Site::start(&place).await;
    let mut large = login("first");
    large["extra"] = json!(noise(400_000));
    site.call(Method::PUT, "@large", large).await;
    for name in ["@shop", "@spoilt", "@deleted"] {
        site.call(Method::PUT, name, login("first")).await;
    }
    let report = json!({"site": "a.example", "status": "ok"});
    site.call(Method::POST, "@shop/health", report).await;
    site.back_up();
    let good = refresh(&site, "@shop").await;
    refresh(&site, "@large").await;
    refresh(&site, "@deleted").await;
    site.delete("@deleted").await;
    site.call(Method::PUT, "@spoilt", login("guest")).await;

    site.ends(&format!("{REPLACE} --name shop --dry-run"), 7);
    let (code, printed, said) = site.outcome(REPLACE);
    let counts = json!([code, printed["restored"], printed["spent"]]);
    assert_eq!(counts, json!([7, 1, 3]), "{printed} {said}");
    assert_contains(&said, &["3 sessions", "--force"]);
    for (name, text) in [
        ("@shop", "fresh"),
        ("@large", "fresh"),
        ("@deleted", "-"),
        ("@spoilt", "first"),
    ] {
        assert_eq!(site.text(name).await, text, "{name}");
    }

    assert_eq!(site.ends(&format!("{REPLACE} --force"), 0)["restored"], 3);
    assert_eq!(
        [site.text("@shop").await, site.text("@deleted").await],
        ["first"; 2]
    );
    let sites = site.call(Method::GET, "@shop/sites", Value::Null).await;
    assert_eq!(sites["sites"]["a.example"]["health"], "unknown", "{sites}");
    site.call(Method::POST, "@shop/rollback", json!({"to": good}))
        .await;
    assert_eq!(site.text("@shop").await, "fresh");
    until("the tenant's audit log has each restore", async || {
        let log = schedule::ask(&site.cluster, 0, "tenants/acme/audit").await;
        (log.to_string().matches("session.restore").count() == 4).then_some(())
    })
    .await;
}

//! Which calls count as uses of a session, through the real gateway and service.

use reqwest::Method;
use serde_json::{Value, json};

use super::saves::{HOUR, Tenant, login};

/// A tenant whose owner, `k`, has saved `shop` twice. Returns the session's id, too.
async fn start() -> (Tenant, String) {
    let tenant = Tenant::with_retention(json!({"revisions": 5})).await;
    tenant.ask("PUT /@shop", &login("a")).await;
    let saved = tenant.ask("PUT /@shop", &login("b")).await.json();
    tenant.served.pass(HOUR);
    (tenant, saved["id"].as_str().unwrap().to_owned())
}

/// The name, the reads and the writes of each key.
async fn counts(tenant: &Tenant) -> Value {
    let answer = tenant.get("/@shop/activity").await;
    assert_eq!(answer.status, 200, "{answer:?}");
    let shown = answer.json();
    assert_eq!(shown["lastUsed"], shown["keys"][0]["lastUsed"]);
    let keys = shown["keys"].as_array().unwrap().iter();
    keys.map(|key| json!([key["name"], key["reads"], key["writes"]]))
        .collect()
}

#[tokio::test]
async fn each_call_that_gets_a_value_counts_as_a_read_and_no_other_does() {
    let (tenant, id) = start().await;
    let key = tenant.key(json!({"name": "eve", "role": "reader"})).await;
    let (by_id, v1) = (format!("GET /{id}"), format!("GET /../../v1/sessions/{id}"));
    let mut reads = 0;
    for (line, header, status, count) in [
        ("GET /@shop?format=playwright", None, 200, 1),
        ("GET /@shop?consistency=local", None, 200, 1),
        ("GET /@shop/revisions/1.1", None, 200, 1),
        (v1.as_str(), None, 200, 1),
        (by_id.as_str(), Some(("if-none-match", "\"1.2\"")), 304, 1),
        (by_id.as_str(), Some(("if-match", "\"1.1\"")), 412, 0),
        ("DELETE /@shop", None, 403, 0),
        ("HEAD /@shop", None, 200, 0),
        ("GET ", None, 200, 0),
        ("GET /@shop/revisions/1.9", None, 404, 0),
        ("GET /@shop/revisions", None, 200, 0),
        ("GET /@shop/revisions/1.2/changes", None, 200, 0),
        ("GET /@shop/activity", None, 200, 0),
        ("GET /@shop/stats", None, 200, 0),
        ("GET /@shop/sites", None, 200, 0),
    ] {
        let answer = tenant
            .send(&key, line, header.as_slice(), &Value::Null)
            .await;
        assert_eq!(answer.status, status, "{line}: {answer:?}");
        reads += count;
        assert_eq!(
            counts(&tenant).await,
            json!([["eve", reads, 0], ["k", 0, 2]]),
            "{line}"
        );
    }
    let path = format!("sessions/{id}/events?from=1.1");
    let mut events = tenant
        .served
        .open(&key, Method::GET, &path, &[], &Value::Null)
        .await;
    let mut text = String::new();
    while !text.contains("data:") {
        text.push_str(&String::from_utf8_lossy(
            &events.chunk().await.unwrap().unwrap(),
        ));
    }
    assert_eq!(counts(&tenant).await[0], json!(["eve", reads + 1, 0]));
}

#[tokio::test]
async fn changes_count_as_writes_and_show_until_the_session_is_erased() {
    let (tenant, id) = start().await;
    let key = tenant.key(json!({"name": "bob"})).await;
    let tagged = tenant.key(json!({"name": "t", "tag": "other"})).await;
    let by_id = format!("GET /{id}/activity");
    for (line, body, writes) in [
        ("PATCH /@shop", json!({"description": "d"}), 1),
        ("POST /@shop/rollback", json!({"to": "1.1"}), 2),
        ("DELETE /@shop", Value::Null, 3),
        ("POST /@shop/undelete", Value::Null, 4),
    ] {
        let answer = tenant.send(&key, line, &[], &body).await;
        assert_eq!(answer.status, 200, "{line}: {answer:?}");
        assert_eq!(
            counts(&tenant).await,
            json!([["bob", 0, writes], ["k", 0, 2]]),
            "{line}"
        );
        assert_eq!(
            tenant.send(&tagged, &by_id, &[], &Value::Null).await.status,
            404
        );
    }
    assert_eq!(
        tenant
            .send("psp_own", &by_id, &[], &Value::Null)
            .await
            .status,
        404
    );
    tenant.ask("POST /@shop/erase", &Value::Null).await;
    assert_eq!(tenant.ask(&by_id, &Value::Null).await.status, 404);
}

#[tokio::test]
async fn the_answer_to_a_refresh_counts_when_it_is_stored_and_when_it_is_read() {
    let (tenant, _) = start().await;
    let lock = tenant.ask("POST /@shop/lock", &json!({})).await.json();
    let held = [("psp-lock", lock["token"].as_str().unwrap())];
    let sites = tenant.get("/@shop/sites").await.json();
    let generation = &sites["sites"]["shop.test"]["generation"];
    let answer = json!({"url": "https://shop.test/refresh", "status": 200, "body": ""});
    for (line, body) in [
        (
            "POST /@shop/refresh",
            json!({"site": "shop.test", "generation": generation}),
        ),
        (
            "PUT /@shop/refresh",
            json!({"site": "shop.test", "answer": answer}),
        ),
    ] {
        let answer = tenant.send(&tenant.owner, line, &held, &body).await;
        assert_eq!(answer.status, 200, "{line}: {answer:?}");
    }
    tenant
        .get(&format!("/@shop/refresh?site=shop.test&after={generation}"))
        .await;
    assert_eq!(counts(&tenant).await, json!([["k", 1, 3]]));
}

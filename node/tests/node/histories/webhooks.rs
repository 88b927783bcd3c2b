//! The routes and commands for webhooks, through the real gateway and service. The tests take the sender's place, so no
//! endpoint is called.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use gateway::webhooks::{AddressCheck, message};
use model::shard::webhooks::{Attempt, AttemptResult, MAX_ENDPOINTS};
use reqwest::Method;
use serde_json::{Value, json};
use service::ServiceConfig;
use service::testing::FakeRegion;
use tokio::process::Command;

use super::hooks::SHARDS;
use super::served::{Answer, Served};

const URL: &str = "https://hooks.test/hush";

struct RefusesInternal;

#[async_trait]
impl AddressCheck for RefusesInternal {
    async fn check(&self, url: &str) -> Result<(), String> {
        if url.contains("internal") {
            return Err("not public".to_owned());
        }
        Ok(())
    }
}

/// A cluster of one node, and the key of an owner.
struct Owner {
    region: FakeRegion,
    served: Served,
    key: String,
}

impl Owner {
    async fn in_empty_cluster(key: String) -> Self {
        let region = FakeRegion::new(1, 1, SHARDS, &ServiceConfig::default());
        let served = Served::in_front_of(&region.service(1), Arc::clone(&region.clock)).await;
        served.gateway.set_address_check(Arc::new(RefusesInternal));
        Self {
            region,
            served,
            key,
        }
    }

    async fn start() -> Self {
        let mut owner = Self::in_empty_cluster(String::new()).await;
        owner.make_tenant("acme").await;
        owner
    }

    async fn make_tenant(&mut self, name: &str) {
        self.served
            .operate(
                Method::POST,
                "tenants",
                &json!({"name": name, "plan": "payg"}),
            )
            .await;
        let (path, key) = (
            format!("tenants/{name}/keys"),
            json!({"name": "k", "role": "owner"}),
        );
        self.key = text(&self.served.operate(Method::POST, &path, &key).await["key"]);
    }

    async fn add(&self, idempotency_key: &str, body: Value) -> Answer {
        let headers = [("idempotency-key", idempotency_key.to_owned())];
        self.served
            .ask(&self.key, Method::POST, "webhooks", &headers, &body)
            .await
    }

    async fn ask(&self, method: Method, path: &str, status: u16) -> Answer {
        let answer = self
            .served
            .ask(&self.key, method, path, &[], &Value::Null)
            .await;
        assert_eq!(answer.status, status, "{path}: {answer:?}");
        answer
    }

    async fn get(&self, path: &str) -> Value {
        self.ask(Method::GET, path, 200).await.json()
    }

    /// Answers each due event with this status. Returns the secret and the body of each.
    async fn receive(&self, status: u16) -> Vec<(String, Value)> {
        let (service, mut received) = (self.region.service(1), Vec::new());
        let queue = service.webhook_queue();
        for due in queue.due(&HashSet::new(), 10).unwrap() {
            for delivery in queue.deliveries(&due).await {
                let body = message(&due.tenant_name, &delivery.event, &delivery.details).body;
                received.push((
                    due.target.secret.clone(),
                    serde_json::from_str(&body).unwrap(),
                ));
                let attempt = Attempt {
                    place: delivery.place,
                    result: AttemptResult::Status(status),
                };
                queue.record(due.key, vec![attempt]).await.unwrap();
            }
        }
        received
    }

    /// Runs `pspd webhook`, which must succeed.
    async fn pspd(&self, line: &[&str]) -> String {
        let endpoint = format!("http://{}", self.served.gateway.addresses().http);
        let mut command = Command::new(crate::support::PSPD);
        command
            .arg("webhook")
            .args(line)
            .args(["--endpoint", &endpoint]);
        let done = command
            .env("PSP_API_KEY", &self.key)
            .output()
            .await
            .unwrap();
        assert!(done.status.success(), "{line:?}: {done:?}");
        String::from_utf8(done.stdout).unwrap()
    }
}

fn text(value: &Value) -> String {
    value.as_str().expect("a text").to_owned()
}

#[tokio::test]
async fn a_repeated_request_for_a_test_event_has_the_same_event_id() {
    let owner = Owner::start().await;
    let made = owner.add("add", json!({"url": URL})).await.json();
    let path = format!("webhooks/{}/test", text(&made["id"]));
    let mut ids = Vec::new();
    for key in ["one", "one", "two"] {
        let headers = [("idempotency-key", key.to_owned())];
        let sent = owner
            .served
            .ask(&owner.key, Method::POST, &path, &headers, &Value::Null);
        ids.push(text(&sent.await.json()["id"]));
    }
    assert!(ids[0] == ids[1] && ids[1] != ids[2], "{ids:?}");
}

#[tokio::test]
async fn an_owner_registers_tests_and_removes_an_endpoint_and_each_step_is_audited() {
    let owner = Owner::start().await;
    let made = owner
        .pspd(&["add", URL, "--events", "session.deleted,usage.mark"])
        .await;
    let made: Value = serde_json::from_str(&made).unwrap();
    assert_eq!(made["events"], json!(["session.deleted", "usage.mark"]));
    let id = text(&made["id"]);
    let (test, deliveries) = (
        format!("webhooks/{id}/test"),
        format!("webhooks/{id}/deliveries"),
    );
    let event = owner.ask(Method::POST, &test, 202).await.json();
    let first = owner.receive(500).await;
    let (secret, body) = &first[0];
    assert!(made["secret"] == *secret && gateway::WebhookSigner::new(secret).is_ok());
    let expected = json!({"id": event["id"], "type": "webhook.test", "timestamp": body["timestamp"], "tenant": "acme", "data": {}});
    assert_eq!(*body, expected);
    let state = async || {
        let last = owner.get(&deliveries).await["deliveries"][0].take();
        json!([
            last["status"],
            last["attempts"],
            last["httpStatus"],
            last["nextTry"].is_string()
        ])
    };
    assert_eq!(state().await, json!(["pending", 1, 500, true]));
    assert!(
        owner
            .pspd(&["deliveries", &id])
            .await
            .contains("answered 500")
    );
    owner.served.pass(Duration::from_secs(2));
    assert_eq!(owner.receive(204).await, first);
    assert_eq!(state().await, json!(["delivered", 2, 204, false]));
    assert!(owner.pspd(&["ls"]).await.contains(URL));
    assert!(!owner.get("webhooks").await.to_string().contains("whsec_"));
    owner.ask(Method::POST, &test, 202).await;
    assert!(owner.pspd(&["rm", &id]).await.contains(r#""discarded": 1"#));
    assert_eq!(owner.receive(204).await, []);
    owner.ask(Method::POST, &test, 404).await;
    let audit = owner.ask(Method::GET, "audit", 200).await.text;
    let words = [
        "webhook.add",
        "webhook.test",
        "webhook.remove",
        "hush",
        "whsec_",
    ];
    assert_eq!(
        words.map(|word| audit.matches(word).count()),
        [1, 2, 1, 0, 0]
    );
}

#[tokio::test]
async fn a_repeated_registration_makes_no_second_endpoint_and_no_other_tenant_finds_it() {
    let mut owner = Owner::start().await;
    let add = || owner.add("one", json!({"url": URL}));
    let (first, second) = tokio::join!(add(), add());
    assert_eq!((first.status, &first.text), (201, &second.text));
    assert_eq!(add().await.text, first.text);
    assert_eq!(
        owner
            .add("one", json!({"url": "https://other.test"}))
            .await
            .status,
        422
    );
    owner.served.pass(Duration::from_hours(25));
    assert_eq!(add().await.status, 422);
    assert_eq!(
        owner.get("webhooks").await["webhooks"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
    owner.make_tenant("other").await;
    assert_eq!(owner.get("webhooks").await, json!({"webhooks": []}));
    for (method, route) in [
        (Method::DELETE, ""),
        (Method::POST, "/test"),
        (Method::POST, "/resume"),
        (Method::GET, "/deliveries"),
    ] {
        let path = format!("webhooks/{}{route}", text(&first.json()["id"]));
        assert_eq!(
            owner.ask(method, &path, 404).await.json()["code"],
            "webhook_not_found"
        );
    }
}

#[tokio::test]
async fn a_refused_registration_says_what_is_wrong() {
    let owner = Owner::start().await;
    for number in 0..MAX_ENDPOINTS {
        assert_eq!(
            owner
                .add(&number.to_string(), json!({"url": URL}))
                .await
                .status,
            201
        );
    }
    for (body, why) in [
        (json!({"url": "hooks.test"}), "https or http"),
        (json!({"url": "ftp://hooks.test"}), "https or http"),
        (json!({"url": "https://a:hush@hooks.test"}), "no user"),
        (json!({"url": URL.repeat(100)}), "at most 2048"),
        (json!({"url": "https://internal.test"}), "not public"),
        (json!({"url": URL, "events": []}), "is empty"),
        (
            json!({"url": URL, "events": ["deleted"]}),
            "session.deleted",
        ),
        (json!({"url": URL}), "remove one"),
    ] {
        let Answer { status, text, .. } = owner.add("wrong", body).await;
        assert!(
            status == 400 && text.contains(why) && !text.contains("hush"),
            "{why}: {text}"
        );
    }
}

#[tokio::test]
async fn restored_endpoints_keep_their_secrets_and_are_paused_until_they_are_resumed() {
    let (old, folder) = (Owner::start().await, tempfile::tempdir().unwrap());
    let place = folder.path().to_str().unwrap();
    let first = old.add("one", json!({"url": URL})).await.json();
    old.add("two", json!({"url": URL})).await;
    old.served.pspd(&["backup", "create", "--to", place]).await;
    let new = Owner::in_empty_cluster(old.key.clone()).await;
    new.served
        .pspd(&["backup", "restore", "--from", place])
        .await;
    let session = new.ask(Method::POST, "sessions", 201).await.json()["id"].take();
    new.ask(Method::DELETE, &format!("sessions/{}", text(&session)), 200)
        .await;
    let queued = async {
        let mut ticks = tokio::time::interval(Duration::from_millis(50));
        while new.get("webhooks").await["webhooks"][0]["counts"]["pending"] != 1 {
            ticks.tick().await;
        }
    };
    let service = new.region.service(1);
    tokio::select! {
        () = service.run_background() => panic!("the service is closed"),
        queued = tokio::time::timeout(Duration::from_secs(30), queued) => queued.unwrap(),
    }
    assert_eq!(new.receive(200).await, []);
    let id = text(&first["id"]);
    new.ask(Method::POST, &format!("webhooks/{id}/test"), 400)
        .await;
    new.pspd(&["resume", &id]).await;
    let (secret, body) = new.receive(200).await.remove(0);
    assert!(
        first["secret"] == secret && body["data"]["session"] == session,
        "{body}"
    );
    new.pspd(&["rm", &id]).await;
    assert_eq!(new.receive(200).await, []);
    let again = new
        .served
        .pspd(&["backup", "restore", "--from", place, "--webhooks"])
        .await;
    assert!(again.contains(r#""webhooksLeftOut":["acme"]"#), "{again}");
    assert_eq!(new.receive(200).await.len(), 1);
}

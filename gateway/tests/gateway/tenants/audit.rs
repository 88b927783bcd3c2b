//! Audit logs: changes of tenants are recorded, and the log can be verified.

use std::sync::Arc;
use std::time::Duration;

use http::{Method, StatusCode};
use http_body_util::Full;
use interface::Failure;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::timeout;

use super::{
    SESSIONS, acme, create, create_key, create_tenant, delete, get, operator, patch, post, put,
    text,
};
use crate::client::{LIMIT, Protocol, request, send};
use crate::setup::{KEY, OPERATOR, Setup};

/// The records of an audit log, as the operator reads them: each action and its object.
async fn audit_records(setup: &Setup, log: &str) -> Vec<(String, String)> {
    let listed = operator(setup, Method::GET, log, Value::Null).await;
    assert_eq!(listed.status, StatusCode::OK, "{:?}", listed.json());
    let records = listed.json()["records"].take();
    let records = records.as_array().expect("a list").iter();
    let act = |it: &Value| (text(&it["what"]).to_owned(), text(&it["on"]).to_owned());
    records.map(act).collect()
}

/// Waits until an audit log ends with this record.
async fn until_written(setup: &Setup, log: &str, what: &str, on: &str) {
    let act = (what.to_owned(), on.to_owned());
    let written = async {
        while audit_records(setup, log).await.last() != Some(&act) {
            yield_now().await;
        }
    };
    timeout(LIMIT, written).await.expect("it is recorded");
}

#[tokio::test]
async fn changes_of_a_tenant_are_recorded_and_a_forged_record_is_found() {
    let (setup, owner) = acme().await;
    let other = create_tenant(&setup, "other", "payg").await;
    let made = create_key(&setup, &owner, json!({"name": "ci", "role": "reader"})).await;
    let id = text(&made["id"]).to_owned();
    let member = json!({"name": "Ada", "role": "owner"});
    put(&setup, &owner, "/api/v2/members", member).await;
    let path = format!("/api/v2/keys/{id}");
    let revoked = delete(&setup, &owner, &path).await;
    assert_eq!(revoked.status, StatusCode::OK);
    let exported = get(&setup, &owner, "/api/v2/audit").await;
    let whole = String::from_utf8(exported.body.to_vec()).expect("text");
    let verified = api::export::verify(&whole, None).expect("it is whole");
    assert_eq!(verified.tenant, "acme");
    let lines: Vec<Value> = whole
        .lines()
        .filter_map(|line| serde_json::from_str(line).ok())
        .collect();
    let audit_records: Vec<(&str, bool)> = lines
        .iter()
        .filter_map(|it| Some((it["what"].as_str()?, it["by"] == "the operator")))
        .collect();
    let expected = [
        ("key.make", true),
        ("key.make", false),
        ("tenant.change", false),
        ("key.revoke", false),
    ];
    assert_eq!(audit_records, expected);
    assert!(text(&lines[1]["on"]).starts_with(&id), "{}", lines[1]);
    assert!(text(&lines[2]["on"]).contains("Ada"), "{}", lines[2]);
    for secret in [&owner, text(&made["key"])] {
        assert!(
            !whole.contains(secret),
            "no record contains the text of a key"
        );
    }
    let changed = whole.replace("Ada", "Eve");
    assert!(api::export::verify(&changed, None).is_err());
    let others = get(&setup, &other, "/api/v2/audit").await;
    let others = String::from_utf8(others.body.to_vec()).expect("text");
    assert!(!others.contains(&id) && others.contains("\"other\""));
    // The creation of tenants is in the operator's log.
    let listed = operator(&setup, Method::GET, "tenants/default/audit", Value::Null).await;
    let made = listed.json()["records"].clone();
    assert_eq!(made[0]["what"], "tenant.make", "{made}");
    let reader = create_key(&setup, &owner, json!({"name": "r", "role": "reader"})).await;
    let refused = get(&setup, text(&reader["key"]), "/api/v2/audit").await;
    assert_eq!(refused.status, StatusCode::FORBIDDEN);
    let denied = post(&setup, text(&reader["key"]), SESSIONS, json!({})).await;
    assert_eq!(denied.status, StatusCode::FORBIDDEN);
}

#[tokio::test]
async fn no_owner_sees_what_the_operator_does_with_other_tenants() {
    let (setup, _) = acme().await;
    setup.advance_clock(Duration::from_secs(1));
    let title = json!({"title": "Ours"});
    let changed = patch(&setup, KEY, "/api/v2/tenant", title).await;
    assert_eq!(changed.status, StatusCode::OK);
    setup.advance_clock(Duration::from_secs(1));
    create_tenant(&setup, "other", "payg").await;
    let exported = get(&setup, KEY, "/api/v2/audit").await;
    let exported = String::from_utf8(exported.body.to_vec()).expect("text");
    assert!(exported.contains("Ours"), "{exported}");
    assert!(!exported.contains("acme"), "{exported}");
    let make = |name: &str| ("tenant.make".to_owned(), format!("{name}, plan payg"));
    let [acme, other] = ["acme", "other"].map(make);
    let title = ("tenant.change".to_owned(), "title Ours".to_owned());
    let own = [acme.clone(), other.clone()];
    assert_eq!(audit_records(&setup, "audit").await, own);
    assert_eq!(audit_records(&setup, "audit?after=1").await, own[1..]);
    // The merged log, where older programs of operators read these records, page by page.
    let all = [acme, title, other];
    let old = "tenants/default/audit";
    assert_eq!(audit_records(&setup, old).await, all);
    let listed = operator(&setup, Method::GET, old, Value::Null).await.json();
    for read in 1..=all.len() {
        let number = &listed["records"][read - 1]["number"];
        let rest = audit_records(&setup, &format!("{old}?after={number}")).await;
        assert_eq!(rest, all[read..], "after {number}");
    }
    assert_eq!(listed["records"][2]["number"], listed["of"]);
}

#[tokio::test]
async fn a_change_by_the_operator_is_recorded_even_if_the_connection_ends() {
    let (setup, owner) = acme().await;
    let made = create_key(&setup, &owner, json!({"name": "ci"})).await;
    let id = text(&made["id"]);
    let (begun, goes_on) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let (tells, waits) = (Arc::clone(&begun), Arc::clone(&goes_on));
    setup.tenancy.hold_revocation(async move {
        tells.notify_one();
        waits.notified().await;
    });
    let mut client = TcpStream::connect(setup.admin()).await.expect("connects");
    let revoke = format!(
        "DELETE /admin/v1/tenants/acme/keys/{id} HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {OPERATOR}\r\n\r\n"
    );
    client.write_all(revoke.as_bytes()).await.expect("written");
    timeout(LIMIT, begun.notified()).await.expect("begun");
    client.shutdown().await.expect("closed");
    let mut answer = Vec::new();
    let ended = timeout(LIMIT, client.read_to_end(&mut answer)).await;
    ended.expect("in time").expect("closed in order");
    assert!(answer.is_empty(), "the server closes without an answer");
    goes_on.notify_one();
    until_written(&setup, "tenants/acme/audit", "key.revoke", id).await;
}

#[tokio::test]
async fn an_erasure_is_recorded_even_if_its_client_disconnects_or_its_outcome_is_unknown() {
    let setup = Setup::new().await;
    let session = create(&setup, KEY, json!({})).await.to_string();
    let path = format!("{SESSIONS}/{session}/erase");
    let log = "tenants/default/audit";
    setup.fake.fail_next(Failure::Unknown);
    let unknown = post(&setup, KEY, &path, Value::Null).await;
    assert_eq!(unknown.code(), "outcome_unknown");
    let on = format!("outcome_unknown: {session}");
    until_written(&setup, log, "session.erase failed", &on).await;
    let gate = Arc::new(Notify::new());
    *setup.fake.gate.lock() = Some(Arc::clone(&gate));
    let erase = request(Method::POST, setup.http(), &path).body(Full::default());
    let erase = send(setup.http(), Protocol::Http2, erase.expect("well formed"));
    let begun = async {
        // The waiting request holds a third reference to the gate, beside the store and this test.
        while Arc::strong_count(&gate) < 3 {
            yield_now().await;
        }
    };
    tokio::select! {
        early = erase => panic!("it waits at the gate: {early:?}"),
        begun = timeout(LIMIT, begun) => begun.expect("begun"),
    }
    // The connection is closed. This request gives the server time to notice.
    get(&setup, KEY, "/health").await;
    gate.notify_one();
    until_written(&setup, log, "session.erase", &session).await;
}

#[tokio::test]
async fn refused_changes_are_not_recorded_as_done() {
    let (setup, _) = acme().await;
    let plans = operator(&setup, Method::GET, "plans", Value::Null).await;
    let plan = plans.json()["plans"]["free"].take();
    let logs = async || {
        (
            audit_records(&setup, "audit").await,
            audit_records(&setup, "tenants/acme/audit").await,
        )
    };
    let before = logs().await;
    let none = json!({"name": "new", "plan": "none"});
    let taken = json!({"name": "acme", "plan": "payg"});
    let correction = json!({"microDollars": 1, "text": ""});
    for (method, path, body) in [
        (Method::POST, "tenants", none),
        (Method::POST, "tenants", taken),
        (Method::PUT, "plans/Gold", plan),
        (Method::PATCH, "tenants/acme", json!({"plan": "none"})),
        (Method::POST, "tenants/acme/keys", json!({"name": ""})),
        (Method::POST, "tenants/acme/corrections", correction),
    ] {
        let refused = operator(&setup, method, path, body.clone()).await;
        assert_eq!(refused.code(), "invalid_request", "{path} {body}");
    }
    assert_eq!(logs().await, before);
    // The record is written but the answer is lost, so the tenant is not made.
    setup.tenancy.lose_next_audit_answer();
    let body = json!({"name": "new", "plan": "payg"});
    let refused = operator(&setup, Method::POST, "tenants", body).await;
    assert_eq!(refused.code(), "unavailable");
    let shown = operator(&setup, Method::GET, "tenants/new", Value::Null).await;
    assert_eq!(shown.status, StatusCode::NOT_FOUND);
    let on = "unavailable: new, plan payg";
    until_written(&setup, "audit", "tenant.make failed", on).await;
}

#[tokio::test]
async fn if_one_of_several_changes_is_refused_none_is_made() {
    let (setup, owner) = acme().await;
    let path = "/api/v2/tenant";
    let both = json!({"title": "New", "alertsMicroDollars": [-1]});
    let refused = patch(&setup, &owner, path, both).await;
    assert_eq!(refused.status, StatusCode::BAD_REQUEST);
    let shown = get(&setup, &owner, path).await.json();
    assert_ne!(shown["title"], "New");
}

#[tokio::test]
async fn a_tenant_can_be_changed_with_the_content_type_of_merge_patches() {
    let setup = Setup::new().await;
    let patch = request(Method::PATCH, setup.http(), "/api/v2/tenant")
        .header("content-type", "application/merge-patch+json")
        .body(Full::from(r#"{"title":"Ours"}"#))
        .expect("well formed");
    let changed = send(setup.http(), Protocol::Http2, patch).await;
    assert_eq!(changed.status, StatusCode::OK, "{:?}", changed.json());
    assert_eq!(changed.json()["title"], "Ours");
}

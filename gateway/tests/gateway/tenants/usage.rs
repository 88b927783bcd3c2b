//! Exports and invoices.

use std::collections::BTreeSet;

use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};
use http::{Method, StatusCode};
use model::id::SessionId;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::{acme, create_key, create_tenant, get, id_of, operator, text};
use crate::setup::Setup;

/// Recomputes a ledger's hash from its export, as a customer's script does.
fn chained(lines: &[Value]) -> String {
    let mut hash = hex::encode([0; 32]);
    for line in lines {
        let what = match text(&line["kind"]) {
            "session" => format!(
                "session\n{}\n{}",
                text(&line["session"]),
                text(&line["month"])
            ),
            _ => format!(
                "correction\n{}\n{}\n{}",
                text(&line["id"]),
                line["microDollars"],
                text(&line["text"])
            ),
        };
        let (number, invoice) = (&line["number"], text(&line["invoice"]));
        let whole = format!("{hash}\n{number}\n{invoice}\n{}\n{what}\n", line["at"]);
        hash = hex::encode(Sha256::digest(whole));
        assert_eq!(hash, text(&line["hash"]));
    }
    hash
}

#[tokio::test]
async fn an_export_is_complete_and_signed_and_the_invoice_is_its_sum() {
    let (setup, owner) = acme().await;
    let id = id_of(&setup, "acme").await;
    for _ in 0..1200 {
        let session = SessionId::from_bytes(rand::random());
        setup.tenancy.activate(id, session).expect("books");
    }
    let body = json!({"id": "ab".repeat(16), "microDollars": -700, "text": "sorry, \"again\""});
    for _ in 0..2 {
        let path = "tenants/acme/corrections";
        let made = operator(&setup, Method::POST, path, body.clone()).await;
        assert_eq!(made.status, StatusCode::CREATED);
    }
    let other = json!({"id": "ab".repeat(16), "microDollars": -1, "text": "another"});
    let other = operator(&setup, Method::POST, "tenants/acme/corrections", other).await;
    other.assert_error(409, "correction_exists");
    let exported = get(&setup, &owner, "/api/v2/usage/export").await;
    let whole = String::from_utf8(exported.body.to_vec()).expect("text");
    let mut lines: Vec<Value> = whole
        .lines()
        .map(|line| serde_json::from_str(line).expect("json"))
        .collect();
    let head = lines.pop().expect("a head")["head"].clone();
    assert_eq!(lines.len(), 1201);
    assert_eq!(head["records"], 1201);
    assert_eq!(text(&head["hash"]), chained(&lines));
    let bytes = |name: &str| hex::decode(text(&head[name])).expect("hex");
    let said = format!("psp usage head 1\nacme\n1201\n{}\n", text(&head["hash"]));
    let public = UnparsedPublicKey::new(&ED25519, bytes("publicKey"));
    assert!(public.verify(said.as_bytes(), &bytes("signature")).is_ok());
    assert!(
        public
            .verify(b"something else", &bytes("signature"))
            .is_err()
    );

    other_formats_have_the_same_records(&setup, &owner).await;
    let invoice = get(&setup, &owner, "/api/v2/invoices/2026-01").await.json();
    assert_eq!(invoice["activeSessions"], 1200);
    assert_eq!(invoice["totalMicroDollars"], 1200 * 10_000 - 700);
    let of = async |month: &str| {
        let path = format!("/api/v2/invoices/{month}");
        get(&setup, &owner, &path).await.status.as_u16()
    };
    assert_eq!(of("2026-02").await, 404, "the month has not begun");
    assert_eq!(of("2025-12").await, 404, "the tenant did not exist yet");
    assert_eq!([of("soon").await, of("2026-1").await], [400, 400]);
    for wrong in ["format=xml", "after=-1", "after=x"] {
        let path = format!("/api/v2/usage/export?{wrong}");
        let reply = get(&setup, &owner, &path).await;
        assert_eq!(reply.status, StatusCode::BAD_REQUEST, "{wrong}");
    }
}

/// Checks a partial export, and the formats CloudEvents and CSV.
async fn other_formats_have_the_same_records(setup: &Setup, owner: &str) {
    let resumed = get(setup, owner, "/api/v2/usage/export?after=1200").await;
    let resumed = String::from_utf8(resumed.body.to_vec()).expect("text");
    assert_eq!(resumed.lines().count(), 2);
    let events = get(setup, owner, "/api/v2/usage/export?format=cloudevents").await;
    let events = events.json();
    let ids: BTreeSet<&str> = events
        .as_array()
        .expect("a batch")
        .iter()
        .map(|event| text(&event["id"]))
        .collect();
    assert_eq!(ids.len(), 1202, "each has an id of its own");
    assert_eq!(
        [&events[0]["subject"], &events[1201]["subject"]],
        ["acme"; 2]
    );
    let table = get(setup, owner, "/api/v2/usage/export?format=csv").await;
    let table = String::from_utf8(table.body.to_vec()).expect("text");
    assert!(table.contains(",-700,\"sorry, \"\"again\"\"\","), "{table}");
    assert_eq!(table.lines().count(), 1203);
    let head = table.lines().next_back().expect("a head");
    assert!(head.starts_with(",,,,head,,,,,\"{"), "{head}");
    assert!(table.ends_with("\r\n"), "{head}");
}

#[tokio::test]
async fn one_person_is_one_member_however_the_name_is_spelled() {
    let setup = Setup::new().await;
    let owner = create_tenant(&setup, "acme", "professional").await;
    let members = "tenants/acme/members";
    for name in [" Dev@Example.com", "dev@example.com "] {
        let member = json!({"name": name, "role": "member"});
        let tenant = operator(&setup, Method::PUT, members, member).await.json();
        assert_eq!(
            (&tenant["developers"], &tenant["members"][0]["name"]),
            (&json!(1), &json!("Dev@Example.com"))
        );
    }
    let body = json!({"name": "k", "member": "DEV@example.com"});
    let key = create_key(&setup, &owner, body).await;
    assert_eq!(key["member"], "Dev@Example.com");
    let path = format!("{members}?name=dev@example.com");
    let tenant = operator(&setup, Method::DELETE, &path, Value::Null)
        .await
        .json();
    assert_eq!(tenant["members"], json!([]));
}

#[tokio::test]
async fn a_patch_with_one_bad_field_changes_nothing() {
    let setup = Setup::new().await;
    create_tenant(&setup, "acme", "free").await;
    for bad in [
        json!({"teams": 0}),
        json!({"copies": {"mode": "geo-async"}}),
    ] {
        let mut body = bad;
        (body["plan"], body["suspended"]) = ("enterprise".into(), true.into());
        let refused = operator(&setup, Method::PATCH, "tenants/acme", body).await;
        assert_eq!(refused.status, StatusCode::BAD_REQUEST);
    }
    let body = json!({"title": "Acme", "teams": 2});
    let tenant = operator(&setup, Method::PATCH, "tenants/acme", body)
        .await
        .json();
    let expected = [json!("free"), json!(false), json!(2), json!(2)];
    assert_eq!(
        ["plan", "suspended", "teams", "version"].map(|name| tenant[name].clone()),
        expected
    );
}

//! How keys with `prefix` or `noDelete` are made, rotated and audited.

use model::format::Format;
use serde_json::{Value, json};

use super::{acme, create_key, create_tenant, delete, get, post, text};
use crate::setup::Setup;

const KEYS: &str = "/api/v2/keys";

#[tokio::test]
async fn the_limits_of_a_key_are_audited_and_outlive_its_rotation() {
    let (setup, owner) = acme().await;
    let wanted = json!({"name": "n".repeat(200), "prefix": "ci.", "noDelete": true});
    let made = create_key(&setup, &owner, wanted).await;
    let path = format!("{KEYS}/{}/rotate", text(&made["id"]));
    let rotated = post(&setup, &owner, &path, Value::Null).await.json();
    for key in [made, rotated] {
        assert_eq!(
            json!([key["prefix"], key["noDelete"]]),
            json!(["ci.*", true])
        );
        let key = text(&key["key"]);
        let refused = delete(&setup, key, "/api/v2/sessions/@ci.a").await;
        assert_eq!(refused.json()["reason"], "no_delete");
        let refused = get(&setup, key, "/api/v2/sessions/@prod").await;
        assert_eq!(refused.code(), "out_of_scope");
    }
    let log = get(&setup, &owner, "/api/v2/audit").await;
    assert!(String::from_utf8_lossy(&log.body).contains("for ci.* noDelete, nnn"));
}

#[tokio::test]
async fn a_limit_that_would_not_hold_is_refused() {
    let setup = Setup::with_format(Format(14)).await;
    let owner = create_tenant(&setup, "acme", "payg").await;
    for (mut wanted, code) in [
        (json!({"prefix": "*"}), "invalid_request"),
        (json!({"prefix": "ci.*.eu"}), "invalid_request"),
        (json!({"prefix": "ci.*", "tag": "ci"}), "invalid_request"),
        (
            json!({"noDelete": true, "role": "owner"}),
            "invalid_request",
        ),
        (json!({"prefix": "ci.*"}), "upgrading"),
        (json!({"noDelete": true}), "upgrading"),
    ] {
        wanted["name"] = json!("k");
        let refused = post(&setup, &owner, KEYS, wanted.clone()).await;
        assert_eq!(refused.code(), code, "{wanted}");
    }
}

//! The server's rule for credentials, against the vectors that the client packages also run.

use document::site::digests;
use serde_json::{Value, json};

const VECTORS: &str = include_str!("../../clients/tests/sharing/credentials.json");

#[test]
fn the_server_finds_the_credentials_that_the_vectors_name() {
    let vectors: Value = serde_json::from_str(VECTORS).unwrap();
    for kind in ["storage", "cookies"] {
        for vector in vectors[kind].as_array().unwrap() {
            let mut entry = json!({"name": vector["name"], "value": vector["value"]});
            let body = if kind == "storage" {
                json!({"origins": [{"origin": "https://shop.test", "localStorage": [entry]}]})
            } else {
                entry["domain"] = json!("shop.test");
                entry["httpOnly"] = vector["httpOnly"].clone();
                json!({"cookies": [entry]})
            };
            let stored = document::create(&body.to_string().into()).unwrap();
            let digest = digests(&stored.sections).unwrap().remove(0);
            assert_eq!(
                vector["isCredential"],
                digest.credentials.is_some(),
                "{vector}"
            );
            assert_eq!(
                vector["isRefreshToken"],
                digest.refresh_tokens.is_some(),
                "{vector}"
            );
        }
    }
}

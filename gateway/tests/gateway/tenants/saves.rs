//! Saves of logins: unusable cookies replace nothing, and tenants take turns with large conversions.

use std::cell::Cell;

use futures::StreamExt as _;
use futures::future::join;
use futures::stream::FuturesUnordered;
use http::StatusCode;
use serde_json::{Value, json};

use super::{SESSIONS, acme, create, post, put};
use crate::setup::KEY;

fn cookie(name: &str, value: &str) -> Value {
    json!({"name": name, "value": value, "domain": "shop.test"})
}

#[tokio::test]
async fn a_save_without_a_format_needs_a_cookie_that_a_browser_accepts() {
    let (setup, owner) = acme().await;
    let id = create(&setup, &owner, json!({})).await;
    let (good, bad) = (cookie("sid", "a"), cookie("sid", "a; b=2"));
    for (query, cookies, status) in [
        ("?replace=login", json!([bad]), 400),
        ("?replace=login", json!([cookie("", "")]), 400),
        ("?replace=login", json!([bad, good]), 200),
        ("?replace=login", json!([]), 200),
        ("?replace=login&format=psp", json!([bad]), 200),
        ("", json!([bad]), 200),
    ] {
        let body = json!({"cookies": cookies, "origins": []});
        let reply = put(&setup, &owner, &format!("{SESSIONS}/{id}{query}"), body).await;
        assert_eq!(reply.status.as_u16(), status, "{query} {cookies}");
    }
}

#[tokio::test]
async fn a_large_conversion_does_not_wait_for_all_those_of_another_tenant() {
    let (setup, owner) = acme().await;
    // The conversion refuses this body at its end, so the store has no work.
    let heavy = Value::Array(vec![cookie("a", ";"); 15_000]);
    let large = Value::Array(vec![cookie("a", &"b".repeat(4000)); 80]);
    let mut saves: FuturesUnordered<_> = (0..24)
        .map(|_| post(&setup, KEY, SESSIONS, heavy.clone()))
        .collect();
    let first = saves.next().await.expect("an answer");
    first.assert_error(400, "invalid_document");
    let waiting = Cell::new(saves.len());
    let loud = async {
        while saves.next().await.is_some() {
            waiting.set(saves.len());
        }
    };
    let quiet = async {
        let reply = post(&setup, &owner, SESSIONS, large).await;
        assert_eq!(reply.status, StatusCode::CREATED);
        assert!(waiting.get() > 3, "it passed {} saves", waiting.get());
    };
    join(loud, quiet).await;
}

//! A repeated load needs only its version from the store, and its response is that of the first load.

use std::sync::atomic::Ordering;
use std::time::Duration;

use http::Method;
use interface::Refused;
use serde_json::json;

use crate::client::{Reply, get, post, request, send_http1};
use crate::setup::{NOW, Setup};

/// A login that is worth compressing. Its cookie expires in a minute.
fn login(letter: &str) -> String {
    let (value, expires) = (letter.repeat(2000), NOW / 1000 + 60);
    let cookie = json!({"name": "sid", "value": value, "domain": "shop.test", "path": "/", "expires": expires});
    json!({"cookies": [cookie]}).to_string()
}

async fn stored() -> (Setup, String) {
    let setup = Setup::new().await;
    let created = post(setup.http(), "/api/v2/sessions", login("a")).await;
    let path = created.header("location").to_owned();
    (setup, path)
}

async fn load(setup: &Setup, path: &str, coding: &str) -> Reply {
    let request = request(Method::GET, setup.http(), path).header("accept-encoding", coding);
    let mut reply = send_http1(setup.http(), request, "").await;
    for name in ["date", "x-request-id", "psp-consistency"] {
        reply.headers.remove(name);
    }
    reply
}

#[tokio::test]
async fn each_format_and_coding_needs_the_document_once() {
    let (setup, path) = stored().await;
    for format in ["psp", "playwright", "netscape"] {
        for coding in ["identity", "gzip", "zstd"] {
            let path = format!("{path}?format={format}");
            let first = load(&setup, &path, coding).await;
            let second = load(&setup, &path, coding).await;
            assert_eq!(setup.fake.documents_read.swap(0, Ordering::SeqCst), 1);
            assert_eq!(second.status.as_u16(), 200);
            assert_eq!(first.body.len() > 2000, coding == "identity");
            assert_eq!((first.headers, first.body), (second.headers, second.body));
        }
    }
}

#[tokio::test]
async fn a_cached_response_hides_no_change_refusal_or_expiry() {
    let (setup, path) = stored().await;
    get(setup.http(), &path).await;
    let put = request(Method::PUT, setup.http(), &path).header("content-type", "application/json");
    send_http1(setup.http(), put, login("b")).await;
    let changed = get(setup.http(), &path).await;
    assert_eq!(changed.json()["cookies"][0]["value"], "b".repeat(2000));
    assert!(!changed.headers.contains_key("psp-warning"));

    setup.fake.fail_next(Refused::NotFound.into());
    assert_eq!(get(setup.http(), &path).await.status.as_u16(), 404);

    setup.advance_clock(Duration::from_secs(61));
    let late = get(setup.http(), &path).await;
    assert!(late.header("psp-warning").contains("cookies have expired"));
    assert_eq!(setup.fake.documents_read.load(Ordering::SeqCst), 2);
}

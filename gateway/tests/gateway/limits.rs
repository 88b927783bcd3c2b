//! Limits: decompression bombs, too many requests, slow clients and draining; also the admin listener.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gateway::LimitsConfig;
use http::{Method, Request, StatusCode};
use http_body_util::Full;
use model::limits::MAX_DOCUMENT_BYTES;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::client::{
    LIMIT, Protocol, assert_raw_answer, get, post, post_encoded, raw, request, send, send_http1,
};
use crate::http1::still_serves;
use crate::setup::{KEY, Setup};

const SESSIONS: &str = "/api/v2/sessions";

async fn packed(setup: &Setup, coding: &str, body: Vec<u8>) -> (u16, String) {
    let reply = post_encoded(setup.http(), coding, body).await;
    (reply.status.as_u16(), reply.code())
}

fn gzip(length: usize) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    let zeros = vec![b' '; 1024 * 1024];
    for _ in 0..length / zeros.len() {
        encoder.write_all(&zeros).expect("encoded");
    }
    encoder.finish().expect("encoded")
}

#[tokio::test]
async fn decompression_bombs_are_413() {
    let setup = Setup::new().await;
    let bomb = gzip(512 * 1024 * 1024);
    assert!(bomb.len() < 1024 * 1024);
    let too_large = (413, "body_too_large".to_owned());
    assert_eq!(packed(&setup, "gzip", bomb.clone()).await, too_large);
    let mut twice = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    twice.write_all(&bomb).expect("encoded");
    assert_eq!(
        packed(&setup, "gzip, gzip", twice.finish().expect("encoded")).await,
        too_large
    );
    // A small body may grow a lot, and an ordinary body may begin with a long repetition.
    let noise: Vec<u8> = (0..300_000).map(|_| rand::random()).collect();
    let mut front = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    front.write_all(&vec![b' '; 4 << 20]).expect("encoded");
    write!(front, r#"{{"name":"{}"}}"#, hex::encode(noise)).expect("encoded");
    let front = packed(&setup, "gzip", front.finish().expect("encoded")).await;
    assert_eq!(front.0, 201);
    let mut padded = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    let spaces = vec![b' '; 512 * 1024];
    padded.write_all(&spaces).expect("encoded");
    padded.write_all(b"{}").expect("encoded");
    let padded = packed(&setup, "gzip", padded.finish().expect("encoded")).await;
    assert_eq!(padded.0, 201);
    let zeros = vec![b' '; MAX_DOCUMENT_BYTES + 1];
    let zeros = zstd::encode_all(zeros.as_slice(), 3).expect("zstd");
    assert_eq!(packed(&setup, "zstd", zeros).await, too_large);
    still_serves(setup.http()).await;
}

#[tokio::test]
async fn a_zstd_body_that_wants_a_huge_window_is_refused() {
    let setup = Setup::new().await;
    let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 3).expect("made");
    encoder.window_log(27).expect("allowed");
    encoder
        .write_all(&vec![b' '; 1024 * 1024])
        .expect("encoded");
    let body = encoder.finish().expect("encoded");
    assert_eq!(
        packed(&setup, "zstd", body).await,
        (400, "invalid_content_coding".to_owned())
    );
}

#[tokio::test]
async fn a_document_of_the_largest_size_goes_in_and_out_and_one_more_byte_does_not() {
    let setup = Setup::new().await;
    let (head, tail) = ("{\"name\":\"big\",\"blob\":\"", "\"}");
    let filler = "x".repeat(MAX_DOCUMENT_BYTES - head.len() - tail.len());
    let body = format!("{head}{filler}{tail}");
    assert_eq!(body.len(), MAX_DOCUMENT_BYTES);
    let ask =
        request(Method::POST, setup.http(), SESSIONS).header("content-type", "application/json");
    let ask = ask
        .header("prefer", "return=minimal")
        .body(Full::new(Bytes::from(body.clone())));
    let made = send(setup.http(), Protocol::Http2, ask.expect("well formed")).await;
    assert_eq!(made.status, StatusCode::CREATED);
    let back = get(setup.http(), made.header("location")).await;
    assert_eq!(back.status, StatusCode::OK);
    assert!(back.body.len() > MAX_DOCUMENT_BYTES);
    let larger = post(setup.http(), SESSIONS, format!("{body} ")).await;
    larger.assert_error(413, "body_too_large");
}

#[tokio::test]
async fn bodies_above_the_memory_limit_are_503_at_once() {
    let setup = Setup::with_limits(|limits| limits.body_bytes = 64 * 1024).await;
    let body = format!("{{\"x\":\"{}\"}}", "y".repeat(100_000));
    let reply = post(setup.http(), SESSIONS, body).await;
    reply.assert_error(503, "overloaded");
    assert_eq!(reply.header("retry-after"), "1");
    assert!(setup.fake.writes().is_empty());
    still_serves(setup.http()).await;
}

/// A storage state with an origin of `host_bytes` and so many empty databases.
fn state_that_grows(host_bytes: usize, databases: usize) -> String {
    let origin = format!("https://{}", "a".repeat(host_bytes));
    let origins = [json!({"origin": origin, "indexedDB": vec![json!({}); databases]})];
    json!({"cookies": [], "origins": origins}).to_string()
}

#[tokio::test]
async fn a_short_state_counts_against_the_limits_with_its_converted_size() {
    let setup = Setup::with_limits(|limits| limits.body_bytes = 256 * 1024).await;
    let reply = post(setup.http(), SESSIONS, state_that_grows(2000, 500)).await;
    reply.assert_error(503, "overloaded");
    let reply = post(setup.http(), SESSIONS, state_that_grows(30_000, 3000)).await;
    reply.assert_error(413, "body_too_large");
    assert!(setup.fake.writes().is_empty());
    still_serves(setup.http()).await;
}

#[tokio::test]
async fn one_request_too_many_is_503_at_once_and_the_others_finish() {
    let setup = Setup::with_limits(|limits| limits.requests = 2).await;
    let gate = Arc::new(Notify::new());
    *setup.fake.gate.lock() = Some(Arc::clone(&gate));
    let mut waiting = JoinSet::new();
    for _ in 0..3 {
        let address = setup.http();
        waiting.spawn(async move { post(address, SESSIONS, "{}").await });
    }
    let refused = timeout(LIMIT, waiting.join_next())
        .await
        .expect("at once")
        .expect("one")
        .expect("no panic");
    refused.assert_error(503, "overloaded");
    *setup.fake.gate.lock() = None;
    while !waiting.is_empty() {
        gate.notify_waiters();
        if let Ok(Some(done)) = timeout(Duration::from_millis(5), waiting.join_next()).await {
            assert_eq!(done.expect("no panic").status, StatusCode::CREATED);
        }
    }
}

#[tokio::test]
async fn a_write_that_takes_too_long_is_504_and_a_read_503() {
    let limit = Duration::from_millis(30);
    let setup = Setup::with_limits(|limits| limits.request_timeout = limit).await;
    *setup.fake.gate.lock() = Some(Arc::default());
    let write = post(setup.http(), SESSIONS, "{}").await;
    write.assert_error(504, "outcome_unknown");
    let read = get(setup.http(), SESSIONS).await;
    read.assert_error(503, "unavailable");
}

#[tokio::test]
async fn a_body_that_stops_is_408_and_a_head_that_stops_ends_the_connection() {
    let limits = LimitsConfig {
        body_idle_timeout: Duration::from_millis(50),
        header_timeout: Duration::from_millis(50),
        ..LimitsConfig::default()
    };
    let setup = Setup::with(limits, None).await;
    let head = format!(
        "POST {SESSIONS} HTTP/1.1\r\nhost: x\r\nx-api-key: {KEY}\r\ncontent-length: 10\r\n\r\n{{"
    );
    let answer = raw(setup.http(), head.as_bytes(), false).await;
    assert_raw_answer(&answer, 408, "request_timeout");
    let answer = raw(setup.http(), b"GET / HTTP/1.1\r\nx-never", false).await;
    assert!(
        answer.is_empty() || answer.starts_with("HTTP/1.1 408"),
        "{answer}"
    );
}

#[tokio::test]
async fn the_deadline_grows_with_the_body_and_stays_within_the_models_bound() {
    let setup = Setup::new().await;
    post(setup.http(), SESSIONS, "{}").await;
    let body = format!("{{\"x\":\"{}\"}}", "y".repeat(5 * 1024 * 1024));
    post(setup.http(), SESSIONS, body).await;
    let times: Vec<_> = setup
        .fake
        .writes()
        .iter()
        .map(|write| write.not_after.0 - crate::setup::NOW)
        .collect();
    assert_eq!(times, [10_000, 15_000]);
}

#[tokio::test]
async fn the_idempotency_key_of_a_create_chooses_the_slot() {
    let setup = Setup::new().await;
    for _ in 0..2 {
        let ask = request(Method::POST, setup.http(), SESSIONS).header("idempotency-key", "k-1");
        send_http1(setup.http(), ask, "").await;
    }
    let writes = setup.fake.writes();
    let [first, second] = writes.as_slice() else {
        panic!("two writes")
    };
    let tag = first.idempotency.expect("keyed");
    assert_eq!(first.idempotency, second.idempotency);
    assert_eq!(
        first.session.slot(),
        model::placement::slot_for_idempotency_key(&tag.key)
    );
    assert_eq!(second.session.slot(), first.session.slot());
    assert_ne!(first.session, second.session);
    assert_ne!(first.request, second.request);
}

async fn admin(setup: &Setup, method: Method, path: &str) -> crate::client::Reply {
    let ask = Request::builder()
        .method(method)
        .uri(path)
        .header("host", "x")
        .header("origin", "http://x");
    let ask = ask.body(Full::default()).expect("well formed");
    send(setup.admin(), Protocol::Http1, ask).await
}

#[tokio::test]
async fn the_client_listener_shows_readiness_without_the_reasons() {
    let setup = Setup::new().await;
    assert_eq!(get(setup.http(), "/readyz").await.status, 200);
    setup.gateway.announce_drain();
    assert_eq!(get(setup.http(), "/readyz").await.status, 503);
    let sick = Setup::new().await;
    sick.hooks.unready.lock().push("disk".to_owned());
    let reply = get(sick.http(), "/readyz").await;
    assert_eq!(reply.status, 503);
    assert_eq!(reply.json(), json!({"ready": false, "reasons": []}));
}

#[tokio::test]
async fn the_admin_listener_shows_the_state_of_the_node() {
    let setup = Setup::new().await;
    let get = async |path| admin(&setup, Method::GET, path).await;
    assert_eq!(
        get("/livez").await.json(),
        json!({"live": true, "reasons": []})
    );
    let ready = get("/readyz").await;
    assert_eq!(ready.status, StatusCode::OK);
    assert_eq!(
        ready.json(),
        json!({"ready": true, "reasons": [], "leaderless": ["meta"], "meta_stale": false})
    );
    setup.hooks.unready.lock().push("disk sick".to_owned());
    let unready = get("/readyz").await;
    assert_eq!(unready.status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(unready.json()["reasons"], json!(["disk sick"]));
    let metrics = get("/metrics").await;
    assert_eq!(metrics.body, "psp_up 1\n");
    assert!(
        metrics
            .header("content-type")
            .starts_with("text/plain; version=0.0.4")
    );
    assert_eq!(get("/admin/v1/cluster").await.json(), json!({"nodes": []}));
    assert_eq!(get("/admin/v1/nothing").await.status, StatusCode::NOT_FOUND);
    assert_eq!(get("/api/v2/sessions").await.status, StatusCode::NOT_FOUND);
    let wrong = get("/admin/v1/upgrade").await;
    assert_eq!(
        (wrong.status.as_u16(), wrong.header("allow")),
        (405, "POST")
    );
    let foreign = admin(&setup, Method::POST, "/admin/v1/upgrade").await;
    assert_eq!(foreign.status, StatusCode::FORBIDDEN);
    let reply = admin(&setup, Method::POST, "/metrics").await;
    assert_eq!(reply.status, StatusCode::METHOD_NOT_ALLOWED);
    for path in ["/livez", "/metrics", "/admin/v1/cluster"] {
        let reply = crate::client::get(setup.http(), path).await;
        assert_eq!(reply.status, StatusCode::NOT_FOUND, "{path} is not public");
    }
}

#[tokio::test]
async fn draining_finishes_running_requests_and_accepts_no_more() {
    let setup = Setup::new().await;
    let (http, fake) = (setup.http(), Arc::clone(&setup.fake));
    let gate = Arc::new(Notify::new());
    *fake.gate.lock() = Some(Arc::clone(&gate));
    let mut idle = TcpStream::connect(http).await.expect("connects");
    idle.write_all(b"GET /health HTTP/1.1\r\nhost: x\r\n\r\n")
        .await
        .expect("written");
    idle.read_exact(&mut [0; 12]).await.expect("served");
    let mut tasks = JoinSet::new();
    tasks.spawn(async move { post(http, SESSIONS, "{}").await.status.as_u16() });
    let begun = async {
        // The write waits at the gate. It can only be released once it is there.
        while TcpStream::connect(http).await.is_ok() && fake.writes().is_empty() {
            gate.notify_one();
            tokio::task::yield_now().await;
        }
    };
    timeout(LIMIT, begun).await.expect("begun");
    timeout(LIMIT, setup.gateway.drain(Duration::from_secs(10)))
        .await
        .expect("drained");
    let status = tasks.join_next().await.expect("one").expect("no panic");
    assert_eq!(status, 201);
    assert!(
        TcpStream::connect(http).await.is_err(),
        "no connection is accepted"
    );
    let mut rest = Vec::new();
    timeout(LIMIT, idle.read_to_end(&mut rest))
        .await
        .expect("ended")
        .expect("closed in order");
}

#[tokio::test]
async fn draining_ends_when_its_time_is_over() {
    let setup = Setup::new().await;
    let http = setup.http();
    *setup.fake.gate.lock() = Some(Arc::default());
    let mut stuck = TcpStream::connect(http).await.expect("connects");
    let ask = format!("GET {SESSIONS} HTTP/1.1\r\nhost: x\r\nx-api-key: {KEY}\r\n\r\n");
    stuck.write_all(ask.as_bytes()).await.expect("written");
    get(http, "/health").await;
    timeout(LIMIT, setup.gateway.drain(Duration::from_millis(50)))
        .await
        .expect("drained");
    let ended = timeout(LIMIT, stuck.read(&mut [0])).await.expect("ended");
    assert!(matches!(ended, Ok(0) | Err(_)), "{ended:?}");
}

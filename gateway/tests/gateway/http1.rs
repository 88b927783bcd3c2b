//! HTTP/1.1 with malformed and unusual input: each gets the documented error, and the next request is served.

use std::net::SocketAddr;
use std::num::NonZeroU32;

use bytes::Bytes;
use http::{Method, StatusCode};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use crate::client::{assert_raw_answer, get, post, post_encoded, raw, request, send_http1};
use crate::setup::{KEY, Setup};

const SESSIONS: &str = "/api/v2/sessions";

pub(crate) async fn still_serves(address: SocketAddr) {
    let reply = post(address, SESSIONS, "{\"name\":\"after\"}").await;
    assert_eq!(reply.status, StatusCode::CREATED);
}

async fn put_raw(address: SocketAddr, headers: &str, body: &[u8]) -> String {
    let head = format!(
        "POST {SESSIONS} HTTP/1.1\r\nhost: x\r\nx-api-key: {KEY}\r\ncontent-type: application/json\r\n{headers}\r\n"
    );
    raw(address, &[head.as_bytes(), body].concat(), true).await
}

#[tokio::test]
async fn json_too_deep_is_400_with_the_place() {
    let setup = Setup::new().await;
    let deep = format!("{{\"x\":{}{}}}", "[".repeat(1000), "]".repeat(1000));
    let reply = post(setup.http(), SESSIONS, deep).await;
    assert_eq!(reply.status, StatusCode::BAD_REQUEST);
    assert_eq!(reply.code(), "invalid_document");
    assert!(
        reply.json()["error"]
            .as_str()
            .expect("text")
            .contains("128 levels")
    );
    still_serves(setup.http()).await;
}

#[tokio::test]
async fn ten_megabytes_of_keys_are_stored_or_refused() {
    let setup = Setup::new().await;
    let mut body = String::from("{\"a\":0");
    let mut number = 0;
    while body.len() < 10 * 1024 * 1024 {
        number += 1;
        body.push_str(&format!(",\"key{number}\":{number}"));
    }
    body.push('}');
    let reply = post(setup.http(), SESSIONS, body).await;
    assert!(
        matches!(reply.status.as_u16(), 201 | 400 | 413),
        "{}",
        reply.status
    );
    still_serves(setup.http()).await;
}

#[tokio::test]
async fn invalid_utf8_is_400_with_the_offset() {
    let setup = Setup::new().await;
    let reply = post(setup.http(), SESSIONS, &b"{\"name\":\"\xff\"}"[..]).await;
    assert_eq!(reply.status, StatusCode::BAD_REQUEST);
    assert_eq!(
        reply.json()["error"],
        "the body is not UTF-8: the first wrong byte is at offset 9"
    );
    still_serves(setup.http()).await;
}

#[tokio::test]
async fn a_truncated_body_is_400_and_stores_nothing() {
    let setup = Setup::new().await;
    let answer = put_raw(setup.http(), "content-length: 100\r\n", b"{\"name\":\"cut").await;
    assert_raw_answer(&answer, 400, "body_incomplete");
    let chunked = put_raw(
        setup.http(),
        "transfer-encoding: chunked\r\n",
        b"5\r\n{\"nam\r\n",
    )
    .await;
    assert_raw_answer(&chunked, 400, "body_incomplete");
    assert!(setup.fake.writes().is_empty());
    still_serves(setup.http()).await;
}

#[tokio::test]
async fn a_body_that_says_it_is_too_large_is_413_before_it_is_sent() {
    let setup = Setup::new().await;
    let answer = put_raw(setup.http(), "content-length: 52428801\r\n", b"").await;
    assert_raw_answer(&answer, 413, "body_too_large");
    still_serves(setup.http()).await;
}

#[tokio::test]
async fn header_floods_are_431_and_long_targets_414() {
    let setup = Setup::new().await;
    let many: String = (0..70).map(|at| format!("x-{at}: 1\r\n")).collect();
    let answer = put_raw(setup.http(), &many, b"").await;
    assert_raw_answer(&answer, 431, "headers_too_large");
    let large = format!("x-large: {}\r\n", "a".repeat(20_000));
    let answer = put_raw(setup.http(), &large, b"").await;
    assert_raw_answer(&answer, 431, "headers_too_large");
    for flood in [
        "x: 1\r\n".repeat(5000),
        format!("x: {}\r\n", "a".repeat(300_000)),
    ] {
        let answer = put_raw(setup.http(), &flood, b"").await;
        assert!(
            answer.starts_with("HTTP/1.1 431") || answer.is_empty(),
            "{answer}"
        );
    }
    let long = format!(
        "GET /{} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n",
        "a".repeat(20_000)
    );
    let answer = raw(setup.http(), long.as_bytes(), false).await;
    assert_raw_answer(&answer, 414, "target_too_long");
    still_serves(setup.http()).await;
}

#[tokio::test]
async fn invalid_http_ends_only_its_connection() {
    let setup = Setup::new().await;
    for nonsense in [
        "\0\0\0\0\0\0\0\0\r\n\r\n",
        "GET\r\n\r\n",
        "GET / HTTP/9.9\r\n\r\n",
        "\u{16}\u{3}\u{1}\u{2}",
    ] {
        let answer = raw(setup.http(), nonsense.as_bytes(), true).await;
        assert!(
            answer.is_empty() || answer.starts_with("HTTP/1.1 400"),
            "{answer}"
        );
    }
    still_serves(setup.http()).await;
}

#[tokio::test]
async fn a_connection_serves_many_requests_in_order() {
    let setup = Setup::new().await;
    let one = format!("GET {SESSIONS} HTTP/1.1\r\nhost: x\r\nx-api-key: {KEY}\r\n\r\n");
    let last = "GET /nothing HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    let answer = raw(setup.http(), format!("{one}{one}{last}").as_bytes(), false).await;
    assert_eq!(answer.matches("HTTP/1.1 200 OK").count(), 2, "{answer}");
    assert_eq!(answer.matches("HTTP/1.1 404").count(), 1, "{answer}");
}

#[tokio::test]
async fn an_http10_request_is_answered() {
    let setup = Setup::new().await;
    let answer = raw(setup.http(), b"GET /health HTTP/1.0\r\n\r\n", false).await;
    assert!(
        answer.starts_with("HTTP/1.0 200") || answer.starts_with("HTTP/1.1 200"),
        "{answer}"
    );
}

/// Resident memory of this process in KiB. It includes both ends of all connections.
fn resident_kib() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").expect("Linux");
    let line = status
        .lines()
        .find(|line| line.starts_with("VmRSS:"))
        .expect("a line");
    line.split_whitespace()
        .nth(1)
        .expect("a number")
        .parse()
        .expect("a number")
}

#[tokio::test]
async fn a_thousand_idle_connections_are_cheap_and_do_not_keep_others_out() {
    let setup = Setup::new().await;
    still_serves(setup.http()).await;
    let before = resident_kib();
    let mut idle = Vec::new();
    for at in 0..1000_usize {
        let mut stream = TcpStream::connect(setup.http()).await.expect("connects");
        if at % 2 == 0 {
            stream
                .write_all(b"GET / HTTP/1.1\r\nx-half")
                .await
                .expect("written");
        }
        idle.push(stream);
    }
    still_serves(setup.http()).await;
    let each = resident_kib().saturating_sub(before) * 1024 / idle.len();
    kit::aim_at_most("bytes for each idle connection", each, 40 * 1024);
    drop(idle);
    still_serves(setup.http()).await;
}

#[tokio::test]
async fn one_connection_too_many_is_closed_at_once() {
    let setup = Setup::with_limits(|limits| limits.connections = 2).await;
    let mut kept = Vec::new();
    for _ in 0..2 {
        let mut stream = TcpStream::connect(setup.http()).await.expect("connects");
        stream
            .write_all(b"GET /health HTTP/1.1\r\nhost: x\r\n\r\n")
            .await
            .expect("written");
        let mut byte = [0];
        stream.read_exact(&mut byte).await.expect("served");
        kept.push(stream);
    }
    let mut third = TcpStream::connect(setup.http())
        .await
        .expect("the kernel accepts");
    let ended = third.read(&mut [0]).await;
    assert_eq!(kept.len(), 2);
    assert!(matches!(ended, Ok(0) | Err(_)), "{ended:?}");
}

/// Requests `/health` from a local address, over a connection that stays open. Returns the connection if the request
/// was served.
async fn served_from(address: &str, setup: &Setup) -> Option<TcpStream> {
    let socket = TcpSocket::new_v4().expect("a socket");
    let from: SocketAddr = format!("{address}:0").parse().expect("an address");
    socket.bind(from).expect("it is this machine's");
    let mut stream = socket.connect(setup.http()).await.expect("connects");
    let ask = b"GET /health HTTP/1.1\r\nhost: x\r\n\r\n";
    stream.write_all(ask).await.ok()?;
    let read = stream.read_exact(&mut [0]).await;
    read.is_ok().then_some(stream)
}

#[tokio::test]
async fn one_address_does_not_keep_others_out() {
    let setup = Setup::with_limits(|limits| limits.connections_per_address = 2).await;
    let mut kept = Vec::new();
    for _ in 0..5 {
        kept.extend(served_from("127.0.0.2", &setup).await);
    }
    assert_eq!(kept.len(), 2);
    assert!(served_from("127.0.0.3", &setup).await.is_some());
}

#[tokio::test]
async fn the_rate_limit_of_an_address_does_not_affect_others() {
    let limit = NonZeroU32::new(3);
    let setup = Setup::with_limits(|limits| limits.requests_per_address = limit).await;
    let mut refused = 0;
    for _ in 0..8 {
        let reply = get(setup.http(), "/health").await;
        if reply.status == StatusCode::TOO_MANY_REQUESTS {
            assert_eq!(reply.code(), "address_limit");
            assert_eq!(reply.header("retry-after"), "1");
            refused += 1;
        }
    }
    assert!((2..=5).contains(&refused), "{refused}");
    let mut other = served_from("127.0.0.3", &setup).await.expect("served");
    let mut line = [0; 14];
    other.read_exact(&mut line).await.expect("an answer");
    assert_eq!(&line, b"TTP/1.1 200 OK");
}

#[tokio::test]
async fn answers_are_compressed_as_the_client_accepts() {
    let setup = Setup::new().await;
    let cookies: Vec<_> = (0..200)
        .map(|at| json!({"name": format!("c{at}"), "value": "v", "domain": "d"}))
        .collect();
    let body = json!({"cookies": cookies}).to_string();
    let made = post(setup.http(), SESSIONS, body).await;
    let path = made.header("location").to_owned();
    let plain = get(setup.http(), &path).await;
    assert_eq!(plain.header("content-encoding"), "");
    assert_eq!(plain.header("etag"), "\"1.1\"");
    for (accepts, coding, tag) in [
        ("gzip", "gzip", "\"1.1-gzip\""),
        ("gzip, zstd", "zstd", "\"1.1-zstd\""),
        ("zstd;q=0.1, gzip;q=0.2", "gzip", "\"1.1-gzip\""),
        ("br", "", "\"1.1\""),
    ] {
        let ask = request(Method::GET, setup.http(), &path).header("accept-encoding", accepts);
        let reply = send_http1(setup.http(), ask, "").await;
        assert_eq!(reply.header("content-encoding"), coding, "{accepts}");
        assert_eq!(reply.header("etag"), tag, "{accepts}");
        assert_eq!(reply.header("vary"), "Accept-Encoding");
        let body = match coding {
            "gzip" => {
                let mut out = Vec::new();
                let mut decoder = flate2::read::GzDecoder::new(reply.body.as_ref());
                std::io::Read::read_to_end(&mut decoder, &mut out).expect("gzip");
                out
            }
            "zstd" => zstd::decode_all(reply.body.as_ref()).expect("zstd"),
            _ => reply.body.to_vec(),
        };
        assert_eq!(body, plain.body, "{accepts}");
    }
}

#[tokio::test]
async fn compressed_bodies_are_accepted_also_with_two_codings() {
    let setup = Setup::new().await;
    let gzip = |bytes: &[u8]| {
        gateway::negotiate::encode(
            &[Bytes::copy_from_slice(bytes)],
            gateway::negotiate::Coding::Gzip,
        )
        .expect("gzip")
    };
    let zstd = |bytes: &[u8]| zstd::encode_all(bytes, 3).expect("zstd");
    let text = b"{\"name\":\"packed\"}";
    let rows: [(&str, Vec<u8>); 5] = [
        ("gzip", gzip(text).to_vec()),
        ("x-gzip", gzip(text).to_vec()),
        ("zstd", zstd(text)),
        ("gzip, zstd", zstd(&gzip(text))),
        ("identity", text.to_vec()),
    ];
    for (coding, body) in rows {
        let reply = post_encoded(setup.http(), coding, body).await;
        assert_eq!(reply.status, StatusCode::CREATED, "{coding}");
        assert_eq!(reply.json()["session"]["name"], "packed", "{coding}");
    }
    for (coding, body) in [
        ("gzip", gzip(text)[..20].to_vec()),
        ("zstd", zstd(text)[..12].to_vec()),
        ("zstd", gzip(text).to_vec()),
        ("gzip", b"\x1f\x8b".to_vec()),
    ] {
        let reply = post_encoded(setup.http(), coding, body).await;
        assert_eq!(reply.status, 400, "{coding}");
        assert_eq!(reply.code(), "invalid_content_coding", "{coding}");
    }
    let ask = request(Method::POST, setup.http(), SESSIONS)
        .header("content-encoding", "gzip, gzip, gzip");
    let reply = send_http1(setup.http(), ask, "").await;
    assert_eq!(reply.status, StatusCode::UNSUPPORTED_MEDIA_TYPE);
}

/// curl uses `Expect: 100-continue` for more than a megabyte, and then sends the whole body.
#[tokio::test]
async fn a_client_that_was_told_to_continue_gets_an_error_and_no_broken_pipe() {
    let setup = Setup::new().await;
    let size = 80 << 20;
    let head = format!(
        "POST {SESSIONS} HTTP/1.1\r\nhost: x\r\nx-api-key: {KEY}\r\ncontent-type: application/json\r\n\
         connection: close\r\nexpect: 100-continue\r\ntransfer-encoding: chunked\r\n\r\n{size:x}\r\n"
    );
    let mut stream = TcpStream::connect(setup.http()).await.expect("connects");
    stream.write_all(head.as_bytes()).await.expect("sent");
    stream
        .write_all(&vec![b' '; size])
        .await
        .expect("all taken");
    stream.write_all(b"\r\n0\r\n\r\n").await.expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.expect("whole");
    assert!(answer.starts_with("HTTP/1.1 100"), "{answer}");
    assert!(answer.contains("HTTP/1.1 413"), "{answer}");
}

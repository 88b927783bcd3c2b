//! Floods and malformed requests: other clients are still served, and no hidden request is carried out.

use std::net::SocketAddr;
use std::time::Duration;

use http::StatusCode;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::runtime::Builder;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, timeout};

use crate::client::{LIMIT, get, raw};
use crate::setup::{KEY, Setup};

const SESSIONS: &str = "/api/v2/sessions";
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00";
/// Most bytes that a flood sends.
const MAX_SENT_BYTES: usize = 64 << 20;

/// A frame of HTTP/2 (RFC 9113, section 4.1).
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("a frame is short");
    let mut frame = length.to_be_bytes()[1..].to_vec();
    frame.extend([kind, flags]);
    frame.extend(stream.to_be_bytes());
    frame.extend(payload);
    frame
}

async fn open_http2(address: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.expect("connects");
    stream.write_all(PREFACE).await.expect("it is taken");
    stream
}

#[tokio::test]
async fn an_ambiguous_length_does_not_hide_a_second_request() {
    let setup = Setup::new().await;
    let hidden = format!("GET {SESSIONS} HTTP/1.1\r\nhost: x\r\nx-api-key: {KEY}\r\n\r\n");
    let post = |headers: &str, body: &str| {
        format!(
            "POST {SESSIONS} HTTP/1.1\r\nhost: x\r\nx-api-key: {KEY}\r\ncontent-type: application/json\r\n{headers}\r\n{body}"
        )
    };
    for (headers, body) in [
        ("content-length: 2\r\ncontent-length: 3\r\n", "{}"),
        ("transfer-encoding : chunked\r\n", "0\r\n\r\n"),
        ("transfer-encoding: chunked, identity\r\n", "0\r\n\r\n"),
        ("content-length: +2\r\n", "{}"),
        ("content-length: 2, 3\r\n", "{}"),
        (" content-length: 2\r\n", "{}"),
    ] {
        let request = format!("{}{hidden}", post(headers, body));
        let answer = raw(setup.http(), request.as_bytes(), true).await;
        assert!(answer.starts_with("HTTP/1.1 400"), "{headers:?}: {answer}");
        let answers = answer.matches("HTTP/1.1 ").count();
        assert_eq!(
            answers, 1,
            "{headers:?}: what followed was carried out: {answer}"
        );
    }
    assert_eq!(get(setup.http(), SESSIONS).await.status, StatusCode::OK);
}

#[tokio::test]
async fn headers_that_never_end_end_the_connection() {
    // The server must keep the head of a request, but this one never ends (CVE-2024-27316).
    let setup = Setup::new().await;
    let mut stream = open_http2(setup.http()).await;
    let head = [0x82, 0x86, 0x84, 0x41, 1, b'x'];
    let start = frame(1, 0, 1, &head);
    stream.write_all(&start).await.expect("it is taken");
    // Literal fields without indexing (RFC 7541, section 6.2.2).
    let fields = [0, 1, b'a', 1, b'b'].repeat(3000);
    let more = frame(9, 0, 1, &fields);
    let mut sent = 0;
    let flood = async {
        while sent < MAX_SENT_BYTES && stream.write_all(&more).await.is_ok() {
            sent += more.len();
        }
    };
    timeout(LIMIT, flood)
        .await
        .expect("the connection is ended");
    println!("{sent} bytes of headers were sent");
    assert!(sent < MAX_SENT_BYTES, "all of it was taken");
    assert_eq!(get(setup.http(), SESSIONS).await.status, StatusCode::OK);
}

/// Sends a frame repeatedly and reads no answer, until the time is over or the connection ends.
async fn repeat(address: SocketAddr, frame: Vec<u8>, end: Instant) {
    let many = frame.repeat(500);
    let mut stream = open_http2(address).await;
    while Instant::now() < end {
        // The server sends nothing more to a client that does not read, so the client's data waits, too.
        match timeout(Duration::from_millis(100), stream.write_all(&many)).await {
            Ok(Ok(())) | Err(_) => {}
            Ok(Err(_ended)) => return,
        }
    }
}

/// Sends pings and settings on eight connections. It has a thread of its own, so that its work does not slow the server
/// down.
fn flood(address: SocketAddr, end: Instant) {
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let mut floods = JoinSet::new();
        for _ in 0..4 {
            floods.spawn(repeat(address, frame(6, 0, 0, &[7; 8]), end));
            floods.spawn(repeat(address, frame(4, 0, 0, &[]), end));
        }
        floods.join_all().await;
    });
}

#[tokio::test]
async fn floods_of_pings_and_settings_do_not_delay_other_clients() {
    let setup = Setup::new().await;
    let (address, end) = (setup.http(), Instant::now() + Duration::from_secs(2));
    let floods = spawn_blocking(move || flood(address, end));
    let (mut served, mut longest) = (0, Duration::ZERO);
    while Instant::now() < end {
        let began = Instant::now();
        assert_eq!(get(setup.http(), SESSIONS).await.status, StatusCode::OK);
        longest = longest.max(began.elapsed());
        served += 1;
    }
    floods.await.expect("it ends");
    kit::aim_at_least("requests served in a flood of pings", served, 21);
    kit::aim_at_most(
        "longest request in a flood of pings",
        longest,
        Duration::from_secs(1),
    );
}

#[tokio::test]
async fn a_client_that_reads_no_answers_does_not_block_others() {
    let setup = Setup::new().await;
    let ask = format!("GET {SESSIONS} HTTP/1.1\r\nhost: x\r\nx-api-key: {KEY}\r\n\r\n");
    let mut slow = Vec::new();
    for _ in 0..50 {
        let mut stream = TcpStream::connect(setup.http()).await.expect("connects");
        let many = ask.repeat(100);
        // What does not fit into the buffers waits on the client's side.
        drop(timeout(Duration::from_millis(20), stream.write_all(many.as_bytes())).await);
        slow.push(stream);
    }
    for _ in 0..20 {
        assert_eq!(get(setup.http(), SESSIONS).await.status, StatusCode::OK);
    }
    let mut first = [0; 12];
    let read = slow.first_mut().expect("fifty").read_exact(&mut first);
    timeout(LIMIT, read).await.expect("answers").expect("bytes");
    assert_eq!(&first, b"HTTP/1.1 200");
}

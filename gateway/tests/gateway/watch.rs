//! Watches: server-sent events for one session, a WebSocket for many.

use std::time::Duration;

use futures::{SinkExt, StreamExt};
use http::{Method, StatusCode};
use http_body_util::Full;
use hyper_util::rt::{TokioExecutor, TokioIo};
use interface::WatchEvent;
use model::id::Version;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, connect_async};

use crate::client::{
    LIMIT, assert_members, assert_raw_answer, get, in_time, post, request, send_http1,
};
use crate::setup::{KEY, Setup};
use crate::tenants;

pub(crate) struct Socket(WebSocketStream<MaybeTlsStream<TcpStream>>);

impl Socket {
    async fn open(setup: &Setup) -> Self {
        Self::open_with(setup, KEY).await
    }

    pub(crate) async fn open_with(setup: &Setup, key: &str) -> Self {
        Self::open_with_query(setup, key, "").await
    }

    pub(crate) async fn open_with_query(setup: &Setup, key: &str, query: &str) -> Self {
        let mut ask = format!("ws://{}/api/v2/ws{query}", setup.http())
            .into_client_request()
            .expect("well formed");
        ask.headers_mut()
            .insert("x-api-key", key.parse().expect("a header value"));
        Self(connect_async(ask).await.expect("upgraded").0)
    }

    async fn send(&mut self, message: Message) {
        self.0.send(message).await.expect("sent");
    }

    async fn send_message(&mut self, message: Value) {
        self.send(Message::text(message.to_string())).await;
    }

    /// The next message that is not a ping.
    pub(crate) async fn receive(&mut self) -> Value {
        loop {
            let message = in_time(self.0.next()).await.expect("open");
            match message.expect("whole") {
                Message::Text(text) => return serde_json::from_str(&text).expect("json"),
                Message::Ping(_) | Message::Pong(_) => {}
                other => panic!("{other:?}"),
            }
        }
    }

    pub(crate) async fn ask(&mut self, message: Value) -> Value {
        self.send_message(message).await;
        self.receive().await
    }

    pub(crate) async fn subscribe(&mut self, session: &str) -> Value {
        let message = json!({"type": "subscribe", "sessionId": session});
        self.ask(message).await
    }

    async fn subscribe_from(&mut self, session: &str, version: &str) -> Value {
        let message = json!({"type": "subscribe", "sessionId": session, "from": version});
        self.ask(message).await
    }

    pub(crate) async fn close_code(&mut self) -> u16 {
        loop {
            match in_time(self.0.next()).await {
                Some(Ok(Message::Close(Some(frame)))) => return frame.code.into(),
                Some(Ok(_)) => {}
                other => panic!("{other:?}"),
            }
        }
    }
}

async fn made(setup: &Setup, name: &str) -> String {
    let body = json!({"name": name}).to_string();
    let reply = post(setup.http(), "/api/v2/sessions", body).await;
    reply.json()["id"].as_str().expect("an id").to_owned()
}

async fn renamed(setup: &Setup, id: &str, name: &str) {
    let path = format!("/api/v2/sessions/{id}");
    let ask = request(Method::PATCH, setup.http(), &path);
    let body = json!({"name": name}).to_string();
    let reply = send_http1(setup.http(), ask, body).await;
    assert_eq!(reply.status, StatusCode::OK);
}

async fn deleted(setup: &Setup, id: &str) {
    let path = format!("/api/v2/sessions/{id}");
    let ask = request(Method::DELETE, setup.http(), &path);
    send_http1(setup.http(), ask, "").await;
}

#[tokio::test]
async fn a_socket_delivers_each_change_with_its_version() {
    let setup = Setup::new().await;
    let (one, two) = (made(&setup, "one").await, made(&setup, "two").await);
    let mut socket = Socket::open(&setup).await;
    assert_eq!(
        socket.subscribe(&one).await,
        json!({"type": "subscribed", "sessionId": one, "version": "1.1"})
    );
    socket.subscribe(&two).await;
    renamed(&setup, &one, "changed").await;
    let received = socket.receive().await;
    assert_eq!(received["type"], "session.updated");
    assert_members(&received, &json!({"sessionId": one, "version": "1.2"}));
    assert_members(&received["session"], &json!({"id": one, "name": "changed"}));
    let expired = WatchEvent::Expired {
        version: Version::FIRST.next(),
    };
    setup.fake.send_change(one.parse().expect("an id"), expired);
    assert_eq!(
        socket.receive().await,
        json!({"type": "session.expired", "sessionId": one, "version": "1.2"})
    );
    deleted(&setup, &two).await;
    assert_eq!(
        socket.receive().await,
        json!({"type": "session.deleted", "sessionId": two, "version": "1.2"})
    );
    let unsubscribe = json!({"type": "unsubscribe", "sessionId": one});
    assert_eq!(
        socket.ask(unsubscribe).await,
        json!({"type": "unsubscribed", "sessionId": one})
    );
    renamed(&setup, &one, "unseen").await;
    assert_eq!(
        socket.ask(json!({"type": "ping", "id": "7"})).await,
        json!({"type": "pong", "id": "7"})
    );
}

#[tokio::test]
async fn a_socket_resumes_from_a_version() {
    let setup = Setup::new().await;
    let id = made(&setup, "first").await;
    renamed(&setup, &id, "second").await;
    renamed(&setup, &id, "third").await;
    let mut socket = Socket::open(&setup).await;
    socket.subscribe_from(&id, "1.1").await;
    let received = socket.receive().await;
    assert_members(&received, &json!({"version": "1.3", "resync": true}));
    socket.subscribe_from(&id, "1.3").await;
    assert_eq!(
        socket.ask(json!({"type": "ping"})).await,
        json!({"type": "pong"})
    );
}

#[tokio::test]
async fn a_socket_stays_open_after_a_refused_message() {
    let setup = Setup::with_limits(|limits| limits.subscriptions = 1).await;
    let (one, two) = (made(&setup, "one").await, made(&setup, "two").await);
    let mut socket = Socket::open(&setup).await;
    socket.subscribe(&one).await;
    let subscribe = |id: &str| json!({"type": "subscribe", "sessionId": id});
    let unknown = "00000000-0000-8000-8000-000000000000";
    let bad_version = json!({"type": "subscribe", "sessionId": one, "from": "seven"});
    let rows = [
        (subscribe(&two), "too_many_requests"),
        (subscribe("nonsense"), "session_not_found"),
        (subscribe(unknown), "too_many_requests"),
        (json!({"type": "dance"}), "invalid_request"),
        (bad_version, "invalid_request"),
        (json!(7), "invalid_request"),
    ];
    for (message, code) in rows {
        let refused = socket.ask(message.clone()).await;
        assert_eq!(
            (&refused["type"], &refused["code"]),
            (&json!("error"), &json!(code)),
            "{message}"
        );
    }
    assert_eq!(socket.ask(json!({"type": "ping"})).await["type"], "pong");
}

#[tokio::test]
async fn a_watch_ends_when_the_session_loses_the_keys_tag() {
    let setup = Setup::new().await;
    let owner = tenants::create_tenant(&setup, "acme", "payg").await;
    let tagged = json!({"tags": ["mine"]});
    let id = tenants::create(&setup, &owner, tagged).await.to_string();
    let body = json!({"name": "k", "tag": "mine"});
    let key = tenants::create_key(&setup, &owner, body).await;
    tenants::set_limits(&setup, "acme", json!({"callsPerSecond": 1, "burst": 12})).await;
    let mut socket = Socket::open_with(&setup, tenants::text(&key["key"])).await;
    let subscribe = json!({"type": "subscribe", "sessionId": id});
    assert_eq!(socket.ask(subscribe.clone()).await["type"], "subscribed");
    let path = format!("{}/{id}", tenants::SESSIONS);
    let change = async |body: Value| {
        let reply = tenants::ask(&setup, &owner, Method::PATCH, &path, body).await;
        assert_eq!(reply.status, StatusCode::OK);
    };
    change(json!({"name": "seen"})).await;
    assert_eq!(socket.receive().await["session"]["name"], "seen");
    change(json!({"name": "unseen", "tags": []})).await;
    let ended = socket.receive().await;
    assert_members(&ended, &json!({"type": "unsubscribed", "reason": "ended"}));
    let mut refused = 0;
    for _ in 0..24 {
        let reply = socket.ask(subscribe.clone()).await;
        refused += usize::from(reply["code"] == "burst_limit");
    }
    assert!(refused > 0);
}

#[tokio::test]
async fn a_socket_ends_after_a_message_that_is_too_large_or_binary() {
    let setup = Setup::new().await;
    let mut large = Socket::open(&setup).await;
    large.send(Message::text("x".repeat(10_000))).await;
    let ended = in_time(large.0.next()).await;
    assert!(!matches!(ended, Some(Ok(Message::Text(_)))), "{ended:?}");
    let mut binary = Socket::open(&setup).await;
    binary.send(Message::binary(vec![1, 2, 3])).await;
    assert_eq!(binary.close_code().await, 1003);
}

#[tokio::test]
async fn a_key_in_the_path_opens_a_socket_and_a_wrong_one_does_not() {
    let setup = Setup::new().await;
    let right = format!("ws://{}/k/psp_Test-Key%2F1/api/v2/ws", setup.http());
    assert!(connect_async(right).await.is_ok());
    for wrong in ["/k/wrong/api/v2/ws", "/api/v2/ws"] {
        let refused = connect_async(format!("ws://{}{wrong}", setup.http())).await;
        assert!(
            refused.is_err_and(|error| error.to_string().contains("401")),
            "{wrong}"
        );
    }
}

#[tokio::test]
async fn http2_opens_a_socket_with_connect() {
    let setup = Setup::new().await;
    let stream = TcpStream::connect(setup.http()).await.expect("connects");
    let mut tasks = tokio::task::JoinSet::new();
    let io = TokioIo::new(stream);
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), io)
        .await
        .expect("greets");
    tasks.spawn(async { drop(connection.await) });
    // The server's settings permit this. They have arrived with the first answer.
    let first = request(Method::GET, setup.http(), "/health").body(Full::<bytes::Bytes>::default());
    sender
        .send_request(first.expect("well formed"))
        .await
        .expect("answered");
    let mut ask = request(Method::CONNECT, setup.http(), "/api/v2/ws")
        .header("sec-websocket-version", "13")
        .body(Full::default())
        .expect("well formed");
    ask.extensions_mut()
        .insert(hyper::ext::Protocol::from_static("websocket"));
    let answer = sender.send_request(ask).await.expect("answered");
    assert_eq!(answer.status(), StatusCode::OK);
    let upgraded = TokioIo::new(hyper::upgrade::on(answer).await.expect("upgraded"));
    let mut socket = WebSocketStream::from_raw_socket(upgraded, Role::Client, None).await;
    socket
        .send(Message::text("{\"type\":\"ping\"}"))
        .await
        .expect("sent");
    let pong = in_time(socket.next()).await.expect("open").expect("whole");
    assert_eq!(pong, Message::text("{\"type\":\"pong\"}"));
}

#[tokio::test]
async fn a_silent_socket_is_pinged_and_closed_when_the_gateway_drains() {
    let limit = Duration::from_millis(200);
    let setup = Setup::with_limits(|limits| limits.heartbeat = limit).await;
    let mut socket = Socket::open(&setup).await;
    let first = in_time(socket.0.next())
        .await
        .expect("open")
        .expect("whole");
    assert!(matches!(first, Message::Ping(_)), "{first:?}");
    let (drained, code) = tokio::join!(
        timeout(LIMIT, setup.gateway.drain(Duration::from_secs(10))),
        socket.close_code()
    );
    drained.expect("in time");
    assert_eq!(code, 1001);
}

/// Reads a stream of events until it contains a text.
pub(crate) async fn read_until(stream: &mut TcpStream, seen: &mut String, wanted: &str) {
    let mut buffer = [0; 4096];
    while !seen.contains(wanted) {
        let length = in_time(stream.read(&mut buffer)).await.expect("read");
        assert!(length > 0, "ended before {wanted}: {seen}");
        seen.push_str(&String::from_utf8_lossy(&buffer[..length]));
    }
}

async fn events(setup: &Setup, id: &str, header: &str) -> (TcpStream, String) {
    events_with(setup, id, KEY, header).await
}

pub(crate) async fn events_with(
    setup: &Setup,
    id: &str,
    key: &str,
    header: &str,
) -> (TcpStream, String) {
    let mut stream = TcpStream::connect(setup.http()).await.expect("connects");
    let ask = format!(
        "GET /api/v2/sessions/{id}/events HTTP/1.1\r\nhost: x\r\nx-api-key: {key}\r\n{header}\r\n"
    );
    stream.write_all(ask.as_bytes()).await.expect("written");
    let mut seen = String::new();
    read_until(&mut stream, &mut seen, ": watching").await;
    assert_raw_answer(&seen, 200, "content-type: text/event-stream");
    (stream, seen)
}

#[tokio::test]
async fn events_have_the_version_as_id_and_end_when_the_session_is_deleted() {
    let limit = Duration::from_millis(30);
    let setup = Setup::with_limits(|limits| limits.heartbeat = limit).await;
    let id = made(&setup, "first").await;
    let (mut stream, mut seen) = events(&setup, &id, "").await;
    read_until(&mut stream, &mut seen, ": still here").await;
    // A client that is disconnected before the first event resumes from this id.
    assert!(seen.contains("\nid: 1.1\n"), "{seen}");
    renamed(&setup, &id, "second").await;
    read_until(
        &mut stream,
        &mut seen,
        "event: session.updated\nid: 1.2\ndata: {",
    )
    .await;
    read_until(&mut stream, &mut seen, "\"name\":\"second\"").await;
    deleted(&setup, &id).await;
    read_until(&mut stream, &mut seen, "event: session.deleted\nid: 1.3\n").await;
    read_until(&mut stream, &mut seen, "\r\n0\r\n\r\n").await;
}

#[tokio::test]
async fn events_resume_after_the_last_one_seen() {
    let setup = Setup::new().await;
    let id = made(&setup, "first").await;
    renamed(&setup, &id, "second").await;
    let (mut stream, mut seen) = events(&setup, &id, "last-event-id: 1.1\r\n").await;
    read_until(&mut stream, &mut seen, "id: 1.2\n").await;
    drop(stream);
    let gone = get(
        setup.http(),
        "/api/v2/sessions/00000000-0000-8000-8000-000000000000/events",
    )
    .await;
    gone.assert_error(404, "session_not_found");
    let bad = get(
        setup.http(),
        &format!("/api/v2/sessions/{id}/events?from=seven"),
    )
    .await;
    assert_eq!(bad.status, StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn one_watch_too_many_is_503_and_draining_ends_the_others() {
    let setup = Setup::with_limits(|limits| limits.watches = 1).await;
    let id = made(&setup, "first").await;
    let (mut stream, mut seen) = events(&setup, &id, "").await;
    let refused = get(setup.http(), &format!("/api/v2/sessions/{id}/events")).await;
    refused.assert_error(503, "overloaded");
    let (drained, ()) = tokio::join!(
        timeout(LIMIT, setup.gateway.drain(Duration::from_secs(10))),
        read_until(&mut stream, &mut seen, "\r\n0\r\n\r\n")
    );
    drained.expect("in time");
}

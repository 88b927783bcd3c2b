//! Clients for the tests: hyper for valid requests, a raw socket for malformed ones.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::setup::KEY;

/// Every answer must arrive within this time.
pub(crate) const LIMIT: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Http1,
    Http2,
}

#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Reply {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body)
            .unwrap_or_else(|error| panic!("{error}: {}", String::from_utf8_lossy(&self.body)))
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers
            .get(name)
            .map_or("", |value| value.to_str().expect("ascii"))
    }

    #[track_caller]
    pub(crate) fn assert_error(&self, status: u16, code: &str) {
        assert_eq!((self.status.as_u16(), self.code().as_str()), (status, code));
    }

    pub(crate) fn code(&self) -> String {
        self.json()["code"].as_str().unwrap_or_default().to_owned()
    }
}

/// Sends the first request of a connection, which runs in `tasks`.
pub(crate) async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    protocol: Protocol,
    request: Request<Full<Bytes>>,
    tasks: &mut JoinSet<()>,
) -> Response<Incoming> {
    let io = TokioIo::new(stream);
    let response = match protocol {
        Protocol::Http1 => {
            let (mut sender, connection) = http1::handshake(io).await.expect("greets");
            tasks.spawn(async { drop(connection.await) });
            sender.send_request(request).await
        }
        Protocol::Http2 => {
            let greeted = http2::handshake(TokioExecutor::new(), io).await;
            let (mut sender, connection) = greeted.expect("greets");
            tasks.spawn(async { drop(connection.await) });
            sender.send_request(request).await
        }
    };
    response.expect("an answer")
}

/// Sends a request on a new connection, and checks the answer against the OpenAPI document.
pub(crate) async fn send(
    address: SocketAddr,
    protocol: Protocol,
    request: Request<Full<Bytes>>,
) -> Reply {
    let (method, target) = (request.method().clone(), request.uri().clone());
    let stream = TcpStream::connect(address).await.expect("connects");
    let mut tasks = JoinSet::new();
    let response = in_time(exchange(stream, protocol, request, &mut tasks)).await;
    let (parts, body) = response.into_parts();
    let body = in_time(body.collect()).await.expect("whole").to_bytes();
    let reply = Reply {
        status: parts.status,
        headers: parts.headers,
        body,
    };
    if let Err(difference) = crate::schema::check_answer(&method, &target, &reply) {
        panic!(
            "{method} {target}: the answer {} is not as documented: {difference}",
            reply.status
        );
    }
    reply
}

/// Begins a request with the right key. HTTP/2 needs the authority in the target.
pub(crate) fn request(method: Method, address: SocketAddr, path: &str) -> http::request::Builder {
    Request::builder()
        .method(method)
        .uri(format!("http://{address}{path}"))
        .header("authorization", format!("Bearer {KEY}"))
}

/// Completes a request with its body, and sends it over HTTP/1.1.
pub(crate) async fn send_http1(
    address: SocketAddr,
    request: http::request::Builder,
    body: impl Into<Bytes>,
) -> Reply {
    let request = request.body(Full::new(body.into())).expect("well formed");
    send(address, Protocol::Http1, to_origin_form(request)).await
}

pub(crate) async fn get(address: SocketAddr, path: &str) -> Reply {
    send_http1(address, request(Method::GET, address, path), "").await
}

pub(crate) async fn post(address: SocketAddr, path: &str, body: impl Into<Bytes>) -> Reply {
    let request = request(Method::POST, address, path).header("content-type", "application/json");
    send_http1(address, request, body).await
}

/// Creates a session from a body in these content codings.
pub(crate) async fn post_encoded(address: SocketAddr, coding: &str, body: Vec<u8>) -> Reply {
    let request = request(Method::POST, address, "/api/v2/sessions")
        .header("content-encoding", coding)
        .header("content-type", "application/json");
    send_http1(address, request, body).await
}

/// Puts the authority into `Host`, as HTTP/1.1 needs it.
pub(crate) fn to_origin_form(mut request: Request<Full<Bytes>>) -> Request<Full<Bytes>> {
    let uri = request.uri().clone();
    if let Some(authority) = uri.authority() {
        let host = authority.as_str().parse().expect("a header value");
        request.headers_mut().insert("host", host);
    }
    let path = uri.path_and_query().expect("a path").as_str();
    *request.uri_mut() = path.parse().expect("a path");
    request
}

/// Sends bytes as they are, then closes the sending side with `half_close`. Reads until the end, for `LIMIT` at most.
pub(crate) async fn raw(address: SocketAddr, bytes: &[u8], half_close: bool) -> String {
    let mut stream = TcpStream::connect(address).await.expect("connects");
    // The server may refuse before it has read everything.
    let _sent = stream.write_all(bytes).await;
    if half_close {
        let _closed = stream.shutdown().await;
    }
    let mut answer = Vec::new();
    let _read = in_time(stream.read_to_end(&mut answer)).await;
    String::from_utf8_lossy(&answer).into_owned()
}

/// Asserts the status and a text, such as an error code, in an answer of [`raw`].
#[track_caller]
pub(crate) fn assert_raw_answer(answer: &str, status: u16, code: &str) {
    let has_status = answer.starts_with(&format!("HTTP/1.1 {status}"));
    assert!(has_status && answer.contains(code), "{answer}");
}

/// Awaits a future, and fails after [`LIMIT`].
pub(crate) async fn in_time<T>(future: impl Future<Output = T>) -> T {
    timeout(LIMIT, future).await.expect("in time")
}

/// Asserts that an object has these members. It may have more.
#[track_caller]
pub(crate) fn assert_members(object: &Value, members: &Value) {
    for (name, value) in members.as_object().expect("an object") {
        assert_eq!(&object[name], value, "{name} in {object}");
    }
}

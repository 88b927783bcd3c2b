//! The connections of one agent to its node, and the count of all agents' calls.
//!
//! Like `fetch` in Node.js, a client speaks HTTP/1.1, accepts gzip, and opens another connection while all are busy.

use std::cell::RefCell;
use std::io::Read as _;
use std::net::SocketAddr;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, header, request};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::load::RequestStats;
use crate::store::wire::{dial, limited};

/// A call that takes longer has failed.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The results of all agents.
#[derive(Default)]
pub(super) struct Tally {
    /// Calls and rotations count if they were due in this time.
    pub(super) measured: Option<Range<Instant>>,
    pub(super) calls: RequestStats,
    pub(super) rotations: u64,
    pub(super) follows: u64,
    pub(super) failure: Option<String>,
}

impl Tally {
    fn is_measured(&self, due: Instant) -> bool {
        self.measured.as_ref().is_some_and(|it| it.contains(&due))
    }
}

/// A request.
pub(super) struct Call {
    head: request::Builder,
    body: Bytes,
}

impl Call {
    pub(super) fn new(method: Method, path: String) -> Self {
        Self {
            head: Request::builder().method(method).uri(path),
            body: Bytes::new(),
        }
    }

    pub(super) fn header(mut self, name: &'static str, value: &str) -> Self {
        self.head = self.head.header(name, value);
        self
    }

    pub(super) fn body(mut self, json: impl Into<Bytes>) -> Self {
        self.body = json.into();
        self.header("content-type", "application/json")
    }

    pub(super) fn idempotent(self) -> Self {
        let key = format!("{:032x}", rand::random::<u128>());
        self.header("idempotency-key", &key)
    }
}

/// A response with the status 2xx or 304.
pub(super) struct Reply {
    headers: HeaderMap,
    body: Bytes,
}

impl Reply {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    pub(super) fn json<T: DeserializeOwned>(&self) -> Result<T, String> {
        let mut plain = Vec::new();
        if self.header("content-encoding") == Some("gzip") {
            let read = flate2::read::GzDecoder::new(&self.body[..]).read_to_end(&mut plain);
            read.map_err(|error| format!("a compressed response: {error}"))?;
        } else {
            plain.extend_from_slice(&self.body);
        }
        serde_json::from_slice(&plain).map_err(|error| format!("a response: {error}"))
    }
}

/// See the module.
pub(super) struct Client {
    node: SocketAddr,
    credential: String,
    idle: RefCell<Vec<SendRequest<Full<Bytes>>>>,
    tally: Rc<RefCell<Tally>>,
}

impl Client {
    pub(super) fn new(node: SocketAddr, key: &str, tally: &Rc<RefCell<Tally>>) -> Self {
        Self {
            node,
            credential: format!("Bearer {key}"),
            idle: RefCell::default(),
            tally: Rc::clone(tally),
        }
    }

    /// Sends a call, and measures it from now.
    pub(super) async fn call(&self, call: Call) -> Result<Reply, String> {
        self.call_due(call, Instant::now()).await
    }

    /// Sends a call, and measures it from the time at which it was due.
    pub(super) async fn call_due(&self, call: Call, due: Instant) -> Result<Reply, String> {
        let reply = self.unmeasured(call).await?;
        self.count_call(due);
        Ok(reply)
    }

    pub(super) async fn unmeasured(&self, call: Call) -> Result<Reply, String> {
        limited(CALL_TIMEOUT, async {
            let mut sender = self.connection().await?;
            let (head, body) = self.send(&mut sender, call).await?.into_parts();
            let body = body.collect().await.map_err(|error| error.to_string())?;
            self.idle.borrow_mut().push(sender);
            Ok(Reply {
                headers: head.headers,
                body: body.to_bytes(),
            })
        })
        .await
    }

    /// Opens a stream, and measures the time until its head. Dropping the body closes its connection.
    pub(super) async fn stream(&self, call: Call) -> Result<Incoming, String> {
        let due = Instant::now();
        let response = limited(CALL_TIMEOUT, async {
            self.send(&mut self.connection().await?, call).await
        });
        let body = response.await?.into_body();
        self.count_call(due);
        Ok(body)
    }

    pub(super) fn count_rotation(&self, due: Instant) {
        let mut tally = self.tally.borrow_mut();
        tally.rotations += u64::from(tally.is_measured(due));
    }

    pub(super) fn count_follow(&self) {
        let mut tally = self.tally.borrow_mut();
        tally.follows += u64::from(tally.is_measured(Instant::now()));
    }

    pub(super) fn count_failure(&self, why: String) {
        let mut tally = self.tally.borrow_mut();
        tally.calls.failed += 1;
        tally.failure.get_or_insert(why);
    }

    fn count_call(&self, due: Instant) {
        let mut tally = self.tally.borrow_mut();
        if tally.is_measured(due) {
            tally.calls.record(due.elapsed());
        }
    }

    async fn connection(&self) -> Result<SendRequest<Full<Bytes>>, String> {
        let take_idle = || self.idle.borrow_mut().pop();
        while let Some(mut sender) = take_idle() {
            if sender.ready().await.is_ok() {
                return Ok(sender);
            }
        }
        let opened = http1::handshake(TokioIo::new(dial(self.node).await?)).await;
        let (sender, connection) = opened.map_err(|error| error.to_string())?;
        tokio::task::spawn_local(connection);
        Ok(sender)
    }

    /// Fails unless the status is 2xx or 304.
    async fn send(
        &self,
        sender: &mut SendRequest<Full<Bytes>>,
        call: Call,
    ) -> Result<Response<Incoming>, String> {
        let request = call
            .head
            .header(header::HOST, "psp")
            .header(header::AUTHORIZATION, &self.credential)
            .header(header::ACCEPT_ENCODING, "gzip, deflate")
            .body(Full::new(call.body))
            .map_err(|error| error.to_string())?;
        let (method, uri) = (request.method().clone(), request.uri().clone());
        let response = sender.send_request(request).await;
        let response = response.map_err(|error| format!("{method} {uri}: {error}"))?;
        let status = response.status();
        if status.is_success() || status == http::StatusCode::NOT_MODIFIED {
            return Ok(response);
        }
        let body = response.collect().await.unwrap_or_default().to_bytes();
        let body = String::from_utf8_lossy(&body);
        Err(format!("{status}: {body} for {method} {uri}"))
    }
}

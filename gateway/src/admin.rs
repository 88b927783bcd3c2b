//! The admin listener: `/livez`, `/readyz`, `/metrics` and `/admin/v1/*`, over plain HTTP/1.1. It belongs on the
//! operator's private network: clients must not reach it.
//!
//! Guarantees:
//!
//! - `/readyz` is 503 only if another node would serve better: this one starts, drains, has an unhealthy disk or clock,
//!   or is cut off alone. Problems that all nodes share are in its body.
//! - Requests about tenants and backups need the operator's key, which is checked before the body is read. All other
//!   requests need no key.
//! - No secret is shown, except a new API key to its creator.
//! - Web pages cannot change anything through this listener: it refuses changes that have an `Origin` header.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use axum::body::Body;
use bytes::Bytes;
use futures::Stream;
use http::header::{self, HeaderValue};
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use interface::{Failure, Refused};
use model::backup::ExportRequest;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::admin_route::AdminRoute;
use crate::app::App;
use crate::auth::unauthorized;
use crate::error::{ApiError, Code};
use crate::export_request;
use crate::operator::{self, OperatorRequest};
use crate::tenancy;

/// Most open admin connections.
const MAX_CONNECTIONS: usize = 64;
/// Largest body of an admin request, in bytes.
const MAX_BODY: usize = 1024 * 1024;
/// Largest body of a request with the operator's key, in bytes. Restores send large ones.
const MAX_RESTORE: usize = 16 * 1024 * 1024;
/// How long the body of an admin request may take.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// From this age on, this node's copy of tenants and plans counts as stale.
const META_STALE: Duration = Duration::from_secs(10);
/// Longest time for the head of an admin request, also for the first one on an idle connection.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// A request below `/admin/v1/`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminRequest {
    /// The method.
    pub method: Method,
    /// The part of the path after `/admin/v1/`, as in `cluster`.
    pub path: String,
    /// The query, not decoded. Empty if there is none.
    pub query: String,
    /// The body, at most 1 MiB.
    pub body: Bytes,
}

/// The answer to an [`AdminRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminReply {
    /// JSON text with an HTTP status.
    Json {
        /// The HTTP status.
        status: u16,
        /// The text.
        text: String,
    },
    /// No such path.
    NotFound,
    /// The path does not have this method. Contains the value of the `Allow` header.
    MethodNotAllowed(&'static str),
}

impl AdminReply {
    /// 200 with JSON.
    #[must_use]
    pub const fn ok(text: String) -> Self {
        Self::Json { status: 200, text }
    }
}

/// The body of a request to authenticate a backup.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ProofRequest {
    /// The backup's BLAKE3 hash, in hex.
    hash: String,
    /// The number of the master key. Without it, the key in use is taken.
    key: Option<u32>,
}

/// A long answer, streamed while it is produced.
pub type ByteStream = Pin<Box<dyn Stream<Item = std::io::Result<Bytes>> + Send>>;

/// What the node provides for the admin listener. Methods that are not async must not block.
#[async_trait]
pub trait AdminHooks: Send + Sync + 'static {
    /// The reasons to restart the process. Empty if it is healthy.
    fn unhealthy(&self) -> Vec<String>;

    /// The reasons to use another node. Empty if this node is ready.
    fn unready(&self) -> Vec<String>;

    /// All metrics in Prometheus' text format.
    fn metrics(&self) -> String;

    /// Answers a request below `/admin/v1/`.
    async fn admin(&self, request: AdminRequest) -> AdminReply;

    /// Exports a group for a backup. Needs the operator's key.
    ///
    /// # Errors
    /// See [`Failure`].
    async fn export(&self, _group: &str, _request: ExportRequest) -> Result<ByteStream, Failure> {
        Err(Refused::Invalid("this node does not support backups".to_owned()).into())
    }

    /// Authenticates a backup's hash under this master key, or the one in use. Returns the key's number and the proof.
    ///
    /// # Errors
    /// [`Refused::NotFound`] if this node does not have that key.
    fn authenticate_backup(
        &self,
        _hash: &[u8; 32],
        _key: Option<u32>,
    ) -> Result<(u32, [u8; 32]), Failure> {
        Err(Refused::NotFound.into())
    }

    /// Restores frames of a backup, and returns the number of restored sessions. Needs the operator's key.
    ///
    /// # Errors
    /// See [`Failure`].
    async fn restore(&self, _frames: Bytes) -> Result<u64, Failure> {
        Err(Refused::Invalid("this node does not support restores".to_owned()).into())
    }
}

/// The admin listener's parts.
#[derive(Clone)]
pub(crate) struct Admin {
    pub(crate) app: Arc<App>,
    pub(crate) hooks: Arc<dyn AdminHooks>,
    /// Ends the listener. It is cancelled after the gateway has drained, because `/readyz` says `draining` until then.
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
}

impl Admin {
    pub(crate) async fn run(self, socket: TcpListener) {
        let places = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        loop {
            let accepted = tokio::select! {
                accepted = socket.accept() => accepted,
                () = self.stop.cancelled() => return,
            };
            let (stream, peer): (_, SocketAddr) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "accepting an admin connection failed");
                    sleep(Duration::from_millis(50)).await;
                    continue;
                }
            };
            let Ok(place) = Arc::clone(&places).try_acquire_owned() else {
                tracing::warn!(%peer, "too many admin connections");
                continue;
            };
            let admin = self.clone();
            self.tasks.spawn(async move {
                let stop = admin.stop.clone();
                let service = service_fn(move |request| admin.clone().carry_out(request));
                let connection = http1::Builder::new()
                    .timer(TokioTimer::new())
                    .header_read_timeout(HEAD_TIMEOUT)
                    .max_buf_size(16 * 1024)
                    .serve_connection(TokioIo::new(stream), service);
                tokio::select! {
                    ended = connection => if let Err(error) = ended {
                        tracing::debug!(%error, "an admin connection ended with an error");
                    },
                    () = stop.cancelled() => {}
                }
                drop(place);
            });
        }
    }

    /// Answers a request. A change is completed and audited even if the client disconnects.
    async fn carry_out(self, request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
        if matches!(*request.method(), Method::GET | Method::HEAD) {
            return self.answer(request).await;
        }
        let tasks = self.tasks.clone();
        let answered = tasks.spawn(self.answer(request)).await;
        answered.unwrap_or_else(|_panic| Ok(refused(Code::Internal, None)))
    }

    async fn answer(self, request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
        let path = request.uri().path().to_owned();
        let reads = matches!(*request.method(), Method::GET | Method::HEAD);
        let response = match AdminRoute::parse(&path) {
            AdminRoute::Unknown => refused(Code::RouteNotFound, None),
            AdminRoute::Live | AdminRoute::Ready | AdminRoute::Metrics if !reads => {
                refused(Code::MethodNotAllowed, Some("GET, HEAD"))
            }
            AdminRoute::Live => self.live(),
            AdminRoute::Ready => self.ready(),
            AdminRoute::Metrics => self.metrics(),
            route => self.admin(route, request).await,
        };
        Ok(response)
    }

    fn live(&self) -> Response<Body> {
        let reasons = self.hooks.unhealthy();
        let status = status_of(&reasons);
        answer(
            status,
            &json!({"live": reasons.is_empty(), "reasons": reasons}),
        )
    }

    fn ready(&self) -> Response<Body> {
        let mut reasons = self.hooks.unready();
        if self.app.drain_announced.load(Ordering::SeqCst) {
            reasons.push("draining".to_owned());
        }
        let leaderless: Vec<_> = self
            .app
            .sessions
            .leaderless()
            .iter()
            .map(ToString::to_string)
            .collect();
        let status = status_of(&reasons);
        answer(
            status,
            &json!({
                "ready": reasons.is_empty(),
                "reasons": reasons,
                "leaderless": leaderless,
                "meta_stale": self.meta_age() > META_STALE,
            }),
        )
    }

    /// The greatest possible age of this node's copy of tenants and plans. Without a copy, the time since the start.
    fn meta_age(&self) -> Duration {
        let age = self.app.tenancy.copy_age();
        age.unwrap_or_else(|| self.app.started.elapsed())
    }

    fn metrics(&self) -> Response<Body> {
        self.app.metrics.meta_age.set(self.meta_age().as_secs_f64());
        let held = u32::try_from(self.app.admission.bytes_held()).unwrap_or(u32::MAX);
        self.app.metrics.body_bytes.set(f64::from(held));
        let mut response = Response::new(Body::from(self.hooks.metrics()));
        let kind = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
        response.headers_mut().insert(header::CONTENT_TYPE, kind);
        response
    }

    async fn admin(&self, route: AdminRoute<'_>, request: Request<Incoming>) -> Response<Body> {
        let (parts, body) = request.into_parts();
        let reads = matches!(parts.method, Method::GET | Method::HEAD);
        if !reads && parts.headers.contains_key(header::ORIGIN) {
            let why = "The admin listener takes no changes from web pages: send no Origin header";
            return refused(ApiError::new(Code::Forbidden, why), None);
        }
        let for_operator = route.is_for_operator();
        if for_operator && !self.app.auth.is_operator(&parts.headers) {
            return refused(unauthorized(), None);
        }
        let most = if for_operator { MAX_RESTORE } else { MAX_BODY };
        let body = match timeout(BODY_TIMEOUT, Limited::new(body, most).collect()).await {
            Ok(Ok(body)) => body.to_bytes(),
            Ok(Err(_too_large_or_cut)) => return refused(Code::InvalidRequest, None),
            Err(_late) => return refused(Code::RequestTimeout, None),
        };
        let query = parts.uri.query().unwrap_or("");
        let path = match route {
            AdminRoute::Restore => return self.restore(&parts.method, body).await,
            AdminRoute::Proof => return self.prove(&parts.method, &body),
            AdminRoute::Export(group) => {
                return self.export(&parts.method, group, query, &body).await;
            }
            AdminRoute::Tenancy(path) => {
                let asked = OperatorRequest {
                    method: &parts.method,
                    path,
                    query,
                    body: &body,
                };
                return self.operator(&asked).await;
            }
            AdminRoute::Cluster(path) => path.to_owned(),
            AdminRoute::Live | AdminRoute::Ready | AdminRoute::Metrics | AdminRoute::Unknown => {
                return refused(Code::RouteNotFound, None);
            }
        };
        let query = query.to_owned();
        let request = AdminRequest {
            method: parts.method,
            path,
            query,
            body,
        };
        match self.hooks.admin(request).await {
            AdminReply::Json { status, text } => {
                let status =
                    StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
                with_text(status, text)
            }
            AdminReply::NotFound => refused(Code::RouteNotFound, None),
            AdminReply::MethodNotAllowed(allow) => refused(Code::MethodNotAllowed, Some(allow)),
        }
    }
}

impl Admin {
    /// Restores frames of a backup.
    async fn restore(&self, method: &Method, frames: Bytes) -> Response<Body> {
        if *method != Method::POST {
            return refused(Code::MethodNotAllowed, Some("POST"));
        }
        match self.hooks.restore(frames).await {
            Ok(restored) => answer(StatusCode::OK, &json!({ "restored": restored })),
            Err(failure) => refused(failure, None),
        }
    }

    /// Authenticates the hash of a backup.
    fn prove(&self, method: &Method, body: &Bytes) -> Response<Body> {
        if *method != Method::POST {
            return refused(Code::MethodNotAllowed, Some("POST"));
        }
        let asked: ProofRequest = match tenancy::parse_json(body) {
            Ok(asked) => asked,
            Err(error) => return refused(error, None),
        };
        let mut hash = [0; 32];
        if hex::decode_to_slice(&asked.hash, &mut hash).is_err() {
            let text = "`hash` must have 64 hexadecimal digits";
            return refused(ApiError::new(Code::InvalidRequest, text), None);
        }
        match self.hooks.authenticate_backup(&hash, asked.key) {
            Ok((key, proof)) => {
                let shape = json!({"key": key, "proof": hex::encode(proof)});
                answer(StatusCode::OK, &shape)
            }
            Err(Failure::Refused(Refused::NotFound)) => refused(
                ApiError::new(Code::KeyNotFound, "This node has no such master key"),
                None,
            ),
            Err(failure) => refused(failure, None),
        }
    }

    /// Exports a group for a backup.
    async fn export(
        &self,
        method: &Method,
        group: &str,
        query: &str,
        body: &Bytes,
    ) -> Response<Body> {
        let request = match *method {
            Method::GET => export_request::from_query(query),
            Method::POST => export_request::from_body(body),
            _ => return refused(Code::MethodNotAllowed, Some("GET, POST")),
        };
        let request = match request {
            Ok(request) => request,
            Err(error) => return refused(error, None),
        };
        match self.hooks.export(group, request).await {
            Ok(pieces) => Response::new(Body::from_stream(pieces)),
            Err(failure) => refused(failure, None),
        }
    }

    /// Answers a request about tenants, plans or audit logs. The node's log never gets its content.
    async fn operator(&self, asked: &OperatorRequest<'_>) -> Response<Body> {
        let answered = operator::answer(&self.app, asked).await;
        if !matches!(*asked.method, Method::GET | Method::HEAD) {
            let (method, done) = (asked.method, answered.is_ok());
            tracing::info!(%method, path = asked.path, done, "operator request");
        }
        match answered {
            Ok((status, value)) => {
                let status = StatusCode::from_u16(status).unwrap_or(StatusCode::OK);
                answer(status, &value)
            }
            Err(error) => refused(error, None),
        }
    }
}

const fn status_of(reasons: &[String]) -> StatusCode {
    if reasons.is_empty() {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    }
}

fn answer(status: StatusCode, value: &Value) -> Response<Body> {
    with_text(status, value.to_string())
}

fn with_text(status: StatusCode, text: String) -> Response<Body> {
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = status;
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}

fn refused(error: impl Into<ApiError>, allow: Option<&'static str>) -> Response<Body> {
    let mut response = error
        .into()
        .render(&hex::encode(rand::random::<[u8; 16]>()));
    if let Some(allow) = allow {
        response
            .headers_mut()
            .insert(header::ALLOW, HeaderValue::from_static(allow));
    }
    response
}

//! Sends requests to a running browser. Its responses are not trusted: a page may have taken over its sandbox.

use std::time::Duration;

use axum::body::Body;
use http::request::Builder;
use http::{Method, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use model::shard::browsers::Lease;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use crate::app::App;
use crate::error::{ApiError, Code};
use crate::workers::pipes::{self, Pipe};

/// How long a worker may take to dial another node. Then it counts as dead.
const WORKER_GRACE: Duration = Duration::from_secs(10);
/// The pause between two searches for a worker.
pub(super) const SEARCH_PAUSE: Duration = Duration::from_millis(250);
/// How long a browser may take to start and respond, and again for its response's body.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(2);
/// Longest text of a browser's error, in characters.
const MAX_ERROR: usize = 1000;

/// A browser on its worker.
#[derive(Clone, Copy)]
pub(crate) struct Remote<'a> {
    pub(crate) app: &'a App,
    pub(crate) lease: Lease,
}

pub(crate) fn lost_worker() -> ApiError {
    ApiError::new(
        Code::NoWorker,
        "The browser's worker does not respond: retry, or connect again for a new browser",
    )
    .retry_after(Duration::from_secs(1))
}

impl Remote<'_> {
    /// A connection to the worker, unless it is dead.
    pub(crate) async fn pipe(self) -> Option<Pipe> {
        let (Self { app, lease }, end) = (self, Instant::now() + WORKER_GRACE);
        loop {
            let pipe = app
                .workers
                .open(&*app.sessions, lease.region, lease.worker)
                .await
                .ok();
            if pipe.is_some() || Instant::now() >= end || lease.is_overdue(app.clock.now()) {
                return pipe;
            }
            sleep(SEARCH_PAUSE).await;
        }
    }

    /// The same, or the client's error.
    pub(crate) async fn reach(self) -> Result<Pipe, ApiError> {
        self.pipe().await.ok_or_else(lost_worker)
    }

    /// Begins a request for a path below the browser's.
    pub(crate) fn request(self, method: Method, path: &str) -> Builder {
        Request::builder()
            .method(method)
            .uri(format!("/browsers/{:016x}{path}", self.lease.id))
    }

    /// Sends a request, without a body for null. A refusal becomes the client's error.
    pub(crate) async fn send(
        self,
        request: Builder,
        body: &Value,
    ) -> Result<Response<Incoming>, ApiError> {
        send_on(self.reach().await?, request, body).await
    }

    /// Streams a body to the browser, and returns its small response. The caller bounds the time.
    pub(crate) async fn stream<T: DeserializeOwned>(
        self,
        request: Builder,
        body: Body,
    ) -> Result<T, ApiError> {
        let request = request
            .body(body)
            .map_err(|_invalid| Code::InvalidRequest)?;
        let sent = pipes::send(self.reach().await?, request).await;
        read(accepted(sent.map_err(|_broken| lost_worker())?).await?).await
    }

    /// The same, for a small response.
    pub(crate) async fn ask<T: DeserializeOwned>(
        self,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<T, ApiError> {
        read(self.send(self.request(method, path), body).await?).await
    }
}

/// [`Remote::send`] on a connection that the caller has opened.
pub(crate) async fn send_on(
    pipe: Pipe,
    request: Builder,
    body: &Value,
) -> Result<Response<Incoming>, ApiError> {
    accepted(exchange(pipe, request, body).await?).await
}

async fn accepted(response: Response<Incoming>) -> Result<Response<Incoming>, ApiError> {
    match response.status() {
        StatusCode::OK | StatusCode::SWITCHING_PROTOCOLS => Ok(response),
        _ => Err(refusal(response).await),
    }
}

/// The client's error for a worker's refusal.
pub(super) async fn refusal(response: Response<Incoming>) -> ApiError {
    let code = match response.status() {
        StatusCode::BAD_REQUEST => Code::InvalidRequest,
        StatusCode::NOT_FOUND => Code::BrowserNotFound,
        StatusCode::CONFLICT => Code::BrowserBusy,
        StatusCode::TOO_MANY_REQUESTS => Code::BrowserLimit,
        _ => Code::BrowserFailed,
    };
    let body: Value = read(response).await.unwrap_or_default();
    let error = body["error"].as_str().map_or_else(
        || code.into(),
        |text| ApiError::new(code, text.chars().take(MAX_ERROR).collect::<String>()),
    );
    if code == Code::BrowserLimit {
        error.retry_after(Duration::from_mins(1))
    } else {
        error
    }
}

pub(super) async fn exchange(
    pipe: Pipe,
    request: Builder,
    body: &Value,
) -> Result<Response<Incoming>, ApiError> {
    let request = if body.is_null() {
        request.body(Body::empty())
    } else {
        request
            .header(header::CONTENT_TYPE, "application/json")
            .body(body.to_string().into())
    };
    let sent = timeout(
        RESPONSE_TIMEOUT,
        pipes::send(pipe, request.map_err(|_invalid| Code::InvalidRequest)?),
    )
    .await;
    sent.map_err(|_late| Code::BrowserFailed)?
        .map_err(|_broken| lost_worker())
}

pub(crate) async fn read<T: DeserializeOwned>(response: Response<Incoming>) -> Result<T, ApiError> {
    let read = timeout(RESPONSE_TIMEOUT, pipes::read_json(response)).await;
    Ok(read.ok().and_then(Result::ok).ok_or(Code::BrowserFailed)?)
}

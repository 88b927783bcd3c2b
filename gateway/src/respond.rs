//! Sends answers: reserves memory, compresses, and adds the entity tag.
//!
//! Guarantees:
//!
//! - The memory of an answer is reserved before it is compressed, and until it is sent. The answer to a change waits
//!   for room, because the change is done already.
//! - Large answers are compressed on a blocking thread.
//! - `Vary` names `Accept-Encoding`.

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http::StatusCode;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use model::id::Version;
use model::name::SessionName;
use serde::Serialize;
use tokio::time::timeout;

use crate::body::AnswerBody;
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::etag::{Format, Tag};
use crate::limits::Reservation;
use crate::negotiate::{self, Coding, INLINE_BYTES, MIN_BYTES};

/// Longest wait for memory for the answer to a change.
const MEMORY_WAIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Most warnings in the headers of an answer. Proxies limit their size.
const MAX_WARNINGS: usize = 8;

/// An answer before compression.
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) parts: Vec<Bytes>,
    /// Version and format of the content, for the entity tag.
    pub(crate) tag: Option<(Version, Format)>,
}

impl Answer {
    /// An answer with JSON, unless its headers get another content type.
    pub(crate) fn json(status: StatusCode, parts: Vec<Bytes>) -> Self {
        Self {
            status,
            headers: HeaderMap::new(),
            parts,
            tag: None,
        }
    }

    /// 200 with a body of the API.
    pub(crate) fn ok(body: &impl Serialize) -> Self {
        Self::json(StatusCode::OK, vec![api::to_text(body).into()])
    }

    /// Adds the entity tag of this content.
    pub(crate) const fn tagged(mut self, version: Version, format: Format) -> Self {
        self.tag = Some((version, format));
        self
    }

    /// Adds a header.
    pub(crate) fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.insert(name, value);
        self
    }

    /// Compresses the answer as the client accepts it, and builds the response.
    pub(crate) fn send(self, call: &Call) -> impl Future<Output = Result<Response, ApiError>> {
        self.send_from(call, Coding::Identity)
    }

    /// Like [`Self::send`], for parts that have this coding already.
    pub(crate) async fn send_from(
        self,
        call: &Call,
        mut coding: Coding,
    ) -> Result<Response, ApiError> {
        let Self {
            status,
            mut headers,
            mut parts,
            tag,
        } = self;
        let length: usize = parts.iter().map(Bytes::len).sum();
        let mut hold = Reservation::default();
        let share = call.app.admission.for_tenant(call.caller.tenant);
        if call.parts.method.is_safe() {
            share.grow(&mut hold, length)?;
        } else {
            // The change is done already. An error that asks for a retry would repeat it.
            let held = timeout(
                MEMORY_WAIT_TIMEOUT,
                share.grow_when_available(&mut hold, length),
            );
            held.await
                .map_err(|_elapsed| ApiError::from(Code::OutcomeUnknown))?;
        }
        if coding == Coding::Identity
            && let Some(wanted) = compression(call, length)
        {
            coding = wanted;
            parts = vec![encode(parts, coding, length).await?];
        }
        if let Some(name) = coding.name() {
            headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static(name));
        }
        if let Some(name) = call.name() {
            insert_name(&mut headers, name);
        }
        if let Some((version, format)) = tag {
            let tag = Tag {
                version,
                format,
                coding,
                weak: false,
                session: call.resolved(),
            };
            headers.insert(header::ETAG, tag.value());
        }
        let json = HeaderValue::from_static("application/json");
        headers.entry(header::CONTENT_TYPE).or_insert(json);
        headers.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
        let mut response = Response::new(Body::new(AnswerBody::new(parts, hold)));
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        Ok(response)
    }
}

/// Adds `PSP-Name`.
pub(crate) fn insert_name(headers: &mut HeaderMap, name: &SessionName) {
    let value = HeaderValue::from_str(name.as_str()).expect("a name is visible ASCII");
    headers.insert(HeaderName::from_static("psp-name"), value);
}

/// Adds a `PSP-Warning`, unless the answer has [`MAX_WARNINGS`]. The text must be printable ASCII.
pub(crate) fn append_warning(headers: &mut HeaderMap, warning: &str) {
    let name = HeaderName::from_static("psp-warning");
    if headers.get_all(&name).iter().count() < MAX_WARNINGS {
        let value = HeaderValue::try_from(warning.as_bytes()).expect("a warning is printable");
        headers.append(name, value);
    }
}

/// How a body of this length is compressed for the client, if at all.
fn compression(call: &Call, length: usize) -> Option<Coding> {
    let coding = (length >= MIN_BYTES).then(|| call.coding());
    coding.filter(|coding| *coding != Coding::Identity)
}

/// The body of a read as the client accepts it, and its coding.
pub(crate) async fn compress(call: &Call, body: Bytes) -> Result<(Bytes, Coding), ApiError> {
    let length = body.len();
    let Some(coding) = compression(call, length) else {
        return Ok((body, Coding::Identity));
    };
    let mut hold = Reservation::default();
    let share = call.app.admission.for_tenant(call.caller.tenant);
    share.grow(&mut hold, length)?;
    Ok((encode(vec![body], coding, length).await?, coding))
}

async fn encode(parts: Vec<Bytes>, coding: Coding, length: usize) -> Result<Bytes, ApiError> {
    let encoded = if length <= INLINE_BYTES {
        negotiate::encode(&parts, coding)
    } else {
        run_blocking(move || negotiate::encode(&parts, coding)).await?
    };
    encoded.map_err(|_no_memory| Code::Internal.into())
}

/// Runs long computations on a blocking thread.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|_panicked_or_stopping| Code::Internal.into())
}

/// An answer without a body.
pub(crate) fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}

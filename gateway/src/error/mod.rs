//! The table of errors: HTTP status, `code` word and text of each.
//!
//! Guarantees:
//!
//! - Every error answer is `{"error", "code", "requestId"}`, and some errors add members.
//! - The `code` words are stable.
//! - Only 500 and 504 leave open whether a write was applied. After every other error, nothing was changed.
//! - No text contains a value from a document, or a credential.
//!
//! The layers below the gateway know no HTTP status. `refusals.rs` has the errors whose texts depend on a limit, a key
//! or a region.

mod refusals;

use std::borrow::Cow;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use document::DocumentError;
use http::header::{self, HeaderName, HeaderValue};
use http::{HeaderMap, StatusCode};
use interface::{Failure, Refused};
use model::date::format_date;
use serde_json::{Map, Value};

use crate::etag;

macro_rules! codes {
    ($($name:ident $status:literal $word:literal $text:literal)*) => {
        /// The errors of the API, each with its status, `code` word and default text.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Code { $(#[doc = $text] $name),* }

        impl Code {
            /// All errors, in the order of their status.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The HTTP status.
            #[must_use]
            pub const fn status(self) -> u16 { match self { $(Self::$name => $status),* } }

            /// The value of the `code` member. It never changes.
            #[must_use]
            pub const fn word(self) -> &'static str { match self { $(Self::$name => $word),* } }

            /// The default text of the `error` member.
            #[must_use]
            pub const fn text(self) -> &'static str { match self { $(Self::$name => $text),* } }
        }
    };
}

codes! {
    InvalidDocument 400 "invalid_document" "The body is not a valid document"
    InvalidRequest 400 "invalid_request" "The request is malformed"
    InvalidQuery 400 "invalid_query" "A query parameter is not valid"
    InvalidHeader 400 "invalid_header" "A request header is not valid"
    InvalidToken 400 "invalid_consistency_token" "The PSP-Consistency token is damaged, or of another tenant or cluster: send the request without it"
    InvalidCursor 400 "invalid_cursor" "The cursor is damaged, or of another tenant or cluster: begin the list anew"
    InvalidName 400 "invalid_name" "A session's name has 1 to 128 of A-Z, a-z, 0-9, `.`, `_` and `-`, as in @github"
    InvalidCoding 400 "invalid_content_coding" "The body is not what its Content-Encoding says"
    BodyIncomplete 400 "body_incomplete" "The body ended early"
    Unauthorized 401 "unauthorized" "A valid API key is required"
    SessionLimit 402 "session_limit" "The plan permits no more live sessions"
    StorageLimit 402 "storage_limit" "The limit of stored bytes is reached: delete sessions, or make this one smaller"
    SpendingCap 402 "spending_cap" "The invoice of this month would exceed the spending cap"
    Forbidden 403 "forbidden" "The API key does not permit this"
    OutOfScope 403 "out_of_scope" "The session would be outside the API key's scope: keep the key's tag in `tags`"
    RouteNotFound 404 "route_not_found" "No such route"
    SessionNotFound 404 "session_not_found" "Session not found"
    BrowserNotFound 404 "browser_not_found" "Browser not found"
    KeyNotFound 404 "key_not_found" "No such key"
    InvoiceNotFound 404 "invoice_not_found" "There is no invoice for this month"
    ConflictNotFound 404 "conflict_not_found" "The session has no such conflict"
    RevisionNotFound 404 "revision_not_found" "This version of the session is not kept"
    TenantNotFound 404 "tenant_not_found" "No such tenant"
    MethodNotAllowed 405 "method_not_allowed" "The method is not allowed here"
    RequestTimeout 408 "request_timeout" "The body did not arrive in time"
    BranchLost 409 "branch_lost" "The version in PSP-Consistency was lost with a region: drop the token, and read again"
    CorrectionExists 409 "correction_exists" "A correction with this id has another amount or text: repeat that one unchanged, or choose another id"
    NameTaken 409 "name_taken" "Another session has this name: delete that one first, or choose another name"
    AlreadyNamed 409 "already_named" "The session has another name, and a name cannot be changed: save the session under the new name"
    SessionExpired 410 "session_expired" "Session has expired"
    VersionMismatch 412 "version_mismatch" "The session has another version than If-Match names"
    BodyTooLarge 413 "body_too_large" "The body is larger than 52428800 bytes after decoding"
    TargetTooLong 414 "target_too_long" "The request target is too long"
    UnsupportedMediaType 415 "unsupported_media_type" "The Content-Type is not one that this route takes"
    UnsupportedCoding 415 "unsupported_content_coding" "The Content-Encoding is not one of gzip, zstd, identity"
    ChecksumMismatch 422 "checksum_mismatch" "Session checksum validation failed"
    KeyReused 422 "idempotency_key_reused" "The idempotency key was used for another request"
    UpgradeRequired 426 "upgrade_required" "This route speaks WebSocket"
    TooManyRequests 429 "too_many_requests" "Too many requests"
    AddressLimit 429 "address_limit" "Too many requests come from this address"
    KeyLimit 429 "key_limit" "The API key permits no more calls at once"
    BurstLimit 429 "burst_limit" "The plan permits no more calls at once"
    DailyLimit 429 "daily_limit" "The plan permits no more calls today"
    TenantBusy 429 "tenant_busy" "The tenant has too many requests waiting"
    HeadersTooLarge 431 "headers_too_large" "The request has too many or too large header fields"
    Residency 451 "residency" "The tenant's sessions may not be in this region"
    Internal 500 "internal" "Internal error"
    BrowserUnavailable 501 "browser_unavailable" "Browser automation not available"
    AuthStale 503 "auth_stale" "This node is cut off and cannot check API keys: use another node"
    RegionLease 503 "region_lease" "Another region may have taken over the session; nothing was changed, and reads with consistency=local still work"
    Upgrading 503 "upgrading" "The cluster still writes an older format: upgrade all nodes, then run `pspd cluster upgrade`; nothing was changed"
    Unavailable 503 "unavailable" "The session cannot be served now; nothing was changed"
    Overloaded 503 "overloaded" "The node is overloaded; nothing was changed"
    Draining 503 "draining" "The gateway is shutting down; nothing was changed"
    OutcomeUnknown 504 "outcome_unknown" "The write may or may not have been applied"
    StorageFull 507 "storage_full" "The disk is full; nothing was changed"
}

/// An error answer. It is created where the error occurs, and rendered when the request's id is known.
#[derive(Clone, Debug)]
pub struct ApiError(Box<Inner>);

#[derive(Clone, Debug)]
struct Inner {
    code: Code,
    text: Cow<'static, str>,
    fields: Map<String, Value>,
    headers: HeaderMap,
}

impl From<Code> for ApiError {
    fn from(code: Code) -> Self {
        Self(Box::new(Inner {
            code,
            text: Cow::Borrowed(code.text()),
            fields: Map::new(),
            headers: HeaderMap::new(),
        }))
    }
}

impl ApiError {
    /// An error with a text of its own.
    pub fn new(code: Code, text: impl Into<Cow<'static, str>>) -> Self {
        let mut error = Self::from(code);
        error.0.text = text.into();
        error
    }

    /// An error with its default text and `Retry-After`.
    #[must_use]
    pub fn retry(code: Code, after: Duration) -> Self {
        Self::from(code).retry_after(after)
    }

    /// Adds `Retry-After`, in whole seconds: rounded up, at least one.
    #[must_use]
    pub(crate) fn retry_after(self, after: Duration) -> Self {
        let seconds = after.as_millis().div_ceil(1000).max(1);
        let value = HeaderValue::from_str(&seconds.to_string()).expect("digits are a header value");
        self.header(header::RETRY_AFTER, value)
    }

    /// Adds a member to the body.
    #[must_use]
    pub fn field(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.0.fields.insert(name.to_owned(), value.into());
        self
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.0.headers.insert(name, value);
        self
    }

    /// Adds headers with a closure.
    #[must_use]
    pub(crate) fn with_headers(mut self, add: impl FnOnce(&mut HeaderMap)) -> Self {
        add(&mut self.0.headers);
        self
    }

    /// The error's row in the table.
    #[must_use]
    pub const fn code(&self) -> Code {
        self.0.code
    }

    /// The text for the client.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.0.text
    }

    /// The members of the body, without the request's id.
    pub(crate) fn members(&self) -> Map<String, Value> {
        let mut members = Map::new();
        members.insert("error".to_owned(), self.0.text.as_ref().into());
        members.insert("code".to_owned(), self.0.code.word().into());
        members.extend(self.0.fields.clone());
        members
    }

    /// Renders the answer with the id of its request.
    pub(crate) fn render(self, request_id: &str) -> Response {
        let mut members = self.members();
        members.insert("requestId".to_owned(), request_id.into());
        let mut response = Response::new(Body::from(Value::Object(members).to_string()));
        *response.status_mut() = status(self.0.code);
        *response.headers_mut() = self.0.headers;
        response.headers_mut().insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/json"),
        );
        response
    }
}

fn status(code: Code) -> StatusCode {
    StatusCode::from_u16(code.status()).expect("the table has valid statuses")
}

impl From<Refused> for ApiError {
    fn from(refused: Refused) -> Self {
        match refused {
            Refused::NotFound | Refused::OutdatedBinding(_) => Code::SessionNotFound.into(),
            Refused::SpendingCap { cap, spent } => Self::spending_cap(cap, spent),
            Refused::NameTaken => Code::NameTaken.into(),
            Refused::AlreadyNamed => Code::AlreadyNamed.into(),
            Refused::Expired { at } => {
                Self::from(Code::SessionExpired).field("expired", format_date(at))
            }
            Refused::VersionMismatch { current } => Self::from(Code::VersionMismatch)
                .field("version", current.to_string())
                .header(header::ETAG, etag::plain(current)),
            Refused::BadDocument { text, path } => {
                let error = Self::new(Code::InvalidDocument, text);
                match path {
                    Some(path) => error.field("path", path),
                    None => error,
                }
            }
            Refused::TooLarge => Code::BodyTooLarge.into(),
            Refused::KeyReused => Code::KeyReused.into(),
            Refused::TooManyRequests { retry_after } => {
                Self::retry(Code::TooManyRequests, retry_after)
            }
            Refused::NoRevision => Code::RevisionNotFound.into(),
            Refused::BranchLost => Code::BranchLost.into(),
            Refused::SessionLimit { cap } => Self::session_limit(cap),
            Refused::StorageLimit { bytes } => Self::storage_limit(bytes),
            Refused::OutOfScope => Code::OutOfScope.into(),
            Refused::Residency => Code::Residency.into(),
            Refused::Erased => Code::TenantNotFound.into(),
            Refused::Invalid(why) => Self::new(Code::InvalidRequest, why),
        }
    }
}

impl From<Failure> for ApiError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Refused(refused) => refused.into(),
            Failure::Unavailable {
                reason,
                retry_after,
            } => Self::retry(Code::Unavailable, retry_after).field("details", reason),
            Failure::RegionLease => Self::retry(Code::RegionLease, Duration::from_secs(1)),
            Failure::Upgrading => Self::retry(Code::Upgrading, Duration::from_secs(60)),
            Failure::Unknown => Code::OutcomeUnknown.into(),
            Failure::DiskFull => Self::retry(Code::StorageFull, Duration::from_secs(5)),
            Failure::Damaged => Self::from(Code::ChecksumMismatch)
                .field("details", "the stored session is damaged and is not served"),
        }
    }
}

impl From<DocumentError> for ApiError {
    fn from(error: DocumentError) -> Self {
        if let DocumentError::TooLarge { .. } = error {
            return Code::BodyTooLarge.into();
        }
        if !error.is_client_error() {
            return Failure::Damaged.into();
        }
        Refused::BadDocument {
            text: error.to_string(),
            path: error.path().map(str::to_owned),
        }
        .into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn every_code_is_unique_and_every_status_is_an_error() {
        let words: HashSet<_> = Code::ALL.iter().map(|code| code.word()).collect();
        assert_eq!(words.len(), Code::ALL.len());
        assert!(
            Code::ALL
                .iter()
                .all(|code| (400..600).contains(&code.status()))
        );
        assert!(Code::ALL.is_sorted_by_key(|code| code.status()));
    }

    #[test]
    fn a_retry_is_at_least_a_second_and_rounded_up() {
        let after = |millis| {
            let error = ApiError::retry(Code::Unavailable, Duration::from_millis(millis));
            error.0.headers[header::RETRY_AFTER].clone()
        };
        assert_eq!(after(0), "1");
        assert_eq!(after(1000), "1");
        assert_eq!(after(1001), "2");
    }
}

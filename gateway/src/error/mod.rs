//! Error answers, and the [`Code`] for each failure of the store.
//!
//! Guarantees:
//!
//! - Every error answer is `{"error", "code", "requestId"}`, and some errors add members.
//! - Only 500 and 504 leave open whether a write was applied. After every other error, nothing was changed.
//! - No text contains a value from a document, or a credential.
//!
//! The layers below the gateway know no HTTP status. `refusals.rs` has the errors whose texts depend on a limit, a key
//! or a region.

mod refusals;
mod sharing;

use std::borrow::Cow;
use std::time::Duration;

pub use api::error::Code;
use api::error::{Details, Error, Refusal};
use axum::body::Body;
use axum::response::Response;
use document::DocumentError;
use http::header::{self, HeaderName, HeaderValue};
use http::{HeaderMap, StatusCode};
use interface::{Failure, Refused};
use model::date::format_date;
use model::id::Version;

use crate::etag;

/// An error answer. It is created where the error occurs, and rendered when the request's id is known.
#[derive(Clone, Debug)]
pub struct ApiError(Box<Inner>);

#[derive(Clone, Debug)]
struct Inner {
    code: Code,
    text: Cow<'static, str>,
    details: Details,
    headers: HeaderMap,
    /// For [`Code::Locked`]: whether the lock is a turn.
    is_turn: bool,
}

impl From<Code> for ApiError {
    fn from(code: Code) -> Self {
        Self(Box::new(Inner {
            code,
            text: Cow::Borrowed(code.text()),
            details: Details::default(),
            headers: HeaderMap::new(),
            is_turn: false,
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

    /// Replaces the text if the error has this code.
    #[must_use]
    pub(crate) fn reword(mut self, code: Code, text: &'static str) -> Self {
        if self.0.code == code {
            self.0.text = Cow::Borrowed(text);
        }
        self
    }

    /// Adds members to the body.
    #[must_use]
    pub(crate) fn with(mut self, add: impl FnOnce(&mut Details)) -> Self {
        add(&mut self.0.details);
        self
    }

    /// Adds the version that the error is about.
    #[must_use]
    pub(crate) fn with_version(self, version: Version) -> Self {
        self.with(|details| details.version = Some(version.to_string()))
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

    /// Whether it counts against the SLA. That covers the store: a tenant can make its own browser or site fail at will.
    pub(crate) const fn is_our_fault(&self) -> bool {
        let is_about_browser = matches!(
            self.code(),
            Code::BrowserUnavailable | Code::BrowserFailed | Code::NoWorker | Code::SiteFailed
        );
        self.code().status() >= 500 && !is_about_browser
    }

    /// The body, without the request's id.
    pub(crate) fn into_refusal(self) -> Box<Refusal> {
        Box::new(Refusal {
            error: self.0.text.into(),
            code: self.0.code.word().into(),
            details: self.0.details,
        })
    }

    /// Renders the answer with the id of its request.
    pub(crate) fn render(mut self, request_id: &str) -> Response {
        let mut response = Response::default();
        *response.status_mut() = status(self.0.code);
        *response.headers_mut() = std::mem::take(&mut self.0.headers);
        *response.body_mut() = Body::from(api::to_text(&Error {
            refusal: *self.into_refusal(),
            request_id: request_id.into(),
        }));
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
            Refused::Ceiling(ceiling) => Self::ceiling(ceiling),
            Refused::NameTaken => Code::NameTaken.into(),
            Refused::AlreadyNamed => Code::AlreadyNamed.into(),
            Refused::Expired { at } => Self::from(Code::SessionExpired)
                .with(|details| details.expired = Some(format_date(at))),
            Refused::VersionMismatch { current } => Self::from(Code::VersionMismatch)
                .with_version(current)
                .header(header::ETAG, etag::plain(current)),
            Refused::BadDocument { text, path } => {
                Self::new(Code::InvalidDocument, text).with(|details| details.path = path)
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
            Refused::NoDelete(text) => Self::no_delete(text),
            Refused::Residency => Code::Residency.into(),
            Refused::Erased => Code::TenantNotFound.into(),
            Refused::Invalid(why) => Self::new(Code::InvalidRequest, why),
            Refused::Sharing(refusal) => refusal.into(),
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
            } => Self::retry(Code::Unavailable, retry_after)
                .with(|details| details.details = Some(reason)),
            Failure::RegionLease => Self::retry(Code::RegionLease, Duration::from_secs(1)),
            Failure::Upgrading => Self::retry(Code::Upgrading, Duration::from_secs(60)),
            Failure::Unknown => Code::OutcomeUnknown.into(),
            Failure::DiskFull => Self::retry(Code::StorageFull, Duration::from_secs(5)),
            Failure::Damaged => {
                let cause = "the stored session is damaged and is not served";
                Self::from(Code::ChecksumMismatch)
                    .with(|details| details.details = Some(cause.into()))
            }
        }
    }
}

impl From<DocumentError> for ApiError {
    fn from(error: DocumentError) -> Self {
        if error.is_too_large() {
            return Self::new(Code::BodyTooLarge, error.to_string());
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

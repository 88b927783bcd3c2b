//! Checks the content types of request bodies.
//!
//! All media types for JSON are accepted. A body without a type is read as JSON, and so is text in a `POST`. Anything
//! else is answered with 415. `POST` and `PUT` of a session in version 2 do not check the type:
//! the body shows its form.

use http::Method;
use http::header::{self, HeaderValue};
use http::request::Parts;

use crate::error::{ApiError, Code};

/// `Accept-Patch` (RFC 5789).
const ACCEPT_PATCH: header::HeaderName = header::HeaderName::from_static("accept-patch");

/// The content types that a route accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Accepts {
    /// JSON.
    Json,
    /// JSON, also with a text type.
    JsonOrText,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Media {
    Missing,
    Json,
    MergePatch,
    Text,
    Other,
}

fn media(parts: &Parts) -> Media {
    let Some(value) = parts.headers.get(header::CONTENT_TYPE) else {
        return Media::Missing;
    };
    let Ok(value) = value.to_str() else {
        return Media::Other;
    };
    let name = value
        .split(';')
        .next()
        .unwrap_or("")
        .trim()
        .to_ascii_lowercase();
    match name.as_str() {
        "" => Media::Missing,
        "application/merge-patch+json" => Media::MergePatch,
        "application/json" => Media::Json,
        name if name.starts_with("application/") && name.ends_with("+json") => Media::Json,
        name if name.starts_with("text/") => Media::Text,
        _ => Media::Other,
    }
}

/// Refuses a content type that a route does not take.
pub(crate) fn check(parts: &Parts, accepts: Accepts) -> Result<(), ApiError> {
    let taken = match media(parts) {
        Media::Missing | Media::Json => true,
        // Every `PATCH` is a merge patch, as `Accept-Patch` says.
        Media::MergePatch => parts.method == Method::PATCH,
        Media::Text => accepts == Accepts::JsonOrText,
        Media::Other => false,
    };
    if taken {
        return Ok(());
    }
    let error = ApiError::from(Code::UnsupportedMediaType);
    let names = HeaderValue::from_static("application/merge-patch+json, application/json");
    Err(if parts.method == Method::PATCH {
        error.header(ACCEPT_PATCH, names)
    } else {
        error
    })
}

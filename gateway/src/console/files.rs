//! Serves the console's built files, which are part of the program. They need no key.

use std::sync::LazyLock;

use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderValue};
use http::{Method, StatusCode};

use super::Audience;
use crate::negotiate::{self, Coding};

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";
const PAGE: &str = include_str!("../../console/dist/index.html");
const HTML: &str = "text/html; charset=utf-8";

static TENANT_PAGE: LazyLock<File> = LazyLock::new(|| File::new(HTML, PAGE));
static OPERATOR_PAGE: LazyLock<File> = LazyLock::new(|| {
    File::new(
        HTML,
        PAGE.replace("data-console=\"tenant\"", "data-console=\"operator\""),
    )
});
static SCRIPT: LazyLock<File> = LazyLock::new(|| {
    File::new(
        "text/javascript; charset=utf-8",
        include_str!("../../console/dist/console.js"),
    )
});
static STYLE: LazyLock<File> = LazyLock::new(|| {
    File::new(
        "text/css; charset=utf-8",
        include_str!("../../console/dist/console.css"),
    )
});
static ICON: LazyLock<File> =
    LazyLock::new(|| File::new("image/svg+xml", include_str!("../../console/dist/icon.svg")));

/// A file in each content coding.
struct File {
    media_type: &'static str,
    /// Weak, because it is the same for all codings.
    tag: HeaderValue,
    plain: Bytes,
    gzip: Bytes,
    zstd: Bytes,
}

impl File {
    fn new(media_type: &'static str, text: impl Into<Bytes>) -> Self {
        let plain: Bytes = text.into();
        let encoded = |coding| {
            negotiate::encode(std::slice::from_ref(&plain), coding).expect("memory takes it")
        };
        Self {
            media_type,
            tag: format!("W/\"{:.16}\"", blake3::hash(&plain).to_hex().as_str())
                .try_into()
                .expect("it is ASCII"),
            gzip: encoded(Coding::Gzip),
            zstd: encoded(Coding::Zstd),
            plain,
        }
    }

    fn answer(&self, request: &HeaderMap) -> Response {
        let headers = [
            (header::CONTENT_TYPE, self.media_type),
            (header::CONTENT_SECURITY_POLICY, POLICY),
            (header::REFERRER_POLICY, "same-origin"),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::CACHE_CONTROL, "no-cache"),
            (header::VARY, "Accept-Encoding"),
        ];
        let tag = [(header::ETAG, self.tag.clone())];
        if request.get(header::IF_NONE_MATCH) == Some(&self.tag) {
            return (StatusCode::NOT_MODIFIED, headers, tag).into_response();
        }
        let coding = negotiate::choose(
            request
                .get(header::ACCEPT_ENCODING)
                .and_then(|value| value.to_str().ok()),
        );
        let body = match coding {
            Coding::Identity => &self.plain,
            Coding::Gzip => &self.gzip,
            Coding::Zstd => &self.zstd,
        };
        let coding = coding.name().map(|name| [(header::CONTENT_ENCODING, name)]);
        (headers, tag, coding, body.clone()).into_response()
    }
}

/// The answer to a request for the console. `None` for any other request.
pub(crate) fn answer(
    audience: Audience,
    method: &Method,
    path: &str,
    headers: &HeaderMap,
) -> Option<Response> {
    if !matches!(*method, Method::GET | Method::HEAD) {
        return None;
    }
    if path == "/" && is_navigation(headers) {
        let headers = [
            (header::LOCATION, "/console"),
            (header::CACHE_CONTROL, "no-store"),
        ];
        return Some((StatusCode::FOUND, headers).into_response());
    }
    let file = match path.strip_prefix("/console")? {
        "/console.js" => &SCRIPT,
        "/console.css" => &STYLE,
        "/icon.svg" => &ICON,
        other if !other.is_empty() && !other.starts_with('/') => return None,
        _ if audience == Audience::Operator => &OPERATOR_PAGE,
        _ => &TENANT_PAGE,
    };
    Some(file.answer(headers))
}

/// Whether a browser opens a page. `Accept` does not tell: Java's HTTP client asks for HTML by default.
fn is_navigation(headers: &HeaderMap) -> bool {
    headers.contains_key(header::UPGRADE_INSECURE_REQUESTS)
        || headers
            .get("sec-fetch-dest")
            .is_some_and(|kind| kind == "document")
}

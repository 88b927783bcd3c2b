//! What the server takes from the head of every request: its id, its size and its target.

use axum::body::Body;
use http::uri::{PathAndQuery, Uri};
use http::{HeaderMap, HeaderName, Request};

use crate::config::LimitsConfig;
use crate::error::{ApiError, Code};

/// `X-Request-Id`.
pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// Longest request id that is accepted from a client, in bytes.
const MAX_REQUEST_ID: usize = 128;

/// The request target for handlers, without the key.
pub(crate) fn target(path: &str, sent: &Uri) -> Result<Uri, ApiError> {
    let text = match sent.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    };
    let target = PathAndQuery::try_from(text);
    let target = target.map_err(|_not_a_path| ApiError::from(Code::InvalidRequest))?;
    let mut parts = sent.clone().into_parts();
    parts.path_and_query = Some(target.clone());
    Ok(Uri::from_parts(parts).unwrap_or_else(|_no_scheme| target.into()))
}

/// Refuses a target or headers above the limits.
pub(crate) fn check_head(request: &Request<Body>, limits: &LimitsConfig) -> Result<(), ApiError> {
    let target = request
        .uri()
        .path_and_query()
        .map_or(0, |target| target.as_str().len());
    if target > limits.header_bytes {
        return Err(Code::TargetTooLong.into());
    }
    let headers = request.headers();
    let bytes: usize = headers
        .iter()
        .map(|(name, value)| name.as_str().len() + value.len())
        .sum();
    if headers.len() > limits.headers || bytes > limits.header_bytes {
        return Err(Code::HeadersTooLarge.into());
    }
    Ok(())
}

/// The client's id for its request if it is valid, else a random one.
pub(crate) fn request_id(headers: &HeaderMap) -> String {
    let own = headers
        .get(REQUEST_ID)
        .and_then(|value| value.to_str().ok());
    let fit = |id: &&str| {
        !id.is_empty()
            && id.len() <= MAX_REQUEST_ID
            && id
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_.:/+=".contains(&byte))
    };
    own.filter(fit)
        .map_or_else(|| hex::encode(rand::random::<[u8; 16]>()), str::to_owned)
}

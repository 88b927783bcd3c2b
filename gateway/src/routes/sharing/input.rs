//! Reads the tokens, sites, versions and bodies of requests that share a login.
//!
//! No error repeats a token, a URL or a part of a site's answer.

use document::site::site_of;
use model::sharing::{LockToken, MAX_ANSWER_BYTES};
use serde::de::DeserializeOwned;

use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::etag::{self, Tag};
use crate::headers::LOCK;

/// Largest body, in bytes. The largest answer fits with Base64 and the escapes of JSON.
const MAX_BODY_BYTES: usize = 4 * MAX_ANSWER_BYTES;

/// The token in `PSP-Lock`, if the request has that header.
pub(in crate::routes) fn lock_token(call: &Call) -> Result<Option<LockToken>, ApiError> {
    let Some(text) = call.header(&LOCK)? else {
        return Ok(None);
    };
    super::check_format(&call.app)?;
    text.trim().parse().map(Some).map_err(|error| {
        let text = format!("The header PSP-Lock is not valid: {error}");
        ApiError::new(Code::InvalidHeader, text)
    })
}

/// Fails unless the request has a token.
pub(super) fn require_token(call: &Call) -> Result<(), ApiError> {
    let text = "This request needs the header PSP-Lock: send the `token` that POST /api/v2/sessions/{id}/lock returned";
    let missing = || ApiError::new(Code::InvalidHeader, text);
    lock_token(call)?.map(drop).ok_or_else(missing)
}

/// Reads a JSON body. An empty one counts as `{}`.
pub(super) async fn body<T: DeserializeOwned>(call: &mut Call) -> Result<T, ApiError> {
    parse(&call.json_body().await?.bytes)
}

/// Parses what [`body`] reads.
pub(in crate::routes) fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ApiError> {
    let length = bytes.len();
    if length > MAX_BODY_BYTES {
        let text =
            format!("The body has {length} bytes, and this route takes at most {MAX_BODY_BYTES}");
        return Err(ApiError::new(Code::BodyTooLarge, text));
    }
    let json: &[u8] = if length == 0 { b"{}" } else { bytes };
    serde_json::from_slice(json).map_err(|error| {
        let why = error.to_string();
        // serde quotes a value of the wrong type, which may be a secret.
        let text = match why.rsplit_once(", expected ") {
            Some((found, expected)) if found.starts_with("invalid ") => {
                format!("The body is not valid: expected {expected}")
            }
            _ => format!("The body is not valid: {why}"),
        };
        ApiError::new(Code::InvalidRequest, text)
    })
}

/// The site of a host or URL in the parameter or member `name`. `code` is that of the refusal.
pub(super) fn site(address: &str, name: &str, code: Code) -> Result<String, ApiError> {
    site_of(address.trim()).ok_or_else(|| {
        let text = format!("`{name}` has a value that is empty or no site: give a host or a URL, as in shop.example");
        ApiError::new(code, text)
    })
}

/// The sites of several hosts or URLs, sorted and each once.
pub(in crate::routes) fn sites<'a>(
    addresses: impl Iterator<Item = &'a str>,
    name: &str,
    code: Code,
) -> Result<Vec<String>, ApiError> {
    let sites = addresses.map(|address| site(address, name, code));
    let mut sites = sites.collect::<Result<Vec<_>, _>>()?;
    sites.sort_unstable();
    sites.dedup();
    Ok(sites)
}

/// A version, or an entity tag with or without its quotes.
pub(in crate::routes) fn version(text: &str, name: &str, code: Code) -> Result<Tag, ApiError> {
    let opaque = text.trim().trim_start_matches("W/").trim_matches('"');
    etag::ours(opaque, false).ok_or_else(|| {
        let text = format!("`{name}` must be a version, as in 1.7, or the ETag of a read");
        ApiError::new(code, text)
    })
}

/// A parameter of the query that is `true` or `false`, which is the default.
pub(in crate::routes) fn flag(call: &Call, name: &str) -> Result<bool, ApiError> {
    let value = call.query()?.get(name).map_or(Ok(false), str::parse);
    value.map_err(|_other| {
        ApiError::new(
            Code::InvalidQuery,
            format!("`{name}` must be true or false"),
        )
    })
}

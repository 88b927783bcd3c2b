//! Sends one HTTP request with a session's cookies, from its hosted browser.

use api::agents::FetchInput;
use axum::response::Response;
use http::{HeaderMap, StatusCode};
use serde::Deserialize;
use serde_json::Value;

use super::page_calls::{self, PageRequest};
use super::target::session;
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::tenancy::parse_json;

/// Longest text of an error, in characters.
const MAX_ERROR: usize = 2000;
/// The errors that a browser can give, beside `site_failed`.
const REFUSALS: [Code; 3] = [
    Code::InvalidRequest,
    Code::HostNotAllowed,
    Code::CredentialShown,
];

/// The browser's result of a request that was refused or has failed.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Failed {
    error: String,
    code: String,
    needs_login: Option<String>,
}

impl From<Failed> for ApiError {
    fn from(failed: Failed) -> Self {
        let code = REFUSALS.into_iter().find(|code| code.word() == failed.code);
        let text = match failed.needs_login {
            Some(notice) => format!("{} {notice}", failed.error),
            None => failed.error,
        };
        let text: String = text.chars().take(MAX_ERROR).collect();
        Self::new(code.unwrap_or(Code::SiteFailed), text)
    }
}

/// Finds the usual mistakes before a browser starts. The browser checks the rest.
fn parse_input(body: &[u8]) -> Result<FetchInput, ApiError> {
    let invalid = |text: &'static str| ApiError::new(Code::InvalidRequest, text);
    let fields: Value = parse_json(body)?;
    if fields["body"].is_object() || fields["body"].is_array() {
        return Err(invalid(
            "`body` must be a string: encode JSON as text first",
        ));
    }
    let mut given: FetchInput = parse_json(body)?;
    let method = given.method.get_or_insert_with(|| "GET".into());
    method.make_ascii_uppercase();
    let has_body = given.body.as_ref().is_some_and(|body| !body.is_empty());
    if has_body && matches!(method.as_str(), "GET" | "HEAD") {
        return Err(invalid(
            "A request with `body` needs a `method` such as POST",
        ));
    }
    Ok(given)
}

pub(crate) async fn fetch(mut call: Call) -> Result<Response, ApiError> {
    let key = session(&call).await?;
    let given = parse_input(&page_calls::body_of(&mut call).await?)?;
    let request = PageRequest {
        route: "/fetch",
        tool: "fetch".into(),
        headers: HeaderMap::new(),
        body: api::to_json(&given),
    };
    let result = page_calls::run(&call, key, request).await?;
    if result.status == StatusCode::OK {
        return Ok(result.pass_on());
    }
    Err(result.read::<Failed>().await?.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_without_a_method_or_as_an_object_is_explained() {
        let error = |body: &str| parse_input(body.as_bytes()).unwrap_err().text().to_owned();
        assert!(error(r#"{"url": "http://a.test", "body": "a=1"}"#).contains("`method`"));
        assert!(
            error(r#"{"url": "http://a.test", "method": "POST", "body": {}}"#).contains("`body`")
        );
        let given = parse_input(br#"{"url": "http://a.test", "method": "post", "body": "a=1"}"#);
        assert_eq!(given.unwrap().method.as_deref(), Some("POST"));
    }
}

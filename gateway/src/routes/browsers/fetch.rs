//! Sends one HTTP request with a session's cookies, from its hosted browser.

use api::agents::FetchInput;
use axum::response::Response;
use http::{HeaderMap, StatusCode};
use serde::Deserialize;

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

pub(crate) async fn fetch(mut call: Call) -> Result<Response, ApiError> {
    let key = session(&call).await?;
    let mut given: FetchInput = parse_json(&page_calls::body_of(&mut call).await?)?;
    if let Some(method) = &mut given.method {
        method.make_ascii_uppercase();
    }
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

//! The routes for browsers. This server has no browser pool, and answers like the lite server of the reference
//! implementation.

use api::server::Browsers;
use axum::response::Response;
use http::StatusCode;

use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::respond::Answer;

pub(super) async fn list(call: Call) -> Result<Response, ApiError> {
    // `Answer::ok` would sort the members.
    let none = serde_json::to_vec(&Browsers::default()).expect("it has no map");
    Answer::json(StatusCode::OK, vec![none.into()])
        .send(&call)
        .await
}

pub(super) async fn close(_call: Call) -> Result<Response, ApiError> {
    Err(Code::BrowserNotFound.into())
}

pub(super) async fn connect(_call: Call) -> Result<Response, ApiError> {
    let text = "This server has no browser pool; restore the session in a browser of your own";
    Err(ApiError::from(Code::BrowserUnavailable)
        .with(|details| details.message = Some(text.into())))
}

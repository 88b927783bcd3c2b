//! The routes that need no key: name and version, health, and the OpenAPI document.
//!
//! `/health` only says that this process answers. `/readyz` on the admin listener says whether another node would serve
//! better.

use axum::response::{IntoResponse, Response};
use http::header::{self, HeaderValue};
use serde_json::{Value, json};

use crate::app::App;
use crate::openapi;

pub(super) fn root(_app: &App) -> Response {
    answer(&json!({
        "name": "PSP Edge",
        "version": env!("CARGO_PKG_VERSION"),
        "protocol": "2.0.0",
        "endpoints": {
            "sessions": "/api/v2/sessions",
            "browsers": "/api/v2/browsers",
            "health": "/health",
        },
    }))
}

pub(super) fn health(app: &App) -> Response {
    answer(&json!({
        "status": "healthy",
        "uptime": app.started.elapsed().as_secs_f64(),
        "activeBrowsers": 0,
    }))
}

pub(super) fn openapi(_app: &App) -> Response {
    json_text(openapi::DOCUMENT)
}

fn answer(value: &Value) -> Response {
    json_text(value.to_string())
}

fn json_text(text: impl IntoResponse) -> Response {
    let mut response = text.into_response();
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}

//! A session's page tools as a remote MCP server: Streamable HTTP with JSON responses, and without MCP sessions.
//!
//! Only `tools/call` needs a browser. The results of the other methods are in `page-tools.json`, which is generated from the
//! worker's MCP server.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use axum::response::Response;
use http::{HeaderMap, StatusCode};
use model::id::SessionKey;
use serde::Deserialize;
use serde_json::{Value, json};

use super::page_calls::{self, PageRequest};
use super::target::session;
use crate::access_log::is_refusal;
use crate::call::Call;
use crate::console::json;
use crate::error::ApiError;
use crate::respond::empty;

const REVISION_HEADER: &str = "mcp-protocol-version";
/// The headers that the worker's MCP server compares with the message.
const PASSED_HEADERS: [&str; 3] = [REVISION_HEADER, "mcp-method", "mcp-name"];
/// The revision of a client that names none.
const DEFAULT_REVISION: &str = "2025-03-26";
const INITIALIZE: &str = "initialize";

const PARSE_ERROR: i32 = -32700;
const INVALID_REQUEST: i32 = -32600;
const METHOD_NOT_FOUND: i32 = -32601;
const UNSUPPORTED_REVISION: i32 = -32022;

/// Revisions of MCP that have the same results.
#[derive(Deserialize)]
struct Era {
    /// The newest first.
    revisions: Vec<String>,
    /// By method.
    results: BTreeMap<String, Value>,
}

static ERAS: LazyLock<Vec<Era>> = LazyLock::new(|| {
    let catalog = include_str!("../../../api/page-tools.json");
    serde_json::from_str(catalog).expect("a test has generated it")
});

impl Era {
    fn of(revision: &str) -> Option<&'static Self> {
        ERAS.iter().find(|era| era.has(revision))
    }

    fn has(&self, revision: &str) -> bool {
        self.revisions.iter().any(|own| own == revision)
    }

    /// Since revision 2026-07-28, there is no handshake, and each result names its type.
    fn has_handshake(&self) -> bool {
        self.results.contains_key(INITIALIZE)
    }
}

fn success(id: &Value, result: &Value) -> Response {
    let message = json!({"jsonrpc": "2.0", "id": id, "result": result});
    json(StatusCode::OK, &message)
}

fn failure(status: StatusCode, id: &Value, error: &Value) -> Response {
    json(status, &json!({"jsonrpc": "2.0", "id": id, "error": error}))
}

fn invalid(code: i32, text: &str) -> Response {
    let error = json!({"code": code, "message": text});
    failure(StatusCode::BAD_REQUEST, &Value::Null, &error)
}

/// Agrees to the client's revision, or else offers the newest one that has a handshake.
fn initialize(message: &Value) -> Response {
    let era = Era::of(DEFAULT_REVISION).expect("the catalog has it");
    let mut result = era.results[INITIALIZE].clone();
    let wanted = message["params"]["protocolVersion"].as_str();
    if let Some(revision) = wanted.filter(|revision| era.has(revision)) {
        result["protocolVersion"] = revision.into();
    }
    success(&message["id"], &result)
}

fn unsupported(id: &Value, revision: &str) -> Response {
    let supported: Vec<_> = ERAS.iter().rev().flat_map(|era| &era.revisions).collect();
    let error = json!({
        "code": UNSUPPORTED_REVISION,
        "message": "Unsupported protocol version",
        "data": {"supported": supported, "requested": revision},
    });
    failure(StatusCode::BAD_REQUEST, id, &error)
}

fn unknown_method(id: &Value, era: &Era) -> Response {
    // An earlier client takes a 404 for the end of its MCP session.
    let status = if era.has_handshake() {
        StatusCode::OK
    } else {
        StatusCode::NOT_FOUND
    };
    let error = json!({"code": METHOD_NOT_FOUND, "message": "Method not found"});
    failure(status, id, &error)
}

/// Clients show a tool's error to the model, and hide an HTTP error from it.
fn tool_error(id: &Value, era: &Era, error: &ApiError) -> Response {
    let mut result = json!({"isError": true, "content": [{"type": "text", "text": error.text()}]});
    if !era.has_handshake() {
        result["resultType"] = "complete".into();
    }
    success(id, &result)
}

async fn call_tool(
    call: &Call,
    key: SessionKey,
    era: &Era,
    message: Value,
) -> Result<Response, ApiError> {
    let id = message["id"].clone();
    let mut headers = HeaderMap::new();
    for name in PASSED_HEADERS {
        if let Some(value) = call.parts.headers.get(name) {
            headers.insert(name, value.clone());
        }
    }
    let tool = message["params"]["name"].as_str().unwrap_or_default();
    let request = PageRequest {
        route: "/mcp",
        tool: tool.to_owned(),
        headers,
        body: message,
    };
    match page_calls::run(call, key, request).await {
        Ok(result) => Ok(result.pass_on()),
        Err(error) if error.is_our_fault() => Err(error),
        Err(error) => {
            if is_refusal(error.code()) {
                let refusal = Some(error.code());
                call.app
                    .log_access(&call.caller, Some(key.session), refusal);
            }
            Ok(tool_error(&id, era, &error))
        }
    }
}

pub(crate) async fn serve(mut call: Call) -> Result<Response, ApiError> {
    let key = session(&call).await?;
    let body = page_calls::body_of(&mut call).await?;
    let Ok(message) = serde_json::from_slice::<Value>(&body) else {
        return Ok(invalid(PARSE_ERROR, "The body is not JSON"));
    };
    if message["jsonrpc"] != "2.0" {
        let text = "Send one JSON-RPC 2.0 message per request, and no batch";
        return Ok(invalid(INVALID_REQUEST, text));
    }
    let (Some(id), Some(method)) = (message.get("id"), message["method"].as_str()) else {
        // A notification, or a response.
        return Ok(empty(StatusCode::ACCEPTED));
    };
    if method == INITIALIZE {
        return Ok(initialize(&message));
    }
    let revision = call.parts.headers.get(REVISION_HEADER);
    let revision = revision.map_or(DEFAULT_REVISION, |value| value.to_str().unwrap_or_default());
    let Some(era) = Era::of(revision) else {
        return Ok(unsupported(id, revision));
    };
    if method == "tools/call" {
        return call_tool(&call, key, era, message).await;
    }
    Ok(match era.results.get(method) {
        Some(result) => success(id, result),
        None => unknown_method(id, era),
    })
}

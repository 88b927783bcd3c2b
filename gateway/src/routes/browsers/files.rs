//! Streams files to and from a browser. A node holds no file as a whole.

use std::time::Duration;

use api::browsers::{Downloads, Upload};
use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use http::{Method, StatusCode, header};
use http_body_util::BodyExt as _;
use serde_json::Value;
use tokio::time::timeout;
use tokio_stream::StreamExt as _;
use tokio_util::sync::CancellationToken;

use super::target::{Group, waiting};
use crate::call::Call;
use crate::console::json;
use crate::error::{ApiError, Code};
use crate::respond::Answer;

/// Largest upload, in bytes.
const MAX_UPLOAD: u64 = 256 * 1024 * 1024;
/// Longest name of a file, in bytes.
const MAX_NAME: usize = 255;
/// Enough for the largest upload at 1 Mbit/s.
const UPLOAD_TIMEOUT: Duration = Duration::from_hours(1);

/// The name in the query, in hexadecimal.
fn upload_name(call: &Call) -> Result<String, ApiError> {
    let query = call.query()?;
    let name = query.get("name").unwrap_or_default();
    let is_plain = !name.contains(|it: char| it.is_control() || matches!(it, '/' | '\\'));
    if matches!(name, "" | "." | "..") || name.len() > MAX_NAME || !is_plain {
        return Err(ApiError::new(
            Code::InvalidQuery,
            "`name` must be the file's name without a folder, in 1 to 255 bytes, as in ?name=report.pdf",
        ));
    }
    Ok(hex::encode(name))
}

fn upload_length(call: &Call) -> Result<u64, ApiError> {
    if call.parts.headers.contains_key(header::CONTENT_ENCODING) {
        let text = "Send the file as it is, without Content-Encoding";
        return Err(ApiError::new(Code::UnsupportedCoding, text));
    }
    let length = call.header(&header::CONTENT_LENGTH)?;
    match length.and_then(|text| text.parse().ok()) {
        Some(length @ ..=MAX_UPLOAD) => Ok(length),
        Some(length) => Err(ApiError::new(
            Code::BodyTooLarge,
            format!("The file has {length} bytes: an upload has at most 256 MiB"),
        )),
        None => Err(ApiError::new(
            Code::InvalidHeader,
            "An upload needs the header Content-Length",
        )),
    }
}

pub(crate) async fn upload(mut call: Call) -> Result<Response, ApiError> {
    let name = upload_name(&call)?;
    let length = upload_length(&call)?;
    let stall = CancellationToken::new();
    let on_stall = stall.clone();
    let chunks = call.take_body().into_data_stream();
    let chunks = chunks
        .timeout(call.app.limits.body_idle_timeout)
        .map(move |chunk| {
            chunk.unwrap_or_else(|late| {
                on_stall.cancel();
                Err(axum::Error::new(late))
            })
        });
    let upload: Upload = waiting(&call, async {
        let group = Group::of_agents(&call).await?;
        let path = group.path(&format!("/uploads/{name}"));
        let request = group.remote.request(Method::POST, &path);
        let request = request.header(header::CONTENT_LENGTH, length);
        let sent = group.remote.stream(request, Body::from_stream(chunks));
        let result = timeout(UPLOAD_TIMEOUT, sent).await.ok();
        result
            .filter(|_| !stall.is_cancelled())
            .ok_or(Code::RequestTimeout)?
    })
    .await?;
    Ok(json(StatusCode::CREATED, &upload))
}

pub(crate) async fn downloads(call: Call) -> Result<Response, ApiError> {
    let downloads: Downloads = waiting(&call, async {
        let group = Group::of_agents(&call).await?;
        group
            .remote
            .ask(Method::GET, &group.path("/downloads"), &Value::Null)
            .await
    })
    .await?;
    Answer::ok(&downloads).send(&call).await
}

pub(crate) async fn download(call: Call) -> Result<Response, ApiError> {
    let place = call.app.admission.acquire_watch(call.caller.tenant)?;
    let file = waiting(&call, async {
        let group = Group::of_agents(&call).await?;
        let id = call.item();
        if !id
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        {
            return Err(ApiError::new(
                Code::InvalidRequest,
                "Name the file by its `id` in the list of downloads",
            ));
        }
        group
            .remote
            .send(
                group
                    .remote
                    .request(Method::GET, &group.path(&format!("/downloads/{id}"))),
                &Value::Null,
            )
            .await
    })
    .await?;
    let body = file.into_body().map_err(move |error| {
        let _held_while_sending = &place;
        error
    });
    // A site's file must never be shown at the console's origin.
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (header::CONTENT_DISPOSITION, "attachment"),
    ];
    Ok((headers, Body::new(body)).into_response())
}

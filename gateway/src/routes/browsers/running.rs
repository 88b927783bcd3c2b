//! Lists and closes running browsers, and hands out their downloads.

use std::time::Duration;

use api::browsers::{Browser, Browsers, ClosedGroup, Downloads};
use api::sessions::{Outcome, Status};
use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::{Method, StatusCode, header};
use http_body_util::BodyExt as _;
use model::date::format_date;
use model::shard::browsers::Lease;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use super::target::{Group, browser_id, check_pool, may_see, waiting};
use crate::answers::outcome;
use crate::browsers::admission::store;
use crate::browsers::remote::Remote;
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::respond::Answer;

/// How long a list waits for workers. The browsers of silent ones are listed without their groups.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// Browsers that are asked at a time.
const CONCURRENT_QUESTIONS: usize = 64;
/// Most groups of a browser.
const MAX_GROUPS: usize = 32;

#[derive(Deserialize)]
struct Groups {
    groups: Vec<String>,
}

#[derive(Deserialize)]
struct Warnings {
    #[serde(default)]
    warnings: Vec<String>,
}

async fn rows(call: &Call, lease: Lease, end: Instant) -> Result<Vec<Browser>, ApiError> {
    let (remote, now) = (
        Remote {
            app: &call.app,
            lease,
        },
        call.app.clock.now(),
    );
    if lease.is_overdue(now) || !may_see(call, lease.session).await? {
        return Ok(Vec::new());
    }
    let mut groups: Vec<u64> =
        match timeout_at(end, remote.ask(Method::GET, "", &Value::Null)).await {
            Ok(Ok(Groups { groups })) => groups
                .iter()
                .flat_map(|hex| u64::from_str_radix(hex, 16))
                .collect(),
            Ok(Err(error)) if error.code() == Code::BrowserNotFound => return Ok(Vec::new()),
            _ => Vec::new(),
        };
    groups.resize(groups.len().clamp(1, MAX_GROUPS), 0);
    let row = |group| Browser {
        id: browser_id(&lease, group),
        session_id: lease.session.to_string(),
        created_at: format_date(lease.started),
        uptime: now.since(lease.started).as_secs(),
        purpose: lease.purpose,
    };
    Ok(groups.into_iter().map(row).collect())
}

pub(crate) async fn list(call: Call) -> Result<Response, ApiError> {
    let mut list = Browsers::default();
    if check_pool(&call).await.is_ok() {
        let browsers: Vec<_> = waiting(&call, async {
            let mut leases = store(&call.app)?.leases(call.caller.tenant).await?;
            leases.sort_by_key(|lease| lease.started);
            let end = Instant::now() + LIST_TIMEOUT;
            stream::iter(leases)
                .map(|lease| rows(&call, lease, end))
                .buffered(CONCURRENT_QUESTIONS)
                .try_concat()
                .await
        })
        .await?;
        list = Browsers {
            count: browsers.len(),
            browsers,
            available: true,
        };
    }
    // `Answer::ok` would sort the fields.
    let text = serde_json::to_vec(&list).expect("it has no map");
    Answer::json(StatusCode::OK, vec![text.into()])
        .send(&call)
        .await
}

pub(crate) async fn close(call: Call) -> Result<Response, ApiError> {
    let closed = waiting(&call, async {
        let group = Group::in_path(&call).await?;
        let Warnings { warnings } = group
            .remote
            .ask(Method::DELETE, &group.path(""), &Value::Null)
            .await?;
        let outcome = Outcome {
            id: group.id(),
            ..outcome(group.remote.lease.session, Status::Closed)
        };
        Ok(ClosedGroup { outcome, warnings })
    })
    .await?;
    Answer::ok(&closed).send(&call).await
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
        let (group, id) = (Group::of_agents(&call).await?, call.item());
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

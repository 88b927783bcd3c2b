//! Lists and closes running browsers.

use std::time::Duration;

use api::browsers::{Browser, Browsers, ClosedGroup};
use api::sessions::{Outcome, Status};
use axum::response::Response;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::{Method, StatusCode};
use model::date::format_date;
use model::shard::browsers::Lease;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use super::target::{Group, Warnings, browser_id, check_pool, may_see, waiting};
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

async fn rows(call: &Call, lease: Lease, end: Instant) -> Result<Vec<Browser>, ApiError> {
    let (remote, now) = (
        Remote {
            app: &call.app,
            lease,
        },
        call.app.clock.now(),
    );
    if lease.is_overdue(now) || lease.failure.is_some() || !may_see(call, lease.session).await? {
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

/// Closes the group in the path. For a browser that has failed, the warning is the cause.
async fn close_group(call: &Call) -> Result<ClosedGroup, ApiError> {
    let group = Group::running_or_failed(call).await?;
    let warnings = if let Some(text) = group.failure() {
        vec![text]
    } else {
        let path = group.path("");
        match group.remote.ask(Method::DELETE, &path, &Value::Null).await {
            Ok(warnings) => Warnings::bounded(warnings),
            // It may have failed since the lease was read.
            Err(error) if error.code() == Code::BrowserNotFound => {
                let failed = Group::running_or_failed(call).await.ok();
                vec![failed.and_then(Group::failure).ok_or(error)?]
            }
            Err(error) => return Err(error),
        }
    };
    let outcome = Outcome {
        id: group.id(),
        ..outcome(group.remote.lease.session, Status::Closed)
    };
    Ok(ClosedGroup { outcome, warnings })
}

pub(crate) async fn close(call: Call) -> Result<Response, ApiError> {
    let closed = waiting(&call, close_group(&call)).await?;
    Answer::ok(&closed).send(&call).await
}

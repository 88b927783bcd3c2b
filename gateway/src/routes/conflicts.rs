//! Conflicts: versions of a session that were lost with a region and have returned. They are listed here, read like
//! older versions, and resolved by a choice.

use axum::response::Response;
use bytes::Bytes;
use http::StatusCode;
use interface::{ConflictChoice, ConflictSummary, Failure, Refused};
use model::date::format_date;
use model::id::{SessionId, SessionKey, Version};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::media::{self, Accepts};
use crate::respond::Answer;
use crate::tenancy;

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Keep {
    /// The session stays as it is now.
    Current,
    /// The session becomes what it was in the lost region.
    Conflict,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ChoiceRequest {
    keep: Keep,
}

fn row(differs: &ConflictSummary) -> Value {
    json!({
        "version": differs.version.to_string(),
        "found": format_date(differs.found),
        "written": differs.written.map(format_date),
        "deleted": differs.written.is_none(),
        "bytes": differs.bytes,
    })
}

pub(super) async fn list(call: Call) -> Result<Response, ApiError> {
    let (session, timeout) = (call.session()?, call.deadline(0).time);
    let sessions = &call.app.sessions;
    let found = sessions.conflicts(call.caller.tenant, session, timeout);
    let rows: Vec<Value> = found.await?.iter().map(row).collect();
    let answer = json!({"count": rows.len(), "conflicts": rows}).to_string();
    let answer = Answer::json(StatusCode::OK, vec![Bytes::from(answer)]);
    answer.send(&call).await
}

/// The sessions that have conflicts.
pub(super) async fn all(call: Call) -> Result<Response, ApiError> {
    let sessions = &call.app.sessions;
    let found = sessions.sessions_with_conflicts(call.caller.tenant, call.deadline(0).time);
    let rows: Vec<Value> = found.await?.iter().map(session_row).collect();
    let answer = json!({"count": rows.len(), "sessions": rows}).to_string();
    let answer = Answer::json(StatusCode::OK, vec![Bytes::from(answer)]);
    answer.send(&call).await
}

fn session_row((session, conflicts): &(SessionId, u32)) -> Value {
    json!({"id": session.to_string(), "conflicts": conflicts})
}

pub(super) async fn choose(mut call: Call) -> Result<Response, ApiError> {
    let session = call.session()?;
    let version: Option<Version> = call.item().parse().ok();
    let version = version.ok_or(Code::ConflictNotFound)?;
    media::check(&call.parts, Accepts::Json)?;
    let body = call.body().await?;
    let request: ChoiceRequest = tenancy::parse_json(&body.bytes)?;
    let choice = ConflictChoice {
        version,
        take_lost: matches!(request.keep, Keep::Conflict),
        if_match: call.if_match()?,
    };
    let key = SessionKey::new(call.caller.tenant, session);
    let timeout = call.deadline(0).time;
    let policy = call.caller.access.policy();
    let sessions = &call.app.sessions;
    let chosen = sessions
        .resolve_conflict(key, choice, policy, timeout)
        .await;
    chosen.map_err(|failure| match failure {
        Failure::Refused(Refused::NoRevision) => Code::ConflictNotFound.into(),
        failure => ApiError::from(failure),
    })?;
    let answer = json!({"id": session.to_string(), "status": "chosen"}).to_string();
    let answer = Answer::json(StatusCode::OK, vec![Bytes::from(answer)]);
    answer.send(&call).await
}

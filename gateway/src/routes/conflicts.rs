//! Conflicts: versions of a session that were lost with a region and have returned. They are listed here, read like
//! older versions, and resolved by a choice.

use api::sessions::{
    Conflict, ConflictInput, ConflictingSession, ConflictingSessions, Conflicts, Keep, Status,
};
use axum::response::Response;
use interface::{ConflictChoice, ConflictSummary, Failure, Refused, UseKind};
use model::date::format_date;
use model::format::Format;
use model::id::{SessionKey, Version};

use super::sharing::change_browsing;
use crate::answers::outcome;
use crate::browsers::settings::Settings;
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::respond::Answer;
use crate::tenancy;

fn row(conflict: &ConflictSummary) -> Conflict {
    Conflict {
        version: conflict.version.to_string(),
        found: format_date(conflict.found),
        written: conflict.written.map(format_date),
        deleted: conflict.written.is_none(),
        bytes: conflict.bytes,
    }
}

pub(super) async fn list(call: Call) -> Result<Response, ApiError> {
    let (session, timeout) = (call.session()?, call.deadline(0).time);
    let sessions = &call.app.sessions;
    let found = sessions.conflicts(call.caller.tenant, session, timeout);
    let conflicts: Vec<_> = found.await?.iter().map(row).collect();
    let count = conflicts.len();
    Answer::ok(&Conflicts { count, conflicts })
        .send(&call)
        .await
}

/// The sessions that have conflicts.
pub(super) async fn all(call: Call) -> Result<Response, ApiError> {
    let sessions = &call.app.sessions;
    let found = sessions.sessions_with_conflicts(call.caller.tenant, call.deadline(0).time);
    let rows = found.await?.into_iter().map(|(session, conflicts)| {
        let id = session.to_string();
        ConflictingSession { id, conflicts }
    });
    let (count, sessions) = (rows.len(), rows.collect());
    let answer = Answer::ok(&ConflictingSessions { count, sessions });
    answer.send(&call).await
}

/// The proxy and the allowed hosts of a live session. A lost version has its own, which a choice must not bring back.
async fn browser_settings(call: &Call, key: SessionKey) -> Result<Option<Settings>, ApiError> {
    if call.app.tenancy.format() < Format::BROWSER_SETTINGS {
        return Ok(None);
    }
    match Settings::load(&call.app, key).await {
        Err(error) if error.code().status() < 500 => Ok(None),
        loaded => loaded.map(Some),
    }
}

async fn restore_settings(
    call: &Call,
    key: SessionKey,
    settings: Settings,
) -> Result<(), ApiError> {
    for change in settings.into_changes() {
        match change_browsing(&call.app, &call.caller, key.session, change).await {
            // The lost version may be a deletion.
            Ok(_) | Err(Failure::Refused(Refused::NotFound)) => {}
            Err(_) => {
                let text = "The conflict is resolved, but the login may have the proxy and the allowed hosts of the lost version: check both";
                return Err(ApiError::new(Code::OutcomeUnknown, text));
            }
        }
    }
    Ok(())
}

pub(super) async fn choose(mut call: Call) -> Result<Response, ApiError> {
    let session = call.session()?;
    let version: Option<Version> = call.item().parse().ok();
    let version = version.ok_or(Code::ConflictNotFound)?;
    let body = call.json_body().await?;
    let request: ConflictInput = tenancy::parse_json(&body.bytes)?;
    let choice = ConflictChoice {
        version,
        take_lost: request.keep == Keep::Conflict,
        if_match: call.if_match()?,
    };
    let key = SessionKey::new(call.caller.tenant, session);
    let timeout = call.deadline(0).time;
    let policy = call.caller.access.policy();
    let settings = if choice.take_lost {
        browser_settings(&call, key).await?
    } else {
        None
    };
    let sessions = &call.app.sessions;
    let chosen = sessions
        .resolve_conflict(key, choice, policy, timeout)
        .await;
    chosen.map_err(|failure| match failure {
        Failure::Refused(Refused::NoRevision) => Code::ConflictNotFound.into(),
        failure => ApiError::from(failure),
    })?;
    call.note_use(session, UseKind::Write);
    if let Some(settings) = settings {
        restore_settings(&call, key, settings).await?;
    }
    let mut answer = Answer::ok(&outcome(session, Status::Chosen));
    super::expiry::warn_if_expired(&call, session, &mut answer.headers).await;
    answer.send(&call).await
}

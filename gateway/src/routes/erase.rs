//! Erases sessions, shows the receipts, and restores deleted sessions.

use api::sessions::{SessionReceipt, Status};
use axum::response::Response;
use interface::Receipt;

use super::{check_exists, sessions};
use crate::answers::outcome;
use crate::auth::Permission;
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::etag::Format;
use crate::respond::Answer;
use crate::tenancy;

async fn answer(call: &Call, receipt: &Receipt) -> Result<Response, ApiError> {
    let id = call.session()?.to_string();
    let progress = tenancy::receipt(&*call.app.sessions, receipt);
    Answer::ok(&SessionReceipt { id, progress })
        .send(call)
        .await
}

/// A key for a tag may only erase sessions that it sees, so no deleted ones.
async fn check_visible(call: &Call) -> Result<(), ApiError> {
    match call.caller.access.tag {
        Some(_) => check_exists(&call.app, &call.caller, call.session()?).await,
        None => Ok(()),
    }
}

pub(super) async fn erase(call: Call) -> Result<Response, ApiError> {
    let (session, admin) = (call.session()?, call.audited_admin()?);
    check_visible(&call).await?;
    let (tenant, timeout) = (call.caller.tenant, call.deadline(0).time);
    // An erasure is recorded for good and makes every node rewrite files, so it needs a known session. Only an owner
    // may erase an unknown id: a session that was deleted long ago may still be in backups.
    if call.caller.permits(Permission::Manage).is_err()
        && !call.app.sessions.is_known(tenant, session).await?
    {
        let text = "No session with this id is known. Use an owner's key to erase it from backups";
        return Err(ApiError::new(Code::SessionNotFound, text));
    }
    if call.if_match()?.is_some() {
        // An erasure does not check versions, but a deletion does. So the session is deleted first.
        sessions::remove(&call).await?;
    }
    let erased = call.app.sessions.erase(tenant, session, timeout);
    let id = session.to_string();
    let erased = admin.revoke(tenant, "session.erase", &id, erased).await?;
    answer(&call, &erased).await
}

pub(super) async fn show(call: Call) -> Result<Response, ApiError> {
    let erased = call
        .app
        .sessions
        .erasure(call.caller.tenant, call.session()?);
    let erased = erased.await?.ok_or(Code::SessionNotFound)?;
    answer(&call, &erased).await
}

pub(super) async fn undelete(call: Call) -> Result<Response, ApiError> {
    let session = call.session()?;
    if call.caller.access.tag.is_some() {
        let why = "A key for a tag cannot restore deleted sessions";
        return Err(ApiError::new(Code::OutOfScope, why));
    }
    let (tenant, timeout) = (call.caller.tenant, call.deadline(0).time);
    let policy = call.caller.access.policy();
    let back = call.app.sessions.undelete(tenant, session, policy, timeout);
    let version = back.await?;
    let answer = Answer::ok(&outcome(session, Status::Undeleted));
    answer.tagged(version, Format::Psp).send(&call).await
}

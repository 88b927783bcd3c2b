//! Erases sessions, shows the receipts, and restores deleted sessions.

use std::time::Duration;

use api::sessions::{SessionReceipt, Status};
use axum::response::Response;
use http::HeaderValue;
use interface::{Failure, Receipt, Refused, UseKind, WriteOp, WriteRequest};
use model::id::{SessionId, SessionKey, Version};
use model::name::SessionName;
use model::shard::IdempotencyTag;

use super::named_writes::{STRICT, prefers};
use super::{sessions, sharing};
use crate::address::{by_name, visible};
use crate::answers::outcome;
use crate::auth::Permission;
use crate::body::ReceivedBody;
use crate::call::{Call, new_request_id};
use crate::error::{ApiError, Code};
use crate::etag::Format;
use crate::headers::REPLAYED;
use crate::respond::{Answer, append_warning};
use crate::tenancy;

/// Looks up the session that has the name in the path, or had it last. Returns whether an earlier request with this
/// idempotency key has done so. Does nothing if the path has no name.
async fn resolve_last(call: &Call, idempotency: Option<IdempotencyTag>) -> Result<bool, ApiError> {
    let Some(name) = call.name() else {
        return Ok(false);
    };
    let (store, timeout) = (by_name(&*call.app.sessions)?, call.deadline(0).time);
    let last = store.resolve_last(call.caller.tenant, name, idempotency, timeout);
    let last = call.wait_for_regions(last).await?;
    call.set_resolved(visible(&call.caller, last.session)?);
    Ok(last.replayed)
}

/// Whether the cluster has locks, which an erasure ignores. Until then, a leader may not know the option for that.
fn may_be_locked(call: &Call) -> bool {
    sharing::check_format(&call.app).is_ok()
}

/// Checks `If-Match`. An erasure does not check versions, but a deletion does. So a live session is deleted first.
async fn check_condition(
    call: &Call,
    session: SessionId,
    versions: &[Version],
) -> Result<(), ApiError> {
    let removed = sessions::remove(call, may_be_locked(call)).await.map(drop);
    let is_gone = matches!(&removed, Err(error) if error.code() == Code::SessionNotFound);
    if !is_gone || call.caller.access.scope.is_some() {
        return removed;
    }
    check_deleted(call, session, versions).await
}

/// Checks `If-Match` and changes nothing. A deletion that permits no version is refused with the current one, also
/// where a read is not possible: for an expired session, and at a spending cap.
async fn probe_condition(
    call: &Call,
    key: SessionKey,
    versions: &[Version],
) -> Result<(), ApiError> {
    let not_after = call.app.clock.now().plus(call.deadline(0).time);
    let mut request = WriteRequest {
        if_match: Some(Vec::new()),
        scope: call.caller.access.scope.clone(),
        ..WriteRequest::new(key, new_request_id(), not_after, WriteOp::Delete)
    };
    request.options.0.ignores_lock = may_be_locked(call);
    match call.app.sessions.write(request, call.permit()).await {
        Err(Failure::Refused(Refused::VersionMismatch { current }))
            if versions.contains(&current) =>
        {
            Ok(())
        }
        Err(Failure::Refused(Refused::NotFound)) if call.caller.access.scope.is_none() => {
            check_deleted(call, key.session, versions).await
        }
        end => end.map(drop).map_err(ApiError::from),
    }
}

/// Ties an idempotency key to the session, unless `If-Match` refuses the erasure. This must come before the deletion,
/// which frees the name.
async fn remember(call: &Call, name: &SessionName, tag: IdempotencyTag) -> Result<(), ApiError> {
    let key = SessionKey::new(call.caller.tenant, call.session()?);
    if let Some(versions) = call.if_match()? {
        probe_condition(call, key, &versions).await?;
    }
    let (store, timeout) = (by_name(&*call.app.sessions)?, call.deadline(0).time);
    let first = store.remember_erasure(key, name, tag, timeout);
    if call.wait_for_regions(first).await? != key.session {
        // A concurrent try has found another session. The next try finds that one.
        return Err(ApiError::retry(Code::Unavailable, Duration::from_secs(1)));
    }
    Ok(())
}

/// Checks `If-Match` for a session that is not live.
async fn check_deleted(
    call: &Call,
    session: SessionId,
    versions: &[Version],
) -> Result<(), ApiError> {
    // All tags of the header are of other sessions.
    if versions.is_empty() {
        return Err(Code::VersionMismatch.into());
    }
    let key = SessionKey::new(call.caller.tenant, session);
    Ok(call.app.sessions.check_deleted(key, versions).await?)
}

async fn answer(call: &Call, receipt: &Receipt) -> Result<Response, ApiError> {
    let id = call.session()?.to_string();
    let progress = tenancy::receipt(&*call.app.sessions, receipt);
    Answer::ok(&SessionReceipt { id, progress })
        .send(call)
        .await
}

/// A key with a scope may only erase sessions that it sees, so no deleted ones.
async fn check_visible(call: &Call) -> Result<(), ApiError> {
    match call.caller.access.scope {
        Some(_) => super::check_visible(call).await,
        None => Ok(()),
    }
}

pub(super) async fn erase(call: Call) -> Result<Response, ApiError> {
    // An invalid address does not count towards the tenant's rate of changes.
    call.address()?;
    let admin = call.audited_admin()?;
    let (mut idempotency, mut replayed) = (None, false);
    if call.name().is_some() {
        idempotency = call.idempotency(&ReceivedBody::default()).await?;
        replayed = resolve_last(&call, idempotency).await?;
    }
    let session = call.session()?;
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
    if !replayed && let Some((name, tag)) = call.name().zip(idempotency) {
        Box::pin(remember(&call, name, tag)).await?;
    }
    if let Some(versions) = call.if_match()? {
        check_condition(&call, session, &versions).await?;
    }
    let erased = call.app.sessions.erase(tenant, session, timeout);
    let id = session.to_string();
    let erased = admin.revoke(tenant, "session.erase", &id, erased).await?;
    let mut response = answer(&call, &erased).await?;
    if replayed {
        let headers = response.headers_mut();
        headers.insert(REPLAYED, HeaderValue::from_static("true"));
    }
    Ok(response)
}

pub(super) async fn show(call: Call) -> Result<Response, ApiError> {
    let erased = call
        .app
        .sessions
        .erasure(call.caller.tenant, call.session()?);
    let erased = erased.await?.ok_or(Code::SessionNotFound)?;
    answer(&call, &erased).await
}

/// The warning of an undeletion that found a live session. Fails if a save has taken the name of a deleted one.
async fn advice_for_live(call: &Call, version: Version) -> Result<String, ApiError> {
    let (Some(name), Ok(store)) = (call.name(), by_name(&*call.app.sessions)) else {
        return Ok("its older versions are at its /revisions".to_owned());
    };
    // An undeletion begins an epoch. In a later one, this request may repeat one that has succeeded.
    let found = if version.epoch > Version::FIRST.epoch && prefers(call, STRICT)? {
        None
    } else {
        let found = store.deleted_predecessor(call.caller.tenant, name, call.deadline(0).time);
        call.wait_for_regions(found).await?
    };
    let Some(old) = found.filter(|old| visible(&call.caller, *old).is_ok()) else {
        return Ok("its older versions are at its /revisions; if a deleted session had this name before, the audit log has its id under `session.delete` (`pspd audit ls`)".to_owned());
    };
    let name = name.as_str();
    let caution = if version.epoch > Version::FIRST.epoch {
        ", perhaps the one that an earlier undeletion has restored"
    } else {
        ""
    };
    let text = format!(
        "Nothing was restored, because a live session has the name{caution}: the deleted session {old} had this name before; to bring it back in place of the present one: `pspd session undelete {old}`, `pspd session rm @{name}`, `pspd session name {old} {name}`"
    );
    Err(ApiError::new(Code::NameTaken, text))
}

pub(super) async fn undelete(call: Call) -> Result<Response, ApiError> {
    resolve_last(&call, None).await?;
    let session = call.session()?;
    if call.caller.access.scope.is_some() {
        let why = "A key for a tag or a prefix cannot restore deleted sessions";
        return Err(ApiError::new(Code::OutOfScope, why));
    }
    let (tenant, timeout) = (call.caller.tenant, call.deadline(0).time);
    let policy = call.caller.access.policy();
    let (store, by) = (&call.app.sessions, call.caller.actor());
    let back = store.undelete(tenant, session, policy, Some(&by), timeout);
    let undeleted = back.await?;
    let mut answer = Answer::ok(&outcome(session, Status::Undeleted));
    if undeleted.was_live {
        let advice = advice_for_live(&call, undeleted.version).await?;
        let text = format!("the session is not deleted, so nothing was restored; {advice}");
        append_warning(&mut answer.headers, &text);
    } else {
        call.note_use(session, UseKind::Write);
    }
    if undeleted.has_lost_name {
        let text = "the session is back without its name, which is not free; use its id, or give it a name at its /name (`pspd session name`)";
        append_warning(&mut answer.headers, text);
    }
    super::expiry::warn_if_expired(&call, session, &mut answer.headers).await;
    let answer = answer.tagged(undeleted.version, Format::Psp);
    answer.send(&call).await
}

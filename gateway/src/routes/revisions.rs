//! The stored versions of a session: lists them with their writers, and reads one.

use api::history::{By, Revision, Revisions, StoredVersion};
use axum::response::Response;
use http::HeaderMap;
use interface::{History, HistoryEntry, ReadReply, ReadRequest, StoredSession, UseKind};
use model::date::format_date;
use model::id::{SessionKey, Version};
use tokio::time::timeout_at;

use super::check_visible;
use super::forms::View;
use super::reads::timeout_error;
use super::rollback::LAST_GOOD;
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::respond::Answer;

pub(super) async fn list(call: Call) -> Result<Response, ApiError> {
    let (current, revisions) = match fetch_history(&call).await {
        Ok(History { current, older }) => {
            let newest_first = older.into_iter().rev().map(|entry| Revision {
                replaced: format_date(entry.replaced.unwrap_or(entry.written)),
                kept_until: entry.until.map(format_date),
                stored: shown(entry),
            });
            (Some(shown(current)), newest_first.collect())
        }
        Err(error) if error.code() == Code::Upgrading => (None, without_notes(&call).await?),
        Err(error) => return Err(error),
    };
    let count = Vec::len(&revisions);
    Answer::ok(&Revisions {
        count,
        current,
        revisions,
    })
    .send(&call)
    .await
}

/// The versions of the session in the path, if the caller may see it.
pub(super) async fn fetch_history(call: &Call) -> Result<History, ApiError> {
    let key = SessionKey::new(call.caller.tenant, call.session()?);
    check_visible(call).await?;
    Ok(call
        .app
        .sessions
        .history(key, call.deadline(0).time)
        .await?)
}

/// The list of a cluster that writes a format before 15.
async fn without_notes(call: &Call) -> Result<Vec<Revision>, ApiError> {
    let (tenant, timeout) = (call.caller.tenant, call.deadline(0).time);
    let revisions = call
        .app
        .sessions
        .revisions(tenant, call.session()?, timeout);
    let newest_first = revisions.await?.into_iter().rev();
    let rows = newest_first.map(|(version, revision)| Revision {
        stored: StoredVersion {
            version: version.to_string(),
            written: format_date(revision.written),
            bytes: revision.plain_bytes,
            ..StoredVersion::default()
        },
        replaced: format_date(revision.replaced),
        kept_until: revision.until.map(format_date),
    });
    Ok(rows.collect())
}

fn shown(entry: HistoryEntry) -> StoredVersion {
    let note = entry.note.as_ref();
    let rollback = note.and_then(|note| note.rollback.as_ref());
    StoredVersion {
        version: entry.version.to_string(),
        written: format_date(entry.written),
        bytes: entry.bytes,
        changed: Some(format_date(entry.since)),
        by: note.and_then(|note| note.by.as_deref()).map(By::from),
        more_sites_changed: note.map(|note| note.more_sites).filter(|count| *count > 0),
        rolled_back_to: rollback.map(|report| {
            report
                .to
                .map_or_else(|| LAST_GOOD.to_owned(), |to| to.to_string())
        }),
        sites_changed: entry.note.map(|note| note.sites_changed),
        good_for: entry.good_for,
        daily: entry.is_daily,
    }
}

/// Reads one version of the session in the path.
pub(super) async fn fetch(call: &Call, version: Version) -> Result<StoredSession, ApiError> {
    let request = ReadRequest {
        revision: Some(version),
        ..call.read_request()?
    };
    fetch_with(call, request).await
}

pub(super) async fn fetch_with(
    call: &Call,
    request: ReadRequest,
) -> Result<StoredSession, ApiError> {
    let deadline = call.deadline(0);
    let reply = timeout_at(deadline.at, call.app.sessions.read(request, call.permit())).await;
    match reply.map_err(|_late| timeout_error())?? {
        ReadReply::Found { stored, .. } => Ok(*stored),
        ReadReply::Unchanged { .. } => Err(Code::Internal.into()),
    }
}

pub(super) async fn read(call: Call) -> Result<Response, ApiError> {
    let session = call.session()?;
    let view = View::of(&call)?;
    let Ok(version) = call.item().parse() else {
        // A key must not learn from the error whether a session outside its scope exists.
        call.wait_for_regions(check_visible(&call)).await?;
        return Err(Code::RevisionNotFound.into());
    };
    let mut stored = fetch(&call, version).await?;
    // The expiry of that version: the session may have another one today.
    let retention = call.caller.access.policy().retention;
    let kept = retention.end(stored.created, stored.updated);
    stored.expires = stored.expires.into_iter().chain(kept).min();
    let answer = view.answer(&call, stored, HeaderMap::new()).await?;
    call.note_use(session, UseKind::Read);
    answer.send(&call).await
}

//! Older versions of a session, if its tenant's retention keeps them: lists them, and reads one.

use api::sessions::{Revision, Revisions};
use axum::response::Response;
use http::HeaderMap;
use interface::{ReadReply, ReadRequest};
use model::date::format_date;
use tokio::time::timeout_at;

use super::check_exists;
use super::forms::View;
use super::reads::timeout_error;
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::respond::Answer;

pub(super) async fn list(call: Call) -> Result<Response, ApiError> {
    let session = call.session()?;
    check_exists(&call.app, &call.caller, session).await?;
    let timeout = call.deadline(0).time;
    let revisions = call
        .app
        .sessions
        .revisions(call.caller.tenant, session, timeout);
    let newest_first = revisions.await?.into_iter().rev();
    let rows = newest_first.map(|(version, revision)| Revision {
        version: version.to_string(),
        written: format_date(revision.written),
        replaced: format_date(revision.replaced),
        kept_until: revision.until.map(format_date),
        bytes: revision.plain_bytes,
    });
    let (count, revisions) = (rows.len(), rows.collect());
    Answer::ok(&Revisions { count, revisions })
        .send(&call)
        .await
}

pub(super) async fn read(call: Call) -> Result<Response, ApiError> {
    let session = call.session()?;
    let view = View::of(&call)?;
    let Ok(version) = call.item().parse() else {
        // A key must not learn from the error whether a session outside its scope exists.
        call.wait_for_regions(check_exists(&call.app, &call.caller, session))
            .await?;
        return Err(Code::RevisionNotFound.into());
    };
    let deadline = call.deadline(0);
    let request = ReadRequest {
        scope: call.caller.access.scope.clone(),
        revision: Some(version),
        ..ReadRequest::new(call.caller.tenant, session, deadline.time)
    };
    let reply = timeout_at(deadline.at, call.app.sessions.read(request, call.permit())).await;
    let ReadReply::Found { stored, .. } = reply.map_err(|_late| timeout_error())?? else {
        return Err(Code::Internal.into());
    };
    let mut stored = *stored;
    // The expiry of that version: the session may have another one today.
    let retention = call.caller.access.policy().retention;
    let kept = retention.end(stored.created, stored.updated);
    stored.expires = stored.expires.into_iter().chain(kept).min();
    let answer = view.answer(&call, stored, HeaderMap::new()).await?;
    answer.send(&call).await
}

//! Gives a name to a session that has none.

use api::sessions::{NameInput, Named, Status};
use axum::response::Response;
use interface::UseKind;
use model::id::SessionKey;
use model::name::SessionName;

use super::check_exists;
use crate::address::by_name;
use crate::answers::outcome;
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::respond::{Answer, insert_name};
use crate::tenancy;

/// The usual text advises `PSP-Lock`, which this route refuses.
const LOCKED: &str =
    "The session is locked, and naming takes no token: repeat it after the lock has ended";

pub(super) async fn give(mut call: Call) -> Result<Response, ApiError> {
    let session = call.session()?;
    let body = call.json_body().await?;
    let request: NameInput = tenancy::parse_json(&body.bytes)?;
    let text = request.name.strip_prefix('@').unwrap_or(&request.name);
    let name: SessionName = text.parse().map_err(|_invalid| Code::InvalidName)?;
    if name.has_mail_characters() {
        super::sharing::check_format(&call.app)?;
    }
    if call.caller.access.scope.is_some() {
        check_exists(&call.app, &call.caller, session).await?;
    }
    let key = SessionKey::new(call.caller.tenant, session);
    let (access, timeout) = (&call.caller.access, call.deadline(0).time);
    let given = by_name(&*call.app.sessions)?.give_name(key, &name, access, timeout);
    given
        .await
        .map_err(|failure| ApiError::from(failure).reword(Code::Locked, LOCKED))?;
    call.note_use(session, UseKind::Write);
    let mut answer = Answer::ok(&Named {
        outcome: outcome(session, Status::Named),
        psp_name: name.as_str().into(),
    });
    insert_name(&mut answer.headers, &name);
    super::expiry::warn_if_expired(&call, session, &mut answer.headers).await;
    answer.send(&call).await
}

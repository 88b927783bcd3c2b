//! Moves a session to another region. This needs a key that may change the session.

use api::sessions::{MoveInput, Moved, Status};
use axum::response::Response;
use interface::Refused;

use super::check_exists;
use crate::answers::outcome;
use crate::call::Call;
use crate::error::ApiError;
use crate::etag::Format;
use crate::respond::Answer;
use crate::tenancy::{self, RegionNames};

pub(super) async fn relocate(mut call: Call) -> Result<Response, ApiError> {
    let session = call.session()?;
    let body = call.json_body().await?;
    let MoveInput { region } = tenancy::parse_json(&body.bytes)?;
    check_exists(&call.app, &call.caller, session).await?;
    let to = RegionNames::known(&*call.app.sessions).id(&region)?;
    if call.caller.access.limits.live_sessions.is_some() {
        let why = "sessions of a tenant with a limit of live sessions cannot move: they are counted in one region";
        return Err(Refused::Invalid(why.to_owned()).into());
    }
    let (tenant, timeout) = (call.caller.tenant, call.deadline(0).time);
    let moved = call.app.sessions.relocate(tenant, session, to, timeout);
    let version = moved.await?;
    let outcome = outcome(session, Status::Moved);
    let answer = Answer::ok(&Moved { outcome, region });
    answer.tagged(version, Format::Psp).send(&call).await
}

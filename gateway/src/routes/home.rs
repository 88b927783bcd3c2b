//! Moves a session to another region. This needs a key that may change the session.

use axum::response::Response;
use bytes::Bytes;
use http::StatusCode;
use interface::Refused;
use serde::Deserialize;
use serde_json::json;

use super::check_exists;
use crate::call::Call;
use crate::error::ApiError;
use crate::etag::Format;
use crate::media::{self, Accepts};
use crate::respond::Answer;
use crate::tenancy::{self, RegionNames};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MoveRequest {
    region: String,
}

pub(super) async fn relocate(mut call: Call) -> Result<Response, ApiError> {
    let session = call.session()?;
    media::check(&call.parts, Accepts::Json)?;
    let body = call.body().await?;
    let request: MoveRequest = tenancy::parse_json(&body.bytes)?;
    check_exists(&call.app, &call.caller, session).await?;
    let to = RegionNames::known(&*call.app.sessions).id(&request.region)?;
    if call.caller.access.limits.live_sessions.is_some() {
        let why = "sessions of a tenant with a limit of live sessions cannot move: they are counted in one region";
        return Err(Refused::Invalid(why.to_owned()).into());
    }
    let (tenant, timeout) = (call.caller.tenant, call.deadline(0).time);
    let moved = call.app.sessions.relocate(tenant, session, to, timeout);
    let version = moved.await?;
    let answer =
        json!({"id": session.to_string(), "status": "moved", "region": request.region}).to_string();
    let answer = Answer::json(StatusCode::OK, vec![Bytes::from(answer)]);
    answer.tagged(version, Format::Psp).send(&call).await
}

//! Gives a name to a session that has none.

use axum::response::Response;
use bytes::Bytes;
use http::StatusCode;
use model::id::SessionKey;
use model::name::SessionName;
use serde::Deserialize;
use serde_json::json;

use super::check_exists;
use crate::address::by_name;
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::media::{self, Accepts};
use crate::respond::{Answer, insert_name};
use crate::tenancy;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NameRequest {
    name: String,
}

pub(super) async fn give(mut call: Call) -> Result<Response, ApiError> {
    let session = call.session()?;
    media::check(&call.parts, Accepts::Json)?;
    let body = call.body().await?;
    let request: NameRequest = tenancy::parse_json(&body.bytes)?;
    let text = request.name.strip_prefix('@').unwrap_or(&request.name);
    let name: SessionName = text.parse().map_err(|_invalid| Code::InvalidName)?;
    if call.caller.access.tag.is_some() {
        check_exists(&call.app, &call.caller, session).await?;
    }
    let key = SessionKey::new(call.caller.tenant, session);
    let (policy, timeout) = (call.caller.access.policy(), call.deadline(0).time);
    let given = by_name(&*call.app.sessions)?.give_name(key, &name, policy, timeout);
    given.await?;
    let body = json!({"id": session.to_string(), "status": "named", "pspName": name.as_str()});
    let mut answer = Answer::json(StatusCode::OK, vec![Bytes::from(body.to_string())]);
    insert_name(&mut answer.headers, &name);
    answer.send(&call).await
}

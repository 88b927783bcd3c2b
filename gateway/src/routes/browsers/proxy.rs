//! Shows, sets and removes the proxy of a session's hosted browsers. No response has its credentials.

use api::browsers::StoredProxy;
use axum::response::Response;
use document::sharing::{BrowsingChange, Proxy};
use interface::ShareOp;
use model::id::SessionKey;
use serde_json::Value;

use super::target::{input, waiting};
use crate::browsers::{proxy, start};
use crate::call::Call;
use crate::error::ApiError;
use crate::respond::Answer;
use crate::routes::sharing::{carry_out, report_of};

async fn respond(call: &Call, proxy: Option<Proxy>) -> Result<Response, ApiError> {
    let server = proxy.map(|proxy| proxy.server);
    Answer::ok(&StoredProxy { server }).send(call).await
}

/// Stores the proxy of the session in the path. Its browsers that take another way save and end.
pub(super) async fn store(
    call: &Call,
    proxy: Option<Proxy>,
    options: &Value,
) -> Result<(), ApiError> {
    let change = BrowsingChange::Proxy(proxy);
    let reply = carry_out(call, ShareOp::ChangeBrowsing(change)).await?;
    let key = SessionKey::new(call.caller.tenant, reply.session);
    waiting(call, start::follow_settings(&call.app, key, options)).await
}

pub(crate) async fn show(call: Call) -> Result<Response, ApiError> {
    let report = report_of(carry_out(&call, ShareOp::BrowserSettings).await?)?;
    respond(&call, report.browsing.0.proxy).await
}

pub(crate) async fn set(mut call: Call) -> Result<Response, ApiError> {
    let proxy = proxy::parse(input(&mut call).await?)?;
    store(&call, Some(proxy.clone()), &Value::Null).await?;
    respond(&call, Some(proxy)).await
}

pub(crate) async fn remove(call: Call) -> Result<Response, ApiError> {
    store(&call, None, &Value::Null).await?;
    respond(&call, None).await
}

//! Passes a call of a page tool or of `fetch` to the session's browser, and adds it to the session's log.
//!
//! Guarantee: once a call is sent, it is completed and logged even if its client disconnects.

use std::sync::Arc;

use api::agents::PageCallOutcome;
use api::browsers::ConnectInput;
use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use document::sharing::{BrowsingChange, CallOutcome, PageCall};
use http::{HeaderMap, Method, StatusCode, header};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use interface::{UseKind, wait_released};
use model::id::SessionKey;
use model::shard::browsers::Lease;
use model::tenant::Role;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::connect::{OPTIONS, options_of};
use super::target::{Group, login_url, take_wait_place, waiting};
use crate::app::App;
use crate::auth::Identity;
use crate::browsers::remote::{self, Remote};
use crate::browsers::start;
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::limits::PoolPermit;
use crate::metrics::count_unlogged_call;
use crate::routes::sharing::change_browsing;
use crate::workers::pipes::Pipe;

/// Largest body of a call, in bytes. A worker takes no larger one.
const MAX_BODY: usize = 1024 * 1024;
/// Longest text in an entry of the log, in bytes.
const MAX_TEXT: usize = 255;

/// A call for a browser.
pub(super) struct PageRequest {
    /// `/mcp` or `/fetch`.
    pub(super) route: &'static str,
    /// What the log says if the browser does not.
    pub(super) tool: String,
    pub(super) headers: HeaderMap,
    pub(super) body: Value,
}

/// A browser's result, whose body has not been read.
pub(super) struct PageResult {
    /// The status for the client.
    pub(super) status: StatusCode,
    response: http::Response<Incoming>,
    place: PoolPermit,
}

impl PageResult {
    /// Streams the body to the client. A node holds no result as a whole.
    pub(super) fn pass_on(self) -> Response {
        let place = self.place;
        let body = self.response.into_body().map_err(move |error| {
            let _held_while_sending = &place;
            error
        });
        let headers = [
            (header::CONTENT_TYPE, "application/json"),
            (header::CACHE_CONTROL, "no-store"),
        ];
        (self.status, headers, Body::new(body)).into_response()
    }

    /// Reads a small body.
    pub(super) async fn read<T: DeserializeOwned>(self) -> Result<T, ApiError> {
        remote::read(self.response).await
    }
}

/// The header `PSP-Activity` of a browser's response.
#[derive(Deserialize)]
struct Activity {
    tool: String,
    host: String,
    path: String,
    status: Option<u16>,
    outcome: PageCallOutcome,
}

/// The body of a call, as it was sent.
pub(super) async fn body_of(call: &mut Call) -> Result<Bytes, ApiError> {
    let body = call.body().await?;
    if body.bytes.len() > MAX_BODY {
        let text = "The body of this route has at most 1 MiB";
        return Err(ApiError::new(Code::BodyTooLarge, text));
    }
    Ok(body.bytes)
}

/// Each API key has its own tabs, through any gateway.
fn group_number(caller: &Identity) -> u64 {
    let mut number = [0; 8];
    blake3::Hasher::new_derive_key("the tabs of an API key")
        .update(&caller.access.key.0)
        .finalize_xof()
        .fill(&mut number);
    u64::from_be_bytes(number).max(1)
}

/// The session's browser. An agent's key must not get one that reaches every host.
async fn find_browser(call: &Call, key: SessionKey, options: &Value) -> Result<Lease, ApiError> {
    let needs_list = call.caller.access.role == Role::Agent;
    let found = start::browser_for_calls(&call.app, key, options, needs_list);
    match waiting(call, found).await {
        Ok(remote) => Ok(remote.lease),
        Err(error) if error.code() == Code::HostsRequired => {
            let text = format!(
                "A key with the role `agent` needs a login with allowed hosts. Ask an owner or member to choose them at {}",
                login_url(call, key.session)?
            );
            Err(ApiError::new(Code::HostsRequired, text))
        }
        Err(error) => Err(error),
    }
}

/// Carries out a call in the browser of a session that the caller may use. Starts the browser if it must.
pub(super) async fn run(
    call: &Call,
    key: SessionKey,
    mut request: PageRequest,
) -> Result<PageResult, ApiError> {
    let mut options = options_of(call, ConnectInput::default())?;
    let lease = find_browser(call, key, &options).await?;
    options["loginUrl"] = login_url(call, key.session)?.into();
    let options = options.to_string().try_into();
    request
        .headers
        .insert(OPTIONS, options.map_err(|_invalid| Code::InvalidHeader)?);
    let place = take_wait_place(call)?;
    call.note_use(key.session, UseKind::Read);
    let app = Arc::clone(&call.app);
    let caller = call.caller.clone();
    let task = call.app.tasks.spawn(async move {
        let response = Box::pin(send_and_log(&app, &caller, lease, request)).await?;
        let status = response.headers().get("psp-status");
        let status = status.and_then(|status| StatusCode::from_bytes(status.as_bytes()).ok());
        Ok(PageResult {
            status: status.ok_or_else(|| may_have_run("The worker's response is invalid"))?,
            response,
            place,
        })
    });
    let ended = wait_released(call.permit(), task).await;
    ended.map_err(|_panic| Code::Internal)?
}

/// Clients repeat a request after a 503, so a call that was sent must not end with one.
fn may_have_run(cause: &str) -> ApiError {
    let text = format!(
        "The call has failed, and may have had its effect: check that before you repeat it. {cause}"
    );
    ApiError::new(Code::BrowserFailed, text)
}

async fn send_and_log(
    app: &App,
    caller: &Identity,
    lease: Lease,
    request: PageRequest,
) -> Result<http::Response<Incoming>, ApiError> {
    let group = Group {
        remote: Remote { app, lease },
        number: group_number(caller),
    };
    let pipe = group.remote.reach().await?;
    let sent = app.cut_off.run_until_cancelled(send(group, pipe, &request));
    let result = sent
        .await
        .unwrap_or_else(|| Err(may_have_run("The node is stopping")));
    let outcome = match &result {
        Err(error) if error.code().status() < 500 => PageCallOutcome::Refused,
        Ok(_) | Err(_) => PageCallOutcome::Failed,
    };
    let activity = result.as_ref().ok().and_then(activity_of);
    let activity = activity.unwrap_or_else(|| Activity {
        tool: request.tool,
        host: String::new(),
        path: String::new(),
        status: None,
        outcome,
    });
    let change = BrowsingChange::Call(entry_of(app, caller, &activity));
    // The call has had its effect, so its client gets the result in any case.
    if let Err(error) = change_browsing(app, caller, lease.session, change).await {
        count_unlogged_call();
        tracing::debug!(%error, "a call is missing from its login's log");
    }
    result
}

async fn send(
    group: Group<'_>,
    pipe: Pipe,
    request: &PageRequest,
) -> Result<http::Response<Incoming>, ApiError> {
    let path = group.path(request.route);
    let mut head = group.remote.request(Method::POST, &path);
    for (name, value) in &request.headers {
        head = head.header(name, value);
    }
    let sent = remote::send_on(pipe, head, &request.body).await;
    sent.map_err(|error| {
        if matches!(error.code(), Code::InvalidRequest | Code::BrowserLimit) {
            error
        } else {
            may_have_run(error.text())
        }
    })
}

fn activity_of(response: &http::Response<Incoming>) -> Option<Activity> {
    serde_json::from_slice(response.headers().get("psp-activity")?.as_bytes()).ok()
}

fn entry_of(app: &App, caller: &Identity, activity: &Activity) -> PageCall {
    let bounded = |text: &str| text[..text.floor_char_boundary(MAX_TEXT)].to_owned();
    let actor = &caller.access.actor;
    PageCall {
        id: rand::random(),
        at: app.clock.now(),
        key: actor.key.map(|key| key.0),
        key_name: actor.name.clone(),
        tool: bounded(&activity.tool),
        host: bounded(&activity.host),
        path: bounded(&activity.path),
        status: activity.status,
        outcome: match activity.outcome {
            PageCallOutcome::Ok => CallOutcome::Ok,
            PageCallOutcome::Refused => CallOutcome::Refused,
            PageCallOutcome::Failed => CallOutcome::Failed,
        },
    }
}

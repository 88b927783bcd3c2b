//! The routes by which several agents share one login. `docs/reference/sharing-api.md` describes them.
//!
//! | file | what |
//! |---|---|
//! | `locks` | takes, renews, releases and breaks a lock |
//! | `turns` | what the grant of a turn has beside the lock |
//! | `kept_turns` | turns that a client keeps until another one asks for the lock |
//! | `sites` | sites, reports and refreshes |
//! | `hosts` | checks, and the evidence of reports |
//! | `saves` | the parameters of a save by site |
//! | `input` | tokens, sites, versions and bodies in requests |
//!
//! The session's leader decides each request, so the reads also travel as writes. A name is passed on to the store,
//! because a free name can be locked.

mod hosts;
pub(super) mod input;
mod kept_turns;
pub(super) mod locks;
pub(super) mod saves;
pub(super) mod sites;
mod turns;

use std::time::Duration;

use axum::response::Response;
use document::sharing::{BrowsingChange, SiteChange};
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use interface::{
    Failure, LockFailure, NamedWrite, NoPermit, ShareOp, SharingReport, UseKind, WriteOp,
    WriteOptions, WriteReply, WriteRequest,
};
use model::format::Format;
use model::id::{RequestId, SessionId, SessionKey};
use model::sharing::LockToken;
use model::tagged::Added;
use tokio::time::timeout;

use super::birth;
use super::sessions::RESULT_GRACE;
use crate::address::{Address, by_name};
use crate::app::App;
use crate::auth::Identity;
use crate::body::ReceivedBody;
use crate::call::{Call, MAX_REQUEST_TIME, new_request_id};
use crate::error::{ApiError, Code};

const SHARING: HeaderName = HeaderName::from_static("psp-sharing");

/// Adds `PSP-Sharing` to a handler's answer or error, and keeps it out of caches.
pub(super) async fn with_headers(
    handled: impl Future<Output = Result<Response, ApiError>>,
) -> Result<Response, ApiError> {
    let add = |headers: &mut HeaderMap| {
        headers.insert(SHARING, HeaderValue::from_static("1"));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    };
    let mut response = handled.await.map_err(|error| error.with_headers(add))?;
    add(response.headers_mut());
    Ok(response)
}

/// Fails while the cluster may have a leader that would ignore a token or a parameter of sharing.
pub(super) fn check_format(app: &App) -> Result<(), ApiError> {
    if app.tenancy.format() < Format::SHARING {
        return Err(Failure::Upgrading.into());
    }
    Ok(())
}

/// Whether all leaders know turns, and what else [`Format::TURNS`] adds. Until then, the gateway acts as an older one.
pub(super) fn has_turns(app: &App) -> bool {
    app.tenancy.format() >= Format::TURNS
}

/// Whether all leaders know kept turns.
fn has_kept_turns(app: &App) -> bool {
    app.tenancy.format() >= Format::KEPT_TURNS
}

/// The request for an operation, and how long to wait for the store's result.
pub(super) fn request(
    app: &App,
    caller: &Identity,
    session: SessionId,
    op: ShareOp,
    turn_wait: Duration,
) -> (WriteRequest, Duration) {
    let wait = op.wait().max(turn_wait);
    let time = app.limits.request_timeout.saturating_add(wait);
    let time = time.min(MAX_REQUEST_TIME);
    let key = SessionKey::new(caller.tenant, session);
    let (not_after, op) = (app.clock.now().plus(time), WriteOp::Share(Box::new(op)));
    let request = WriteRequest {
        policy: caller.access.policy(),
        scope: caller.access.scope.clone(),
        options: Added(WriteOptions {
            wants_report: true,
            by: Some(caller.actor()),
            turn_wait,
            ..WriteOptions::default()
        }),
        ..WriteRequest::new(key, new_request_id(), not_after, op)
    };
    (request, time + RESULT_GRACE)
}

/// Changes what a session keeps for its hosted browsers. No header of the caller's request can make it fail.
pub(super) async fn change_browsing(
    app: &App,
    caller: &Identity,
    session: SessionId,
    change: BrowsingChange,
) -> Result<WriteReply, Failure> {
    let op = ShareOp::ChangeBrowsing(change);
    let (request, time) = request(app, caller, session, op, Duration::ZERO);
    let result = timeout(time, app.sessions.write(request, &NoPermit)).await;
    result.unwrap_or(Err(Failure::Unknown))
}

/// Carries out an operation on the session in the path.
pub(super) async fn carry_out(call: &Call, op: ShareOp) -> Result<WriteReply, ApiError> {
    carry_out_with(call, op, LockOptions::default()).await
}

/// What an operation on a lock has beside its [`ShareOp`].
#[derive(Clone, Default)]
struct LockOptions {
    /// Replaces the request's own token.
    token: Option<LockToken>,
    /// Replaces the request's own id, so that the gateway can repeat it.
    request: Option<RequestId>,
    /// See [`WriteOptions::is_turn`].
    is_turn: bool,
    /// See [`WriteOptions::keeps_turn`].
    keeps_turn: bool,
    /// See [`WriteOptions::turn_wait`].
    turn_wait: Duration,
    /// See [`WriteOptions::failure`].
    failure: Option<Box<LockFailure>>,
}

async fn carry_out_with(
    call: &Call,
    op: ShareOp,
    options: LockOptions,
) -> Result<WriteReply, ApiError> {
    let stores_answer = matches!(
        op,
        ShareOp::Change {
            change: SiteChange::StoreAnswer(_),
            ..
        }
    );
    let reply = match ask_store(call, op, options).await? {
        Err(Failure::Unknown) if call.parts.method.is_safe() => {
            return Err(ApiError::retry(Code::Unavailable, Duration::from_secs(1)));
        }
        result => result?,
    };
    let report = reply.report.sharing.as_ref();
    if stores_answer {
        call.note_use(reply.session, UseKind::Write);
    } else if report.is_some_and(|report| !report.answers.is_empty()) {
        call.note_use(reply.session, UseKind::Read);
    }
    Ok(reply)
}

/// Returns the store's result. Fails without asking the store if the path or a header is not valid.
async fn ask_store(
    call: &Call,
    op: ShareOp,
    options: LockOptions,
) -> Result<Result<WriteReply, Failure>, ApiError> {
    let address = call.address()?;
    let session = match &address {
        Address::Id(session) => *session,
        Address::Name(name) => birth::new_placeholder_id(call, name),
    };
    let may_create = matches!(op, ShareOp::Acquire { .. });
    let (mut request, time) = request(&call.app, &call.caller, session, op, options.turn_wait);
    request.request = options.request.unwrap_or(request.request);
    if !call.parts.method.is_safe() {
        request.options.0.lock = options.token.or(input::lock_token(call)?);
        request.options.0.is_turn = options.is_turn;
        request.options.0.keeps_turn = options.keeps_turn;
        request.options.0.failure = options.failure;
        // The key only gives the ticket. A waiter asks again with the same key and a shorter wait in its body.
        request.idempotency = call.idempotency(&ReceivedBody::default()).await?;
    }
    let sessions = &*call.app.sessions;
    let written = match address {
        Address::Id(_) => sessions.write(request, call.permit()),
        Address::Name(name) => {
            let write = NamedWrite {
                name,
                request,
                may_create,
                is_repeat: false,
                if_match: Vec::new(),
                only: call.caller.access.session,
            };
            by_name(sessions)?.write_named(write, call.permit())
        }
    };
    let result = timeout(time, written).await;
    Ok(result.unwrap_or(Err(Failure::Unknown)))
}

/// The leader's report in the reply to an operation.
pub(super) fn report_of(reply: WriteReply) -> Result<SharingReport, ApiError> {
    Ok(*reply.report.sharing.ok_or(Code::Internal)?)
}

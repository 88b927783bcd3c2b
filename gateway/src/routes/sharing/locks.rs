//! Takes, renews, releases and breaks the lock of a session or of a free name.
//!
//! A request that waits for a lock holds no run permit. Such requests have places of their own, so that they cannot keep
//! out the release for which they wait.

use std::ops::RangeInclusive;
use std::time::Duration;

use api::sharing::{self, HeldLock, Lock, LockInput, RenewalInput};
use axum::response::Response;
use http::StatusCode;
use interface::{LOCAL_WORK_TIME, LockFailure, LockStatus, ShareOp, WriteReply, release_after};
use model::date::format_date;
use model::sharing::{
    DEFAULT_LOCK_TTL, MAX_FAILURE_BYTES, MAX_HOLDER_BYTES, MAX_LOCK_TTL, MAX_LOCK_WAIT,
};
use tokio::time::sleep;

use super::turns::Turn;
use super::{LockOptions, ask_store, carry_out, carry_out_with, input, kept_turns, report_of};
use crate::auth::Permission;
use crate::call::{Call, new_request_id};
use crate::error::{ApiError, Code};
use crate::respond::{Answer, empty};
use crate::routes::sessions::session_headers;

const TTL_RANGE: RangeInclusive<Duration> = Duration::from_secs(1)..=MAX_LOCK_TTL;
const WAIT_RANGE: RangeInclusive<Duration> = Duration::ZERO..=MAX_LOCK_WAIT;

pub(in crate::routes) async fn acquire(mut call: Call) -> Result<Response, ApiError> {
    let body: LockInput = input::body(&mut call).await?;
    let ttl = ttl(body.ttl_seconds)?;
    let wait = duration(body.wait_seconds.unwrap_or(0.0), "waitSeconds", &WAIT_RANGE)?;
    let holder = body.holder.unwrap_or_default();
    if holder.len() > MAX_HOLDER_BYTES {
        let text = format!(
            "`holder` has {} bytes: use at most {MAX_HOLDER_BYTES}",
            holder.len()
        );
        return Err(ApiError::new(Code::InvalidRequest, text));
    }
    let (app, turn) = (&call.app, Turn::of(&call)?);
    let options = LockOptions {
        is_turn: turn.is_some(),
        keeps_turn: turn.is_some() && kept_turns::may_keep(&call)?,
        ..LockOptions::default()
    };
    let place = if wait.is_zero() {
        None
    } else {
        app.admission.acquire_lock_wait(call.caller.tenant)
    };
    let op = |wait: Duration| {
        let holder = holder.clone();
        ShareOp::Acquire { ttl, wait, holder }
    };
    // The answer must come before the connection counts as idle.
    let longest = app.limits.idle_timeout / 3 * 2;
    let wait = place.as_ref().map_or(Duration::ZERO, |_| wait.min(longest));
    let result = if wait.is_zero() {
        carry_out_with(&call, op(wait), options.clone()).await
    } else {
        wait_for_lock(&call, op(wait), options.clone()).await
    };
    drop(place);
    // A client that waits for a turn asks again by itself, and must be free to give up.
    let asks_again = turn.is_some() && !wait.is_zero();
    let reply = match result {
        Err(refusal) if refusal.is_turn() && !asks_again && super::has_kept_turns(app) => {
            let place = app.admission.acquire_lock_wait(call.caller.tenant);
            let _place = place.ok_or(refusal)?;
            let options = LockOptions {
                turn_wait: kept_turns::RECALL_TIME.min(longest).saturating_sub(wait),
                ..options
            };
            wait_for_lock(&call, op(Duration::ZERO), options).await?
        }
        result => result?,
    };
    held(&call, reply, turn).await
}

/// Carries out a request that may wait, until the node drains.
async fn wait_for_lock(
    call: &Call,
    op: ShareOp,
    options: LockOptions,
) -> Result<WriteReply, ApiError> {
    let (draining, retry_after) = (&call.app.draining, Duration::from_secs(1));
    if draining.is_cancelled() {
        return Err(ApiError::retry(Code::Draining, retry_after));
    }
    let acquired = Box::pin(while_key_is_valid(call, op, options));
    let waited = release_after(sleep(LOCAL_WORK_TIME), call.permit(), acquired);
    draining.run_until_cancelled(waited).await.unwrap_or_else(|| {
        // The leader may still grant the lock, and `draining` would promise that nothing was changed.
        let text = "The gateway is shutting down, and the lock may have been granted: repeat the request at another \
                    node, with the same Idempotency-Key";
        Err(ApiError::new(Code::OutcomeUnknown, text).retry_after(retry_after))
    })
}

/// Waits for a lock until the caller's key ends. A lock that is granted after that is released.
async fn while_key_is_valid(
    call: &Call,
    op: ShareOp,
    options: LockOptions,
) -> Result<WriteReply, ApiError> {
    let (caller, tenancy) = (&call.caller, &*call.app.tenancy);
    let mut invalidation = call.app.streams.open(caller);
    let options = LockOptions {
        request: Some(new_request_id()),
        ..options
    };
    let reply = tokio::select! {
        biased;
        reply = carry_out_with(call, op.clone(), options.clone()) => reply?,
        code = invalidation.wait() => {
            Box::pin(undo_cancelled(call, op, options)).await;
            return Err(caller.stream_error(tenancy, code));
        }
    };
    if caller
        .credential
        .recheck(
            tenancy,
            &call.app.auth.configured,
            caller.tenant,
            model::tenant::Role::Reader,
        )
        .await
        != Err(Code::Unauthorized)
    {
        return Ok(reply);
    }
    release_unused(call, reply).await;
    Err(caller.stream_error(tenancy, Code::Unauthorized))
}

/// Releases the lock that the leader may have granted just as its request was cancelled. Repeating the request without
/// a wait returns that lock's token.
async fn undo_cancelled(call: &Call, mut op: ShareOp, mut options: LockOptions) {
    if let ShareOp::Acquire { wait, .. } = &mut op {
        *wait = Duration::ZERO;
    }
    options.turn_wait = Duration::ZERO;
    if let Ok(reply) = carry_out_with(call, op, options).await {
        release_unused(call, reply).await;
    }
}

/// Releases a lock whose token the caller does not get.
async fn release_unused(call: &Call, reply: WriteReply) {
    let lock = report_of(reply).ok().and_then(|report| report.lock);
    let token = lock.and_then(|lock| lock.token);
    let options = LockOptions {
        token,
        ..LockOptions::default()
    };
    // If this fails, the lock expires unused, because the caller never learns its token.
    drop(ask_store(call, ShareOp::Release, options).await);
}

pub(in crate::routes) async fn renew(mut call: Call) -> Result<Response, ApiError> {
    input::require_token(&call)?;
    let body: RenewalInput = input::body(&mut call).await?;
    let ttl = ttl(body.ttl_seconds)?;
    let wait = body.wait_seconds.unwrap_or(0.0);
    let wait = duration(wait, "waitSeconds", &kept_turns::WAIT_RANGE)?;
    let reply = if wait.is_zero() || !super::has_kept_turns(&call.app) {
        carry_out(&call, ShareOp::Renew { ttl }).await?
    } else {
        Box::pin(kept_turns::renew(&call, ttl, wait)).await?
    };
    held(&call, reply, None).await
}

pub(in crate::routes) async fn release(call: Call) -> Result<Response, ApiError> {
    if input::flag(&call, "force")? {
        return Box::pin(break_lock(call)).await;
    }
    input::require_token(&call)?;
    let options = LockOptions {
        failure: failure(&call)?,
        ..LockOptions::default()
    };
    let reply = carry_out_with(&call, ShareOp::Release, options).await?;
    Ok(released(&call, &reply))
}

/// The failure in the query of a release. A long text is cut, because a refusal would leave the lock held.
fn failure(call: &Call) -> Result<Option<Box<LockFailure>>, ApiError> {
    let query = call.query()?;
    let text = query.get("failure").filter(|_| super::has_turns(&call.app));
    let text = text.and_then(|text| text.get(..text.floor_char_boundary(MAX_FAILURE_BYTES)));
    Ok(text.map(|text| {
        let (message, age) = (text.to_owned(), Duration::ZERO);
        Box::new(LockFailure { message, age })
    }))
}

/// Releases the lock of a save that is applied. Returns whether this request, or an earlier try of it, has done so.
pub(in crate::routes) async fn release_after_save(call: &Call) -> bool {
    carry_out(call, ShareOp::Release).await.is_ok()
}

async fn break_lock(call: Call) -> Result<Response, ApiError> {
    call.caller.permits(Permission::Manage)?;
    if input::lock_token(&call)?.is_some() {
        let text = "`force=true` ends the lock of any holder: send either it or PSP-Lock";
        return Err(ApiError::new(Code::InvalidHeader, text));
    }
    let reply = carry_out(&call, ShareOp::Break).await?;
    Ok(released(&call, &reply))
}

fn ttl(seconds: Option<f64>) -> Result<Duration, ApiError> {
    seconds.map_or(Ok(DEFAULT_LOCK_TTL), |seconds| {
        duration(seconds, "ttlSeconds", &TTL_RANGE)
    })
}

fn duration(
    seconds: f64,
    name: &str,
    range: &RangeInclusive<Duration>,
) -> Result<Duration, ApiError> {
    let time = Duration::try_from_secs_f64(seconds).ok();
    time.filter(|time| range.contains(time)).ok_or_else(|| {
        let (least, most) = (range.start().as_secs(), range.end().as_secs());
        let text = format!("`{name}` is {seconds}: use {least} to {most}");
        ApiError::new(Code::InvalidRequest, text)
    })
}

/// A lock as every reader of the session may see it.
pub(super) fn shown(lock: LockStatus) -> Lock {
    Lock {
        holder: lock.holder,
        expires: format_date(lock.until),
    }
}

async fn held(
    call: &Call,
    mut reply: WriteReply,
    turn: Option<Turn>,
) -> Result<Response, ApiError> {
    let headers = session_headers(call, &reply);
    let report = reply.report.sharing.as_mut().ok_or(Code::Internal)?;
    let lock = report.lock.clone().ok_or(Code::Internal)?;
    let body = HeldLock {
        token: lock.token.ok_or(Code::Internal)?.to_string(),
        kept: *lock.is_kept,
        lock: shown(lock),
        failure: report.failure.take().map(|failure| sharing::LockFailure {
            message: failure.message,
            age_seconds: failure.age.as_secs_f64(),
        }),
        sites: None,
        state: None,
    };
    let parts = match turn {
        Some(turn) => turn.body(call, body, reply).await?,
        None => vec![api::to_text(&body).into()],
    };
    let answer = Answer {
        headers,
        ..Answer::json(StatusCode::OK, parts)
    };
    answer.send(call).await
}

fn released(call: &Call, reply: &WriteReply) -> Response {
    let mut response = empty(StatusCode::NO_CONTENT);
    *response.headers_mut() = session_headers(call, reply);
    response
}

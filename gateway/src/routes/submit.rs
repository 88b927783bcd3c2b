//! Passes a write to the store, by id or by name. A write that meets a turn is passed again, to wait in the lock's queue.
//!
//! Guarantee: a write that waits has one of the node's places for lock waiters, so such writes cannot keep out the release
//! for which they wait. Without a place, the write gets 423.

use std::pin::pin;

use interface::{WriteReply, WriteRequest};
use model::id::SessionId;
use model::name::SessionName;
use model::sharing::MAX_TURN_WAIT;
use tokio::time::{Instant, timeout_at};

use super::named_writes::write_named;
use super::sessions::RESULT_GRACE;
use crate::call::{Call, Deadline, MAX_REQUEST_TIME, new_request_id};
use crate::error::{ApiError, Code};

/// Where a write goes.
pub(super) enum Target {
    /// A new session, which has no lock.
    New,
    /// The session with the request's id.
    Id,
    /// See [`write_named`].
    Name {
        name: SessionName,
        only_creates: bool,
        base_session: Option<SessionId>,
    },
}

/// Returns the store's reply.
pub(super) async fn submit(
    call: &Call,
    target: &Target,
    request: WriteRequest,
    deadline: Deadline,
) -> Result<WriteReply, ApiError> {
    let is_new = matches!(target, Target::New);
    let end = if is_new { deadline.at } else { deadline.latest };
    let may_wait = !is_new && request.options.lock.is_none() && !request.options.only_skips;
    let copy = may_wait.then(|| request.clone());
    match (pin!(try_once(call, target, request, end)).await, copy) {
        (Err(refusal), Some(request)) if refusal.is_turn() => {
            let place = call.app.admission.acquire_lock_wait(call.caller.tenant);
            let _place = place.ok_or(refusal)?;
            Box::pin(wait_for_turns(call, target, request, deadline)).await
        }
        (result, _) => result,
    }
}

async fn wait_for_turns(
    call: &Call,
    target: &Target,
    mut request: WriteRequest,
    deadline: Deadline,
) -> Result<WriteReply, ApiError> {
    // The response must come before the connection counts as idle.
    let wait = MAX_TURN_WAIT.min(call.app.limits.idle_timeout / 3 * 2);
    let time = deadline.time.saturating_add(wait).min(MAX_REQUEST_TIME);
    request.request = new_request_id();
    request.not_after = call.app.clock.now().plus(time);
    request.options.turn_wait = wait;
    try_once(call, target, request, Instant::now() + MAX_REQUEST_TIME).await
}

async fn try_once(
    call: &Call,
    target: &Target,
    request: WriteRequest,
    end: Instant,
) -> Result<WriteReply, ApiError> {
    let applied = async {
        match target {
            Target::Name {
                name,
                only_creates,
                base_session,
            } => {
                Box::pin(write_named(
                    call,
                    name.clone(),
                    request,
                    *only_creates,
                    *base_session,
                ))
                .await
            }
            Target::New | Target::Id => Ok(call.app.sessions.write(request, call.permit()).await?),
        }
    };
    let reply = timeout_at(end + RESULT_GRACE, pin!(applied)).await;
    reply.map_err(|_late| ApiError::from(Code::OutcomeUnknown))?
}

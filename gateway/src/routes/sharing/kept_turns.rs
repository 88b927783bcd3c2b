//! Kept turns: a client that is alone keeps its turn for later requests. Its renewals wait, and return as soon as
//! another client asks for the lock or writes.
//!
//! Guarantee: these waits have places of their own, so they cannot keep out the requests that would end them. Without
//! a place, the client takes single turns.

use std::ops::RangeInclusive;
use std::time::Duration;

use interface::{LOCAL_WORK_TIME, ShareOp, WriteReply, release_after};
use model::sharing::MAX_KEPT_TTL;
use tokio::time::sleep;

use super::{LockOptions, carry_out, carry_out_with};
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::routes::named_writes::prefers;

/// How long a renewal may wait. A key that ends meanwhile learns only that another client waits.
pub(super) const WAIT_RANGE: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(5);

/// How long a request for the lock waits at least for a kept turn. It outlasts a holder that has died, and ends before
/// a client takes the node for hanging.
pub(super) const RECALL_TIME: Duration = MAX_KEPT_TTL.saturating_add(Duration::from_secs(2));

/// Whether a request for a turn offers to keep it, and this node has room for its renewals.
pub(super) fn may_keep(call: &Call) -> Result<bool, ApiError> {
    if !prefers(call, "keep")? || !super::has_kept_turns(&call.app) {
        return Ok(false);
    }
    let place = call.app.admission.acquire_recall_wait(call.caller.tenant);
    Ok(place.is_some())
}

/// Renews a lock. If it is a kept turn, the reply waits for its recall.
pub(super) async fn renew(
    call: &Call,
    ttl: Duration,
    wait: Duration,
) -> Result<WriteReply, ApiError> {
    let op = ShareOp::Renew { ttl };
    let Some(_place) = call.app.admission.acquire_recall_wait(call.caller.tenant) else {
        return Ok(recalled(carry_out(call, op).await?));
    };
    let options = LockOptions {
        turn_wait: wait.min(call.app.limits.idle_timeout / 3 * 2),
        ..LockOptions::default()
    };
    let renewed = Box::pin(carry_out_with(call, op, options));
    let waited = release_after(sleep(LOCAL_WORK_TIME), call.permit(), renewed);
    let result = call.app.draining.run_until_cancelled(waited).await;
    result.unwrap_or_else(|| Err(ApiError::retry(Code::Draining, Duration::from_secs(1))))
}

/// The reply that tells the holder to end its turn.
fn recalled(mut reply: WriteReply) -> WriteReply {
    let report = reply.report.sharing.as_mut();
    if let Some(lock) = report.and_then(|report| report.lock.as_mut()) {
        *lock.is_kept = false;
    }
    reply
}

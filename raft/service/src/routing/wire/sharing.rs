//! What the node of a client and the leader both know of a request for a lock: its ticket, and what it waits for.

use std::time::Duration;

use bincode::{Decode, Encode};
use document::sharing::Health;
use interface::{Failure, Refused, ShareOp, WriteOp, WriteRequest};
use model::codec;
use model::sharing::{LockToken, SharingRefusal, Ticket};

/// What a request waits for on its session's leader. The wait changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Awaited {
    /// The lock is free, and this ticket is the first in the queue.
    Turn(Ticket),
    /// The health of the sites differs from this.
    OtherHealth(Vec<(String, Health)>),
    /// Another request waits for the lock with this token, or that lock has ended. Since format 17.
    Recall(LockToken),
}

/// The request for the lock or the sites, if the write is one.
pub(crate) fn share_op(request: &WriteRequest) -> Option<&ShareOp> {
    match &request.op {
        WriteOp::Share(op) => Some(op),
        _ => None,
    }
}

/// How long a request may wait for other clients. `None` for a write that is tried once.
pub(crate) fn wait_of(request: &WriteRequest) -> Option<Duration> {
    let turn_wait = Some(request.options.turn_wait).filter(|wait| !wait.is_zero());
    turn_wait.or_else(|| share_op(request).map(ShareOp::wait))
}

/// The ticket of a write that waits for turns. It has a place in the lock's queue, but never takes the lock: as the
/// holder, it would win merges that it must lose.
pub(crate) fn writer_ticket(request: &WriteRequest) -> Option<Ticket> {
    let waits = !request.options.turn_wait.is_zero() && share_op(request).is_none();
    waits.then_some(Ticket(request.request.0))
}

/// Whether a turn has refused a request.
pub(crate) const fn is_turn(refused: &Refused) -> bool {
    matches!(refused, Refused::Sharing(SharingRefusal::Locked { is_turn, .. }) if is_turn.0)
}

/// The same for a request's result.
pub(crate) const fn has_met_turn<T>(result: &Result<T, Failure>) -> bool {
    matches!(result, Err(Failure::Refused(refused)) if is_turn(refused))
}

/// Whether a write needs format 15.
pub(crate) fn uses_sharing(request: &WriteRequest) -> bool {
    matches!(request.op, WriteOp::Share(_) | WriteOp::Rollback(_))
        || request.options.lock.is_some()
        || request.options.no_delete
        || request.options.by_site.is_some()
}

/// What a request has in common with its repetitions. An idempotency key counts only together with the operation.
pub(crate) fn ticket_of(request: &WriteRequest, op: &ShareOp) -> Ticket {
    let Some(idempotency) = &request.idempotency else {
        return Ticket(request.request.0);
    };
    let asked = match op {
        // A client that asks again has less time left to wait.
        ShareOp::Acquire { holder, .. } => codec::encode(&(true, holder)),
        op => codec::encode(&(false, op, request.options.lock)),
    };
    let mut ticket = [0; 16];
    blake3::Hasher::new_keyed(&idempotency.key)
        .update(&asked)
        .finalize_xof()
        .fill(&mut ticket);
    Ticket(ticket)
}

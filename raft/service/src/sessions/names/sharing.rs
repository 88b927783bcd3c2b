//! What locks and saves by site change in a write by name.

use std::time::Duration;

use interface::{Failure, Refused, ShareOp, WriteOp, WriteReply, WriteRequest};
use model::id::Version;
use model::sharing::SharingRefusal;
use tokio::time::Instant;

use crate::routing::wire::sharing::share_op;

const NAME_HAS_LEFT: &str = "this save was applied earlier, to a session that no longer has the name, so `kept` may be \
     wrong; load the name again";

/// Whether a write of this kind can make a session or a placeholder. A save with a base must not undo a deletion.
pub(super) fn can_create(request: &WriteRequest) -> bool {
    let base = request
        .options
        .by_site
        .as_ref()
        .and_then(|by_site| by_site.base);
    match &request.op {
        WriteOp::Put(_) => base.is_none_or(|base| base == Version::ZERO),
        WriteOp::Share(op) => matches!(**op, ShareOp::Acquire { .. }),
        _ => false,
    }
}

/// The answer after a failed lookup. If the name is free, the lock of the request has ended.
pub(super) fn without_session(failure: Failure, request: &WriteRequest) -> Failure {
    let needs_lock =
        request.options.lock.is_some() && !share_op(request).is_some_and(ShareOp::is_read);
    match failure {
        Failure::Refused(Refused::NotFound) if needs_lock => {
            Refused::Sharing(SharingRefusal::LockLost).into()
        }
        failure => failure,
    }
}

/// Lets a wait end at `end`, however many bindings the request has tried. A request that waits still joins the queue.
pub(super) fn shorten_wait(request: &mut WriteRequest, end: Instant) {
    let left = end.saturating_duration_since(Instant::now());
    let left = left.max(Duration::from_millis(1));
    request.options.turn_wait = left.min(request.options.turn_wait);
    if let WriteOp::Share(op) = &mut request.op
        && let ShareOp::Acquire { wait, .. } | ShareOp::AwaitHealth { wait, .. } = &mut **op
    {
        *wait = left.min(*wait);
    }
}

/// The answer to a repeated write whose session no longer has the name. That session does not say what it has kept.
pub(super) fn of_former_session(mut reply: WriteReply, request: &WriteRequest) -> WriteReply {
    if let Some(by_site) = &request.options.by_site {
        reply.report.kept = by_site.sites.clone().unwrap_or_default();
        reply.report.warnings.push(NAME_HAS_LEFT.to_owned());
    }
    reply
}

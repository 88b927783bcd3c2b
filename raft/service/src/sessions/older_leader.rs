//! Writes for a leader of release 0.9.0 or earlier, which refuses [`WriteOptions`](interface::WriteOptions).
//!
//! Such a write still replaces a login, and is warned of an expired result. It renews no name, is never skipped, and
//! has none of the leader's other warnings. A write with a lock or by site is never sent so: it would lose its protection.

use interface::{WriteOp, WriteReply, WriteRequest};
use model::codec::Blob;
use model::tagged::Added;
use model::time::UnixMillis;

use crate::sessions::shard_writer::merge::expiry_warning;

/// The request without options. It parses the body.
pub(super) fn without_options(request: WriteRequest) -> WriteRequest {
    let op = match request.op {
        WriteOp::Put(body) if request.options.replaces_login => {
            WriteOp::Put(Blob(document::with_whole_login(&body.0)))
        }
        op => op,
    };
    WriteRequest {
        op,
        // Only the document shows the expiry.
        want_document: request.want_document || request.options.wants_report,
        options: Added::default(),
        ..request
    }
}

/// The answer to `request`, from the leader's answer to it [`without_options`].
pub(super) fn with_report(
    mut reply: WriteReply,
    request: &WriteRequest,
    now: UnixMillis,
) -> WriteReply {
    if let Some(stored) = &reply.stored {
        let kept = request.policy.retention.end(stored.created, now);
        let warning = expiry_warning(stored.expires, kept, now);
        reply.report.warnings.extend(warning);
    }
    reply.stored = reply.stored.filter(|_| request.want_document);
    reply
}

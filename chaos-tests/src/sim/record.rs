//! The operations of the clients in a run, and their outcomes.
//!
//! A write that a client repeats under the same request id is one operation. It has the outcome of its last try. If an
//! earlier try is *unknown* and the last one does not settle it, the operation is unknown. Times are virtual.

use std::time::Duration;

use interface::{Refused, StoredSession};
use model::id::{NodeId, RequestId, SessionId, Version};
use model::time::UnixMillis;

/// The parts of a document that the checks compare.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Content {
    /// The name. It identifies the create or put that set it.
    pub(super) name: String,
    /// The only tag. It identifies the patch that set it.
    pub(super) tag: String,
    /// The expiry.
    pub(super) expires: Option<UnixMillis>,
}

impl Content {
    /// The content in an answer.
    #[must_use]
    pub(super) fn of(stored: &StoredSession) -> Self {
        let summary = stored.sections.summary();
        Self {
            name: summary.name.clone(),
            tag: summary
                .tags
                .first()
                .map(ToString::to_string)
                .unwrap_or_default(),
            expires: stored.expires,
        }
    }
}

/// How a write changes a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// Creates a session with this content.
    Create(Content),
    /// Sets the name, and the expiry if one is given.
    Put(String, Option<UnixMillis>),
    /// Sets the tag.
    Patch(String),
    /// Deletes the session.
    Delete,
}

/// The kind of an operation.
#[derive(Clone, Debug)]
pub(super) enum Request {
    /// A write.
    Write {
        /// The request ids of all tries. There are several if the client repeated its idempotency key under new ids.
        requests: Vec<RequestId>,
        /// The change.
        form: Change,
        /// The version in its condition.
        if_match: Option<Version>,
    },
    /// A linearizable read.
    Read,
    /// A local read that must not be older than this version.
    Local(Option<Version>),
}

/// The outcome of an operation.
#[derive(Clone, Debug)]
pub(super) enum End {
    /// The write was applied.
    Written {
        /// The session. It is not the requested one if an idempotency key had created another.
        session: SessionId,
        /// The version that the write created.
        version: Version,
        /// The content of that version. `None` if the answer may show a newer one.
        content: Option<Content>,
        /// Whether an earlier try had applied the write.
        replayed: bool,
    },
    /// The read returned the session.
    Found {
        /// The version.
        version: Version,
        /// The content.
        content: Content,
        /// For a local read: the upper bound of its age.
        staleness: Option<Duration>,
    },
    /// The operation was refused, and repeating it does not help.
    Refused(Refused),
    /// The operation changed nothing.
    Unavailable,
    /// The operation may have been applied, or may still be.
    Unknown,
    /// No fault of the simulation explains this answer.
    Wrong(String),
}

/// An operation of a client.
#[derive(Clone, Debug)]
pub(super) struct Op {
    /// Number of the client.
    pub(super) client: u64,
    /// The node that got the last try.
    pub(super) node: NodeId,
    /// The session.
    pub(super) session: SessionId,
    /// The kind of the operation.
    pub(super) kind: Request,
    /// When the first try was sent.
    pub(super) began: Duration,
    /// When the outcome was known.
    pub(super) ended: Duration,
    /// The outcome.
    pub(super) end: End,
}

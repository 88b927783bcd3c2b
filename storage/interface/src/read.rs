//! The read of one session, and its answer.

use std::time::Duration;

use bincode::{Decode, Encode};
use model::id::{SessionId, TenantId, Version};
use model::scope::KeyScope;
use model::tagged::Added;

use crate::StoredSession;

/// Which writes a read must show.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Consistency {
    /// All that were acknowledged before the read began.
    Linearizable,
    /// Those that the nearest replica or copy has.
    Local,
}

/// A read of one session.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ReadRequest {
    /// The session's owner.
    pub tenant: TenantId,
    /// The session.
    pub session: SessionId,
    /// Which writes the answer must show.
    pub consistency: Consistency,
    /// Whether a client loads the session, and the gateway caches the response. The read then counts as a use even if its
    /// version is known. Since format 16.
    pub is_cached_load: Added<bool>,
    /// The version in the client's `PSP-Consistency` token. The answer is not older and belongs to the same history.
    pub at_least: Option<Version>,
    /// Versions that the client has. If the session has one of them, the answer needs no document.
    pub known_versions: Vec<Version>,
    /// The time limit.
    pub timeout: Duration,
    /// If set, the caller can only see these sessions.
    pub scope: Option<KeyScope>,
    /// Whether the client gets no stored value, so that the read is not billed. Since format 15.
    pub unbilled: Added<bool>,
    /// The older version to read instead of the current one.
    pub revision: Option<Version>,
}

impl ReadRequest {
    /// A linearizable read of the current version, by a caller that can see all sessions of the tenant.
    #[must_use]
    pub const fn new(tenant: TenantId, session: SessionId, timeout: Duration) -> Self {
        Self {
            tenant,
            session,
            consistency: Consistency::Linearizable,
            is_cached_load: Added(false),
            at_least: None,
            known_versions: Vec::new(),
            timeout,
            scope: None,
            unbilled: Added(false),
            revision: None,
        }
    }
}

/// An answer to a read.
#[derive(Clone, Debug)]
pub enum ReadReply {
    /// The session.
    Found {
        /// Its document.
        stored: Box<StoredSession>,
        /// The upper bound of a local answer's age. `None` for a linearizable read.
        staleness: Option<Duration>,
    },
    /// The session has this version, which the client already has.
    Unchanged {
        /// The version.
        version: Version,
        /// See [`StoredSession::lacks_answer`]. It changes without a new version.
        lacks_answer: bool,
        /// See [`ReadReply::Found`].
        staleness: Option<Duration>,
    },
}

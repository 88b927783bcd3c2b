//! What `apply` returns for a command: its outcome, and the events for watches. They are the same on every replica.

use bincode::{Decode, Encode};

use crate::id::{ChunkId, SessionId, SessionKey, TenantId, Version};
use crate::shard::{Body, Live, Moved, PendingMove};
use crate::tenant::service::CallGrant;

/// The result of one command.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Outcome {
    /// The session was written.
    Written {
        /// The session. If the idempotency key was used before, it is the session of that earlier request.
        session: SessionId,
        /// The version that this request made.
        version: Version,
        /// Whether an earlier attempt of the same request did it.
        replayed: bool,
    },
    /// The session was deleted.
    Deleted {
        /// The session.
        session: SessionId,
        /// Whether an earlier attempt of the same request did it.
        replayed: bool,
    },
    /// The command was applied.
    Done {
        /// The number of items that it changed, where that is counted; otherwise zero.
        changed: u32,
    },
    /// The gateway may serve this many calls.
    CallsGranted(CallGrant),
    /// The session is prepared for this move. No write changes it until the move is decided.
    Prepared(PendingMove),
    /// Another region's shard has sent changes of its feed, and all up to this one are stored here.
    FeedReceived {
        /// The number of that change in the other shard's feed.
        upto: u64,
    },
    /// Nothing was changed. Only a rejected [`FeedBatch`](crate::shard::FeedBatch) may have stored some of its
    /// sessions.
    Rejected(Rejection),
    /// The shard may activate as many sessions as there are rights between these numbers. Since format 13.
    RightsGranted {
        /// The number before the first right.
        after: u64,
        /// The number of the last right.
        up_to: u64,
    },
}

/// Why a command changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Rejection {
    /// The tenant has no such session here.
    NotFound,
    /// The session has another version than was expected.
    VersionMismatch {
        /// The version that it has.
        current: Version,
    },
    /// The id is in use.
    Exists,
    /// Log time has passed the request's `not_after`.
    Late,
    /// The session already remembers the maximum number of recent requests, which it needs to recognize retries.
    TooManyRequests,
    /// The tenant already has the maximum number of idempotency keys in this slot, or of API keys for single sessions.
    TooManyKeys,
    /// The idempotency key, or the id of a correction, was used for another request.
    KeyReused,
    /// These chunks are missing or belong to another tenant.
    ChunksMissing(Vec<ChunkId>),
    /// The tenant has too many bytes of chunks without a reference.
    TooManyUnreferencedChunks,
    /// The tenant already has the maximum number of live sessions that its plan permits.
    SessionLimit {
        /// The limit.
        cap: u32,
    },
    /// The command is invalid in this state, for this reason.
    Invalid(String),
    /// The session is being moved to or from another region. For a command of a move: it cannot begin now, or the move
    /// of this epoch is over.
    Moving,
    /// The session lives in another region.
    Moved(Moved),
    /// The session's key is not wrapped by its tenant's newest key.
    OutdatedKey,
    /// The tenant was erased.
    Erased,
    /// The batch belongs to an earlier round of the other region's feed.
    OutdatedRound,
    /// The tenant has a spending cap, and the shard has no right to activate a session. Since format 13.
    NoActivationRight,
    /// The session has another sequence or another live lock than the command expects. Since format 15.
    SharingChanged,
    /// The tenant already has the maximum number of placeholders in this shard. Since format 15.
    TooManyPlaceholders,
    /// The tenant's own records are not served here. Names their group, if it is known. Since format 15.
    RecordsMoved(Option<crate::id::GroupId>),
    /// The shard takes no session, because its region leaves the cluster. Since format 15.
    Sealed,
    /// A split has given the command's slot to another shard. Since format 15.
    OtherShard,
    /// The updates of these sessions name good versions that their copies lack. Since format 16.
    GoodVersionsMissing(Vec<SessionKey>),
}

/// A committed change of a session, for its watches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The session's owner.
    pub tenant: TenantId,
    /// The session.
    pub session: SessionId,
    /// The version that the change made or ended.
    pub version: Version,
    /// What happened.
    pub kind: EventKind,
}

impl Event {
    pub(super) const fn new(
        tenant: TenantId,
        session: SessionId,
        version: Version,
        kind: EventKind,
    ) -> Self {
        Self {
            tenant,
            session,
            version,
            kind,
        }
    }
}

/// What happened to a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// Created or changed. The record and body are what a watch needs to deliver the new version.
    Updated(Box<Live>, Body),
    /// Deleted or purged.
    Deleted,
    /// Expired. It can still be renewed.
    Expired,
    /// Moved to another region.
    Moved,
    /// Its lock or its site table has changed, without a new version.
    Shared,
}

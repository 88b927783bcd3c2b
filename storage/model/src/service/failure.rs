//! The errors of a call to the store: final refusals, and failures that say whether anything may have changed.

use std::time::Duration;

use bincode::{Decode, Encode};

use super::NameState;
use crate::id::Version;
use crate::time::UnixMillis;

/// A final refusal. Nothing was changed, and the same request would be refused again.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, thiserror::Error)]
pub enum Refused {
    /// The tenant has no such session.
    #[error("session not found")]
    NotFound,
    /// The session has expired. It can be renewed.
    #[error("session has expired")]
    Expired {
        /// When it expired.
        at: UnixMillis,
    },
    /// The session has none of the versions in `If-Match`.
    #[error("session has version {current}")]
    VersionMismatch {
        /// The version that it has.
        current: Version,
    },
    /// The body is no valid document. The text names the place of the error, never a value.
    #[error("{text}")]
    BadDocument {
        /// For the client.
        text: String,
        /// The path of the wrong field, if the error is in a field.
        path: Option<String>,
    },
    /// The document is larger than `limits::MAX_DOCUMENT_BYTES`.
    #[error("document is too large")]
    TooLarge,
    /// The idempotency key was used for another request.
    #[error("idempotency key was used for another request")]
    KeyReused,
    /// The tenant has too many idempotency keys or requests in progress, or the session remembers too many requests.
    #[error("too many requests")]
    TooManyRequests {
        /// The time after which a retry may succeed.
        retry_after: Duration,
    },
    /// This version of the session is not stored, or never existed.
    #[error("this version is not kept")]
    NoRevision,
    /// The client's token names a version on a lost branch of the session's history.
    #[error("the version named belongs to a branch that was lost")]
    BranchLost,
    /// The tenant's plan permits no more live sessions.
    #[error("the plan permits {cap} live sessions")]
    SessionLimit {
        /// The limit.
        cap: u32,
    },
    /// The caller may only create sessions with its tag.
    #[error("the session would be out of the key's scope")]
    OutOfScope,
    /// The tenant's sessions may not be in that region.
    #[error("the tenant's sessions may not be in this region")]
    Residency,
    /// The request is invalid. The text gives the reason and has no secret.
    #[error("{0}")]
    Invalid(String),
    /// The tenant was erased for good.
    #[error("the tenant was erased")]
    Erased,
    /// The tenant's plan permits no more bytes of live sessions.
    #[error("the plan permits {bytes} bytes")]
    StorageLimit {
        /// The limit.
        bytes: u64,
    },
    /// Another session of the tenant has the name.
    #[error("the name is taken")]
    NameTaken,
    /// The session has another name.
    #[error("the session has another name")]
    AlreadyNamed,
    /// The session is not what the name's binding says. The store handles this itself.
    #[error("the name's binding is out of date")]
    OutdatedBinding(NameState),
    /// One more active session would take the month's invoice above the tenant's spending cap. Since format 13.
    #[error("the spending cap is reached")]
    SpendingCap {
        /// The cap, in micro-dollars.
        cap: i64,
        /// The invoice's total, in micro-dollars.
        spent: i64,
    },
}

/// Why a call has no result.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, thiserror::Error)]
pub enum Failure {
    /// A final refusal.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// Nothing was changed; trying again later may help.
    #[error("unavailable: {reason}")]
    Unavailable {
        /// For the log and the client. It has no secret.
        reason: String,
        /// The time after which a retry may succeed.
        retry_after: Duration,
    },
    /// The session's region may not serve it, because another region may have taken over. Nothing was changed, and
    /// local reads still work.
    #[error("the session's region has no lease")]
    RegionLease,
    /// A write may or may not have been applied.
    #[error("outcome unknown")]
    Unknown,
    /// The disk is full. Nothing was changed.
    #[error("disk full")]
    DiskFull,
    /// A stored value is damaged on all replicas. Nothing was changed, and nothing is served.
    #[error("stored data is damaged")]
    Damaged,
    /// The request needs a newer format than the cluster writes. Nothing was changed.
    #[error("the cluster is being upgraded")]
    Upgrading,
}

//! The tokens, limits and refusals by which several agents share one login. The rules are in `model::shard` and
//! `document::sharing`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use bincode::{Decode, Encode};

use crate::tagged::Added;
use crate::time::UnixMillis;

/// How long a lock lasts if the request names no time.
pub const DEFAULT_LOCK_TTL: Duration = Duration::from_mins(1);
/// Longest time for which one request takes or renews a lock.
pub const MAX_LOCK_TTL: Duration = Duration::from_mins(10);
/// Longest time that one call waits for a lock.
pub const MAX_LOCK_WAIT: Duration = Duration::from_secs(55);
/// Longest time that a write without a token waits for turns.
pub const MAX_TURN_WAIT: Duration = Duration::from_secs(30);
/// Longest time for which a kept turn is taken or renewed. A holder that has died stops other clients for so long.
pub const MAX_KEPT_TTL: Duration = Duration::from_secs(10);
/// Longest text of a failure that a release reports, in bytes.
pub const MAX_FAILURE_BYTES: usize = 512;
/// Most requests that wait for the lock of one session.
pub const MAX_WAITERS: usize = 100;
/// Longest name of a lock's holder, in bytes.
pub const MAX_HOLDER_BYTES: usize = 128;
/// Most placeholders of a tenant in one shard.
pub const MAX_PLACEHOLDERS: u64 = 1000;
/// Most tickets that a session remembers.
pub const MAX_TICKETS: usize = 32;
/// Most stored answers of one site.
pub const MAX_SITE_ANSWERS: usize = 8;
/// Largest answer with its URL and headers, in bytes.
pub const MAX_ANSWER_BYTES: usize = 64 * 1024;
/// Largest size of all answers of one session, in bytes.
pub const MAX_SESSION_ANSWER_BYTES: usize = 256 * 1024;
/// Most refresh patterns of one site.
pub const MAX_PATTERNS: usize = 8;
/// Longest refresh pattern, in bytes.
pub const MAX_PATTERN_BYTES: usize = 512;
/// Most sites in one group.
pub const MAX_GROUP_SITES: usize = 16;
/// Most older versions that a session keeps as the last good ones of its sites.
pub const MAX_GOOD_VERSIONS: usize = 16;

const _: () = assert!(MAX_LOCK_WAIT.as_secs() < crate::limits::MAX_NOT_AFTER.as_secs());

/// The fencing token of one lock. It is random and never used again. `Debug` does not show it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Encode, Decode)]
pub struct LockToken(pub [u8; 16]);

impl fmt::Debug for LockToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LockToken(..)")
    }
}

impl fmt::Display for LockToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// A text is no [`LockToken`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a lock token has 32 hex digits: send the `token` that the request for the lock returned")]
pub struct InvalidLockToken;

impl FromStr for LockToken {
    type Err = InvalidLockToken;

    fn from_str(text: &str) -> Result<Self, InvalidLockToken> {
        let bytes = hex::FromHex::from_hex(text).ok();
        bytes.map(Self).ok_or(InvalidLockToken)
    }
}

/// Identifies a request and its repetitions: the hash of its `Idempotency-Key`, or its request id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct Ticket(pub [u8; 16]);

/// Why a lock, a refresh, a save by site or a rollback is refused. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, thiserror::Error)]
pub enum SharingRefusal {
    /// A lock lives, and the request has no token.
    #[error("the session is locked: wait for the lock, or send its token in `PSP-Lock`")]
    Locked {
        /// The name that the holder gave.
        holder: String,
        /// Whether the lock is a turn for which the request may wait. A request for the lock waits only for a kept
        /// one. Since format 16.
        is_turn: Added<bool>,
        /// When the lock ends unless it is renewed.
        until: UnixMillis,
    },
    /// The request's token is not that of the live lock.
    #[error("the lock has ended: take a new lock and load the session again")]
    LockLost,
    /// The hashes of the save's base are forgotten, or the session never had that version.
    #[error("the base version is too old or unknown: load the session again")]
    BaseTooOld,
    /// The refresh would send the token of another generation than the newest.
    #[error("the site has generation {current}: use the stored answers, or load the session again")]
    OutdatedGeneration {
        /// The site's generation.
        current: u64,
    },
    /// An earlier refresh has left no answer.
    #[error("an interrupted refresh may have spent the token: log in again and save the session")]
    RefreshInterrupted,
    /// The lock's holder has already begun a refresh of the site.
    #[error("a refresh of the site is in progress: store its answer or cancel it first")]
    RefreshInProgress,
    /// [`MAX_WAITERS`] requests wait for the lock.
    #[error("{MAX_WAITERS} requests already wait for this lock: try again later")]
    TooManyWaiters,
    /// The tenant has [`MAX_PLACEHOLDERS`] placeholders in the shard.
    #[error("too many free names are locked: save or release some, and try again in a minute")]
    TooManyPlaceholders,
    /// The request is invalid. The text gives the reason and has no secret.
    #[error("{0}")]
    Invalid(String),
    /// A rollback would go back across a refresh.
    #[error(
        "a refresh of `{}` may have spent the token of that version, and a site can end the login when it sees a token \
         again: choose a later version or other `sites`, log in again, or use `force`",
        .sites.join("`, `")
    )]
    SpentToken {
        /// The sites, sorted.
        sites: Vec<String>,
    },
    /// No site of a rollback has a stored good version. The text is for the client.
    #[error("{0}")]
    NoGoodVersion(String),
    /// The version of a rollback is not stored. The text is for the client.
    #[error("{0}")]
    VersionNotKept(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_32_hex_digits_and_debug_hides_it() {
        let token = LockToken([0xAB; 16]);
        assert_eq!(token.to_string(), "ab".repeat(16));
        assert_eq!(token.to_string().parse(), Ok(token));
        assert_eq!(format!("{token:?}"), "LockToken(..)");
        for text in [String::new(), "ab".repeat(17), "é".repeat(16)] {
            assert_eq!(text.parse::<LockToken>(), Err(InvalidLockToken));
        }
    }
}

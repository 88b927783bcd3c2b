//! Requests for a session's lock and sites, and their answers (`docs/design/sharing.md`). Since format 15.
//!
//! All of them travel as writes, because the session's leader answers them. None makes a version or is billed.

use std::fmt;
use std::time::Duration;

use bincode::{Decode, Encode};
use document::sharing::{Browsing, BrowsingChange, Health, SiteChange, SiteStatus, StoredAnswer};
use model::id::Version;
use model::sharing::LockToken;
use model::tagged::Added;
use model::time::UnixMillis;

/// A request for a session's lock or sites. The caller's token is in [`WriteOptions::lock`](crate::WriteOptions::lock).
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum ShareOp {
    /// Takes the lock. By name, with [`NamedWrite::may_create`](crate::NamedWrite::may_create), also that of a free name.
    Acquire {
        /// How long the lock lasts.
        ttl: Duration,
        /// How long to wait for it. The request's `not_after` must be later.
        wait: Duration,
        /// The name of the caller, which other callers see.
        holder: String,
    },
    /// Gives the caller's lock another end.
    Renew {
        /// How long the lock lasts from now on.
        ttl: Duration,
    },
    /// Ends the caller's lock.
    Release,
    /// Ends the live lock, if there is one.
    Break,
    /// Reads the lock and the sites.
    Inspect {
        /// The version for which the saved generations are wanted.
        as_of: Option<Version>,
    },
    /// Reads the lock, the sites, and the stored answers of one site.
    Answers {
        /// The site.
        site: String,
        /// The generation that the caller has.
        after: u64,
    },
    /// Changes what the session knows of a site.
    Change {
        /// The site.
        site: String,
        /// The change.
        change: SiteChange,
    },
    /// Answers like `Inspect`, once the health of the sites differs from `known`, or after `wait`.
    AwaitHealth {
        /// The health of each of [`SharingReport::sites`] in the last answer.
        known: Vec<(String, Health)>,
        /// How long to wait. The request's `not_after` must be later.
        wait: Duration,
    },
    /// Reads the sites, and the settings of the session's hosted browsers. Needs format 17.
    BrowserSettings,
    /// The same, with the records of those browsers.
    Browsing,
    /// Changes those settings or records. Needs format 17.
    ChangeBrowsing(BrowsingChange),
}

impl ShareOp {
    /// Whether the request changes nothing.
    #[must_use]
    pub const fn is_read(&self) -> bool {
        matches!(
            self,
            Self::Inspect { .. }
                | Self::Answers { .. }
                | Self::AwaitHealth { .. }
                | Self::BrowserSettings
                | Self::Browsing
        )
    }

    /// How long the request may wait for other clients.
    #[must_use]
    pub const fn wait(&self) -> Duration {
        if let Self::Acquire { wait, .. } | Self::AwaitHealth { wait, .. } = self {
            *wait
        } else {
            Duration::ZERO
        }
    }
}

/// The answer to a [`ShareOp`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct SharingReport {
    /// For [`ShareOp::Acquire`]: the failure that a recent holder has reported. Since format 16.
    pub failure: Added<Option<LockFailure>>,
    /// The live lock.
    pub lock: Option<LockStatus>,
    /// Only for [`ShareOp::BrowserSettings`] and [`ShareOp::Browsing`]. Since format 17.
    pub browsing: Added<Browsing>,
    /// Whether the session's client encrypts it. Not set for a request that changes the lock, except for a turn.
    pub is_encrypted: bool,
    /// The sites, in the order of their names. Empty for a request that changes the lock, except for a turn.
    pub sites: Vec<SiteStatus>,
    /// For [`ShareOp::Answers`]: the answers, the oldest first.
    pub answers: Vec<StoredAnswer>,
    /// Whether a report of health was for an outdated version, and has left the health as it is.
    pub is_ignored: bool,
}

/// A live lock.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct LockStatus {
    /// Whether it is a kept turn. For its holder, that ends as soon as another client waits. Since format 17.
    pub is_kept: Added<bool>,
    /// Only in the answer to [`ShareOp::Acquire`] and [`ShareOp::Renew`].
    pub token: Option<LockToken>,
    /// The name of the holder.
    pub holder: String,
    /// The log time at which the lock ends.
    pub until: UnixMillis,
}

/// Why a holder has given up its lock. `Debug` does not show the message, which may quote a login form.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub struct LockFailure {
    /// The holder's text. It is empty for a key that may not see the holder's name.
    pub message: String,
    /// The time since the release.
    pub age: Duration,
}

impl fmt::Debug for LockFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockFailure")
            .field("age", &self.age)
            .finish_non_exhaustive()
    }
}

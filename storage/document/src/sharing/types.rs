//! What callers ask of the site table, and what they learn. Each site is a result of [`site_of`](crate::site::site_of).

use std::fmt;
use std::str::FromStr;

use bincode::{Decode, Encode};
use primitives::codec::Blob;
use primitives::id::Version;
use primitives::sharing::{LockToken, SharingRefusal};
use primitives::tagged::Added;
use primitives::tagged_fields;
use primitives::time::UnixMillis;

use super::hosts::{Check, Evidence, Host};
use crate::change::PreparedDocument;
use crate::error::DocumentError;

/// Whether the login of a site works.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub enum Health {
    /// An agent has reported so, or the credentials last more than a day.
    Ok,
    /// The credentials end within a day.
    EndsSoon,
    /// The site needs a new login.
    NeedsLogin,
    /// The site has neither a report nor an end, or an agent doubts that it works.
    #[default]
    Unknown,
}

impl Health {
    /// All values.
    pub const ALL: [Self; 4] = [Self::Ok, Self::EndsSoon, Self::NeedsLogin, Self::Unknown];

    /// The name in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::EndsSoon => "ends_soon",
            Self::NeedsLogin => "needs_login",
            Self::Unknown => "unknown",
        }
    }
}

/// A text is no [`Health`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("use `ok`, `ends_soon`, `needs_login` or `unknown`")]
pub struct InvalidHealth;

impl FromStr for Health {
    type Err = InvalidHealth;

    fn from_str(text: &str) -> Result<Self, InvalidHealth> {
        let named = Self::ALL.into_iter().find(|health| health.as_str() == text);
        named.ok_or(InvalidHealth)
    }
}

/// What has decided a [`Health`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub enum HealthReason {
    /// The report of an agent.
    Reported,
    /// An interrupted refresh.
    Interrupted,
    /// The end of the credentials.
    End,
    /// Nothing is known.
    #[default]
    None,
}

/// Whether a refresh of a site may begin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub enum RefreshState {
    /// It may.
    #[default]
    Idle,
    /// The lock's holder has begun one.
    Refreshing,
    /// The token of the site, or of another site of its group, may be spent; or unsaved answers leave no room.
    Interrupted,
}

/// What clients learn of one site.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SiteStatus {
    /// The site's name.
    pub site: String,
    /// Whether the document has anything of the site.
    pub is_stored: bool,
    /// The newest step of the login.
    pub generation: u64,
    /// The step that the document has.
    pub saved_generation: u64,
    /// Whether a refresh may begin.
    pub refresh_state: RefreshState,
    /// Whether the login works.
    pub health: Health,
    /// What has decided `health`.
    pub reason: HealthReason,
    /// When the login ends. The end of a short token that the site renews is left out.
    pub ends: Option<UnixMillis>,
    /// The time of the last report that still counts.
    pub reported: Option<UnixMillis>,
    /// The patterns of the site's refresh requests.
    pub refresh: Vec<String>,
    /// All sites of its group, or none.
    pub group: Vec<String>,
    /// Whether the stored state is the last good one, so that another report of `ok` adds nothing to the history.
    pub is_last_good: bool,
    /// The names of cookies that agents have seen rotate.
    pub rotating: Vec<String>,
    /// The names of cookies that agents have seen stay the same.
    pub steady: Vec<String>,
    /// What agents have seen at its hosts.
    pub hosts: Vec<Host>,
}

tagged_fields!(SiteStatus {
    1: site, 2: is_stored, 3: generation, 4: saved_generation, 5: refresh_state, 6: health, 7: reason
} optional { 8: ends, 9: reported, 10: refresh, 11: group, 12: is_last_good, 13: rotating, 14: steady, 15: hosts });

/// A site's answer to a refresh request. `Debug` shows only its status.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Answer {
    /// The URL of the request.
    pub url: String,
    /// The HTTP status.
    pub status: u16,
    /// Names and values, in their order.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Blob,
}

tagged_fields!(Answer { 1: url, 2: status, 3: headers, 4: body } optional {});

impl Answer {
    /// The bytes that count towards the limits: URL, body, and each header with two bytes for its lengths.
    #[must_use]
    pub fn size(&self) -> usize {
        let headers = self.headers.iter();
        let headers = headers.flat_map(|(name, value)| [name.len(), value.len(), 2]);
        headers.chain([self.url.len(), self.body.0.len()]).sum()
    }
}

impl fmt::Debug for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Answer")
            .field("status", &self.status)
            .finish_non_exhaustive()
    }
}

/// An answer and its place among the steps of a login.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct StoredAnswer {
    /// The generation to which the answer leads.
    pub generation: u64,
    /// The answer.
    pub answer: Answer,
}

/// The parameters of a save by site.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct SaveBySite {
    /// The sites that the save may change. `None`: all.
    pub sites: Option<Vec<String>>,
    /// The version that the client has loaded. [`Version::ZERO`]: the name was free.
    pub base: Option<Version>,
    /// The generations that the client's state has, by site.
    pub generations: Vec<(String, u64)>,
    /// Whether the stored site wins a conflict even against the lock's holder.
    pub keeps_on_conflict: bool,
    /// A refresh pattern to add to the saved sites.
    pub refresh: Option<String>,
    /// Sites to join, with their groups.
    pub group: Vec<String>,
    /// Whether the client has just logged in, so that even the stored credentials are valid.
    pub is_new_login: bool,
    /// Whether the site has replaced the stored credentials by those of the save. Since format 16.
    pub is_rotation: bool,
}

tagged_fields!(SaveBySite {} optional {
    1: sites, 2: base, 3: generations, 4: keeps_on_conflict, 5: refresh, 6: group, 7: is_new_login, 8: is_rotation
});

impl SaveBySite {
    pub(super) fn covers(&self, site: &str) -> bool {
        self.sites
            .as_ref()
            .is_none_or(|sites| sites.iter().any(|name| name == site))
    }

    pub(super) fn generation_of(&self, site: &str) -> Option<u64> {
        let named = self.generations.iter().find(|(name, _)| name == site);
        named.map(|(_, generation)| *generation)
    }
}

/// What format 16 adds to a [`SiteChange::Configure`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddedSettings {
    /// Cookies that the site rotates.
    pub rotating: Option<Vec<String>>,
    /// Cookies that it does not.
    pub steady: Option<Vec<String>>,
    /// A host, and the check that replaces its stored one.
    pub check: Option<(String, Check)>,
}

tagged_fields!(AddedSettings {} optional { 1: rotating, 2: steady, 3: check });

/// A change of one site that makes no version.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum SiteChange {
    /// Each list adds to the stored one, and an empty list clears it.
    Configure {
        /// Names of cookies, and a check.
        added: Added<AddedSettings>,
        /// Patterns of refresh requests.
        refresh: Option<Vec<String>>,
        /// Other sites of the same login.
        group: Option<Vec<String>>,
    },
    /// Tells what an agent saw.
    Report {
        /// Whether it was logged in.
        is_ok: bool,
        /// Where and how it saw that. Since format 16.
        evidence: Added<Option<Box<Evidence>>>,
        /// The version that it used.
        version: Option<Version>,
    },
    /// Notes that the lock's holder is about to send the token.
    BeginRefresh {
        /// The generation of that token.
        generation: u64,
    },
    /// Ends a refresh with the site's answer.
    StoreAnswer(Answer),
    /// Ends a refresh that has not spent the token.
    CancelRefresh,
    /// Lets the lock's holder send the stored token of an interrupted site or group once more. Since format 16.
    EndInterruption,
}

/// What the table needs to know of its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Circumstances {
    /// The time.
    pub now: UnixMillis,
    /// The current version. [`Version::ZERO`] for a new session.
    pub version: Version,
    /// The token of the live lock.
    pub lock: Option<LockToken>,
    /// Whether the session has answers. `apply` drops them without changing the table.
    pub has_answers: bool,
}

impl Circumstances {
    /// The version that the next write makes.
    #[must_use]
    pub fn next_version(&self) -> Version {
        if self.version == Version::ZERO {
            Version::FIRST
        } else {
            self.version.next()
        }
    }
}

/// The result of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteSave {
    /// The document to store.
    pub document: PreparedDocument,
    /// The sites whose change was not taken, sorted.
    pub kept: Vec<String>,
    /// The sites of the table whose content has changed, sorted.
    pub changed: Vec<String>,
    /// What the client may not have meant.
    pub warnings: Vec<String>,
    /// Whether the answers of some site are obsolete. [`retain_current`](super::Answers::retain_current) removes them;
    /// those of other sites must stay.
    pub drops_answers: bool,
    /// Whether the table must be stored again.
    pub changes_table: bool,
}

/// Why a write fails.
#[derive(Debug, thiserror::Error)]
pub enum SaveError {
    /// A document cannot be read, or the merged one is too large.
    #[error(transparent)]
    Document(#[from] DocumentError),
    /// The rules refuse it.
    #[error(transparent)]
    Refused(#[from] SharingRefusal),
}

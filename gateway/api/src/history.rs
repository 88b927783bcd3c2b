//! The requests and answers of the routes for a session's versions: their list, their changes, and the rollback.
//!
//! No type here has the value of a cookie or of a storage entry.

use std::collections::BTreeMap;

use model::tenant::Actor;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::sessions::Outcome;

/// The API key that made a request, as it was at that time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct By {
    /// The key's id. Null for a key of the configuration, and for the operator.
    #[schema(required)]
    pub key: Option<String>,
    /// The key's name. It may be empty.
    pub name: String,
    /// The member to which the key belongs. Null if it belongs to none.
    #[schema(required)]
    pub member: Option<String>,
}

impl From<&Actor> for By {
    fn from(actor: &Actor) -> Self {
        Self {
            key: actor.key.map(|key| key.to_string()),
            name: actor.name.clone(),
            member: actor.member.clone(),
        }
    }
}

/// The stored versions of a session.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Revisions {
    /// The number of older versions.
    pub count: usize,
    /// The current version. It is missing while the cluster writes a format before 15.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub current: Option<StoredVersion>,
    /// The older versions, the newest first.
    pub revisions: Vec<Revision>,
}

/// An older version of a session.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Revision {
    /// What is known of its write.
    #[serde(flatten)]
    pub stored: StoredVersion,
    /// When the next version replaced it.
    #[schema(format = DateTime)]
    pub replaced: String,
    /// When it will be removed. Null if no time is set.
    #[schema(required, format = DateTime)]
    pub kept_until: Option<String>,
}

/// A version of a session. Of consecutive versions with the same content, it is the last one.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoredVersion {
    /// The version, as in `1.7`.
    pub version: String,
    /// When it was written.
    #[schema(format = DateTime)]
    pub written: String,
    /// The size of its document before compression.
    pub bytes: u64,
    /// When its content was first written. It is before `written` if later writes changed nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false, format = DateTime)]
    pub changed: Option<String>,
    /// The key that first wrote its content. It is missing if that is not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub by: Option<By>,
    /// The sites that this write changed, at most 32. It is missing if they are not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub sites_changed: Option<Vec<String>>,
    /// The number of changed sites that `sitesChanged` leaves out.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub more_sites_changed: Option<usize>,
    /// If a rollback wrote it: the restored version, or `last-good`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub rolled_back_to: Option<String>,
    /// The sites that a rollback to `last-good` takes from this version.
    #[serde(default)]
    pub good_for: Vec<String>,
    /// Whether it is kept as the last version of a day.
    #[serde(default)]
    pub daily: bool,
}

/// The entries in which the logins of two versions differ.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Changes {
    /// The version in the request.
    pub version: String,
    /// The version with which it is compared. Null if no older one is stored: then all entries count as added.
    #[schema(required)]
    pub since: Option<String>,
    /// Whether other writes may lie between the two, so that the changes are not those of one write.
    pub skips_versions: bool,
    /// Whether a limit was reached, so that more entries may differ.
    pub truncated: bool,
    /// The changed sites, by their registrable domains.
    pub sites: BTreeMap<String, SiteChanges>,
}

/// The entries of one site that differ.
#[derive(Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct SiteChanges {
    /// Those that only `version` has.
    pub added: Vec<ChangedEntry>,
    /// Those that have another value. The expiry and flags of a cookie do not count.
    pub changed: Vec<ChangedEntry>,
    /// Those that only `since` has.
    pub removed: Vec<ChangedEntry>,
}

/// An entry of a login, without its value.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct ChangedEntry {
    /// `cookie`, `localStorage`, `sessionStorage`, `indexedDB`, `file` or `passkey`.
    pub kind: String,
    /// Its origin, or a cookie's host and path, cut at 256 bytes.
    pub location: String,
    /// The name of the cookie, key, database or file, cut at 256 bytes.
    pub name: String,
}

/// The login to which a session goes back.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RollbackInput {
    /// `last-good`; a version or ETag; a time with its zone; a span, as in `2h ago`; or a date or `yesterday`, which
    /// mean the end of that day in UTC.
    pub to: String,
    /// The sites to restore, each with its group, as hosts or URLs. The default is all.
    pub sites: Option<Vec<String>>,
    /// Whether to go back across a refresh, although the restored token may be spent.
    #[serde(default)]
    pub force: bool,
}

/// The result of a rollback.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RolledBack {
    /// The session and what was done.
    #[serde(flatten)]
    pub outcome: Outcome,
    /// The version that the rollback has made.
    pub version: String,
    /// For each site that has changed, the version from which it comes.
    pub restored: BTreeMap<String, String>,
    /// With `last-good`: the sites that stay as they were, because they have no good version.
    pub without_good: Vec<String>,
    /// Whether both may lack sites. This can happen in the answer to a repeated request.
    pub truncated: bool,
    /// What the rollback has not achieved.
    pub warnings: Vec<String>,
}

//! The requests and answers of the routes for sessions and their conflicts.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use crate::Open;
use crate::document::{Session, SessionV1, Source, Timestamps};
use crate::tenants::TenantReceipt;

/// What a request has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[expect(missing_docs, reason = "the words explain themselves")]
pub enum Status {
    Created,
    Updated,
    Deleted,
    Undeleted,
    Cleaned,
    Named,
    Moved,
    Chosen,
    Closed,
    #[serde(rename = "rolled_back")]
    RolledBack,
}

/// The result of a change.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Outcome {
    /// The id of the changed session.
    #[schema(format = "uuid")]
    pub id: String,
    /// What the request has done.
    #[schema(value_type = Status)]
    pub status: Open<Status>,
}

/// The result of a write.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct Written {
    /// The session and what was done.
    #[serde(flatten)]
    pub outcome: Outcome,
    /// What the server removed, changed or cannot use, and unknown members. A warning never contains a value.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The sites whose change was not taken: the stored login stays. A save by site always has this member.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub kept: Option<Vec<String>>,
    /// The stored session. It is missing with `Prefer: return=minimal`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub session: Option<Session>,
}

/// The result of a write in version 1.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct WrittenV1 {
    #[serde(flatten)]
    written: Written,
    /// The stored session. It is missing with `Prefer: return=minimal`.
    #[schema(nullable = false)]
    session: Option<SessionV1>,
}

/// The result of removing expired cookies.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Cleaned {
    /// The session and what was done.
    #[serde(flatten)]
    pub outcome: Outcome,
    /// The number of removed cookies.
    pub removed_cookies: u64,
    /// The number of cookies that the session still has.
    pub remaining_cookies: u64,
}

/// The name to give to a session.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NameInput {
    /// The name by which the session will be addressed. A leading `@` is ignored.
    pub name: String,
}

/// The result of naming a session.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Named {
    /// The session and what was done.
    #[serde(flatten)]
    pub outcome: Outcome,
    /// The name by which the session is addressed, without the `@`.
    pub psp_name: String,
}

/// The region to which a session moves.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MoveInput {
    /// The region's name, as `/api/v2/edges` lists it.
    pub region: String,
}

/// The result of moving a session. Its content is unchanged, and its version has a new epoch.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Moved {
    /// The session and what was done.
    #[serde(flatten)]
    pub outcome: Outcome,
    /// The region that serves the session now.
    pub region: String,
}

/// The progress of a session's erasure. The session is not served any more.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Receipt)]
pub struct SessionReceipt {
    /// The session's id.
    pub id: String,
    /// What the erasure still waits for.
    #[serde(flatten)]
    pub progress: TenantReceipt,
}

/// A page of a tenant's sessions.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct List {
    /// The number of sessions in this page.
    pub count: usize,
    /// The requested size of a page.
    pub limit: usize,
    /// The `cursor` for the next page, or null after the last page.
    #[schema(required)]
    pub next_cursor: Option<String>,
    /// The requested number of sessions to skip.
    pub offset: usize,
    /// The number of all sessions. With a filter, the number of matches among the sessions that this request read.
    pub total: u64,
    /// The sessions. A page may be empty without being the last one.
    pub sessions: Vec<Summary>,
}

/// A session in a list. It has no values of cookies or storage.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    /// The session's id.
    #[schema(format = "uuid")]
    pub id: String,
    /// Its label, cut at 1,024 bytes.
    pub name: String,
    /// The name by which it is addressed, without the `@`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub psp_name: Option<String>,
    /// Its description, cut at 1,024 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub description: Option<String>,
    /// Its first 64 tags of at most 256 bytes.
    pub tags: Vec<String>,
    /// For at most 64 sites: `ok`, `ends_soon`, `needs_login` or `unknown`. It is missing if no site is known.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub health: BTreeMap<String, String>,
    /// When it was last read or written. A read shows after about a minute. It is missing before format 15.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false, format = DateTime)]
    pub last_used: Option<String>,
    /// Why a session with a name logs no agent in, whatever its sites' health: `expired`, `empty`, or `site_removed` for a
    /// week after a save has removed a site that had worked.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub unusable: Option<String>,
    /// Its counts and sizes.
    #[serde(flatten)]
    pub facts: Facts,
    /// Its times.
    pub timestamps: Timestamps,
    /// Its version, as in `1.7`.
    pub version: String,
}

/// What both a list and the statistics say about a session.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Facts {
    /// The number of cookies.
    pub cookie_count: u64,
    /// The number of origins.
    pub origin_count: u64,
    /// The domains of the cookies, without leading dots. A list has the first 64.
    pub domains: Vec<String>,
    /// The number of domains.
    pub domain_count: u64,
    /// Where the session was captured.
    #[schema(value_type = Source)]
    pub source: Value,
    /// When the session was created.
    #[schema(format = DateTime)]
    pub created: String,
    /// When it was last changed.
    #[schema(format = DateTime)]
    pub updated: String,
    /// Whether it has expired.
    pub expired: bool,
    /// The size of its document in bytes, without the members that the server sets.
    pub size: u64,
}

/// The statistics of a session.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Stats {
    /// The session's id.
    #[schema(format = "uuid")]
    pub id: String,
    /// Its label.
    #[schema(value_type = String)]
    pub name: Value,
    /// The numbers of its cookies, by kind.
    pub cookies: CookieStats,
    /// The size of its `localStorage`.
    pub local_storage: StorageStats,
    /// The number of entries in `localStorage`.
    pub local_storage_count: u64,
    /// Whether the stored checksum fits the content.
    pub checksum_valid: bool,
    /// Its counts and sizes.
    #[serde(flatten)]
    pub facts: Facts,
    /// When it expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false, format = DateTime)]
    pub expires: Option<String>,
}

/// The numbers of a session's cookies.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct CookieStats {
    /// All cookies.
    pub total: u64,
    /// Cookies that are hidden from scripts.
    pub http_only: u64,
    /// Cookies that are only sent over HTTPS.
    pub secure: u64,
    /// Cookies that end with the browser.
    pub session_cookies: u64,
    /// Cookies that have an end date.
    pub persistent_cookies: u64,
    /// Different values of `domain`.
    pub domains: u64,
}

/// The size of a session's `localStorage`.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct StorageStats {
    /// The number of origins.
    pub origins: u64,
    /// The number of entries.
    pub total_entries: u64,
    /// The length of all keys and values, in UTF-16 units.
    pub total_size: u64,
}

/// The unresolved conflicts of a session.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Conflicts {
    /// Their number.
    pub count: usize,
    /// The conflicts, the oldest first.
    pub conflicts: Vec<Conflict>,
}

/// A version that a lost region had acknowledged, and that did not reach the region that took over.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Conflict {
    /// The last version in the lost region. It can be read like an older version.
    pub version: String,
    /// When the conflict was found.
    #[schema(format = DateTime)]
    pub found: String,
    /// When the version was written. Null for a deletion.
    #[schema(required, format = DateTime)]
    pub written: Option<String>,
    /// Whether the session was deleted in the lost region.
    pub deleted: bool,
    /// The size of the version's document before compression.
    pub bytes: u64,
}

/// The sessions that have unresolved conflicts.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ConflictingSessions {
    /// The number of sessions in this answer.
    pub count: usize,
    /// The first 1,000 sessions, in the order of their ids.
    pub sessions: Vec<ConflictingSession>,
}

/// A session that has unresolved conflicts.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ConflictingSession {
    /// The session's id.
    #[schema(format = "uuid")]
    pub id: String,
    /// The number of its conflicts.
    pub conflicts: u32,
}

/// How to resolve a conflict.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ConflictInput {
    /// The version to keep.
    pub keep: Keep,
}

/// `current` leaves the session unchanged. `conflict` restores the lost region's version, in a new epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Keep {
    /// The session stays as it is.
    Current,
    /// The session becomes what it was in the lost region.
    Conflict,
}

/// The event `changes`: the sessions that were saved, reported, locked or deleted since the event before.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct TenantChanges {
    /// Whether others may have changed, too, so that the client should list them again. It is true in the first event.
    pub resync: bool,
    /// The ids of deleted and erased sessions. A key for a tag or a prefix gets none.
    pub removed: Vec<String>,
    /// The sessions as they are now, at most 100.
    pub sessions: Vec<Summary>,
}

//! The requests and answers of the routes by which several agents share one login: locks, sites, refreshes and health.
//!
//! Types that hold a lock's token or a site's answer have no `Debug`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::document::StorageState;

/// A request for a session's lock.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct LockInput {
    /// How long the lock lasts unless it is renewed: 1 to 600. The default is 60.
    pub ttl_seconds: Option<f64>,
    /// How long to wait for the end of another lock: 0 to 55. The default is 0.
    pub wait_seconds: Option<f64>,
    /// A name of at most 128 bytes, which other clients see.
    pub holder: Option<String>,
}

/// The renewal of a lock.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct RenewalInput {
    /// How long the lock lasts from now on: 1 to 600. The default is 60.
    pub ttl_seconds: Option<f64>,
    /// For a kept turn: how long the response waits for another client to ask for the lock, 0 to 5. The default is 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_seconds: Option<f64>,
}

/// A live lock.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Lock {
    /// The name that its holder gave. It may be empty.
    pub holder: String,
    /// When it ends unless it is renewed.
    #[schema(format = DateTime)]
    pub expires: String,
}

/// The lock that the client holds.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct HeldLock {
    /// The value for `PSP-Lock`.
    pub token: String,
    /// Its holder and its end.
    #[serde(flatten)]
    pub lock: Lock,
    /// Only if true: it is a turn that the client may keep for later requests, because no other client waits.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub kept: bool,
    /// Only in a grant: the failure that a holder has reported in the last two minutes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub failure: Option<LockFailure>,
    /// Only in the grant of a turn, unless the name is free: the sites as of the grant.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub sites: Option<Sites>,
    /// Only beside `sites`, if the query's `since` is another version: the login of `sites.version`, as with
    /// `format=playwright`. It is missing if that read has failed.
    // `None` in the gateway, which appends the state as bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub state: Option<Box<StorageState>>,
}

/// Why an earlier holder has given up the lock.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LockFailure {
    /// The text of its release. It is empty for a key that may not see `holder`.
    pub message: String,
    /// The time since that release.
    pub age_seconds: f64,
}

/// The sites of a session, and its lock.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct Sites {
    /// The session's id.
    #[schema(format = "uuid")]
    pub id: String,
    /// Its version, as in `1.7`.
    pub version: String,
    /// The site that the request named, as `sites` spells it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub site: Option<String>,
    /// Whether the client has encrypted the session. It then has only locks and reports.
    pub encrypted: bool,
    /// The live lock.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub lock: Option<Lock>,
    /// The sites, by their registrable domains.
    pub sites: BTreeMap<String, Site>,
    /// After a report: whether the health ignores it, because the site's credentials have changed since its version. An
    /// `ok` can still mark that version as good.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ignored: bool,
    /// Only from `GET /refresh`: the site's stored answers, the oldest first.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub answers: Option<Vec<StoredAnswer>>,
}

/// The state of one site's login.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Site {
    /// Whether the document has cookies or storage of the site.
    pub stored: bool,
    /// The number of steps of the login: stored answers, and saves that replaced it.
    pub generation: u64,
    /// The step that the document has. The stored answers lead from it to `generation`.
    pub saved_generation: u64,
    /// `idle`, `refreshing` or `interrupted`.
    pub refresh_state: String,
    /// `ok`, `ends_soon`, `needs_login` or `unknown`.
    pub health: String,
    /// What decides the health: `reported`, `interrupted`, `end` or `none`.
    pub reason: String,
    /// The latest end of the site's credentials.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false, format = DateTime)]
    pub ends: Option<String>,
    /// The time of the last report.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false, format = DateTime)]
    pub reported: Option<String>,
    /// When an agent last saw the site logged in, also with earlier credentials.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false, format = DateTime)]
    pub worked: Option<String>,
    /// Whether its stored state is the last one that an agent reported as `ok`.
    pub is_last_good: bool,
    /// The URL patterns of its refresh requests.
    pub refresh: Vec<String>,
    /// All sites of its group. It is empty without a group.
    pub group: Vec<String>,
    /// The names of cookies that agents have seen rotate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rotating: Vec<String>,
    /// The names of cookies that agents have seen stay the same.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steady: Vec<String>,
    /// What agents have seen at its hosts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<SiteHost>,
}

/// What is known of a site's login at one host.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SiteHost {
    /// The host. It is missing for reports without a `url`, which are about the whole site.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub host: Option<String>,
    /// The login's own check.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub check: Option<Check>,
    /// The last report of `ok`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub worked: Option<Sighting>,
    /// The report that has begun the last failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub failed: Option<Sighting>,
    /// Whether that failure still counts.
    pub failing: bool,
}

/// How a client tells whether a login works.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = SiteCheck)]
pub struct Check {
    /// A page that the login opens. Its user is dropped, and without `keepQuery` also its query and fragment. At most
    /// 512 bytes may remain.
    pub url: String,
    /// Stores the query and fragment of `url` too. Every reader sees them, so they must hold no secret.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_query: bool,
    /// The names of up to 8 headers that a gate in front of the site may need. A refusal of a request that lacks one
    /// says nothing about the login.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<String>,
    /// A selector of at most 512 bytes that this page has only while it is logged in.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub until: Option<String>,
}

/// A stored report.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Sighting {
    /// When it came.
    #[schema(format = DateTime)]
    pub time: String,
    /// Whether the login worked.
    pub status: ReportedStatus,
    /// The page that the agent visited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub url: Option<String>,
    /// What it saw there.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub cause: Option<String>,
    /// The name that the agent gave.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub agent: Option<String>,
    /// The name of its API key.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub key: Option<String>,
    /// Whether no check has confirmed the status.
    pub inferred: bool,
}

/// The settings of a site. Each list adds to the stored one, and an empty list clears it.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SiteInput {
    /// The site, or any of its hosts or URLs.
    pub site: String,
    /// The URL patterns of its refresh requests.
    pub refresh: Option<Vec<String>>,
    /// The sites that share one login with it.
    pub group: Option<Vec<String>>,
    /// The names of cookies that the site rotates. They leave `steady`.
    pub rotating: Option<Vec<String>>,
    /// The names of cookies that it does not rotate. Those in `rotating` are not added.
    pub steady: Option<Vec<String>>,
    /// Replaces the login's own check at the host of its `url`.
    pub check: Option<Check>,
}

/// What an agent has seen at a site.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReportInput {
    /// The site, or any of its hosts or URLs.
    pub site: String,
    /// Whether the login worked.
    pub status: ReportedStatus,
    /// The version or ETag of the session that the agent used.
    pub version: Option<String>,
    /// The page that the agent visited. The report is then about its host, and not about the whole site.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// A word of at most 32 bytes for what the agent saw, such as `password_form`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// A name of at most 128 bytes, which other clients see.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// Whether the status is concluded from the site's behavior. Such a report marks no version as good, and is ignored
    /// after a failed check or a saved logout.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub inferred: bool,
}

/// Whether a login worked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReportedStatus {
    /// The agent was logged in.
    Ok,
    /// The agent was logged out.
    NeedsLogin,
    /// With `inferred`: the agent may have been logged out. Without it: the site's reports are withdrawn.
    Unknown,
}

/// The note that the lock's holder is about to send a site's refresh token.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RefreshInput {
    /// The site, or any of its hosts or URLs.
    pub site: String,
    /// The generation of the state from which the token comes.
    pub generation: u64,
}

/// The end of a refresh.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AnswerInput {
    /// The site, or any of its hosts or URLs.
    pub site: String,
    /// Begins the refresh first, as `POST /refresh` does with this generation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// What the site answered.
    pub answer: RefreshAnswer,
}

/// A site's answer to a refresh request. It has at most 64 KiB.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RefreshAnswer {
    /// The URL of the request.
    pub url: String,
    /// The status: 200 to 299.
    pub status: u16,
    /// The headers, in order.
    #[serde(default)]
    pub headers: Vec<AnswerHeader>,
    /// The body, in Base64.
    #[serde(default)]
    pub body: String,
}

/// A header of a site's answer.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AnswerHeader {
    /// Its name.
    pub name: String,
    /// Its value.
    pub value: String,
}

/// A stored answer to a refresh request.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct StoredAnswer {
    /// The generation to which it leads.
    pub generation: u64,
    /// What the site answered.
    #[serde(flatten)]
    pub answer: RefreshAnswer,
}

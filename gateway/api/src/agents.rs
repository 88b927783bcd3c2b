//! Using a login without reading it: allowed hosts, `fetch`, and the log of calls.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The health of a login, without its settings.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LoginHealth {
    /// Its sites, by name.
    pub sites: BTreeMap<String, LoginSiteHealth>,
    /// The console's page on which a person logs in again.
    pub login_url: String,
}

/// The health of one site of a login.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct LoginSiteHealth {
    /// `ok`, `ends_soon`, `needs_login` or `unknown`.
    pub health: String,
    /// What decides the health: `reported`, `interrupted`, `end` or `none`.
    pub reason: String,
    /// The latest end of the site's credentials.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false, format = DateTime)]
    pub ends: Option<String>,
}

/// A new list of allowed hosts.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct HostsInput {
    /// Names, IP addresses, and patterns such as `*.shop.example` for all subdomains. Of a URL, only the host counts. Each
    /// is allowed on all ports.
    #[schema(max_items = 256)]
    pub hosts: Vec<String>,
}

/// The hosts that a login's hosted browsers may reach, and those that a person may want to add.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Hosts {
    /// Null if the login has no list, so that its browsers reach every host.
    #[schema(required)]
    pub allowed: Option<Vec<String>>,
    /// Hosts that the login may need, and that are not in the list.
    pub proposed: Vec<ProposedHost>,
    /// The last 64 refused hosts that are still not in the list, the newest first. A page can ask for any host.
    pub refused: Vec<RefusedHost>,
}

/// A host that a login may need.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ProposedHost {
    /// A host or a pattern.
    pub host: String,
    /// Why it is proposed.
    pub reason: ProposalReason,
}

/// Why a host is proposed: it belongs to a `site` of the login, or a `sign_in` has contacted it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProposalReason {
    /// The login has cookies or storage of its site.
    Site,
    /// A sign-in has contacted it.
    SignIn,
}

/// A host that the list did not allow.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RefusedHost {
    /// A name or an IP address.
    pub host: String,
    /// When it was last reported.
    #[schema(format = DateTime)]
    pub last_at: String,
}

/// Hosts that a browser has asked for. Of each kind, the first 64 count. Invalid ones are ignored.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct HostReport {
    /// Those that a sign-in has contacted.
    #[serde(default)]
    pub contacted: Vec<String>,
    /// Those that the list did not allow.
    #[serde(default)]
    pub refused: Vec<String>,
}

/// The last calls of page tools and `fetch` with a login.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct PageCalls {
    /// About 350 at most, the newest first.
    pub calls: Vec<PageCall>,
}

/// One call of a page tool or of `fetch`.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct PageCall {
    /// When it ended.
    #[schema(format = DateTime)]
    pub at: String,
    /// The id of the API key. Null for the key of the configuration.
    #[schema(required)]
    pub key: Option<String>,
    /// The key's name. It may be empty.
    pub name: String,
    /// The tool's name, or `fetch`.
    pub tool: String,
    /// Empty if the call concerned no web page, or if the browser has failed.
    pub host: String,
    /// Without the query. Parts that look like ids or secrets are masked.
    pub path: String,
    /// That of the site's response. For a page tool, that is the response to the tab's last navigation.
    #[schema(required)]
    pub status: Option<u16>,
    /// How it ended.
    pub outcome: PageCallOutcome,
}

/// How a call has ended. One that has `failed` may have had its effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PageCallOutcome {
    /// It was carried out, whatever the site has responded.
    Ok,
    /// Its input, its host or its result was not allowed.
    Refused,
    /// The page, the site or the browser has failed.
    Failed,
}

/// An HTTP request that is sent with the login's cookies.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FetchInput {
    /// An `http` or `https` URL of at most 8,192 characters.
    pub url: String,
    /// `GET` (the default), `HEAD`, `POST`, `PUT`, `PATCH`, `DELETE` or `OPTIONS`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
    /// `Cookie`, `Host`, `Range`, `User-Agent` and the headers of transfers are dropped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers: Option<BTreeMap<String, String>>,
    /// The body, as `encoding` says.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
    /// `utf8` (the default) or `base64`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encoding: Option<String>,
    /// `follow` (the default) for up to ten redirects, or `manual` for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redirect: Option<String>,
}

/// The site's response. The login's credentials in it are replaced by `[redacted]`.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Fetched {
    /// The URL after redirects.
    pub url: String,
    /// The site's status.
    pub status: u16,
    /// With names in lower case, and without `Set-Cookie`.
    pub headers: BTreeMap<String, String>,
    /// Decompressed, and at most 4 MiB.
    pub body: String,
    /// `utf8` for text, and otherwise `base64`.
    pub encoding: String,
    /// If the login needs a person: a notice with the link to the console.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub needs_login: Option<String>,
}

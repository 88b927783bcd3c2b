//! Requests for lists of sessions, and their answers.

use std::time::Duration;

use bincode::{Decode, Encode};
use document::Summary;
use document::sharing::{Health, Unusable};
use model::id::{RegionId, SessionId, TenantId, Version};
use model::scope::KeyScope;
use model::time::UnixMillis;

/// The end of a page of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Cursor {
    /// The region that listed the page's last session. The session may have moved since.
    pub region: RegionId,
    /// The page's last session.
    pub session: SessionId,
}

/// A request for a page of a tenant's sessions.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ListRequest {
    /// The sessions' owner.
    pub tenant: TenantId,
    /// The page begins after this session.
    pub after: Option<Cursor>,
    /// The number of sessions to skip after that.
    pub offset: usize,
    /// The maximum number of sessions to return; at most `limits::MAX_LIST`.
    pub limit: usize,
    /// Lists only sessions with this tag.
    pub tag: Option<String>,
    /// Lists only sessions with this name.
    pub name: Option<String>,
    /// Lists only sessions with this site, as `document::site::site_of` writes it. Needs format 15.
    pub site: Option<String>,
    /// Lists only sessions in which a site has this health; with `site`, that site. Needs format 15.
    pub health: Option<Health>,
    /// If set, the caller can only see these sessions.
    pub scope: Option<KeyScope>,
    /// The time limit.
    pub timeout: Duration,
}

impl ListRequest {
    /// The first page of all sessions of a tenant.
    #[must_use]
    pub const fn new(tenant: TenantId, limit: usize, timeout: Duration) -> Self {
        Self {
            tenant,
            after: None,
            offset: 0,
            limit,
            tag: None,
            name: None,
            site: None,
            health: None,
            scope: None,
            timeout,
        }
    }

    /// Whether the request leaves out sessions by their content.
    #[must_use]
    pub const fn is_filtered(&self) -> bool {
        self.tag.is_some() || self.name.is_some() || self.scope.is_some() || self.filters_sites()
    }

    /// Whether the request names a site or a health.
    #[must_use]
    pub const fn filters_sites(&self) -> bool {
        self.site.is_some() || self.health.is_some()
    }
}

/// A session in a list.
#[derive(Clone, Debug)]
pub struct ListedSession {
    /// The session.
    pub session: SessionId,
    /// Its version.
    pub version: Version,
    /// Log time of its creation.
    pub created: UnixMillis,
    /// Log time of its last change.
    pub updated: UnixMillis,
    /// When it expires, if ever.
    pub expires: Option<UnixMillis>,
    /// Its last stored use. `None` before format 15.
    pub last_used: Option<UnixMillis>,
    /// Whether it has expired.
    pub expired: bool,
    /// What is wrong with it as a whole, if it has a name.
    pub unusable: Option<Unusable>,
    /// Length of the document's sections in bytes.
    pub bytes: u64,
    /// What a list shows of the document. It has no cookie's value.
    pub summary: Summary,
    /// The health of at most 64 sites, sorted by site. Empty if no site is known.
    pub health: Vec<(String, Health)>,
}

/// A page of a list.
#[derive(Clone, Debug, Default)]
pub struct ListReply {
    /// The sessions.
    pub sessions: Vec<ListedSession>,
    /// How many sessions the tenant has, over all pages. With a filter, how many of the examined sessions match.
    pub total: u64,
    /// Where this page ends, if there may be another one.
    pub next: Option<Cursor>,
}

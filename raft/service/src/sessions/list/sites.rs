//! The sites of a session in a list: which sessions a filter selects, and which sites a row shows.

use document::sharing::{Health, SiteTable, Unusable};
use model::id::SessionKey;
use model::shard::{IndexToken, Live};
use model::state::StateRead;
use model::time::UnixMillis;

use crate::encryption::content::{self, ContentError};
use crate::encryption::index_tokens::{IndexTokenizer, MORE_SITES};
use crate::encryption::keys::SealingKey;
use crate::routing::wire::payloads::SiteFilter;

/// Most sites in a row. A filter sees the others, too.
const MAX_LISTED_SITES: usize = 64;

impl SiteFilter {
    pub(super) const fn is_set(&self) -> bool {
        self.site.is_some() || self.health.is_some()
    }

    /// A token that each selected session has once its sites are indexed.
    pub(super) fn index_token(&self, tokenizer: &IndexTokenizer) -> Option<IndexToken> {
        let of_site = self.site.as_deref().map(|site| tokenizer.of_site(site));
        of_site.or_else(|| self.health.map(|health| tokenizer.of_health(health)))
    }

    fn matches(&self, site: &str, health: Health) -> bool {
        self.site.as_deref().is_none_or(|wanted| wanted == site)
            && self.health.is_none_or(|wanted| wanted == health)
    }

    /// The sites that a session's row shows, or `None` if the filter leaves the session out. Of too many sites, the row
    /// keeps those that match, then the most urgent ones.
    pub(super) fn select(&self, mut sites: Vec<(String, Health)>) -> Option<Vec<(String, Health)>> {
        let mut all = sites.iter();
        if self.is_set() && !all.any(|(site, health)| self.matches(site, *health)) {
            return None;
        }
        if sites.len() > MAX_LISTED_SITES {
            sites.sort_by_key(|(site, health)| (!self.matches(site, *health), rank(*health)));
            sites.truncate(MAX_LISTED_SITES);
            sites.sort_by(|(one, _), (other, _)| one.cmp(other));
        }
        Some(sites)
    }
}

/// `Unknown` is last, because most such sites have no login.
const fn rank(health: Health) -> u8 {
    match health {
        Health::NeedsLogin => 0,
        Health::EndsSoon => 1,
        Health::Ok => 2,
        Health::Unknown => 3,
    }
}

/// Whether only the session's document can tell its sites. An indexed session without a table has no sites.
pub(super) fn lacks_table(live: &Live) -> bool {
    live.sharing().sites.is_none() && !live.has_indexed_sites()
}

/// Why a session cannot log an agent in. `None` if nothing is wrong, or if its sites are not known.
pub(super) fn unusable(
    live: &Live,
    table: Option<&SiteTable>,
    now: UnixMillis,
) -> Option<Unusable> {
    if table.is_none() && lacks_table(live) {
        None
    } else if live.expires.is_some_and(|at| at <= now) {
        Some(Unusable::Expired)
    } else {
        table.map_or(Some(Unusable::Empty), |table| table.unusable(now))
    }
}

/// Whether a filter may have to open the session's document.
pub(super) fn needs_document(live: &Live) -> bool {
    !live.has_indexed_sites() || live.index_tokens.contains(&MORE_SITES)
}

/// Computes the site table of a session that has none. It bypasses the cache, which is for the sessions in use.
pub(super) fn table_of_document(
    view: &impl StateRead,
    key: &SealingKey,
    session_key: SessionKey,
    live: &Live,
) -> Result<SiteTable, ContentError> {
    let body = content::load_body(view, session_key)?;
    let sections = content::open_body(view, key, session_key, &body)?;
    SiteTable::of(&sections, live.version).map_err(|_content| ContentError::Unreadable)
}

//! The sites of a login: which site owns an entry, whether a site has changed, and the exchange of whole sites.
//!
//! | file | content |
//! |---|---|
//! | `host` | the site of an address, by the Public Suffix List |
//! | `tally` | sums of hashes, and the cache that a parse leaves in a document |
//! | `cookies`, `storage`, `databases`, `notes` | what counts of each part of a login |
//! | `addresses` | cookies whose address is in their note |
//! | `attributes` | changes of what does not count: flags, ends and schemas |
//! | `by_host` | the digests of each host |
//! | `tokens` | finds JWTs and other tokens in values |
//! | `json` | lists, strings and hashes of stored JSON |
//! | `splice` | combines the sites of two documents |
//! | `entries`, `changes` | the entries of a login by name, and those in which two documents differ |
//! | `gains` | the sites that have got a credential |
//!
//! Sessions store the hashes, so a change of what counts makes each site look changed once. The hashes detect changes;
//! they do not resist a writer that looks for a collision.

mod addresses;
mod attributes;
mod by_host;
mod changes;
mod cookies;
mod databases;
mod entries;
mod gains;
mod host;
mod json;
mod notes;
mod splice;
mod storage;
mod tally;
#[cfg(test)]
mod tests;
mod tokens;
mod values;

use std::fmt;

use primitives::time::UnixMillis;

use crate::error::DocumentError;
use crate::field::Field;
use crate::parse;
use crate::save::LOGIN;
use crate::sections::Sections;
use crate::tokenizer::Reader;

pub(crate) use attributes::sites_with_other_attributes;
pub(crate) use by_host::{HostDigests, digests_by_host};
pub use changes::{Changes, Difference, EntryChange, changes};
pub(crate) use cookies::{CookieFields, CookieTallies};
pub use entries::EntryKind;
pub(crate) use gains::sites_with_new_credentials;
pub use host::{host_rule, page_of, query_of, site_of};
pub use splice::splice;
pub(crate) use splice::{Siteless, splice_with};
pub(crate) use storage::read_origins;
pub(crate) use tally::{Tallies, TallyCache};
pub use values::value_of;

/// What a document has of one site.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SiteDigest {
    /// The site, as [`site_of`] spells it.
    pub site: String,
    /// A hash of its cookies, storage, records, files and passkeys. Order, spelling, the expiry and flags of cookies,
    /// and the schema of databases do not count. An entry that a browser would drop counts.
    pub content: u64,
    /// A hash of its `HttpOnly` cookies, JWTs and values that are named like a token. `None` if it has none.
    pub credentials: Option<u64>,
    /// A Bloom filter of those credentials. A bit that another digest lacks proves a credential that it lacks.
    pub credential_bits: u64,
    /// A hash of those credentials that have "refresh" in their name. `None` if it has none.
    pub refresh_tokens: Option<u64>,
    /// The latest end of the credentials. `None` if there are none, or one of them has no known end.
    pub ends: Option<UnixMillis>,
}

impl fmt::Debug for SiteDigest {
    /// Shows only the end, because the rest tells of the client's data.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SiteDigest")
            .field("ends", &self.ends)
            .finish_non_exhaustive()
    }
}

/// The digest of each site that has content, sorted by site. A login that [`is_encrypted`] has none.
///
/// Cookies and origins that came from a body are not read again.
///
/// # Errors
/// When a stored section is not JSON.
pub fn digests(sections: &Sections) -> Result<Vec<SiteDigest>, DocumentError> {
    if is_encrypted(sections) {
        return Ok(Vec::new());
    }
    let addressed = addresses::with_cookie_addresses(sections);
    let sections = addressed
        .as_ref()
        .map_or(sections, |document| &document.sections);
    let mut tallies = Tallies::default();
    for field in LOGIN {
        if let Some(cached) = sections.tallies.get(field) {
            tallies.append(Tallies::clone(cached));
        } else if let Some(text) = sections.text(field)
            && !matches!(text, b"[]" | b"{}")
        {
            // A field that was once encrypted can have any type. It must not block the session's writes.
            tallies.append(json::unless_wrong_type(read_field(field, text))?);
        }
    }
    Ok(tallies.into_digests())
}

/// Whether the client has encrypted any part of the login, so that its sites are unknown.
#[must_use]
pub fn is_encrypted(sections: &Sections) -> bool {
    let encryption = sections.text(Field::Encryption);
    encryption.is_some()
        && LOGIN
            .into_iter()
            .any(|field| parse::is_encrypted(encryption, field))
}

fn read_field(field: Field, text: &[u8]) -> Result<Tallies, DocumentError> {
    let reader = &mut Reader::for_checked_text(text, field.name());
    if field == Field::Cookies {
        cookies::read_cookies(reader)
    } else if field == Field::Origins {
        read_origins(reader).map(|(_count, tallies)| tallies)
    } else if field == Field::IndexedDb {
        databases::read_databases(reader)
    } else {
        notes::read_notes(text)
    }
}

//! Finds the sites in which a save changes what a site's hash leaves out: a cookie's flags or end, or a database's schema.
//! What a browser changes by itself does not count: defaults, a rounded end, a later end.

use std::collections::{BTreeMap, BTreeSet};

use primitives::time::UnixMillis;

use super::addresses::with_cookie_addresses;
use super::cookies::{owner, understood};
use super::host::{origin_hash, site_of};
use super::json::{for_each_item, string_member, value_hash};
use super::tally::{Seed, chain, hash};
use crate::error::DocumentError;
use crate::field::Field;
use crate::object::Object;
use crate::parse::moment;
use crate::sections::Sections;

/// Tools round the end of a cookie by up to this many milliseconds.
const ROUNDING: u64 = 1000;
const NO_END: UnixMillis = UnixMillis(u64::MAX);

/// Of one cookie or database.
struct Attributes {
    site: String,
    /// The hash of the flags or the schema.
    settings: u64,
    end: UnixMillis,
}

/// Attributes by the hash of their entry's name and address.
type Index = BTreeMap<u64, Attributes>;
type Read = fn(&Sections) -> Result<Index, DocumentError>;

/// The sites with an entry that both documents have, and whose attributes differ.
pub(crate) fn sites_with_other_attributes(
    old: &Sections,
    new: &Sections,
) -> Result<BTreeSet<String>, DocumentError> {
    let mut sites = BTreeSet::new();
    let readers: [(Field, Read); 2] = [(Field::Cookies, cookies), (Field::IndexedDb, databases)];
    for (field, read) in readers {
        if old.text(field) == new.text(field) {
            continue;
        }
        let before = read(old)?;
        for (id, after) in read(new)? {
            if before.get(&id).is_some_and(|before| {
                before.settings != after.settings
                    || after.end.0.saturating_add(ROUNDING) < before.end.0
            }) {
                sites.insert(after.site);
            }
        }
    }
    Ok(sites)
}

fn cookies(sections: &Sections) -> Result<Index, DocumentError> {
    let addressed = with_cookie_addresses(sections);
    let sections = addressed.as_ref().map_or(sections, |it| &it.sections);
    let mut index = Index::new();
    for_each_item(sections.text(Field::Cookies), |raw| {
        if let Some(cookie) = understood(raw.text)
            && let Some(site) = owner(&cookie)
        {
            let host = cookie.domain.trim_start_matches('.');
            let id = [host, &cookie.path, cookie.name(), cookie.value()]
                .iter()
                .fold(hash(Seed::Host, site.as_bytes()), |id, part| {
                    chain(id, part.as_bytes())
                });
            let flags = hash(Seed::Json, &[cookie.http_only.into(), cookie.secure.into()]);
            let settings = chain(flags, cookie.same_site.unwrap_or("Lax").as_bytes());
            // Twins that differ in the leading dot or the partition share an entry, in any order.
            let twins = index.entry(id).or_insert(Attributes {
                site,
                settings: 0,
                end: NO_END,
            });
            twins.settings = twins.settings.wrapping_add(settings);
            twins.end = twins
                .end
                .min(moment(cookie.expires.as_bytes()).unwrap_or(NO_END));
        }
        Ok(())
    })?;
    Ok(index)
}

fn databases(sections: &Sections) -> Result<Index, DocumentError> {
    let mut index = Index::new();
    for_each_item(sections.text(Field::IndexedDb), |raw| {
        let database = Object::read(raw.text)?;
        let origin = string_member(&database, "origin").unwrap_or_default();
        let Some(site) = site_of(&origin) else {
            return Ok(());
        };
        let mut settings = members_hash(&database, &["version"])?;
        for_each_item(database.get("objectStores"), |store| {
            let schema = ["name", "keyPath", "autoIncrement", "indexes"];
            settings = settings.wrapping_add(members_hash(&Object::read(store.text)?, &schema)?);
            Ok(())
        })?;
        let name = string_member(&database, "name").unwrap_or_default();
        let attributes = Attributes {
            site,
            settings,
            end: NO_END,
        };
        index.insert(chain(origin_hash(&origin), name.as_bytes()), attributes);
        Ok(())
    })?;
    Ok(index)
}

/// The hash of some members. A default counts like a missing member.
fn members_hash(object: &Object<'_>, names: &[&str]) -> Result<u64, DocumentError> {
    names.iter().try_fold(0, |before, name| {
        let value = match object.get(name) {
            None | Some(b"null" | b"false" | b"[]") => 0,
            Some(json) => value_hash(json)?,
        };
        Ok(chain(before, &value.to_le_bytes()))
    })
}

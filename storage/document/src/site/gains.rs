//! Finds the sites at which a login has got a credential. Each entry is read again, so this is too slow for every save.

use std::collections::BTreeSet;

use super::addresses::with_cookie_addresses;
use super::cookies::{CookieFields, CookieTallies};
use super::entries::{Entry, EntryKind, WALKS};
use super::tokens;
use super::values::Value;
use crate::error::DocumentError;
use crate::sections::Sections;
use crate::tokenizer::Reader;

/// The sites at which `new` has a credential with a value that `old` lacks. Stops once it has found all of `wanted`.
pub(crate) fn sites_with_new_credentials(
    old: &Sections,
    new: &Sections,
    wanted: &BTreeSet<String>,
) -> Result<BTreeSet<String>, DocumentError> {
    let old_addressed = with_cookie_addresses(old);
    let old = old_addressed.as_ref().map_or(old, |it| &it.sections);
    let new_addressed = with_cookie_addresses(new);
    let new = new_addressed.as_ref().map_or(new, |it| &it.sections);
    let mut sites = BTreeSet::new();
    for walk in WALKS {
        if wanted.is_subset(&sites) {
            break;
        }
        let mut known = BTreeSet::new();
        walk(old, &mut |entry| {
            known.insert((entry.id(), entry.content));
        })?;
        walk(new, &mut |entry| {
            let site = &entry.location.site;
            if !sites.contains(site)
                && !known.contains(&(entry.id(), entry.content))
                && may_hold_credential(entry).unwrap_or(true)
            {
                sites.insert(site.clone());
            }
        })?;
    }
    Ok(sites)
}

/// A database is compared as a whole, so any change of one counts.
fn may_hold_credential(entry: &Entry<'_>) -> Result<bool, DocumentError> {
    match entry.value {
        Some(Value::Member(cookie)) => {
            let fields = CookieFields::read(&mut Reader::for_checked_text(cookie, ""))?;
            let mut tallies = CookieTallies::default();
            tallies.add(&fields);
            let digests = tallies.finish().into_digests();
            Ok(digests.iter().any(|digest| digest.credentials.is_some()))
        }
        Some(Value::Text(text)) => {
            let mut json = Vec::new();
            text.write_canonical(&mut json);
            Ok(tokens::in_value(entry.name, &json)?.end.is_some())
        }
        None => Ok(entry.kind == EntryKind::Database),
    }
}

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

/// The sites at which `new` has a credential that `old` lacks.
pub(crate) fn sites_with_new_credentials(
    old: &Sections,
    new: &Sections,
) -> Result<BTreeSet<String>, DocumentError> {
    let mut known = BTreeSet::new();
    for_each_credential(old, |entry| {
        known.insert((entry.id(), entry.content));
    })?;
    let mut sites = BTreeSet::new();
    for_each_credential(new, |entry| {
        if !known.contains(&(entry.id(), entry.content)) {
            sites.insert(entry.location.site.clone());
        }
    })?;
    Ok(sites)
}

fn for_each_credential(
    sections: &Sections,
    mut visit: impl FnMut(&Entry<'_>),
) -> Result<(), DocumentError> {
    let addressed = with_cookie_addresses(sections);
    let sections = addressed
        .as_ref()
        .map_or(sections, |document| &document.sections);
    for walk in WALKS {
        walk(sections, &mut |entry| {
            if may_hold_credential(entry).unwrap_or(true) {
                visit(entry);
            }
        })?;
    }
    Ok(())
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

//! The digests of a login by host. Each entry is read again and on its own, so this is too slow for every save.

use std::collections::BTreeMap;

use super::addresses::with_cookie_addresses;
use super::host::host_of;
use super::json::{for_each_item, string_member, unless_wrong_type};
use super::{SiteDigest, Tallies, is_encrypted, read_field};
use crate::error::DocumentError;
use crate::field::Field;
use crate::object::Object;
use crate::save::LOGIN;
use crate::sections::Sections;

/// Most hosts of one login that are compared. No browser has more.
const MAX_HOSTS: usize = 10_000;

/// Digests by site and host. The host of a cookie for a whole domain begins with a dot.
pub(crate) type HostDigests = BTreeMap<(String, String), SiteDigest>;

/// What a login has at each host, without passkeys. A login that [`is_encrypted`] has nothing.
pub(crate) fn digests_by_host(sections: &Sections) -> Result<HostDigests, DocumentError> {
    let mut digests = HostDigests::new();
    if is_encrypted(sections) {
        return Ok(digests);
    }
    let addressed = with_cookie_addresses(sections);
    let sections = addressed
        .as_ref()
        .map_or(sections, |document| &document.sections);
    let notes = Object::read(sections.text(Field::Playwright).unwrap_or_default())?;
    let mut hosts: BTreeMap<String, Tallies> = BTreeMap::new();
    for field in LOGIN {
        let (list, start, end) = if field == Field::Playwright {
            (notes.get("origins"), r#"{"origins":["#, "]}")
        } else {
            (sections.text(field), "[", "]")
        };
        for_each_item(list, |item| {
            if let Some(host) = host_of_item(&Object::read(item.text)?)
                && hosts.len() < MAX_HOSTS
            {
                let alone = [start.as_bytes(), item.text, end.as_bytes()].concat();
                let tallies = unless_wrong_type(read_field(field, &alone))?;
                hosts.entry(host).or_default().append(tallies);
            }
            Ok(())
        })?;
    }
    for (host, tallies) in hosts {
        for digest in tallies.into_digests() {
            digests.insert((digest.site.clone(), host.clone()), digest);
        }
    }
    Ok(digests)
}

fn host_of_item(item: &Object<'_>) -> Option<String> {
    let members = ["domain", "origin", "url"];
    let address = members.iter().find_map(|name| string_member(item, name))?;
    let dot = if address.starts_with('.') { "." } else { "" };
    Some(format!("{dot}{}", host_of(&address)?))
}

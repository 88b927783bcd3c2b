//! The storage in a session context of Steel: `localStorage`, `sessionStorage` and `indexedDB`, each by origin.
//!
//! Steel names what it reads from the profile by origin, and what it reads from an open page by host. The two are
//! merged, and the page's values win, because they are newer. Its IndexedDB has no versions, key paths or indexes. A
//! page that finds such a database fails, so it is not kept.

use std::collections::BTreeMap;

use super::super::error::DocumentError;
use super::super::members::{members, members_text};
use super::super::object::Object;
use super::super::playwright::Members;
use super::super::size_limit::check_import_size;
use super::super::text::{Text, push_json};
use super::address::Address;
use super::cookie::{is_named, push_item};
use super::warnings::Warnings;

/// The kinds of storage that are kept.
pub(super) const AREAS: [&str; 2] = ["localStorage", "sessionStorage"];

/// The JSON objects with the entries of an origin, for each of [`AREAS`].
type Areas<'a> = [Vec<&'a [u8]>; 2];

/// A kind of storage, unless it is null. Steel's package for Python has names such as `local_storage`.
pub(super) fn storage<'a>(context: &Members<'a>, name: &str) -> Option<&'a [u8]> {
    context
        .iter()
        .find(|(key, value)| is_named(*key, name) && *value != b"null")
        .map(|(_, value)| *value)
}

/// The `origins` of a document.
pub(super) fn origins(
    context: &Members<'_>,
    warnings: &mut Warnings,
) -> Result<Vec<u8>, DocumentError> {
    for (site, databases) in members(storage(context, "indexedDB").unwrap_or_default())? {
        if databases != b"[]" {
            warnings.add(
                "Steel's IndexedDB lacks versions and key paths, so it is not kept for",
                &site.lossy(),
            );
        }
    }
    let is_known = |key: Text<'_>| {
        key.is("cookies")
            || is_named(key, "indexedDB")
            || AREAS.iter().any(|name| is_named(key, name))
    };
    for (key, _) in context.iter().filter(|(key, _)| !is_known(*key)) {
        warnings.add("not kept, and no field of a context of Steel", &key.lossy());
    }
    let mut list = vec![b'['];
    for (origin, areas) in by_origin(context, warnings)? {
        let mut object = b"{\"origin\":".to_vec();
        push_json(&mut object, &origin);
        for (name, objects) in AREAS.into_iter().zip(areas) {
            object.extend(format!(",\"{name}\":").bytes());
            object.extend(entries(&objects)?);
        }
        object.push(b'}');
        push_item(&object, &mut list);
        check_import_size(list.len())?;
    }
    list.push(b']');
    Ok(list)
}

fn by_origin<'a>(
    context: &Members<'a>,
    warnings: &mut Warnings,
) -> Result<BTreeMap<String, Areas<'a>>, DocumentError> {
    let mut sites: Vec<(usize, (Text<'a>, &'a [u8]))> = Vec::new();
    for (area, name) in AREAS.into_iter().enumerate() {
        let of_area = members(storage(context, name).unwrap_or_default())?;
        sites.extend(of_area.into_iter().map(|site| (area, site)));
    }
    // Origins come first.
    sites.sort_by_cached_key(|(_, (site, _))| !site.lossy().contains("://"));
    let mut origins: BTreeMap<String, Areas<'a>> = BTreeMap::new();
    // The origin of each host; `None` if it has several.
    let mut of_host: BTreeMap<String, Option<String>> = BTreeMap::new();
    for (area, (site, object)) in sites {
        let site = site.lossy();
        let is_origin = site.contains("://");
        let known = of_host.get(&*site).cloned().flatten();
        let is_guess = !is_origin && known.is_none();
        let origin = if is_origin {
            site.trim_end_matches('/').to_owned()
        } else {
            known.unwrap_or_else(|| format!("https://{site}"))
        };
        // Chromium appends the partition of a frame's storage after `^`.
        let Some(url) = Address::parse(&origin).filter(|_| !origin.contains('^')) else {
            warnings.add("storage that is not of a web origin is not kept", &site);
            continue;
        };
        if is_guess {
            warnings.add(
                "Steel names only the host of some storage, so it is saved for https:// and",
                &site,
            );
        } else if is_origin {
            let only = of_host
                .entry(url.host)
                .or_insert_with(|| Some(origin.clone()));
            only.take_if(|only| *only != origin);
        }
        if let Some(objects) = origins.entry(origin).or_default().get_mut(area) {
            objects.push(object);
        }
    }
    Ok(origins)
}

/// The members of these objects as the protocol's list of entries. The last value of a key counts.
fn entries(objects: &[&[u8]]) -> Result<Vec<u8>, DocumentError> {
    let parts: Vec<&[u8]> = objects.iter().copied().filter_map(members_text).collect();
    let joined = parts.join(&b',');
    let all = [b"{", joined.as_slice(), b"}"].concat();
    let mut list = vec![b'['];
    for (key, value) in Object::read(&all)?.iter() {
        let mut entry = b"{\"key\":".to_vec();
        key.write_canonical(&mut entry);
        entry.extend_from_slice(b",\"value\":");
        if value.starts_with(b"\"") {
            entry.extend_from_slice(value);
        } else {
            push_json(&mut entry, &String::from_utf8_lossy(value));
        }
        entry.push(b'}');
        push_item(&entry, &mut list);
        check_import_size(list.len())?;
    }
    list.push(b']');
    Ok(list)
}

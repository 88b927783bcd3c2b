//! Tells the JSON objects of other tools from a PSP document.
//!
//! They replace the whole login, whereas a document is merged. So an object is a document in case of doubt.

use super::super::error::DocumentError;
use super::super::field::Field;
use super::super::members::members;
use super::super::object::Object;
use super::super::playwright::{Members, field};
use super::super::text::Text;
use super::super::tokenizer::Reader;
use super::address::{Address, canonical_host};
use super::cookie::is_named;
use super::import::for_each;
use super::{steel, stores};

/// What a JSON object is.
pub(super) enum ObjectKind<'a> {
    /// The answer of a write, with its `session`.
    Answer(&'a [u8]),
    /// A storage state.
    State,
    /// The form of another tool.
    Tool(Tool<'a>),
    /// A PSP document with an origin that has `indexedDB` or `opfs`.
    Mixed,
    /// One cookie, without a list around it.
    Cookie,
    /// Any other object.
    Document,
}

/// An object of a tool that has its own form.
#[derive(Clone, Copy)]
pub(super) enum Tool<'a> {
    /// A jar of tough-cookie, a session of Crawlee, or the `cookies` of a store.
    Jar,
    /// A pool of Crawlee, with its `sessions`.
    Pool(&'a [u8]),
    /// The file of `tough-cookie-file-store`.
    Index,
    /// A session context of Steel.
    Steel,
    /// A HAR, with its `entries`.
    Har(&'a [u8]),
}

/// The tool that has written the object with these members.
pub(super) fn tool_of<'a>(object: &Members<'a>) -> Result<Option<Tool<'a>>, DocumentError> {
    if object
        .iter()
        .any(|(key, value)| is_only_of_document(*key, value.starts_with(b"{") || *value == b"null"))
    {
        return Ok(None);
    }
    let has = |name: &str| object.iter().any(|(key, _)| is_named(*key, name));
    let log = members(value(object, "log").unwrap_or_default())?;
    Ok(if let Some(entries @ [b'[', ..]) = value(&log, "entries") {
        Some(Tool::Har(entries))
    } else if let Some(sessions @ [b'[', ..]) = value(object, "sessions")
        && (has("usableSessionsCount") || has("maxPoolSize"))
    {
        Some(Tool::Pool(sessions))
    } else if is_of_steel(object)? {
        Some(Tool::Steel)
    } else if let Some(cookies @ [b'[', ..]) = value(object, "cookies") {
        (has("storeType") || has("usageCount") || begins_with_row(cookies)?).then_some(Tool::Jar)
    } else if has("cookieJar") {
        Some(Tool::Jar)
    } else {
        is_index(object)?.then_some(Tool::Index)
    })
}

/// Whether an object has storage, all of it by site, and cookies or a site's name. An empty object alone proves nothing.
fn is_of_steel(object: &Members<'_>) -> Result<bool, DocumentError> {
    let has_cookies = matches!(value(object, "cookies"), Some([b'[', ..]));
    let has = |name: &&str| object.iter().any(|(key, _)| is_named(*key, name));
    // Steel's package for Python writes null for storage that a context lacks.
    let mut is_context = has_cookies && steel::AREAS.iter().all(has);
    for (name, opening) in [
        ("localStorage", b"{"),
        ("sessionStorage", b"{"),
        ("indexedDB", b"["),
    ] {
        if let Some(sites) = steel::storage(object, name) {
            let is_of_site = |(_, data): (Text<'_>, &[u8])| data.starts_with(opening);
            let by_site = Object::read(sites)?;
            if !sites.starts_with(b"{") || !by_site.iter().all(is_of_site) {
                return Ok(false);
            }
            is_context |= has_cookies || by_site.iter().any(|(site, _)| is_site(&site.lossy()));
        }
    }
    Ok(is_context)
}

/// Whether a text is an origin, a host with a dot, or `localhost`.
fn is_site(text: &str) -> bool {
    let is_host = text == "localhost" || (text.contains('.') && canonical_host(text).is_some());
    is_host || Address::parse(text).is_some()
}

/// Whether the first cookie of a list has a store's fields in place of the protocol's name or domain.
fn begins_with_row(cookies: &[u8]) -> Result<bool, DocumentError> {
    let mut reader = Reader::for_checked_text(cookies, "cookies");
    reader.enter_array()?;
    if !reader.next_item()? {
        return Ok(false);
    }
    let first = members(reader.capture()?.text)?;
    let is_usual = value(&first, "name").is_some() && value(&first, "domain").is_some();
    Ok(!is_usual && stores::is_of_store(&first))
}

/// Whether the first value below a domain, a path and a name is a cookie of tough-cookie.
fn is_index(domains: &Members<'_>) -> Result<bool, DocumentError> {
    // The store keeps a domain and a path whose cookies it has removed.
    for (_, paths) in domains {
        for (_, names) in Object::read(paths)?.iter() {
            if let Some((_, cookie)) = Object::read(names)?.iter().next() {
                let cookie = members(cookie)?;
                return Ok(value(&cookie, "key").is_some() && value(&cookie, "creation").is_some());
            }
        }
    }
    Ok(false)
}

/// Whether a top-level key is in no form but a document and a storage state. Steel's `indexedDB` is no list.
pub(super) fn is_only_of_document(key: Text<'_>, is_object_or_null: bool) -> bool {
    let is_shared = key.is("cookies") || (key.is("indexedDB") && is_object_or_null);
    is_of_document(key) && !is_shared
}

/// Whether a top-level key names content of a document.
pub(super) fn is_of_document(key: Text<'_>) -> bool {
    Field::of_key(key).is_some() || key.is("timestamps")
}

/// The fields of a document that a storage state of the client packages has, too.
const OF_WHOLE_STATE: [&str; 3] = ["cookies", "origins", "browserContext"];

/// The kind of the object with these members.
pub(super) fn kind_of<'a>(object: &Members<'a>) -> Result<ObjectKind<'a>, DocumentError> {
    if let Some(session @ [b'{', ..]) = value(object, "session")
        && value(object, "id").is_some()
        && value(object, "status").is_some()
        && !object.iter().any(|(key, _)| is_of_document(*key))
    {
        return Ok(ObjectKind::Answer(session));
    }
    if let Some(tool) = tool_of(object)? {
        return Ok(ObjectKind::Tool(tool));
    }
    let has_text = |name| matches!(value(object, name), Some([b'"', ..]));
    if ["name", "value"].into_iter().all(has_text)
        && ["domain", "url", "host"].into_iter().any(has_text)
        && (object.iter()).all(|(key, _)| key.is("name") || !is_of_document(*key))
    {
        return Ok(ObjectKind::Cookie);
    }
    let Some(origins @ [b'[', ..]) = value(object, "origins") else {
        return Ok(ObjectKind::Document);
    };
    let mut is_psp = !matches!(value(object, "cookies"), Some([b'[', ..]))
        || has_any(object, &["id", "version", "checksum"])
        || object.iter().any(|(key, _)| {
            is_of_document(*key) && !OF_WHOLE_STATE.iter().any(|name| key.is(name))
        });
    let mut has_state_storage = false;
    for_each(origins, "origins", |_, origin| {
        let origin = members(origin)?;
        has_state_storage |= value(&origin, "indexedDB")
            .or_else(|| value(&origin, "opfs"))
            .is_some();
        is_psp = is_psp || has_psp_storage(&origin)?;
        Ok(())
    })?;
    let has_passkeys = matches!(value(object, "credentials"), Some([b'[', ..]));
    Ok(match (has_state_storage, is_psp) {
        (false, false) if has_passkeys => ObjectKind::State,
        (true, false) => ObjectKind::State,
        (true, true) => ObjectKind::Mixed,
        (false, _) => ObjectKind::Document,
    })
}

/// Whether an origin has entries in a form that a storage state does not have.
fn has_psp_storage(origin: &Members<'_>) -> Result<bool, DocumentError> {
    let mut is_psp = false;
    for area in ["localStorage", "sessionStorage"] {
        match value(origin, area) {
            Some([b'{', ..]) => is_psp = true,
            Some(entries @ [b'[', ..]) => for_each(entries, area, |_, entry| {
                is_psp |= has_any(&members(entry)?, &["key", "size", "truncated"]);
                Ok(())
            })?,
            Some(_) | None => {}
        }
    }
    Ok(is_psp)
}

fn has_any(object: &Members<'_>, names: &[&str]) -> bool {
    object
        .iter()
        .any(|(key, _)| names.iter().any(|name| key.is(name)))
}

/// A member that is not null.
fn value<'a>(object: &Members<'a>, name: &str) -> Option<&'a [u8]> {
    field(object, name).filter(|value| *value != b"null")
}

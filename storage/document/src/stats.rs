//! Statistics about a document, with the fields of the protocol's reference server and of its lite version.

use std::borrow::Cow;
use std::collections::BTreeMap;

use primitives::time::UnixMillis;

use super::clean::expiry_seconds;
use super::error::DocumentError;
use super::field::Field;
use super::members::separate;
use super::object::Object;
use super::sections::Sections;
use super::serve::{DEFAULT_SOURCE, Served};
use super::summary::push_number;
use super::text::push_json;
use super::token::Kind;
use super::tokenizer::Reader;
use primitives::date::format_date;

#[derive(Default)]
struct CookieStats {
    total: u64,
    http_only: u64,
    secure: u64,
    /// Cookies that are valid until the browser closes. All others are persistent.
    session: u64,
    persistent: u64,
    /// The number of different domains as sent.
    raw_domains: u64,
    /// The number of different domains without leading dots.
    domain_count: u64,
    /// These domains in order, as a JSON list without its closing bracket.
    domains: Vec<u8>,
}

#[derive(Default)]
struct StorageStats {
    origins: u64,
    entries: u64,
    /// UTF-16 units of keys and values.
    size: u64,
}

/// The statistics as JSON.
///
/// # Errors
/// [`DocumentError::Stored`] when the stored document cannot be read.
pub fn stats(served: &Served<'_>, now: UnixMillis) -> Result<Vec<u8>, DocumentError> {
    let sections = served.sections;
    let cookies = cookie_stats(sections.text(Field::Cookies).unwrap_or(b"[]"))?;
    let storage = storage_stats(sections.text(Field::Origins).unwrap_or(b"[]"))?;
    let mut out = Vec::with_capacity(1024);
    out.extend_from_slice(b"{\"id\":");
    push_json(&mut out, &served.id.to_string());
    out.extend_from_slice(b",\"name\":");
    out.extend_from_slice(
        sections
            .text(Field::Name)
            .unwrap_or(b"\"Untitled Session\""),
    );
    out.extend_from_slice(format!(",\"cookies\":{{\"total\":{}", cookies.total).as_bytes());
    push_number(&mut out, "httpOnly", cookies.http_only);
    push_number(&mut out, "secure", cookies.secure);
    push_number(&mut out, "sessionCookies", cookies.session);
    push_number(&mut out, "persistentCookies", cookies.persistent);
    push_number(&mut out, "domains", cookies.raw_domains);
    out.extend_from_slice(
        format!("}},\"localStorage\":{{\"origins\":{}", storage.origins).as_bytes(),
    );
    push_number(&mut out, "totalEntries", storage.entries);
    push_number(&mut out, "totalSize", storage.size);
    out.extend_from_slice(b"},\"domains\":");
    out.extend_from_slice(&cookies.domains);
    out.push(b']');
    let expired = served.expires.is_some_and(|expires| expires <= now);
    push_flag(&mut out, "expired", expired);
    push_flag(&mut out, "checksumValid", checksum_is_valid(sections)?);
    push_number(&mut out, "cookieCount", cookies.total);
    push_number(&mut out, "originCount", storage.origins);
    push_number(&mut out, "domainCount", cookies.domain_count);
    push_number(&mut out, "localStorageCount", storage.entries);
    push_number(&mut out, "size", sections.len() as u64);
    out.extend_from_slice(b",\"source\":");
    out.extend_from_slice(
        sections
            .text(Field::Source)
            .unwrap_or(DEFAULT_SOURCE.as_bytes()),
    );
    let times = [
        ("created", Some(served.created)),
        ("updated", Some(served.updated)),
        ("expires", served.expires),
    ];
    for (name, time) in times {
        if let Some(time) = time {
            out.extend_from_slice(format!(",\"{name}\":").as_bytes());
            push_json(&mut out, &format_date(time));
        }
    }
    out.push(b'}');
    Ok(out)
}

fn cookie_stats(cookies: &[u8]) -> Result<CookieStats, DocumentError> {
    let mut stats = CookieStats {
        domains: vec![b'['],
        ..CookieStats::default()
    };
    // For each domain, whether it was sent without and with a leading dot.
    let mut seen: BTreeMap<Cow<'_, str>, (bool, bool)> = BTreeMap::new();
    let mut reader = Reader::for_checked_text(cookies, Field::Cookies.name());
    if reader.kind()? != Kind::Array {
        return Ok(stats);
    }
    reader.enter_array()?;
    while reader.next_item()? {
        let cookie = reader.capture()?.text;
        count(&mut stats.total, true);
        let persistent = expiry_seconds(cookie)?.is_some();
        count(&mut stats.persistent, persistent);
        count(&mut stats.session, !persistent);
        for (key, value) in Object::read(cookie)?.iter() {
            if key.is("httpOnly") {
                count(&mut stats.http_only, value == b"true");
            } else if key.is("secure") {
                count(&mut stats.secure, value == b"true");
            } else if key.is("domain") && value.starts_with(b"\"") {
                let domain = Reader::for_checked_text(value, "").text()?.lossy();
                let has_dot = domain.starts_with('.');
                let bare = match domain {
                    Cow::Borrowed(text) => Cow::Borrowed(text.strip_prefix('.').unwrap_or(text)),
                    Cow::Owned(text) => text.strip_prefix('.').unwrap_or(&text).to_owned().into(),
                };
                if !seen.contains_key(&bare) {
                    separate(&mut stats.domains);
                    push_json(&mut stats.domains, &bare);
                }
                let (plain, dotted) = seen.entry(bare).or_default();
                let was_seen = std::mem::replace(if has_dot { dotted } else { plain }, true);
                count(&mut stats.raw_domains, !was_seen);
            }
        }
    }
    stats.domain_count = seen.len() as u64;
    Ok(stats)
}

fn storage_stats(origins: &[u8]) -> Result<StorageStats, DocumentError> {
    let mut stats = StorageStats::default();
    let mut reader = Reader::for_checked_text(origins, Field::Origins.name());
    if reader.kind()? != Kind::Array {
        return Ok(stats);
    }
    reader.enter_array()?;
    while reader.next_item()? {
        count(&mut stats.origins, true);
        let storage = Object::read(reader.capture()?.text)?.get("localStorage");
        count_storage(&mut stats, storage.unwrap_or(b"null"))?;
    }
    Ok(stats)
}

fn count_storage(stats: &mut StorageStats, storage: &[u8]) -> Result<(), DocumentError> {
    let mut reader = Reader::for_checked_text(storage, "");
    match reader.kind()? {
        Kind::Object => {
            for (key, value) in Object::read(storage)?.iter() {
                count(&mut stats.entries, true);
                stats.size = stats
                    .size
                    .saturating_add(key.units())
                    .saturating_add(units(value)?);
            }
        }
        Kind::Array => {
            reader.enter_array()?;
            while reader.next_item()? {
                count(&mut stats.entries, true);
                let entry = Object::read(reader.capture()?.text)?;
                for text in [
                    entry.get("key").or_else(|| entry.get("name")),
                    entry.get("value"),
                ]
                .into_iter()
                .flatten()
                {
                    stats.size = stats.size.saturating_add(units(text)?);
                }
            }
        }
        Kind::Text | Kind::Number | Kind::Boolean | Kind::Null => {}
    }
    Ok(())
}

/// The length of a string in JavaScript; 0 for other types.
fn units(text: &[u8]) -> Result<u64, DocumentError> {
    if text.starts_with(b"\"") {
        Ok(Reader::for_checked_text(text, "").text()?.units())
    } else {
        Ok(0)
    }
}

fn checksum_is_valid(sections: &Sections) -> Result<bool, DocumentError> {
    let mut computed = sections.clone();
    computed.recompute()?;
    Ok(computed.checksum == sections.checksum)
}

/// Adds 1 to a counter if `that` is true.
fn count(counter: &mut u64, that: bool) {
    *counter = counter.saturating_add(u64::from(that));
}

fn push_flag(out: &mut Vec<u8>, name: &str, flag: bool) {
    out.extend_from_slice(format!(",\"{name}\":{flag}").as_bytes());
}

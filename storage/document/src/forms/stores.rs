//! What only one cookie store writes: the rows of Chrome's and Firefox's databases, the cookies of tough-cookie and of
//! Python's `http.cookiejar`, and the hosts in the files of curl, wget and Python.
//!
//! Other names for the usual fields are in [`Cookie::read`]. This file has the values that need a conversion.

use std::borrow::Cow;
use std::net::{IpAddr, Ipv6Addr};

use primitives::date::parse_date;

use super::super::members::members;
use super::super::playwright::{Members, field};
use super::address::{ip_address, is_within};
use super::cookie::{BadField, Content, Cookie, Partition, is_named, same_site, scalar};
use super::expiry::{self, NO_END};
use super::warnings::Warnings;

/// Fields that show that a cookie comes from one of the stores.
const MARKERS: [&str; 6] = [
    "host_key",
    "expires_utc",
    "isHttpOnly",
    "originAttributes",
    "domain_specified",
    "rest",
];

/// The stores' fields that are converted here, or have a meaning only inside the store.
const INTERNAL_FIELDS: [&str; 36] = [
    // Chrome.
    "creation_utc",
    "last_access_utc",
    "last_update_utc",
    "encrypted_value",
    "has_expires",
    "is_persistent",
    "is_same_party",
    "source_scheme",
    "source_port",
    "source_type",
    // Firefox.
    "originAttributes",
    "baseDomain",
    "creationTime",
    "updateTime",
    "inBrowserElement",
    "rawSameSite",
    "schemeMap",
    "isPartitionedAttributeSet",
    // tough-cookie.
    "maxAge",
    "creation",
    "creationIndex",
    "lastAccessed",
    "pathIsDefault",
    "extensions",
    // Python.
    "rest",
    "version",
    "port",
    "port_specified",
    "domain_specified",
    "domain_initial_dot",
    "path_specified",
    "discard",
    "comment",
    "comment_url",
    "rfc2109",
    "nonstandard_attrs",
];

/// Whether a cookie has the fields of one of the stores.
pub(super) fn is_of_store(sent: &Members<'_>) -> bool {
    let is_marker = |name: &&str| sent.iter().any(|(key, _)| is_named(*key, name));
    is_of_tough_cookie(sent) || MARKERS.iter().any(is_marker)
}

/// Whether a cookie has its name in `key`.
pub(super) fn is_of_tough_cookie(sent: &Members<'_>) -> bool {
    field(sent, "key").is_some() && text(sent, "name").is_none()
}

/// Reads a cookie of any tool or store.
pub(super) fn read<'a>(
    sent: &Members<'a>,
    warnings: &mut Warnings,
) -> Result<Cookie<'a>, BadField> {
    let mut cookie = Cookie::read(sent)?;
    if !is_of_store(sent) {
        correct_same_site(&mut cookie, sent, warnings);
        return Ok(cookie);
    }
    if is_of_tough_cookie(sent) {
        // It leaves out an empty value.
        cookie
            .value
            .get_or_insert_with(|| Content::plain("".into()));
        if let Some(end) = end_by_age(sent) {
            cookie.expires = end;
        }
    }
    if let Some(partition) = firefox_partition(sent, cookie.host()) {
        cookie.partition = Some(partition);
    }
    // Python keeps the attributes that it does not know in `_rest`, with null for a flag.
    if let Some((_, attributes)) = sent.iter().find(|(key, _)| is_named(*key, "rest")) {
        for (key, value) in members(attributes).unwrap_or_default() {
            if is_named(key, "httpOnly") {
                cookie.http_only |= value != b"false";
            } else if is_named(key, "sameSite") {
                cookie.same_site = scalar(value).and_then(|word| same_site(&word));
            }
        }
    }
    cookie
        .rest
        .retain(|(key, _)| !INTERNAL_FIELDS.iter().any(|name| is_named(*key, name)));
    for (_, value) in cookie.rest.iter_mut().filter(|(key, _)| key.is("priority")) {
        match *value {
            b"0" => *value = b"\"Low\"",
            b"1" => *value = b"\"Medium\"",
            b"2" => *value = b"\"High\"",
            _ => {}
        }
    }
    correct_host(&mut cookie);
    Ok(cookie)
}

/// Playwright for .NET numbers `SameSite` in the reverse order of the browsers' databases. Its cookies have exactly
/// Playwright's fields, and flags that are no numbers.
fn correct_same_site(cookie: &mut Cookie<'_>, sent: &Members<'_>, warnings: &mut Warnings) {
    let reversed = match (text(sent, "sameSite").as_deref(), cookie.same_site) {
        (Some("0"), Some(_)) => "Strict",
        (Some("2"), Some(_)) => "None",
        _ => return,
    };
    let has = |name| text(sent, name).is_some();
    let is_flag = |name| matches!(text(sent, name).as_deref(), Some("true" | "false"));
    if cookie.rest.is_empty()
        && ["domain", "path", "expires"].into_iter().all(has)
        && is_flag("httpOnly")
        && is_flag("secure")
    {
        cookie.same_site = Some(reversed);
    } else {
        warnings.add(
            "tools number `sameSite` differently; 0 is read as None and 2 as Strict, so write the word if that is wrong for",
            cookie.name(),
        );
    }
}

/// The cookie store that an extension names: a container of Firefox, or a private window.
pub(super) fn store_id(sent: &Members<'_>) -> Option<String> {
    text(sent, "storeId").map(Cow::into_owned)
}

/// The text of a member that is not null, in any spelling of its name.
fn text<'a>(sent: &Members<'a>, name: &str) -> Option<Cow<'a, str>> {
    let mut there = sent.iter().filter(|(_, value)| *value != b"null");
    let (_, value) = there.find(|(key, _)| is_named(*key, name))?;
    scalar(value)
}

/// The expiry from tough-cookie's `maxAge`, which takes precedence over `expires`.
fn end_by_age(sent: &Members<'_>) -> Option<String> {
    let age: i64 = match &*text(sent, "maxAge")? {
        "Infinity" => return Some(NO_END.to_owned()),
        "-Infinity" => 0,
        seconds => seconds.parse().ok()?,
    };
    let time = |name| text(sent, name).and_then(|date| parse_date(&date));
    let end = expiry::after(time("creation")?, age);
    // A renewed cookie keeps its `creation`. The jar then counts from the last access.
    let renewed = time("lastAccessed").filter(|accessed| *accessed >= end);
    Some(expiry::of_time(
        renewed.map_or(end, |accessed| expiry::after(accessed, age)),
    ))
}

/// A part of Firefox's `originAttributes`, as in `^userContextId=2&partitionKey=%28https%2Cexample.com%29`.
fn origin_attribute(sent: &Members<'_>, name: &str) -> Option<String> {
    let attributes = text(sent, "originAttributes")?;
    let mut parts = attributes.split(['^', '&']);
    let value = parts.find_map(|part| part.strip_prefix(name)?.strip_prefix('='));
    value.map(str::to_owned)
}

/// The number of a cookie's container in Firefox; empty for the usual one.
pub(super) fn container(sent: &Members<'_>) -> String {
    origin_attribute(sent, "userContextId").unwrap_or_default()
}

/// Firefox writes `(scheme,site)`, then perhaps a port, and `f` below a frame of another site.
fn firefox_partition(sent: &Members<'_>, host: &str) -> Option<Partition> {
    let key = origin_attribute(sent, "partitionKey")?;
    let key = key.replace("%28", "").replace("%29", "");
    let mut parts = key.split("%2C");
    let (scheme, site) = (parts.next()?, parts.next()?);
    Some(Partition {
        site: format!("{scheme}://{site}"),
        has_cross_site_ancestor: !is_within(host, site) || parts.any(|part| part == "f"),
    })
}

/// Whether a row of Chrome may have a value that the operating system's key protects. A query can leave that column
/// out.
pub(super) fn has_encrypted_value(sent: &Members<'_>) -> bool {
    let column = |name| sent.iter().find(|(key, _)| is_named(*key, name));
    match column("encrypted_value") {
        Some((_, value)) => !matches!(*value, b"null" | b"\"\""),
        None => column("host_key").is_some(),
    }
}

/// Gives a cookie the host that a browser has for it.
///
/// Python appends `.local` to a host without a dot. curl, Firefox and tough-cookie write IPv6 addresses without
/// brackets. An address has no subdomains.
pub(super) fn correct_host(cookie: &mut Cookie<'_>) {
    let host = cookie.host();
    let host = match host.strip_suffix(".local") {
        Some(bare) if bare == "localhost" || bare.starts_with('[') => bare,
        Some(_) | None => host,
    };
    cookie.domain = match ip_address(host) {
        Some(IpAddr::V6(_)) if !host.starts_with('[') => format!("[{host}]"),
        Some(_) => host.to_owned(),
        None if host.len() < cookie.host().len() => host.to_owned(),
        None => return,
    };
}

/// The domain without the port that wget appends, also to an IPv6 address without brackets.
pub(super) fn without_port(domain: &str) -> &str {
    let is_address = |text: &str| text.parse::<Ipv6Addr>().is_ok();
    match domain.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => {
            let is_port = !host.contains(':') || host == "::1" || !is_address(domain);
            if is_port { host } else { domain }
        }
        Some(_) | None => domain,
    }
}

/// Warns of a host in one of Python's files that can be `NAME` or `NAME.local`.
pub(super) fn review_python_host(cookie: &Cookie<'_>, warnings: &mut Warnings) {
    let bare = cookie.domain.strip_suffix(".local");
    if bare.is_some_and(|bare| bare != "localhost" && !bare.contains(['.', '['])) {
        warnings.add(
            "Python appends .local to a host without a dot; if it did so here, remove it in the file",
            &cookie.domain,
        );
    }
}

//! The site of an address: its registrable domain by the Public Suffix List with the private section, or else its host.

use std::borrow::Cow;
use std::net::IpAddr;

use url::{Position, Url};

use super::tally::{Seed, hash};
use crate::forms::{MAX_HOST, canonical_host};

/// Most bytes of an origin that is normalized. The parser of URLs can need many times as much memory.
const MAX_ORIGIN_BYTES: usize = 2048;

/// The site of a host, a cookie's domain, an origin or a URL, in lower case and with `xn--` labels. `None` if the address
/// has no host that a browser accepts.
///
/// Scheme and port do not count. An IP address, a name without a dot and a public suffix are their own sites. Under an
/// unlisted top-level domain, such as `localhost` or `test`, a site has two labels.
#[must_use]
pub fn site_of(address: &str) -> Option<String> {
    host_of(address).map(|host| site_of_host(&host).to_owned())
}

/// An entry of a list of hosts, as a browser spells the host, but without brackets. `*.` may precede a name. Of a URL or
/// `HOST:PORT`, only the host counts. `None` if the text has no such host.
#[must_use]
pub fn host_rule(text: &str) -> Option<String> {
    let text = text.trim();
    // In a line of several URLs, all but the first would pass as its path.
    if text.contains([',', ' ', '\t', '\n']) {
        return None;
    }
    let address = text.split_once("://").map_or(text, |(_, rest)| rest);
    let (wildcard, address) = match address.strip_prefix("*.") {
        Some(parent) => ("*.", parent),
        None => ("", address),
    };
    let host = host_of(address)?;
    let host = host.trim_matches(['[', ']']);
    let is_address = wildcard.is_empty() && host.parse::<IpAddr>().is_ok();
    (is_address || is_plain_name(host)).then(|| format!("{wildcard}{host}"))
}

/// The host of a web page's URL, and that URL without user, path parameters, query and fragment, which may be secret.
#[must_use]
pub fn page_of(address: &str) -> Option<(String, String)> {
    let url = Url::parse(address.split(['?', '#']).next()?).ok()?;
    let host = url
        .host_str()
        .filter(|_| matches!(url.scheme(), "http" | "https"))?;
    let path = url.path().split(';').next()?;
    Some((host.to_owned(), url.origin().ascii_serialization() + path))
}

/// What a URL has after its path, as a browser spells it: the query with its `?`, and the fragment with its `#`.
#[must_use]
pub fn query_of(address: &str) -> String {
    Url::parse(address)
        .map(|url| url[Position::AfterPath..].to_owned())
        .unwrap_or_default()
}

/// The site of a result of [`host_of`].
pub(super) fn site_of_host(host: &str) -> &str {
    if host.starts_with('[') || host.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'.')) {
        return host;
    }
    psl::domain_str(host).unwrap_or(host)
}

/// The host of an address as a browser spells it, without a dot at either end.
pub(super) fn host_of(address: &str) -> Option<Cow<'_, str>> {
    let bare = address.strip_prefix('.').unwrap_or(address);
    if is_plain_name(bare) {
        return Some(Cow::Borrowed(bare));
    }
    // Most origins need no parser of URLs. Only that can check an `xn--` label.
    if let Some(host) = address.strip_prefix("https://")
        && is_plain_name(host)
        && !host.contains("xn--")
    {
        return Some(Cow::Borrowed(host));
    }
    let address = address.trim();
    let after_scheme = match address.split_once("://") {
        Some((scheme, rest)) if !scheme.contains(['/', '?', '#']) => rest,
        Some(_) | None => address,
    };
    let authority = after_scheme.split(['/', '\\', '?', '#']).next()?;
    let host = authority.rsplit('@').next()?.trim_start_matches('.');
    let host = canonical_host(host).or_else(|| {
        let (host, port) = host.rsplit_once(':')?;
        port.parse::<u16>()
            .ok()
            .and_then(|_port| canonical_host(host))
    })?;
    (!host.contains("..")).then(|| host.trim_end_matches('.').to_owned().into())
}

/// Whether a text is a host name that needs no normalization. A last label that begins with a digit may be a number.
fn is_plain_name(text: &str) -> bool {
    let mut label_start = None;
    for byte in text.as_bytes() {
        match byte {
            b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' => label_start = label_start.or(Some(byte)),
            b'.' if label_start.is_some() => label_start = None,
            _ => return false,
        }
    }
    text.len() <= MAX_HOST && label_start.is_some_and(u8::is_ascii_lowercase)
}

/// A hash that is equal for all spellings of an origin.
pub(super) fn origin_hash(origin: &str) -> u64 {
    hash(Seed::Origin, canonical_origin(origin).as_bytes())
}

/// An origin as a browser spells it.
pub(super) fn canonical_origin(origin: &str) -> Cow<'_, str> {
    if origin.len() <= MAX_ORIGIN_BYTES
        && !origin.strip_prefix("https://").is_some_and(is_plain_name)
        && let Ok(url) = Url::parse(origin)
        && url.is_special()
    {
        return Cow::Owned(url.origin().ascii_serialization());
    }
    Cow::Borrowed(origin)
}

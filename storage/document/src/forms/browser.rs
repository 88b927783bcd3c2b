//! What a browser demands of a cookie. The rules are those of RFC 6265bis, as Chromium's `Storage.setCookies` has them.

use super::address::{Address, canonical_host, canonical_path, is_partition_site};
use super::cookie::{Content, Cookie};
use super::warnings::Warnings;

/// Most bytes of a cookie's name and value together.
const MAX_CONTENT: usize = 4096;
/// Most bytes of a cookie's path, with its percent escapes.
const MAX_PATH: usize = 1024;
/// The prefixes of names for which browsers demand `secure`, in lower case.
const SECURE_PREFIXES: [&str; 3] = ["__secure-", "__host-", "__http-"];

/// The cookie as a browser accepts it; `None` if that would need another name, value or site.
pub(super) fn accepted<'a>(mut cookie: Cookie<'a>, warnings: &mut Warnings) -> Option<Cookie<'a>> {
    let name = cookie.name().trim_matches([' ', '\t']).to_owned();
    let mut warn = |text| warnings.add(text, &name);
    // People type the dot for subdomains also after a scheme.
    if let Some((scheme, rest)) = cookie.host().split_once("://.") {
        cookie.domain = format!(".{scheme}://{rest}");
    }
    let sent = cookie.host();
    let (host, change) = if let Some(host) = canonical_host(sent) {
        (
            host,
            "cookies are given out with their domain as browsers spell it, such as its xn-- form",
        )
    } else if let Some(url) = as_url(sent) {
        (
            url.host,
            "cookies whose domain is a URL or has a port are given out for its host",
        )
    } else {
        warn("cookies without a valid domain are stored, but not given out to browsers");
        return None;
    };
    if !host.eq_ignore_ascii_case(sent) {
        let dot = if cookie.domain.starts_with('.') {
            "."
        } else {
            ""
        };
        cookie.domain = format!("{dot}{host}");
        warn(change);
    }
    for content in [&mut cookie.name, &mut cookie.value].into_iter().flatten() {
        let trimmed = content.text.trim_matches([' ', '\t']).to_owned();
        if trimmed != content.text {
            *content = Content::plain(trimmed.into());
            warn("cookies with spaces around their name or value are given out without them");
        }
    }
    if !cookie.path.starts_with('/') {
        cookie.path.insert(0, '/');
        warn("cookies whose path has no leading slash are given out with one");
    }
    if let Some(reason) = refusal(&cookie) {
        warn(reason);
        return None;
    }
    let has_prefix = |prefixes: &[&str]| starts_with_any(&name, prefixes);
    let needs_secure = has_prefix(&SECURE_PREFIXES) || cookie.partition.is_some();
    if needs_secure && !std::mem::replace(&mut cookie.secure, true) {
        warn(
            "cookies with a prefix or a partition are given out with `secure`, as browsers demand",
        );
    }
    if has_prefix(&["__http-", "__host-http-"]) && !std::mem::replace(&mut cookie.http_only, true) {
        warn("cookies with the prefix __Http- are given out with `httpOnly`, as browsers demand");
    }
    if has_prefix(&["__host-"]) && (cookie.domain.starts_with('.') || cookie.path != "/") {
        cookie.set_host_only(true);
        "/".clone_into(&mut cookie.path);
        warn(
            "cookies with the prefix __Host- are given out for one host and the path /, as browsers demand",
        );
    }
    match cookie.same_site {
        // Adding `secure` instead would lose the cookie on a site without HTTPS.
        Some("None") if !cookie.secure => {
            cookie.same_site = Some("Lax");
            warn(
                "cookies with `sameSite` None but without `secure` are given out as Lax, or browsers would drop them",
            );
        }
        Some(_) => {}
        None => warn("cookies with an unknown `sameSite` are given out as Lax"),
    }
    Some(cookie)
}

/// A domain that is a URL, or would be one with a scheme.
fn as_url(domain: &str) -> Option<Address> {
    if domain.contains("://") {
        Address::parse(domain)
    } else {
        Address::parse(&format!("http://{domain}"))
    }
}

/// Whether a text has one of these prefixes, in any letter case.
pub(super) fn starts_with_any(text: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| {
        let start = text.get(..prefix.len());
        start.is_some_and(|start| start.eq_ignore_ascii_case(prefix))
    })
}

fn refusal(cookie: &Cookie<'_>) -> Option<&'static str> {
    let (name, value) = (cookie.name(), cookie.value());
    let is_malformed =
        |text: &str| text.contains(|char: char| char == ';' || char.is_ascii_control());
    // A server would read such a value as a name.
    let is_like_name = value.contains('=') || starts_with_any(value, &SECURE_PREFIXES);
    let is_nameless = name.is_empty() && (value.is_empty() || is_like_name);
    let partition = cookie.partition.as_ref();
    if cookie.name.is_none() || is_nameless {
        Some("cookies without a name are stored, but not given out to browsers")
    } else if name.contains('=') || [name, value, &cookie.path].into_iter().any(is_malformed) {
        Some(
            "cookies with a semicolon or a control character are stored, but not given out to browsers",
        )
    } else if name.len().saturating_add(value.len()) > MAX_CONTENT
        || canonical_path(&cookie.path).len() > MAX_PATH
    {
        Some(
            "cookies above 4096 bytes, or with a path above 1024, are stored, but not given out to browsers",
        )
    } else if partition.is_some_and(|it| !is_partition_site(&it.site)) {
        Some("cookies whose partition is no site are stored, but not given out to browsers")
    } else {
        None
    }
}

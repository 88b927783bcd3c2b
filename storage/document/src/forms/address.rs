//! The parts of a URL that decide which cookies a browser sends (RFC 6265, section 5.4), spelled as Chromium does.

use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use url::{Host, Url};

/// Most bytes of a host name (RFC 1035).
pub(crate) const MAX_HOST: usize = 255;
/// Most bytes of a URL before its query. The parser can need many times as much memory.
const MAX_URL: usize = 32 * 1024;

/// An `http`, `https`, `ws` or `wss` URL without port, query and fragment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub(super) is_secure: bool,
    /// As [`canonical_host`] spells it.
    pub(super) host: String,
    /// As [`canonical_path`] spells it.
    pub(super) path: String,
}

impl Address {
    /// Parses an absolute URL. `None` for another scheme, or a host that can have no cookies.
    #[must_use]
    pub fn parse(url: &str) -> Option<Self> {
        let url = parse_url(url)?;
        let is_secure = match url.scheme() {
            "https" | "wss" => true,
            "http" | "ws" => false,
            _ => return None,
        };
        let host = url.host_str().filter(|host| can_have_cookies(host))?;
        Some(Self {
            is_secure,
            host: host.to_owned(),
            // Chromium escapes two characters more than the library.
            path: url.path().replace('^', "%5E").replace('|', "%7C"),
        })
    }

    /// Whether a cookie with this domain is for the host. A leading dot includes subdomains.
    pub(super) fn has_domain(&self, domain: &str) -> bool {
        match domain.strip_prefix('.') {
            Some(parent) => is_of_site(&self.host, parent),
            None => self.host.eq_ignore_ascii_case(domain),
        }
    }

    /// Whether a cookie with this [`canonical_path`] is for the URL's path.
    pub(super) fn has_path(&self, path: &str) -> bool {
        let below = self.path.strip_prefix(path);
        below.is_some_and(|below| below.is_empty() || below.starts_with('/') || path.ends_with('/'))
    }

    /// Whether browsers send secure cookies here. They trust the local machine.
    pub(super) fn is_trusted(&self) -> bool {
        let host = self.host.trim_end_matches('.');
        self.is_secure
            || ip_address(host).is_some_and(|address| address.is_loopback())
            || is_within(host, "localhost")
    }
}

fn parse_url(url: &str) -> Option<Url> {
    let url = url.trim().split(['?', '#']).next()?;
    if url.len() > MAX_URL || !url.contains("://") {
        return None;
    }
    Url::parse(url).ok()
}

/// A host as a browser spells it: in lower case, with `xn--` labels, and an IP address in its usual form. `None` if a
/// browser refuses it, such as `999.1.1.1`.
pub(crate) fn canonical_host(host: &str) -> Option<String> {
    if host.len() > MAX_URL {
        return None;
    }
    // curl writes an IPv6 address without brackets.
    let host = match host.parse::<Ipv6Addr>() {
        Ok(address) => Host::Ipv6(address),
        Err(_no_address) => Host::parse(host).ok()?,
    };
    Some(host.to_string()).filter(|host| can_have_cookies(host))
}

/// The path of a cookie as a browser spells it: with percent escapes, and `.` and `..` resolved. It must begin with a
/// slash. One that is too long for a URL stays as it is.
pub(crate) fn canonical_path(path: &str) -> Cow<'_, str> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'/' | b'-' | b'_');
    if path.len() > MAX_URL || path.bytes().all(is_plain) {
        return Cow::Borrowed(path);
    }
    let escaped = path.replace('?', "%3F").replace('#', "%23");
    match Address::parse(&format!("http://localhost{escaped}")) {
        Some(url) => Cow::Owned(url.path),
        None => Cow::Borrowed(path),
    }
}

/// Whether Chromium takes this site as the partition of a cookie. Its own pages and extensions can embed sites, too.
pub(super) fn is_partition_site(site: &str) -> bool {
    parse_url(site).is_some_and(|url| match url.scheme() {
        "file" => true,
        "http" | "https" | "ws" | "wss" | "ftp" | "chrome" | "chrome-extension"
        | "chrome-search" | "chrome-untrusted" | "devtools" | "isolated-app" => url.has_host(),
        _ => false,
    })
}

/// The address, if the host is an IP address.
pub(super) fn ip_address(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

/// Whether `host` shares the cookies of `parent`. A name without a dot, such as `com`, shares them with no other host.
pub(super) fn is_of_site(host: &str, parent: &str) -> bool {
    host.eq_ignore_ascii_case(parent)
        || (parent.trim_matches('.').contains('.') && is_within(host, parent))
}

/// Whether a parsed host is an IP address or a name that DNS can have. Chromium refuses two dots at its end.
fn can_have_cookies(host: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_');
    let is_name = (1..=MAX_HOST).contains(&host.len())
        && !host.starts_with('.')
        && !host.ends_with("..")
        && host.bytes().all(is_allowed);
    is_name || ip_address(host).is_some()
}

/// Whether `host` is `parent` or one of its subdomains.
pub(super) fn is_within(host: &str, parent: &str) -> bool {
    let (host, parent) = (host.to_ascii_lowercase(), parent.to_ascii_lowercase());
    let is_name = host.parse::<Ipv4Addr>().is_err();
    let before = host.strip_suffix(&parent);
    before.is_some_and(|before| before.is_empty() || (is_name && before.ends_with('.')))
}

//! The parts of a URL that decide which cookies a browser sends (RFC 6265, section 5.4).

/// Most bytes of a host name (RFC 1035).
const MAX_HOST: usize = 255;

/// An `http`, `https`, `ws` or `wss` URL without port, query and fragment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub(super) is_secure: bool,
    /// In lower case.
    pub(super) host: String,
    pub(super) path: String,
}

impl Address {
    /// Parses an absolute URL. `None` for another scheme, or a host that is not ASCII.
    #[must_use]
    pub fn parse(url: &str) -> Option<Self> {
        let (scheme, rest) = url.trim().split_once("://")?;
        let is_secure = match scheme.to_ascii_lowercase().as_str() {
            "https" | "wss" => true,
            "http" | "ws" => false,
            _ => return None,
        };
        // Browsers read a backslash as a slash.
        let rest = rest.split(['?', '#']).next()?.replace('\\', "/");
        let (authority, path) = rest.split_once('/').unwrap_or((&rest, ""));
        let authority = authority.rsplit('@').next()?;
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => (host, port),
            Some(_) | None => (authority, ""),
        };
        let is_valid = host.is_ascii() && is_host(host);
        (is_valid && port.bytes().all(|byte| byte.is_ascii_digit())).then(|| Self {
            is_secure,
            host: host.to_ascii_lowercase(),
            path: without_dot_segments(path),
        })
    }

    /// Whether a cookie with this domain is for the host. A leading dot includes subdomains.
    pub(super) fn has_domain(&self, domain: &str) -> bool {
        match domain.strip_prefix('.') {
            Some(parent) => is_of_site(&self.host, parent),
            None => self.host.eq_ignore_ascii_case(domain),
        }
    }

    /// Whether a cookie with this path is for the URL's path.
    pub(super) fn has_path(&self, path: &str) -> bool {
        let below = self.path.strip_prefix(path);
        below.is_some_and(|below| below.is_empty() || below.starts_with('/') || path.ends_with('/'))
    }

    /// Whether browsers send secure cookies here. They trust the local machine.
    pub(super) fn is_trusted(&self) -> bool {
        let is_local = matches!(self.host.as_str(), "127.0.0.1" | "[::1]");
        self.is_secure || is_local || is_within(&self.host, "localhost")
    }
}

/// The absolute path with `.` and `..` resolved. `path` lacks the first slash. Browsers also read `%2e` as a dot here.
fn without_dot_segments(path: &str) -> String {
    let (mut resolved, mut is_folder) = (String::new(), false);
    for segment in path.split('/') {
        let dots = segment.to_ascii_lowercase().replace("%2e", ".");
        is_folder = dots == "." || dots == "..";
        if dots == ".." {
            resolved.truncate(resolved.rfind('/').unwrap_or(0));
        } else if !is_folder {
            resolved.extend(["/", segment]);
        }
    }
    if is_folder {
        resolved.push('/');
    }
    resolved
}

/// Whether `host` shares the cookies of `parent`. A name without a dot, such as `com`, shares them with no other host.
pub(super) fn is_of_site(host: &str, parent: &str) -> bool {
    host.eq_ignore_ascii_case(parent)
        || (parent.trim_matches('.').contains('.') && is_within(host, parent))
}

/// Whether the text has only characters of a host name or an IP address.
pub(super) fn is_host(host: &str) -> bool {
    match host.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => {
            let is_allowed = |char: char| char.is_alphanumeric() || matches!(char, '.' | '-' | '_');
            (1..=MAX_HOST).contains(&host.len())
                && !host.starts_with('.')
                && host.chars().all(is_allowed)
        }
    }
}

/// Whether `host` is `parent` or one of its subdomains.
pub(super) fn is_within(host: &str, parent: &str) -> bool {
    let (host, parent) = (host.to_ascii_lowercase(), parent.to_ascii_lowercase());
    let is_name = host.parse::<std::net::Ipv4Addr>().is_err();
    let before = host.strip_suffix(&parent);
    before.is_some_and(|before| before.is_empty() || (is_name && before.ends_with('.')))
}

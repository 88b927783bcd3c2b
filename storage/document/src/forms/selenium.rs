//! Cookies as arguments of WebDriver's `add_cookie`.
//!
//! ChromeDriver adds a dot to every `domain`. Subdomains then get a host-only cookie, and the site cannot replace or
//! delete it. A cookie without `domain` is host-only, but belongs to whatever page is open. So `domain` is left out only
//! if the page is known.

use super::address::{ip_address, is_within};
use super::browser::starts_with_any;
use super::cookie::{Cookie, Fields, quoted};
use super::warnings::Warnings;

/// What is known of the page on which the cookies will be added.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Page {
    /// The client has named it.
    Named,
    /// One host has all cookies, so it should be a page of that host. A redirect can have led elsewhere.
    Assumed,
    /// The login has several hosts.
    Unknown,
}

/// Finds out whether the page of one host can set all cookies of a login.
#[derive(Default)]
pub(super) struct Hosts {
    longest: String,
    /// The length of the shortest host that has a host-only cookie.
    shortest_host_only: Option<usize>,
    has_unrelated: bool,
}

impl Hosts {
    pub(super) fn add(&mut self, cookie: &Cookie<'_>) {
        let host = cookie.host();
        if self.longest.is_empty() || is_within(host, &self.longest) {
            host.clone_into(&mut self.longest);
        } else if !is_within(&self.longest, host) {
            self.has_unrelated = true;
        }
        if is_host_only(cookie) {
            let shortest = self.shortest_host_only.unwrap_or(usize::MAX);
            self.shortest_host_only = Some(shortest.min(host.len()));
        }
    }

    /// Whether each cookie is for the longest host, or for the subdomains of one of its parents.
    pub(super) fn is_one(&self) -> bool {
        let is_longest = |length: usize| length == self.longest.len();
        !self.has_unrelated && self.shortest_host_only.is_none_or(is_longest)
    }
}

/// The fields of a cookie. WebDriver wants whole seconds, and none for a session cookie.
pub(super) fn fields(cookie: &Cookie<'_>, page: Page, warnings: &mut Warnings) -> Fields {
    let mut fields = cookie.fields();
    fields.remove("expires");
    let end = cookie.end().map(|end| end.floor().max(1.0));
    fields
        .0
        .extend(end.map(|end| ("expiry", end.to_string().into())));
    if !is_host_only(cookie) {
        return fields;
    }
    if page == Page::Assumed {
        let text = "host-only cookies have no `domain`, so any open page would get them; pass that page as `url`, or \
            add them only on a page of";
        warnings.add(text, cookie.host());
    }
    if page != Page::Unknown {
        // WebDriver ignores `host`. It lets the list be saved again.
        fields.remove("domain");
        fields.0.push(("host", quoted(cookie.host())));
    } else if starts_with_any(cookie.name(), &["__host-"]) {
        let text = "the login has several hosts, so ChromeDriver will refuse cookies with the prefix __Host-; load \
            each host with `url`";
        warnings.add(text, cookie.name());
    } else if ip_address(cookie.host()).is_none() {
        let text = "the login has several hosts, so ChromeDriver will give host-only cookies to subdomains, too; load \
            each host with `url`";
        warnings.add(text, cookie.name());
    }
    fields
}

fn is_host_only(cookie: &Cookie<'_>) -> bool {
    !cookie.domain.starts_with('.')
}

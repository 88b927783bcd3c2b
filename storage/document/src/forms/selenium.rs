//! Cookies as arguments of WebDriver's `add_cookie`.
//!
//! ChromeDriver adds a dot to every `domain`. Subdomains then get a host-only cookie, and the site cannot replace or
//! delete it. A cookie without `domain` is host-only, but belongs to whatever page is open. So `domain` is left out only
//! if the client names the page: after a redirect, a sign-in host would get the cookie.

use super::address::ip_address;
use super::browser::starts_with_any;
use super::cookie::{Cookie, Fields, quoted};
use super::warnings::Warnings;

/// The fields of a cookie. WebDriver wants whole seconds, and none for a session cookie.
pub(super) fn fields(cookie: &Cookie<'_>, is_page_named: bool, warnings: &mut Warnings) -> Fields {
    let mut fields = cookie.fields();
    fields.remove("expires");
    let end = cookie.end().map(|end| end.floor().max(1.0));
    fields
        .0
        .extend(end.map(|end| ("expiry", end.to_string().into())));
    if !is_host_only(cookie) {
        return fields;
    }
    if is_page_named {
        // WebDriver ignores `host`. It lets the list be saved again.
        fields.remove("domain");
        fields.0.push(("host", quoted(cookie.host())));
    } else if starts_with_any(cookie.name(), &["__host-"]) {
        let text = "without `url`, ChromeDriver will refuse cookies with the prefix __Host-; load \
            each host with `url`";
        warnings.add(text, cookie.name());
    } else if ip_address(cookie.host()).is_none() {
        let text = "without `url`, ChromeDriver will give host-only cookies to subdomains, too; load \
            each host with `url`";
        warnings.add(text, cookie.name());
    }
    fields
}

fn is_host_only(cookie: &Cookie<'_>) -> bool {
    !cookie.domain.starts_with('.')
}

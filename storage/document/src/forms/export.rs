//! Converts a document to the form of a tool, so that the tool accepts it as it is.
//!
//! The result of [`export`] depends only on the document and the form. So it has expired cookies, too.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use memchr::memmem::Finder;
use primitives::time::UnixMillis;

use super::super::clean::seconds;
use super::super::error::DocumentError;
use super::super::field::{COOKIE, Field};
use super::super::members::members;
use super::super::playwright::{
    Encoding, Members, field, for_each_cookie, push_members, state_with,
};
use super::super::sections::Sections;
use super::super::text::Text;
use super::address::{Address, is_of_site, is_within};
use super::browser::accepted;
use super::cookie::{Cookie, Fields, push_item, quoted, scalar};
use super::import::Storage;
use super::warnings::Warnings;
use super::{expiry, netscape};

/// A form in which a login is given out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Output {
    /// A storage state. Without an encoding, values of IndexedDB have the one in which they came.
    Playwright(Option<Encoding>),
    /// The arguments of `browser.setCookie`.
    Puppeteer,
    /// A list of arguments for `add_cookie`.
    Selenium,
    /// The parameters of `Storage.setCookies`.
    Cdp,
    /// `cookies.txt`.
    Netscape,
}

/// A login in the form of a tool.
pub struct Exported {
    /// JSON or text.
    pub body: Vec<u8>,
    /// What was left out or changed, in ASCII.
    pub warnings: Vec<String>,
}

/// The login of a document in the given form.
///
/// # Errors
/// When the stored document cannot be read.
pub fn export(sections: &Sections, output: Output) -> Result<Exported, DocumentError> {
    let mut warnings = Warnings::default();
    let is_one_site = output == Output::Selenium && has_one_site(sections)?;
    let mut list = if output == Output::Netscape {
        netscape::HEADER.into()
    } else {
        vec![b'[']
    };
    for_each_accepted(sections, &mut warnings, |cookie, usual, warnings| {
        match output {
            Output::Playwright(_) => push_playwright(&cookie, usual, &mut list)?,
            Output::Puppeteer => devtools_fields(&cookie, "sourceOrigin").push(&[], &mut list),
            Output::Cdp => devtools_fields(&cookie, "topLevelSite").push(&[], &mut list),
            Output::Selenium | Output::Netscape if is_of_another_site(&cookie) => warnings.add(
                "this format has no partitions, so cookies that are partitioned under another site are left out",
                cookie.name(),
            ),
            Output::Selenium | Output::Netscape if cookie.name().is_empty() => {
                warnings.add("this format needs a name, so cookies without one are left out for", cookie.host());
            }
            Output::Selenium => selenium_fields(&cookie, is_one_site, warnings).push(&[], &mut list),
            Output::Netscape => list.extend(netscape::line(&cookie).bytes()),
        }
        Ok(())
    })?;
    let body = match output {
        Output::Playwright(encoding) => {
            state_with(sections, &[&list[..], b"]"].concat(), encoding)?
        }
        Output::Puppeteer | Output::Selenium => [&list[..], b"]"].concat(),
        Output::Cdp => [b"{\"cookies\":", &list[..], b"]}"].concat(),
        Output::Netscape => list,
    };
    if !matches!(output, Output::Playwright(_)) {
        let storage = Storage::of(sections);
        for (has, name) in [
            (storage.has_origins, "localStorage"),
            (storage.has_databases, "indexedDB"),
        ] {
            if has {
                warnings.add(
                    "this format has only cookies; format=playwright also has",
                    name,
                );
            }
        }
    }
    let warnings = warnings.finish();
    Ok(Exported { body, warnings })
}

/// The value of the `Cookie` header that a browser would send at `now` when it navigates to `url`.
///
/// # Errors
/// When the stored document cannot be read.
pub fn cookie_header(
    sections: &Sections,
    url: &Address,
    now: UnixMillis,
) -> Result<Exported, DocumentError> {
    let (mut warnings, mut jar) = (Warnings::default(), BTreeMap::new());
    for_each_accepted(sections, &mut warnings, |cookie, _, warnings| {
        let name = cookie.name();
        if !cookie.domain.is_ascii() {
            warnings.add(
                "cookies whose domain is not ASCII match no URL; save them with its xn-- form",
                name,
            );
        }
        if !url.has_domain(&cookie.domain)
            || !url.has_path(&cookie.path)
            || !is_in_partition(&cookie, &url.host)
        {
            return Ok(());
        }
        let is_alive = cookie.end().is_none_or(|end| end > seconds(now));
        let equals = if name.is_empty() { "" } else { "=" };
        let pair = (is_alive && (url.is_trusted() || !cookie.secure))
            .then(|| [name, equals, cookie.value()].concat());
        let partition = cookie.partition.as_ref();
        let identity = (
            name.to_owned(),
            cookie.domain.to_ascii_lowercase(),
            cookie.path.clone(),
            partition.map(|it| (it.site.to_ascii_lowercase(), it.has_cross_site_ancestor)),
        );
        // As in a browser, a later cookie takes the place of an earlier one, even if it is not sent itself.
        let count = jar.len();
        let order = (Reverse(cookie.path.len()), count);
        jar.entry(identity).or_insert((order, None)).1 = pair;
        if jar.len() == count {
            warnings.add(
                "of cookies with the same name, domain, path and partition, only the last counts",
                name,
            );
        }
        Ok(())
    })?;
    let mut pairs: Vec<_> = jar.into_values().collect();
    pairs.sort_by_key(|(order, _)| *order);
    let pairs: Vec<String> = pairs.into_iter().filter_map(|(_, pair)| pair).collect();
    Ok(Exported {
        body: pairs.join("; ").into(),
        warnings: warnings.finish(),
    })
}

/// Whether a cookie of the document seems to have no domain, or the login an unlikely expiry. This counts a word and
/// reads the summary; it parses nothing.
#[must_use]
pub fn has_doubtful_cookies(sections: &Sections) -> bool {
    static DOMAIN: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\"domain\":\""));
    let domains = DOMAIN.find_iter(sections.text(Field::Cookies).unwrap_or_default());
    let summary = sections.summary();
    (domains.count() as u64) < summary.cookie_count
        || summary
            .login_expires
            .map(seconds)
            .and_then(expiry::doubt)
            .is_some()
}

/// The warnings that an export would have and those about expiries, if the document [`has_doubtful_cookies`].
#[must_use]
pub fn stored_cookie_warnings(sections: &Sections) -> Vec<String> {
    let mut warnings = Warnings::default();
    let review = |cookie: Cookie<'_>, _: &[u8], warnings: &mut Warnings| {
        cookie.review_end(warnings);
        Ok(())
    };
    if has_doubtful_cookies(sections) && for_each_accepted(sections, &mut warnings, review).is_ok()
    {
        return warnings.finish();
    }
    Vec::new()
}

/// Passes each cookie that a browser accepts to `each`, with its usual text in a storage state if it has one.
fn for_each_accepted(
    sections: &Sections,
    warnings: &mut Warnings,
    mut each: impl FnMut(Cookie<'_>, &[u8], &mut Warnings) -> Result<(), DocumentError>,
) -> Result<(), DocumentError> {
    if sections
        .text(Field::Cookies)
        .is_some_and(|cookies| !cookies.starts_with(b"["))
    {
        warnings.add(
            "the client has encrypted a field, so it is left out",
            "cookies",
        );
    }
    for_each_cookie(sections, |stored, usual| {
        // A document can have any value in a field that the protocol does not define.
        let cookie = Cookie::read_stored(stored).or_else(|_unreadable| {
            let name = field(stored, "name").and_then(scalar).unwrap_or_default();
            warnings.add(
                "cookies with an unreadable expiry or flag are given out without it",
                &name,
            );
            Cookie::read_stored(&protocol_fields(stored))
        });
        match cookie.ok().and_then(|cookie| accepted(cookie, warnings)) {
            Some(cookie) => each(cookie, usual, warnings),
            None => Ok(()),
        }
    })
}

fn protocol_fields<'a>(cookie: &Members<'a>) -> Members<'a> {
    let is_known = |key: &Text<'_>| COOKIE.iter().any(|(name, _)| key.is(name));
    cookie
        .iter()
        .copied()
        .filter(|(key, _)| is_known(key))
        .collect()
}

/// Appends a cookie of a storage state. Of its `usual` text, only what Playwright or the browser would refuse changes.
fn push_playwright(
    cookie: &Cookie<'_>,
    usual: &[u8],
    list: &mut Vec<u8>,
) -> Result<(), DocumentError> {
    let mut fields = cookie.fields();
    fields.add_playwright_partition(cookie.partition.as_ref());
    let mut object = members(usual)?;
    let has = |name| field(&object, name).is_some();
    let has_only_url = has("url") && !has("domain") && !has("path");
    if has_only_url {
        // Playwright takes these from the URL.
        ["domain", "path", "secure"]
            .into_iter()
            .for_each(|name| fields.remove(name));
    }
    object.retain(|(key, value)| {
        let is_mistyped = (key.is("partitionKey") && !value.starts_with(b"\""))
            || (key.is("_crHasCrossSiteAncestor") && !matches!(*value, b"true" | b"false"));
        let is_unused = is_mistyped && cookie.partition.is_none();
        !is_unused && (has_only_url || !key.is("url"))
    });
    for (name, value) in &fields.0 {
        let is_default = matches!(
            (*name, value.as_slice()),
            ("expires", b"-1")
                | ("httpOnly" | "secure", b"false")
                | ("sameSite", b"\"Lax\"")
                | ("_crHasCrossSiteAncestor", b"true")
        );
        match object.iter_mut().find(|(key, _)| key.is(name)) {
            Some((_, sent)) if sent.first() == value.first() && scalar(sent) == scalar(value) => {}
            Some((_, sent)) => *sent = value,
            None if is_default => {}
            None => object.push((Text::new(name.as_bytes(), false), value)),
        }
    }
    let mut text = Vec::new();
    push_members(&object, &mut text);
    push_item(&text, list);
    Ok(())
}

/// The fields of the DevTools protocol's `CookieParam`. The browser derives `sourceScheme` and `sourcePort`, and
/// refuses stored ones that do not fit.
fn devtools_fields(cookie: &Cookie<'_>, site_key: &str) -> Fields {
    let mut fields = cookie.fields();
    if cookie.end().is_none() {
        fields.remove("expires");
    }
    let sent = field(&cookie.rest, "priority")
        .and_then(scalar)
        .unwrap_or_default();
    let priority = ["Low", "Medium", "High"]
        .into_iter()
        .find(|word| sent.eq_ignore_ascii_case(word));
    fields
        .0
        .extend(priority.map(|word| ("priority", quoted(word))));
    fields.add_partition(cookie.partition.as_ref(), site_key);
    fields
}

/// WebDriver wants whole seconds, and none for a session cookie.
///
/// ChromeDriver adds a dot to every domain, which browsers refuse for a cookie with the prefix `__Host-`. Without a
/// domain, it sets the cookie for the open page. That could give it to another site, unless the login has only one.
fn selenium_fields(cookie: &Cookie<'_>, is_one_site: bool, warnings: &mut Warnings) -> Fields {
    let mut fields = cookie.fields();
    fields.remove("expires");
    let end = cookie.end().map(|end| end.floor().max(1.0));
    fields
        .0
        .extend(end.map(|end| ("expiry", end.to_string().into())));
    if cookie.name().to_ascii_lowercase().starts_with("__host-") {
        if is_one_site {
            fields.remove("domain");
            fields.0.push(("host", quoted(cookie.host())));
        } else {
            let text = "ChromeDriver takes cookies with the prefix __Host- only without `domain`: remove it on their page";
            warnings.add(text, cookie.name());
        }
    }
    fields
}

/// Whether one page can set all cookies: each domain is the longest one or a parent of it.
fn has_one_site(sections: &Sections) -> Result<bool, DocumentError> {
    let (mut longest, mut is_one) = (String::new(), true);
    for_each_accepted(sections, &mut Warnings::default(), |cookie, _, _| {
        if longest.is_empty() || is_within(cookie.host(), &longest) {
            cookie.host().clone_into(&mut longest);
        } else {
            is_one &= is_within(&longest, cookie.host());
        }
        Ok(())
    })?;
    Ok(is_one)
}

fn is_of_another_site(cookie: &Cookie<'_>) -> bool {
    !is_in_partition(cookie, cookie.host())
}

/// Whether a top-level page of `host` sees the cookie's partition.
fn is_in_partition(cookie: &Cookie<'_>, host: &str) -> bool {
    let partition = cookie.partition.as_ref();
    partition
        .is_none_or(|it| Address::parse(&it.site).is_some_and(|site| is_of_site(host, &site.host)))
}

//! Converts a document to the form of a tool, so that the tool accepts it as it is.
//!
//! The result of [`export`] depends only on the document and the form. So it has expired cookies, too.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use memchr::memmem::Finder;
use primitives::time::UnixMillis;
use sha2::{Digest, Sha256};

use super::super::clean::seconds;
use super::super::error::DocumentError;
use super::super::field::{COOKIE, Field};
use super::super::members::members;
use super::super::playwright::{
    Encoding, Extent, Members, field, for_each_cookie, push_members, state_with, usual,
};
use super::super::sections::Sections;
use super::super::size_limit::check_export_size;
use super::super::text::Text;
use super::address::{Address, canonical_path, is_of_site};
use super::browser::accepted;
use super::cookie::{Cookie, Fields, push_item, quoted, scalar};
use super::omissions::{
    has_only_expired_cookies, warn_of_encrypted, warn_of_session_storage, warn_of_storage,
};
use super::warnings::Warnings;
use super::{expiry, netscape, selenium};

/// A form in which a login is given out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Output {
    /// A storage state. Without an encoding, values of IndexedDB have the one in which they came.
    Playwright(Option<Encoding>),
    /// A storage state with sessionStorage and `browserContext`, for a client that restores them itself.
    WholeState(Option<Encoding>),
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
/// When the stored document cannot be read, or the result is too large.
pub fn export(sections: &Sections, output: Output) -> Result<Exported, DocumentError> {
    if let Some(exported) = export_usual_state(sections, output) {
        return Ok(exported);
    }
    match output {
        Output::Playwright(encoding) => export_state(sections, encoding, Extent::Playwright),
        Output::WholeState(encoding) => export_state(sections, encoding, Extent::Whole),
        Output::Puppeteer | Output::Selenium | Output::Cdp | Output::Netscape => {
            export_for(sections, output, None)
        }
    }
}

/// What [`export`] gives for a state as Playwright writes it, in little more time than a copy takes. `None` for other logins and forms.
#[must_use]
pub fn export_usual_state(sections: &Sections, output: Output) -> Option<Exported> {
    let is_state = matches!(
        (output, sections.text(Field::BrowserContext)),
        (Output::Playwright(_), _) | (Output::WholeState(_), None)
    );
    let body = is_state.then(|| usual::export_state(sections))??;
    check_export_size(body.len()).ok()?;
    Some(Exported {
        body,
        warnings: Vec::new(),
    })
}

/// For a document that [`export_usual_state`] converts: whether a save of that state would change nothing, and have no warning
/// about its text.
#[must_use]
pub fn is_whole_in_its_state(sections: &Sections) -> bool {
    usual::is_imported_state(sections)
}

fn export_state(
    sections: &Sections,
    encoding: Option<Encoding>,
    extent: Extent,
) -> Result<Exported, DocumentError> {
    let (mut warnings, mut list) = (Warnings::default(), vec![b'[']);
    warn_of_encrypted(sections, &[Field::Origins, Field::IndexedDb], &mut warnings);
    if extent == Extent::Playwright {
        warn_of_session_storage(sections, &mut warnings)?;
    }
    warn_of_encrypted(sections, &[Field::Cookies], &mut warnings);
    for_each_cookie(sections, true, |stored, text| {
        match stored.map(|stored| read_accepted(stored, &mut warnings)) {
            None => push_item(text, &mut list),
            Some(Some(cookie)) => push_playwright(&cookie, text, &mut list)?,
            Some(None) => {}
        }
        check_export_size(list.len())
    })?;
    list.push(b']');
    Ok(Exported {
        body: state_with(sections, &list, encoding, extent)?,
        warnings: warnings.finish(),
    })
}

/// The cookies that WebDriver can add while the page at `url` is open, as [`Output::Selenium`].
///
/// # Errors
/// As [`export`].
pub fn selenium_cookies(sections: &Sections, url: &Address) -> Result<Exported, DocumentError> {
    export_for(sections, Output::Selenium, Some(url))
}

fn export_for(
    sections: &Sections,
    output: Output,
    page: Option<&Address>,
) -> Result<Exported, DocumentError> {
    let mut warnings = Warnings::default();
    // These come first, because an answer has room for few warnings.
    warn_of_storage(sections, &mut warnings);
    warn_of_session_storage(sections, &mut warnings)?;
    let mut list = if output == Output::Netscape {
        netscape::HEADER.into()
    } else {
        vec![b'[']
    };
    for_each_accepted(sections, &mut warnings, |cookie, warnings| {
        match output {
            Output::Playwright(_) | Output::WholeState(_) => unreachable!("a state is no list of cookies"),
            Output::Puppeteer => devtools_fields(&cookie, "sourceOrigin").push(&[], &mut list),
            Output::Cdp => devtools_fields(&cookie, "topLevelSite").push(&[], &mut list),
            Output::Selenium | Output::Netscape if is_of_another_site(&cookie) => warnings.add(
                "this format has no partitions, so cookies that are partitioned under another site are left out",
                cookie.name(),
            ),
            Output::Selenium | Output::Netscape if cookie.name().is_empty() => {
                warnings.add("this format needs a name, so cookies without one are left out for", cookie.host());
            }
            Output::Selenium if page.is_some_and(|page| !page.has_domain(&cookie.domain)) => {
                warnings.add("the page at `url` cannot set the cookies of other hosts, so they are left out", cookie.host());
            }
            Output::Selenium => selenium::fields(&cookie, page.is_some(), warnings).push(&[], &mut list),
            Output::Netscape => netscape::push_cookie(&cookie, warnings, &mut list),
        }
        check_export_size(list.len())
    })?;
    if output != Output::Netscape {
        list.push(b']');
    }
    let body = if output == Output::Cdp {
        [b"{\"cookies\":", &list[..], b"}"].concat()
    } else {
        list
    };
    check_export_size(body.len())?;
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
    warn_of_storage(sections, &mut warnings);
    warn_of_session_storage(sections, &mut warnings)?;
    // Why cookies are not sent: those of the host, and the others.
    let (mut of_host, mut of_others) = (Warnings::default(), Warnings::default());
    // A login is usually in an `HttpOnly` cookie, and others outlast it.
    let mut expired = Warnings::default();
    for_each_accepted(sections, &mut warnings, |cookie, warnings| {
        let name = cookie.name();
        let path = canonical_path(&cookie.path);
        if !url.has_domain(&cookie.domain) {
            let text = "the header is empty, because the login has cookies only for other hosts";
            of_others.add(text, &cookie.domain);
            return Ok(());
        }
        if !url.has_path(&path) || !is_in_partition(&cookie, &url.host) {
            let text = "the header is empty, because cookies of this host are for other paths or partitions";
            of_host.add(text, name);
            return Ok(());
        }
        let refusal = if cookie.end().is_some_and(|end| end <= seconds(now)) {
            if cookie.http_only {
                expired.add("the header lacks HttpOnly cookies that have expired", name);
            }
            Some("the header is empty, because cookies for `url` have expired, such as")
        } else if cookie.secure && !url.is_trusted() {
            Some("the header is empty, because `url` is not https, and its cookies are secure")
        } else {
            None
        };
        if let Some(text) = refusal {
            of_host.add(text, name);
        }
        let equals = if name.is_empty() { "" } else { "=" };
        let pair = (refusal.is_none()).then(|| [name, equals, cookie.value()].concat());
        let identity = jar_key(&cookie, &path);
        // As in a browser, a later cookie takes the place of an earlier one, even if it is not sent itself.
        let count = jar.len();
        let order = (Reverse(path.len()), count);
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
    let mut reasons = Vec::new();
    if !pairs.is_empty() {
        reasons = expired.finish();
    } else if !has_only_expired_cookies(sections, now) {
        // The caller warns if the cookies of all sites have expired.
        reasons = of_host.finish();
        if reasons.is_empty() {
            reasons = of_others.finish();
        }
    }
    reasons.extend(warnings.finish());
    Ok(Exported {
        body: pairs.join("; ").into(),
        warnings: reasons,
    })
}

/// What tells the cookies in a browser apart. It is a hash, which takes a fraction of the memory of its parts.
fn jar_key(cookie: &Cookie<'_>, path: &str) -> [u8; 32] {
    let mut hash = Sha256::new();
    // An accepted cookie has no control character in these.
    for part in [cookie.name(), &cookie.domain.to_ascii_lowercase(), path] {
        hash.update(part);
        hash.update([0]);
    }
    if let Some(partition) = &cookie.partition {
        hash.update([u8::from(partition.has_cross_site_ancestor)]);
        hash.update(partition.site.to_ascii_lowercase());
    }
    hash.finalize().into()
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
    let review = |cookie: Cookie<'_>, warnings: &mut Warnings| {
        cookie.review_end(warnings);
        Ok(())
    };
    if has_doubtful_cookies(sections) && for_each_accepted(sections, &mut warnings, review).is_ok()
    {
        return warnings.finish();
    }
    Vec::new()
}

/// Passes each cookie that a browser accepts to `each`.
fn for_each_accepted(
    sections: &Sections,
    warnings: &mut Warnings,
    mut each: impl FnMut(Cookie<'_>, &mut Warnings) -> Result<(), DocumentError>,
) -> Result<(), DocumentError> {
    warn_of_encrypted(sections, &[Field::Cookies], warnings);
    for_each_cookie(sections, false, |stored, _| {
        stored
            .and_then(|stored| read_accepted(stored, warnings))
            .map_or(Ok(()), |cookie| each(cookie, warnings))
    })
}

fn read_accepted<'a>(stored: &Members<'a>, warnings: &mut Warnings) -> Option<Cookie<'a>> {
    // A document can have any value in a field that the protocol does not define.
    let cookie = Cookie::read(stored).or_else(|_unreadable| {
        let name = field(stored, "name").and_then(scalar).unwrap_or_default();
        warnings.add(
            "cookies with an unreadable expiry or flag are given out without it",
            &name,
        );
        Cookie::read(&protocol_fields(stored))
    });
    accepted(cookie.ok()?, warnings)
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

fn is_of_another_site(cookie: &Cookie<'_>) -> bool {
    !is_in_partition(cookie, cookie.host())
}

/// Whether a top-level page of `host` sees the cookie's partition.
fn is_in_partition(cookie: &Cookie<'_>, host: &str) -> bool {
    let partition = cookie.partition.as_ref();
    partition
        .is_none_or(|it| Address::parse(&it.site).is_some_and(|site| is_of_site(host, &site.host)))
}

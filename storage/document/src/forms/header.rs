//! The `Cookie` and `Set-Cookie` headers (RFC 6265), and Python's file of `Set-Cookie3` lines.
//!
//! A `Cookie` header has only names and values. Its cookies become session cookies for one host and the path `/`.

use std::collections::BTreeSet;

use primitives::time::UnixMillis;

use super::super::error::DocumentError;
use super::address::Address;
use super::cookie::{Content, Cookie, same_site};
use super::expiry::{self, NO_END};
use super::list::CookieList;
use super::warnings::Warnings;
use super::{refused, stores};

/// The first line of a file of Python's `LWPCookieJar`.
pub(super) const LWP_HEADER: &str = "#LWP-Cookies-";

const QUOTES: [char; 3] = ['\'', '"', '`'];

/// Whether a text is one line that begins with `name=`, or with `Cookie:` and that.
pub(super) fn is_cookie_header(text: &str) -> bool {
    let value = header_value(text);
    let (name, _) = pair(value.split(';').next().unwrap_or_default());
    let is_foreign = |char: char| !char.is_ascii_graphic() || matches!(char, '"' | '<' | '{');
    let is_url = name.contains("://") || name.contains('?');
    let is_name = !name.is_empty() && !name.contains(is_foreign) && !name.starts_with(QUOTES);
    is_name && !is_url && !value.contains(['\r', '\n'])
}

/// How sure it is that a text gives a header to a variable or an option, as in `COOKIE="a=1; b=2"`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Assignment {
    Clear,
    /// The value of a cookie can have quotes and `=`, too.
    Possible,
}

/// Whether a text is clearly an [`Assignment`], which [`read`] refuses with that cause.
pub(super) fn is_assignment(text: &str) -> bool {
    assignment(text) == Some(Assignment::Clear)
}

fn assignment(text: &str) -> Option<Assignment> {
    let (name, value) = pair(without_quotes(text).split([';', '\n']).next()?);
    let name = name.to_ascii_lowercase();
    if name.starts_with("cookie:") || name.contains(['<', '{']) {
        return None;
    }
    let (_, inner_value) = value.split_once('=')?;
    let first = value.trim_start_matches('$').chars().next();
    let quote = first.filter(|first| QUOTES.contains(first));
    // A cookie's own quotes close before the semicolon.
    if quote.is_some_and(|quote| !value.matches(quote).count().is_multiple_of(2)) {
        return Some(Assignment::Clear);
    }
    let is_base64_padding = |char: char| char == '=' || Some(char) == quote;
    if inner_value.chars().all(is_base64_padding) {
        return None;
    }
    let variable = name
        .rsplit([' ', '"', '$', ':'])
        .next()?
        .trim_start_matches('-');
    let has_keyword = quote.is_some() && name.contains(' ');
    if has_keyword || matches!(variable, "cookie" | "cookies" | "document.cookie") {
        return Some(Assignment::Clear);
    }
    (quote.is_some() || name.contains("cookie")).then_some(Assignment::Possible)
}

fn header_value(text: &str) -> &str {
    let text = without_quotes(text);
    match text.split_once(':') {
        Some((name, value)) if name.eq_ignore_ascii_case("cookie") => without_quotes(value),
        Some(_) | None => text,
    }
}

/// A text without the quotes of the command or program from which it was copied. With a backslash it stays as it is,
/// because each language has its own escapes.
fn without_quotes(text: &str) -> &str {
    let text = text.trim();
    let inside = |quote| text.strip_prefix(quote)?.strip_suffix(quote);
    let inside = QUOTES.into_iter().find_map(inside);
    inside
        .filter(|it| !it.contains('\\'))
        .map_or(text, str::trim)
}

/// The names and values in a `Cookie` header.
pub(super) fn pairs(value: &str) -> impl Iterator<Item = (&str, &str)> {
    value.split(';').map(pair).filter(|it| *it != ("", ""))
}

/// To browsers, a text without `=` is the value of a cookie without a name.
fn pair(text: &str) -> (&str, &str) {
    let (name, value) = text.split_once('=').unwrap_or(("", text));
    (name.trim(), value.trim())
}

/// A cookie of which only is known that it was sent to `url`.
pub(super) fn sent_to(url: &Address, name: &str, value: &str) -> Cookie<'static> {
    Cookie {
        domain: url.host.clone(),
        path: "/".to_owned(),
        secure: url.is_secure,
        ..bare(name, value)
    }
}

/// A session cookie without a domain and a path.
fn bare(name: &str, value: &str) -> Cookie<'static> {
    Cookie {
        name: Some(Content::plain(name.to_owned().into())),
        value: Some(Content::plain(value.to_owned().into())),
        expires: NO_END.to_owned(),
        same_site: Some("Lax"),
        ..Cookie::default()
    }
}

/// Reads a `Cookie` header that was sent to the list's URL.
pub(super) fn read(
    text: &str,
    list: &mut CookieList<'_>,
    warnings: &mut Warnings,
) -> Result<(), DocumentError> {
    match assignment(text) {
        Some(Assignment::Clear) => {
            return Err(refused(
                "the body seems to be an assignment, as in `COOKIE='a=1; b=2'`: send only `a=1; b=2`. If its first name \
                 is that of a cookie, put `Cookie: ` before it",
            ));
        }
        Some(Assignment::Possible) => warnings.add(
            "kept as a cookie, but it looks like the variable of an assignment",
            pair(header_value(text)).0,
        ),
        None => {}
    }
    if !is_cookie_header(text) {
        return Err(refused(
            "the body is no `Cookie` header: that is one line, as in `a=1; b=2`",
        ));
    }
    let Some(url) = list.use_url() else {
        return Err(refused(
            "the body seems to be a `Cookie` header, which names no site: add `url`, as in url=https://example.com/ \
             (`--url` in the command line)",
        ));
    };
    let mut names = BTreeSet::new();
    let mut has_attribute = false;
    for (name, value) in pairs(header_value(text)) {
        let is_doubtful = !names.is_empty() && is_like_attribute(name, value);
        // One such pair may be a cookie, but hardly two.
        if is_attribute(name, value) || (is_doubtful && has_attribute) {
            return Err(refused(
                "the body has the attributes of a `Set-Cookie` header; send only names and values, as in `a=1; b=2`",
            ));
        }
        if is_doubtful {
            has_attribute = true;
            warnings.add(
                "kept as a cookie, but it looks like an attribute of `Set-Cookie`",
                name,
            );
        }
        if names.insert(name) {
            list.push(sent_to(url, name, value), warnings)?;
        } else {
            warnings.add("of cookies with one name, only the first is kept", name);
        }
    }
    Ok(())
}

/// Whether a [`pair`] is a flag of `Set-Cookie`, or an attribute in the standard's spelling.
fn is_attribute(name: &str, value: &str) -> bool {
    let is_flag = |flag: &&str| name.is_empty() && value.eq_ignore_ascii_case(flag);
    ["Secure", "HttpOnly", "Partitioned"].iter().any(is_flag)
        || matches!((name, value), ("Path", "/") | ("Max-Age" | "SameSite", _))
}

/// Whether a [`pair`] has the name of an attribute in any letter case, and a value that fits it.
fn is_like_attribute(name: &str, value: &str) -> bool {
    match name.to_ascii_lowercase().as_str() {
        "path" => value.starts_with('/'),
        "domain" => value.contains('.') || value == "localhost",
        "expires" => expiry::of_cookie_date(value).is_some(),
        "max-age" => value.parse::<i64>().is_ok(),
        "samesite" => same_site(value).is_some(),
        _ => false,
    }
}

/// The cookie in a `Set-Cookie` header that arrived at `now`. Domain and path are empty if it names none.
pub(super) fn of_set_cookie(text: &str, now: Option<UnixMillis>) -> Cookie<'static> {
    let mut parts = text.split(';');
    let (name, value) = pair(parts.next().unwrap_or_default());
    let (mut cookie, mut age) = (bare(name, value), None);
    for (name, value) in parts.map(attribute) {
        if name.eq_ignore_ascii_case("max-age") {
            age = value.parse::<i64>().ok().or(age);
        } else {
            set_attribute(&mut cookie, name, value);
        }
    }
    match (age, now) {
        (Some(age), Some(now)) => cookie.expires = expiry::of_time(expiry::after(now, age)),
        (Some(..=0), None) => cookie.expires = expiry::of_time(UnixMillis(0)),
        (Some(_) | None, _) => {}
    }
    cookie
}

fn attribute(text: &str) -> (&str, &str) {
    let (name, value) = text.split_once('=').unwrap_or((text, ""));
    (name.trim(), value.trim())
}

/// As in browsers, an attribute that cannot be understood is ignored.
fn set_attribute(cookie: &mut Cookie<'_>, name: &str, value: &str) {
    match name.to_ascii_lowercase().as_str() {
        "domain" => value.clone_into(&mut cookie.domain),
        "path" if value.starts_with('/') => value.clone_into(&mut cookie.path),
        "secure" => cookie.secure = true,
        "httponly" => cookie.http_only = true,
        "samesite" => cookie.same_site = same_site(value).or(Some("Lax")),
        "expires" => {
            if let Some(end) = expiry::of_cookie_date(value) {
                cookie.expires = end;
            }
        }
        _ => {}
    }
}

/// Reads a file of Python's `LWPCookieJar`. Its values are quoted unless they are words.
pub(super) fn read_lwp(
    text: &str,
    list: &mut CookieList<'_>,
    warnings: &mut Warnings,
) -> Result<(), DocumentError> {
    for (number, line) in (1_usize..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || (line.starts_with('#') && !line.contains("Set-Cookie3:")) {
            continue;
        }
        let Some(line) = line.strip_prefix("Set-Cookie3:") else {
            return Err(refused(format!(
                "line {number} of the LWP file does not begin with `Set-Cookie3:`"
            )));
        };
        let (mut is_quoted, mut is_escaped) = (false, false);
        let is_separator = |char: char| {
            is_quoted ^= char == '"' && !is_escaped;
            is_escaped = char == '\\' && !is_escaped;
            char == ';' && !is_quoted
        };
        let mut parts = line.split(is_separator).map(attribute);
        let (name, value) = parts.next().unwrap_or_default();
        let mut cookie = bare(name, &unquoted(value));
        cookie.path.push('/');
        for (name, value) in parts {
            set_attribute(&mut cookie, name, &unquoted(value));
        }
        stores::review_python_host(&cookie, warnings);
        list.push(cookie, warnings)?;
    }
    Ok(())
}

fn unquoted(text: &str) -> String {
    let Some(inner) = text.strip_prefix('"').and_then(|it| it.strip_suffix('"')) else {
        return text.to_owned();
    };
    let mut is_escaped = false;
    let is_content = |char: &char| {
        is_escaped = *char == '\\' && !is_escaped;
        !is_escaped
    };
    inner.chars().filter(is_content).collect()
}

//! The lines of Netscape's `cookies.txt`, as curl, wget, yt-dlp and browser extensions write them.
//!
//! A line has seven columns: domain, whether subdomains are included, path, secure, expiry, name, value. It is also
//! read as editors and spreadsheets leave it. A line that is no cookie and no comment is an error with its number.
//!
//! The tools disagree on `HttpOnly` and on session cookies. [`push_cookie`] writes both so that each tool sends the
//! cookie, and [`read`] restores their meaning.

use std::borrow::Cow;

use super::super::error::DocumentError;
use super::address::{canonical_path, ip_address};
use super::cookie::{Content, Cookie, FLAG, flag};
use super::warnings::Warnings;
use super::{expiry, refused, stores};

/// The first line of a file. Python's `http.cookiejar` demands it.
pub(super) const HEADER: &str = "# Netscape HTTP Cookie File\n";
/// The second line of the files of Python's `MozillaCookieJar`.
const PYTHON_COMMENT: &str = "# http://curl.haxx.se/rfc/cookie_spec.html";
/// curl's prefix for the domain of a cookie with `HttpOnly`.
const HTTP_ONLY: &str = "#HttpOnly_";
const COLUMNS: usize = 7;
/// The expiry that is written for a session cookie, in the year 2096. Python's `http.cookiejar` never sends a cookie
/// with the usual 0, and curl and wget skip a line with Python's empty column.
const SESSION_END: &str = "4000000001";

/// Whether a text has the header of a cookie file, or a line that looks like a cookie.
pub(super) fn is_cookie_file(text: &str) -> bool {
    lines(text).any(|line| {
        let mut words = line
            .split(['\t', ' ', ',', ';', '"'])
            .filter(|word| !word.is_empty());
        let has_flag = words.nth(1).is_some_and(|word| flag(word).is_some());
        let has_path = words.next().is_some_and(|word| word.starts_with('/'));
        (has_flag && has_path) || is_header(line) || (is_comment(line) && count_cookies(line) > 0)
    })
}

fn is_header(line: &str) -> bool {
    is_comment(line) && line.to_ascii_lowercase().contains("http cookie file")
}

/// The lines of a text, with any line ends.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    let lines = text
        .split('\n')
        .flat_map(|line| line.trim_end_matches('\r').split('\r'));
    // Joined files have a byte order mark in the middle.
    lines.map(|line| line.trim_start_matches([' ', '\u{feff}']))
}

fn is_comment(line: &str) -> bool {
    let line = line.trim_start_matches('"');
    line.starts_with('#') && after_http_only(line).is_none()
}

fn after_http_only(domain: &str) -> Option<&str> {
    let (prefix, rest) = domain.split_at_checked(HTTP_ONLY.len())?;
    prefix.eq_ignore_ascii_case(HTTP_ONLY).then_some(rest)
}

/// Passes each cookie of a file to `each`.
pub(super) fn read(
    text: &str,
    warnings: &mut Warnings,
    mut each: impl FnMut(Cookie<'_>, &mut Warnings) -> Result<(), DocumentError>,
) -> Result<(), DocumentError> {
    if !is_cookie_file(text) {
        return Err(refused(
            "the body is no cookies.txt: it has neither the line `# Netscape HTTP Cookie File` nor a cookie",
        ));
    }
    let is_filled = |line: &str| {
        !line
            .chars()
            .all(|char| char.is_whitespace() || matches!(char, '"' | '\u{1a}'))
    };
    let is_one_line = lines(text).filter(|line| is_filled(line)).nth(1).is_none();
    let is_of_python = lines(text).nth(1) == Some(PYTHON_COMMENT);
    let mut has_cookies = false;
    let following = lines(text).skip(1).chain([""]);
    for (number, (line, next)) in (1_usize..).zip(lines(text).zip(following)) {
        let wrong = |what: &str| refused(format!("line {number} of cookies.txt: {what}"));
        if is_joined(line, is_one_line) {
            return Err(wrong(
                "several lines are joined into one; send the file with its line ends, in curl with \
                 `--data-binary @FILE` and not `-d @FILE`",
            ));
        }
        let is_copy_for_wget = after_http_only(next) == Some(line);
        if is_filled(line) && !is_comment(line) && !is_copy_for_wget {
            let columns = columns(line);
            // The missing column may be the name. Then the sixth has the value.
            warnings.place = (columns.len() < COLUMNS).then(|| format!("line {number}"));
            let cookie = read_line(columns, warnings).map_err(|what| wrong(&what))?;
            if is_of_python {
                stores::review_python_host(&cookie, warnings);
            }
            each(cookie, warnings)?;
            warnings.place = None;
            has_cookies = true;
        }
    }
    if !has_cookies {
        warnings.add(
            "the file has no cookie, so the login has none",
            "cookies.txt",
        );
    }
    Ok(())
}

/// Whether a line is several lines that have lost their ends. A comment on a line of its own may be a cookie that was
/// switched off, and a value between tabs may be any text.
fn is_joined(line: &str, is_only_line: bool) -> bool {
    if is_comment(line) {
        (is_only_line || is_header(line)) && count_cookies(line) > 0
    } else {
        line.split('\t').count() != COLUMNS && count_cookies(line) > 1
    }
}

/// How often a line has a flag, a path and a flag in a row.
fn count_cookies(line: &str) -> usize {
    let words = line
        .split(['\t', ' ', ',', ';', '"'])
        .filter(|word| !word.is_empty());
    let rows = words.clone().zip(words.clone().skip(1)).zip(words.skip(2));
    rows.filter(|((before, path), after)| {
        path.starts_with('/') && flag(before).is_some() && flag(after).is_some()
    })
    .count()
}

fn read_line<'a>(mut columns: Vec<&'a str>, warnings: &mut Warnings) -> Result<Cookie<'a>, String> {
    let count = columns.len();
    if count == COLUMNS - 1 {
        // Editors remove the tab before an empty value.
        columns.push("");
    }
    let Ok([domain, subdomains, path, secure, expires, name, value]) =
        <[&str; COLUMNS]>::try_from(columns)
    else {
        return Err(format!(
            "a cookie has 7 columns with tabs between them (domain, subdomains, path, secure, expiry, name, value), \
             this line has {count}; a comment begins with #"
        ));
    };
    let is_all_quoted = domain.starts_with('"');
    // A cookie's value may have quotes of its own. Spreadsheets double those, and add another pair.
    let value = match unquoted(value) {
        Some(inner) if is_all_quoted => inner.into(),
        Some(inner) if inner.contains('"') => {
            warnings.add(
                "a spreadsheet's quotes were removed from the values of cookies",
                name,
            );
            inner.into()
        }
        Some(_) | None => Cow::Borrowed(value),
    };
    let [domain, subdomains, path, secure, expires, name] =
        [domain, subdomains, path, secure, expires, name]
            .map(|column| unquoted(column.trim()).unwrap_or_else(|| column.trim().to_owned()));
    if count < COLUMNS {
        warnings.add(
            "lines without a seventh column are read as a name with an empty value",
            &name,
        );
    }
    // A title or a sum that a spreadsheet has added has empty cells here.
    let flag = |column: &str| flag(column).filter(|_| !column.is_empty());
    let wrong = |column: &str, expected: &str| format!("the column {column} must be {expected}");
    let subdomains = flag(&subdomains).ok_or_else(|| wrong("2 (subdomains)", FLAG))?;
    let mut cookie = Cookie {
        http_only: after_http_only(&domain).is_some(),
        domain: stores::without_port(after_http_only(&domain).unwrap_or(&domain)).to_owned(),
        path: if path.is_empty() {
            "/".to_owned()
        } else {
            path
        },
        secure: flag(&secure).ok_or_else(|| wrong("4 (secure)", FLAG))?,
        expires: expiry::of_text(&expires).ok_or_else(|| wrong("5 (expiry)", expiry::EXPECTED))?,
        name: Some(Content::plain(name.into())),
        value: Some(Content::plain(trimmed(value))),
        same_site: Some("Lax"),
        ..Cookie::default()
    };
    cookie.set_host_only(!subdomains);
    if expires == SESSION_END {
        expiry::NO_END.clone_into(&mut cookie.expires);
    }
    Ok(cookie)
}

/// Browsers remove the spaces around a value.
fn trimmed(value: Cow<'_, str>) -> Cow<'_, str> {
    match value {
        Cow::Borrowed(value) => value.trim_matches(' ').into(),
        Cow::Owned(value) => value.trim_matches(' ').to_owned().into(),
    }
}

/// The columns of a line, without the empty ones that a spreadsheet appends. Copying from a terminal turns tabs into
/// spaces.
fn columns(line: &str) -> Vec<&str> {
    const MAX_COUNTED: usize = 64;
    if line.contains('\t') {
        let mut columns: Vec<&str> = line.splitn(MAX_COUNTED, '\t').collect();
        while columns.len() > COLUMNS && columns.last().is_some_and(|last| last.trim().is_empty()) {
            columns.pop();
        }
        return columns;
    }
    let (mut columns, mut rest) = (Vec::new(), line.trim());
    while columns.len() < COLUMNS - 1
        && let Some((column, after)) = rest.split_once(' ')
    {
        columns.push(column);
        rest = after.trim_start();
    }
    columns.push(rest);
    columns
}

/// The content of a cell that is quoted as in RFC 4180.
pub(super) fn unquoted(cell: &str) -> Option<String> {
    let inner = cell.strip_prefix('"')?.strip_suffix('"')?;
    (!inner.replace("\"\"", "").contains('"')).then(|| inner.replace("\"\"", "\""))
}

/// Appends a cookie that a browser accepts.
///
/// wget takes a line with `#HttpOnly_` for a comment. So such a cookie first gets a line without the prefix, which the
/// second one replaces in the other tools.
pub(super) fn push_cookie(cookie: &Cookie<'_>, warnings: &mut Warnings, file: &mut Vec<u8>) {
    let word = |flag: bool| if flag { "TRUE" } else { "FALSE" };
    // curl and wget want an IPv6 address without brackets, and Python wants lower case.
    let host = cookie.host().trim_matches(['[', ']']).to_ascii_lowercase();
    if !host.contains('.') {
        let text = "Python's http.cookiejar sends no cookie to a host without a dot; give it format=cookie-header for";
        warnings.add(text, &host);
    }
    let has_subdomains = cookie.domain.starts_with('.') && ip_address(&host).is_none();
    let dot = if has_subdomains { "." } else { "" };
    // The tools compare the path with that of the request, in which they escape fewer characters than Chromium.
    let path = if cookie.path.bytes().all(|byte| byte.is_ascii_graphic()) {
        Cow::Borrowed(cookie.path.as_str())
    } else {
        canonical_path(&cookie.path)
    };
    let (subdomains, secure) = (word(has_subdomains), word(cookie.secure));
    let end = match cookie.end() {
        Some(end) => end.floor().max(1.0).to_string(),
        None => SESSION_END.to_owned(),
    };
    let (name, value) = (cookie.name(), cookie.value());
    let line = format!("{dot}{host}\t{subdomains}\t{path}\t{secure}\t{end}\t{name}\t{value}\n");
    file.extend(line.bytes());
    if cookie.http_only {
        file.extend(HTTP_ONLY.bytes().chain(line.bytes()));
    }
}

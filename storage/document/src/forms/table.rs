//! The table of cookies that is copied from a browser's developer tools.
//!
//! A row has tabs between name, value, domain, path, expiry, size, `HttpOnly`, `Secure` and `SameSite`. The further
//! columns differ by browser and version, so partition and priority are found by their content. A row of titles is
//! optional, and decides on the order of the two flags.

use super::super::error::DocumentError;
use super::super::text::Text;
use super::cookie::{Content, Cookie, FLAG, Partition, flag, same_site};
use super::expiry::{self, NO_END};
use super::list::CookieList;
use super::refused;
use super::warnings::Warnings;

/// The columns up to the size. An editor may have removed the empty ones after it.
const MIN_COLUMNS: usize = 6;
/// More columns than any browser has.
const MAX_COLUMNS: usize = 24;

/// Whether the first line of a text is a row of the table, or its titles.
pub(super) fn is_table(text: &str) -> bool {
    rows(text).next().is_some_and(|(_, row)| {
        let has_path = row.get(3).is_some_and(|path| path.starts_with('/'));
        row.len() >= MIN_COLUMNS && (is_titles(&row) || (has_path && size(&row).is_some()))
    })
}

/// The cells of each line that is not empty, with the line's number.
fn rows(text: &str) -> impl Iterator<Item = (usize, Vec<&str>)> {
    let lines = (1_usize..).zip(text.lines());
    lines
        .filter(|(_, line)| !line.trim().is_empty())
        .map(|(number, line)| {
            let cells = line.split('\t').take(MAX_COLUMNS).map(str::trim);
            (number, cells.collect())
        })
}

fn is_titles(row: &[&str]) -> bool {
    let mut cells = row.iter().zip(["name", "value", "domain", "path"]);
    row.len() >= MIN_COLUMNS && cells.all(|(cell, title)| cell.eq_ignore_ascii_case(title))
}

/// The length of name and value together.
fn size(row: &[&str]) -> Option<usize> {
    row.get(5)?.parse().ok()
}

/// Reads a table.
pub(super) fn read(
    text: &str,
    list: &mut CookieList<'_>,
    warnings: &mut Warnings,
) -> Result<(), DocumentError> {
    let (mut is_secure_first, mut has_cookies) = (false, false);
    for (number, row) in rows(text) {
        if is_titles(&row) {
            is_secure_first = row
                .get(6)
                .is_some_and(|it| it.eq_ignore_ascii_case("secure"));
            continue;
        }
        let wrong = |what: String| refused(format!("line {number} of the cookie table: {what}"));
        let mut cookie = read_row(&row).map_err(wrong)?;
        if is_secure_first {
            std::mem::swap(&mut cookie.http_only, &mut cookie.secure);
        }
        let length = cookie.name().len().saturating_add(cookie.value().len());
        if size(&row).is_some_and(|size| size > length) {
            warnings.add(
                "cookies are shorter than their column Size, so their values may be cut off",
                cookie.name(),
            );
        }
        list.push(cookie, warnings)?;
        has_cookies = true;
    }
    if !has_cookies {
        return Err(refused("the cookie table has only its titles"));
    }
    Ok(())
}

fn read_row<'a>(row: &[&'a str]) -> Result<Cookie<'a>, String> {
    let [name, value, domain, path, end, _size, ..] = *row else {
        return Err(format!(
            "a row has name, value, domain, path, expiry and size with tabs between them, this one has {} columns",
            row.len()
        ));
    };
    let cell = |column: usize| row.get(column).copied().unwrap_or_default();
    let wrong = |column: &str, expected: &str| format!("the column {column} must be {expected}");
    // The word for a session cookie is in the browser's language.
    let expires = if end.contains(|char: char| char.is_numeric()) {
        expiry::of_text(end).ok_or_else(|| wrong("5 (expiry)", expiry::EXPECTED))?
    } else {
        NO_END.to_owned()
    };
    let further = row.get(9..).unwrap_or_default();
    let mut from_site = further.iter().skip_while(|cell| !cell.contains("://"));
    let partition = from_site.next().map(|site| Partition {
        site: (*site).to_owned(),
        has_cross_site_ancestor: from_site.next().and_then(|cell| flag(cell)).unwrap_or(true),
    });
    let priority = ["\"Low\"", "\"Medium\"", "\"High\""]
        .into_iter()
        .find(|json| further.contains(&json.trim_matches('"')))
        .map(|json| (Text::new(b"priority", false), json.as_bytes()));
    Ok(Cookie {
        name: Some(Content::plain(name.into())),
        value: Some(Content::plain(value.into())),
        domain: domain.to_owned(),
        path: path.to_owned(),
        expires,
        http_only: flag(cell(6)).ok_or_else(|| wrong("7 (HttpOnly)", FLAG))?,
        secure: flag(cell(7)).ok_or_else(|| wrong("8 (Secure)", FLAG))?,
        same_site: same_site(cell(8)),
        partition,
        rest: priority.into_iter().collect(),
    })
}

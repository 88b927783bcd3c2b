//! The table of cookies that is copied from a browser's developer tools, also by way of a spreadsheet.
//!
//! A row has tabs between name, value, domain, path, expiry, size, `HttpOnly`, `Secure` and `SameSite`. A row of titles
//! is optional, and may give another order. The further columns differ by browser and version, so partition and
//! priority are found by their content.

use std::borrow::Cow;

use super::super::error::DocumentError;
use super::super::text::Text;
use super::cookie::{Content, Cookie, FLAG, Partition, flag, same_site};
use super::expiry::{self, NO_END};
use super::list::CookieList;
use super::netscape::unquoted;
use super::refused;
use super::warnings::Warnings;

/// More columns than any browser has.
const MAX_COLUMNS: usize = 24;

/// What a column has.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Column {
    Name,
    Value,
    Domain,
    Path,
    Expiry,
    Size,
    HttpOnly,
    Secure,
    SameSite,
    Further,
}

/// The order without titles.
const USUAL: [Column; 9] = [
    Column::Name,
    Column::Value,
    Column::Domain,
    Column::Path,
    Column::Expiry,
    Column::Size,
    Column::HttpOnly,
    Column::Secure,
    Column::SameSite,
];

/// A row that ends before one of these columns is incomplete.
const NEVER_EMPTY: [Column; 5] = [
    Column::Name,
    Column::Domain,
    Column::Path,
    Column::Expiry,
    Column::Size,
];

impl Column {
    fn of_title(title: &str) -> Option<Self> {
        let letters = title.chars().filter(|char| char.is_alphanumeric());
        let word: String = letters.take(32).flat_map(char::to_lowercase).collect();
        Some(match word.as_str() {
            "name" => Self::Name,
            "value" => Self::Value,
            "domain" | "host" => Self::Domain,
            "path" => Self::Path,
            "size" => Self::Size,
            "httponly" | "http" => Self::HttpOnly,
            "secure" => Self::Secure,
            "samesite" => Self::SameSite,
            "priority" | "crosssite" | "lastaccessed" => Self::Further,
            word if word.starts_with("partition") => Self::Further,
            word if word.starts_with("expir") => Self::Expiry,
            _ => return None,
        })
    }
}

/// The columns that a row of titles names. If it begins as usual, an unknown title stands for the usual column.
fn titles(cells: &[&str]) -> Option<Vec<Column>> {
    let mut named: Vec<_> = cells.iter().map(|cell| Column::of_title(cell)).collect();
    named.resize(MAX_COLUMNS, None);
    let has = |column: &Column| named.contains(&Some(*column));
    if !USUAL.iter().take(3).all(has) {
        return None;
    }
    let is_usual = named
        .iter()
        .zip(USUAL)
        .take(4)
        .all(|(named, usual)| *named == Some(usual));
    let columns = named.iter().enumerate().map(|(position, named)| {
        let usual = USUAL
            .get(position)
            .filter(|usual| {
                is_usual && !has(usual) && (position < cells.len() || has(&Column::Size))
            })
            .copied();
        named.or(usual).unwrap_or(Column::Further)
    });
    Some(columns.collect())
}

/// Whether the first line of a text is a row of the table, or its titles.
pub(super) fn is_table(text: &str) -> bool {
    rows(text).next().is_some_and(|(_, cells)| {
        let row = Row {
            cells: &cells,
            columns: &USUAL,
        };
        titles(&cells).is_some()
            || (row.cell(Column::Path).starts_with('/') && row.size().is_some())
    })
}

/// The cells of each line that is not empty, with the line's number.
fn rows(text: &str) -> impl Iterator<Item = (usize, Vec<&str>)> {
    let lines = (1_usize..).zip(text.lines());
    lines
        .filter(|(_, line)| line.contains(|char: char| char != '"' && !char.is_whitespace()))
        .map(|(number, line)| {
            let cells = line.split('\t').take(MAX_COLUMNS).map(str::trim);
            (number, cells.collect())
        })
}

fn plain(cell: &str) -> Cow<'_, str> {
    unquoted(cell).map_or(Cow::Borrowed(cell), Cow::Owned)
}

/// Reads a table.
pub(super) fn read(
    text: &str,
    list: &mut CookieList<'_>,
    warnings: &mut Warnings,
) -> Result<(), DocumentError> {
    let (mut columns, mut has_cookies) = (USUAL.to_vec(), false);
    for (number, cells) in rows(text) {
        if let Some(named) = titles(&cells) {
            columns = named;
            for (column, title) in [(Column::Secure, "Secure"), (Column::HttpOnly, "HttpOnly")] {
                if !columns.contains(&column) {
                    warnings.add(
                        "the table lacks a column, so no cookie has this flag",
                        title,
                    );
                }
            }
            continue;
        }
        let row = Row {
            cells: &cells,
            columns: &columns,
        };
        let wrong = |what: String| refused(format!("line {number} of the cookie table: {what}"));
        let cookie = row.cookie().map_err(wrong)?;
        let length = cookie.name().len().saturating_add(cookie.value().len());
        if row.size().is_some_and(|size| size > length) {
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

/// The row of one cookie. An editor may have removed the empty cells at its end.
struct Row<'a> {
    cells: &'a [&'a str],
    columns: &'a [Column],
}

impl<'a> Row<'a> {
    fn raw(&self, column: Column) -> Option<&'a str> {
        let position = self.columns.iter().position(|known| *known == column)?;
        self.cells.get(position).copied()
    }

    fn cell(&self, column: Column) -> Cow<'a, str> {
        plain(self.raw(column).unwrap_or_default())
    }

    /// The length of name and value together.
    fn size(&self) -> Option<usize> {
        self.cell(Column::Size).parse().ok()
    }

    /// A cookie's value may have quotes of its own. The name's quotes, the size, or doubled quotes show a spreadsheet's.
    fn value(&self) -> Cow<'a, str> {
        let [name, value] =
            [Column::Name, Column::Value].map(|column| self.raw(column).unwrap_or_default());
        let is_quoted = name.starts_with('"')
            || match self.size() {
                Some(size) => size < name.len().saturating_add(value.len()),
                None => value.len() > 2 && value.contains("\"\""),
            };
        if is_quoted {
            plain(value)
        } else {
            value.into()
        }
    }

    fn cookie(&self) -> Result<Cookie<'a>, String> {
        let is_cut_off =
            |column: &Column| self.columns.contains(column) && self.raw(*column).is_none();
        if NEVER_EMPTY.iter().any(is_cut_off) {
            return Err(format!(
                "a row has name, value, domain, path, expiry and size with tabs between them, this one has {} columns",
                self.cells.len()
            ));
        }
        let wrong =
            |column: &str, expected: &str| format!("the column {column} must be {expected}");
        let (path, end) = (self.cell(Column::Path), self.cell(Column::Expiry));
        // The word for a session cookie is in the browser's language.
        let expires = if end.contains(char::is_numeric) {
            expiry::of_text(&end).ok_or_else(|| wrong("Expires", expiry::EXPECTED))?
        } else {
            NO_END.to_owned()
        };
        let columns = self
            .columns
            .iter()
            .chain(std::iter::repeat(&Column::Further));
        let further: Vec<_> = columns
            .zip(self.cells)
            .filter(|(column, _)| **column == Column::Further)
            .map(|(_, cell)| plain(cell))
            .collect();
        let mut from_site = further.iter().skip_while(|cell| !cell.contains("://"));
        let partition = from_site.next().map(|site| Partition {
            site: site.to_string(),
            has_cross_site_ancestor: from_site.next().and_then(|cell| flag(cell)).unwrap_or(true),
        });
        let priority = ["\"Low\"", "\"Medium\"", "\"High\""]
            .into_iter()
            .find(|json| further.iter().any(|cell| cell == json.trim_matches('"')))
            .map(|json| (Text::new(b"priority", false), json.as_bytes()));
        Ok(Cookie {
            name: Some(Content::plain(self.cell(Column::Name))),
            value: Some(Content::plain(self.value())),
            domain: self.cell(Column::Domain).into_owned(),
            path: if path.is_empty() {
                "/".to_owned()
            } else {
                path.into_owned()
            },
            expires,
            http_only: flag(&self.cell(Column::HttpOnly)).ok_or_else(|| wrong("HttpOnly", FLAG))?,
            secure: flag(&self.cell(Column::Secure)).ok_or_else(|| wrong("Secure", FLAG))?,
            same_site: same_site(&self.cell(Column::SameSite)),
            partition,
            rest: priority.into_iter().collect(),
        })
    }
}

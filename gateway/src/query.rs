//! Parses the query of a request.
//!
//! Of a repeated name, the first value counts. Unknown names are ignored, as by the reference server. Both get a
//! warning. A broken escape, or text that is not UTF-8 after decoding, is an error.

use std::borrow::Cow;

/// Most parameters of one request.
pub const MAX_PARAMETERS: usize = 64;
/// Most names in one warning.
const MAX_SHOWN_NAMES: usize = 5;
/// Most bytes of a name in a warning. A longer one is not shown, because it may be a key or a token.
const MAX_SHOWN_BYTES: usize = 24;

/// Why a query is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadQuery {
    /// A percent sign without two hexadecimal digits after it.
    #[error("a percent escape is broken")]
    Escape,
    /// Not UTF-8 after decoding.
    #[error("a value is not UTF-8")]
    Utf8,
    /// More than [`MAX_PARAMETERS`].
    #[error("more than {MAX_PARAMETERS} parameters")]
    TooMany,
}

/// Decoded names and values, in the order in which they were sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query<'a>(Vec<(Cow<'a, str>, Cow<'a, str>)>);

impl<'a> Query<'a> {
    /// Parses the text after the question mark.
    ///
    /// # Errors
    /// See [`BadQuery`].
    pub fn parse(text: &'a str) -> Result<Self, BadQuery> {
        let mut pairs = Vec::new();
        for part in text.split('&').filter(|part| !part.is_empty()) {
            if pairs.len() == MAX_PARAMETERS {
                return Err(BadQuery::TooMany);
            }
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            pairs.push((
                decode(name, PlusSign::IsSpace)?,
                decode(value, PlusSign::IsSpace)?,
            ));
        }
        Ok(Self(pairs))
    }

    /// The first value of a name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        let pair = self.0.iter().find(|(other, _)| other == name);
        pair.map(|(_, value)| value.as_ref())
    }

    /// Whether a name has different values.
    pub(crate) fn is_repeated(&self, name: &str) -> bool {
        let (first, mut pairs) = (self.get(name), self.0.iter());
        pairs.any(|(other, value)| other == name && first != Some(value.as_ref()))
    }

    /// The warnings for what a route with the parameters `known` ignores. They are printable ASCII, and show no value.
    #[must_use]
    pub fn ignored(&self, known: &[&str]) -> Vec<String> {
        let (mut unknown, mut repeated) = (Vec::new(), Vec::new());
        for (name, value) in &self.0 {
            let name: &str = name;
            let names = if !known.contains(&name) {
                &mut unknown
            } else if self.get(name) != Some(&**value) {
                &mut repeated
            } else {
                continue;
            };
            if !names.contains(&name) {
                names.push(name);
            }
        }
        let mut warnings = Vec::new();
        if !unknown.is_empty() {
            let taken = if known.is_empty() {
                "none".to_owned()
            } else {
                known.join(", ")
            };
            let unknown = shown(&unknown);
            warnings.push(format!(
                "unknown query parameters are ignored: {unknown}; this route takes {taken}"
            ));
        }
        if !repeated.is_empty() {
            let repeated = shown(&repeated);
            warnings.push(format!(
                "repeated query parameters are ignored after their first value: {repeated}"
            ));
        }
        warnings
    }
}

/// The first names in backticks, and the number of the others.
fn shown(names: &[&str]) -> String {
    let visible = |char: char| if matches!(char, ' '..='~') { char } else { '?' };
    let quoted = |name: &&str| {
        if name.len() > MAX_SHOWN_BYTES {
            "a long name".to_owned()
        } else {
            format!("`{}`", name.chars().map(visible).collect::<String>())
        }
    };
    let first: Vec<String> = names.iter().take(MAX_SHOWN_NAMES).map(quoted).collect();
    match names.len() - first.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

/// The meaning of a plus sign.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlusSign {
    /// A space, in queries.
    IsSpace,
    /// Itself, in paths.
    IsPlus,
}

/// Decodes percent escapes.
///
/// # Errors
/// [`BadQuery::Escape`], [`BadQuery::Utf8`].
pub fn decode(text: &str, plus: PlusSign) -> Result<Cow<'_, str>, BadQuery> {
    let special = |byte: u8| byte == b'%' || (byte == b'+' && plus == PlusSign::IsSpace);
    if !text.bytes().any(special) {
        return Ok(Cow::Borrowed(text));
    }
    let mut out = Vec::with_capacity(text.len());
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        out.push(match byte {
            b'+' if plus == PlusSign::IsSpace => b' ',
            b'%' => {
                let digits = [bytes.next(), bytes.next()].map(|digit| digit.and_then(hex_digit));
                let [Some(high), Some(low)] = digits else {
                    return Err(BadQuery::Escape);
                };
                (high << 4) | low
            }
            other => other,
        });
    }
    let text = String::from_utf8(out).map_err(|_not_utf8| BadQuery::Utf8)?;
    Ok(Cow::Owned(text))
}

fn hex_digit(byte: u8) -> Option<u8> {
    u8::try_from(char::from(byte).to_digit(16)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_value_counts_and_escapes_are_decoded() {
        let query = Query::parse("tag=a%20b+c&tag=x&&limit&n%61me=%C3%A9").expect("reads");
        assert_eq!(query.get("tag"), Some("a b c"));
        assert_eq!(query.get("limit"), Some(""));
        assert_eq!(query.get("name"), Some("\u{e9}"));
        assert_eq!(query.get("offset"), None);
    }

    #[test]
    fn broken_escapes_and_wrong_bytes_are_refused() {
        assert_eq!(Query::parse("a=%"), Err(BadQuery::Escape));
        assert_eq!(Query::parse("a=%4"), Err(BadQuery::Escape));
        assert_eq!(Query::parse("a=%zz"), Err(BadQuery::Escape));
        assert_eq!(Query::parse("a=%ff"), Err(BadQuery::Utf8));
        assert_eq!(
            Query::parse(&"a&".repeat(MAX_PARAMETERS + 1)),
            Err(BadQuery::TooMany)
        );
    }
}

//! Finds credentials in values: JWTs anywhere, and strings that are named like a token.
//!
//! Only the token counts, not the JSON around it, so an application's other state can change beside it. The rule for
//! names is narrow, because a value that is mistaken for a credential makes its change look like a new login. No
//! signature is checked.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use memchr::memmem::Finder;

use super::tally::{End, Seed, Tally, chain, hash};
use crate::error::DocumentError;
use crate::object::Object;
use crate::parse::moment;
use crate::token::Kind;
use crate::tokenizer::Reader;

/// Most levels of JSON within strings that are read. Below them, only JWTs are found.
const MAX_NESTING: u8 = 3;
/// Most bytes of the encoded claims of a JWT.
const MAX_CLAIMS_BYTES: usize = 64 * 1024;
/// Words in the names of values that describe a token, or that are no part of a login.
const NO_TOKEN_WORDS: [&str; 5] = ["csrf", "xsrf", "expir", "lastrefresh", "last_refresh"];
/// The same at the end of a name.
const NO_TOKEN_ENDINGS: [&str; 8] = [
    "type",
    "time",
    "timestamp",
    "_at",
    "url",
    "uri",
    "endpoint",
    "keys",
];
/// The members that have the token, in an object that is named like one.
const TOKEN_MEMBERS: [&str; 4] = ["value", "secret", "data", "access"];

/// The dot before the claims of a JWT, and `{"` in Base64.
static CLAIMS: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(".eyJ"));
/// "token" and "refresh" in all usual letter cases.
static NAME_PARTS: LazyLock<[Finder<'static>; 4]> =
    LazyLock::new(|| ["oken", "OKEN", "efresh", "EFRESH"].map(Finder::new));

/// Whether a text has a word, in any letter case.
pub(super) fn has_word(text: &[u8], word: &str) -> bool {
    text.windows(word.len())
        .any(|part| part.eq_ignore_ascii_case(word.as_bytes()))
}

/// Whether a name has "token" or ends with "refresh", and is not that of a fact about a token.
pub(super) fn is_token_name(name: &[u8]) -> bool {
    let ends_with = |word: &str| {
        let ending = name.get(name.len().saturating_sub(word.len())..);
        ending.is_some_and(|ending| ending.eq_ignore_ascii_case(word.as_bytes()))
    };
    (has_word(name, "token") || ends_with("refresh"))
        && !NO_TOKEN_WORDS.into_iter().any(|word| has_word(name, word))
        && !NO_TOKEN_ENDINGS.into_iter().any(ends_with)
}

/// The credentials in a canonical JSON value that is stored under `name`.
pub(super) fn in_value(name: &[u8], json: &[u8]) -> Result<Tally, DocumentError> {
    let (mut found, is_named) = (Tally::default(), is_token_name(name));
    // Most values have no credentials, and a search is much faster than a parse.
    if is_named
        || CLAIMS.find(json).is_some()
        || NAME_PARTS.iter().any(|part| part.find(json).is_some())
    {
        search(
            &mut Reader::for_checked_text(json, ""),
            is_named,
            MAX_NESTING,
            &mut found,
        )?;
    }
    Ok(found.named(name))
}

/// The recursion is limited by the depth of documents, times `nesting`.
fn search(
    reader: &mut Reader<'_>,
    is_named: bool,
    nesting: u8,
    found: &mut Tally,
) -> Result<(), DocumentError> {
    match reader.kind()? {
        Kind::Object => {
            reader.enter_object()?;
            while let Some(key) = reader.next_key()? {
                let inherits = is_named && TOKEN_MEMBERS.iter().any(|name| key.is(name));
                let mut member = Tally::default();
                search(
                    reader,
                    inherits || is_token_name(key.raw()),
                    nesting,
                    &mut member,
                )?;
                found.add(member.named(key.raw()));
            }
        }
        Kind::Array => {
            reader.enter_array()?;
            while reader.next_item()? {
                search(reader, is_named, nesting, found)?;
            }
        }
        Kind::Text => found.add(in_string(&reader.text()?.content(), is_named, nesting)),
        Kind::Number | Kind::Boolean | Kind::Null => reader.skip()?,
    }
    Ok(())
}

fn in_string(text: &[u8], is_named: bool, nesting: u8) -> Tally {
    if let (Some(b'{' | b'[' | b'"'), Some(nesting)) = (text.first(), nesting.checked_sub(1)) {
        let (mut reader, mut found) = (Reader::for_checked_text(text, ""), Tally::default());
        if search(&mut reader, is_named, nesting, &mut found).is_ok() && reader.is_at_end() {
            return found;
        }
    }
    let mut found = jwts(text);
    let is_blank = matches!(text, b"" | b"null" | b"undefined" | b"true" | b"false");
    if is_named && !is_blank && found.end.is_none() {
        found.add_credential(hash(Seed::Token, text), End::Unknown);
    }
    found
}

/// The JWTs in a text. Dots end each part that is read, so the cost is linear.
pub(super) fn jwts(mut text: &[u8]) -> Tally {
    let is_delimiter = |byte: &u8| !byte.is_ascii_alphanumeric() && !matches!(byte, b'-' | b'_');
    let mut found = Tally::default();
    // In a short text, the search for one byte is many times faster.
    if memchr::memchr(b'.', text).is_none() {
        return found;
    }
    while let Some(dot) = CLAIMS.find(text)
        && let Some((before, [_dot, after @ ..])) = text.split_at_checked(dot)
    {
        text = after;
        let header = before.rsplit(is_delimiter).next().unwrap_or_default();
        let mut parts = after.split(is_delimiter);
        if let (Some(claims), Some(signature)) = (parts.next(), parts.next())
            && after.get(claims.len()) == Some(&b'.')
            // `e30` is an empty header.
            && (has_word(header, "eyJ") || header.ends_with(b"e30"))
            && let Some(end) = end_of(claims)
        {
            found.add_credential(chain(hash(Seed::Token, claims), signature), end);
        }
    }
    found
}

/// The end in encoded claims; `None` if they are no JSON object.
fn end_of(claims: &[u8]) -> Option<End> {
    if claims.len() > MAX_CLAIMS_BYTES {
        return None;
    }
    let json = URL_SAFE_NO_PAD.decode(claims).ok()?;
    let expiry = Object::read(&json).ok()?.get("exp");
    Some(expiry.and_then(moment).map_or(End::Unknown, End::At))
}

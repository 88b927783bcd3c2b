//! Recognizes the body of a PSP client without parsing it. The session's leader parses it, once.
//!
//! An object is in no other form if its first keys are a document's, and it has none of a storage state's `indexedDB`,
//! `opfs` and `credentials`, which is a search for three words. Its first cookie shows that it has a usable one. A
//! doubtful or empty body is left to the import.

use std::sync::LazyLock;

use memchr::memmem::Finder;

use super::super::error::DocumentError;
use super::super::parse::GENERATED_FIELDS;
use super::super::token::Kind;
use super::super::tokenizer::Reader;
use super::kind::is_only_of_document;
use super::unicode::BYTE_ORDER_MARK;

/// The members of a write's answer, other than `session`.
pub(super) const ANSWER_FIELDS: [&str; 4] = ["id", "status", "warnings", "pspName"];

static COOKIES: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\"cookies\""));
static ORIGINS_AFTER_LIST: LazyLock<Finder<'static>> =
    LazyLock::new(|| Finder::new(b"],\"origins\":"));
static DATABASES: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\"indexedDB\""));
static PASSKEYS: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\"credentials\""));
static FILES: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\"opfs\""));

/// Whether the body can go to the store as it is. `false` means that only [`import`](super::import()) can tell.
#[must_use]
pub fn is_plain_psp(body: &[u8]) -> bool {
    let body = body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(body);
    match body.trim_ascii_start() {
        // UTF-16.
        [_, 0, ..] => false,
        object @ [b'{', ..] => {
            begins_as_document(object) == Ok(true)
                && !has_outside_notes(&FILES, object)
                && !has_outside_notes(&PASSKEYS, object)
                && !has_databases(object)
        }
        _ => false,
    }
}

/// Reads keys until it has seen the first cookie and a field that only a document has. A cookie has a `name`, too.
fn begins_as_document(object: &[u8]) -> Result<bool, DocumentError> {
    let (mut is_document, mut awaits_cookies) = (false, COOKIES.find(object).is_some());
    let mut may_be_cookie = true;
    let mut reader = Reader::for_checked_text(object, "");
    reader.enter_object()?;
    while let Some(key) = reader.next_key()? {
        if key.is("cookies") {
            let place = reader.position();
            if !begins_with_usable_cookie(&mut reader)? {
                return Ok(false);
            }
            if is_followed_by_origins(object.get(place.at..).unwrap_or_default()) {
                return Ok(true);
            }
            reader.rewind(place);
            (awaits_cookies, may_be_cookie) = (false, false);
        } else if key.is("value") && may_be_cookie {
            return Ok(false);
        } else if is_only_of_document(key, matches!(reader.kind()?, Kind::Object | Kind::Null)) {
            is_document = true;
            may_be_cookie &= key.is("name");
        } else {
            let mut neutral = ANSWER_FIELDS.iter().chain(&GENERATED_FIELDS);
            if !is_document && !key.is("version") && !neutral.any(|name| key.is(name)) {
                return Ok(false);
            }
        }
        if is_document && !awaits_cookies && !may_be_cookie {
            break;
        }
        reader.skip()?;
    }
    Ok(true)
}

/// Whether the list at the start of `rest` has no list inside, and `origins` is the next key. Most logins begin so, and
/// a search is quicker than a walk.
fn is_followed_by_origins(rest: &[u8]) -> bool {
    let Some(list) = rest.strip_prefix(b"[") else {
        return false;
    };
    let end = ORIGINS_AFTER_LIST.find(list);
    end.is_some_and(|end| memchr::memchr(b'[', list).is_none_or(|next| end < next))
}

/// Whether the first cookie has a name and a domain, or there is none.
fn begins_with_usable_cookie(reader: &mut Reader<'_>) -> Result<bool, DocumentError> {
    if reader.kind()? != Kind::Array {
        return Ok(true);
    }
    reader.enter_array()?;
    if !reader.next_item()? {
        return Ok(true);
    }
    let (mut has_name, mut has_domain) = (false, false);
    reader.enter_object()?;
    while let Some(key) = reader.next_key()? {
        let value = reader.capture()?.text;
        has_name |= key.is("name") && value.starts_with(b"\"") && value != b"\"\"";
        has_domain |=
            key.is("domain") && matches!(value, [b'"', b'.' | b'0'..=b'[' | b'a'..=b'z', ..]);
        if has_name && has_domain {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the body may have this key of a storage state. A document that was made from one has it in a note's `extra`.
fn has_outside_notes(key: &Finder<'_>, object: &[u8]) -> bool {
    key.find_iter(object).any(|at| {
        let before = object.get(..at).unwrap_or_default();
        !before.ends_with(b"\"extra\":{")
    })
}

/// Whether an origin may have `indexedDB`. A document has this key at its top level.
fn has_databases(object: &[u8]) -> bool {
    // Only one key is followed to the end of its object, so the cost is linear.
    let mut has_followed = false;
    DATABASES.find_iter(object).any(|at| {
        let after = object.get(at.saturating_add(DATABASES.needle().len())..);
        let Some(value) = after.and_then(|after| skip(after, &[b":"])) else {
            return false;
        };
        // Playwright's databases do not name their origin.
        if skip(value, &[b"[", b"{", b"\"origin\""]).is_some() {
            return false;
        }
        std::mem::replace(&mut has_followed, true) || !closes_the_body(value)
    })
}

/// The text after these tokens; `None` if it begins otherwise.
fn skip<'a>(text: &'a [u8], tokens: &[&[u8]]) -> Option<&'a [u8]> {
    let next = |rest: &'a [u8], token: &&[u8]| rest.trim_ascii_start().strip_prefix(*token);
    tokens.iter().try_fold(text, next)
}

/// Whether the object in which `rest` begins is the outermost one.
fn closes_the_body(mut rest: &[u8]) -> bool {
    let mut depth = 0_usize;
    while let Some((byte, after)) = rest.split_first() {
        rest = after;
        match byte {
            b'"' => rest = after_string(rest),
            b'{' => depth = depth.saturating_add(1),
            b'}' if depth == 0 => break,
            b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    rest.trim_ascii_start().is_empty()
}

fn after_string(mut rest: &[u8]) -> &[u8] {
    while let Some(at) = memchr::memchr2(b'"', b'\\', rest) {
        match rest.get(at..) {
            Some([b'"', after @ ..]) => return after,
            Some([_, _, after @ ..]) => rest = after,
            _ => break,
        }
    }
    &[]
}

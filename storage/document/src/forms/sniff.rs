//! Recognizes the body of a PSP client without parsing it. The session's leader parses it, once.
//!
//! An object can only be in another form if it is the answer of a write, or an origin has `indexedDB` or `opfs`. The
//! first needs a look at the first keys, the second a search for two words. A doubtful or empty body is left to the
//! import.

use std::sync::LazyLock;

use memchr::memmem::Finder;

use super::super::error::DocumentError;
use super::super::tokenizer::Reader;
use super::unicode::BYTE_ORDER_MARK;

/// The members of a write's answer, other than `session`.
pub(super) const ANSWER_FIELDS: [&str; 4] = ["id", "status", "warnings", "pspName"];

static DATABASES: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\"indexedDB\""));
static FILES: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\"opfs\""));

/// Whether the body can go to the store as it is. `false` means that only [`import`](super::import()) can tell.
#[must_use]
pub fn is_plain_psp(body: &[u8]) -> bool {
    let body = body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(body);
    match body.trim_ascii_start() {
        // UTF-16.
        [_, 0, ..] => false,
        object @ [b'{', ..] => {
            begins_as_answer(object) == Ok(false) && !has_files(object) && !has_databases(object)
        }
        _ => false,
    }
}

fn begins_as_answer(object: &[u8]) -> Result<bool, DocumentError> {
    let mut reader = Reader::for_checked_text(object, "");
    reader.enter_object()?;
    while let Some(key) = reader.next_key()? {
        if !ANSWER_FIELDS.iter().any(|name| key.is(name)) {
            return Ok(key.is("session"));
        }
        reader.skip()?;
    }
    Ok(false)
}

/// Whether an origin may have `opfs`. A document that was made from a storage state has it in a note's `extra`.
fn has_files(object: &[u8]) -> bool {
    FILES.find_iter(object).any(|at| {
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

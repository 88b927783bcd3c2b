//! Reads the members of an object's text and writes them into another one.
//!
//! Values are copied as sent. A duplicate key counts once, at its first position with its last value, as in JavaScript.

use std::collections::BTreeMap;

use super::error::DocumentError;
use super::text::Text;
use super::token::Kind;
use super::tokenizer::Reader;

/// The members of an object's text, each key once. Empty for a value of another type.
///
/// # Errors
/// When the text is not JSON.
pub(crate) fn members(object: &[u8]) -> Result<Vec<(Text<'_>, &[u8])>, DocumentError> {
    let mut reader = Reader::for_checked_text(object, "");
    let mut members: Vec<(Text<'_>, &[u8])> = Vec::new();
    if object.is_empty() || reader.kind()? != Kind::Object {
        return Ok(members);
    }
    reader.enter_object()?;
    while let Some(key) = reader.next_key()? {
        members.push((key, reader.capture()?.text));
    }
    // The reader has noted whether there can be duplicate keys.
    if reader.flags().is_non_canonical {
        members = without_duplicates(members);
    }
    Ok(members)
}

/// Removes duplicate keys: each key stays at its first position with its last value.
pub(crate) fn without_duplicates<V>(members: Vec<(Text<'_>, V)>) -> Vec<(Text<'_>, V)> {
    let mut places = BTreeMap::new();
    let mut kept: Vec<(Text<'_>, V)> = Vec::new();
    for (key, value) in members {
        let place = *places.entry(key.content()).or_insert(kept.len());
        match kept.get_mut(place) {
            Some(first) => first.1 = value,
            None => kept.push((key, value)),
        }
    }
    kept
}

/// Appends a key as it was sent, and a colon.
pub(crate) fn push_key(out: &mut Vec<u8>, key: Text<'_>) {
    out.push(b'"');
    out.extend_from_slice(key.raw());
    out.extend_from_slice(b"\":");
}

/// Appends the brace or comma before the next member of an object that is being written.
pub(crate) fn begin_member(object: &mut Vec<u8>) {
    object.push(if object.is_empty() { b'{' } else { b',' });
}

/// Closes an object that is being written. Without members, the text stays empty.
pub(crate) fn end_object(object: &mut Vec<u8>) {
    if !object.is_empty() {
        object.push(b'}');
    }
}

/// The text between the braces of an object; `None` if it has no members.
pub(crate) fn members_text(object: &[u8]) -> Option<&[u8]> {
    object
        .strip_prefix(b"{")?
        .strip_suffix(b"}")
        .filter(|members| !members.is_empty())
}

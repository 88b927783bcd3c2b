//! Reads the members of an object's text and writes them into another one.
//!
//! Values are copied as sent. A duplicate key counts once, at its first position with its last value, as in JavaScript.

use super::error::DocumentError;
use super::object::Object;
use super::size_limit::check_field_count;
use super::text::Text;

/// The members of an object that is converted, such as a cookie, each key once. Empty for a value of another type.
///
/// A conversion copies this list several times, so its length is limited. Use [`Object`] for a map such as
/// localStorage, and for a document that is not converted.
///
/// # Errors
/// When the text is not JSON, or the object has too many members.
pub(crate) fn members(object: &[u8]) -> Result<Vec<(Text<'_>, &[u8])>, DocumentError> {
    let object = Object::read(object)?;
    check_field_count(object.iter().len())?;
    Ok(object.iter().collect())
}

/// Appends a comma, unless `out` is empty or an array or object has just begun.
pub(crate) fn separate(out: &mut Vec<u8>) {
    if !matches!(out.last(), None | Some(b'[' | b'{')) {
        out.push(b',');
    }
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

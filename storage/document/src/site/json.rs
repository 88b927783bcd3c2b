//! Lists, strings and hashes of JSON that a reader has accepted.

use std::borrow::Cow;

use super::tally::{Seed, chain, hash};
use crate::canonical;
use crate::error::DocumentError;
use crate::object::Object;
use crate::text::Text;
use crate::token::{Kind, Raw};
use crate::tokenizer::Reader;

/// Passes each element of a list to `each`. Any other value has no elements.
pub(super) fn for_each_item<'a>(
    list: Option<&'a [u8]>,
    mut each: impl FnMut(Raw<'a>) -> Result<(), DocumentError>,
) -> Result<(), DocumentError> {
    if let Some(list @ [b'[', ..]) = list {
        let mut reader = Reader::for_checked_text(list, "");
        reader.enter_array()?;
        while reader.next_item()? {
            each(reader.capture()?)?;
        }
    }
    Ok(())
}

/// The value, if it is a string.
pub(super) fn as_text(json: &[u8]) -> Option<Text<'_>> {
    let raw = json.strip_prefix(b"\"")?.strip_suffix(b"\"")?;
    Some(Text::new(raw, raw.contains(&b'\\')))
}

/// The member of an object, if it is a string.
pub(super) fn string_member<'a>(object: &Object<'a>, name: &str) -> Option<Cow<'a, str>> {
    object.get(name).and_then(as_text).map(Text::lossy)
}

/// The default in place of the error for a wrong type.
pub(super) fn unless_wrong_type<T: Default>(
    result: Result<T, DocumentError>,
) -> Result<T, DocumentError> {
    match result {
        Err(DocumentError::WrongType { .. }) => Ok(T::default()),
        other => other,
    }
}

/// A value without whitespace, as `JSON.stringify` prints it.
pub(super) fn canonical(raw: Raw<'_>) -> Result<Cow<'_, [u8]>, DocumentError> {
    if raw.flags.is_non_canonical {
        reprint(raw.text).map(Cow::Owned)
    } else {
        Ok(Cow::Borrowed(raw.text))
    }
}

/// Any value as `JSON.stringify` prints it.
pub(super) fn reprint(json: &[u8]) -> Result<Vec<u8>, DocumentError> {
    let mut printed = Vec::new();
    canonical::stream(json, |part| printed.extend_from_slice(part))?;
    Ok(printed)
}

/// The hash of a [`canonical()`] value. The order of an object's members does not count.
pub(super) fn value_hash(json: &[u8]) -> Result<u64, DocumentError> {
    if matches!(json.first(), Some(b'{' | b'[')) {
        next_hash(&mut Reader::for_checked_text(json, ""))
    } else {
        Ok(hash(Seed::Json, json))
    }
}

/// The recursion is limited by the depth of documents.
fn next_hash(reader: &mut Reader<'_>) -> Result<u64, DocumentError> {
    let mut all = 0_u64;
    match reader.kind()? {
        Kind::Object => {
            reader.enter_object()?;
            while let Some(key) = reader.next_key()? {
                all = all.wrapping_add(chain(next_hash(reader)?, key.raw()));
            }
            Ok(chain(all, b"{}"))
        }
        Kind::Array => {
            reader.enter_array()?;
            while reader.next_item()? {
                all = chain(all, &next_hash(reader)?.to_le_bytes());
            }
            Ok(chain(all, b"[]"))
        }
        Kind::Text | Kind::Number | Kind::Boolean | Kind::Null => {
            Ok(hash(Seed::Json, reader.capture()?.text))
        }
    }
}

//! Tells the answer of a write and a storage state from a PSP document.
//!
//! The first two replace the whole login, whereas a document is merged. So an object is a document in case of doubt.

use super::super::error::DocumentError;
use super::super::field::Field;
use super::super::members::members;
use super::super::playwright::{Members, field};
use super::super::text::Text;
use super::import::for_each;

/// What a JSON object is.
pub(super) enum ObjectKind<'a> {
    /// The answer of a write, with its `session`.
    Answer(&'a [u8]),
    /// A storage state.
    State,
    /// A PSP document with an origin that has `indexedDB` or `opfs`.
    Mixed,
    /// Any other object.
    Document,
}

/// Whether a top-level key names content of a document.
pub(super) fn is_of_document(key: Text<'_>) -> bool {
    Field::of_key(key).is_some() || key.is("timestamps")
}

/// The kind of the object with these members.
pub(super) fn kind_of<'a>(object: &Members<'a>) -> Result<ObjectKind<'a>, DocumentError> {
    if let Some(session @ [b'{', ..]) = value(object, "session")
        && value(object, "id").is_some()
        && value(object, "status").is_some()
        && !object.iter().any(|(key, _)| is_of_document(*key))
    {
        return Ok(ObjectKind::Answer(session));
    }
    let Some(origins @ [b'[', ..]) = value(object, "origins") else {
        return Ok(ObjectKind::Document);
    };
    let mut is_psp = !matches!(value(object, "cookies"), Some([b'[', ..]))
        || has_any(object, &["id", "version", "checksum"])
        || object
            .iter()
            .any(|(key, _)| is_of_document(*key) && !key.is("cookies") && !key.is("origins"));
    let mut has_state_storage = false;
    for_each(origins, "origins", |_, origin| {
        let origin = members(origin)?;
        has_state_storage |= value(&origin, "indexedDB")
            .or_else(|| value(&origin, "opfs"))
            .is_some();
        is_psp = is_psp || has_psp_storage(&origin)?;
        Ok(())
    })?;
    Ok(match (has_state_storage, is_psp) {
        (true, false) => ObjectKind::State,
        (true, true) => ObjectKind::Mixed,
        (false, _) => ObjectKind::Document,
    })
}

/// Whether an origin has storage that Playwright does not write.
fn has_psp_storage(origin: &Members<'_>) -> Result<bool, DocumentError> {
    let mut is_psp = has_any(origin, &["sessionStorage"]);
    match value(origin, "localStorage") {
        Some([b'{', ..]) => is_psp = true,
        Some(entries @ [b'[', ..]) => for_each(entries, "localStorage", |_, entry| {
            is_psp |= has_any(&members(entry)?, &["key", "size", "truncated"]);
            Ok(())
        })?,
        Some(_) | None => {}
    }
    Ok(is_psp)
}

fn has_any(object: &Members<'_>, names: &[&str]) -> bool {
    object
        .iter()
        .any(|(key, _)| names.iter().any(|name| key.is(name)))
}

/// A member that is not null.
fn value<'a>(object: &Members<'a>, name: &str) -> Option<&'a [u8]> {
    field(object, name).filter(|value| *value != b"null")
}

//! Finds the value of one cookie or storage key.

use super::addresses::with_cookie_addresses;
use super::changes::shortened;
use super::entries::{EntryKind, WALKS};
use super::json::string_member;
use crate::error::DocumentError;
use crate::object::Object;
use crate::sections::Sections;
use crate::text::Text;

/// Where an entry has its value.
#[derive(Clone, Copy)]
pub(super) enum Value<'a> {
    /// In the member `value` of this JSON object.
    Member(&'a [u8]),
    /// It is this string.
    Text(Text<'a>),
}

/// The value of the entry that [`super::changes()`] names so. Of several, it is the last one, which a browser keeps.
/// Databases, files and passkeys have none.
///
/// # Errors
/// When a stored section is not JSON.
pub fn value_of(
    sections: &Sections,
    kind: EntryKind,
    location: &str,
    name: &str,
) -> Result<Option<String>, DocumentError> {
    let addressed = with_cookie_addresses(sections);
    let sections = addressed
        .as_ref()
        .map_or(sections, |document| &document.sections);
    let mut found = None;
    for walk in WALKS {
        walk(sections, &mut |entry| {
            if entry.kind == kind
                && shortened(entry.name) == name
                && shortened(entry.location.text.as_bytes()) == location
            {
                found = entry.value.and_then(|value| match value {
                    Value::Member(object) => {
                        Some(string_member(&Object::read(object).ok()?, "value")?.into())
                    }
                    Value::Text(text) => Some(text.lossy().into_owned()),
                });
            }
        })?;
    }
    Ok(found)
}

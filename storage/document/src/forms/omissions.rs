//! Warns of what a loaded login lacks: storage that its form has no place for, and cookies that are still valid.

use memchr::memmem;
use primitives::time::UnixMillis;

use super::super::clean::{read_expiry_seconds, seconds};
use super::super::error::DocumentError;
use super::super::field::Field;
use super::super::members::members;
use super::super::playwright::field;
use super::super::sections::Sections;
use super::super::token::Kind;
use super::super::tokenizer::Reader;
use super::cookie::scalar;
use super::imported::Storage;
use super::warnings::Warnings;

const SESSION_STORAGE: &str = "sessionStorage";

/// Whether the document has cookies, and all have expired at `now`. It reads them only up to the first valid one.
#[must_use]
pub fn has_only_expired_cookies(sections: &Sections, now: UnixMillis) -> bool {
    let summary = sections.summary();
    if summary.cookie_count == 0 || summary.login_expires.is_some_and(|end| end > now) {
        return false;
    }
    let cookies = sections.text(Field::Cookies).unwrap_or_default();
    cookies.starts_with(b"[") && have_all_expired(cookies, seconds(now)).unwrap_or(false)
}

fn have_all_expired(cookies: &[u8], now: f64) -> Result<bool, DocumentError> {
    let mut reader = Reader::for_checked_text(cookies, "");
    reader.enter_array()?;
    while reader.next_item()? {
        if read_expiry_seconds(&mut reader)?.is_none_or(|end| end > now) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Warns of the storage that a form with cookies alone leaves out.
pub(super) fn warn_of_storage(sections: &Sections, warnings: &mut Warnings) {
    let storage = Storage::of(sections);
    for (has, name) in [
        (storage.has_origins, "localStorage"),
        (storage.has_databases, "indexedDB"),
    ] {
        if has {
            let text = "this format has only cookies; format=playwright also has";
            warnings.add(text, name);
        }
    }
}

/// Warns of those fields that the client has encrypted. No form of a tool can have them.
pub(super) fn warn_of_encrypted(sections: &Sections, fields: &[Field], warnings: &mut Warnings) {
    for field in fields {
        let text = sections.text(*field);
        if text.is_some_and(|text| !text.starts_with(b"[")) {
            let text = "the client has encrypted a field, so it is left out";
            warnings.add(text, field.name());
        }
    }
}

/// Warns of each origin that has sessionStorage. No tool restores it from its form.
pub(super) fn warn_of_session_storage(
    sections: &Sections,
    warnings: &mut Warnings,
) -> Result<(), DocumentError> {
    // A storage state's sessionStorage is in the notes, under `extra`.
    let notes = members(sections.text(Field::Playwright).unwrap_or_default())?;
    let lists = [sections.text(Field::Origins), field(&notes, "origins")];
    let may_have = |list: &&[u8]| memmem::find(list, SESSION_STORAGE.as_bytes()).is_some();
    for list in lists.into_iter().flatten().filter(may_have) {
        for_each_item(list, |origin| {
            let origin = members(origin)?;
            let extra = members(field(&origin, "extra").unwrap_or_default())?;
            let storage =
                field(&origin, SESSION_STORAGE).or_else(|| field(&extra, SESSION_STORAGE));
            if storage.is_some_and(|storage| !matches!(storage, b"[]" | b"{}" | b"null")) {
                let name = field(&origin, "origin").and_then(scalar);
                let text = "this format does not restore sessionStorage; format=psp has that of";
                warnings.add(text, &name.unwrap_or_default());
            }
            Ok(())
        })?;
    }
    Ok(())
}

/// Passes each element of a list to `visit`. Another value has no elements.
fn for_each_item(
    list: &[u8],
    mut visit: impl FnMut(&[u8]) -> Result<(), DocumentError>,
) -> Result<(), DocumentError> {
    let mut reader = Reader::for_checked_text(list, "");
    if reader.kind()? == Kind::Array {
        reader.enter_array()?;
        while reader.next_item()? {
            visit(reader.capture()?.text)?;
        }
    }
    Ok(())
}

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

/// Whether the document has cookies, and all have expired at `now`.
#[must_use]
pub fn has_only_expired_cookies(sections: &Sections, now: UnixMillis) -> bool {
    CookiesEnd::before(sections, now).is_over(now)
}

/// When the last cookie of a document expires, if that is soon enough to matter.
#[derive(Clone, Copy, Debug, Default)]
pub struct CookiesEnd(Option<f64>);

impl CookiesEnd {
    /// The end, for times up to `horizon`. It reads the cookies only up to the first one that is valid then.
    #[must_use]
    pub fn before(sections: &Sections, horizon: UnixMillis) -> Self {
        let summary = sections.summary();
        if summary.cookie_count == 0 || summary.login_expires.is_some_and(|end| end > horizon) {
            return Self(None);
        }
        let cookies = sections.text(Field::Cookies);
        let list = cookies.filter(|cookies| cookies.starts_with(b"["));
        Self(list.and_then(|list| last_expiry(list, horizon).ok()?))
    }

    /// Whether the document has cookies, and all have expired at `now`.
    #[must_use]
    pub fn is_over(self, now: UnixMillis) -> bool {
        self.0.is_some_and(|end| end <= seconds(now))
    }
}

/// In seconds. `None` if a cookie is still valid at `horizon`.
fn last_expiry(cookies: &[u8], horizon: UnixMillis) -> Result<Option<f64>, DocumentError> {
    let mut reader = Reader::for_checked_text(cookies, "");
    let (mut last, horizon) = (f64::MIN, seconds(horizon));
    reader.enter_array()?;
    while reader.next_item()? {
        match read_expiry_seconds(&mut reader)? {
            Some(end) if end <= horizon => last = last.max(end),
            _ => return Ok(None),
        }
    }
    Ok(Some(last))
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

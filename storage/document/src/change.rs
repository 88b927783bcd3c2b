//! Creates and changes documents: `POST`, `PUT` and `PATCH`.
//!
//! An unchanged section is neither read nor copied. Its counts come from the summary, and the checksum is computed
//! again only if one of its three sections has changed.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use primitives::date::format_date;
use primitives::limits::MAX_DOCUMENT_BYTES;
use primitives::name::SessionName;
use primitives::time::UnixMillis;

use super::compact::part;
use super::error::DocumentError;
use super::field::Field;
use super::members::{begin_member, end_object, members_text, push_key};
use super::merge::{MergeRule, merge_objects};
use super::object::Object;
use super::parse::{
    BodyOrigin, Cookies, FieldValue, GENERATED_FIELDS, Parsed, Times, is_encrypted,
};
use super::sections::{Part, Sections};
use super::serve::{DEFAULT_BROWSER_CONTEXT, DEFAULT_SOURCE};
use super::size_limit::MAX_CONVERTED_BYTES;
use super::summary::{DEFAULT_NAME, Summary};
use super::text::push_json;
use super::token::Kind;
use super::tokenizer::Reader;

/// A document ready to be stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreparedDocument {
    /// The document's sections, including the summary.
    pub sections: Sections,
    /// What a list shows of it.
    pub summary: Arc<Summary>,
    /// The expiry in the document, if any.
    pub expires: Option<UnixMillis>,
}

impl From<Sections> for PreparedDocument {
    fn from(sections: Sections) -> Self {
        Self {
            summary: Arc::clone(&sections.summary),
            expires: sections.expires,
            sections,
        }
    }
}

impl PreparedDocument {
    /// Gives the session the name by which it is addressed, or removes it. Later changes of the document keep it.
    pub fn set_unique_name(&mut self, name: Option<SessionName>) {
        if self.summary.unique_name == name {
            return;
        }
        self.sections.summary_mut().unique_name = name;
        self.summary = Arc::clone(&self.sections.summary);
    }
}

/// A new document from a version 2 body. An empty body, `{}` and `[]` give the defaults.
///
/// # Errors
/// When the body is not JSON or no session, a known field has a wrong type, or the body is too large.
pub fn create(body: &Bytes) -> Result<PreparedDocument, DocumentError> {
    create_from(Parsed::read(body, BodyOrigin::Client)?)
}

/// The document after a `PUT`. Each of these fields is replaced if the body has it and it is not null: name,
/// description, tags, cookies, origins, indexedDB, serviceWorkers, browserContext, encryption, playwright,
/// `timestamps.expires`, and fields that the protocol does not define.
///
/// # Errors
/// As [`create`], and when the document would become too large.
pub fn put(current: &Sections, body: &Bytes) -> Result<PreparedDocument, DocumentError> {
    replace_from(
        current.clone(),
        Parsed::read_beside(body, BodyOrigin::Client, Some(current))?,
    )
}

/// The document after a JSON merge patch (RFC 7396). Fields that the server generates (id, checksum, schema, version,
/// times of creation and change) are ignored.
///
/// # Errors
/// As [`put`]. An empty body and one that is no object are refused, too.
pub fn patch(current: &Sections, body: &Bytes) -> Result<PreparedDocument, DocumentError> {
    let (base, parsed) = read_patch(current, body)?;
    patched(base, parsed)
}

/// The document with the patch's unknown members, and the new values of the known fields that the patch changes.
pub(crate) fn read_patch(
    current: &Sections,
    body: &Bytes,
) -> Result<(Sections, Parsed), DocumentError> {
    let body = checked_patch(body)?;
    // Changed fields with their new values, and members that the protocol does not define.
    let mut known = Vec::with_capacity(body.len());
    let mut unknown = Vec::new();
    for (key, value) in Object::read(&body)?.iter() {
        let field = Field::of_key(key);
        let times = key.is("timestamps");
        if GENERATED_FIELDS.iter().any(|name| key.is(name)) {
            continue;
        }
        if field.is_none() && !times {
            begin_member(&mut unknown);
            push_key(&mut unknown, key);
            unknown.extend_from_slice(value);
            continue;
        }
        begin_member(&mut known);
        push_key(&mut known, key);
        if value.starts_with(b"{") {
            let times = if times {
                times_text(current)
            } else {
                Vec::new()
            };
            let under = field.map_or(&*times, |field| served_text(current, field));
            known.extend_from_slice(&merge_objects(under, value, MergeRule::Merge)?);
        } else {
            known.extend_from_slice(value);
        }
    }
    end_object(&mut known);
    end_object(&mut unknown);
    let mut sections = current.clone();
    if !unknown.is_empty() {
        let rest = merge_objects(&sections.rest, &unknown, MergeRule::Merge)?;
        sections.rest = stored_object(rest);
    }
    Ok((sections, Parsed::read(&known.into(), BodyOrigin::Made)?))
}

/// The document of a parsed body.
pub(crate) fn create_from(mut parsed: Parsed) -> Result<PreparedDocument, DocumentError> {
    let mut change = Change::of(Sections::default());
    for field in Field::ALL {
        if let Some(part) = parsed.take(field).value() {
            change.set(field, Some(part), &parsed);
        }
    }
    if change.sections.text(Field::Name) == Some(b"\"\"") {
        change.set(Field::Name, None, &parsed);
    }
    if let Some(times) = std::mem::take(&mut parsed.times).value() {
        change.set_times(times);
    }
    change.sections.rest = std::mem::take(&mut parsed.rest).into();
    change.finish(&parsed)
}

/// A document that is changed by a parsed body by the rules of `PUT`.
pub(crate) fn replace_from(
    current: Sections,
    parsed: Parsed,
) -> Result<PreparedDocument, DocumentError> {
    remove_and_replace(current, &[], parsed)
}

/// Like [`replace_from`], after the removal of these fields.
pub(crate) fn remove_and_replace(
    current: Sections,
    removed: &[Field],
    mut parsed: Parsed,
) -> Result<PreparedDocument, DocumentError> {
    let mut change = Change::of(current);
    for field in removed {
        change.set(*field, None, &parsed);
    }
    for field in Field::ALL
        .into_iter()
        .filter(|field| *field != Field::Source)
    {
        if let Some(part) = parsed.take(field).value() {
            change.set(field, Some(part), &parsed);
        }
    }
    let sections = &mut change.sections;
    if let FieldValue::Value(times) = &parsed.times {
        sections.expires = times.expires.or(sections.expires);
        if !times.rest.is_empty() {
            sections.times = stored_object(merge_objects(
                &sections.times,
                &times.rest,
                MergeRule::Replace,
            )?);
        }
    }
    if !parsed.rest.is_empty() {
        sections.rest = stored_object(merge_objects(
            &sections.rest,
            &parsed.rest,
            MergeRule::Replace,
        )?);
    }
    change.finish(&parsed)
}

/// The document after the changes that [`read_patch`] has found.
pub(crate) fn patched(
    current: Sections,
    mut parsed: Parsed,
) -> Result<PreparedDocument, DocumentError> {
    let mut change = Change::of(current);
    for field in Field::ALL {
        match parsed.take(field) {
            FieldValue::Absent => {}
            FieldValue::Null => change.set(field, None, &parsed),
            FieldValue::Value(part) => change.set(field, Some(part), &parsed),
        }
    }
    match std::mem::take(&mut parsed.times) {
        FieldValue::Absent => {}
        FieldValue::Null => change.set_times(Times::default()),
        FieldValue::Value(times) => change.set_times(times),
    }
    change.finish(&parsed)
}

/// A document that is being changed.
struct Change {
    sections: Sections,
    before: Sections,
}

impl Change {
    fn of(sections: Sections) -> Self {
        Self {
            before: sections.clone(),
            sections,
        }
    }

    /// Refuses a change that marks a field as plain while its value is still encrypted. No `PUT` would accept such a
    /// document.
    fn check_decrypted(&self) -> Result<(), DocumentError> {
        let before = self.before.text(Field::Encryption);
        let now = self.sections.text(Field::Encryption);
        if before == now {
            return Ok(());
        }
        for field in Field::ALL {
            if is_encrypted(before, field)
                && !is_encrypted(now, field)
                && let Some(text) = self.sections.text(field)
            {
                let mut reader = Reader::for_checked_text(text, field.name());
                field.value_type().check(&mut reader)?;
            }
        }
        Ok(())
    }

    /// Sets or removes a field, and updates the summary.
    fn set(&mut self, field: Field, part: Option<Part>, parsed: &Parsed) {
        let text = part.as_ref().map(|part| &*part.text);
        let summary = self.sections.summary_mut();
        match field {
            Field::Name => {
                summary.set_name(text.and_then(string).as_deref().unwrap_or(DEFAULT_NAME));
            }
            Field::Description => summary.set_description(text.and_then(string).as_deref()),
            Field::Tags => summary.set_tags(text.into_iter().flat_map(strings)),
            Field::Cookies => {
                let none = Cookies::default();
                let cookies = if text.is_some() {
                    &parsed.cookies
                } else {
                    &none
                };
                summary.cookie_count = cookies.count;
                summary.login_expires = cookies.login_expires;
                summary.set_domains(
                    cookies.domains.iter().map(String::as_str),
                    cookies.domain_count,
                );
            }
            Field::Origins => {
                summary.origin_count = if text.is_some() {
                    parsed.origin_count
                } else {
                    0
                };
            }
            Field::IndexedDb
            | Field::ServiceWorkers
            | Field::BrowserContext
            | Field::Source
            | Field::Encryption
            | Field::Playwright => {}
        }
        let tallies = parsed.tallies.get(field).filter(|_| part.is_some());
        self.sections.set(field, part);
        self.sections.tallies.set(field, tallies.cloned());
    }

    fn set_times(&mut self, times: Times) {
        let captured = times.captured.as_deref().and_then(string);
        self.sections
            .summary_mut()
            .set_captured(captured.as_deref());
        self.sections.captured = times.captured;
        self.sections.expires = times.expires;
        self.sections.times = stored_object(times.rest);
    }

    fn finish(mut self, parsed: &Parsed) -> Result<PreparedDocument, DocumentError> {
        let encryption = self.sections.text(Field::Encryption);
        if let Some((_, error)) = parsed
            .type_errors
            .iter()
            .find(|(field, _)| !is_encrypted(encryption, *field))
        {
            return Err(error.clone());
        }
        self.check_decrypted()?;
        self.complete_source()?;
        if self.sections.len() > MAX_CONVERTED_BYTES {
            return Err(DocumentError::TooLarge {
                limit: MAX_DOCUMENT_BYTES,
            });
        }
        if !self.sections.hashes_like(&self.before) {
            self.sections.recompute()?;
        }
        Ok(self.sections.into())
    }

    /// Adds the missing required members of `source`: its type and how it was captured.
    fn complete_source(&mut self) -> Result<(), DocumentError> {
        let Some(source) = self
            .sections
            .text(Field::Source)
            .filter(|source| source.starts_with(b"{"))
        else {
            self.sections.summary_mut().set_source(None);
            return Ok(());
        };
        let given = Object::read(source)?;
        let has = |name: &str| {
            let value = given.get(name);
            value.is_some_and(|value| value != b"null" && value != b"\"\"")
        };
        let defaults = match (has("type"), has("captureMethod")) {
            (true, true) => "",
            (false, true) => DEFAULT_TYPE,
            (true, false) => DEFAULT_METHOD,
            (false, false) => DEFAULT_SOURCE,
        };
        if !defaults.is_empty() {
            let text = merge_objects(source, defaults.as_bytes(), MergeRule::Replace)?.into();
            self.sections.set(
                Field::Source,
                Some(Part {
                    text,
                    is_non_canonical: false,
                }),
            );
        }
        let Sections {
            fields, summary, ..
        } = &mut self.sections;
        let source = fields.get(Field::Source as usize).and_then(Option::as_ref);
        Arc::make_mut(summary).set_source(source.map(|part| &*part.text));
        Ok(())
    }
}

const DEFAULT_TYPE: &str = r#"{"type":"api"}"#;
const DEFAULT_METHOD: &str = r#"{"captureMethod":"manual"}"#;

/// The patch as checked JSON, without whitespace between tokens.
fn checked_patch(body: &Bytes) -> Result<Bytes, DocumentError> {
    let mut reader = Reader::new(body)?;
    if reader.kind()? != Kind::Object {
        return Err(reader.wrong_type("an object"));
    }
    let raw = reader.capture()?;
    reader.end()?;
    Ok(part(body, raw).text)
}

/// The value with which a patch is merged: the field as it is served.
fn served_text(sections: &Sections, field: Field) -> &[u8] {
    sections.text(field).unwrap_or(match field {
        Field::BrowserContext => DEFAULT_BROWSER_CONTEXT.as_bytes(),
        Field::Source => DEFAULT_SOURCE.as_bytes(),
        Field::Name
        | Field::Description
        | Field::Tags
        | Field::Cookies
        | Field::Origins
        | Field::IndexedDb
        | Field::ServiceWorkers
        | Field::Encryption
        | Field::Playwright => b"",
    })
}

/// The stored members of `timestamps`, as an object.
fn times_text(sections: &Sections) -> Vec<u8> {
    let mut times = Vec::new();
    if let Some(captured) = &sections.captured {
        begin_member(&mut times);
        times.extend_from_slice(b"\"captured\":");
        times.extend_from_slice(captured);
    }
    if let Some(expires) = sections.expires {
        begin_member(&mut times);
        times.extend_from_slice(b"\"expires\":");
        push_json(&mut times, &format_date(expires));
    }
    if let Some(unknown) = members_text(&sections.times) {
        begin_member(&mut times);
        times.extend_from_slice(unknown);
    }
    end_object(&mut times);
    times
}

/// The bytes to store for an object. They are empty if it has no members.
fn stored_object(object: Vec<u8>) -> Bytes {
    if members_text(&object).is_some() {
        object.into()
    } else {
        Bytes::new()
    }
}

/// The content of a JSON string; `None` for other types.
fn string(text: &[u8]) -> Option<String> {
    Reader::for_checked_text(text, "")
        .text()
        .ok()
        .map(|text| text.lossy().into_owned())
}

/// The strings of a JSON array, up to the first element of another type.
fn strings(list: &[u8]) -> impl Iterator<Item = Cow<'_, str>> {
    let mut reader = Reader::for_checked_text(list, "");
    let is_list = reader.enter_array().is_ok();
    std::iter::from_fn(move || {
        let has_next = is_list && reader.next_item() == Ok(true);
        Some(has_next.then(|| reader.text())?.ok()?.lossy())
    })
}

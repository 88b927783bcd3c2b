//! Makes the document that a client gets, from the stored sections and the fields that the server generates, in a fixed
//! order.

use primitives::id::{SessionId, Version};
use primitives::time::UnixMillis;

use super::error::DocumentError;
use super::field::Field;
use super::members::members_text;
use super::sections::Sections;
use super::text::push_json;
use super::v1::push_v1;
use primitives::date::format_date;

/// The default browser context.
pub(crate) const DEFAULT_BROWSER_CONTEXT: &str =
    r#"{"userAgent":"","viewport":{"width":1920,"height":1080}}"#;
/// The default source.
pub(crate) const DEFAULT_SOURCE: &str = r#"{"type":"api","captureMethod":"manual"}"#;
const DEFAULT_NAME_JSON: &str = r#""Untitled Session""#;

/// Initial capacity for the generated fields, in bytes.
const GENERATED_FIELDS_CAPACITY: usize = 1024;

/// A document with the data of its session's record.
#[derive(Clone, Copy, Debug)]
pub struct Served<'a> {
    /// The session.
    pub id: SessionId,
    /// Its version.
    pub version: Version,
    /// When it was created.
    pub created: UnixMillis,
    /// When it was changed last.
    pub updated: UnixMillis,
    /// When it expires, if ever.
    pub expires: Option<UnixMillis>,
    /// The document's sections.
    pub sections: &'a Sections,
}

/// The document in version 2 of the API.
#[must_use]
pub fn serve(served: &Served<'_>) -> Vec<u8> {
    let mut out = Vec::with_capacity(
        served
            .sections
            .len()
            .saturating_add(GENERATED_FIELDS_CAPACITY),
    );
    push_document(&mut out, served);
    push_checksum(&mut out, served.sections);
    out
}

/// The document in version 2 of the API, with the additional fields of version 1.
///
/// # Errors
/// When the stored document cannot be read, or these fields are too large.
pub fn serve_v1(served: &Served<'_>) -> Result<Vec<u8>, DocumentError> {
    let room = served
        .sections
        .len()
        .saturating_mul(2)
        .saturating_add(GENERATED_FIELDS_CAPACITY);
    let mut out = Vec::with_capacity(room);
    push_document(&mut out, served);
    push_v1(&mut out, served)?;
    push_checksum(&mut out, served.sections);
    Ok(out)
}

fn push_document(out: &mut Vec<u8>, served: &Served<'_>) {
    let sections = served.sections;
    out.extend_from_slice(
        b"{\"$schema\":\"https://psp.dev/schema/v2.json\",\"protocolVersion\":\"2.0.0\",\"id\":",
    );
    push_json(out, &served.id.to_string());
    push_field(out, sections, Field::Name, Some(DEFAULT_NAME_JSON));
    push_field(out, sections, Field::Description, None);
    push_field(out, sections, Field::Tags, Some("[]"));
    push_field(out, sections, Field::Cookies, Some("[]"));
    push_field(out, sections, Field::Origins, Some("[]"));
    push_field(out, sections, Field::IndexedDb, None);
    push_field(out, sections, Field::ServiceWorkers, None);
    push_field(
        out,
        sections,
        Field::BrowserContext,
        Some(DEFAULT_BROWSER_CONTEXT),
    );
    push_field(out, sections, Field::Source, Some(DEFAULT_SOURCE));
    push_times(out, served);
    push_field(out, sections, Field::Encryption, None);
    push_field(out, sections, Field::Playwright, None);
    if let Some(rest) = members_text(&sections.rest) {
        out.push(b',');
        out.extend_from_slice(rest);
    }
}

fn push_field(out: &mut Vec<u8>, sections: &Sections, field: Field, default: Option<&str>) {
    let text = sections.text(field).or_else(|| default.map(str::as_bytes));
    if let Some(text) = text {
        out.extend_from_slice(b",\"");
        out.extend_from_slice(field.name().as_bytes());
        out.extend_from_slice(b"\":");
        out.extend_from_slice(text);
    }
}

fn push_times(out: &mut Vec<u8>, served: &Served<'_>) {
    let created = format_date(served.created);
    out.extend_from_slice(b",\"timestamps\":{\"created\":");
    push_json(out, &created);
    out.extend_from_slice(b",\"updated\":");
    push_json(out, &format_date(served.updated));
    out.extend_from_slice(b",\"captured\":");
    match &served.sections.captured {
        Some(captured) => out.extend_from_slice(captured),
        None => push_json(out, &created),
    }
    if let Some(expires) = served.expires {
        out.extend_from_slice(b",\"expires\":");
        push_json(out, &format_date(expires));
    }
    if let Some(times) = members_text(&served.sections.times) {
        out.push(b',');
        out.extend_from_slice(times);
    }
    out.push(b'}');
}

fn push_checksum(out: &mut Vec<u8>, sections: &Sections) {
    out.extend_from_slice(b",\"checksum\":\"");
    out.extend_from_slice(hex::encode(sections.checksum).as_bytes());
    out.extend_from_slice(b"\"}");
}

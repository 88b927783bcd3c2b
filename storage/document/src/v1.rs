//! Version 1 of the API: converts its bodies to documents of version 2, and adds its fields to answers.
//!
//! A `localStorage` entry `{domain, data}` becomes the origin `https://domain`. The form of `data` stays.

use std::borrow::Cow;

use bytes::Bytes;

use super::body_errors;
use super::change::{PreparedDocument, create_from};
use super::compact::push_raw;
use super::error::DocumentError;
use super::field::{Field, VIEWPORT, ValueType};
use super::members::{begin_member, end_object, push_key, separate};
use super::merge::{MergeRule, merge_objects};
use super::object::Object;
use super::parse::{BodyOrigin, Parsed};
use super::serve::{DEFAULT_BROWSER_CONTEXT, Served};
use super::size_limit::{MAX_CONVERTED_BYTES, check_export_size, check_import_size};
use super::text::{Text, push_json};
use super::token::Kind;
use super::tokenizer::Reader;
use primitives::date::format_date;

const SCHEME: &str = "https://";
/// `localStorage` has less than this many times the bytes of `origins`: `{}` becomes `{"domain":"","data":{}}`.
const MAX_STORAGE_GROWTH: usize = 10;

/// A new document from a version 1 body: `{name, cookies, localStorage[{domain, data}], userAgent, viewport}`, and all
/// fields of version 2.
///
/// # Errors
/// As [`create`](super::create).
pub fn create_v1(body: &Bytes) -> Result<PreparedDocument, DocumentError> {
    let mut reader = Reader::new(body)?;
    if reader.is_at_end() || reader.kind()? == Kind::Array {
        return super::create(body);
    }
    let mut v1 = Body::default();
    reader.enter_object()?;
    while let Some(key) = reader.next_key()? {
        v1.read_member(&mut reader, key)?;
    }
    reader.end()?;
    if !v1.has_known && !v1.shared.is_empty() {
        v1.shared.push(b'}');
        return Err(body_errors::unknown_fields_error(&v1.shared));
    }
    let created = create_from(Parsed::read(&v1.into_v2()?.into(), BodyOrigin::Made)?)?;
    // The answer has the fields of version 1. They must fit before the session is stored.
    let origins = created.sections.text(Field::Origins).unwrap_or_default();
    if origins.len() > MAX_CONVERTED_BYTES / MAX_STORAGE_GROWTH {
        push_storage(&mut Vec::new(), origins)?;
    }
    Ok(created)
}

/// The parts of a version 1 body.
#[derive(Default)]
struct Body {
    /// An object with the members of version 2 and the unknown ones, without its closing brace.
    shared: Vec<u8>,
    /// Elements of `origins`, without brackets: those in the body, and those made from `localStorage`.
    origins: Vec<u8>,
    made_origins: Vec<u8>,
    /// The browser context in the body, and an object with the context fields of version 1, without its closing brace.
    context: Vec<u8>,
    made_context: Vec<u8>,
    /// Whether the body has any field of a session.
    has_known: bool,
    /// Whether version 1 has served this document. Then `localStorage`, `userAgent` and `viewport` only repeat
    /// `origins` and `browserContext`.
    was_served: bool,
}

impl Body {
    fn read_member(&mut self, reader: &mut Reader<'_>, key: Text<'_>) -> Result<(), DocumentError> {
        let is_replaced = REPLACED.iter().any(|name| key.is(name));
        self.was_served |= key.is("createdAt");
        self.has_known |= is_replaced || Field::of_key(key).is_some() || key.is("timestamps");
        let shape = |shape: &'static ValueType| move |reader: &mut Reader<'_>| shape.check(reader);
        if reader.kind()? == Kind::Null && is_replaced {
            reader.skip()
        } else if key.is("localStorage") {
            self.made_origins.clear();
            read_storage(reader, &mut self.made_origins)
        } else if key.is("userAgent") || key.is("viewport") {
            let shape = if key.is("userAgent") {
                &ValueType::Text
            } else {
                &ValueType::Fields(VIEWPORT)
            };
            begin_member(&mut self.made_context);
            push_key(&mut self.made_context, key);
            let (raw, ()) = reader.capture_with(|reader| shape.check(reader))?;
            push_raw(&mut self.made_context, raw);
            Ok(())
        } else if key.is("browserContext") {
            let (raw, ()) = reader.capture_with(shape(Field::BrowserContext.value_type()))?;
            self.context.clear();
            push_raw(&mut self.context, raw);
            Ok(())
        } else if key.is("origins") {
            let (raw, ()) = reader.capture_with(shape(Field::Origins.value_type()))?;
            self.origins.clear();
            push_raw(&mut self.origins, raw);
            Ok(())
        } else if key.is("createdAt") || key.is("updatedAt") {
            reader.skip()
        } else {
            begin_member(&mut self.shared);
            push_key(&mut self.shared, key);
            push_raw(&mut self.shared, reader.capture()?);
            Ok(())
        }
    }

    fn into_v2(self) -> Result<Vec<u8>, DocumentError> {
        let mut v2 = self.shared;
        let is_repeated = |own: &[u8]| self.was_served && !own.is_empty();
        let (mut made_context, mut made_origins) = (self.made_context, self.made_origins);
        if is_repeated(&self.context) {
            made_context.clear();
        }
        if is_repeated(&self.origins) {
            made_origins.clear();
        }
        end_object(&mut made_context);
        if !made_context.is_empty() || !self.context.is_empty() {
            let under = if self.context.is_empty() {
                DEFAULT_BROWSER_CONTEXT.as_bytes()
            } else {
                &self.context
            };
            begin_member(&mut v2);
            v2.extend_from_slice(b"\"browserContext\":");
            v2.extend_from_slice(&merge_objects(under, &made_context, MergeRule::Replace)?);
        }
        let own = self
            .origins
            .strip_prefix(b"[")
            .and_then(|own| own.strip_suffix(b"]"));
        let origins = [own.unwrap_or_default(), &made_origins];
        begin_member(&mut v2);
        v2.extend_from_slice(b"\"origins\":[");
        v2.extend_from_slice(
            &origins
                .into_iter()
                .filter(|list| !list.is_empty())
                .collect::<Vec<_>>()
                .join(&b','),
        );
        v2.extend_from_slice(b"]}");
        Ok(v2)
    }
}

/// Fields that are converted for version 2. They count as missing if they are null.
const REPLACED: [&str; 5] = [
    "localStorage",
    "userAgent",
    "viewport",
    "browserContext",
    "origins",
];

/// Reads `[{domain, data}]` and appends the origins without brackets.
fn read_storage(reader: &mut Reader<'_>, out: &mut Vec<u8>) -> Result<(), DocumentError> {
    reader.enter_array()?;
    while reader.next_item()? {
        let mut domain = Cow::Borrowed("");
        let mut data = None;
        let mut unknown = Vec::new();
        reader.enter_object()?;
        while let Some(key) = reader.next_key()? {
            let null = reader.kind()? == Kind::Null;
            if key.is("domain") && !null {
                domain = reader.text()?.lossy();
            } else if key.is("data") && !null {
                data = Some(
                    reader
                        .capture_with(|reader| ValueType::Storage.check(reader))?
                        .0,
                );
            } else {
                unknown.push(b',');
                push_key(&mut unknown, key);
                push_raw(&mut unknown, reader.capture()?);
            }
        }
        if !out.is_empty() {
            out.push(b',');
        }
        out.extend_from_slice(b"{\"origin\":");
        push_json(out, &origin_of(&domain));
        out.extend_from_slice(b",\"localStorage\":");
        match data {
            Some(data) => push_raw(out, data),
            None => out.extend_from_slice(b"{}"),
        }
        out.extend_from_slice(&unknown);
        out.push(b'}');
        check_import_size(out.len())?;
    }
    Ok(())
}

fn origin_of(domain: &str) -> String {
    if domain.contains("://") {
        return domain.to_owned();
    }
    format!("{SCHEME}{}", domain.strip_prefix('.').unwrap_or(domain))
}

/// Appends the fields of version 1, each with a comma before it.
pub(crate) fn push_v1(out: &mut Vec<u8>, served: &Served<'_>) -> Result<(), DocumentError> {
    out.extend_from_slice(b",\"localStorage\":");
    push_storage(
        out,
        served.sections.text(Field::Origins).unwrap_or_default(),
    )?;
    let context = served
        .sections
        .text(Field::BrowserContext)
        .unwrap_or(DEFAULT_BROWSER_CONTEXT.as_bytes());
    for (key, value) in Object::read(context).unwrap_or_default().iter() {
        if key.is("userAgent") || key.is("viewport") {
            out.push(b',');
            push_key(out, key);
            out.extend_from_slice(value);
        }
    }
    for (name, time) in [("createdAt", served.created), ("updatedAt", served.updated)] {
        out.extend_from_slice(format!(",\"{name}\":").as_bytes());
        push_json(out, &format_date(time));
    }
    Ok(())
}

/// Appends the list `localStorage`. It repeats a part of the document, so the limit of an export is for it alone.
fn push_storage(out: &mut Vec<u8>, origins: &[u8]) -> Result<(), DocumentError> {
    let start = out.len();
    out.push(b'[');
    let mut reader = Reader::for_checked_text(origins, "origins");
    let is_list = reader.enter_array().is_ok();
    while is_list && reader.next_item()? {
        let origin = Object::read(reader.capture()?.text)?;
        let name = origin
            .get("origin")
            .and_then(|text| Reader::for_checked_text(text, "").text().ok())
            .map(Text::lossy);
        let name = name.unwrap_or_default();
        separate(out);
        out.extend_from_slice(b"{\"domain\":");
        push_json(
            out,
            name.split_once("://").map_or(&*name, |(_, domain)| domain),
        );
        out.extend_from_slice(b",\"data\":");
        match origin.get("localStorage") {
            Some(storage) if storage.starts_with(b"[") => push_entries(out, storage)?,
            Some(storage) if storage.starts_with(b"{") => out.extend_from_slice(storage),
            _ => out.extend_from_slice(b"{}"),
        }
        out.push(b'}');
        check_export_size(out.len().saturating_sub(start))?;
    }
    out.push(b']');
    Ok(())
}

/// Appends entries with key and value as an object.
fn push_entries(out: &mut Vec<u8>, entries: &[u8]) -> Result<(), DocumentError> {
    out.push(b'{');
    let mut reader = Reader::for_checked_text(entries, "");
    reader.enter_array()?;
    while reader.next_item()? {
        let entry = Object::read(reader.capture()?.text)?;
        let key = entry.get("key").or_else(|| entry.get("name"));
        if let (Some(key @ [b'"', ..]), Some(value)) = (key, entry.get("value")) {
            separate(out);
            out.extend_from_slice(key);
            out.push(b':');
            out.extend_from_slice(value);
        }
    }
    out.push(b'}');
    Ok(())
}

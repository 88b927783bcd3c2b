//! Converts a storage state to the body of a document.

use bytes::Bytes;
use primitives::limits::MAX_DOCUMENT_BYTES;

use super::super::body_errors;
use super::super::compact::part;
use super::super::error::DocumentError;
use super::super::field::{COOKIE, ValueType, check_field};
use super::super::members::{begin_member, end_object, members, push_key, separate};
use super::super::size_limit::check_import_size;
use super::super::text::Text;
use super::super::token::{Kind, ReaderPosition};
use super::super::tokenizer::Reader;
use super::cookies::{import_cookie, playwright_expiry};
use super::databases::import_database;
use super::identity::{COOKIE_IDENTITY, ORIGIN_IDENTITY, Repeated};
use super::notes::{Members, Note};
use super::storage::{import_storage, push_member, push_members};

/// Converts a storage state to the body of a document with cookies, origins, `indexedDB`, `playwright` and the source.
/// The body has all of these fields, even if they are empty. So a `PUT` of the body leaves no data of an earlier state.
///
/// # Errors
/// When the body is not JSON, not a storage state, or too large.
pub fn from_playwright(body: &Bytes) -> Result<Vec<u8>, DocumentError> {
    converted(body, EmptyField::Written)
}

/// The form of an empty `indexedDB` or `playwright` in the body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EmptyField {
    /// The field has an empty value.
    Written,
    /// The field is left out.
    Omitted,
}

/// See [`from_playwright`].
pub(super) fn converted(body: &Bytes, nothing: EmptyField) -> Result<Vec<u8>, DocumentError> {
    let state = checked(body)?;
    let budget = MAX_DOCUMENT_BYTES.saturating_sub(state.len());
    let mut work = Work {
        budget,
        ..Work::default()
    };
    let mut note = Note::default();
    let mut order = Vec::new();
    for (key, value) in members(&state)? {
        order.push(key);
        match value {
            cookies if key.is("cookies") && cookies != b"null" => work.import_cookies(cookies)?,
            origins if key.is("origins") && origins != b"null" => work.import_origins(origins)?,
            other => note.extra.push((key, other)),
        }
    }
    if !order.is_empty() && !order.iter().copied().any(is_of_state) {
        return Err(body_errors::no_state_error(&state));
    }
    // The order that an export has without a note.
    let mut usual = vec![Text::new(b"cookies", false), Text::new(b"origins", false)];
    usual.extend(note.extra.iter().map(|(key, _)| *key));
    note.order = (order != usual).then_some(order);
    let converted = work.finish(&note, nothing);
    check_import_size(converted.len())?;
    Ok(converted)
}

/// Whether a top-level key is one of a storage state.
pub(crate) fn is_of_state(key: Text<'_>) -> bool {
    ["cookies", "origins", "credentials"]
        .iter()
        .any(|name| key.is(name))
}

/// The converted parts of a storage state. Lists are without brackets.
#[derive(Default)]
struct Work {
    cookies: Vec<u8>,
    origins: Vec<u8>,
    databases: Vec<u8>,
    cookie_notes: Vec<u8>,
    origin_notes: Vec<u8>,
    /// The remaining bytes for plain forms of encoded values.
    budget: usize,
}

impl Work {
    /// The length of all parts.
    fn bytes(&self) -> usize {
        let parts = [
            &self.cookies,
            &self.origins,
            &self.databases,
            &self.cookie_notes,
            &self.origin_notes,
        ];
        parts.into_iter().map(Vec::len).sum()
    }

    fn import_cookies(&mut self, cookies: &[u8]) -> Result<(), DocumentError> {
        let repeated = Repeated::read(cookies, COOKIE_IDENTITY)?;
        let mut reader = Reader::for_checked_text(cookies, "cookies");
        reader.enter_array()?;
        while reader.next_item()? {
            let text = reader.capture()?.text;
            let original = members(text)?;
            let end = playwright_expiry(&original);
            let imported = import_cookie(original, end.as_deref());
            separate(&mut self.cookies);
            push_members(&imported.cookie, &mut self.cookies);
            // Cookies with the same identity all get a note, so that each gets its own data back.
            if !imported.note.is_empty() || repeated.contains(text)? {
                separate(&mut self.cookie_notes);
                imported
                    .note
                    .write(&imported.identity, &mut self.cookie_notes);
            }
            check_import_size(self.bytes())?;
        }
        Ok(())
    }

    fn import_origins(&mut self, origins: &[u8]) -> Result<(), DocumentError> {
        // Databases are found by their origin on export. So an origin with several entries notes how many each has.
        let repeated = Repeated::read(origins, ORIGIN_IDENTITY)?;
        let mut reader = Reader::for_checked_text(origins, "origins");
        reader.enter_array()?;
        while reader.next_item()? {
            let text = reader.capture()?.text;
            self.import_origin(&members(text)?, repeated.contains(text)?)?;
            check_import_size(self.bytes())?;
        }
        Ok(())
    }

    fn import_origin(
        &mut self,
        original: &Members<'_>,
        is_repeated: bool,
    ) -> Result<(), DocumentError> {
        let mut origin = Vec::new();
        // The order that an export has without a note.
        let mut usual = Vec::new();
        let mut note = Note::default();
        let mut databases = None;
        for (key, value) in original {
            let null = *value == b"null";
            if key.is("origin") && !null {
                begin_member(&mut origin);
                push_key(&mut origin, *key);
                origin.extend_from_slice(value);
                usual.push(*key);
            } else if key.is("localStorage") && !null {
                begin_member(&mut origin);
                push_key(&mut origin, *key);
                import_storage(value, &mut origin)?;
                usual.push(*key);
            } else if key.is("indexedDB") && !null {
                databases = Some((*key, *value));
            } else {
                note.extra.push((*key, *value));
            }
        }
        let has_storage = usual.len() > 1;
        end_object(&mut origin);
        separate(&mut self.origins);
        self.origins.extend_from_slice(&origin);
        let identity: Members<'_> = original
            .iter()
            .filter(|(key, _)| key.is("origin"))
            .copied()
            .collect();
        let count = match databases {
            Some((_, list)) => self.import_databases(list, &identity)?,
            None => 0,
        };
        usual.extend(databases.filter(|_| count > 0).map(|(key, _)| key));
        usual.extend(note.extra.iter().map(|(key, _)| *key));
        let order: Vec<_> = original.iter().map(|(key, _)| *key).collect();
        if usual != order || !has_storage {
            note.order = Some(order);
        }
        if is_repeated {
            note.databases = Some(count);
        }
        if !note.is_empty() {
            separate(&mut self.origin_notes);
            note.write(&identity, &mut self.origin_notes);
        }
        Ok(())
    }

    fn import_databases(
        &mut self,
        list: &[u8],
        identity: &Members<'_>,
    ) -> Result<usize, DocumentError> {
        let origin = identity.first().map_or(&b"null"[..], |(_, origin)| *origin);
        // Each database repeats the origin. If these copies alone are too large, none is made.
        let mut count: usize = 0;
        let mut reader = Reader::for_checked_text(list, "");
        reader.enter_array()?;
        while reader.next_item()? {
            reader.skip()?;
            count = count.saturating_add(1);
        }
        check_import_size(origin.len().saturating_mul(count))?;
        let mut reader = Reader::for_checked_text(list, "");
        reader.enter_array()?;
        while reader.next_item()? {
            separate(&mut self.databases);
            import_database(
                reader.capture()?.text,
                origin,
                &mut self.budget,
                &mut self.databases,
            )?;
            check_import_size(self.bytes())?;
        }
        Ok(count)
    }

    fn finish(self, note: &Note<'_>, nothing: EmptyField) -> Vec<u8> {
        // Room for the source, and the names and brackets of the parts.
        const FRAME_BYTES: usize = 256;
        let mut state_note = Vec::new();
        note.write_members(&mut state_note);
        let bytes = self.bytes().saturating_add(state_note.len());
        let mut body = Vec::with_capacity(bytes.saturating_add(FRAME_BYTES));
        body.extend_from_slice(SOURCE.as_bytes());
        let is_written = nothing == EmptyField::Written;
        push_list("cookies", &self.cookies, &mut body);
        push_list("origins", &self.origins, &mut body);
        if !self.databases.is_empty() || is_written {
            push_list("indexedDB", &self.databases, &mut body);
        }
        let lists = [
            ("cookies", &self.cookie_notes),
            ("origins", &self.origin_notes),
        ];
        if is_written || !note.is_empty() || lists.iter().any(|(_, list)| !list.is_empty()) {
            body.extend_from_slice(b",\"playwright\":{");
            for (name, list) in lists.into_iter().filter(|(_, list)| !list.is_empty()) {
                push_list(name, list, &mut body);
            }
            if let Some((_brace, noted)) = state_note.split_first() {
                separate(&mut body);
                body.extend_from_slice(noted);
            }
            body.push(b'}');
        }
        body.push(b'}');
        body
    }
}

/// Appends a member whose value is the list of these elements.
fn push_list(name: &str, elements: &[u8], body: &mut Vec<u8>) {
    push_member(body, Text::new(name.as_bytes(), false), b"[");
    body.extend_from_slice(elements);
    body.push(b']');
}

/// The `source` of a storage state, without the closing brace of the body.
pub(super) const SOURCE: &str =
    r#"{"source":{"type":"playwright","captureMethod":"storage-state"}"#;

/// The types in Playwright's storage states.
const ORIGIN: &[(&str, ValueType)] = &[
    ("origin", ValueType::Text),
    ("indexedDB", ValueType::List(&ValueType::Fields(DATABASE))),
];
/// This includes further fields of the protocol, because the entries become the protocol's.
const STORAGE_ENTRY: &[(&str, ValueType)] = &[
    ("name", ValueType::Text),
    ("value", ValueType::Text),
    ("key", ValueType::Text),
    ("size", ValueType::Number),
    ("truncated", ValueType::Boolean),
];
const DATABASE: &[(&str, ValueType)] = &[
    ("name", ValueType::Text),
    ("version", ValueType::Number),
    ("stores", ValueType::List(&ValueType::Fields(STORE))),
];
const STORE: &[(&str, ValueType)] = &[
    ("name", ValueType::Text),
    ("autoIncrement", ValueType::Boolean),
    ("keyPath", ValueType::Text),
    ("keyPathArray", ValueType::List(&ValueType::Text)),
    ("records", ValueType::List(&ValueType::Fields(&[]))),
    ("indexes", ValueType::List(&ValueType::Fields(INDEX))),
];
const INDEX: &[(&str, ValueType)] = &[
    ("name", ValueType::Text),
    ("keyPath", ValueType::Text),
    ("keyPathArray", ValueType::List(&ValueType::Text)),
    ("multiEntry", ValueType::Boolean),
    ("unique", ValueType::Boolean),
];

/// The checked state, without whitespace between tokens.
fn checked(body: &Bytes) -> Result<Bytes, DocumentError> {
    let mut reader = Reader::new(body)?;
    let (raw, ()) = reader.capture_with(|reader| {
        reader.enter_object()?;
        while let Some(key) = reader.next_key()? {
            if reader.kind()? != Kind::Null && key.is("origins") {
                reader.enter_array()?;
                while reader.next_item()? {
                    check_origin(reader)?;
                }
            } else {
                check_field(
                    reader,
                    &[("cookies", ValueType::List(&ValueType::Fields(COOKIE)))],
                    key,
                )?;
            }
        }
        Ok(())
    })?;
    reader.end()?;
    Ok(part(body, raw).text)
}

fn check_origin(reader: &mut Reader<'_>) -> Result<(), DocumentError> {
    let expected = "an object with an origin";
    let mut named = false;
    let place = reader.position();
    reader.enter_object()?;
    while let Some(key) = reader.next_key()? {
        let null = reader.kind()? == Kind::Null;
        named = if key.is("origin") { !null } else { named };
        if key.is("localStorage") && !null {
            reader.enter_array()?;
            while reader.next_item()? {
                check_entry(reader)?;
            }
        } else {
            check_field(reader, ORIGIN, key)?;
        }
    }
    if named {
        Ok(())
    } else {
        Err(refused(reader, place, expected))
    }
}

/// Checks that an entry has a name and a value, as Playwright requires. Otherwise the export would add a value, and
/// take an entry without a name for one of the protocol.
fn check_entry(reader: &mut Reader<'_>) -> Result<(), DocumentError> {
    let expected = "an object with a name and a value";
    let (mut named, mut valued) = (false, false);
    let place = reader.position();
    reader.enter_object()?;
    while let Some(key) = reader.next_key()? {
        let there = reader.kind()? != Kind::Null;
        // The last value of a duplicate field counts.
        named = if key.is("name") { there } else { named };
        valued = if key.is("value") { there } else { valued };
        check_field(reader, STORAGE_ENTRY, key)?;
    }
    if named && valued {
        Ok(())
    } else {
        Err(refused(reader, place, expected))
    }
}

fn refused(
    reader: &mut Reader<'_>,
    place: ReaderPosition,
    expected: &'static str,
) -> DocumentError {
    reader.rewind(place);
    reader.wrong_type(expected)
}

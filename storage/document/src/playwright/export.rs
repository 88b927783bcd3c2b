//! Converts a document to a storage state.

use std::collections::{BTreeMap, VecDeque};

use super::super::error::DocumentError;
use super::super::field::Field;
use super::super::members::members;
use super::super::sections::Sections;
use super::super::text::Text;
use super::super::token::Kind;
use super::super::tokenizer::Reader;
use super::cookies::export_cookie;
use super::databases::export_database;
use super::notes::{
    COOKIE_IDENTITY, Members, Note, Notes, ORIGIN_IDENTITY, field, identity_of, text_field,
};
use super::recode::{Encoding, recode_database};
use super::storage::{close_list, export_storage, push_members};

/// The storage state of a document. Unchanged data from Playwright is exported as it was imported. The [parent
/// module](super) describes the rest.
///
/// # Errors
/// [`DocumentError::Stored`] when the stored document cannot be read.
pub fn to_playwright(sections: &Sections) -> Result<Vec<u8>, DocumentError> {
    let mut cookies = Vec::new();
    let mut separator = b'[';
    for_each_cookie(sections, |_stored, exported| {
        if !exported.is_empty() {
            cookies.push(std::mem::replace(&mut separator, b','));
            cookies.extend_from_slice(exported);
        }
        Ok(())
    })?;
    close_list(&mut cookies, separator);
    state_with(sections, &cookies, None)
}

/// The storage state of a document with this list of cookies. Values of IndexedDB are converted to `encoding`.
pub(crate) fn state_with(
    sections: &Sections,
    cookies: &[u8],
    encoding: Option<Encoding>,
) -> Result<Vec<u8>, DocumentError> {
    let text = |field| sections.text(field).unwrap_or(b"[]");
    let notes = members(sections.text(Field::Playwright).unwrap_or_default())?;
    let list = |name| field(&notes, name).unwrap_or(b"[]");
    let databases = Databases {
        encoding,
        ..Databases::read(text(Field::IndexedDb))?
    };
    let origins = export_origins(
        text(Field::Origins),
        databases,
        Notes::read(list("origins"), ORIGIN_IDENTITY)?,
    )?;
    let note = Note::read(&notes)?;
    let mut state: Members<'_> = Vec::new();
    for (name, list) in [("cookies", cookies), ("origins", origins.as_slice())] {
        // A list that the original state did not have is only added if it is not empty now.
        let noted = note
            .order
            .as_ref()
            .is_none_or(|order| order.iter().any(|key| key.is(name)));
        let null = field(&note.extra, name).is_some();
        if (noted && !null) || list != b"[]" {
            state.push((Text::new(name.as_bytes(), false), list));
        }
    }
    note.complete(&mut state);
    let mut out = Vec::with_capacity(
        cookies
            .len()
            .saturating_add(origins.len())
            .saturating_add(64),
    );
    push_members(&state, &mut out);
    Ok(out)
}

/// Passes each cookie to `each`: its stored members with those of its note, and its text in a storage state. The text
/// is empty if Playwright would refuse the cookie.
pub(crate) fn for_each_cookie(
    sections: &Sections,
    mut each: impl FnMut(&Members<'_>, &[u8]) -> Result<(), DocumentError>,
) -> Result<(), DocumentError> {
    let notes = members(sections.text(Field::Playwright).unwrap_or_default())?;
    let mut notes = Notes::read(field(&notes, "cookies").unwrap_or(b"[]"), COOKIE_IDENTITY)?;
    let cookies = sections.text(Field::Cookies).unwrap_or(b"[]");
    let mut exported = Vec::new();
    let mut reader = Reader::for_checked_text(cookies, Field::Cookies.name());
    if reader.kind()? == Kind::Array {
        reader.enter_array()?;
        while reader.next_item()? {
            let mut cookie = members(reader.capture()?.text)?;
            let note = notes
                .take(&identity_of(&cookie, COOKIE_IDENTITY)?)
                .unwrap_or_default();
            exported.clear();
            export_cookie(cookie.clone(), &note, &mut exported);
            note.complete(&mut cookie);
            each(&cookie, &exported)?;
        }
    }
    Ok(())
}

/// The databases that are not exported yet.
#[derive(Default)]
struct Databases<'a> {
    by_origin: BTreeMap<Vec<u8>, VecDeque<Members<'a>>>,
    /// The origins in their order in the document.
    order: Vec<Vec<u8>>,
    /// The encoding for their values; `None` keeps each as it came.
    encoding: Option<Encoding>,
}

impl<'a> Databases<'a> {
    fn read(list: &'a [u8]) -> Result<Self, DocumentError> {
        let mut databases = Self::default();
        let mut reader = Reader::for_checked_text(list, Field::IndexedDb.name());
        if reader.kind()? == Kind::Array {
            reader.enter_array()?;
            while reader.next_item()? {
                let database = members(reader.capture()?.text)?;
                if text_field(&database, "origin").is_some() {
                    let identity = identity_of(&database, ORIGIN_IDENTITY)?;
                    let of_origin =
                        databases
                            .by_origin
                            .entry(identity.clone())
                            .or_insert_with(|| {
                                databases.order.push(identity);
                                VecDeque::new()
                            });
                    of_origin.push_back(database);
                }
            }
        }
        Ok(databases)
    }

    /// Removes at most `most` databases of an origin and returns them as a list; `None` if there are none.
    fn export(
        &mut self,
        identity: &[u8],
        most: Option<usize>,
    ) -> Result<Option<Vec<u8>>, DocumentError> {
        let Some(of_origin) = self.by_origin.get_mut(identity) else {
            return Ok(None);
        };
        let count = most.unwrap_or(usize::MAX).min(of_origin.len());
        let mut out = Vec::new();
        let mut separator = b'[';
        for database in of_origin.drain(..count) {
            out.push(separator);
            let start = out.len();
            if export_database(&database, &mut out)? {
                if let Some(encoding) = self.encoding {
                    let exported = out.split_off(start);
                    out.extend(recode_database(&exported, encoding)?);
                }
                separator = b',';
            } else {
                out.pop();
            }
        }
        Ok((separator == b',').then(|| {
            close_list(&mut out, separator);
            out
        }))
    }
}

fn export_origins(
    origins: &[u8],
    mut databases: Databases<'_>,
    mut notes: Notes<'_>,
) -> Result<Vec<u8>, DocumentError> {
    let mut out = Vec::with_capacity(origins.len());
    let mut separator = b'[';
    let mut reader = Reader::for_checked_text(origins, Field::Origins.name());
    if reader.kind()? == Kind::Array {
        reader.enter_array()?;
        while reader.next_item()? {
            let origin = members(reader.capture()?.text)?;
            if text_field(&origin, "origin").is_none() {
                continue;
            }
            let identity = identity_of(&origin, ORIGIN_IDENTITY)?;
            let note = notes.take(&identity).unwrap_or_default();
            let of_origin = databases.export(&identity, note.databases)?;
            out.push(std::mem::replace(&mut separator, b','));
            export_origin(&origin, of_origin, &note, &mut out)?;
        }
    }
    // Databases of origins without other data.
    for identity in std::mem::take(&mut databases.order) {
        let first = databases.by_origin.get(&identity).and_then(VecDeque::front);
        let Some(origin) = first.and_then(|database| text_field(database, "origin")) else {
            continue;
        };
        let origin = vec![(Text::new(b"origin", false), origin)];
        if let Some(of_origin) = databases.export(&identity, None)? {
            out.push(std::mem::replace(&mut separator, b','));
            let note = notes.take(&identity).unwrap_or_default();
            export_origin(&origin, Some(of_origin), &note, &mut out)?;
        }
    }
    close_list(&mut out, separator);
    Ok(out)
}

fn export_origin(
    origin: &Members<'_>,
    databases: Option<Vec<u8>>,
    note: &Note<'_>,
    out: &mut Vec<u8>,
) -> Result<(), DocumentError> {
    let noted = |name: &str| {
        note.order
            .as_ref()
            .is_some_and(|order| order.iter().any(|key| key.is(name)))
    };
    let null = |name: &str| field(&note.extra, name).is_some();
    let mut storage = Vec::new();
    let sent = field(origin, "localStorage").filter(|storage| *storage != b"null");
    if let Some(sent) = sent {
        export_storage(sent, &mut storage)?;
    } else if note.order.is_none() || (noted("localStorage") && !null("localStorage")) {
        storage.extend_from_slice(b"[]");
    }
    let mut databases = databases.unwrap_or_default();
    if databases.is_empty() && noted("indexedDB") && !null("indexedDB") {
        databases.extend_from_slice(b"[]");
    }
    let mut exported: Members<'_> = Vec::new();
    for (key, value) in origin {
        if key.is("origin") {
            exported.push((*key, value));
        } else if key.is("localStorage") && !storage.is_empty() {
            exported.push((*key, &storage));
        }
    }
    if !storage.is_empty() && field(&exported, "localStorage").is_none() {
        exported.push((Text::new(b"localStorage", false), &storage));
    }
    if !databases.is_empty() {
        exported.push((Text::new(b"indexedDB", false), &databases));
    }
    note.complete(&mut exported);
    push_members(&exported, out);
    Ok(())
}

//! Converts a document to a storage state.

use super::super::error::DocumentError;
use super::super::field::Field;
use super::super::members::{members, separate};
use super::super::object::Object;
use super::super::sections::Sections;
use super::super::size_limit::check_export_size;
use super::super::text::Text;
use super::super::token::Kind;
use super::super::tokenizer::Reader;
use super::cookies::export_cookie;
use super::databases::export_database;
use super::identity::{ByIdentity, COOKIE_IDENTITY, Identity, ORIGIN_IDENTITY};
use super::import::is_of_state;
use super::notes::{Members, Note, Notes, field, text_field};
use super::recode::{Encoding, recode_database};
use super::storage::{close_list, export_storage, push_members};

/// How much of a document a storage state gets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    /// What Playwright reads, and what the saved state had.
    Playwright,
    /// Also the protocol's `sessionStorage` and `browserContext`.
    Whole,
}

/// The storage state of a document. Unchanged data from Playwright is exported as it was imported. The [parent
/// module](super) describes the rest.
///
/// # Errors
/// When the stored document cannot be read, or the state is too large.
pub fn to_playwright(sections: &Sections) -> Result<Vec<u8>, DocumentError> {
    let mut cookies = Vec::new();
    let mut separator = b'[';
    for_each_cookie(sections, false, |_stored, exported| {
        if !exported.is_empty() {
            cookies.push(std::mem::replace(&mut separator, b','));
            cookies.extend_from_slice(exported);
        }
        check_export_size(cookies.len())
    })?;
    close_list(&mut cookies, separator);
    state_with(sections, &cookies, None, Extent::Playwright)
}

/// The storage state of a document with this list of cookies. Values of IndexedDB are converted to `encoding`.
pub(crate) fn state_with(
    sections: &Sections,
    cookies: &[u8],
    encoding: Option<Encoding>,
    extent: Extent,
) -> Result<Vec<u8>, DocumentError> {
    let text = |field| sections.text(field).unwrap_or(b"[]");
    let notes = members(sections.text(Field::Playwright).unwrap_or_default())?;
    let list = |name| field(&notes, name).unwrap_or(b"[]");
    let databases = Databases {
        list: text(Field::IndexedDb),
        by_origin: ByIdentity::read(text(Field::IndexedDb), ORIGIN_IDENTITY)?,
        encoding,
    };
    let origins = if list("origins") == b"[]"
        && databases.list == b"[]"
        && let Some(origins) = super::usual::export_origins(text(Field::Origins))
    {
        origins
    } else {
        export_origins(
            text(Field::Origins),
            databases,
            Notes::read(list("origins"), ORIGIN_IDENTITY)?,
            extent,
        )?
    };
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
    // One in the notes was saved with the login, so it comes first.
    let name = Field::BrowserContext.name();
    if extent == Extent::Whole
        && field(&state, name).is_none()
        && let Some(context @ [b'{', ..]) = sections.text(Field::BrowserContext)
    {
        state.push((Text::new(name.as_bytes(), false), context));
    }
    // Only a note that a client has written can leave other members alone. They would be no state.
    if !state.is_empty() && !state.iter().any(|(key, _)| is_of_state(*key)) {
        state.insert(0, (Text::new(b"cookies", false), cookies));
    }
    check_export_size(cookies.len().saturating_add(origins.len()))?;
    let mut out = Vec::new();
    push_members(&state, &mut out);
    check_export_size(out.len())?;
    Ok(out)
}

/// Passes each cookie to `each`: its stored members with those of its note, and its text in a storage state. The text
/// is empty if Playwright would refuse the cookie. With `skips_usual`, a [usual](super::usual_cookies) one has only its text.
pub(crate) fn for_each_cookie(
    sections: &Sections,
    skips_usual: bool,
    mut each: impl FnMut(Option<&Members<'_>>, &[u8]) -> Result<(), DocumentError>,
) -> Result<(), DocumentError> {
    let notes = Object::read(sections.text(Field::Playwright).unwrap_or_default())?.get("cookies");
    let mut notes = Notes::read(notes.unwrap_or(b"[]"), COOKIE_IDENTITY)?;
    let cookies = sections.text(Field::Cookies).unwrap_or(b"[]");
    let mut exported = Vec::new();
    let mut reader = Reader::for_checked_text(cookies, Field::Cookies.name());
    if reader.kind()? == Kind::Array {
        reader.enter_array()?;
        while reader.next_item()? {
            let text = reader.capture()?.text;
            let note = notes.take(text)?;
            if skips_usual && note.is_empty() && super::usual_cookies::is_usual(text) {
                each(None, text)?;
                continue;
            }
            let mut cookie = members(text)?;
            exported.clear();
            export_cookie(cookie.clone(), &note, &mut exported);
            note.complete(&mut cookie);
            each(Some(&cookie), &exported)?;
        }
    }
    Ok(())
}

/// The databases of a document.
struct Databases<'a> {
    list: &'a [u8],
    /// Those that are not exported yet.
    by_origin: ByIdentity<'a>,
    /// The encoding for their values; `None` keeps each as it came.
    encoding: Option<Encoding>,
}

impl Databases<'_> {
    /// Removes at most `most` databases of the origin that `object` names, and returns them as a list. The text is empty
    /// if there are none.
    fn export(&mut self, object: &[u8], most: Option<usize>) -> Result<Vec<u8>, DocumentError> {
        let mut out = Vec::new();
        if self.by_origin.is_empty() {
            return Ok(out);
        }
        let identity = Identity::of(object, ORIGIN_IDENTITY)?;
        let of_origin = std::iter::from_fn(|| self.by_origin.take(identity));
        for database in of_origin.take(most.unwrap_or(usize::MAX)) {
            let before = out.len();
            out.push(if before == 0 { b'[' } else { b',' });
            let start = out.len();
            if !export_database(&members(database)?, &mut out)? {
                out.truncate(before);
            } else if let Some(encoding) = self.encoding {
                let exported = out.split_off(start);
                recode_database(&exported, encoding, &mut out)?;
            }
            check_export_size(out.len())?;
        }
        if !out.is_empty() {
            out.push(b']');
        }
        Ok(out)
    }
}

fn export_origins(
    origins: &[u8],
    mut databases: Databases<'_>,
    mut notes: Notes<'_>,
    extent: Extent,
) -> Result<Vec<u8>, DocumentError> {
    let mut out = Vec::with_capacity(origins.len());
    out.push(b'[');
    let mut reader = Reader::for_checked_text(origins, Field::Origins.name());
    if reader.kind()? == Kind::Array {
        reader.enter_array()?;
        while reader.next_item()? {
            let text = reader.capture()?.text;
            let origin = members(text)?;
            if text_field(&origin, "origin").is_some() {
                let note = notes.take(text)?;
                let of_origin = databases.export(text, note.databases)?;
                export_origin(&origin, of_origin, &note, extent, &mut out)?;
            }
        }
    }
    // Databases of origins without other data.
    let mut reader = Reader::for_checked_text(databases.list, Field::IndexedDb.name());
    if !databases.by_origin.is_exhausted() {
        reader.enter_array()?;
        while reader.next_item()? {
            let text = reader.capture()?.text;
            let Some(origin @ [b'"', ..]) = Object::read(text)?.get("origin") else {
                continue;
            };
            let of_origin = databases.export(text, None)?;
            if !of_origin.is_empty() {
                let origin = vec![(Text::new(b"origin", false), origin)];
                export_origin(&origin, of_origin, &notes.take(text)?, extent, &mut out)?;
            }
        }
    }
    out.push(b']');
    Ok(out)
}

/// Appends an origin to a list. `databases` is the list of its databases, or empty.
fn export_origin(
    origin: &Members<'_>,
    mut databases: Vec<u8>,
    note: &Note<'_>,
    extent: Extent,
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
    if databases.is_empty() && noted("indexedDB") && !null("indexedDB") {
        databases.extend_from_slice(b"[]");
    }
    let mut of_tab = Vec::new();
    if extent == Extent::Whole
        && let Some(sent) =
            field(origin, "sessionStorage").or_else(|| field(&note.extra, "sessionStorage"))
    {
        export_storage(sent, &mut of_tab)?;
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
    if !of_tab.is_empty() {
        exported.push((Text::new(b"sessionStorage", false), &of_tab));
    }
    note.complete(&mut exported);
    separate(out);
    push_members(&exported, out);
    check_export_size(out.len())
}

//! Walks the entries of a login, each with its name and the hash of its value.
//!
//! What counts is what counts for a site's digest. Entries without a site, and values of wrong types, are skipped.

use super::cookies::CookieFields;
use super::databases::read_stores;
use super::host::{canonical_origin, site_of};
use super::json::{
    as_text, canonical, for_each_item, string_member, unless_wrong_type, value_hash,
};
use super::notes::extra;
use super::tally::{Seed, chain, hash};
use super::values::Value;
use crate::error::DocumentError;
use crate::field::Field;
use crate::object::Object;
use crate::sections::Sections;
use crate::text::Text;
use crate::tokenizer::Reader;

/// The kinds of entries in a login.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntryKind {
    /// A cookie.
    Cookie,
    /// A key of localStorage.
    LocalStorage,
    /// A key of sessionStorage.
    SessionStorage,
    /// A database of IndexedDB with all its records. Their keys can be secrets.
    Database,
    /// A file of an origin's private file system.
    File,
    /// The passkeys of one relying party.
    Passkey,
}

/// An origin, or the host and path of a cookie. It is hashed once for all its entries.
pub(super) struct Location {
    pub(super) site: String,
    pub(super) text: String,
    hash: u64,
}

impl Location {
    fn new(site: String, text: String) -> Self {
        let hash = chain(hash(Seed::Host, site.as_bytes()), text.as_bytes());
        Self { site, text, hash }
    }

    /// The location that a member of an object names.
    fn of(object: &Object<'_>, member: &str) -> Option<Self> {
        let origin = string_member(object, member)?;
        Some(Self::new(
            site_of(&origin)?,
            canonical_origin(&origin).into_owned(),
        ))
    }

    const fn entry<'a>(&'a self, kind: EntryKind, name: &'a [u8], content: u64) -> Entry<'a> {
        Entry {
            location: self,
            kind,
            name,
            content,
            value: None,
        }
    }
}

pub(super) struct Entry<'a> {
    pub(super) location: &'a Location,
    pub(super) kind: EntryKind,
    pub(super) name: &'a [u8],
    /// The hash of its value.
    pub(super) content: u64,
    pub(super) value: Option<Value<'a>>,
}

impl Entry<'_> {
    /// The hash of all but its value.
    pub(super) fn id(&self) -> u64 {
        chain(chain(self.location.hash, &[self.kind as u8]), self.name)
    }
}

type Visit<'a> = &'a mut dyn FnMut(&Entry<'_>);
/// Passes some of a document's entries to a visitor.
pub(super) type Walk = fn(&Sections, Visit<'_>) -> Result<(), DocumentError>;

/// The walks that cover a login. No entry belongs to two of them.
pub(super) const WALKS: [Walk; 4] = [cookies, passkeys, databases, origins];

fn cookies(sections: &Sections, visit: Visit<'_>) -> Result<(), DocumentError> {
    for_each_item(sections.text(Field::Cookies), |raw| {
        let reader = &mut Reader::for_checked_text(raw.text, "");
        if let Some(cookie) = unless_wrong_type(CookieFields::read(reader))?.named() {
            let location = Location::new(cookie.site, cookie.host_and_path);
            visit(&Entry {
                value: Some(Value::Member(raw.text)),
                ..location.entry(EntryKind::Cookie, &cookie.name, cookie.content)
            });
        }
        Ok(())
    })
}

fn passkeys(sections: &Sections, visit: Visit<'_>) -> Result<(), DocumentError> {
    for_each_item(extra(&notes(sections)?)?.get("credentials"), |passkey| {
        if let Some(location) = Location::of(&Object::read(passkey.text)?, "rpId") {
            visit(&location.entry(EntryKind::Passkey, b"", value_hash(&canonical(passkey)?)?));
        }
        Ok(())
    })
}

fn databases(sections: &Sections, visit: Visit<'_>) -> Result<(), DocumentError> {
    for_each_origin(sections.text(Field::IndexedDb), |location, database| {
        let stores = database.get("objectStores").unwrap_or(b"[]");
        let tally = unless_wrong_type(read_stores(&mut Reader::for_checked_text(stores, "")))?;
        if let Some(content) = tally.content() {
            let name = string_member(database, "name").unwrap_or_default();
            visit(&location.entry(EntryKind::Database, name.as_bytes(), content));
        }
        Ok(())
    })
}

fn origins(sections: &Sections, visit: Visit<'_>) -> Result<(), DocumentError> {
    for_each_origin(sections.text(Field::Origins), |location, origin| {
        storage(
            location,
            EntryKind::LocalStorage,
            origin.get("localStorage"),
            visit,
        )?;
        storage(
            location,
            EntryKind::SessionStorage,
            origin.get("sessionStorage"),
            visit,
        )
    })?;
    for_each_origin(notes(sections)?.get("origins"), |location, note| {
        let extra = extra(note)?;
        storage(
            location,
            EntryKind::SessionStorage,
            extra.get("sessionStorage"),
            visit,
        )?;
        for_each_item(extra.get("opfs"), |file| {
            let path = string_member(&Object::read(file.text)?, "path").unwrap_or_default();
            visit(&location.entry(
                EntryKind::File,
                path.as_bytes(),
                value_hash(&canonical(file)?)?,
            ));
            Ok(())
        })
    })
}

/// A storage area is a map or a list of entries.
fn storage(
    location: &Location,
    kind: EntryKind,
    area: Option<&[u8]>,
    visit: Visit<'_>,
) -> Result<(), DocumentError> {
    let mut pass = |key: Text<'_>, value: Option<Text<'_>>| {
        let content = hash(Seed::Json, &value.map(Text::content).unwrap_or_default());
        visit(&Entry {
            value: value.map(Value::Text),
            ..location.entry(kind, &key.content(), content)
        });
    };
    if let Some(map @ [b'{', ..]) = area {
        let mut reader = Reader::for_checked_text(map, "");
        reader.enter_object()?;
        while let Some(key) = reader.next_key()? {
            pass(key, as_text(reader.capture()?.text));
        }
    }
    for_each_item(area, |raw| {
        let entry = Object::read(raw.text)?;
        let [key, name, value] =
            ["key", "name", "value"].map(|member| entry.get(member).and_then(as_text));
        if let Some(key) = key.or(name) {
            pass(key, value);
        }
        Ok(())
    })
}

fn for_each_origin(
    list: Option<&[u8]>,
    mut each: impl FnMut(&Location, &Object<'_>) -> Result<(), DocumentError>,
) -> Result<(), DocumentError> {
    for_each_item(list, |raw| {
        let object = Object::read(raw.text)?;
        Location::of(&object, "origin").map_or(Ok(()), |location| each(&location, &object))
    })
}

fn notes(sections: &Sections) -> Result<Object<'_>, DocumentError> {
    Object::read(sections.text(Field::Playwright).unwrap_or_default())
}

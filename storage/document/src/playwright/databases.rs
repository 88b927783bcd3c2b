//! Converts an IndexedDB database.
//!
//! The two forms differ in names (`stores` and `objectStores`, `keyPathArray` and a `keyPath` with several paths) and
//! in records: values that Playwright encodes also get their plain form, for other clients. If the export would not
//! give the original, the original is stored in the database. It is exported as long as the rest of the database is
//! unchanged.

use primitives::limits::MAX_DOCUMENT_BYTES;

use super::super::canonical::canonical_hash;
use super::super::error::DocumentError;
use super::super::members::{members, separate};
use super::super::size_limit::check_export_size;
use super::super::text::Text;
use super::super::token::Kind;
use super::super::tokenizer::Reader;
use super::encoded::decode;
use super::notes::{Members, field, text_field};
use super::storage::{push_member, push_members};

/// Whether the plain forms of encoded values are added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Plain {
    /// They are added beside the encoded values.
    Beside,
    /// They are left out.
    Left,
}

/// How a database is converted to the protocol's form.
#[derive(Clone, Copy)]
struct Import {
    plain: Plain,
    /// The most bytes of the result.
    limit: usize,
}

/// Appends a database of Playwright in the protocol's form. `origin` is the JSON text of its origin. Plain forms are
/// left out if they would take more than `budget` bytes. The bytes that they take are subtracted from `budget`.
pub(super) fn import_database(
    original: &[u8],
    origin: &[u8],
    budget: &mut usize,
    out: &mut Vec<u8>,
) -> Result<(), DocumentError> {
    let convert = |plain, limit| Import { plain, limit }.database(original, origin);
    let with_plain = convert(Plain::Beside, original.len().saturating_add(*budget));
    let database = match unless_too_large(with_plain)? {
        Some(database) => {
            *budget = budget.saturating_sub(database.len().saturating_sub(original.len()));
            database
        }
        None => convert(Plain::Left, MAX_DOCUMENT_BYTES)?,
    };
    let mut back = Vec::with_capacity(original.len());
    let exported = unless_too_large(export_database(&members(&database)?, &mut back))?;
    let comes_back = exported.is_some() && back == original;
    drop(back);
    out.extend_from_slice(&database);
    if !comes_back {
        out.pop();
        out.extend_from_slice(b",\"playwright\":");
        out.extend_from_slice(original);
        out.push(b'}');
    }
    Ok(())
}

/// Appends a database of the protocol in Playwright's form. Without a name, it appends nothing and returns `false`.
pub(super) fn export_database(
    database: &[(Text<'_>, &[u8])],
    out: &mut Vec<u8>,
) -> Result<bool, DocumentError> {
    if let Some(original) = unchanged_original(database)? {
        out.extend_from_slice(original);
        return Ok(true);
    }
    if text_field(database, "name").is_none() {
        return Ok(false);
    }
    out.push(b'{');
    for (key, value) in database {
        if key.is("objectStores") {
            push_list(STORES, value, out, export_store)?;
        } else if !key.is("origin") && !key.is("playwright") {
            push_member(out, *key, value);
        }
    }
    push_default(database, "version", b"\"version\":1", out);
    push_default(database, "objectStores", b"\"stores\":[]", out);
    close_exported(out)
}

/// The stored original of a database, if it has one and the rest of the database is unchanged.
fn unchanged_original<'a>(
    database: &[(Text<'_>, &'a [u8])],
) -> Result<Option<&'a [u8]>, DocumentError> {
    let Some(original @ [b'{', ..]) = field(database, "playwright") else {
        return Ok(None);
    };
    let origin = field(database, "origin").unwrap_or(b"null");
    let mut rest = database.to_vec();
    rest.retain(|(key, _)| !key.is("playwright"));
    let mut made = Vec::new();
    push_members(&rest, &mut made);
    // A longer result cannot be equal: a client can shorten only the spelling of the original's values, and the result
    // has each of them at most twice.
    let limit = original.len().saturating_mul(2).saturating_add(made.len());
    for plain in [Plain::Beside, Plain::Left] {
        let converted = unless_too_large(Import { plain, limit }.database(original, origin))?;
        if let Some(converted) = converted
            && same_json(&converted, &made)?
        {
            return Ok(Some(original));
        }
    }
    Ok(None)
}

/// `None` in place of the error of a limit.
fn unless_too_large<T>(result: Result<T, DocumentError>) -> Result<Option<T>, DocumentError> {
    match result {
        Err(error) if error.is_too_large() => Ok(None),
        other => other.map(Some),
    }
}

impl Import {
    /// The database in the protocol's form, without the stored original.
    fn database(self, original: &[u8], origin: &[u8]) -> Result<Vec<u8>, DocumentError> {
        let mut out = Vec::with_capacity(original.len().saturating_add(origin.len()));
        out.extend_from_slice(b"{\"origin\":");
        out.extend_from_slice(origin);
        for (key, value) in members(original)? {
            // These names have another meaning here. A database with one of them also stores the original.
            if key.is("origin") || key.is("objectStores") || key.is("playwright") {
                continue;
            }
            if key.is("stores") {
                push_list(OBJECT_STORES, value, &mut out, |store, out| {
                    self.store(store, out)
                })?;
            } else {
                push_member(&mut out, key, value);
            }
        }
        self.close(&mut out)?;
        Ok(out)
    }

    fn store(self, store: &Members<'_>, out: &mut Vec<u8>) -> Result<bool, DocumentError> {
        out.push(b'{');
        for (key, value) in store {
            if key.is("records") {
                push_list(*key, value, out, |record, out| self.record(record, out))?;
            } else if key.is("indexes") {
                push_list(*key, value, out, |index, out| self.index(index, out))?;
            } else {
                push_member(out, protocol_key(*key), value);
            }
        }
        push_no_key_path(store, out);
        self.close(out)
    }

    fn index(self, index: &Members<'_>, out: &mut Vec<u8>) -> Result<bool, DocumentError> {
        out.push(b'{');
        for (key, value) in index {
            push_member(out, protocol_key(*key), value);
        }
        push_no_key_path(index, out);
        self.close(out)
    }

    fn record(self, record: &Members<'_>, out: &mut Vec<u8>) -> Result<bool, DocumentError> {
        out.push(b'{');
        for (key, value) in record {
            let pair = ENCODED.iter().find(|(encoded, _)| key.is(encoded));
            if let Some((_, name)) = pair.filter(|_| self.plain == Plain::Beside)
                && field(record, name).is_none()
                && let Some(decoded) = decode(value)
            {
                push_member(out, Text::new(name.as_bytes(), false), &decoded);
            }
            push_member(out, *key, value);
        }
        self.close(out)
    }

    /// Closes an object, and checks the size of the result so far.
    fn close(self, out: &mut Vec<u8>) -> Result<bool, DocumentError> {
        out.push(b'}');
        if out.len() > self.limit {
            return Err(DocumentError::TooLarge { limit: self.limit });
        }
        Ok(true)
    }
}

const STORES: Text<'static> = Text::new(b"stores", false);
const OBJECT_STORES: Text<'static> = Text::new(b"objectStores", false);
const KEY_PATH: Text<'static> = Text::new(b"keyPath", false);
const KEY_PATH_ARRAY: Text<'static> = Text::new(b"keyPathArray", false);

/// The protocol's name of a member of a store or an index: it has one name for both kinds of key paths.
fn protocol_key(key: Text<'_>) -> Text<'_> {
    if key.is("keyPathArray") {
        KEY_PATH
    } else {
        key
    }
}

/// The protocol has `null` where Playwright leaves the key path out.
fn push_no_key_path(from: &Members<'_>, out: &mut Vec<u8>) {
    if field(from, "keyPath").is_none() && field(from, "keyPathArray").is_none() {
        push_member(out, KEY_PATH, b"null");
    }
}

/// The encoded members of a record, and their plain forms.
const ENCODED: [(&str, &str); 2] = [("keyEncoded", "key"), ("valueEncoded", "value")];

fn export_store(store: &Members<'_>, out: &mut Vec<u8>) -> Result<bool, DocumentError> {
    if text_field(store, "name").is_none() {
        return Ok(false);
    }
    let inline = field(store, "keyPath").is_some_and(|path| path != b"null");
    out.push(b'{');
    for (key, value) in store {
        if key.is("records") {
            push_list(*key, value, out, |record, out| {
                export_record(record, inline, out)
            })?;
        } else if key.is("indexes") {
            push_list(*key, value, out, export_index)?;
        } else {
            export_key_path(*key, value, out);
        }
    }
    push_default(store, "autoIncrement", b"\"autoIncrement\":false", out);
    push_default(store, "records", b"\"records\":[]", out);
    push_default(store, "indexes", b"\"indexes\":[]", out);
    close_exported(out)
}

fn export_index(index: &Members<'_>, out: &mut Vec<u8>) -> Result<bool, DocumentError> {
    if text_field(index, "name").is_none() {
        return Ok(false);
    }
    out.push(b'{');
    for (key, value) in index {
        export_key_path(*key, value, out);
    }
    push_default(index, "multiEntry", b"\"multiEntry\":false", out);
    push_default(index, "unique", b"\"unique\":false", out);
    close_exported(out)
}

fn export_key_path(key: Text<'_>, value: &[u8], out: &mut Vec<u8>) {
    let path = key.is("keyPath");
    if path && value.starts_with(b"[") {
        push_member(out, KEY_PATH_ARRAY, value);
    } else if !path || value != b"null" {
        push_member(out, key, value);
    }
}

fn export_record(
    record: &Members<'_>,
    inline: bool,
    out: &mut Vec<u8>,
) -> Result<bool, DocumentError> {
    out.push(b'{');
    for (key, value) in record {
        let left_out = match ENCODED
            .iter()
            .find(|(encoded, plain)| key.is(encoded) || key.is(plain))
        {
            Some((encoded, plain)) => {
                let is_plain = key.is(plain);
                match (field(record, encoded), field(record, plain)) {
                    // The encoded form is exported only if the plain one is unchanged.
                    (Some(encoded), Some(plain)) => is_plain == is_plain_form(encoded, plain)?,
                    // With a key path, the key is in the value, and IndexedDB refuses a separate one.
                    (None, Some(_)) => inline && *plain == "key",
                    (_, None) => false,
                }
            }
            None => false,
        };
        if !left_out {
            push_member(out, *key, value);
        }
    }
    close_exported(out)
}

fn is_plain_form(encoded: &[u8], plain: &[u8]) -> Result<bool, DocumentError> {
    decode(encoded).map_or(Ok(false), |decoded| same_json(&decoded, plain))
}

/// Whether two JSON texts have the same value in JavaScript.
fn same_json(one: &[u8], other: &[u8]) -> Result<bool, DocumentError> {
    Ok(one == other || canonical_hash(one)? == canonical_hash(other)?)
}

/// Appends the member `key` with a list in which `push` writes each object. An object is left out if `push` returns
/// `false`. A value that is no list becomes an empty one.
fn push_list(
    key: Text<'_>,
    list: &[u8],
    out: &mut Vec<u8>,
    mut push: impl FnMut(&Members<'_>, &mut Vec<u8>) -> Result<bool, DocumentError>,
) -> Result<(), DocumentError> {
    push_member(out, key, b"[");
    let mut reader = Reader::for_checked_text(list, "");
    if reader.kind()? == Kind::Array {
        reader.enter_array()?;
        while reader.next_item()? {
            let before = out.len();
            separate(out);
            if !push(&members(reader.capture()?.text)?, out)? {
                out.truncate(before);
            }
        }
    }
    out.push(b']');
    Ok(())
}

/// Appends a member if `there` has none with this name.
fn push_default(there: &[(Text<'_>, &[u8])], name: &str, member: &[u8], out: &mut Vec<u8>) {
    if field(there, name).is_none() {
        separate(out);
        out.extend_from_slice(member);
    }
}

/// Closes an exported object, and checks the size of the export so far.
fn close_exported(out: &mut Vec<u8>) -> Result<bool, DocumentError> {
    out.push(b'}');
    check_export_size(out.len())?;
    Ok(true)
}

//! Tallies the records of IndexedDB, each with the names of its database and store.
//!
//! A record counts in its plain form, so Playwright's two encodings give the same hash. Versions, indexes and stores
//! without records do not count.

use std::borrow::Cow;

use super::json::{as_text, canonical, reprint, value_hash};
use super::tally::{Seed, Tallies, Tally, chain, hash};
use super::tokens;
use crate::error::DocumentError;
use crate::playwright::comparable;
use crate::text::Text;
use crate::token::Raw;
use crate::tokenizer::Reader;

/// The tallies of the next value, a list of databases.
pub(super) fn read_databases(reader: &mut Reader<'_>) -> Result<Tallies, DocumentError> {
    let mut tallies = Tallies::default();
    reader.enter_array()?;
    while reader.next_item()? {
        let (mut origin, mut name, mut stores) = (None, None, None);
        reader.enter_object()?;
        while let Some(key) = reader.next_key()? {
            match &*key.content() {
                b"origin" => origin = reader.nullable(Reader::text)?,
                b"name" => name = reader.nullable(Reader::text)?,
                b"objectStores" => stores = reader.nullable(read_stores)?,
                _ => reader.skip()?,
            }
        }
        if let (Some(origin), Some(stores)) = (origin, stores) {
            tallies.push_origin(
                &origin.lossy(),
                stores.within(name_hash(Seed::Database, name)),
            );
        }
    }
    Ok(tallies)
}

fn name_hash(seed: Seed, name: Option<Text<'_>>) -> u64 {
    hash(seed, &name.map(Text::content).unwrap_or_default())
}

pub(super) fn read_stores(reader: &mut Reader<'_>) -> Result<Tally, DocumentError> {
    let mut tally = Tally::default();
    reader.enter_array()?;
    while reader.next_item()? {
        let (mut name, mut has_key_path, mut records) = (None, false, Records::default());
        reader.enter_object()?;
        while let Some(key) = reader.next_key()? {
            match &*key.content() {
                b"name" => name = reader.nullable(Reader::text)?,
                b"keyPath" => has_key_path = reader.nullable(Reader::skip)?.is_some(),
                b"records" => records = reader.nullable(read_records)?.unwrap_or_default(),
                _ => reader.skip()?,
            }
        }
        let records = if has_key_path {
            records.without_keys
        } else {
            records.with_keys
        };
        tally.add(records.within(name_hash(Seed::Store, name)));
    }
    Ok(tally)
}

/// A store with a key path has its keys in the values, and only some tools repeat them. The path may follow the records.
#[derive(Default)]
struct Records {
    with_keys: Tally,
    without_keys: Tally,
}

fn read_records(reader: &mut Reader<'_>) -> Result<Records, DocumentError> {
    let mut records = Records::default();
    reader.enter_array()?;
    while reader.next_item()? {
        let (mut key, mut key_encoded, mut value, mut value_encoded) = (None, None, None, None);
        reader.enter_object()?;
        while let Some(member) = reader.next_key()? {
            let raw = Some(reader.capture()?);
            match &*member.content() {
                b"key" => key = raw,
                b"keyEncoded" => key_encoded = raw,
                b"value" => value = raw,
                b"valueEncoded" => value_encoded = raw,
                _ => {}
            }
        }
        let (key, value) = (plain(key, key_encoded)?, plain(value, value_encoded)?);
        let (content, unnamed) = (value_hash(&value)?, tokens::in_value(b"", &value)?);
        records.without_keys.add_content(content);
        records.without_keys.add(unnamed);
        records.with_keys.add_content(chain(content, &key));
        records.with_keys.add(match as_text(&key).map(Text::raw) {
            Some(name) if tokens::is_token_name(name) => tokens::in_value(name, &value)?,
            Some(_) | None => unnamed,
        });
    }
    Ok(records)
}

/// The canonical text of a key or a value. As in an export, a plain form wins over an encoded one.
fn plain<'a>(
    sent: Option<Raw<'a>>,
    encoded: Option<Raw<'a>>,
) -> Result<Cow<'a, [u8]>, DocumentError> {
    match (sent, encoded) {
        (Some(sent), _) => canonical(sent),
        (None, Some(encoded)) => match comparable(encoded.text).map(|text| reprint(&text)) {
            Some(Ok(text)) => Ok(Cow::Owned(text)),
            Some(Err(_)) | None => canonical(encoded),
        },
        (None, None) => Ok(Cow::Borrowed(b"null")),
    }
}

//! Checks the types of origins, and tallies the keys and values of their localStorage and sessionStorage.

use super::json::canonical;
use super::tally::{Seed, Tallies, Tally, chain, hash};
use super::tokens;
use crate::error::DocumentError;
use crate::field::{ORIGIN, STORAGE_ENTRY, ValueType, check_field};
use crate::text::Text;
use crate::token::{Kind, Raw};
use crate::tokenizer::Reader;

/// Reads a list of origins, and checks that each has the types of [`ORIGIN`]. Returns their number and their tallies.
pub(crate) fn read_origins(reader: &mut Reader<'_>) -> Result<(u64, Tallies), DocumentError> {
    let (mut count, mut tallies) = (0_u64, Tallies::default());
    reader.enter_array()?;
    while reader.next_item()? {
        count = count.saturating_add(1);
        let (mut origin, mut local, mut session) = (None, Tally::default(), Tally::default());
        reader.enter_object()?;
        while let Some(key) = reader.next_key()? {
            match &*key.content() {
                b"origin" => origin = reader.nullable(Reader::text)?,
                b"localStorage" => local = read_storage(reader, Seed::LocalStorage)?,
                b"sessionStorage" => session = read_storage(reader, Seed::SessionStorage)?,
                _ => check_field(reader, ORIGIN, key)?,
            }
        }
        if let Some(origin) = origin {
            local.add(session);
            tallies.push_origin(&origin.lossy(), local);
        }
    }
    Ok((count, tallies))
}

/// Reads a [`ValueType::Storage`] or `null`.
pub(super) fn read_storage(reader: &mut Reader<'_>, area: Seed) -> Result<Tally, DocumentError> {
    let mut tally = Tally::default();
    match reader.kind()? {
        Kind::Object => {
            reader.enter_object()?;
            while let Some(key) = reader.next_key()? {
                tally.add(entry(area, key, Some(raw_string(reader)?))?);
            }
        }
        Kind::Array => {
            reader.enter_array()?;
            while reader.next_item()? {
                tally.add(read_entry(reader, area)?);
            }
        }
        Kind::Null => reader.skip()?,
        Kind::Text | Kind::Number | Kind::Boolean => ValueType::Storage.check(reader)?,
    }
    Ok(tally)
}

fn read_entry(reader: &mut Reader<'_>, area: Seed) -> Result<Tally, DocumentError> {
    let (mut key, mut name, mut value) = (None, None, None);
    reader.enter_object()?;
    while let Some(member) = reader.next_key()? {
        match &*member.content() {
            b"key" => key = reader.nullable(Reader::text)?,
            b"name" => name = reader.nullable(Reader::text)?,
            b"value" => value = reader.nullable(raw_string)?,
            _ => check_field(reader, STORAGE_ENTRY, member)?,
        }
    }
    key.or(name)
        .map_or_else(|| Ok(Tally::default()), |key| entry(area, key, value))
}

fn raw_string<'a>(reader: &mut Reader<'a>) -> Result<Raw<'a>, DocumentError> {
    reader.capture_with(Reader::text).map(|(raw, _text)| raw)
}

/// A value is hashed with canonical escapes, which most values have as sent.
fn entry(area: Seed, key: Text<'_>, value: Option<Raw<'_>>) -> Result<Tally, DocumentError> {
    let (key, value) = (key.content(), value.map(canonical).transpose()?);
    let value = value.as_deref().unwrap_or(b"\"\"");
    let mut tally = tokens::in_value(&key, value)?;
    tally.add_content(chain(hash(area, &key), value));
    Ok(tally)
}

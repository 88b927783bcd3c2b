//! Tallies what a storage state leaves in the field `playwright`: sessionStorage, files and passkeys.
//!
//! The other notes keep only a spelling. Clients can change the field, so values of other types are ignored.

use super::host::site_of;
use super::json::{canonical, for_each_item, string_member, unless_wrong_type, value_hash};
use super::storage::read_storage;
use super::tally::{Seed, Tallies, Tally};
use crate::error::DocumentError;
use crate::object::Object;
use crate::tokenizer::Reader;

pub(super) fn read_notes(notes: &[u8]) -> Result<Tallies, DocumentError> {
    let (notes, mut tallies) = (Object::read(notes)?, Tallies::default());
    for_each_item(notes.get("origins"), |note| {
        let note = Object::read(note.text)?;
        if let Some(origin) = string_member(&note, "origin") {
            tallies.push_origin(&origin, of_origin(&extra(&note)?)?);
        }
        Ok(())
    })?;
    for_each_item(extra(&notes)?.get("credentials"), |passkey| {
        let party = string_member(&Object::read(passkey.text)?, "rpId");
        if let Some(site) = party.as_deref().and_then(site_of) {
            let mut tally = Tally::default();
            tally.add_content(value_hash(&canonical(passkey)?)?);
            tallies.push(site, tally);
        }
        Ok(())
    })?;
    Ok(tallies)
}

/// The members that a note keeps for its subject.
pub(super) fn extra<'a>(note: &Object<'a>) -> Result<Object<'a>, DocumentError> {
    Object::read(note.get("extra").unwrap_or_default())
}

fn of_origin(extra: &Object<'_>) -> Result<Tally, DocumentError> {
    let mut storage = Reader::for_checked_text(extra.get("sessionStorage").unwrap_or(b"null"), "");
    let mut tally = unless_wrong_type(read_storage(&mut storage, Seed::SessionStorage))?;
    for_each_item(extra.get("opfs"), |file| {
        tally.add_content(value_hash(&canonical(file)?)?);
        Ok(())
    })?;
    Ok(tally)
}

//! Moves the address of a cookie from its note into the cookie.
//!
//! A storage state can have a cookie with a `url` and no `domain`. The import keeps the `url` in a note, so the cookie
//! alone does not show its site.

use super::json::{for_each_item, string_member};
use crate::change::{PreparedDocument, patch};
use crate::error::DocumentError;
use crate::field::Field;
use crate::members::separate;
use crate::object::Object;
use crate::playwright::{for_each_cookie, push_members};
use crate::sections::Sections;
use crate::tokenizer::Reader;

/// The document in which each cookie without a domain has the members of its note. `None` if there is no such note, or
/// the notes do not give a valid document.
pub(super) fn with_cookie_addresses(sections: &Sections) -> Option<PreparedDocument> {
    let notes = Object::read(sections.text(Field::Playwright)?)
        .ok()?
        .get("cookies")?;
    move_notes(sections, notes).ok().flatten()
}

fn move_notes(
    sections: &Sections,
    notes: &[u8],
) -> Result<Option<PreparedDocument>, DocumentError> {
    let (mut body, mut has_address) = (br#"{"playwright":{"cookies":["#.to_vec(), false);
    for_each_item(Some(notes), |raw| {
        let note = Object::read(raw.text)?;
        if has_domain(&note) || note.get("extra").is_none() {
            separate(&mut body);
            body.extend_from_slice(raw.text);
        } else {
            has_address = true;
        }
        Ok(())
    })?;
    if !has_address {
        return Ok(None);
    }
    body.extend_from_slice(br#"]},"cookies":["#);
    let mut cookies = Reader::for_checked_text(sections.text(Field::Cookies).unwrap_or(b"[]"), "");
    cookies.enter_array()?;
    for_each_cookie(sections, false, |with_note, _exported| {
        let with_note = with_note.map_or(&[][..], Vec::as_slice);
        cookies.next_item()?;
        let cookie = cookies.capture()?.text;
        separate(&mut body);
        if has_domain(&Object::read(cookie)?) {
            body.extend_from_slice(cookie);
        } else {
            push_members(with_note, &mut body);
        }
        Ok(())
    })?;
    body.extend_from_slice(b"]}");
    patch(sections, &body.into()).map(Some)
}

fn has_domain(cookie: &Object<'_>) -> bool {
    string_member(cookie, "domain").is_some_and(|domain| !domain.is_empty())
}

//! The document's field `playwright`: notes with data of a storage state that has no place in the protocol.
//!
//! ```json
//! {"cookies": [{"name", "domain", "path", "partitionKey", "extra": {..}, "order": [..], "asIs": true}],
//!  "origins": [{"origin", "extra": {"opfs": [..]}, "order": [..], "databases": 1}],
//!  "extra": {"credentials": [..]}, "order": [..]}
//! ```
//! A note exists only if it has content. `extra` has the members that are nowhere else. `order` has the names of all
//! members, if their order is unusual. `asIs` marks a cookie that must not be completed for Playwright. `databases` is
//! the number of databases of this entry, if the state has several entries for the origin.
//!
//! Clients can change this field, so values that are no notes are ignored.

use std::collections::{BTreeMap, BTreeSet};

use super::super::error::DocumentError;
use super::super::members::{begin_member, end_object, members, push_key};
use super::super::size_limit::check_field_count;
use super::super::text::Text;
use super::super::token::Kind;
use super::super::tokenizer::Reader;
use super::identity::{ByIdentity, Identity};
use super::storage::close_list;

/// Members of an object.
pub(crate) type Members<'a> = Vec<(Text<'a>, &'a [u8])>;

/// A note about a cookie, an origin or the state. The comment of this file describes the fields.
#[derive(Clone, Default)]
pub(super) struct Note<'a> {
    pub(super) extra: Members<'a>,
    pub(super) order: Option<Vec<Text<'a>>>,
    pub(super) as_is: bool,
    pub(super) databases: Option<usize>,
}

impl<'a> Note<'a> {
    /// Whether the note has no content.
    pub(super) fn is_empty(&self) -> bool {
        self.extra.is_empty() && self.order.is_none() && !self.as_is && self.databases.is_none()
    }

    /// Appends the note. `of` has the identifying fields of its subject.
    pub(super) fn write(&self, of: &[(Text<'_>, &[u8])], out: &mut Vec<u8>) {
        let mut object = Vec::new();
        for (key, value) in of {
            begin_member(&mut object);
            push_key(&mut object, *key);
            object.extend_from_slice(value);
        }
        self.write_members(&mut object);
        end_object(&mut object);
        out.extend_from_slice(if object.is_empty() { b"{}" } else { &object });
    }

    /// Appends the note's members to an object that is being written.
    pub(super) fn write_members(&self, object: &mut Vec<u8>) {
        if !self.extra.is_empty() {
            begin_member(object);
            object.extend_from_slice(b"\"extra\":");
            super::storage::push_members(&self.extra, object);
        }
        if let Some(order) = &self.order {
            begin_member(object);
            object.extend_from_slice(b"\"order\":");
            let mut separator = b'[';
            for name in order {
                object.push(std::mem::replace(&mut separator, b','));
                object.push(b'"');
                object.extend_from_slice(name.raw());
                object.push(b'"');
            }
            close_list(object, separator);
        }
        if self.as_is {
            begin_member(object);
            object.extend_from_slice(b"\"asIs\":true");
        }
        if let Some(databases) = self.databases {
            begin_member(object);
            object.extend_from_slice(format!("\"databases\":{databases}").as_bytes());
        }
    }

    /// The note in these members.
    pub(super) fn read(note: &[(Text<'a>, &'a [u8])]) -> Result<Self, DocumentError> {
        let mut read = Self::default();
        for (key, value) in note {
            if key.is("extra") {
                read.extra = members(value)?;
            } else if key.is("order") {
                read.order = names(value)?;
            } else if key.is("asIs") {
                read.as_is = *value == b"true";
            } else if key.is("databases") && value.first().is_some_and(u8::is_ascii_digit) {
                read.databases = std::str::from_utf8(value)
                    .ok()
                    .and_then(|count| count.parse().ok());
            }
        }
        Ok(read)
    }

    /// Adds the missing extra members, and restores the order: first the names in `order`, then the rest.
    pub(super) fn complete(&self, members: &mut Members<'a>) {
        if !self.extra.is_empty() {
            let there: BTreeSet<_> = members.iter().map(|(key, _)| key.content()).collect();
            let extra = self.extra.iter();
            let missing = extra.filter(|(key, _)| !there.contains(&key.content()));
            let missing: Members<'a> = missing.copied().collect();
            members.extend(missing);
        }
        if let Some(order) = &self.order {
            let mut places = BTreeMap::new();
            for (place, name) in order.iter().enumerate() {
                places.entry(name.content()).or_insert(place);
            }
            let place_of = |key: &Text<'_>| places.get(&key.content()).copied();
            members.sort_by_cached_key(|(key, _)| place_of(key).unwrap_or(usize::MAX));
        }
    }
}

/// Notes about several cookies or origins, by the identity of each.
pub(super) struct Notes<'a> {
    identity: &'static [&'static str],
    texts: ByIdentity<'a>,
}

impl<'a> Notes<'a> {
    /// The notes in a list. `identity` has the fields that identify their subjects.
    pub(super) fn read(
        list: &'a [u8],
        identity: &'static [&'static str],
    ) -> Result<Self, DocumentError> {
        let texts = ByIdentity::read(list, identity)?;
        Ok(Self { identity, texts })
    }

    /// Removes and returns the first remaining note for this cookie or origin. It is empty if there is none.
    pub(super) fn take(&mut self, subject: &[u8]) -> Result<Note<'a>, DocumentError> {
        if self.texts.is_empty() {
            return Ok(Note::default());
        }
        let text = self.texts.take(Identity::of(subject, self.identity)?);
        Note::read(&members(text.unwrap_or_default())?)
    }
}

/// The value of a member.
pub(crate) fn field<'a>(members: &[(Text<'_>, &'a [u8])], name: &str) -> Option<&'a [u8]> {
    members
        .iter()
        .find(|(key, _)| key.is(name))
        .map(|(_, value)| *value)
}

/// The value of a member if it is a string.
pub(super) fn text_field<'a>(members: &[(Text<'_>, &'a [u8])], name: &str) -> Option<&'a [u8]> {
    field(members, name).filter(|value| value.starts_with(b"\""))
}

/// The strings of a list; `None` for other values.
fn names(list: &[u8]) -> Result<Option<Vec<Text<'_>>>, DocumentError> {
    let mut names = Vec::new();
    let mut reader = Reader::for_checked_text(list, "");
    if reader.kind()? != Kind::Array {
        return Ok(None);
    }
    reader.enter_array()?;
    while reader.next_item()? {
        if reader.kind()? != Kind::Text {
            return Ok(None);
        }
        names.push(reader.text()?);
        check_field_count(names.len())?;
    }
    Ok(Some(names))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use crate::object::Object;

    use super::{Members, Note};

    #[expect(
        clippy::disallowed_methods,
        reason = "no runtime is here whose clock could be paused"
    )]
    fn now() -> Instant {
        Instant::now()
    }

    /// Comparing all pairs would take minutes.
    #[test]
    fn many_extra_members_in_an_unusual_order_are_restored_quickly() {
        const FIELDS: usize = 200_000;
        let text = |fields: &mut dyn Iterator<Item = usize>| {
            let fields: Vec<String> = fields.map(|at| format!("\"k{at}\":{at}")).collect();
            format!("{{{}}}", fields.join(","))
        };
        let (original, sorted) = (text(&mut (0..FIELDS).rev()), text(&mut (0..FIELDS)));
        let original: Members<'_> = Object::read(original.as_bytes()).unwrap().iter().collect();
        let note = Note {
            extra: Object::read(sorted.as_bytes()).unwrap().iter().collect(),
            order: Some(original.iter().map(|(key, _)| *key).collect()),
            ..Note::default()
        };
        let begun = now();
        let mut back = Vec::new();
        note.complete(&mut back);
        assert!(back == original);
        kit::aim_at_most(
            "ordering 200,000 fields",
            begun.elapsed(),
            Duration::from_secs(10),
        );
    }
}

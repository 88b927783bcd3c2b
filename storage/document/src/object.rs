//! An index of the members of an object, for objects of any size.
//!
//! It takes 16 bytes for each member and copies no text. A duplicate key counts once, at its first position with its
//! last value, as in JavaScript.

use std::ops::Range;

use super::error::DocumentError;
use super::keys::KeyPosition;
use super::text::Text;
use super::token::Kind;
use super::tokenizer::Reader;

/// An offset in half the bytes, for an index.
pub(crate) fn narrow(offset: usize) -> u32 {
    u32::try_from(offset).expect("no text of a document has 4 GiB")
}

/// The position of a member.
#[derive(Clone, Copy)]
pub(crate) struct Member {
    pub(crate) key: KeyPosition,
    start: u32,
    end: u32,
}

impl Member {
    /// A member with the offsets of its value.
    pub(crate) fn new(key: KeyPosition, value: Range<usize>) -> Self {
        Self {
            key,
            start: narrow(value.start),
            end: narrow(value.end),
        }
    }

    /// The offsets of the value.
    pub(crate) const fn range(self) -> Range<usize> {
        self.start as usize..self.end as usize
    }

    /// The value. `text` is the one that the offsets refer to.
    pub(crate) fn value(self, text: &[u8]) -> &[u8] {
        text.get(self.range()).unwrap_or_default()
    }
}

/// The members of an object, each key once.
#[derive(Default)]
pub(crate) struct Object<'a> {
    text: &'a [u8],
    members: Vec<Member>,
}

impl<'a> Object<'a> {
    /// The object in a text. It has no members if the text is empty or has a value of another type.
    ///
    /// # Errors
    /// When the text is not JSON.
    pub(crate) fn read(text: &'a [u8]) -> Result<Self, DocumentError> {
        let mut members = Vec::new();
        if !text.is_empty() {
            let mut reader = Reader::for_checked_text(text, "");
            index_members(&mut reader, Depth::Outermost, &mut members)?;
            // The reader has noted whether there can be duplicate keys.
            if reader.flags().is_non_canonical {
                remove_duplicates(text, &mut members);
                sort_by_position(&mut members);
            }
        }
        Ok(Self { text, members })
    }

    /// The keys and values, in the order of the text.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (Text<'a>, &'a [u8])> {
        let text = self.text;
        let members = self.members.iter();
        members.map(move |member| (member.key.text(text), member.value(text)))
    }

    /// The value of a member. This looks at all keys.
    pub(crate) fn get(&self, name: &str) -> Option<&'a [u8]> {
        self.iter()
            .find(|(key, _)| key.is(name))
            .map(|(_, value)| value)
    }
}

/// Which members are indexed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Depth {
    /// Those of the outermost object.
    Outermost,
    /// Also those of nested objects that are in no array.
    Nested,
}

/// Appends the members of the next value in the order of the text, with duplicates. Reads nothing if the value is no
/// object. The recursion is limited by the depth of documents.
pub(crate) fn index_members(
    reader: &mut Reader<'_>,
    depth: Depth,
    members: &mut Vec<Member>,
) -> Result<(), DocumentError> {
    if reader.kind()? != Kind::Object {
        return Ok(());
    }
    reader.enter_object()?;
    while reader.next_key()?.is_some() {
        let key = reader.key_position().expect("a key was just read");
        let is_object = reader.kind()? == Kind::Object;
        let (place, start) = (members.len(), reader.position().at);
        members.push(Member::new(key, start..start));
        if is_object && depth == Depth::Nested {
            index_members(reader, depth, members)?;
        } else {
            reader.skip()?;
        }
        if let Some(member) = members.get_mut(place) {
            *member = Member::new(key, start..reader.position().at);
        }
    }
    Ok(())
}

/// Keeps each key's first position and last value, and leaves the members sorted by [`KeyPosition::compare`]. `text`
/// has the keys.
pub(crate) fn remove_duplicates(text: &[u8], members: &mut Vec<Member>) {
    let compare = |one: &Member, other: &Member| one.key.compare(text, other.key, text);
    members.sort_unstable_by(|one, other| compare(one, other).then(one.start.cmp(&other.start)));
    members.dedup_by(|later, kept| {
        let is_same = compare(later, kept).is_eq();
        if is_same {
            (kept.start, kept.end) = (later.start, later.end);
        }
        is_same
    });
}

/// Restores the order of the text.
pub(crate) fn sort_by_position(members: &mut [Member]) {
    members.sort_unstable_by_key(|member| member.key.offset());
}

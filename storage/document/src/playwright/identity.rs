//! Finds the notes and databases that belong to a cookie or an origin.
//!
//! An identity is a hash, so it takes the same memory however long a name or an origin is.

use std::collections::BTreeSet;

use sha2::{Digest, Sha256};

use super::super::canonical;
use super::super::error::DocumentError;
use super::super::object::{Object, narrow};
use super::super::token::Kind;
use super::super::tokenizer::Reader;

/// The fields that identify a cookie.
pub(super) const COOKIE_IDENTITY: &[&str] = &["name", "domain", "path", "partitionKey"];
/// The field that identifies an origin.
pub(super) const ORIGIN_IDENTITY: &[&str] = &["origin"];

/// The first half of the SHA-256 of an object's identifying fields in canonical form.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Identity([u8; 16]);

impl Identity {
    /// The identity of the object in this text, by these fields.
    pub(super) fn of(object: &[u8], fields: &[&str]) -> Result<Self, DocumentError> {
        let (object, mut hash) = (Object::read(object)?, Sha256::new());
        for name in fields {
            if let Some(value) = object.get(name).filter(|value| *value != b"null") {
                canonical::stream(value, |part| hash.update(part))?;
            }
            hash.update(b",");
        }
        let hash: [u8; 32] = hash.finalize().into();
        Ok(Self(hash.first_chunk().copied().unwrap_or_default()))
    }
}

/// The identities that several objects of a list have.
pub(super) struct Repeated {
    fields: &'static [&'static str],
    identities: BTreeSet<Identity>,
}

impl Repeated {
    pub(super) fn read(
        list: &[u8],
        fields: &'static [&'static str],
    ) -> Result<Self, DocumentError> {
        let (mut seen, mut identities) = (BTreeSet::new(), BTreeSet::new());
        let mut reader = Reader::for_checked_text(list, "");
        reader.enter_array()?;
        while reader.next_item()? {
            let identity = Identity::of(reader.capture()?.text, fields)?;
            if !seen.insert(identity) {
                identities.insert(identity);
            }
        }
        Ok(Self { fields, identities })
    }

    /// Whether the identity of this object is repeated.
    pub(super) fn contains(&self, object: &[u8]) -> Result<bool, DocumentError> {
        Ok(!self.identities.is_empty()
            && self
                .identities
                .contains(&Identity::of(object, self.fields)?))
    }
}

/// The objects of a list, in a queue for each identity.
pub(super) struct ByIdentity<'a> {
    list: &'a [u8],
    /// Sorted by identity, then by position.
    entries: Vec<Entry>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    identity: Identity,
    start: u32,
    /// 0 once the object is taken.
    end: u32,
}

impl<'a> ByIdentity<'a> {
    /// The objects in `list` that have members. A value that is no list has none.
    pub(super) fn read(list: &'a [u8], fields: &[&str]) -> Result<Self, DocumentError> {
        let mut entries = Vec::new();
        let mut reader = Reader::for_checked_text(list, "");
        if reader.kind()? == Kind::Array {
            reader.enter_array()?;
            while reader.next_item()? {
                let object = reader.capture()?.text;
                let end = reader.position().at;
                if object.starts_with(b"{") && object != b"{}" {
                    entries.push(Entry {
                        identity: Identity::of(object, fields)?,
                        start: narrow(end.saturating_sub(object.len())),
                        end: narrow(end),
                    });
                }
            }
        }
        entries.sort_unstable();
        Ok(Self { list, entries })
    }

    /// Whether the list had no objects.
    pub(super) const fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether all objects are taken. This looks at each.
    pub(super) fn is_exhausted(&self) -> bool {
        self.entries.iter().all(|entry| entry.end == 0)
    }

    /// Removes and returns the first remaining object with this identity.
    pub(super) fn take(&mut self, identity: Identity) -> Option<&'a [u8]> {
        let is_before = |entry: &Entry| (entry.identity, entry.end != 0) < (identity, true);
        let place = self.entries.partition_point(is_before);
        let entry = self.entries.get_mut(place);
        let entry = entry.filter(|entry| entry.identity == identity)?;
        let end = std::mem::take(&mut entry.end);
        self.list.get(entry.start as usize..end as usize)
    }
}

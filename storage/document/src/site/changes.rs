//! Names the entries in which the logins of two documents differ. The result has no value, and no hash of one.
//!
//! The time is linear in the size of the documents. Beyond a limit, the result is incomplete and says so; each change
//! that it names is still true. Cookies come first, so a large storage cannot hide them.

use std::collections::BTreeMap;

use super::addresses::with_cookie_addresses;
use super::entries::{Entry, EntryKind, WALKS, Walk};
use super::is_encrypted;
use crate::error::DocumentError;
use crate::sections::Sections;

/// Most changes in a result.
pub(super) const MAX_CHANGES: usize = 5_000;
/// Most entries of one walk that are compared. Their index takes about 12 MiB.
const MAX_COMPARED: usize = 200_000;
/// A longer name or location is cut.
const MAX_NAME_BYTES: usize = 256;

/// What has happened to an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Difference {
    /// Only the newer document has it.
    Added,
    /// It has another value.
    Changed,
    /// Only the older document has it.
    Removed,
}

/// An entry that differs. It has no `Debug`, because names tell of the client's data.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryChange {
    /// The site that owns the entry.
    pub site: String,
    /// Its kind.
    pub kind: EntryKind,
    /// Its origin, or a cookie's host and path.
    pub location: String,
    /// Its name or key.
    pub name: String,
    /// What has happened to it.
    pub difference: Difference,
}

/// The differences between two logins.
#[derive(Clone, Default)]
pub struct Changes {
    /// The entries that differ, sorted.
    pub entries: Vec<EntryChange>,
    /// Whether a limit was reached, so that more entries may differ.
    pub is_truncated: bool,
}

/// Compares two logins. Without `old`, all entries are added. `None` if the client has encrypted one of the logins.
///
/// # Errors
/// When a stored section is not JSON.
pub fn changes(old: Option<&Sections>, new: &Sections) -> Result<Option<Changes>, DocumentError> {
    if old.is_some_and(is_encrypted) || is_encrypted(new) {
        return Ok(None);
    }
    let (addressed_old, addressed_new) = (
        old.and_then(with_cookie_addresses),
        with_cookie_addresses(new),
    );
    let old = addressed_old
        .as_ref()
        .map(|document| &document.sections)
        .or(old);
    let new = addressed_new
        .as_ref()
        .map_or(new, |document| &document.sections);
    let mut changes = Changes::default();
    for walk in WALKS {
        changes.compare(walk, old, new)?;
    }
    changes.entries.sort_unstable();
    Ok(Some(changes))
}

/// The hashes of an entry's value in both documents. Those of an entry that is listed twice are added up.
#[derive(Default)]
struct Contents {
    old: Option<u64>,
    new: Option<u64>,
}

impl Changes {
    fn compare(
        &mut self,
        walk: Walk,
        old: Option<&Sections>,
        new: &Sections,
    ) -> Result<(), DocumentError> {
        let mut index: BTreeMap<u64, Contents> = BTreeMap::new();
        for (sections, is_new) in [(old, false), (Some(new), true)] {
            let Some(sections) = sections else { continue };
            walk(sections, &mut |entry| {
                let id = entry.id();
                if index.len() >= MAX_COMPARED && !index.contains_key(&id) {
                    self.is_truncated = true;
                    return;
                }
                let contents = index.entry(id).or_default();
                let sum = if is_new {
                    &mut contents.new
                } else {
                    &mut contents.old
                };
                *sum = Some(sum.unwrap_or(0).wrapping_add(entry.content));
            })?;
        }
        index.retain(|_id, contents| contents.old != contents.new);
        // The index has no names, so a second walk finds them.
        for sections in old.into_iter().chain([new]) {
            if index.is_empty() {
                break;
            }
            walk(sections, &mut |entry| {
                if let Some(contents) = index.remove(&entry.id()) {
                    self.push(entry, &contents);
                }
            })?;
        }
        Ok(())
    }

    fn push(&mut self, entry: &Entry<'_>, contents: &Contents) {
        if self.entries.len() >= MAX_CHANGES {
            self.is_truncated = true;
            return;
        }
        self.entries.push(EntryChange {
            site: entry.location.site.clone(),
            kind: entry.kind,
            location: shortened(entry.location.text.as_bytes()),
            name: shortened(entry.name),
            difference: match (contents.old, contents.new) {
                (None, _) => Difference::Added,
                (Some(_), Some(_)) => Difference::Changed,
                (Some(_), None) => Difference::Removed,
            },
        });
    }
}

pub(super) fn shortened(name: &[u8]) -> String {
    match name.split_at_checked(MAX_NAME_BYTES) {
        Some((start, [_, ..])) => {
            let start = String::from_utf8_lossy(start);
            format!("{}...", start.trim_end_matches(char::REPLACEMENT_CHARACTER))
        }
        Some(_) | None => String::from_utf8_lossy(name).into_owned(),
    }
}

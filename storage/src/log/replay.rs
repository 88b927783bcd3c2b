//! Rebuilds the metadata and entry locations of all groups from records, and detects contradictions, which mean damage.
//!
//! This does no I/O. At first, entries in segments that were released are missing. At the end of the log, all of them
//! must have been purged or truncated.

use std::collections::{BTreeMap, VecDeque};

use super::error::Damage;
use super::format::{Kind, Record};
use super::metadata::GroupMetadata;
use super::segment::Location;
use super::types::{LogId, Vote};

/// All groups, according to the records so far.
#[derive(Debug, Default)]
pub(crate) struct Replay {
    pub(crate) groups: BTreeMap<u32, Replayed>,
    pub(crate) entries: u64,
}

/// A group, according to the records so far.
#[derive(Debug, Default)]
pub(crate) struct Replayed {
    pub(crate) metadata: GroupMetadata,
    /// Index of the first entry with a known location. None after it is missing.
    base: u64,
    pub(crate) located: VecDeque<Location>,
}

impl Replay {
    /// Applies the next record. Checkpoints of the first segment (`first`) are the starting point; later ones are only
    /// compared.
    pub(crate) fn apply_record(
        &mut self,
        record: &Record<'_>,
        location: Location,
        first: bool,
    ) -> Result<(), Damage> {
        let (group, id) = (record.head.group, record.head.id);
        let wrong = |what| Damage::State { group, what };
        if record.head.kind == Kind::Checkpoint {
            let marks = GroupMetadata::decode(record.payload)
                .ok_or_else(|| wrong("a checkpoint cannot be read"))?;
            return self.checkpoint(group, marks, first).map_err(wrong);
        }
        if record.head.kind == Kind::Remove {
            return if self.groups.remove(&group).is_some() {
                Ok(())
            } else {
                Err(wrong("the group is removed twice"))
            };
        }
        let replayed = self.groups.entry(group).or_default();
        match record.head.kind {
            Kind::Entry => {
                self.entries += 1;
                if !replayed.append(id, location) {
                    return Err(wrong("an entry does not follow the last one"));
                }
            }
            Kind::Vote => {
                replayed.metadata.vote = Some(Vote {
                    term: id.term,
                    node: id.node,
                    committed: id.index == 1,
                });
            }
            Kind::Truncate => replayed.truncate(id.index),
            Kind::Purge => replayed.purge(id),
            Kind::Committed => replayed.metadata.committed = (id.term != u64::MAX).then_some(id),
            Kind::Remove | Kind::Checkpoint => {}
        }
        Ok(())
    }

    /// Checks the number of groups in the checkpoint of a later segment.
    pub(crate) fn check_count(&self, checkpoints: usize) -> Result<(), Damage> {
        if self.groups.len() == checkpoints {
            return Ok(());
        }
        let group = self.groups.keys().next().copied().unwrap_or(0);
        Err(Damage::State {
            group,
            what: "a checkpoint has more or fewer groups than were replayed",
        })
    }

    /// Checks at the end of the log that no entry is missing.
    pub(crate) fn finish(&self) -> Result<(), Damage> {
        let missing = self
            .groups
            .iter()
            .find(|(_, replayed)| replayed.misses_entries());
        missing.map_or(Ok(()), |(&group, _)| {
            Err(Damage::State {
                group,
                what: "entries are missing",
            })
        })
    }

    fn checkpoint(
        &mut self,
        group: u32,
        marks: GroupMetadata,
        first: bool,
    ) -> Result<(), &'static str> {
        if first {
            let base = marks.span.next;
            let replayed = Replayed {
                metadata: marks,
                base,
                located: VecDeque::new(),
            };
            return match self.groups.insert(group, replayed) {
                None => Ok(()),
                Some(_) => Err("a checkpoint has the group twice"),
            };
        }
        match self.groups.get(&group) {
            Some(replayed) if replayed.metadata == marks => Ok(()),
            _ => Err("a checkpoint differs from what was replayed"),
        }
    }
}

impl Replayed {
    fn append(&mut self, id: LogId, location: Location) -> bool {
        if !self.metadata.accepts(id.index) || id.index == u64::MAX {
            return false;
        }
        if self.metadata.span.is_empty() {
            self.base = id.index;
        }
        self.metadata.append(id);
        self.located.push_back(location);
        true
    }

    fn truncate(&mut self, next: u64) {
        self.metadata.truncate(next);
        let next = self.metadata.span.next;
        while self.base + self.located.len() as u64 > next && self.located.pop_back().is_some() {}
        self.base = self.base.min(next);
    }

    fn purge(&mut self, upto: LogId) {
        self.metadata.purge(upto);
        let first = self.metadata.span.first;
        while self.base < first && self.located.pop_front().is_some() {
            self.base += 1;
        }
        if self.metadata.span.is_empty() {
            self.base = first;
        }
    }

    fn misses_entries(&self) -> bool {
        !self.metadata.span.is_empty() && self.base > self.metadata.span.first
    }
}

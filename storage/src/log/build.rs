//! Builds the bytes of one batch from the waiting operations.
//!
//! A batch takes as many operations as fit, in order. An append may be split between two entries. If the next operation
//! does not fit in the segment, a new segment begins, whose first batch starts with a checkpoint of all groups. The
//! last 64 KiB of a segment are reserved for purges, so that even a full log can free space.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::batch::HeaderFields;
use super::format::{HEADER, Kind, RECORD};
use super::group::Group;
use super::queue::{Action, Load, Op};
use super::segment::{Location, low_bits};
use super::types::{Callback, Entry, LogId};
use super::writer::Writer;

/// A batch that is built but not durable yet.
#[derive(Default)]
pub(super) struct PendingBatch {
    /// The oldest generation that is still needed once this batch is durable.
    pub(super) floor: u64,
    pub(super) checksum: u32,
    pub(super) starts_segment: bool,
    /// The operations that leave the queue once this batch is durable.
    pub(super) load: Load,
    pub(super) done: Vec<BatchedOperation>,
    /// The locations of all entries in the batch, in order.
    pub(super) locations: Vec<Location>,
}

/// An operation, or a part of it, in a batch: its effects once the batch is durable.
pub(super) struct BatchedOperation {
    pub(super) group: Arc<Group>,
    pub(super) effect: Effect,
    pub(super) callback: Option<Callback>,
}

pub(super) enum Effect {
    /// Entries from index `from` on are stored. Their locations are the next `count` ones of the batch.
    Located {
        from: u64,
        count: usize,
    },
    Truncated,
    Nothing,
}

const EMPTY_ID: LogId = LogId::new(0, 0, 0);
const NONE_COMMITTED: LogId = LogId::new(u64::MAX, u64::MAX, u64::MAX);

impl Writer {
    /// Builds a batch from the pending operations.
    ///
    /// # Errors
    /// `StorageFull` if a new segment is needed and cannot be created. Then nothing has changed.
    pub(super) fn build(&mut self) -> io::Result<PendingBatch> {
        let mut flight = PendingBatch::default();
        self.batch.begin();
        let retires_segments = self.shared.retire_requested.load(Ordering::Acquire);
        if retires_segments {
            self.segments.retire_files()?;
        }
        if retires_segments || HEADER + first_length(self.pending.front()) > self.room() {
            self.rotate(&mut flight)?;
        }
        if retires_segments {
            // `retired_generation` is published before `retire_requested` is cleared, so that
            // `LogEngine::are_segments_retired` cannot return `true` too early. The other statistics follow when the
            // batch is durable.
            self.shared.stats.lock().retired_generation = self.segments.retired();
            self.shared.retire_requested.store(false, Ordering::Release);
        }
        let room = self.room();
        while let Some(op) = self.pending.pop_front() {
            if let Some(rest) = self.add(op, room, &mut flight) {
                self.pending.push_front(rest);
                break;
            }
        }
        if flight.done.is_empty() && !self.pending.is_empty() {
            return Err(io::Error::other(
                "the checkpoint of the groups leaves no space for an entry in a segment",
            ));
        }
        self.add_committed(room);
        self.close_batch(&mut flight);
        Ok(flight)
    }

    /// Builds a batch from pending purges only, if they would free a segment. They overtake the other operations.
    pub(super) fn build_purges(&mut self) -> Option<PendingBatch> {
        let purges = self.early_purges();
        let upto = purges
            .iter()
            .map(|(group, upto)| (*group, upto.index))
            .collect();
        let count = u32::try_from(purges.len()).unwrap_or(u32::MAX);
        let length = count.saturating_mul(RECORD).saturating_add(HEADER);
        if self.segments.floor_with(&upto) <= self.segments.oldest()
            || length > self.capacity - self.position
        {
            return None;
        }
        let mut flight = PendingBatch::default();
        self.batch.begin();
        for (group, upto) in purges {
            self.purge(group, upto);
        }
        self.close_batch(&mut flight);
        Some(flight)
    }

    /// How far each group's pending purges can be written ahead of their turn. That is limited to the entries that are
    /// written, and that no earlier operation replaces: the overtaken operations must still be valid afterwards.
    fn early_purges(&self) -> BTreeMap<u32, LogId> {
        let (mut purges, mut replaced_from) = (BTreeMap::new(), BTreeMap::new());
        for op in &self.pending {
            let Some(marks) = self.metadata.get(&op.group.id) else {
                continue;
            };
            let end = replaced_from.entry(op.group.id).or_insert(marks.span.next);
            match op.action {
                Action::Truncate { next } => *end = next.min(*end),
                Action::Remove => *end = 0,
                Action::Purge(upto) => {
                    let last = end.checked_sub(1).map(|last| last.min(upto.index));
                    if let Some(id) = last.and_then(|last| marks.span.id(last)) {
                        purges.insert(op.group.id, id);
                    }
                }
                Action::Append { .. } | Action::Vote(_) => {}
            }
        }
        purges
    }

    /// Whether a committed log id is waiting that can be written.
    pub(super) fn has_committed(&self) -> bool {
        let is_new = |group, id| {
            self.metadata
                .get(group)
                .is_some_and(|marks| marks.committed != id)
        };
        self.committed
            .iter()
            .any(|(group, id)| is_new(group, *id) && self.may_commit(*group, *id))
    }

    /// Space for operations other than purges in the current segment, in bytes.
    pub(super) fn room(&self) -> u32 {
        self.capacity
            .saturating_sub(self.shared.config.reserve())
            .saturating_sub(self.position)
    }

    /// Begins a new segment, and adds the checkpoint of all groups to the batch.
    fn rotate(&mut self, flight: &mut PendingBatch) -> io::Result<()> {
        self.segments.begin()?;
        (self.position, self.capacity) = (0, self.shared.config.segment_bytes);
        flight.starts_segment = true;
        let mut bytes = HEADER as usize;
        for (&group, marks) in &self.metadata {
            let payload = marks.encode();
            bytes += payload.len() + RECORD as usize;
            if bytes > self.room() as usize {
                return Err(io::Error::other(
                    "the checkpoint of the groups does not fit in a segment",
                ));
            }
            self.batch.add(Kind::Checkpoint, group, EMPTY_ID, &payload);
        }
        Ok(())
    }

    /// Adds an operation as far as it fits. Returns the rest.
    fn add(&mut self, mut op: Op, room: u32, flight: &mut PendingBatch) -> Option<Op> {
        let (length, first) = (self.batch.length(), flight.done.is_empty());
        let soft_limit = self.shared.config.batch_bytes;
        if length + first_length(Some(&op)) > room || (length > soft_limit && !first) {
            return Some(op);
        }
        let group = op.group.id;
        let mut effect = Effect::Nothing;
        if let Action::Append { entries, written } = &mut op.action {
            let from = entries.get(*written).map_or(0, |entry| entry.id.index);
            let count = self.add_entries(group, &entries[*written..], room, flight);
            *written += count;
            effect = Effect::Located { from, count };
            if *written < entries.len() {
                let group = Arc::clone(&op.group);
                flight.done.push(BatchedOperation {
                    group,
                    effect,
                    callback: None,
                });
                return Some(op);
            }
        } else {
            if matches!(op.action, Action::Truncate { .. }) {
                effect = Effect::Truncated;
            }
            self.add_mark(group, &op.action);
        }
        flight.load.ops += 1;
        flight.load.bytes += op.bytes;
        flight.done.push(BatchedOperation {
            group: op.group,
            effect,
            callback: op.done,
        });
        None
    }

    /// Adds the record of an operation without entries.
    fn add_mark(&mut self, group: u32, action: &Action) {
        match *action {
            Action::Append { .. } => {}
            Action::Vote(vote) => {
                self.metadata.entry(group).or_default().vote = Some(vote);
                let id = LogId::new(vote.term, vote.node, vote.committed.into());
                self.batch.add(Kind::Vote, group, id, &[]);
            }
            Action::Truncate { next } => {
                self.metadata.entry(group).or_default().truncate(next);
                self.segments.truncate(group, next);
                let id = LogId::new(0, 0, next);
                self.batch.add(Kind::Truncate, group, id, &[]);
            }
            Action::Purge(upto) => self.purge(group, upto),
            Action::Remove => {
                if self.metadata.remove(&group).is_some() {
                    self.segments.remove(group);
                    self.batch.add(Kind::Remove, group, EMPTY_ID, &[]);
                }
            }
        }
    }

    /// Adds entries as far as they fit. Returns their number.
    fn add_entries(
        &mut self,
        group: u32,
        entries: &[Entry],
        room: u32,
        flight: &mut PendingBatch,
    ) -> usize {
        let marks = self.metadata.entry(group).or_default();
        let active = self
            .segments
            .active()
            .expect("entries are added to a segment")
            .generation;
        for (count, entry) in entries.iter().enumerate() {
            let length = entry_length(entry);
            let so_far = self.batch.length();
            if so_far + length > room || (so_far > self.shared.config.batch_bytes && count > 0) {
                return count;
            }
            let offset = self.batch.add(Kind::Entry, group, entry.id, &entry.payload);
            let offset = self.position + offset;
            flight.locations.push(Location {
                generation: low_bits(active),
                offset,
                length,
            });
            marks.append(entry.id);
            self.segments.record_entry(group, entry.id.index);
        }
        entries.len()
    }

    fn purge(&mut self, group: u32, upto: LogId) {
        if self.metadata.entry(group).or_default().purge(upto) {
            self.segments.purge(group, upto.index);
            self.batch.add(Kind::Purge, group, upto, &[]);
        }
    }

    /// Adds the committed log ids whose entries are written. The others wait for their entries.
    fn add_committed(&mut self, room: u32) {
        for (group, id) in std::mem::take(&mut self.committed) {
            if self.batch.length() + RECORD > room || !self.may_commit(group, id) {
                self.committed.insert(group, id);
            } else if let Some(marks) = self.metadata.get_mut(&group)
                && marks.committed != id
            {
                marks.committed = id;
                let id = id.unwrap_or(NONE_COMMITTED);
                self.batch.add(Kind::Committed, group, id, &[]);
            }
        }
    }

    /// Whether the log has, or had, this entry as written so far. Otherwise a restart could apply entries that are
    /// missing or were never committed.
    fn may_commit(&self, group: u32, id: Option<LogId>) -> bool {
        self.metadata.get(&group).is_some_and(|marks| {
            id.is_none_or(|id| {
                marks.span.id(id.index) == Some(id)
                    || marks.purged.is_some_and(|purged| id.index <= purged.index)
            })
        })
    }

    fn close_batch(&mut self, flight: &mut PendingBatch) {
        flight.floor = self.segments.floor();
        flight.checksum = self.batch.finish(HeaderFields {
            starts_segment: flight.starts_segment,
            generation: self.segments.active().map_or(0, |active| active.generation),
            sequence: self.end.sequence + 1,
            floor: flight.floor,
            previous: self.end.checksum,
        });
    }
}

/// Minimum space for the next part of an operation, in bytes.
fn first_length(op: Option<&Op>) -> u32 {
    match op.map(|op| &op.action) {
        None => RECORD,
        Some(Action::Append { entries, written }) => entries.get(*written).map_or(0, entry_length),
        Some(Action::Vote(_) | Action::Truncate { .. } | Action::Purge(_) | Action::Remove) => {
            RECORD
        }
    }
}

fn entry_length(entry: &Entry) -> u32 {
    RECORD + u32::try_from(entry.payload.len()).expect("appends check the length of their entries")
}

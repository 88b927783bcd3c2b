//! The segment files of the log: which are in use, which groups need them, and which can be reused.
//!
//! - The segments in use have generations without gaps, oldest first.
//! - A segment can be released when no group needs an entry in it or in an older one.
//! - A released file is reused only after a synced batch has recorded the release (its floor). Otherwise a crash during
//!   the reuse would look like a lost segment.
//! - A file that a reader still uses is not reused.
//!
//! This file does not know the records in a segment.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::RwLock;

use super::config::LogConfig;
use crate::disk::{Disk, File, is_full};

/// Free files beyond this number are deleted.
const MAX_FREE_FILES: usize = 4;
/// Bytes that are filled with zeros ahead of a batch.
const ZERO_AHEAD: u32 = 256 << 10;
static ZEROS: [u8; ZERO_AHEAD as usize] = [0; ZERO_AHEAD as usize];

/// A segment file with the generation of its current use.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) generation: u64,
    pub(crate) name: String,
    pub(crate) file: Arc<dyn File>,
    /// Offset up to which the file is known to be written, by batches or with zeros.
    written_to: AtomicU32,
}

impl Segment {
    /// Creates a segment of a file. Nothing of the file counts as written.
    pub(crate) fn new(generation: u64, name: String, file: Arc<dyn File>) -> Self {
        let written_to = AtomicU32::new(0);
        Self {
            generation,
            name,
            file,
            written_to,
        }
    }

    /// Returns the same file with a new generation.
    fn reuse(&self, generation: u64) -> Self {
        Self {
            generation,
            name: self.name.clone(),
            file: Arc::clone(&self.file),
            written_to: AtomicU32::new(self.written_to.load(Ordering::Relaxed)),
        }
    }

    /// Writes a batch. Where the file was not written before, also fills the space behind the batch with zeros. The
    /// first write to reserved space changes the file's metadata, and a sync that must write the metadata too takes
    /// half as long again. With the zeros, only one sync of many does.
    pub(crate) fn write(&self, batch: &[u8], position: u32, capacity: u32) -> io::Result<()> {
        self.file.write_at(batch, position.into())?;
        let end = position.saturating_add(u32::try_from(batch.len()).unwrap_or(u32::MAX));
        if end <= self.written_to.load(Ordering::Relaxed) {
            return Ok(());
        }
        let ahead = ZERO_AHEAD.min(capacity.saturating_sub(end));
        if ahead > 0 {
            match self.file.write_at(&ZEROS[..ahead as usize], end.into()) {
                Ok(()) => {}
                // The zeros only save time, and the batch itself is written.
                Err(error) if is_full(&error) => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        self.written_to.store(end + ahead, Ordering::Relaxed);
        Ok(())
    }
}

/// The location of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Location {
    /// The low bits of the segment's generation. They are unique because fewer than 2^32 segments are in use.
    pub(crate) generation: u32,
    pub(crate) offset: u32,
    /// Length of the whole record.
    pub(crate) length: u32,
}

/// The segments that readers may use, by the low bits of their generation.
#[derive(Debug, Default)]
pub(crate) struct ReadableSegments(RwLock<BTreeMap<u32, Arc<Segment>>>);

/// A segment in use. `live` has the first and last index of each group's entries that are still needed.
#[derive(Debug)]
struct LiveSegment {
    segment: Arc<Segment>,
    live: BTreeMap<u32, (u64, u64)>,
}

/// All segment files of the log. The writer owns them.
#[derive(Debug)]
pub(crate) struct SegmentSet {
    disk: Arc<dyn Disk>,
    segment_bytes: u32,
    spare_segments: usize,
    max_segments: usize,
    used: VecDeque<LiveSegment>,
    free: Vec<Arc<Segment>>,
    next_number: u64,
    /// Files up to this generation are retired: they are deleted instead of reused.
    shed: u64,
    readable: Arc<ReadableSegments>,
}

impl ReadableSegments {
    pub(crate) fn get(&self, generation: u32) -> Option<Arc<Segment>> {
        self.0.read().get(&generation).cloned()
    }

    /// Returns the oldest segment from this generation on, and the one after it.
    pub(crate) fn from(&self, generation: u64) -> Vec<Arc<Segment>> {
        let mut found: Vec<_> = self.0.read().values().cloned().collect();
        found.retain(|segment| segment.generation >= generation);
        found.sort_unstable_by_key(|segment| segment.generation);
        found.truncate(2);
        found
    }
}

impl LiveSegment {
    fn note(&mut self, group: u32, index: u64) {
        let span = self.live.entry(group).or_insert((index, index));
        // After a truncation, lower indexes may follow in the same segment.
        *span = (span.0.min(index), span.1.max(index));
    }
}

/// Returns the bits of a generation that a [`Location`] has.
#[expect(
    clippy::cast_possible_truncation,
    reason = "only the low bits are needed"
)]
pub(crate) fn low_bits(generation: u64) -> u32 {
    generation as u32
}

/// Returns the name of segment file `number`.
fn name(number: u64) -> String {
    format!("segment-{number:08}")
}

/// Returns the number in the name of a segment file, or `None` for other names.
pub(crate) fn number(name: &str) -> Option<u64> {
    name.strip_prefix("segment-")?.parse().ok()
}

impl SegmentSet {
    /// Creates the set from the files that recovery found: those in use by generation, and the free ones.
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        config: &LogConfig,
        used: Vec<Arc<Segment>>,
        free: Vec<Arc<Segment>>,
    ) -> Self {
        let numbers = used
            .iter()
            .chain(&free)
            .filter_map(|segment| number(&segment.name));
        let mut set = Self {
            disk,
            segment_bytes: config.segment_bytes,
            spare_segments: config.spare_segments,
            max_segments: config.max_segments,
            next_number: numbers.max().map_or(0, |number| number + 1),
            used: VecDeque::new(),
            free,
            shed: 0,
            readable: Arc::default(),
        };
        for segment in used {
            set.push(segment);
        }
        set
    }

    pub(crate) fn readable(&self) -> Arc<ReadableSegments> {
        Arc::clone(&self.readable)
    }

    /// Returns the segment that is being written, if there is one.
    pub(crate) fn active(&self) -> Option<&Arc<Segment>> {
        self.used.back().map(|used| &used.segment)
    }

    /// Begins a segment with the next generation, in a free or new file.
    ///
    /// # Errors
    /// `StorageFull` if the log has its maximum number of segments or the disk is full; otherwise the error of the
    /// disk.
    pub(crate) fn begin(&mut self) -> io::Result<()> {
        if self.used.len() >= self.max_segments {
            return Err(io::Error::new(
                io::ErrorKind::StorageFull,
                "the log has its maximum number of segments",
            ));
        }
        let generation = self.active().map_or(1, |active| active.generation + 1);
        // If this is the only reference, no reader uses the file, and none can get it any more.
        let free = self
            .free
            .iter()
            .position(|segment| Arc::strong_count(segment) == 1);
        let file = match free {
            Some(place) => self.free.swap_remove(place),
            None => self.create()?,
        };
        self.push(Arc::new(file.reuse(generation)));
        Ok(())
    }

    /// Retires all files that were written until now. Free ones are deleted at once, the others when no group needs
    /// them.
    ///
    /// # Errors
    /// The error of the disk.
    pub(crate) fn retire_files(&mut self) -> io::Result<()> {
        self.shed = self.active().map_or(0, |active| active.generation);
        while let Some(segment) = self.free.pop() {
            self.disk.remove(&segment.name)?;
        }
        self.disk.sync_dir()
    }

    /// Returns the newest retired generation.
    pub(crate) fn retired(&self) -> u64 {
        self.shed
    }

    /// Creates free files until there are enough spare ones. They are durable, with their size.
    ///
    /// # Errors
    /// `StorageFull` if the disk is full; otherwise the error of the disk.
    pub(crate) fn create_spares(&mut self) -> io::Result<()> {
        while self.free.len() < self.spare_segments
            && self.used.len() + self.free.len() < self.max_segments
        {
            let file = self.create()?;
            self.free.push(file);
        }
        Ok(())
    }

    /// Records that an entry was written to the active segment.
    pub(crate) fn record_entry(&mut self, group: u32, index: u64) {
        let active = self
            .used
            .back_mut()
            .expect("an entry is written to a segment");
        active.note(group, index);
    }

    /// Records that recovery found an entry at this location.
    pub(crate) fn record_found_entry(&mut self, group: u32, index: u64, location: Location) {
        let oldest = self
            .used
            .front()
            .map_or(0, |used| low_bits(used.segment.generation));
        if let Some(used) = self
            .used
            .get_mut(location.generation.wrapping_sub(oldest) as usize)
        {
            used.note(group, index);
        }
    }

    /// Records that the entries of `group` from `next` on were removed.
    pub(crate) fn truncate(&mut self, group: u32, next: u64) {
        self.keep(group, |(first, last)| {
            (first < next).then(|| (first, last.min(next.saturating_sub(1))))
        });
    }

    /// Records that the entries of `group` up to `upto` were removed.
    pub(crate) fn purge(&mut self, group: u32, upto: u64) {
        self.keep(group, |(first, last)| {
            (last > upto).then(|| (first.max(upto + 1), last))
        });
    }

    /// Records that the group was removed.
    pub(crate) fn remove(&mut self, group: u32) {
        self.keep(group, |_| None);
    }

    /// Returns the oldest generation that is still needed.
    pub(crate) fn floor(&self) -> u64 {
        self.floor_with(&BTreeMap::new())
    }

    /// Returns the same for the case that these groups were purged up to these indexes.
    pub(crate) fn floor_with(&self, purges: &BTreeMap<u32, u64>) -> u64 {
        let needs = |used: &&LiveSegment| {
            used.live
                .iter()
                .any(|(group, (_, last))| purges.get(group).is_none_or(|upto| last > upto))
        };
        self.used
            .iter()
            .find(needs)
            .or_else(|| self.used.back())
            .map_or(0, |used| used.segment.generation)
    }

    /// Returns the oldest generation in use.
    pub(crate) fn oldest(&self) -> u64 {
        self.used.front().map_or(0, |used| used.segment.generation)
    }

    /// Releases segments older than `floor`. Call it after a batch with this floor was synced.
    ///
    /// # Errors
    /// The error of the disk when a file is deleted.
    pub(crate) fn release(&mut self, floor: u64) -> io::Result<()> {
        let mut deleted = false;
        while self
            .used
            .front()
            .is_some_and(|used| used.segment.generation < floor)
            && self.used.len() > 1
        {
            if let Some(used) = self.used.pop_front() {
                self.readable
                    .0
                    .write()
                    .remove(&low_bits(used.segment.generation));
                if used.segment.generation <= self.shed {
                    self.disk.remove(&used.segment.name)?;
                    deleted = true;
                } else {
                    self.free.push(used.segment);
                }
            }
        }
        if deleted {
            self.disk.sync_dir()?;
        }
        while self.free.len() > MAX_FREE_FILES.max(self.spare_segments)
            && let Some(segment) = self.free.pop()
        {
            self.disk.remove(&segment.name)?;
        }
        Ok(())
    }

    /// Number of segments in use.
    pub(crate) fn used(&self) -> usize {
        self.used.len()
    }

    /// Number of free files.
    pub(crate) fn free(&self) -> usize {
        self.free.len()
    }

    /// Lists the groups that need the oldest segment.
    pub(crate) fn oldest_groups(&self) -> Vec<u32> {
        let oldest = self.used.iter().find(|used| !used.live.is_empty());
        oldest.map_or_else(Vec::new, |used| used.live.keys().copied().collect())
    }

    fn push(&mut self, segment: Arc<Segment>) {
        self.readable
            .0
            .write()
            .insert(low_bits(segment.generation), Arc::clone(&segment));
        self.used.push_back(LiveSegment {
            segment,
            live: BTreeMap::new(),
        });
    }

    /// Changes the first and last needed index of a group in each segment. `None` means that no entry is needed.
    fn keep(&mut self, group: u32, rule: impl Fn((u64, u64)) -> Option<(u64, u64)>) {
        for used in &mut self.used {
            if let Some(span) = used.live.get(&group).copied() {
                match rule(span) {
                    Some(kept) => used.live.insert(group, kept),
                    None => used.live.remove(&group),
                };
            }
        }
    }

    fn create(&mut self) -> io::Result<Arc<Segment>> {
        let name = name(self.next_number);
        // Each number is used once. So a file that an error left half-created cannot collide with a later one.
        self.next_number += 1;
        let file = self.disk.create(&name)?;
        if let Err(error) = file
            .preallocate(self.segment_bytes.into())
            .and_then(|()| file.sync_data())
        {
            // The half-created file takes space that is needed. If it cannot be removed now, the next start removes it.
            if let Err(also) = self.disk.remove(&name) {
                tracing::warn!(%also, file = name, "cannot remove a half-created segment file");
            }
            return Err(error);
        }
        self.disk.sync_dir()?;
        Ok(Arc::new(Segment::new(0, name, file)))
    }
}

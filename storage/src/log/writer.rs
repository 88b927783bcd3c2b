//! The writer of the log. For each batch it does one write and one sync, and then calls the callbacks in order. The
//! next batch begins after that.
//!
//! The writer owns the segments and the metadata of all groups as written. [`Writer::step`] runs one step and never
//! waits, so a simulation can call it. [`Writer::run`] is the thread that waits between steps. An idle writer uses no
//! timers, except one for the watermark after a batch and one to retry on a full disk.
//!
//! After a disk error other than a full disk, the writer ends. All waiting and later operations get the error.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::batch::Batch;
use super::build::{Effect, PendingBatch};
use super::group::GroupState;
use super::metadata::GroupMetadata;
use super::queue::{Load, Op};
use super::segment::SegmentSet;
use super::shared::Shared;
use super::types::LogId;
use super::watermark::{DurableBatch, Watermark};
use crate::disk::{DiskLock, is_full};

/// The result of a step of the writer, and when the next one is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepResult {
    /// The step did something. Run the next one immediately.
    Progressed,
    /// A batch was written, and the next step syncs it. Only after `pause_before_sync`.
    Written,
    /// There is nothing to do until there is work, or this time has passed.
    Idle(Option<Duration>),
    /// The disk or the log is full. Try again after the retry time.
    Full,
    /// The log was closed or has failed. There are no further steps.
    Ended,
}

/// The writer of a log.
#[expect(clippy::struct_excessive_bools, reason = "each is a state of its own")]
pub(crate) struct Writer {
    pub(super) shared: Arc<Shared>,
    pub(super) segments: SegmentSet,
    /// The metadata of all groups, as written so far or in the batch that is being built.
    pub(super) metadata: BTreeMap<u32, GroupMetadata>,
    pub(super) pending: VecDeque<Op>,
    /// For each group, the committed log id that is not written yet.
    pub(super) committed: BTreeMap<u32, Option<LogId>>,
    pub(super) batch: Batch,
    /// Offset of the next batch, and the length of its segment. In bytes.
    pub(super) position: u32,
    pub(super) capacity: u32,
    /// The last durable batch.
    pub(super) end: DurableBatch,
    watermark: Watermark,
    /// The batch in flight: built, but not durable yet.
    flight: Option<PendingBatch>,
    /// Time of the first durable batch that the watermark does not cover yet.
    unmarked_since: Option<Instant>,
    /// Whether the writer is idle after the batch in flight. Then the watermark is written right after it.
    before_idle: bool,
    /// When creating a spare segment failed last, because the disk was full.
    without_spare: Option<Instant>,
    /// Whether a step ends between the write and the sync of a batch, so that a simulation can crash there.
    pub(super) pause_before_sync: bool,
    /// Whether the batch in flight is written but not synced yet.
    written: bool,
    ended: bool,
    _lock: DiskLock,
}

/// The initial state of a writer.
pub(crate) struct Start {
    pub(crate) shared: Arc<Shared>,
    pub(crate) segments: SegmentSet,
    pub(crate) metadata: BTreeMap<u32, GroupMetadata>,
    pub(crate) position: u32,
    pub(crate) capacity: u32,
    pub(crate) end: DurableBatch,
    pub(crate) watermark: Watermark,
    pub(crate) lock: DiskLock,
}

impl Writer {
    /// Creates a writer that continues at the end of the log.
    pub(crate) fn new(start: Start) -> Self {
        let writer = Self {
            shared: start.shared,
            segments: start.segments,
            metadata: start.metadata,
            pending: VecDeque::new(),
            committed: BTreeMap::new(),
            batch: Batch::default(),
            position: start.position,
            capacity: start.capacity,
            end: start.end,
            watermark: start.watermark,
            flight: None,
            unmarked_since: None,
            before_idle: false,
            without_spare: None,
            pause_before_sync: false,
            written: false,
            ended: false,
            _lock: start.lock,
        };
        writer.publish();
        writer
    }

    /// Creates the spare segments before the first batch needs them.
    ///
    /// # Errors
    /// The error of the disk. A full disk is no error here: the writer tries again later.
    pub(crate) fn prepare(&mut self) -> io::Result<()> {
        self.stock(Instant::now())?;
        self.publish();
        Ok(())
    }

    /// Runs steps until the log is closed or has failed.
    pub(crate) fn run(mut self) {
        loop {
            match self.step() {
                StepResult::Progressed | StepResult::Written => {}
                StepResult::Idle(limit) => self.shared.queue.wait(limit),
                StepResult::Full => self
                    .shared
                    .queue
                    .wait_closed(self.shared.config.retry_every),
                StepResult::Ended => return,
            }
        }
    }

    /// Runs one step: at most one batch, one watermark, or one attempt at a full disk.
    pub(crate) fn step(&mut self) -> StepResult {
        if self.ended {
            return StepResult::Ended;
        }
        self.shared.current_step.set(Some(Instant::now()));
        let done = self.try_step();
        self.shared.current_step.set(None);
        match done {
            Ok(turn) => turn,
            Err(error) => {
                self.fail(&error);
                StepResult::Ended
            }
        }
    }

    fn try_step(&mut self) -> io::Result<StepResult> {
        let closing = self.shared.queue.is_closed();
        if self.flight.is_none() {
            self.shared
                .queue
                .take(closing, &mut self.pending, &mut self.committed);
            if self.pending.is_empty() && !self.shared.retire_requested.load(Ordering::Acquire) {
                return self.idle(closing);
            }
            match self.build() {
                Ok(flight) => self.flight = Some(flight),
                Err(error) if is_full(&error) => return self.make_room(closing, error),
                Err(error) => return Err(error),
            }
        }
        self.write_batch(closing)
    }

    /// Writes and syncs the batch in flight.
    fn write_batch(&mut self, closing: bool) -> io::Result<StepResult> {
        let Some(active) = self.segments.active() else {
            return Ok(StepResult::Idle(None));
        };
        let started = Instant::now();
        let mut written = Ok(());
        if !std::mem::take(&mut self.written) {
            written = active.write(self.batch.bytes(), self.position, self.capacity);
            if written.is_ok() && self.pause_before_sync {
                self.written = true;
                return Ok(StepResult::Written);
            }
        }
        // A full disk may show at the sync; then nothing is known about the pages, and all is written again.
        match written.and_then(|()| active.file.sync_data()) {
            Ok(()) => self.complete_batch(started.elapsed())?,
            Err(error) if is_full(&error) => return self.stay_full(closing, error),
            Err(error) => return Err(error),
        }
        Ok(StepResult::Progressed)
    }

    /// Handles that the batch in flight is durable.
    fn complete_batch(&mut self, took: Duration) -> io::Result<()> {
        let Some(mut flight) = self.flight.take() else {
            return Ok(());
        };
        let active = self.segments.active().map_or(0, |active| active.generation);
        self.end = DurableBatch {
            sequence: self.end.sequence + 1,
            generation: active,
            checksum: flight.checksum,
        };
        let length =
            u32::try_from(self.batch.bytes().len()).expect("a batch is shorter than a segment");
        self.position += length;
        self.count(&flight, took);
        // Called before anything that can fail: these operations have succeeded in any case.
        self.finish_operations(&mut flight);
        let now = Instant::now();
        let since = *self.unmarked_since.get_or_insert(now);
        self.segments.release(flight.floor)?;
        if flight.starts_segment || self.without_spare.is_some() {
            self.stock(now)?;
        }
        if flight.starts_segment
            || self.before_idle
            || now - since >= self.shared.config.watermark_every
        {
            self.raise_watermark()?;
        }
        self.before_idle = false;
        self.publish();
        Ok(())
    }

    /// Applies the effects of the batch to the groups, then calls the callbacks in order. So each callback sees the
    /// current state.
    fn finish_operations(&self, flight: &mut PendingBatch) {
        let mut locations = &flight.locations[..];
        for done in &flight.done {
            match done.effect {
                Effect::Located { from, count } => {
                    let (mine, rest) = locations.split_at(count);
                    locations = rest;
                    done.group.change(|state| state.flushed(from, mine));
                    done.group.evict(self.shared.config.tail_bytes_per_group);
                }
                Effect::Truncated => {
                    done.group.change(GroupState::truncate_flushed);
                    done.group.progress.notify_waiters();
                }
                Effect::Nothing => {}
            }
            // An append that was split has its callback at its last part.
            if done.callback.is_some() {
                done.group.end_operation();
            }
        }
        self.shared.evict();
        self.shared.queue.complete(flight.load);
        self.publish_room();
        for callback in flight.done.drain(..).filter_map(|done| done.callback) {
            callback(Ok(()));
        }
    }

    /// Handles an idle writer: writes deferred operations and the watermark when they are due.
    fn idle(&mut self, closing: bool) -> io::Result<StepResult> {
        if self
            .without_spare
            .is_some_and(|since| since.elapsed() >= self.shared.config.retry_every)
        {
            self.stock(Instant::now())?;
            self.publish();
        }
        let retry = self.without_spare.map(|_| self.shared.config.retry_every);
        let due = match self.unmarked_since {
            None => None,
            Some(since) => Some(
                self.shared
                    .config
                    .watermark_every
                    .saturating_sub(since.elapsed()),
            ),
        };
        // A full log refuses entries, so nothing may wake the writer. It must write deferred operations itself, because
        // a purge among them frees space.
        let full = self.shared.out_of_space.load(Ordering::Relaxed);
        if !closing && !full && due.is_none_or(|due| due > Duration::ZERO) {
            return Ok(StepResult::Idle(due.into_iter().chain(retry).min()));
        }
        self.shared
            .queue
            .take(true, &mut self.pending, &mut self.committed);
        if !self.pending.is_empty() || self.has_committed() {
            match self.build() {
                Ok(flight) => {
                    (self.flight, self.before_idle) = (Some(flight), true);
                    return self.write_batch(closing);
                }
                Err(error) if is_full(&error) => {
                    // No caller waits for deferred operations, so they stay until there is space.
                    self.no_room();
                    if !closing && !self.pending.is_empty() {
                        return self.make_room(closing, error);
                    }
                }
                Err(error) => return Err(error),
            }
        }
        // A full disk may refuse the watermark. While closing, a single attempt is enough.
        if self.unmarked_since.is_some() {
            if self.raise_watermark()? {
                return Ok(StepResult::Progressed);
            }
            if !closing {
                return Ok(StepResult::Idle(Some(self.shared.config.watermark_every)));
            }
        }
        if !closing {
            return Ok(StepResult::Idle(Some(self.shared.config.retry_every)));
        }
        self.end();
        Ok(StepResult::Ended)
    }

    /// Handles that no new segment can be created: frees an old one with the waiting purges, or stays full.
    fn make_room(&mut self, closing: bool, error: io::Error) -> io::Result<StepResult> {
        self.shared
            .queue
            .take(true, &mut self.pending, &mut self.committed);
        match self.build_purges() {
            None => self.stay_full(closing, error),
            Some(flight) => {
                self.flight = Some(flight);
                self.write_batch(closing)
            }
        }
    }

    /// Handles a full disk or log: the next step tries again. A log that is closing fails instead.
    fn stay_full(&mut self, closing: bool, error: io::Error) -> io::Result<StepResult> {
        self.no_room();
        if closing {
            return Err(error);
        }
        // The watermark of earlier batches is still written, because its file already has its space.
        let every = self.shared.config.watermark_every;
        if self
            .unmarked_since
            .is_some_and(|since| since.elapsed() >= every)
        {
            self.raise_watermark()?;
        }
        Ok(StepResult::Full)
    }

    /// Publishes that there is no space, so that no more entries are admitted.
    fn no_room(&mut self) {
        self.shared.stats.lock().full += 1;
        self.shared.space_budget.set(0);
        if !self.shared.out_of_space.swap(true, Ordering::Relaxed) {
            tracing::warn!("the disk or the log is full: writes wait for space");
        }
    }

    /// Creates spare segments. If the disk is full, tries again later.
    fn stock(&mut self, now: Instant) -> io::Result<()> {
        match self.segments.create_spares() {
            Ok(()) => self.without_spare = None,
            Err(error) if is_full(&error) => self.without_spare = Some(now),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Sets the watermark to the last durable batch. Returns `false` if the disk is full: the old watermark stays
    /// valid.
    fn raise_watermark(&mut self) -> io::Result<bool> {
        match self.watermark.raise(self.end) {
            Ok(()) => {
                self.shared.stats.lock().watermarks += 1;
                self.unmarked_since = None;
            }
            // The next attempt follows after the same interval.
            Err(error) if is_full(&error) => {
                self.unmarked_since = Some(Instant::now());
                return Ok(false);
            }
            Err(error) => return Err(error),
        }
        Ok(true)
    }

    fn count(&self, flight: &PendingBatch, took: Duration) {
        let mut stats = self.shared.stats.lock();
        stats.batches += 1;
        stats.entries += flight.locations.len() as u64;
        stats.bytes += self.batch.bytes().len() as u64;
        stats.sequence = self.end.sequence;
        stats.synced(took);
    }

    /// Publishes statistics that change with each batch.
    fn publish(&self) {
        self.publish_room();
        let mut stats = self.shared.stats.lock();
        stats.sequence = self.end.sequence;
        stats.segments = self.segments.used();
        stats.segments_free = self.segments.free();
        stats.oldest_groups = self.segments.oldest_groups();
        stats.oldest_generation = self.segments.oldest();
        stats.retired_generation = self.segments.retired();
    }

    /// Publishes whether there is space, and how many bytes of entries can be admitted.
    fn publish_room(&self) {
        let config = &self.shared.config;
        let more = config.soft_segments().saturating_sub(self.segments.used());
        let without_spare = self.without_spare.is_some();
        self.shared
            .out_of_space
            .store(more == 0 || without_spare, Ordering::Relaxed);
        // On a full disk, only segments that already exist count.
        let more = if without_spare {
            more.min(self.segments.free())
        } else {
            more
        };
        let room = match more as u64 {
            0 => u64::from(self.room()),
            // A batch that does not fit in the rest of a segment goes to the next one. So up to half of each segment
            // may stay unused.
            more => u64::from(config.segment_bytes - config.reserve()) / 2 * more,
        };
        self.shared.space_budget.set(room);
    }

    fn fail(&mut self, error: &io::Error) {
        self.shared.fail(error);
        let failure = || io::Error::new(error.kind(), format!("the log has failed: {error}"));
        let mut load = Load::default();
        if let Some(flight) = self.flight.take() {
            load = flight.load;
            for callback in flight.done.into_iter().filter_map(|done| done.callback) {
                callback(Err(failure()));
            }
        }
        // The failure has closed the queue, so these are its last operations.
        self.shared
            .queue
            .take(true, &mut self.pending, &mut self.committed);
        for op in self.pending.drain(..) {
            load.ops += 1;
            load.bytes += op.bytes;
            op.finish(Err(failure()));
        }
        self.shared.queue.complete(load);
        self.end();
    }

    fn end(&mut self) {
        self.ended = true;
        for group in self.shared.groups.read().values() {
            group.progress.notify_waiters();
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // This happens only after a panic, or when a test drops the writer that it runs.
        if !self.ended {
            self.fail(&io::Error::other("the writer has ended"));
        }
    }
}

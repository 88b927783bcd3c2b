//! [`GroupLog`]: a handle on the log of one group.
//!
//! Only one caller at a time may change a group's log. Readers see a change when its call returns; it is durable when
//! its callback is called. The operations of a group are written in the order of the calls, and the callbacks of all
//! groups are called in the order of writing. So the callback of an append also confirms all earlier appends and votes
//! of the group. Reads are allowed from any thread and never wait for the writer.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::admission::Admission;
use super::group::{Group, GroupState};
use super::queue::{Action, Op, Wakeup};
use super::read;
use super::shared::Shared;
use super::types::{Callback, Entry, LogId, LogState, Vote};

/// Bytes that an operation counts towards the queue limit besides its payload.
const OP_BYTES: usize = 64;
/// At this multiple of the queue limits, appends are rejected instead of delayed.
const REJECT_FACTOR: usize = 4;

/// A handle on the log of one group. Clones refer to the same log.
#[derive(Debug, Clone)]
pub struct GroupLog {
    shared: Arc<Shared>,
    group: Arc<Group>,
}

impl GroupLog {
    pub(crate) fn new(shared: Arc<Shared>, group: Arc<Group>) -> Self {
        Self { shared, group }
    }

    /// The group's number.
    pub fn id(&self) -> u32 {
        self.group.id
    }

    /// Appends entries. Their indexes must continue the log without gaps. In a log without entries, the first one may
    /// have any index that is not purged. The entries are readable on return. `done` is called when they are durable.
    ///
    /// If nothing was appended, `done` gets the reason: `InvalidInput` if the indexes do not continue the log or an
    /// entry is longer than half a segment; `StorageFull` if the queue is four times as long as
    /// [`LogEngine::is_full`](super::LogEngine::is_full) allows; or the disk's error, if the log has failed.
    pub fn append(&self, entries: Vec<Entry>, done: Callback) {
        self.append_with(entries, done, Wakeup::Now);
    }

    /// The same for a task of a runtime: the writer begins when the other ready tasks have run. So the caller must not
    /// block its thread until `done` is called.
    pub fn append_in_task(&self, entries: Vec<Entry>, done: Callback) {
        self.append_with(entries, done, Wakeup::Later);
        self.shared.queue.wake_after_turn();
    }

    fn append_with(&self, entries: Vec<Entry>, done: Callback, wakeup: Wakeup) {
        let config = &self.shared.config;
        let bytes = OP_BYTES
            + entries
                .iter()
                .map(|entry| entry.payload.len() + OP_BYTES)
                .sum::<usize>();
        let result = self.group.change(|state| {
            if let Some(refusal) = state.check_append(&entries, config.max_payload()) {
                return Err((done, io::Error::new(io::ErrorKind::InvalidInput, refusal)));
            }
            let action = Action::Append {
                entries: entries.clone(),
                written: 0,
            };
            self.push(state, action, Some(done), bytes, wakeup)?;
            state.append(entries);
            Ok(())
        });
        refuse(result);
    }

    /// Saves a vote. [`GroupLog::vote`] returns it from then on. `done` is called when it is durable.
    pub fn save_vote(&self, vote: Vote, done: Callback) {
        let result = self.group.change(|state| {
            self.push(state, Action::Vote(vote), Some(done), OP_BYTES, Wakeup::Now)?;
            state.metadata.vote = Some(vote);
            Ok(())
        });
        refuse(result);
    }

    /// Returns the last saved vote.
    pub fn vote(&self) -> Option<Vote> {
        self.group.lock().metadata.vote
    }

    /// Removes the entries after index `last`, or all entries if it is `None`. Readers no longer see them on return.
    /// `done` is called when the truncation is durable.
    pub fn truncate_after(&self, last: Option<u64>, done: Callback) {
        let next = last.map_or(0, |last| last.saturating_add(1));
        let result = self.group.change(|state| {
            self.push(
                state,
                Action::Truncate { next },
                Some(done),
                OP_BYTES,
                Wakeup::Now,
            )?;
            state.truncate(next);
            Ok(())
        });
        refuse(result);
    }

    /// Removes the entries up to and including `upto`, which may be beyond the last one. Readers no longer see them on
    /// return. The purge becomes durable with a later batch.
    pub fn purge(&self, upto: LogId) {
        let result = self.group.change(|state| {
            if state
                .metadata
                .purged
                .is_some_and(|purged| upto.index <= purged.index)
            {
                return Ok(());
            }
            self.push(state, Action::Purge(upto), None, OP_BYTES, Wakeup::Now)?;
            state.purge(upto);
            Ok(())
        });
        refuse(result);
    }

    /// Saves the last committed log id. It becomes durable with a later batch, and never before the entry itself. After
    /// a restart, [`GroupLog::committed`] may return an older one.
    pub fn save_committed(&self, id: Option<LogId>) {
        self.group.change(|state| {
            if !state.removed {
                state.metadata.committed = id;
                self.shared.queue.commit(self.group.id, id);
            }
        });
    }

    /// Returns the last saved committed log id.
    pub fn committed(&self) -> Option<LogId> {
        self.group.lock().metadata.committed
    }

    /// Returns the first and last log id.
    pub fn state(&self) -> LogState {
        self.group.lock().metadata.state()
    }

    /// Returns the id of the entry at `index`, if it exists. Of the purged entries, only the last one's id is known.
    pub fn id_at(&self, index: u64) -> Option<LogId> {
        let state = self.group.lock();
        state
            .metadata
            .span
            .id(index)
            .or_else(|| state.metadata.purged.filter(|purged| purged.index == index))
    }

    /// Returns the log id of the first entry of each leader, in order. For the oldest leader, this is the first entry
    /// that is left.
    pub fn leader_starts(&self) -> Vec<LogId> {
        self.group.lock().metadata.span.leader_starts().collect()
    }

    /// Reads the entries from `from` to `to` (exclusive), without gaps: at most `max_bytes` of payload, but at least
    /// one entry if there is any. Recent entries come from memory; reads of older ones block on the disk.
    ///
    /// # Errors
    /// `InvalidData` if an entry is damaged, `NotFound` if the group was removed, or the error of the disk.
    pub fn read(&self, from: u64, to: u64, max_bytes: usize) -> io::Result<Vec<Entry>> {
        read::read(&self.shared, &self.group, from, to, max_bytes)
    }

    /// Whether a truncation is not durable yet. Until it is, nothing may be applied.
    pub fn is_truncating(&self) -> bool {
        self.group.lock().is_truncating()
    }

    /// Waits until all truncations are durable. Safe to cancel.
    ///
    /// # Errors
    /// The error of the disk, if the log has failed.
    pub async fn wait_truncated(&self) -> io::Result<()> {
        self.wait_until(|| !self.is_truncating()).await
    }

    async fn wait_until(&self, is: impl Fn() -> bool) -> io::Result<()> {
        loop {
            let notified = self.group.progress.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            if is() {
                return Ok(());
            }
            if let Some(error) = self.shared.failure() {
                return Err(error);
            }
            notified.await;
        }
    }

    /// Waits until all queued appends, votes and truncations are durable. A caller that takes over the log from another
    /// one needs this before it answers, because visible entries may not be on the disk yet. Writes nothing. Safe to
    /// cancel.
    ///
    /// # Errors
    /// The error of the disk, if the log has failed.
    pub async fn wait_durable(&self) -> io::Result<()> {
        self.wait_until(|| self.group.is_durable()).await
    }

    /// Whether callers should pause: the queue is long, or the disk or the log is full.
    pub fn is_full(&self) -> bool {
        self.shared.is_full()
    }

    /// Whether the disk or the log is full: only the reserve for votes and purges is left.
    pub fn is_out_of_space(&self) -> bool {
        self.shared.out_of_space.load(Ordering::Relaxed)
    }

    /// Whether the log was closed or has failed.
    pub fn is_closed(&self) -> bool {
        self.shared.queue.is_closed()
    }

    /// Reserves space for entries of this many bytes. Call it before each append. Returns `None` if the log is so full
    /// that the entries might have to wait: then do not append, and try again after a group was purged.
    pub fn admit(&self, bytes: usize) -> Option<Admission> {
        Admission::new(&self.shared, bytes)
    }

    /// Waits until the queue is below its limits. Safe to cancel. On a full disk, this may wait until there is space.
    ///
    /// # Errors
    /// When the log has failed or is closed.
    pub async fn wait_for_queue(&self) -> io::Result<()> {
        loop {
            let notified = self.shared.queue.space_available.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            if self.shared.queue.is_closed() {
                return Err(self.shared.refusal());
            }
            let load = self.shared.queue.load();
            if load.ops < self.shared.config.queue_ops
                && load.bytes < self.shared.config.queue_bytes
            {
                return Ok(());
            }
            notified.await;
        }
    }

    /// Returns the stored bytes of this group's log.
    pub fn bytes(&self) -> u64 {
        self.group.lock().log_bytes()
    }

    /// Returns the bytes of this group's entries in memory.
    pub fn tail_bytes(&self) -> usize {
        self.group.tail_bytes()
    }

    pub(crate) fn remove(&self, done: Callback) {
        let result = self.group.change(|state| {
            self.push(state, Action::Remove, Some(done), OP_BYTES, Wakeup::Now)?;
            state.remove();
            Ok(())
        });
        self.group.progress.notify_waiters();
        refuse(result);
    }

    /// Queues an operation. The caller holds the group's lock, so the queue has the order of the changes.
    fn push(
        &self,
        state: &GroupState,
        action: Action,
        done: Option<Callback>,
        bytes: usize,
        wakeup: Wakeup,
    ) -> Result<(), (Callback, io::Error)> {
        let no_callback = || -> Callback { Box::new(|_| ()) };
        if state.removed {
            let error = io::Error::new(io::ErrorKind::NotFound, "the group was removed");
            return Err((done.unwrap_or_else(no_callback), error));
        }
        let config = &self.shared.config;
        let bounded = matches!(action, Action::Append { .. });
        let op = Op {
            group: Arc::clone(&self.group),
            action,
            done,
            bytes,
        };
        let has_callback = op.done.is_some();
        if has_callback {
            // Counted first: the writer may finish the operation as soon as it is queued.
            self.group.begin_operation();
        }
        let refused = self.shared.queue.push(op, wakeup, |load| {
            bounded
                && (load.ops >= REJECT_FACTOR * config.queue_ops
                    || load.bytes >= REJECT_FACTOR * config.queue_bytes)
        });
        refused.map_err(|op| {
            if has_callback {
                self.group.end_operation();
            }
            (op.done.unwrap_or_else(no_callback), self.shared.refusal())
        })
    }
}

/// Calls the callback of a refused operation, outside of the group's lock.
fn refuse(result: Result<(), (Callback, io::Error)>) {
    if let Err((done, error)) = result {
        done(Err(error));
    }
}

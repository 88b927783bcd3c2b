//! The state that callers and the writer of a log share: queue, groups, readable segments, and the failure.
//!
//! A failure is permanent: the first error is kept, and every later call returns it.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;

use super::admission::SpaceBudget;
use super::config::LogConfig;
use super::group::Group;
use super::metadata::GroupMetadata;
use super::queue::Queue;
use super::segment::ReadableSegments;
use super::stats::LogStats;

/// The state of an open log.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: LogConfig,
    pub(crate) queue: Arc<Queue>,
    pub(crate) groups: RwLock<BTreeMap<u32, Arc<Group>>>,
    pub(crate) readable: Arc<ReadableSegments>,
    pub(crate) stats: Mutex<LogStats>,
    pub(crate) out_of_space: AtomicBool,
    pub(crate) space_budget: SpaceBudget,
    pub(crate) damaged_reads: AtomicU64,
    /// Whether the current segments must be retired: the next batch begins a new one, and older files are not reused.
    pub(crate) retire_requested: AtomicBool,
    pub(crate) current_step: StepTimer,
    failure: OnceLock<(io::ErrorKind, String)>,
}

/// When the writer's current step began. This is how a write or sync that never returns is noticed.
#[derive(Debug, Default)]
pub(crate) struct StepTimer(Mutex<Option<Instant>>);

impl StepTimer {
    pub(crate) fn set(&self, since: Option<Instant>) {
        *self.0.lock() = since;
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.0
            .lock()
            .map_or(Duration::ZERO, |since| since.elapsed())
    }
}

impl Shared {
    pub(crate) fn new(
        config: LogConfig,
        groups: BTreeMap<u32, Arc<Group>>,
        readable: Arc<ReadableSegments>,
    ) -> Self {
        Self {
            config,
            queue: Arc::default(),
            groups: RwLock::new(groups),
            readable,
            stats: Mutex::default(),
            out_of_space: AtomicBool::new(false),
            space_budget: SpaceBudget::default(),
            damaged_reads: AtomicU64::new(0),
            retire_requested: AtomicBool::new(false),
            current_step: StepTimer::default(),
            failure: OnceLock::new(),
        }
    }

    /// Returns the group, and creates it if it is new.
    pub(crate) fn group(&self, id: u32) -> Arc<Group> {
        if let Some(group) = self.groups.read().get(&id) {
            return Arc::clone(group);
        }
        let mut groups = self.groups.write();
        let group = groups
            .entry(id)
            .or_insert_with(|| Arc::new(Group::new(id, GroupMetadata::default(), [].into())));
        Arc::clone(group)
    }

    /// Makes the log fail permanently.
    pub(crate) fn fail(&self, error: &io::Error) {
        // Only the first error is kept; later ones are consequences.
        if self.failure.set((error.kind(), error.to_string())).is_ok() {
            tracing::error!(%error, "the log has failed and accepts no more operations");
        }
        self.queue.close();
    }

    /// Returns the error that made the log fail, if it has failed.
    pub(crate) fn failure(&self) -> Option<io::Error> {
        self.failure
            .get()
            .map(|(kind, text)| io::Error::new(*kind, format!("the log has failed: {text}")))
    }

    /// Returns the error for an operation that the queue refused.
    pub(crate) fn refusal(&self) -> io::Error {
        self.failure().unwrap_or_else(|| {
            if self.queue.is_closed() {
                io::Error::new(io::ErrorKind::BrokenPipe, "the log is closed")
            } else {
                io::Error::new(io::ErrorKind::StorageFull, "the log's queue is full")
            }
        })
    }

    /// Whether callers should pause.
    pub(crate) fn is_full(&self) -> bool {
        let load = self.queue.load();
        load.ops >= self.config.queue_ops
            || load.bytes >= self.config.queue_bytes
            || self.out_of_space.load(Ordering::Relaxed)
    }

    /// Memory of the recent entries of all groups, in bytes.
    pub(crate) fn tail_bytes(&self) -> usize {
        self.groups
            .read()
            .values()
            .map(|group| group.tail_bytes())
            .sum()
    }

    /// Drops durable entries from memory, largest groups first, until the limit for all groups is met.
    pub(crate) fn evict(&self) {
        let limit = self.config.tail_bytes;
        if self.tail_bytes() <= limit {
            return;
        }
        let mut groups: Vec<_> = self.groups.read().values().cloned().collect();
        groups.sort_by_key(|group| std::cmp::Reverse(group.tail_bytes()));
        // Drops somewhat more, so that the next batch need not do this again.
        let mut excess = self.tail_bytes().saturating_sub(limit - limit / 8);
        for group in groups {
            let bytes = group.tail_bytes();
            group.evict(bytes.saturating_sub(excess));
            excess = excess.saturating_sub(bytes - group.tail_bytes().min(bytes));
            if excess == 0 {
                break;
            }
        }
    }

    pub(crate) fn stats(&self) -> LogStats {
        let load = self.queue.load();
        LogStats {
            queued_ops: load.ops,
            queued_bytes: load.bytes,
            tail_bytes: self.tail_bytes(),
            damaged_reads: self.damaged_reads.load(Ordering::Relaxed),
            out_of_space: self.out_of_space.load(Ordering::Relaxed),
            current_step: self.current_step.elapsed(),
            ..self.stats.lock().clone()
        }
    }
}

//! [`LogEngine`]: opens the log of a process and returns the logs of its groups.
//!
//! In production, a separate thread runs the writer. A simulation opens the log with [`LogEngine::open_manual`] and
//! runs the writer step by step, so that a seed repeats a run.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;

use super::config::LogConfig;
use super::error::OpenError;
use super::group::Group;
use super::handle::GroupLog;
use super::recover::{Recovery, recover};
use super::segment::SegmentSet;
use super::shared::Shared;
use super::stats::LogStats;
use super::types::Callback;
use super::writer::{Start, Writer};
use crate::disk::Disk;

const LOCK: &str = "log.lock";

/// The log of a process: all groups, with one writer.
///
/// Dropping it closes the log. Queued operations are written first, which may take a sync of the disk.
#[derive(Debug)]
pub struct LogEngine {
    pub(super) shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

/// The writer of a log, run step by step by a test or a simulation.
#[cfg(any(test, feature = "testing"))]
pub struct ManualWriter(Writer);

impl LogEngine {
    /// Opens the log on this disk, or creates an empty one, and starts its writer thread.
    ///
    /// # Errors
    /// [`OpenError::Damaged`] if the log lost or changed data: the node must be rebuilt. [`OpenError`] has the other
    /// errors.
    pub fn open(disk: Arc<dyn Disk>, config: LogConfig) -> Result<(Self, Recovery), OpenError> {
        let (mut engine, writer, recovery) = open(disk, config)?;
        let thread = std::thread::Builder::new()
            .name("log-writer".to_owned())
            .spawn(move || writer.run())?;
        engine.thread = Some(thread);
        Ok((engine, recovery))
    }

    /// Opens the log without a writer thread.
    ///
    /// # Errors
    /// As [`LogEngine::open`].
    #[cfg(any(test, feature = "testing"))]
    pub fn open_manual(
        disk: Arc<dyn Disk>,
        config: LogConfig,
    ) -> Result<(Self, ManualWriter, Recovery), OpenError> {
        let (engine, writer, recovery) = open(disk, config)?;
        Ok((engine, ManualWriter(writer), recovery))
    }

    /// Returns the log of this group, which is empty if the group is new. A new group becomes durable with its first
    /// operation.
    pub fn group(&self, group: u32) -> GroupLog {
        GroupLog::new(Arc::clone(&self.shared), self.shared.group(group))
    }

    /// Lists all groups that were recovered or requested.
    pub fn groups(&self) -> Vec<u32> {
        self.shared.groups.read().keys().copied().collect()
    }

    /// Removes a group with its vote and its entries. Remaining handles of it return errors. A new group with the same
    /// number begins empty. `done` is called when the removal is durable.
    pub fn remove_group(&self, group: u32, done: Callback) {
        let log = self.group(group);
        let mut groups = self.shared.groups.write();
        groups.remove(&group);
        drop(groups);
        log.remove(done);
    }

    /// Whether callers should pause: the queue is long, or the disk or the log is full.
    pub fn is_full(&self) -> bool {
        self.shared.is_full()
    }

    /// Returns the error that made the log fail, if it has failed.
    pub fn failure(&self) -> Option<io::Error> {
        self.shared.failure()
    }

    /// Lists the groups whose entries keep the oldest segment. To free it, they need a snapshot and a purge.
    pub fn oldest_segment_groups(&self) -> Vec<u32> {
        self.shared.stats.lock().oldest_groups.clone()
    }

    /// Retires the current segments: the next batch begins a new one, and old files are deleted once all groups have
    /// purged their entries. [`LogEngine::are_segments_retired`] tells when that is done.
    pub fn retire_segments(&self) {
        self.shared.retire_requested.store(true, Ordering::Release);
        self.shared.queue.wake_writer();
    }

    /// Writes waiting purges now. Otherwise they wait for the next write, which an idle log may never have.
    pub fn write_purges(&self) {
        self.shared.queue.flush_deferred();
    }

    /// Whether all segments that [`LogEngine::retire_segments`] retired last are deleted.
    pub fn are_segments_retired(&self) -> bool {
        let stats = self.shared.stats.lock();
        !self.shared.retire_requested.load(Ordering::Acquire)
            && stats.oldest_generation > stats.retired_generation
    }

    /// Returns a copy of all counters and gauges.
    pub fn stats(&self) -> LogStats {
        self.shared.stats()
    }

    /// Writes the queued operations, updates the watermark, and ends the writer. Remaining handles can still read.
    /// Blocks until this is done. On a full disk, operations that cannot be written fail.
    ///
    /// # Errors
    /// The error that made the log fail, if it has failed.
    pub fn close(mut self) -> io::Result<()> {
        self.stop();
        self.shared.failure().map_or(Ok(()), Err)
    }

    fn stop(&mut self) {
        self.shared.queue.close();
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the log's writer thread has panicked");
        }
    }
}

impl Drop for LogEngine {
    fn drop(&mut self) {
        self.stop();
    }
}

#[cfg(any(test, feature = "testing"))]
impl ManualWriter {
    /// From now on, a step ends between the write and the sync of a batch ([`super::StepResult::Written`]).
    pub fn pause_before_sync(&mut self) {
        self.0.pause_before_sync = true;
    }

    /// Waits until the writer has work, or the log is closed. Safe to cancel.
    pub fn wait_for_work(&self) -> impl Future<Output = ()> + Send + use<> {
        let shared = Arc::clone(&self.0.shared);
        async move { shared.queue.wait_for_work().await }
    }

    /// Runs one step: at most one batch, one watermark, or one attempt at a full disk.
    pub fn step(&mut self) -> super::StepResult {
        self.0.step()
    }

    /// Runs steps until there is nothing to do immediately.
    pub fn run_until_idle(&mut self) -> super::StepResult {
        loop {
            let turn = self.step();
            if !matches!(
                turn,
                super::StepResult::Progressed | super::StepResult::Written
            ) {
                return turn;
            }
        }
    }
}

fn open(
    disk: Arc<dyn Disk>,
    config: LogConfig,
) -> Result<(LogEngine, Writer, Recovery), OpenError> {
    if let Some(problem) = config.problem() {
        return Err(OpenError::Config(problem));
    }
    let lock = disk.lock(LOCK).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => OpenError::Locked,
        _ => OpenError::Io(error),
    })?;
    let recovered = recover(disk.as_ref(), &config)?;
    let mut segments = SegmentSet::new(disk, &config, recovered.used, recovered.free);
    let (mut groups, mut marks) = (BTreeMap::new(), BTreeMap::new());
    for (id, replayed) in recovered.replay.groups {
        for (index, location) in (replayed.metadata.span.first..).zip(&replayed.located) {
            segments.record_found_entry(id, index, *location);
        }
        marks.insert(id, replayed.metadata.clone());
        groups.insert(
            id,
            Arc::new(Group::new(id, replayed.metadata, replayed.located)),
        );
    }
    let shared = Arc::new(Shared::new(config, groups, segments.readable()));
    let mut writer = Writer::new(Start {
        shared: Arc::clone(&shared),
        segments,
        metadata: marks,
        position: recovered.position,
        capacity: recovered.capacity,
        end: recovered.end,
        watermark: recovered.watermark,
        lock,
    });
    writer.prepare()?;
    let engine = LogEngine {
        shared,
        thread: None,
    };
    Ok((engine, writer, recovered.report))
}

//! Tests of the log, on real and simulated disks. This file has the common tools; each other file has one subject.

mod basics;
mod crash;
mod damage;
mod model;
mod recycle;
mod scrub;
mod space;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

use super::format::BatchHeader;
use super::{Callback, Entry, GroupLog, LogConfig, LogEngine, LogId, ManualWriter, Recovery, Vote};
use crate::disk::{CrashKeeps, Disk, RealDisk, SimDisk};

/// A configuration with small segments, so that a test fills many.
fn small() -> LogConfig {
    LogConfig {
        segment_bytes: 64 << 10,
        batch_bytes: 16 << 10,
        ..LogConfig::default()
    }
}

fn small_with(change: impl FnOnce(&mut LogConfig)) -> LogConfig {
    let mut config = small();
    change(&mut config);
    config
}

fn with_batches_of(batch_bytes: u32) -> LogConfig {
    small_with(|config| config.batch_bytes = batch_bytes)
}

fn with_late_watermark() -> LogConfig {
    small_with(|config| config.watermark_every = Duration::from_secs(60))
}

fn id(term: u64, index: u64) -> LogId {
    LogId {
        term,
        node: 7,
        index,
    }
}

/// An entry whose payload follows from its id and length.
fn entry(term: u64, index: u64, length: usize) -> Entry {
    let byte = |place: usize| ((term * 31 + index * 7 + place as u64) % 256).to_le_bytes()[0];
    Entry {
        id: id(term, index),
        payload: (0..length).map(byte).collect::<Vec<u8>>().into(),
    }
}

fn entries(term: u64, indexes: std::ops::Range<u64>, length: usize) -> Vec<Entry> {
    indexes.map(|index| entry(term, index, length)).collect()
}

fn vote(term: u64) -> Vote {
    Vote {
        term,
        node: 7,
        committed: term.is_multiple_of(2),
    }
}

/// Collects the results of callbacks, in the order of the calls.
#[derive(Clone, Default)]
struct Calls(Arc<(Mutex<Results>, Condvar)>);

/// The number of each callback, and whether it got `Ok`.
type Results = Vec<(u64, bool)>;

impl Calls {
    /// Returns a callback that records this number and its result.
    fn note(&self, number: u64) -> Callback {
        let calls = Arc::clone(&self.0);
        Box::new(move |result: io::Result<()>| {
            calls.0.lock().push((number, result.is_ok()));
            calls.1.notify_all();
        })
    }

    fn all(&self) -> Vec<(u64, bool)> {
        self.0.0.lock().clone()
    }

    /// Waits until there were `count` calls.
    fn wait(&self, count: usize) -> Vec<(u64, bool)> {
        let mut calls = self.0.0.lock();
        while calls.len() < count {
            let waited = self.0.1.wait_for(&mut calls, Duration::from_secs(20));
            assert!(!waited.timed_out(), "calls: {calls:?}");
        }
        calls.clone()
    }
}

/// Waits for one operation, and returns its result.
fn done(operation: impl FnOnce(Callback)) -> io::Result<()> {
    let (sender, receiver) = std::sync::mpsc::sync_channel(1);
    operation(Box::new(move |result| sender.send(result).unwrap()));
    receiver
        .recv_timeout(Duration::from_secs(20))
        .expect("called back within the limit")
}

fn append(log: &GroupLog, entries: Vec<Entry>) -> io::Result<()> {
    done(|callback| log.append(entries, callback))
}

fn read_all(log: &GroupLog) -> Vec<Entry> {
    log.read(0, u64::MAX, usize::MAX).unwrap()
}

fn open(disk: &SimDisk, config: LogConfig) -> (LogEngine, ManualWriter, Recovery) {
    LogEngine::open_manual(Arc::new(disk.clone()), config).unwrap()
}

/// Opens a log on a new simulated disk.
fn open_new(seed: u64, config: LogConfig) -> (SimDisk, LogEngine, ManualWriter) {
    let disk = SimDisk::new(seed);
    let (engine, writer, _) = open(&disk, config);
    (disk, engine, writer)
}

/// Appends entries, and lets the writer do all that waits.
fn write(log: &GroupLog, writer: &mut ManualWriter, entries: Vec<Entry>) {
    log.append(entries, ignore());
    writer.run_until_idle();
}

/// The entries of group 1 in the log that opens after a crash.
fn read_after_crash(disk: &SimDisk, keeps: CrashKeeps) -> Vec<Entry> {
    let (engine, _writer, _) = open(&disk.crash(keeps), small());
    read_all(&engine.group(1))
}

fn ignore() -> Callback {
    Box::new(|_| ())
}

/// Opens the log again.
type Open<'a> = &'a dyn Fn() -> (LogEngine, Recovery);

/// Runs a check on a real and on a simulated disk. The check can open the log again with the function that it gets.
fn on_both(check: impl Fn(Open<'_>)) {
    let folder = tempfile::tempdir().unwrap();
    check(&|| {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(folder.path()).unwrap());
        LogEngine::open(disk, small()).unwrap()
    });
    let disk = SimDisk::new(1);
    check(&|| LogEngine::open(Arc::new(disk.clone()), small()).unwrap());
}

fn segments(disk: &SimDisk) -> Vec<String> {
    let mut names = disk.list().unwrap();
    names.retain(|name| name.starts_with("segment-"));
    names
}

/// Returns the segment file with the highest generation, or with the lowest.
fn segment(disk: &SimDisk, newest: bool) -> String {
    let generation = |name: String| {
        let (header, _) = BatchHeader::decode(&disk.content(&name).unwrap())?;
        Some((header.generation, name))
    };
    let mut found: Vec<_> = segments(disk).into_iter().filter_map(generation).collect();
    found.sort();
    let place = if newest { found.len() - 1 } else { 0 };
    found.swap_remove(place).1
}

/// Returns the offsets of all batches of a segment.
fn batches(disk: &SimDisk, name: &str) -> Vec<usize> {
    let bytes = disk.content(name).unwrap();
    let first = BatchHeader::decode(&bytes).unwrap().0;
    let (mut at, mut offsets) = (0, Vec::new());
    while let Some((header, _)) = BatchHeader::decode(&bytes[at..]) {
        if header.generation != first.generation {
            break;
        }
        offsets.push(at);
        at += super::format::to_block(header.length) as usize;
    }
    offsets
}

fn payload(entry: &Entry) -> Bytes {
    entry.payload.clone()
}

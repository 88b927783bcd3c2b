//! A replica's state in memory, with the same guarantees as in RocksDB. Simulations use it, and tests of the layers
//! above.
//!
//! Each key keeps the versions that a view or the last flush still shows. A [`MemoryDisk`] outlives the simulated
//! process: [`MemoryDisk::crash`] undoes every commit that was not flushed, as a crash would. A snapshot is a single
//! file, a sorted dump of the stored values. This is not for large states, because a flush visits all keys.

mod damage;
mod dump;
mod group_storage;
mod versions;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use model::state::Key;
use parking_lot::{Mutex, RwLock};

use crate::error::TabletError;
use crate::keys;
use crate::snapshot::directory::{Directory, MemoryFiles};
use crate::snapshot::{Snapshot, SnapshotManifest};
use crate::state::flush::{CommitCounter, UnflushedCommits};
use crate::state::{ScrubCursor, ScrubStep, Tablet, TabletStats, Txn, Unflushed, View};
use dump::Contents;
use group_storage::MemoryGroupStorage;
use versions::{Versions, at, prune};
use view::MemoryView;

/// Bytes that a commit counts besides its keys and values.
const COMMIT_BYTES: u64 = 64;

/// A disk in memory that outlives the simulated process. Clones are cheap and are the same disk.
#[derive(Clone, Debug, Default)]
pub struct MemoryDisk(Arc<Disk>);

#[derive(Debug, Default)]
struct Disk {
    common: Common,
    /// Whether there is no space for snapshots.
    full: AtomicBool,
    /// Whether there is no space to open a group.
    opens_refused: AtomicBool,
    /// Number of operations that found the disk full.
    refused: AtomicU64,
    groups: Mutex<BTreeMap<u32, Arc<Group>>>,
}

/// What all tablets of a disk share.
#[derive(Clone, Debug, Default)]
struct Common {
    odometer: CommitCounter,
    /// Whether commits fail, as on a full disk.
    stalled: Arc<AtomicBool>,
}

#[derive(Debug)]
struct Group {
    number: u32,
    tablet: RwLock<Arc<MemoryTablet>>,
    snapshot: Mutex<Option<(SnapshotManifest, MemoryFiles)>>,
    staging: MemoryFiles,
    /// The last number that a checkpoint or an installed snapshot got.
    next: Mutex<u64>,
}

impl Group {
    fn new(number: u32, common: Common, contents: Contents) -> Self {
        Self {
            number,
            tablet: RwLock::new(Arc::new(MemoryTablet::new(number, common, contents))),
            snapshot: Mutex::new(None),
            staging: MemoryFiles::default(),
            next: Mutex::new(1),
        }
    }

    /// Returns the group as a crash leaves it.
    fn durable_copy(&self, common: &Common) -> Self {
        let tablet = self.tablet.read().durable_copy(common);
        let snapshot = self.snapshot.lock().as_ref().map(|(manifest, files)| {
            let files = files.lock().clone();
            (manifest.clone(), Arc::new(Mutex::new(files)))
        });
        let staging = self.staging.lock().clone();
        let next = *self.next.lock();
        Self {
            number: self.number,
            tablet: RwLock::new(Arc::new(tablet)),
            snapshot: Mutex::new(snapshot),
            staging: Arc::new(Mutex::new(staging)),
            next: Mutex::new(next),
        }
    }
}

impl MemoryDisk {
    /// Undoes every commit that was not flushed. Tablets and views that were opened before keep their content, but
    /// everything written through them from now on is lost.
    pub fn crash(&self) {
        for group in self.0.groups.lock().values_mut() {
            let durable = group.durable_copy(&self.0.common);
            *group = Arc::new(durable);
        }
    }

    /// Returns a separate disk with the current durable content, like an old backup of this disk.
    #[must_use]
    pub fn image(&self) -> Self {
        let image = Self::default();
        for (number, group) in &*self.0.groups.lock() {
            let durable = group.durable_copy(&image.0.common);
            image.0.groups.lock().insert(*number, Arc::new(durable));
        }
        image
    }

    /// Sets whether the disk has no space for snapshots.
    pub fn set_full(&self, full: bool) {
        self.0.full.store(full, Ordering::Relaxed);
    }

    /// Sets whether commits fail because the disk is full.
    pub fn set_stalled(&self, stalled: bool) {
        self.0.common.stalled.store(stalled, Ordering::Relaxed);
    }

    /// Sets whether opening a group fails because the disk is full. RocksDB writes files when it opens a tablet.
    pub fn set_opens_refused(&self, refused: bool) {
        self.0.opens_refused.store(refused, Ordering::Relaxed);
    }

    /// Number of operations that found the disk full.
    #[must_use]
    pub fn full_errors(&self) -> u64 {
        self.0.refused.load(Ordering::Relaxed)
    }

    /// Whether the group has a snapshot.
    #[must_use]
    pub fn has_snapshot(&self, group: u32) -> bool {
        let groups = self.0.groups.lock();
        groups
            .get(&group)
            .is_some_and(|group| group.snapshot.lock().is_some())
    }

    /// Removes a group with all its data.
    pub fn remove_group(&self, group: u32) {
        self.0.groups.lock().remove(&group);
    }

    fn room_for(&self, what: &str) -> Result<(), TabletError> {
        self.refuse_if(&self.0.full, what)
    }

    pub(crate) fn room_to_open(&self) -> Result<(), TabletError> {
        self.refuse_if(&self.0.opens_refused, "opening a tablet")
    }

    fn refuse_if(&self, is_full: &AtomicBool, what: &str) -> Result<(), TabletError> {
        if is_full.load(Ordering::Relaxed) {
            self.0.refused.fetch_add(1, Ordering::Relaxed);
            let what = what.to_owned();
            return Err(TabletError::DiskFull { what });
        }
        Ok(())
    }

    pub(crate) fn groups(&self) -> Vec<u32> {
        self.0.groups.lock().keys().copied().collect()
    }

    pub(crate) fn open(&self, number: u32) -> (MemoryGroupStorage, Option<(u64, Snapshot)>) {
        let mut groups = self.0.groups.lock();
        let empty = || Group::new(number, self.0.common.clone(), Contents::default());
        let group = groups.entry(number).or_insert_with(|| Arc::new(empty()));
        let snapshot = group.snapshot.lock().clone();
        let snapshot = snapshot
            .map(|(manifest, files)| (0, Snapshot::new(manifest, Directory::Memory(files), None)));
        let home = MemoryGroupStorage {
            disk: self.clone(),
            group: Arc::clone(group),
        };
        (home, snapshot)
    }
}

/// A tablet in memory.
struct MemoryTablet {
    group: u32,
    stalled: Arc<AtomicBool>,
    shared: Arc<RwLock<Shared>>,
}

struct Shared {
    values: BTreeMap<Key, Versions>,
    /// Number of the last commit.
    now: u64,
    applied: Option<Bytes>,
    ledger: UnflushedCommits,
    flushed: Flushed,
    /// Keys whose values a test has damaged.
    bad: BTreeSet<Key>,
    /// Number of reads that found damage.
    damaged_reads: AtomicU64,
    /// Number of open views for each commit.
    views: Mutex<BTreeMap<u64, usize>>,
}

#[derive(Clone, Default)]
struct Flushed {
    /// Number of the last durable commit.
    at: u64,
    applied: Option<Bytes>,
    /// Bytes that had been committed to the tablet by then.
    written: u64,
}

impl Shared {
    /// Returns the oldest commit that a view or the last flush still shows.
    fn horizon(&self) -> u64 {
        let views = self.views.lock();
        let oldest = views.keys().next().copied().unwrap_or(self.now);
        oldest.min(self.flushed.at)
    }
}

impl std::fmt::Debug for MemoryTablet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "MemoryTablet({:08x})", self.group)
    }
}

impl MemoryTablet {
    fn new(group: u32, common: Common, contents: Contents) -> Self {
        let values = contents
            .values
            .into_iter()
            .map(|(key, value)| (key, vec![(0, Some(value))]));
        let shared = Shared {
            values: values.collect(),
            now: 0,
            applied: contents.applied.clone(),
            ledger: UnflushedCommits::new(common.odometer, 0),
            flushed: Flushed {
                applied: contents.applied,
                ..Flushed::default()
            },
            bad: BTreeSet::new(),
            damaged_reads: AtomicU64::new(0),
            views: Mutex::default(),
        };
        Self {
            group,
            stalled: common.stalled,
            shared: Arc::new(RwLock::new(shared)),
        }
    }

    /// Opens a view. Also returns the number of the commit that it shows.
    fn open_view(&self) -> (View, u64) {
        let moment = {
            let shared = self.shared.read();
            *shared.views.lock().entry(shared.now).or_default() += 1;
            shared.now
        };
        let view = MemoryView {
            shared: Arc::clone(&self.shared),
            moment,
        };
        (Arc::new(view), moment)
    }

    fn durable_copy(&self, common: &Common) -> Self {
        let shared = self.shared.read();
        let values = shared
            .values
            .iter()
            .filter_map(|(key, versions)| Some((*key, at(versions, shared.flushed.at)?.clone())));
        let contents = Contents {
            values: values.collect(),
            applied: shared.flushed.applied.clone(),
        };
        // Damaged values that were not durable are lost anyway.
        let bad = shared.bad.iter().copied();
        let bad = bad
            .filter(|key| contents.values.contains_key(key))
            .collect();
        let copy = Self::new(self.group, common.clone(), contents);
        copy.shared.write().bad = bad;
        copy
    }
}

impl Tablet for MemoryTablet {
    fn group(&self) -> u32 {
        self.group
    }

    fn view(&self) -> View {
        self.open_view().0
    }

    fn begin(&self) -> Txn {
        let (view, generation) = self.open_view();
        Txn::new(view, generation)
    }

    fn commit(&self, txn: &Txn, applied: &[u8]) -> Result<(), TabletError> {
        let shared = &mut *self.shared.write();
        if txn.generation() != shared.now {
            return Err(TabletError::Conflict);
        }
        if self.stalled.load(Ordering::Relaxed) {
            let what = "a commit".to_owned();
            return Err(TabletError::DiskFull { what });
        }
        let horizon = shared.horizon();
        shared.now += 1;
        let mut bytes = COMMIT_BYTES + wide(applied.len());
        for (key, value) in txn.changes() {
            bytes += wide(keys::encode(key).len() + value.map_or(0, Bytes::len));
            // A new value repairs the damage.
            shared.bad.remove(key);
            let versions = shared.values.entry(*key).or_default();
            versions.push((shared.now, value.cloned()));
            if !prune(versions, horizon) {
                shared.values.remove(key);
            }
        }
        shared.applied = Some(Bytes::copy_from_slice(applied));
        shared.ledger.record_commit(bytes);
        Ok(())
    }

    fn applied(&self) -> Option<Bytes> {
        self.shared.read().applied.clone()
    }

    fn durable_applied(&self) -> Result<Option<Bytes>, TabletError> {
        Ok(self.shared.read().flushed.applied.clone())
    }

    fn flush(&self) -> Result<(), TabletError> {
        let shared = &mut *self.shared.write();
        shared.flushed = Flushed {
            at: shared.now,
            applied: shared.applied.clone(),
            written: shared.ledger.total_after(0),
        };
        let horizon = shared.horizon();
        shared.values.retain(|_, versions| prune(versions, horizon));
        Ok(())
    }

    fn unflushed(&self) -> Result<Unflushed, TabletError> {
        let shared = &mut *self.shared.write();
        Ok(shared.ledger.unflushed(shared.flushed.written))
    }

    fn scrub(&self, from: &ScrubCursor, max_bytes: u64) -> Result<ScrubStep, TabletError> {
        let shared = self.shared.read();
        let mut step = ScrubStep::default();
        for (key, versions) in &shared.values {
            let encoded = keys::encode(key);
            if encoded.as_ref() < from.0.as_slice() {
                continue;
            }
            if step.bytes >= max_bytes {
                step.next = Some(ScrubCursor(encoded.to_vec()));
                return Ok(step);
            }
            if shared.bad.contains(key) {
                shared.record_damage();
                step.damaged += 1;
            }
            let value = versions.last().and_then(|(_, value)| value.as_ref());
            step.values += 1;
            step.bytes += wide(encoded.len() + value.map_or(0, Bytes::len));
        }
        Ok(step)
    }

    fn damaged_reads(&self) -> u64 {
        self.shared.read().damaged_reads.load(Ordering::Relaxed)
    }

    fn stats(&self) -> TabletStats {
        let shared = self.shared.read();
        TabletStats {
            keys: wide(shared.values.len()),
            damaged_reads: shared.damaged_reads.load(Ordering::Relaxed),
            ..TabletStats::default()
        }
    }
}

fn wide(length: usize) -> u64 {
    u64::try_from(length).unwrap_or(u64::MAX)
}

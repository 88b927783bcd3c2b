//! [`SimDisk`]: a disk in memory that loses unsynced data in a crash, and fails on request.
//!
//! A crash starts a new incarnation of the simulated process. All handles from before return errors then, so a writer
//! of the dead process cannot change anything any more. The same seed and the same calls give the same bytes. A sync
//! takes no time, unless a test blocks or delays it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::sim_state::{Images, Rng};
use super::{CrashKeeps, Disk, DiskLock, File};

/// A handle of one incarnation of the simulated process on its disk.
#[derive(Debug, Clone)]
pub struct SimDisk {
    shared: Arc<Shared>,
    incarnation: u64,
}

/// The durable bytes of a simulated disk at one moment, like an old backup of it.
#[derive(Debug, Clone)]
pub struct SimImage(Images);

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    released: Condvar,
}

#[derive(Debug)]
struct State {
    incarnation: u64,
    images: Images,
    rng: Rng,
    locks: BTreeSet<String>,
    faults: Faults,
    syncs: u64,
    writes: u64,
}

/// The planned faults. The methods of [`SimDisk`] that set them describe them. The number before an error counts the
/// calls that still succeed.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a switch of its own")]
struct Faults {
    sync_error: Option<(u64, io::ErrorKind)>,
    sync_cut: Option<(u64, io::ErrorKind)>,
    write_error: Option<(u64, io::ErrorKind)>,
    unreadable: BTreeMap<String, io::ErrorKind>,
    misdirect: Option<u64>,
    capacity: Option<usize>,
    full: bool,
    lying: bool,
    holding: bool,
    slow: Option<Duration>,
}

#[derive(Debug)]
struct SimFile {
    disk: SimDisk,
    name: String,
    inode: u64,
}

struct SimLock {
    disk: SimDisk,
    name: String,
}

impl SimDisk {
    /// Creates an empty disk. Random decisions follow from `seed`.
    pub fn new(seed: u64) -> Self {
        let state = State {
            incarnation: 0,
            images: Images::default(),
            rng: Rng(seed),
            locks: BTreeSet::new(),
            faults: Faults::default(),
            syncs: 0,
            writes: 0,
        };
        Self {
            shared: Arc::new(Shared {
                state: Mutex::new(state),
                released: Condvar::new(),
            }),
            incarnation: 0,
        }
    }

    /// Simulates a power failure. Unsynced data is lost as `keeps` says, all faults and locks end, and this handle and
    /// every other one is dead. Returns the disk for the next incarnation.
    #[must_use = "the old handle is dead"]
    pub fn crash(&self, keeps: CrashKeeps) -> Self {
        self.restart(|state| {
            let State { images, rng, .. } = state;
            images.crash(keeps, rng);
        })
    }

    /// Simulates the death of the process without a power failure. The next incarnation sees everything that was
    /// written, but a later crash can still lose what was not synced. Handles change as in [`SimDisk::crash`].
    #[must_use = "the old handle is dead"]
    pub fn kill(&self) -> Self {
        self.restart(|_| ())
    }

    /// Returns the bytes that are durable now.
    pub fn image(&self) -> SimImage {
        let mut images = self.shared.state.lock().images.clone();
        images.crash(CrashKeeps::Nothing, &mut Rng(0));
        SimImage(images)
    }

    /// Replaces the content by an old image. Handles change as in [`SimDisk::crash`].
    #[must_use = "the old handle is dead"]
    pub fn restore(&self, image: &SimImage) -> Self {
        self.restart(|state| state.images = image.0.clone())
    }

    /// Makes one sync fail with `kind`, after `skip` more syncs. Its bytes can still be read, but no later sync writes
    /// them, as in real operating systems.
    pub fn fail_sync(&self, skip: u64, kind: io::ErrorKind) {
        self.shared.state.lock().faults.sync_error = Some((skip, kind));
    }

    /// Makes one sync fail, after `skip` more syncs, before it has an effect. A crash then decides which of its bytes
    /// are kept.
    pub fn interrupt_sync(&self, skip: u64) {
        self.shared.state.lock().faults.sync_cut = Some((skip, io::ErrorKind::Other));
    }

    /// Makes one write fail with `kind`, after `skip` more writes. Half of its bytes are written.
    pub fn fail_write(&self, skip: u64, kind: io::ErrorKind) {
        self.shared.state.lock().faults.write_error = Some((skip, kind));
    }

    /// Makes every read of the file `name` fail with `kind`.
    pub fn fail_reads(&self, name: &str, kind: io::ErrorKind) {
        let faults = &mut self.shared.state.lock().faults;
        faults.unreadable.insert(name.to_owned(), kind);
    }

    /// Makes the next write go `by` bytes behind its offset.
    pub fn misdirect_write(&self, by: u64) {
        self.shared.state.lock().faults.misdirect = Some(by);
    }

    /// Limits the disk to `bytes`. Writes that would exceed it fail because the disk is full.
    pub fn set_capacity(&self, bytes: Option<usize>) {
        self.shared.state.lock().faults.capacity = bytes;
    }

    /// While true, every write fails because the disk is full.
    pub fn set_full(&self, full: bool) {
        self.shared.state.lock().faults.full = full;
    }

    /// Ends all faults.
    pub fn end_faults(&self) {
        self.shared.state.lock().faults = Faults::default();
        self.shared.released.notify_all();
    }

    /// While true, a sync returns `Ok` and does nothing.
    pub fn set_ignore_syncs(&self, lying: bool) {
        self.shared.state.lock().faults.lying = lying;
    }

    /// While true, a sync of a file does not return. A crash ends it with an error.
    pub fn block_syncs(&self, holding: bool) {
        self.shared.state.lock().faults.holding = holding;
        self.shared.released.notify_all();
    }

    /// Makes each sync of a file take this long.
    pub fn delay_syncs(&self, slow: Option<Duration>) {
        self.shared.state.lock().faults.slow = slow;
    }

    /// Flips the bits of `mask` in one byte, durably.
    ///
    /// # Errors
    /// `NotFound` if there is no such file.
    pub fn flip_bits(&self, name: &str, offset: usize, mask: u8) -> io::Result<()> {
        let mut state = self.shared.state.lock();
        let inode = state.inode_of(name)?;
        let file = state.images.inodes.get_mut(&inode);
        file.ok_or(io::ErrorKind::NotFound)?.decay(offset, mask);
        Ok(())
    }

    /// Removes a whole file, durably.
    pub fn lose_file(&self, name: &str) {
        self.shared.state.lock().images.lose(name);
    }

    /// Returns the bytes of a file as a running process reads them.
    ///
    /// # Errors
    /// `NotFound` if there is no such file.
    pub fn content(&self, name: &str) -> io::Result<Vec<u8>> {
        let state = self.shared.state.lock();
        let file = state.images.inodes.get(&state.inode_of(name)?);
        Ok(file.ok_or(io::ErrorKind::NotFound)?.current.clone())
    }

    /// Number of syncs of files so far.
    pub fn syncs(&self) -> u64 {
        self.shared.state.lock().syncs
    }

    /// Number of writes so far.
    pub fn writes(&self) -> u64 {
        self.shared.state.lock().writes
    }

    fn restart(&self, change: impl FnOnce(&mut State)) -> Self {
        let mut state = self.shared.state.lock();
        change(&mut state);
        state.incarnation += 1;
        state.locks.clear();
        state.faults = Faults::default();
        self.shared.released.notify_all();
        Self {
            shared: Arc::clone(&self.shared),
            incarnation: state.incarnation,
        }
    }

    fn alive(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.shared.state.lock();
        state.check_alive(self.incarnation)?;
        Ok(state)
    }

    fn file(&self, name: &str, inode: u64) -> Arc<dyn File> {
        Arc::new(SimFile {
            disk: self.clone(),
            name: name.to_owned(),
            inode,
        })
    }
}

impl State {
    fn check_alive(&self, incarnation: u64) -> io::Result<()> {
        if self.incarnation == incarnation {
            Ok(())
        } else {
            Err(io::Error::other("the simulated process is dead"))
        }
    }

    fn inode_of(&self, name: &str) -> io::Result<u64> {
        self.images
            .names
            .get(name)
            .copied()
            .ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// What a read of the file sees. A lost file is empty.
    fn content_of(&self, inode: u64) -> &[u8] {
        let file = self.images.inodes.get(&inode);
        file.map_or(&[][..], |file| &file.current[..])
    }

    fn check_room(&self, inode: u64, len: usize) -> io::Result<()> {
        let old = self.content_of(inode).len();
        let over = self
            .faults
            .capacity
            .is_some_and(|capacity| self.images.used() + len.saturating_sub(old) > capacity);
        if self.faults.full || (len > old && over) {
            Err(io::ErrorKind::StorageFull.into())
        } else {
            Ok(())
        }
    }
}

impl Disk for SimDisk {
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let inode = self.alive()?.inode_of(name)?;
        Ok(self.file(name, inode))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let mut state = self.alive()?;
        if state.images.names.contains_key(name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let inode = state.images.create(name);
        Ok(self.file(name, inode))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        if self.alive()?.images.rename(from, to) {
            Ok(())
        } else {
            Err(io::ErrorKind::NotFound.into())
        }
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        if self.alive()?.images.remove(name) {
            Ok(())
        } else {
            Err(io::ErrorKind::NotFound.into())
        }
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.alive()?.images.names.keys().cloned().collect())
    }

    fn sync_dir(&self) -> io::Result<()> {
        let mut state = self.alive()?;
        if !state.faults.lying {
            state.images.sync_names();
        }
        Ok(())
    }

    fn lock(&self, name: &str) -> io::Result<DiskLock> {
        if self.alive()?.locks.insert(name.to_owned()) {
            Ok(Box::new(SimLock {
                disk: self.clone(),
                name: name.to_owned(),
            }))
        } else {
            Err(io::ErrorKind::WouldBlock.into())
        }
    }
}

impl Drop for SimLock {
    fn drop(&mut self) {
        if let Ok(mut state) = self.disk.alive() {
            state.locks.remove(&self.name);
        }
    }
}

impl File for SimFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let state = self.disk.alive()?;
        if let Some(kind) = state.faults.unreadable.get(&self.name) {
            return Err((*kind).into());
        }
        let seen = state.content_of(self.inode);
        let rest = seen.get(position(offset)..).unwrap_or(&[]);
        let count = rest.len().min(buf.len());
        buf[..count].copy_from_slice(&rest[..count]);
        Ok(count)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.disk.alive()?;
        state.writes += 1;
        let offset = position(offset + state.faults.misdirect.take().unwrap_or(0));
        state.check_room(self.inode, offset + bytes.len())?;
        let failed = countdown(&mut state.faults.write_error);
        let written = if failed.is_some() {
            &bytes[..bytes.len() / 2]
        } else {
            bytes
        };
        if let Some(file) = state.images.inodes.get_mut(&self.inode) {
            file.write(offset, written);
        }
        failed.map_or(Ok(()), |kind| Err(kind.into()))
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut state = self.disk.alive()?;
        state.syncs += 1;
        if let Some(slow) = state.faults.slow {
            self.disk.shared.released.wait_for(&mut state, slow);
            state.check_alive(self.disk.incarnation)?;
        }
        while state.faults.holding {
            self.disk.shared.released.wait(&mut state);
            state.check_alive(self.disk.incarnation)?;
        }
        if let Some(kind) = countdown(&mut state.faults.sync_error) {
            if let Some(file) = state.images.inodes.get_mut(&self.inode) {
                file.drop_unsynced();
            }
            return Err(kind.into());
        }
        if let Some(kind) = countdown(&mut state.faults.sync_cut) {
            return Err(kind.into());
        }
        if !state.faults.lying
            && let Some(file) = state.images.inodes.get_mut(&self.inode)
        {
            file.sync();
        }
        Ok(())
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.disk.alive()?.content_of(self.inode).len() as u64)
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        let mut state = self.disk.alive()?;
        let len = position(len);
        state.check_room(self.inode, len)?;
        if let Some(file) = state.images.inodes.get_mut(&self.inode) {
            file.grow(len);
        }
        Ok(())
    }
}

fn position(offset: u64) -> usize {
    usize::try_from(offset).expect("a simulated file fits in memory")
}

/// Counts a call against a planned fault. Returns the error if this call must fail.
fn countdown(fault: &mut Option<(u64, io::ErrorKind)>) -> Option<io::ErrorKind> {
    match fault {
        Some((0, kind)) => {
            let kind = *kind;
            *fault = None;
            Some(kind)
        }
        Some((skip, _)) => {
            *skip -= 1;
            None
        }
        None => None,
    }
}

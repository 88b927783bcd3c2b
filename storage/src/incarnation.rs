//! The restart counter of a disk, called its incarnation: it is incremented and synced at each start and every few
//! seconds. Peers remember its highest value.
//!
//! Peers refuse a node that shows a lower value than before, because it runs on an old copy of its disk. The upper bits
//! are the disk's id, drawn at random when the counter is created. Without it, an empty disk could replace a disk with
//! a low counter without being noticed.
//!
//! This file only stores the counter. Comparing values is up to the callers.

use std::io;
use std::sync::Arc;

use crate::disk::Disk;
use crate::two_slot_file::{TwoSlotFile, TwoSlotFileError};

/// The file's name. Existing disks have the counter under this name.
const NAME: &str = "life";
const MAGIC: [u8; 4] = *b"PSPV";
/// Number of low bits that hold the counter: enough for an increment every second for 34,000 years.
const COUNTER_BITS: u32 = 40;

/// Returns the disk id in this incarnation. It is zero on a disk from before disk ids were introduced.
#[must_use]
pub const fn disk_id(incarnation: u64) -> u64 {
    incarnation >> COUNTER_BITS
}

/// The incarnation as stored on the disk.
#[derive(Debug)]
pub struct IncarnationCounter {
    slots: TwoSlotFile<8>,
    current: u64,
}

/// Why the incarnation could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum IncarnationError {
    /// The operating system returned an error.
    #[error("the disk's restart counter (log/life) cannot be read or created")]
    Io(#[from] io::Error),
    /// The file exists but holds no valid value. The disk must not be used under the same node id.
    #[error("the disk's restart counter (log/life) is damaged: this node must be rebuilt")]
    Damaged,
}

impl IncarnationCounter {
    /// Opens the incarnation of this disk. A new disk gets one with the counter at 0 and a disk id from `draw`.
    ///
    /// # Errors
    /// [`IncarnationError::Damaged`] if the file holds no valid value.
    pub fn open(
        disk: &Arc<dyn Disk>,
        draw: impl FnOnce() -> u32,
    ) -> Result<Self, IncarnationError> {
        match TwoSlotFile::open(disk.as_ref(), NAME, MAGIC) {
            Ok(Some((slots, value))) => Ok(Self {
                slots,
                current: u64::from_le_bytes(value),
            }),
            Ok(None) => {
                // The counter leaves 24 bits for the disk id.
                let current = u64::from(draw() >> 8) << COUNTER_BITS;
                let slots =
                    TwoSlotFile::create(disk.as_ref(), NAME, MAGIC, &current.to_le_bytes())?;
                Ok(Self { slots, current })
            }
            Err(TwoSlotFileError::Io(error)) => Err(error.into()),
            Err(TwoSlotFileError::Damaged) => Err(IncarnationError::Damaged),
        }
    }

    /// Returns the value that is on the disk.
    pub fn current(&self) -> u64 {
        self.current
    }

    /// Writes the same value again and syncs it, which shows whether the disk still works. Blocks for the sync.
    ///
    /// # Errors
    /// The error of the disk; the value is unchanged.
    pub fn rewrite(&mut self) -> io::Result<()> {
        self.slots.write(&self.current.to_le_bytes())
    }

    /// Subtracts 1, syncs the new value and returns it. Only allowed if no peer has seen the current value. Otherwise
    /// an old copy of the disk could later show a value that peers accept.
    ///
    /// # Errors
    /// The error of the disk; the disk then holds the old or the new value.
    pub fn decrement(&mut self) -> io::Result<u64> {
        let previous = self.current - 1;
        self.slots.write(&previous.to_le_bytes())?;
        self.current = previous;
        Ok(previous)
    }

    /// Adds 1, syncs the new value and returns it. Blocks for the sync.
    ///
    /// # Errors
    /// The error of the disk; the disk then holds the old or the new value, and no peer may be shown either.
    pub fn increment(&mut self) -> io::Result<u64> {
        let next = self.current + 1;
        self.slots.write(&next.to_le_bytes())?;
        self.current = next;
        Ok(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{CrashKeeps, RealDisk, SimDisk};

    fn open(disk: &SimDisk) -> IncarnationCounter {
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        IncarnationCounter::open(&disk, || 0).unwrap()
    }

    #[test]
    fn it_grows_across_restarts() {
        let folder = tempfile::tempdir().unwrap();
        for expected in 1..4 {
            let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(folder.path()).unwrap());
            let mut restarts = IncarnationCounter::open(&disk, || 0).unwrap();
            assert_eq!(restarts.current(), expected - 1);
            assert_eq!(restarts.increment().unwrap(), expected);
        }
    }

    #[test]
    fn an_unseen_increment_is_taken_back() {
        let disk = SimDisk::new(6);
        let mut restarts = open(&disk);
        restarts.increment().unwrap();
        restarts.increment().unwrap();
        assert_eq!(restarts.decrement().unwrap(), 1);
        restarts.rewrite().unwrap();
        assert_eq!(open(&disk.crash(CrashKeeps::Nothing)).current(), 1);
    }

    #[test]
    fn a_raised_counter_survives_a_power_cut() {
        let disk = SimDisk::new(7);
        open(&disk).increment().unwrap();
        assert_eq!(open(&disk.crash(CrashKeeps::Nothing)).current(), 1);
    }

    #[test]
    fn an_old_image_shows_an_older_incarnation() {
        let disk = SimDisk::new(8);
        let mut restarts = open(&disk);
        restarts.increment().unwrap();
        let image = disk.image();
        restarts.increment().unwrap();
        assert_eq!(open(&disk.restore(&image)).current(), 1);
    }

    #[test]
    fn a_damaged_counter_is_not_taken_for_a_new_one() {
        let disk = SimDisk::new(9);
        open(&disk);
        disk.flip_bits(NAME, 4096 + 3, 4).unwrap();
        let disk: Arc<dyn Disk> = Arc::new(disk);
        assert!(matches!(
            IncarnationCounter::open(&disk, || 0),
            Err(IncarnationError::Damaged)
        ));
    }

    #[test]
    fn each_disk_has_its_own_id_and_keeps_it() {
        let first: Arc<dyn Disk> = Arc::new(SimDisk::new(10));
        let other: Arc<dyn Disk> = Arc::new(SimDisk::new(11));
        let mut restarts = IncarnationCounter::open(&first, || 0x0000_0700).unwrap();
        assert_eq!(disk_id(restarts.current()), 7);
        let raised = restarts.increment().unwrap();
        assert_eq!((disk_id(raised), raised & 0xff), (7, 1));
        drop(restarts);
        let again = IncarnationCounter::open(&first, || 0xffff_ffff).unwrap();
        assert_eq!(again.current(), raised);
        let wiped = IncarnationCounter::open(&other, || 0xffff_ffff).unwrap();
        assert_eq!(disk_id(wiped.current()), 0x00ff_ffff);
    }
}

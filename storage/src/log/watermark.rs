//! The watermark: a file beside the segments with the last batch that is known to be durable.
//!
//! The chain of batches proves that nothing is missing before its end, but not where the end should be. The watermark
//! does: a log that ends before it has lost something. It lags behind by at most
//! [`LogConfig::watermark_every`](super::LogConfig). It is created before the first segment, so segments without a
//! watermark are damage, too.

use std::io;

use super::error::{Damage, OpenError};
use super::format::CHAIN_START;
use crate::disk::Disk;
use crate::two_slot_file::{TwoSlotFile, TwoSlotFileError};

const NAME: &str = "watermark";
const MAGIC: [u8; 4] = *b"PSPW";

/// The last batch known to be durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DurableBatch {
    pub(crate) sequence: u64,
    pub(crate) generation: u64,
    pub(crate) checksum: u32,
}

/// The watermark file, with its current content.
#[derive(Debug)]
pub(crate) struct Watermark {
    slots: TwoSlotFile<20>,
    mark: DurableBatch,
}

impl DurableBatch {
    /// The position before the first batch.
    pub(crate) const START: Self = Self {
        sequence: 0,
        generation: 0,
        checksum: CHAIN_START,
    };

    fn encode(self) -> [u8; 20] {
        let mut bytes = [0; 20];
        bytes[0..8].copy_from_slice(&self.sequence.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.generation.to_le_bytes());
        bytes[16..20].copy_from_slice(&self.checksum.to_le_bytes());
        bytes
    }

    fn decode(bytes: [u8; 20]) -> Self {
        Self {
            sequence: super::format::u64_at(&bytes, 0),
            generation: super::format::u64_at(&bytes, 8),
            checksum: super::format::u32_at(&bytes, 16),
        }
    }
}

impl Watermark {
    /// Opens the file. Returns `None` if it does not exist.
    pub(crate) fn open(disk: &dyn Disk) -> Result<Option<Self>, OpenError> {
        match TwoSlotFile::open(disk, NAME, MAGIC) {
            Ok(found) => Ok(found.map(|(slots, value)| Self {
                slots,
                mark: DurableBatch::decode(value),
            })),
            Err(TwoSlotFileError::Io(error)) => Err(error.into()),
            Err(TwoSlotFileError::Damaged) => Err(Damage::Watermark.into()),
        }
    }

    /// Creates the file for an empty log.
    pub(crate) fn create(disk: &dyn Disk) -> io::Result<Self> {
        let mark = DurableBatch::START;
        Ok(Self {
            slots: TwoSlotFile::create(disk, NAME, MAGIC, &mark.encode())?,
            mark,
        })
    }

    pub(crate) fn mark(&self) -> DurableBatch {
        self.mark
    }

    /// Writes a new position. It is durable on return.
    pub(crate) fn raise(&mut self, mark: DurableBatch) -> io::Result<()> {
        self.slots.write(&mark.encode())?;
        self.mark = mark;
        Ok(())
    }
}

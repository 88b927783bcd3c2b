//! Earlier images of a machine's disks, and bytes of its log that a fault may damage.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::lab::Lab;
use super::machine::{Image, Machine};

/// A byte of the log that was written when it was chosen, with the block around it.
#[derive(Clone, Debug)]
pub(super) struct LogByte {
    file: String,
    offset: usize,
    block: Vec<u8>,
    /// The content of the watermark's file at that time. Any later watermark covers the byte.
    watermark: Vec<u8>,
}

/// Size of a block, in bytes. A chosen byte is damaged only if its block is unchanged.
const BLOCK: usize = 4096;
/// The file of the log's watermark.
const WATERMARK: &str = "watermark";

impl Machine {
    /// Replaces the disks by empty ones.
    pub(super) fn wipe(&mut self, lab: &Lab) {
        let fresh = Self::new(lab, self.node, self.address);
        (self.log, self.node_files, self.state) = (fresh.log, fresh.node_files, fresh.state);
        self.full = false;
        (self.images, self.chosen_byte) = (VecDeque::new(), None);
    }

    /// Saves an image of the disks for a later fault.
    pub(super) fn save_image(&mut self) {
        self.images.push_back((Instant::now(), self.image()));
    }

    /// The newest image that is at least this old. Drops all others.
    pub(super) fn image_of_age(&mut self, age: Duration) -> Option<Image> {
        let old = self.images.iter().rev().find(|(at, _)| at.elapsed() >= age);
        let image = old.map(|(_, image)| image.clone());
        self.images.clear();
        image
    }

    /// Chooses a byte of the log by the random number `at`. A fault may damage it once the log's watermark covers
    /// it.
    pub(super) fn choose_log_byte(&mut self, at: u64) {
        // A full disk does not take the watermark either, so the last writes may not be covered.
        self.chosen_byte = (!self.full).then(|| self.find_spot(at)).flatten();
    }

    fn find_spot(&self, at: u64) -> Option<LogByte> {
        let files = storage::disk::Disk::list(&self.log).ok()?;
        let at = usize::try_from(at >> 8).ok()?;
        let mut blocks = Vec::new();
        for file in files {
            let content = self.log.content(&file).ok()?;
            if content.len() < 8 * BLOCK {
                continue;
            }
            let used = content.chunks(BLOCK).enumerate();
            let used = used.filter(|(_, block)| block.iter().any(|byte| *byte != 0));
            blocks.extend(used.map(|(number, block)| (file.clone(), number, block.to_vec())));
        }
        let (file, number, block) = blocks.swap_remove(at.checked_rem(blocks.len())?);
        let nonzero: Vec<usize> = (0..BLOCK).filter(|byte| block[*byte] != 0).collect();
        let offset = number * BLOCK + nonzero.get(at.checked_rem(nonzero.len())?)?;
        Some(LogByte {
            file,
            offset,
            block,
            watermark: self.log.content(WATERMARK).ok()?,
        })
    }

    /// Damages the chosen byte, or removes its file with `lose`, if the block is unchanged. Returns whether it did.
    pub(super) fn damage(&mut self, lose: bool) -> bool {
        let Some(spot) = self.chosen_byte.take().filter(|_| !self.full) else {
            return false;
        };
        let Ok(content) = self.log.content(&spot.file) else {
            return false;
        };
        let start = spot.offset / BLOCK * BLOCK;
        if content.get(start..start + BLOCK) != Some(&spot.block[..]) {
            return false;
        }
        if lose {
            self.log.lose_file(&spot.file);
            return true;
        }
        // No log can tell a damaged last batch beyond the watermark from a torn one. Time does not prove that the
        // watermark has moved on: it waits behind a stalled sync.
        if self.log.content(WATERMARK).ok() == Some(spot.watermark) {
            return false;
        }
        self.log.flip_bits(&spot.file, spot.offset, 0x10).is_ok()
    }
}

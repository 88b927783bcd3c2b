//! Reads a segment file batch by batch, and verifies each batch as a whole.
//!
//! It reads through a window of about 1 MiB. It only tells whether there is a valid batch at an offset. `recover.rs`
//! decides what an invalid one means.

use std::io;

use super::format::{self, BLOCK, BatchHeader, HEADER};
use crate::disk::File;

/// Minimum size of one read, in bytes.
const WINDOW: u32 = 1 << 20;

/// A segment file, and the window that was read last.
#[derive(Debug)]
pub(crate) struct Scan<'a> {
    file: &'a dyn File,
    size: u32,
    window: Vec<u8>,
    start: u32,
}

/// A batch that is valid as a whole.
#[derive(Debug)]
pub(crate) struct ValidBatch<'a> {
    pub(crate) header: BatchHeader,
    pub(crate) checksum: u32,
    pub(crate) bytes: &'a [u8],
}

impl<'a> Scan<'a> {
    /// Creates a scan of this file.
    ///
    /// # Errors
    /// If the length cannot be read or exceeds that of a segment.
    pub(crate) fn new(file: &'a dyn File) -> io::Result<Self> {
        let size = u32::try_from(file.size()?).map_err(io::Error::other)?;
        Ok(Self {
            file,
            size,
            window: Vec::new(),
            start: 0,
        })
    }

    pub(crate) fn size(&self) -> u32 {
        self.size
    }

    /// Returns the header at `offset` with its checksum, if it is valid.
    pub(crate) fn header(&mut self, offset: u32) -> io::Result<Option<(BatchHeader, u32)>> {
        if self.size.saturating_sub(offset) < HEADER {
            return Ok(None);
        }
        Ok(BatchHeader::decode(self.bytes(offset, HEADER)?))
    }

    /// Returns the batch at `offset`, if it is valid.
    pub(crate) fn batch(&mut self, offset: u32) -> io::Result<Option<ValidBatch<'_>>> {
        let Some((header, checksum)) = self.header(offset)? else {
            return Ok(None);
        };
        if header.length > self.size - offset {
            return Ok(None);
        }
        let bytes = self.bytes(offset, header.length)?;
        Ok(format::valid(&header, bytes).then_some(ValidBatch {
            header,
            checksum,
            bytes,
        }))
    }

    /// Returns the first header from `offset` on that `wanted` accepts, with its offset.
    pub(crate) fn find(
        &mut self,
        offset: u32,
        wanted: impl Fn(&BatchHeader) -> bool,
    ) -> io::Result<Option<(u32, BatchHeader)>> {
        for at in (offset..self.size).step_by(BLOCK as usize) {
            if let Some((header, _)) = self.header(at)?
                && wanted(&header)
            {
                return Ok(Some((at, header)));
            }
        }
        Ok(None)
    }

    /// Returns `length` bytes from `offset` on. The caller has checked that the file is long enough.
    fn bytes(&mut self, offset: u32, length: u32) -> io::Result<&[u8]> {
        let is_in_window = self.start <= offset
            && (offset - self.start) as usize + length as usize <= self.window.len();
        if !is_in_window {
            let wanted = length.max(WINDOW).min(self.size - offset);
            self.window.resize(wanted as usize, 0);
            self.start = offset;
            crate::disk::read_exact_at(self.file, &mut self.window, offset.into())?;
        }
        let at = (offset - self.start) as usize;
        Ok(&self.window[at..at + length as usize])
    }
}

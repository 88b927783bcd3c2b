//! Builds the bytes of one batch, in a buffer that is reused for each.
//!
//! It takes records in order and returns the bytes of one write: a header with checksums, the records, and padding to a
//! whole block. It does not write.

use super::format::{BatchHeader, HEADER, Kind, RecordHeader, add_to_body, put_record, to_block};
use super::types::LogId;

/// If the buffer grew above this size for a large entry, its memory is freed. In bytes.
const KEPT_CAPACITY: usize = 8 << 20;

/// The bytes of one batch.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    bytes: Vec<u8>,
    /// Number of records.
    records: u32,
    /// Checksum of the records' checksums.
    body: u32,
}

/// The header fields that the batch does not know itself. [`BatchHeader`] explains them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HeaderFields {
    pub(crate) starts_segment: bool,
    pub(crate) generation: u64,
    pub(crate) sequence: u64,
    pub(crate) floor: u64,
    pub(crate) previous: u32,
}

impl Batch {
    /// Starts a new batch.
    pub(crate) fn begin(&mut self) {
        if self.bytes.capacity() > KEPT_CAPACITY {
            self.bytes = Vec::new();
        }
        self.bytes.clear();
        self.bytes.resize(HEADER as usize, 0);
        (self.records, self.body) = (0, 0);
    }

    /// Adds a record. Returns its offset in the batch.
    pub(crate) fn add(&mut self, kind: Kind, group: u32, id: LogId, payload: &[u8]) -> u32 {
        let offset = self.length();
        let checksum = put_record(&mut self.bytes, &RecordHeader { kind, group, id }, payload);
        self.body = add_to_body(self.body, checksum);
        self.records += 1;
        offset
    }

    /// Length so far in bytes, without padding.
    pub(crate) fn length(&self) -> u32 {
        u32::try_from(self.bytes.len()).expect("a batch is shorter than a segment")
    }

    /// Fills in the header and pads to a whole block. Returns the checksum that the next batch refers to.
    pub(crate) fn finish(&mut self, place: HeaderFields) -> u32 {
        let length = self.length();
        self.bytes.resize(to_block(length) as usize, 0);
        let header = BatchHeader {
            starts_segment: place.starts_segment,
            generation: place.generation,
            sequence: place.sequence,
            floor: place.floor,
            length,
            records: self.records,
            body: self.body,
            previous: place.previous,
        };
        let out = self
            .bytes
            .first_chunk_mut()
            .expect("a batch begins with room for its header");
        header.encode(out)
    }

    /// Returns the bytes to write, after [`Batch::finish`].
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

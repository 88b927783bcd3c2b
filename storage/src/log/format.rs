//! The stored format of the log.
//!
//! A segment is a sequence of batches. Each begins at a block of 4 KiB and is padded to the next one, so a synced block
//! is never written again. All numbers are little-endian.
//!
//! | batch header | bytes | |
//! |---|---|---|
//! | magic | 0..4 | `PSPL` |
//! | format | 4..6 | 1 |
//! | kind | 6..8 | 1: first batch of a segment, begins with a checkpoint of all groups; 0: any other |
//! | generation | 8..16 | of the segment; each use of a file has a higher one |
//! | sequence | 16..24 | number of the batch, without gaps across all segments |
//! | floor | 24..32 | the oldest generation that is still needed |
//! | length | 32..36 | bytes of header and records, without padding |
//! | records | 36..40 | number of records |
//! | body | 40..44 | crc32c of the checksums of the records |
//! | previous | 44..48 | the header checksum of the previous batch, which makes a chain |
//! | zero | 48..60 | |
//! | checksum | 60..64 | crc32c of bytes 0..60 |
//!
//! | record | bytes | |
//! |---|---|---|
//! | checksum | 0..4 | crc32c of the rest of the record |
//! | kind | 4..8 | see [`Kind`] |
//! | group | 8..12 | |
//! | length | 12..16 | of the payload |
//! | term, node, index | 16..40 | the meaning depends on the kind |
//! | payload | 40.. | |
//!
//! Every meaningful byte is covered by a checksum. A record can be verified alone, a batch only as a whole.

use super::types::LogId;

/// Batches begin on multiples of this. Bytes.
pub(crate) const BLOCK: u32 = 4096;
/// Length of a batch header. Bytes.
pub(crate) const HEADER: u32 = 64;
/// Length of a record without its payload. Bytes.
pub(crate) const RECORD: u32 = 40;
/// The value of `previous` in the very first batch.
pub(crate) const CHAIN_START: u32 = 0x5053_5045;

const MAGIC: u32 = u32::from_le_bytes(*b"PSPL");
const FORMAT: u16 = 1;

/// The kinds of records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// An entry, with its term, node, index and payload.
    Entry = 1,
    /// A vote: term and node; index is 1 if the vote is committed.
    Vote = 2,
    /// Removes all entries from `index` on.
    Truncate = 3,
    /// Removes all entries up to this id.
    Purge = 4,
    /// Entries up to this id are committed; all three are `u64::MAX` for none.
    Committed = 5,
    /// Removes the group.
    Remove = 6,
    /// The group's metadata at the start of this segment; the payload is `GroupMetadata`.
    Checkpoint = 7,
}

/// A decoded batch header. The table above explains the fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchHeader {
    pub(crate) starts_segment: bool,
    pub(crate) generation: u64,
    pub(crate) sequence: u64,
    pub(crate) floor: u64,
    pub(crate) length: u32,
    pub(crate) records: u32,
    pub(crate) body: u32,
    pub(crate) previous: u32,
}

/// A decoded record header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecordHeader {
    pub(crate) kind: Kind,
    pub(crate) group: u32,
    pub(crate) id: LogId,
}

/// A record as it is stored.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Record<'a> {
    pub(crate) head: RecordHeader,
    pub(crate) payload: &'a [u8],
    pub(crate) checksum: u32,
}

impl Record<'_> {
    /// Length of the record in bytes, header included.
    pub(crate) fn length(&self) -> u32 {
        RECORD + u32::try_from(self.payload.len()).expect("the length came from 32 bits")
    }
}

impl BatchHeader {
    /// Writes the header. Returns its checksum, to which the next batch refers.
    pub(crate) fn encode(&self, out: &mut [u8; HEADER as usize]) -> u32 {
        out.fill(0);
        out[0..4].copy_from_slice(&MAGIC.to_le_bytes());
        out[4..6].copy_from_slice(&FORMAT.to_le_bytes());
        out[6..8].copy_from_slice(&u16::from(self.starts_segment).to_le_bytes());
        out[8..16].copy_from_slice(&self.generation.to_le_bytes());
        out[16..24].copy_from_slice(&self.sequence.to_le_bytes());
        out[24..32].copy_from_slice(&self.floor.to_le_bytes());
        out[32..36].copy_from_slice(&self.length.to_le_bytes());
        out[36..40].copy_from_slice(&self.records.to_le_bytes());
        out[40..44].copy_from_slice(&self.body.to_le_bytes());
        out[44..48].copy_from_slice(&self.previous.to_le_bytes());
        let checksum = crc32c::crc32c(&out[..60]);
        out[60..64].copy_from_slice(&checksum.to_le_bytes());
        checksum
    }

    /// Decodes a header. Also returns its checksum. Returns `None` if the bytes are no valid header.
    pub(crate) fn decode(bytes: &[u8]) -> Option<(Self, u32)> {
        let bytes = bytes.get(..HEADER as usize)?;
        let checksum = u32_at(bytes, 60);
        let known =
            u32_at(bytes, 0) == MAGIC && u16_at(bytes, 4) == FORMAT && u16_at(bytes, 6) <= 1;
        if !known || crc32c::crc32c(&bytes[..60]) != checksum {
            return None;
        }
        let header = Self {
            starts_segment: u16_at(bytes, 6) == 1,
            generation: u64_at(bytes, 8),
            sequence: u64_at(bytes, 16),
            floor: u64_at(bytes, 24),
            length: u32_at(bytes, 32),
            records: u32_at(bytes, 36),
            body: u32_at(bytes, 40),
            previous: u32_at(bytes, 44),
        };
        (header.length >= HEADER).then_some((header, checksum))
    }
}

/// Appends a record to `out`. Returns its checksum.
///
/// # Panics
/// If the payload has 4 GiB or more. The length of an entry is checked when it is queued.
pub(crate) fn put_record(out: &mut Vec<u8>, head: &RecordHeader, payload: &[u8]) -> u32 {
    let length = u32::try_from(payload.len()).expect("appends check the length of their entries");
    let mut bytes = [0; RECORD as usize];
    bytes[4..8].copy_from_slice(&(head.kind as u32).to_le_bytes());
    bytes[8..12].copy_from_slice(&head.group.to_le_bytes());
    bytes[12..16].copy_from_slice(&length.to_le_bytes());
    bytes[16..24].copy_from_slice(&head.id.term.to_le_bytes());
    bytes[24..32].copy_from_slice(&head.id.node.to_le_bytes());
    bytes[32..40].copy_from_slice(&head.id.index.to_le_bytes());
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&bytes[4..]), payload);
    bytes[0..4].copy_from_slice(&checksum.to_le_bytes());
    out.extend_from_slice(&bytes);
    out.extend_from_slice(payload);
    checksum
}

/// Updates the checksum of a batch's body with one more record.
pub(crate) fn add_to_body(body: u32, record: u32) -> u32 {
    crc32c::crc32c_append(body, &record.to_le_bytes())
}

/// Decodes and verifies the record at the start of `bytes`. Returns `None` if there is no complete, valid one.
pub(crate) fn record(bytes: &[u8]) -> Option<Record<'_>> {
    let record = decode_record(bytes)?;
    let length = RECORD as usize + record.payload.len();
    (crc32c::crc32c(&bytes[4..length]) == record.checksum).then_some(record)
}

/// Whether these bytes are the complete batch of this header, and every record is valid.
pub(crate) fn valid(header: &BatchHeader, batch: &[u8]) -> bool {
    if batch.len() != header.length as usize {
        return false;
    }
    let (mut at, mut count, mut body) = (HEADER as usize, 0_u32, 0);
    while at < batch.len() {
        let Some(record) = record(&batch[at..]) else {
            return false;
        };
        at += RECORD as usize + record.payload.len();
        body = add_to_body(body, record.checksum);
        count += 1;
    }
    count == header.records && body == header.body
}

/// Returns the records of a [`valid`] batch, each with its offset in the batch.
pub(crate) fn records(batch: &[u8]) -> impl Iterator<Item = (u32, Record<'_>)> {
    let mut at = HEADER;
    std::iter::from_fn(move || {
        let start = at;
        let record = decode_record(batch.get(start as usize..)?)?;
        at += record.length();
        Some((start, record))
    })
}

/// Rounds up to a whole block.
pub(crate) fn to_block(length: u32) -> u32 {
    length.next_multiple_of(BLOCK)
}

fn decode_record(bytes: &[u8]) -> Option<Record<'_>> {
    let head = bytes.get(..RECORD as usize)?;
    let payload = bytes
        .get(RECORD as usize..)?
        .get(..u32_at(head, 12) as usize)?;
    let id = LogId::new(u64_at(head, 16), u64_at(head, 24), u64_at(head, 32));
    let kind = Kind::from_number(u32_at(head, 4))?;
    Some(Record {
        head: RecordHeader {
            kind,
            group: u32_at(head, 8),
            id,
        },
        payload,
        checksum: u32_at(head, 0),
    })
}

impl Kind {
    fn from_number(number: u32) -> Option<Self> {
        [
            Self::Entry,
            Self::Vote,
            Self::Truncate,
            Self::Purge,
            Self::Committed,
            Self::Remove,
            Self::Checkpoint,
        ]
        .into_iter()
        .find(|kind| *kind as u32 == number)
    }
}

fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes([bytes[at], bytes[at + 1]])
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from(u32_at(bytes, at)) | u64::from(u32_at(bytes, at + 4)) << 32
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::batch::{Batch, HeaderFields};

    fn batch() -> Batch {
        let mut batch = Batch::default();
        batch.begin();
        let id = LogId::new(2, 3, 4);
        batch.add(Kind::Entry, 1, id, b"payload");
        batch.add(Kind::Vote, 5, LogId { index: 1, ..id }, b"");
        batch.finish(HeaderFields {
            starts_segment: true,
            generation: 6,
            sequence: 7,
            floor: 5,
            previous: 8,
        });
        batch
    }

    #[test]
    fn the_bytes_of_a_batch_do_not_change() {
        let batch = batch();
        assert_eq!(batch.bytes().len(), BLOCK as usize);
        let golden = [
            // The header.
            "5053504c01000100060000000000000007000000000000000500000000000000",
            "9700000002000000e7a30e96080000000000000000000000000000009c77bacd",
            // The entry.
            "e67e587d0100000001000000070000000200000000000000030000000000000004000000000000007061796c6f6164",
            // The vote.
            "742c357d020000000500000000000000020000000000000003000000000000000100000000000000",
        ]
        .concat();
        let written: String = batch.bytes()[..151]
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        assert_eq!(written, golden);
        assert!(batch.bytes()[151..].iter().all(|byte| *byte == 0));
    }

    #[test]
    fn a_batch_survives_a_round_trip() {
        let batch = batch();
        let (header, checksum) = BatchHeader::decode(batch.bytes()).unwrap();
        assert_eq!(
            (
                header.generation,
                header.sequence,
                header.floor,
                header.previous
            ),
            (6, 7, 5, 8)
        );
        assert_eq!((header.length, header.records), (151, 2));
        assert_eq!(header.encode(&mut [0; HEADER as usize]), checksum);
        let bytes = &batch.bytes()[..151];
        assert!(valid(&header, bytes) && !valid(&header, &bytes[..150]));
        let records: Vec<_> = records(bytes)
            .map(|(at, record)| (at, record.head.kind, record.payload))
            .collect();
        assert_eq!(
            records,
            [
                (64, Kind::Entry, &b"payload"[..]),
                (111, Kind::Vote, &b""[..])
            ]
        );
    }

    #[test]
    fn any_flipped_bit_is_detected() {
        let batch = batch();
        for bit in 0..151 * 8 {
            let mut bytes = batch.bytes()[..151].to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let whole =
                BatchHeader::decode(&bytes).is_some_and(|(header, _)| valid(&header, &bytes));
            assert!(!whole, "bit {bit}");
        }
    }
}

//! Settings of the log, and their limits.

use std::time::Duration;

use super::format::BLOCK;

/// Sizes and limits of a process's log. The defaults suit a node; tests use small segments.
#[derive(Debug, Clone)]
pub struct LogConfig {
    /// Size of a segment file in bytes: a multiple of 4 KiB, from 32 KiB to 1 GiB. An entry may have at most half of
    /// it. Segments of 16 MiB save 3 % of the disk with 100,000 logins, but are too small for the largest stored value.
    pub segment_bytes: u32,
    /// Empty segment files that are kept ready. They are the reserve when the disk is full. At least 1.
    pub spare_segments: usize,
    /// Maximum number of segment files with entries. An eighth of them, but at least one, is reserved for what cannot
    /// be refused: votes, and the few entries that Raft itself needs. When only this reserve is left, no entries are
    /// admitted until a group is purged. At the maximum, nothing is written.
    pub max_segments: usize,
    /// Size at which a batch is complete, in bytes. It may exceed this by one entry.
    pub batch_bytes: u32,
    /// Recent entries of one group that stay in memory, in bytes of payload. Entries that are not synced yet always
    /// stay.
    pub tail_bytes_per_group: usize,
    /// The same limit for all groups together.
    pub tail_bytes: usize,
    /// Waiting bytes from which on [`is_full`](super::LogEngine::is_full) returns `true`. Appends fail at four times as
    /// many.
    pub queue_bytes: usize,
    /// The same limits as a number of waiting operations.
    pub queue_ops: usize,
    /// Maximum time until the watermark covers a synced batch.
    pub watermark_every: Duration,
    /// Time between two attempts while the disk is full.
    pub retry_every: Duration,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            spare_segments: 1,
            max_segments: 64,
            batch_bytes: 4 << 20,
            tail_bytes_per_group: 8 << 20,
            tail_bytes: 32 << 20,
            queue_bytes: 32 << 20,
            queue_ops: 16 << 10,
            watermark_every: Duration::from_millis(100),
            retry_every: Duration::from_millis(100),
        }
    }
}

impl LogConfig {
    /// Returns what is wrong with the configuration, if anything.
    pub(crate) fn problem(&self) -> Option<&'static str> {
        if !(32 << 10..=1 << 30).contains(&self.segment_bytes)
            || !self.segment_bytes.is_multiple_of(BLOCK)
        {
            Some("segment_bytes must be a multiple of 4 KiB from 32 KiB to 1 GiB")
        } else if self.spare_segments == 0 {
            Some("spare_segments must be at least 1")
        } else if self.max_segments < 2 {
            Some("max_segments must be at least 2")
        } else if self.queue_ops == 0 || self.queue_bytes == 0 {
            Some("queue_ops and queue_bytes must be above 0")
        } else {
            None
        }
    }

    /// Number of segments in use from which on no entries are admitted.
    pub(crate) fn soft_segments(&self) -> usize {
        self.max_segments - (self.max_segments / 8).max(1)
    }

    /// Maximum payload of an entry, in bytes.
    pub(crate) fn max_payload(&self) -> u32 {
        self.segment_bytes / 2 - BLOCK
    }

    /// Space at the end of each segment that only purges may use, so that even a full log can free space. In bytes.
    pub(crate) fn reserve(&self) -> u32 {
        (self.segment_bytes / 8 / BLOCK * BLOCK).min(64 << 10)
    }
}

//! Paces a stream of changes: how many parts may be under way, and when the next one may start.

use std::time::Duration;

use super::parts::{FeedPart, PartKind};
use tokio::time::Instant;

/// Most parts of a stream under way.
pub(crate) const MAX_PARTS_IN_FLIGHT: u32 = 16;

/// Longest time between the starts of two parts while a request waits.
pub(crate) const MAX_PART_SPACING: Duration = Duration::from_millis(20);

/// No part is started while this many bytes are under way, with their chunks.
pub(crate) const MAX_BYTES_IN_FLIGHT: usize = 64 * 1024 * 1024;

/// Bytes a second that a stream sends while it catches up.
pub(crate) const CATCH_UP_RATE: u32 = 16 * 1024 * 1024;

/// The parts that are under way.
pub(crate) struct InFlight {
    pub(super) parts: u32,
    bytes: usize,
    /// How long the part took that arrived last.
    last_duration: Duration,
    /// When the next part may start.
    pub(super) next_start: Instant,
}

impl InFlight {
    pub(crate) fn new() -> Self {
        Self {
            parts: 0,
            bytes: 0,
            last_duration: Duration::ZERO,
            next_start: Instant::now(),
        }
    }

    pub(crate) const fn is_full(&self) -> bool {
        self.parts >= MAX_PARTS_IN_FLIGHT || self.bytes >= MAX_BYTES_IN_FLIGHT
    }

    pub(crate) fn has_room(&self, now: Instant) -> bool {
        !self.is_full() && now >= self.next_start
    }

    pub(crate) fn add(&mut self, part: &FeedPart) {
        (self.parts, self.bytes) = (self.parts + 1, self.bytes + part.bytes);
        let rest = match part.kind == PartKind::Next && !part.reaches_end {
            true => {
                let long = u32::try_from(part.bytes).unwrap_or(u32::MAX);
                Duration::from_secs(1) * long / CATCH_UP_RATE
            }
            // Spread evenly, each part has all that changed since the one before, and costs the other region one
            // commit.
            false => (self.last_duration / MAX_PARTS_IN_FLIGHT).min(MAX_PART_SPACING),
        };
        self.next_start = Instant::now() + rest;
    }

    pub(crate) fn remove(&mut self, part: &FeedPart) {
        (self.parts, self.bytes) = (self.parts - 1, self.bytes - part.bytes);
        self.last_duration = part.read_at.elapsed();
    }
}

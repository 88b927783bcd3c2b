//! Nodes, groups and links in memory, to test the service. They use the real `apply`, and tests add faults.
//!
//! | file | what |
//! |---|---|
//! | `group.rs` | a log whose replicas apply at once, and the faults of proposals |
//! | `region.rs` | nodes with their services, and the faults of calls between them |
//! | `regions.rs` | three regions that are far from each other, whose nodes stop and start |
//! | `splits.rs` | the steps of a split, and tables that are behind |
//! | `gate.rs` | pauses a fake process |
//! | `links.rs` | the links between regions, which may be cut |
//! | `meta_group.rs` | the meta group of these regions, which has a leader only while it has a quorum |
//! | `key_scanner.rs` | tries which keys an attacker could open with the files of the nodes |
//!
//! Not simulated: disks, and elections of shards. Faults happen in the order in which they were added.

mod cluster;
mod gate;
mod group;
mod key_scanner;
mod links;
mod meta_group;
mod record_groups;
mod region;
mod regions;
#[cfg(test)]
pub(crate) mod requests;
mod splits;

pub use cluster::{AF, AP, EU, FIVE_REGIONS, SA, US};
pub use group::{FakeGroup, Fault};
pub use key_scanner::KeyScanner;
pub use region::{CallFault, FakeRegion};
pub use regions::FakeRegions;
pub use splits::Splitter;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use model::time::{Clock, UnixMillis};
use tokio::time::Instant;

/// A clock that stands still until it is moved, or that runs with tokio's clock.
#[derive(Debug)]
pub struct FakeClock {
    /// The clock's time in milliseconds since 1970, without the time that has passed since `runs_since`.
    moved: AtomicU64,
    runs_since: Option<Instant>,
}

impl FakeClock {
    pub(crate) const fn new() -> Self {
        Self {
            moved: AtomicU64::new(1_800_000_000_000),
            runs_since: None,
        }
    }

    fn running() -> Self {
        Self {
            runs_since: Some(Instant::now()),
            ..Self::new()
        }
    }

    /// Moves the clock on.
    pub fn advance(&self, by: Duration) {
        let by = u64::try_from(by.as_millis()).unwrap_or(u64::MAX);
        self.moved.fetch_add(by, Ordering::Relaxed);
    }

    /// Moves the clock back, as a correction of a machine's time does.
    pub fn set_back(&self, by: Duration) {
        let by = u64::try_from(by.as_millis()).unwrap_or(u64::MAX);
        self.moved.fetch_sub(by, Ordering::Relaxed);
    }
}

impl Clock for FakeClock {
    fn now(&self) -> UnixMillis {
        let moved = UnixMillis(self.moved.load(Ordering::Relaxed));
        moved.plus(self.runs_since.map_or(Duration::ZERO, |it| it.elapsed()))
    }
}

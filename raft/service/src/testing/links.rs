//! The links between three regions: how long a message takes, and which links and nodes have failed.
//!
//! The sender notices a lost message as with QUIC: after [`IDLE`] the connection counts as lost, and after [`DIAL`] a
//! new one has failed. No region relays messages between two others.

use std::collections::BTreeMap;
use std::time::Duration;

use model::id::RegionId;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::cluster::{AP, EU, US};
use raft_api::shard::PeerError;

/// A connection without an answer for this long is closed.
const IDLE: Duration = Duration::from_millis(1200);
/// The longest time to connect.
const DIAL: Duration = Duration::from_secs(1);

/// What has failed, and when. The link of a region to itself stands for the region's node.
#[derive(Default)]
pub(super) struct Links(Mutex<BTreeMap<(RegionId, RegionId), Instant>>);

/// The key of the link between two regions, whatever their order.
fn ends(one: RegionId, other: RegionId) -> (RegionId, RegionId) {
    (one.min(other), one.max(other))
}

/// The round trip between two regions.
pub(super) fn round_trip(one: RegionId, other: RegionId) -> Duration {
    Duration::from_millis(match ends(one, other) {
        (EU, US) => 80,
        (US, AP) => 150,
        (EU, AP) => 220,
        _ if one == other => 0,
        _ => 100,
    })
}

impl Links {
    pub(super) fn fail(&self, one: RegionId, other: RegionId) {
        let mut failed = self.0.lock();
        failed.entry(ends(one, other)).or_insert_with(Instant::now);
    }

    pub(super) fn heal(&self, one: RegionId, other: RegionId) {
        self.0.lock().remove(&ends(one, other));
    }

    /// Since when two regions have not reached each other.
    fn failed_since(&self, one: RegionId, other: RegionId) -> Option<Instant> {
        let failed = self.0.lock();
        let needed = [ends(one, other), (one, one), (other, other)];
        let failed = needed.iter().filter_map(|it| failed.get(it));
        failed.min().copied()
    }

    /// Whether two regions reach each other. For one region: whether its node runs.
    pub(super) fn are_connected(&self, one: RegionId, other: RegionId) -> bool {
        self.failed_since(one, other).is_none()
    }

    /// Waits until a message has arrived, or until its sender knows that it has not.
    ///
    /// # Errors
    /// If the message is lost, or was not sent because the link failed before.
    pub(super) async fn transfer(&self, from: RegionId, to: RegionId) -> Result<(), PeerError> {
        if let Some(since) = self.failed_since(from, to)
            && since.elapsed() >= IDLE
        {
            sleep(DIAL).await;
            return Err(PeerError::NotSent);
        }
        if from != to {
            sleep(round_trip(from, to) / 2).await;
        }
        if self.are_connected(from, to) {
            return Ok(());
        }
        sleep(IDLE).await;
        Err(PeerError::OutcomeUnknown)
    }
}

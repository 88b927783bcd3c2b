//! A region that cannot serve one of its shards gives way: its nodes stop renewing the lease, so the other regions
//! declare it lost and take over.
//!
//! One dead shard is enough. It stops its own sessions, and the `geo-sync` writes of the region before this one.
//! Sessions without automatic failover stay, and the other shards go on serving them.
//!
//! A region gives way only while all others can serve. Two damaged regions that both gave way would stop the shards that
//! still work, and a third region would take over without the last acknowledged writes.

use std::time::Duration;

use futures::future::try_join_all;
use model::id::GroupId;
use model::meta::{LEASE_DURATION, RENEW_INTERVAL};
use model::placement::shard_groups;
use tokio::time::{Instant, sleep};

use super::{Leases, RETRY_INTERVAL};
use crate::error::TryError;
use crate::regions::takeover_query::TakenOverQuery;
use crate::routing::retry::pause_before_retry;

/// How long a shard has to respond. That covers an election, and finding a route around a cut link.
const SHARD_TIMEOUT: Duration = Duration::from_secs(5);

const _: () = assert!(
    RENEW_INTERVAL.as_secs() + SHARD_TIMEOUT.as_secs() < LEASE_DURATION.as_secs(),
    "a region that cannot give way must find that out before its lease ends"
);

impl Leases {
    /// Renews the lease, unless the region gives way. Returns `false` if a renewal has failed.
    pub(super) async fn renew_or_give_way(&self) -> bool {
        let map = self.regions.meta_state();
        if map.is_lost(self.node.region) || !map.is_settled(self.node.region) {
            return self.renew(Instant::now()).await;
        }
        // A renewal that waits for a new leader of the meta group would delay the failover by that time.
        tokio::select! {
            biased;
            () = self.until_shard_is_unled() => {}
            is_granted = self.renew(Instant::now()) => return is_granted,
        }
        tokio::select! {
            biased;
            true = self.serves_all_shards() => {}
            false = self.others_can_take_over() => {}
            else => {
                tracing::warn!(shards = ?self.unled_shards(), "shards have no majority: this region gives way to the others");
                return true;
            }
        }
        self.renew(Instant::now()).await
    }

    /// Whether each shard of this region has a majority. It sends no message while this node hears of all leaders.
    pub(crate) async fn serves_all_shards(&self) -> bool {
        self.all_respond(self.unled_shards()).await
    }

    fn unled_shards(&self) -> Vec<GroupId> {
        let links = self.node.links();
        links
            .map(|links| links.directory.unled_shards())
            .unwrap_or_default()
    }

    async fn until_shard_is_unled(&self) {
        while self.unled_shards().is_empty() {
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Whether the regions that are not lost serve all their shards. After an earlier loss, two of them must remain,
    /// because a `geo-sync` write needs two.
    async fn others_can_take_over(&self) -> bool {
        let map = self.regions.meta_state();
        let mut others = map.successor_regions();
        others.retain(|region| *region != self.node.region && !map.is_lost(*region));
        let needed = if map.has_all_regions() { 1 } else { 2 };
        let shards: Vec<GroupId> = map
            .regions
            .iter()
            .filter(|(region, _)| others.contains(region))
            .flat_map(|(region, record)| shard_groups(*region, record.shards))
            .collect();
        others.len() >= needed && self.all_respond(shards).await
    }

    async fn all_respond(&self, shards: Vec<GroupId>) -> bool {
        let deadline = Instant::now() + SHARD_TIMEOUT;
        let responses = shards
            .into_iter()
            .map(|shard| self.until_response(shard, deadline));
        try_join_all(responses).await.is_ok()
    }

    /// Waits until a replica of the shard has passed a read barrier, which needs a majority.
    async fn until_response(&self, shard: GroupId, deadline: Instant) -> Result<(), TryError> {
        loop {
            let query = TakenOverQuery(self.node.region);
            match self.router.query(shard, query, deadline).await {
                // A shard that was split compares its slots after the barrier.
                Ok(_) | Err(TryError::OTHER_SHARD) => return Ok(()),
                Err(error) => {
                    if !pause_before_retry(&self.node, deadline).await {
                        return Err(error);
                    }
                }
            }
        }
    }
}

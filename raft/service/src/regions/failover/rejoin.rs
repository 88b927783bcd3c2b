//! Brings this region back after it was lost. It serves again when each of its shards has what other regions took over.
//!
//! 1. Each region that may have taken over sessions reports that it has finished, and the number of its last change
//!    then.
//! 2. The shard here waits until it has received all changes up to that number. By then, the sessions that others took
//!    over are copies here, and what was written to them on the lost branch is a conflict.
//!
//! A region that was lost several times first waits for its [probation](model::meta::RegionState::probation).
//!
//! If a region that took over is lost by now, this region waits for it, because no other region may have what was
//! written there. If that region is gone for good, an operator declares this region lost again, and the remaining
//! regions take over.

use std::sync::Arc;
use std::time::Duration;

use model::id::GroupId;
use model::meta::{LEASE_DURATION, Loss, RegionCommand};
use model::placement::ShardTable;
use model::shard::FeedProgress;
use tokio::time::{Instant, sleep};

use super::Failover;
use crate::error::TryError;
use crate::node::background::Job;
use crate::node::view::View;
use crate::regions::replication::position::progress_of;
use crate::routing::deadline::time_left;
use crate::routing::shards::Shard;
use raft_api::shard::ShardGroup;

/// Between two checks whether a shard has received what another region took over.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// How long a shard waits for changes before it asks again.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

impl Failover {
    /// Brings this region back whenever it was lost, until the service is closed.
    pub(crate) async fn rejoin(&self) {
        let mut rounds = Job::Rejoin.rounds(&self.node);
        let mut steady_since = Instant::now();
        while rounds.next().await {
            let map = self.regions.meta_state();
            let standing = map.region_state(self.node.region);
            let probation = standing.probation();
            if probation.is_zero() || !self.is_steady().await {
                steady_since = Instant::now();
            }
            // If another region fails, too, the cluster needs even an unsteady one.
            let is_needed = || {
                let mut others = map
                    .successor_regions()
                    .into_iter()
                    .filter(|it| *it != self.node.region);
                others.any(|other| map.is_lost(other))
            };
            if let Some(lost) = &standing.lost
                && (steady_since.elapsed() >= probation || is_needed())
                && let Err(error) = self.try_rejoin(standing.losses, lost).await
            {
                tracing::debug!(%error, "this region is not back yet");
            }
        }
    }

    /// Whether the region could hold its lease now.
    async fn is_steady(&self) -> bool {
        let heard = self.node.meta().ok().and_then(|meta| meta.staleness());
        heard.is_some_and(|age| age < LEASE_DURATION) && self.leases.serves_all_shards().await
    }

    /// Lets each shard that this node leads catch up, and then records in the meta group that the shard has returned.
    /// `loss` is the number of the loss among those of this region.
    async fn try_rejoin(&self, loss: u32, lost: &Loss) -> Result<(), TryError> {
        for group in self.node.led_shards()? {
            let GroupId::Shard(region, shard) = group.id() else {
                continue;
            };
            if lost.returned_shards.contains(&shard) {
                continue;
            }
            self.catch_up_with_takeovers(&group, lost).await?;
            let back = RegionCommand::ShardReturned {
                region,
                loss,
                shard,
                returned_since: lost.returned_since.len(),
            };
            self.change_region(back).await?;
            tracing::info!(group = %group.id(), "the shard has everything that other regions took over");
        }
        Ok(())
    }

    /// Waits until a shard has everything that other regions took over from it.
    async fn catch_up_with_takeovers(
        &self,
        group: &Arc<dyn ShardGroup>,
        own_loss: &Loss,
    ) -> Result<(), TryError> {
        let own = self.node.region;
        let map = self.regions.meta_state();
        // If a successor of this region was lost later, another region has taken over from that one in turn.
        let lost: Vec<_> = map
            .region_states
            .iter()
            .filter(|it| it.1.lost.is_some())
            .collect();
        let links = self.node.links()?;
        let here = Shard::of_replica(group)?;
        let slots = here.range(&links)?;
        let others = links.directory.regions().into_iter();
        let others = others.filter(|(region, _)| {
            // A region that was already lost when this one was, and has not returned since, took nothing over.
            *region != own
                && (!own_loss.lost_before.contains(region)
                    || own_loss.returned_since.contains(region))
        });
        for (region, _) in others {
            let table = links.table(region)?;
            for there in Shard::overlapping(&table, region, slots) {
                let mut upto = 0;
                for (from, standing) in lost.iter().filter(|it| *it.0 != region) {
                    // A region that was lost at that time does not complete a takeover for this region's loss.
                    let had_no_part = **from == own && own_loss.lost_before.contains(&region);
                    let loss = if had_no_part { 0 } else { standing.losses };
                    upto = self
                        .successors
                        .last_change_after_takeover(there, **from, loss)
                        .await?;
                }
                Self::until_received(group, here, &table, there, |it| it.complete_upto >= upto)
                    .await?;
            }
        }
        Ok(())
    }

    /// Waits until the shard `here` has received enough of the feed of a shard of `table`. Fails if either is split.
    pub(crate) async fn until_received(
        group: &Arc<dyn ShardGroup>,
        here: Shard,
        table: &ShardTable,
        there: Shard,
        is_enough: impl Fn(FeedProgress) -> bool + Send,
    ) -> Result<(), TryError> {
        let until = Instant::now() + CATCH_UP_TIMEOUT;
        loop {
            let view = View::of(group)?;
            here.check(&view)?;
            if is_enough(progress_of(&view, table, there)?) {
                return Ok(());
            }
            time_left(until)?;
            sleep(CHECK_INTERVAL).await;
        }
    }
}

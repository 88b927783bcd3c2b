//! Knows which region has taken over from a lost one, and whether it has finished.

use model::tenant::replication::successor;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use model::id::{GroupId, RegionId, TenantId};
use model::tenant::ReplicationKind;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::error::{NotReadyReason, TryError};
use crate::regions::replication::Replication;
use crate::regions::states::{Regions, is_taken_over_after};
use crate::regions::takeover_query::TakenOverQuery;
use crate::routing::deadline::time_left;
use crate::routing::links::Links;
use crate::routing::router::Router;
use crate::routing::shards::Shard;

/// How long another region has to report its takeover.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// Time between two checks whether a shard has completed its takeover, while a list waits for it.
const TAKEOVER_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Finds the regions that serve the sessions of lost ones.
pub(crate) struct Successors {
    router: Arc<Router>,
    regions: Arc<Regions>,
    replication: Arc<Replication>,
    /// Shards that have completed their takeover, with the lost region and the number of the loss among those of the
    /// region.
    taken_over: Mutex<BTreeSet<(Shard, (RegionId, u32))>>,
}

impl Successors {
    pub(crate) fn new(
        router: &Arc<Router>,
        regions: &Arc<Regions>,
        replication: &Arc<Replication>,
    ) -> Self {
        Self {
            router: Arc::clone(router),
            regions: Arc::clone(regions),
            replication: Arc::clone(replication),
            taken_over: Mutex::default(),
        }
    }

    /// The groups that may have sessions of a tenant, without those of lost regions whose sessions others take over.
    pub(crate) fn serving_shards(
        &self,
        links: &Links,
        tenant: TenantId,
    ) -> Result<Vec<Shard>, TryError> {
        let mut groups = self.regions.shards_of(links, tenant)?;
        let backing = self.replication.replication_kind(tenant)?;
        let has_successor = |region| matches!(self.successor_of(region, tenant), Ok(Some(_)));
        groups.retain(|shard| {
            !(self.is_taken_over(shard.group, backing) && shard.region().is_some_and(has_successor))
        });
        Ok(groups)
    }

    /// See [`interface::Sessions::successor`]. A region that the tenant has left may still take over, but gets no new sessions.
    pub(crate) fn birth_successor(
        &self,
        region: RegionId,
        tenant: TenantId,
    ) -> Result<Option<RegionId>, TryError> {
        let (found, map) = (
            self.successor_of(region, tenant)?,
            self.regions.meta_state(),
        );
        let Some(found) = found.filter(|found| *found != region) else {
            return Ok(found);
        };
        Ok(
            match self
                .replication
                .copy_rule_of(tenant)?
                .filter(|rule| !rule.residency.allows(found))
            {
                Some(rule) => successor(
                    region,
                    &map.successor_regions(),
                    &rule.confirmed(),
                    |other| map.is_lost(other),
                ),
                None => Some(found),
            },
        )
    }

    /// The region that serves a tenant's sessions of `region`.
    pub(crate) fn successor_of(
        &self,
        region: RegionId,
        tenant: TenantId,
    ) -> Result<Option<RegionId>, TryError> {
        let map = self.regions.meta_state();
        let backing = self.replication.replication_kind(tenant)?;
        let regions = map.successor_regions();
        let mut successor = region;
        // The successor may have been lost since.
        for _ in 0..=regions.len() {
            let Some(lost) = map
                .region_state(successor)
                .lost
                .filter(|it| is_taken_over_after(it, backing))
            else {
                return Ok(Some(successor));
            };
            let rule = self.replication.copy_rule_of(tenant)?;
            match rule.and_then(|it| lost.successor(successor, &regions, &it)) {
                Some(next) => successor = next,
                None => return Ok(None),
            }
        }
        Ok(None)
    }

    /// Waits until other regions have taken over what a tenant had in lost regions. Until then, no region can list
    /// these sessions.
    pub(crate) async fn until_taken_over(
        &self,
        links: &Links,
        tenant: TenantId,
        deadline: Instant,
    ) -> Result<(), TryError> {
        let map = self.regions.meta_state();
        let backing = self.replication.replication_kind(tenant)?;
        for (region, standing) in &map.region_states {
            let lost = standing.lost.as_ref();
            if !lost.is_some_and(|lost| is_taken_over_after(lost, backing)) {
                continue;
            }
            let Some(successor) = self.successor_of(*region, tenant)? else {
                continue;
            };
            let table = links.directory.shard_table(successor);
            let shards = table
                .into_iter()
                .flat_map(|table| Shard::all(&table, successor));
            try_join_all(
                shards.map(|shard| {
                    self.until_taken_over_in(shard, *region, standing.losses, deadline)
                }),
            )
            .await?;
        }
        Ok(())
    }

    /// Waits until a shard has completed its takeover of a lost region's sessions. `number` is the number of the loss
    /// among those of the region.
    async fn until_taken_over_in(
        &self,
        shard: Shard,
        lost: RegionId,
        number: u32,
        deadline: Instant,
    ) -> Result<(), TryError> {
        while !self.taken_over.lock().contains(&(shard, (lost, number))) {
            match self.last_change_after_takeover(shard, lost, number).await {
                Ok(_) => {
                    let mut known = self.taken_over.lock();
                    known.retain(|(_, (region, other))| *region != lost || *other == number);
                    known.insert((shard, (lost, number)));
                }
                Err(error) if error == TryError::OTHER_SHARD || time_left(deadline).is_err() => {
                    return Err(error);
                }
                Err(_not_yet) => sleep(TAKEOVER_CHECK_INTERVAL).await,
            }
        }
        Ok(())
    }

    /// Whether a group's region is lost, and other regions take over its sessions of this replication kind.
    fn is_taken_over(&self, group: GroupId, backing: ReplicationKind) -> bool {
        let GroupId::Shard(region, _) = group else {
            return false;
        };
        let lost = self.regions.region_state(region).lost;
        lost.is_some_and(|lost| is_taken_over_after(&lost, backing))
    }

    /// The number of the last change in the feed of the shard `there`, once that shard has completed its takeover from
    /// the lost region `own`. Fails before. With a `loss` of 0, it need not have taken anything over.
    pub(crate) async fn last_change_after_takeover(
        &self,
        there: Shard,
        own: RegionId,
        loss: u32,
    ) -> Result<u64, TryError> {
        let until = Instant::now() + QUERY_TIMEOUT;
        let (taken, changes) = self.router.query(there, TakenOverQuery(own), until).await?;
        if taken.loss < loss {
            return Err(TryError::NotReady(NotReadyReason::Moving));
        }
        Ok(changes)
    }
}

//! Takes over the sessions of a lost region for which this region is the successor: their copies become live sessions
//! here.
//!
//! Sessions that were moving from the lost region to this one are resolved: the successor region of each is asked what
//! it knows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use model::id::{RegionId, SessionKey, TenantId, Version};
use model::meta::{LOSS_TIMEOUT, Loss, RENEW_INTERVAL, RegionState};
use model::placement::ShardTable;
use model::shard::{
    self, Command, FailoverStep, Location, MoveStep, Moved, Record, ReplicationStep,
    SessionTransfer, TakeoverState,
};
use model::sharing::MAX_LOCK_TTL;
use model::tagged::Added;
use model::tenant::replication::successor;
use model::time::UnixMillis;
use tokio::time::{Instant, timeout};

use super::Failover;
use crate::error::{NotReadyReason, TryError};
use crate::node::background::Job;
use crate::node::view::View;
use crate::regions::backfill::read_page;
use crate::regions::homes::LocationQuery;
use crate::regions::states::is_taken_over_after;
use crate::routing::retry::with_present_tables;
use crate::routing::shards::Shard;
use raft_api::shard::ShardGroup;

/// How long a region has to say where a session lives.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// For how long a region that has returned may report its conflicts. Until then, the tombstones that they need are
/// kept.
const CONFLICT_REPORT_TIME: Duration = Duration::from_hours(1);
/// How long the shards here wait for what the other regions know of moves to the lost region.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// Most staged sessions of a shard that are resolved in one round.
const MAX_STAGED: usize = 256;

/// A region that is lost.
struct LostRegion<'a> {
    region: RegionId,
    /// Its state, of which `lost` is a part.
    standing: &'a RegionState,
    lost: &'a Loss,
    /// All regions of the cluster. The successor is one of them.
    regions: Vec<RegionId>,
}

impl LostRegion<'_> {
    /// The step that makes the copies of these sessions live in this region, `home`.
    fn promote(
        &self,
        home: RegionId,
        sessions: Vec<SessionKey>,
        locks_since: Option<UnixMillis>,
    ) -> ReplicationStep {
        ReplicationStep::Failover(Box::new(FailoverStep::Promote {
            from: self.region,
            loss: self.standing.losses,
            home,
            number: self.lost.number,
            locks_since: Added(locks_since),
            all: self.lost.by_operator,
            sessions,
        }))
    }
}

/// Adjusts the location that the successor reports for a staged session. A deletion in another epoch than the staged
/// version's is not the deletion of that version.
const fn relative_location(queried: Location, arrived: Version) -> Location {
    match queried {
        // The session was undeleted since that deletion.
        Location::Deleted(Some(ended)) if ended.epoch < arrived.epoch => Location::Unknown,
        // The session continued without the staged version, and was deleted later. The staged version becomes a
        // conflict, as if the session still lived there.
        Location::Deleted(Some(ended)) if ended.epoch > arrived.epoch => {
            Location::Here(ended.epoch, None)
        }
        queried => queried,
    }
}

impl Failover {
    /// Takes over the sessions of lost regions, until the service is closed.
    pub(crate) async fn take_over(&self) {
        // Since when this node has known that a region is lost, or is back.
        let mut known_since: BTreeMap<(RegionId, u32, bool), Instant> = BTreeMap::new();
        let mut rounds = Job::TakeOver.rounds(&self.node);
        while rounds.next().await {
            let map = self.regions.meta_state();
            for (region, standing) in map
                .region_states
                .iter()
                .filter(|it| *it.0 != self.node.region)
            {
                let known = known_since.entry((*region, standing.losses, standing.lost.is_some()));
                let known = *known.or_insert_with(Instant::now);
                let known = self.leases.clock_rate.elapsed_since(known);
                let end = match &standing.lost {
                    Some(lost) => {
                        // An operator's declaration does not wait until the region's lease has ended everywhere. So
                        // this node does.
                        if lost.by_operator && known < LOSS_TIMEOUT {
                            continue;
                        }
                        let lost_region = LostRegion {
                            region: *region,
                            standing,
                            lost,
                            regions: map.successor_regions(),
                        };
                        self.take_over_from(&lost_region).await
                    }
                    // The region may still have to report conflicts.
                    None if known < CONFLICT_REPORT_TIME => Ok(()),
                    None => self.record_return(*region, standing.losses).await,
                };
                if let Err(error) = end {
                    tracing::debug!(%error, "the takeover from a lost region is not complete yet: it is tried again");
                }
            }
        }
    }

    /// Records in the shards that this node leads that a region is back.
    async fn record_return(&self, region: RegionId, loss: u32) -> Result<(), TryError> {
        for group in self.node.led_shards()? {
            let taken = TakeoverState::load(&View::of(&group)?, region)?;
            if taken.is_away && taken.loss <= loss {
                let back = FailoverStep::RegionReturned(region, loss);
                self.proposer
                    .propose_replication_step(&group, ReplicationStep::Failover(Box::new(back)))
                    .await?;
            }
        }
        Ok(())
    }

    /// Takes over from a lost region in all shards that this node leads.
    async fn take_over_from(&self, lost_region: &LostRegion<'_>) -> Result<(), TryError> {
        let (led, mut end) = (self.node.led_shards()?, Ok(()));
        let until = Instant::now() + CATCH_UP_TIMEOUT;
        let catch_up = with_present_tables(&self.node, until, || {
            self.catch_up_with_others(&led, lost_region)
        });
        let caught_up = timeout(CATCH_UP_TIMEOUT, catch_up).await;
        if !matches!(caught_up, Ok(Ok(()))) {
            tracing::warn!(
                "not all regions have reported which sessions had moved to the lost region"
            );
        }
        for group in led {
            let taken = TakeoverState::load(&View::of(&group)?, lost_region.region)?;
            end = end.and(match taken.loss < lost_region.standing.losses {
                true => self.take_over_shard(&group, lost_region).await,
                // Sessions may have been staged from there since.
                false => self.resolve_staged(&group, lost_region).await,
            });
        }
        end
    }

    /// Waits until the shards that are to take over have received all current updates of the other regions. A session
    /// may have just moved from one of these to the lost region. Until the update arrives, its copy here names the
    /// wrong home region.
    async fn catch_up_with_others(
        &self,
        led: &[Arc<dyn ShardGroup>],
        lost_region: &LostRegion<'_>,
    ) -> Result<(), TryError> {
        let links = self.node.links()?;
        let mut others = Vec::new();
        for (region, _) in links.directory.regions() {
            if region != self.node.region && !self.regions.is_lost(region) {
                others.push((region, links.table(region)?));
            }
        }
        let mut waits = Vec::new();
        for group in led {
            let taken = TakeoverState::load(&View::of(group)?, lost_region.region)?;
            if taken.loss < lost_region.standing.losses {
                let here = Shard::of_replica(group)?;
                for (region, table) in &others {
                    for there in Shard::overlapping(table, *region, here.range(&links)?) {
                        waits.push(self.catch_up_with(group, lost_region, here, table, there));
                    }
                }
            }
        }
        let caught_up = join_all(waits).await.into_iter();
        caught_up.fold(Ok(()), Result::and)
    }

    /// Waits until a shard here has received all updates that a shard of another region has now.
    async fn catch_up_with(
        &self,
        group: &Arc<dyn ShardGroup>,
        lost_region: &LostRegion<'_>,
        here: Shard,
        table: &ShardTable,
        there: Shard,
    ) -> Result<(), TryError> {
        let upto = self
            .successors
            .last_change_after_takeover(there, lost_region.region, 0)
            .await?;
        Self::until_received(group, here, table, there, |it| it.received_upto >= upto).await
    }

    /// Makes one shard's copies of the lost region's sessions live, and records that the shard's takeover is complete.
    async fn take_over_shard(
        &self,
        group: &Arc<dyn ShardGroup>,
        lost_region: &LostRegion<'_>,
    ) -> Result<(), TryError> {
        let (mut next, mut count) = (Some(SessionKey::FIRST), 0_usize);
        while let Some(from) = next {
            let (records, more) = read_page(&View::of(group)?, from, None)?;
            next = more;
            let mut batches: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for (key, record) in records {
                if let Record::Replica(copied) = record
                    && copied.pointer.home == lost_region.region
                    && self
                        .regions
                        .is_taken_over_from(lost_region.region, copied.live.feed_position)
                    && self.wants_takeover(lost_region, key.tenant)?
                    && self.successor(lost_region, key.tenant)? == Some(self.node.region)
                {
                    let locks_since = self.locks_since(lost_region, key.tenant)?;
                    batches.entry(locks_since).or_default().push(key);
                }
            }
            for (locks_since, sessions) in batches {
                count += sessions.len();
                let promote = lost_region.promote(self.node.region, sessions, locks_since);
                self.proposer
                    .propose_replication_step(group, promote)
                    .await?;
            }
        }
        self.resolve_staged(group, lost_region).await?;
        let done = FailoverStep::TakeoverCompleted(lost_region.region, lost_region.standing.losses);
        self.proposer
            .propose_replication_step(group, ReplicationStep::Failover(Box::new(done)))
            .await?;
        // A tenant may have left this region since it got the copies.
        self.node.residency_changed.notify_one();
        let region = lost_region.region.get();
        tracing::info!(group = %group.id(), region, count, "the shard has taken over sessions of a lost region");
        Ok(())
    }

    /// Whether a tenant's settings still ask for a takeover. A copy may not reflect a change of the settings yet.
    fn wants_takeover(
        &self,
        lost_region: &LostRegion<'_>,
        tenant: TenantId,
    ) -> Result<bool, TryError> {
        Ok(is_taken_over_after(
            lost_region.lost,
            self.replication.replication_kind(tenant)?,
        ))
    }

    /// The region that takes over a tenant's sessions of the lost region.
    fn successor(
        &self,
        lost_region: &LostRegion<'_>,
        tenant: TenantId,
    ) -> Result<Option<RegionId>, TryError> {
        let residency = self.replication.residency_of(tenant)?;
        Ok(residency.and_then(|it| {
            lost_region
                .lost
                .successor(lost_region.region, &lost_region.regions, &it)
        }))
    }

    /// The start of the outage, if a tenant's locks survive it. They do only in the region for which its writes have
    /// waited: if that one is lost too, the copies here may lack a release.
    fn locks_since(
        &self,
        lost_region: &LostRegion<'_>,
        tenant: TenantId,
    ) -> Result<Option<UnixMillis>, TryError> {
        let awaited = self
            .replication
            .residency_of(tenant)?
            .and_then(|residency| {
                successor(lost_region.region, &lost_region.regions, &residency, |_| {
                    false
                })
            });
        if awaited != Some(self.node.region) || !self.replication.keeps_locks(tenant)? {
            return Ok(None);
        }
        // An estimate is enough. If it is too early, an abandoned lock delays the next agent once more.
        let undeclared = if lost_region.lost.by_operator {
            MAX_LOCK_TTL
        } else {
            self.node.config.region_loss_timeout + RENEW_INTERVAL
        };
        Ok(Some(lost_region.lost.since.minus(undeclared)))
    }

    /// Resolves sessions that were moving here from the lost region.
    async fn resolve_staged(
        &self,
        group: &Arc<dyn ShardGroup>,
        lost_region: &LostRegion<'_>,
    ) -> Result<(), TryError> {
        let arrivals = shard::staged_sessions(&View::of(group)?, SessionKey::FIRST, MAX_STAGED)?;
        let mut end = Ok(());
        for (tenant, session, arrival) in arrivals {
            if arrival.from == lost_region.region
                && self
                    .regions
                    .is_taken_over_from(lost_region.region, arrival.live.feed_position)
                && self.wants_takeover(lost_region, tenant)?
            {
                let settled = self.resolve_session(
                    group,
                    lost_region,
                    SessionKey { tenant, session },
                    arrival,
                );
                end = end.and(settled.await);
            }
        }
        end
    }

    /// Decides about one staged session by what the lost region's successor for its tenant knows of it.
    async fn resolve_session(
        &self,
        group: &Arc<dyn ShardGroup>,
        lost_region: &LostRegion<'_>,
        key: SessionKey,
        arrival: SessionTransfer,
    ) -> Result<(), TryError> {
        let successor = self.successor(lost_region, key.tenant)?;
        let successor = successor.ok_or(TryError::NotReady(NotReadyReason::Unreachable))?;
        // After the takeover, nothing more is taken over: the session waits until its region returns.
        let taken = TakeoverState::load(&View::of(group)?, lost_region.region)?;
        let is_over = taken.loss >= lost_region.standing.losses;
        let locks_since = self.locks_since(lost_region, key.tenant)?;
        let alone = lost_region.promote(self.node.region, vec![key], locks_since);
        if successor == self.node.region {
            return match is_over {
                true => Ok(()),
                false => self.proposer.propose_replication_step(group, alone).await,
            };
        }
        let epoch = arrival.moving.epoch;
        let there = Shard::of_session(&self.node.links()?, key.session, successor)?;
        let query = LocationQuery(key);
        let queried = self
            .router
            .query(there.group, query, Instant::now() + QUERY_TIMEOUT)
            .await?;

        let step = match relative_location(queried, arrival.live.version) {
            // The successor knows of the move, so the old region had committed it.
            Location::Moved(away) if (away.home, away.epoch) == (self.node.region, epoch) => {
                MoveStep::Activate(epoch)
            }
            // The successor still names the lost region. If its takeover is complete, the staged session waits until
            // that region returns. Otherwise this fails, and is tried again.
            Location::Moved(away) if away.home == lost_region.region => {
                return self
                    .successors
                    .last_change_after_takeover(
                        there,
                        lost_region.region,
                        lost_region.standing.losses,
                    )
                    .await
                    .map(drop);
            }
            Location::Moved(there) => return self.discard_staged(group, key, epoch, there).await,
            Location::Here(lives, _) => {
                let there = Moved::new(successor, lives, arrival.live.updated);
                return self.discard_staged(group, key, epoch, there).await;
            }
            // The session did not leave its old region, and was deleted there.
            Location::Deleted(_) => MoveStep::Discard(epoch),
            Location::Unknown if is_over => return Ok(()),
            // No other region has the session.
            Location::Unknown => return self.proposer.propose_replication_step(group, alone).await,
        };
        let step = Command::Move(key.tenant, key.session, step);
        self.proposer
            .propose_accepted(group.id(), step, Instant::now() + QUERY_TIMEOUT)
            .await
    }

    /// Gives up a staged session that lives elsewhere. Its staged content becomes a conflict.
    async fn discard_staged(
        &self,
        group: &Arc<dyn ShardGroup>,
        key: SessionKey,
        epoch: u32,
        there: Moved,
    ) -> Result<(), TryError> {
        let forgo = FailoverStep::AbandonMove {
            session_key: key,
            epoch,
            location: there,
        };
        self.proposer
            .propose_replication_step(group, ReplicationStep::Failover(Box::new(forgo)))
            .await
    }
}

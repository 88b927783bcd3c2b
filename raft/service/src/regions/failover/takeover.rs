//! Takes over the sessions of a lost region for which this region is the successor: their copies become live sessions
//! here. Each shard works through its copies in the background, and a request has its own promoted first
//! (`promotions.rs`).
//!
//! Sessions that were moving from the lost region to this one are resolved: the successor region of each is asked what
//! it knows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join, join_all};
use futures::stream::FuturesUnordered;
use model::id::{RegionId, SessionKey, Version};
use model::meta::LOSS_TIMEOUT;
use model::placement::ShardTable;
use model::shard::{
    self, Command, FailoverStep, Location, MoveStep, Moved, Record, ReplicationStep,
    SessionTransfer, ShardHead, TakeoverState,
};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout};

use super::Failover;
use crate::error::{NotReadyReason, TryError};
use crate::node::background::{Job, Turn, next_ended};
use crate::node::view::View;
use crate::regions::backfill::read_page;
use crate::regions::promotions::{LostRegion, TakeoverId};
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
/// Most sessions in one command. The shard's requests wait while it is applied.
const MAX_PROMOTED: usize = 64;
/// The background work pauses while another region lacks more changes of the shard than this.
const MAX_BACKLOG: u64 = 256;
/// The longest such pause, for each page of records.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(2);
const BACKLOG_CHECK_INTERVAL: Duration = Duration::from_millis(20);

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
        let mut running = BTreeSet::new();
        let mut takeovers: FuturesUnordered<BoxFuture<'_, TakeoverId>> = FuturesUnordered::new();
        while let Some(turn) = rounds.next_or(next_ended(&mut takeovers)).await {
            if let Turn::Event(ended) = turn {
                running.remove(&ended);
                continue;
            }
            let map = self.regions.meta_state();
            for (region, standing) in map
                .region_states
                .iter()
                .filter(|it| *it.0 != self.node.region)
            {
                let known = known_since.entry((*region, standing.losses, standing.lost.is_some()));
                let known = *known.or_insert_with(Instant::now);
                let known = self.leases.clock_rate.elapsed_since(known);
                let (region, losses) = (*region, standing.losses);
                let Some(lost) = &standing.lost else {
                    if known >= CONFLICT_REPORT_TIME
                        && let Err(error) = self.record_return(region, losses).await
                    {
                        tracing::debug!(%error, "the return of a region is not recorded yet");
                    }
                    continue;
                };
                // An operator's declaration does not wait until the region's lease has ended everywhere. So this node
                // does.
                if lost.by_operator && known < LOSS_TIMEOUT {
                    continue;
                }
                for group in self.node.led_shards().unwrap_or_default() {
                    let id = TakeoverId {
                        group: group.id(),
                        region,
                        losses,
                    };
                    if running.insert(id) {
                        let lost_region = LostRegion {
                            region,
                            losses,
                            lost: lost.clone(),
                            regions: map.successor_regions(),
                        };
                        takeovers.push(Box::pin(self.run_takeover(id, group, lost_region)));
                    }
                }
            }
        }
    }

    async fn run_takeover(
        &self,
        id: TakeoverId,
        group: Arc<dyn ShardGroup>,
        lost_region: LostRegion,
    ) -> TakeoverId {
        if let Err(error) = self.take_over_shard(id, &group, &lost_region).await {
            tracing::debug!(%error, "the takeover from a lost region is not complete yet: it is tried again");
        }
        self.promotions.close(id);
        id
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

    /// Makes one shard's copies of the lost region's sessions live, and records that the shard's takeover is complete.
    async fn take_over_shard(
        &self,
        id: TakeoverId,
        group: &Arc<dyn ShardGroup>,
        lost_region: &LostRegion,
    ) -> Result<(), TryError> {
        if TakeoverState::load(&View::of(group)?, lost_region.region)?.loss >= lost_region.losses {
            // Sessions may have been staged from there since.
            return self.resolve_staged(group, lost_region).await;
        }
        let until = Instant::now() + CATCH_UP_TIMEOUT;
        let catch_up = with_present_tables(&self.node, until, || {
            self.catch_up_with_others(group, lost_region)
        });
        let caught_up = timeout(CATCH_UP_TIMEOUT, catch_up).await;
        if !matches!(caught_up, Ok(Ok(()))) {
            tracing::warn!(
                "not all regions have reported which sessions had moved to the lost region"
            );
        }
        self.promotions.open(id, lost_region);
        // Staged sessions do not wait for the copies. Those that remain get a second try.
        let staged = self.resolve_staged(group, lost_region);
        let (count, _first_try) = join(self.promote_copies(group, lost_region), staged).await;
        let count = count?;
        self.resolve_staged(group, lost_region).await?;
        let done = FailoverStep::TakeoverCompleted(lost_region.region, lost_region.losses);
        self.proposer
            .propose_replication_step(group, ReplicationStep::Failover(Box::new(done)))
            .await?;
        // A tenant may have left this region since it got the copies.
        self.node.residency_changed.notify_one();
        let region = lost_region.region.get();
        tracing::info!(group = %group.id(), region, count, "the shard has taken over sessions of a lost region");
        Ok(())
    }

    /// Waits until a shard that is to take over has received all current updates of the other regions. A session
    /// may have just moved from one of these to the lost region. Until the update arrives, its copy here names the
    /// wrong home region.
    async fn catch_up_with_others(
        &self,
        group: &Arc<dyn ShardGroup>,
        lost_region: &LostRegion,
    ) -> Result<(), TryError> {
        let links = self.node.links()?;
        let mut others = Vec::new();
        for (region, _) in links.directory.regions() {
            if region != self.node.region && !self.regions.is_lost(region) {
                others.push((region, links.table(region)?));
            }
        }
        let mut waits = Vec::new();
        let here = Shard::of_replica(group)?;
        for (region, table) in &others {
            for there in Shard::overlapping(table, *region, here.range(&links)?) {
                waits.push(self.catch_up_with(group, lost_region, here, table, there));
            }
        }
        let caught_up = join_all(waits).await.into_iter();
        caught_up.fold(Ok(()), Result::and)
    }

    /// Waits until a shard here has received all updates that a shard of another region has now.
    async fn catch_up_with(
        &self,
        group: &Arc<dyn ShardGroup>,
        lost_region: &LostRegion,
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

    /// Promotes the copies that no request has asked for. Returns their number.
    async fn promote_copies(
        &self,
        group: &Arc<dyn ShardGroup>,
        lost_region: &LostRegion,
    ) -> Result<usize, TryError> {
        let (mut next, mut count) = (Some(SessionKey::FIRST), 0_usize);
        while let Some(from) = next {
            let (records, more) = read_page(&View::of(group)?, from, None)?;
            next = more;
            let mut batches: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for (key, record) in records {
                if let Record::Replica(copy) = record
                    && self.promotions.takes_over(lost_region, key.tenant, &copy)?
                {
                    let locks_since = self.promotions.locks_since(lost_region, key.tenant)?;
                    batches.entry(locks_since).or_default().push(key);
                }
            }
            if count > 0 && !batches.is_empty() {
                self.until_backlog_is_short(group).await?;
            }
            for (locks_since, sessions) in batches {
                count += sessions.len();
                for batch in sessions.chunks(MAX_PROMOTED) {
                    let promote =
                        lost_region.promote(self.node.region, batch.to_vec(), locks_since);
                    let _turn = self.promotion_turn.lock().await;
                    self.proposer
                        .propose_replication_step(group, promote)
                        .await?;
                }
            }
            // The same task renews the region's lease and sends the feed.
            yield_now().await;
        }
        Ok(count)
    }

    /// Lets the feed keep up. Each promoted session is sent to the other regions, and `geo-sync` requests queue there
    /// behind what is under way.
    async fn until_backlog_is_short(&self, group: &Arc<dyn ShardGroup>) -> Result<(), TryError> {
        let until = Instant::now() + BACKLOG_TIMEOUT;
        let last = ShardHead::load(&View::of(group)?)?.changes;
        for region in self.regions.meta_state().successor_regions() {
            if region == self.node.region || self.regions.may_be_silent(&self.node, region) {
                continue;
            }
            let sent = self.replication.ack_tracker(group.id(), region);
            while last.saturating_sub(sent.upto()) > MAX_BACKLOG && Instant::now() < until {
                sleep(BACKLOG_CHECK_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Resolves sessions that were moving here from the lost region.
    async fn resolve_staged(
        &self,
        group: &Arc<dyn ShardGroup>,
        lost_region: &LostRegion,
    ) -> Result<(), TryError> {
        let arrivals = shard::staged_sessions(&View::of(group)?, SessionKey::FIRST, MAX_STAGED)?;
        let mut end = Ok(());
        for (tenant, session, arrival) in arrivals {
            if arrival.from == lost_region.region
                && self
                    .regions
                    .is_taken_over_from(lost_region.region, arrival.live.feed_position)
                && self.promotions.wants_takeover(lost_region, tenant)?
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
        lost_region: &LostRegion,
        key: SessionKey,
        arrival: SessionTransfer,
    ) -> Result<(), TryError> {
        let successor = self.promotions.successor(lost_region, key.tenant)?;
        let successor = successor.ok_or(TryError::NotReady(NotReadyReason::Unreachable))?;
        // After the takeover, nothing more is taken over: the session waits until its region returns.
        let taken = TakeoverState::load(&View::of(group)?, lost_region.region)?;
        let is_over = taken.loss >= lost_region.losses;
        let locks_since = self.promotions.locks_since(lost_region, key.tenant)?;
        let alone = lost_region.promote(self.node.region, vec![key], locks_since);
        if successor == self.node.region {
            return match is_over {
                true => Ok(()),
                false => self.proposer.propose_replication_step(group, alone).await,
            };
        }
        let epoch = arrival.moving.epoch;
        let there = Shard::of_session(&self.node.links()?, key.session, successor)?;
        let until = Instant::now() + QUERY_TIMEOUT;
        let queried = self.promotions.locate(there.group, key, until).await?;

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
                    .last_change_after_takeover(there, lost_region.region, lost_region.losses)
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

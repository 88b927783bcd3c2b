//! Sends the changes of a shard to each other region. The leader of the shard does so.
//!
//! - A stream continues from the position that the other region reports. Only what is under way is in memory: at most
//!   [`in_flight::MAX_PARTS_IN_FLIGHT`] parts of about [`PART_BYTES`] bytes, and as many expedited parts.
//! - An expedited part has sessions that a write or a reader waits for. It is sent before its turn in the feed.
//! - Parts start a little apart, so that changes that are waited for share a part.
//! - A stream that catches up sends at most [`in_flight::CATCH_UP_RATE`] bytes a second.
//! - Chunks of large bodies are sent outside the order, and only those that the other region lacks.
//! - Good versions are only named, and sent if the other region lacks one.

mod good_versions;
mod in_flight;
pub(crate) mod parts;
mod progress;
mod target;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};
use futures::stream::{FuturesUnordered, StreamExt as _};
use metrics::gauge;
use model::id::{GroupId, RegionId, SessionKey, TenantId};
use model::shard::{Command, FeedBatch, Outcome, Rejection, ReplicationStep, ShardHead};
use model::status::ReplicationLag;
use tokio::time::{Instant, sleep, sleep_until};

use crate::core_parts::Core;
use crate::error::{NotReadyReason, TryError};
use crate::node::background::{Job, Turn, next_ended};
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::regions::replication::Replication;
use crate::regions::states::Regions;
use crate::routing::deadline::time_left;
use crate::routing::proposer::Proposer;
use crate::routing::retry::retry_pause;
use crate::routing::router::Router;
use good_versions::Proposed;
use in_flight::InFlight;
use parts::{FeedPart, PartKind, without_session_key};
use progress::ProgressUpdates;
use raft_api::shard::ShardGroup;
use target::StreamTarget;

/// Between two looks for changes while no request waits for them, so that changes share a part.
const GATHER_INTERVAL: Duration = Duration::from_millis(200);
/// How long a part is tried, with its chunks.
const PART_TIMEOUT: Duration = Duration::from_secs(60);
/// For this long after a split has ended a stream, streams are started at the shorter interval. Writes wait for them.
const SPLIT_TIME: Duration = Duration::from_secs(1);
const SPLIT_INTERVAL: Duration = Duration::from_millis(50);
/// Most sessions in a part.
pub(crate) const MAX_PART_SESSIONS: usize = 128;
/// A part with this many bytes is full.
pub(crate) const PART_BYTES: usize = 256 * 1024;

/// The shard that sends its changes, and the region that receives them.
type StreamId = (GroupId, RegionId);
type WantedStreams = Vec<(Arc<dyn ShardGroup>, RegionId)>;
/// Sessions that a region cannot take because a master key is missing.
type Refused = BTreeSet<SessionKey>;

/// The result of a batch in another region.
enum BatchResult {
    /// The group has the batch, and all changes up to this position in the feed.
    All(u64),
    /// The group's leader lacks a master key for the batch, and took nothing.
    LacksMasterKey(FeedBatch),
}

fn batch_of(command: Command) -> FeedBatch {
    let Command::Replicate(ReplicationStep::ApplyBatch(batch)) = command else {
        unreachable!("the command takes a batch")
    };
    *batch
}

/// Sends the changes of the shards that this node leads to other regions.
pub(crate) struct Feed {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    regions: Arc<Regions>,
    replication: Arc<Replication>,
    proposer: Arc<Proposer>,
}

impl Feed {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            node: Arc::clone(&core.node),
            router: Arc::clone(&core.router),
            regions: Arc::clone(&core.regions),
            replication: Arc::clone(&core.replication),
            proposer: Arc::clone(&core.proposer),
        }
    }

    /// Sends the changes of all shards that this node leads, until the service is closed.
    pub(crate) async fn send_changes(&self) {
        let mut open = BTreeSet::new();
        let mut led_ids = BTreeSet::new();
        let mut streams: FuturesUnordered<BoxFuture<'_, (StreamId, bool)>> =
            FuturesUnordered::new();
        let mut last_split = None;
        let mut rounds = Job::SendChanges.rounds(&self.node);
        while let Some(turn) = rounds.next_or(next_ended(&mut streams)).await {
            if let Turn::Event((ended, is_split)) = turn {
                open.remove(&ended);
                last_split = is_split.then(Instant::now).or(last_split);
            }
            if last_split.is_some_and(|at| at.elapsed() < SPLIT_TIME) {
                rounds.shorten_pause(SPLIT_INTERVAL);
            }
            if turn != Turn::Round {
                continue;
            }
            let led = self.node.led_shards().unwrap_or_default();
            self.replication.end_unled(&led);
            let before =
                std::mem::replace(&mut led_ids, led.iter().map(|group| group.id()).collect());
            if !led_ids.is_subset(&before) {
                // The last leader may not have finished a change of a tenant's regions.
                self.node.residency_changed.notify_one();
            }
            for (group, to) in self.wanted_streams().unwrap_or_default() {
                if open.insert((group.id(), to)) {
                    streams.push(Box::pin(self.run_stream(group, to)));
                }
            }
            self.update_lag_metrics();
        }
    }

    /// Records the writes that were acknowledged without their successor, until the service is closed.
    pub(crate) async fn record_degraded_writes(&self) {
        let mut rounds = Job::RecordDegraded.rounds(&self.node);
        while rounds.next().await {
            self.record_degraded().await;
        }
    }

    /// The shards that this node leads and that have something to send, with each region to send it to.
    fn wanted_streams(&self) -> Result<WantedStreams, TryError> {
        let links = self.node.links()?;
        if !links.directory.has_other_regions() {
            return Ok(Vec::new());
        }
        let others = links.directory.regions().into_iter();
        let others = others.filter(|(region, _)| *region != self.node.region);
        let others: Vec<RegionId> = others.map(|(region, _)| region).collect();
        let mut wanted = Vec::new();
        for group in self.node.led_shards()? {
            if ShardHead::load(&View::of(&group)?)?.changes > 0 {
                let all = others.iter().map(|to| (Arc::clone(&group), *to));
                wanted.extend(all);
            }
        }
        Ok(wanted)
    }

    /// Also returns whether a split has ended the stream.
    async fn run_stream(&self, group: Arc<dyn ShardGroup>, to: RegionId) -> (StreamId, bool) {
        let (place, end) = ((group.id(), to), self.send_stream(&group, to).await);
        if let Err(error) = &end {
            tracing::debug!(group = %place.0, region = to.get(), %error, "the stream of changes to a region has ended: it is started again");
        }
        (place, end == Err(TryError::OTHER_SHARD))
    }

    /// Sends a shard's feed to a region, until this node does not lead the shard any more, a part fails, or
    /// either side is split.
    async fn send_stream(&self, group: &Arc<dyn ShardGroup>, to: RegionId) -> Result<(), TryError> {
        let (way, mut next) = self.stream_target(group, to).await?;
        let sent = Arc::clone(&way.ack_tracker);
        sent.begin_stream(next);
        let mut under_way = FuturesUnordered::new();
        let (mut marks, mut is_new) = (ProgressUpdates::new(next), true);
        // When to look for changes for which no request waits, and whether the last part reached the end of the feed.
        let (mut gathers, mut is_whole) = (Instant::now(), false);
        let (mut load, mut expedited) = (InFlight::new(), InFlight::new());
        while group.is_leader() {
            way.check(&self.node.links()?, &View::of(group)?)?;
            if let Some(part) = self.retry_part(group, &way)? {
                under_way.push(self.deliver_part(part));
            }
            if let Some(due) = marks.next_update(sent.complete_upto()) {
                under_way
                    .push(self.deliver_part(FeedPart::progress_update(group, &way, due.0, due.1)?));
            }
            let now = Instant::now();
            let is_time = gathers <= now || sent.has_waiters();
            let may_send = load.has_room(now) && is_time;
            if (!is_whole || load.is_full())
                && expedited.has_room(now)
                && let Some(part) = self.expedited_part(group, &way, next)?
            {
                expedited.add(&part);
                under_way.push(self.deliver_part(part));
                continue;
            }
            let part = match may_send {
                true => self.next_part(group, &way, next, is_new)?,
                false => None,
            };
            if let Some(part) = part {
                (is_new, next) = (false, part.upto);
                sent.part_started(next);
                load.add(&part);
                is_whole = part.reaches_end;
                if is_whole {
                    gathers = Instant::now() + GATHER_INTERVAL;
                }
                under_way.push(self.deliver_part(part));
                continue;
            }
            if may_send && load.parts == 0 {
                sent.set_complete_at(Instant::now());
            }
            tokio::select! {
                biased;
                Some(end) = under_way.next(), if !under_way.is_empty() => {
                    let (mut part, upto): (FeedPart, u64) = end?;
                    part.acknowledge(&sent);
                    marks.record(upto);
                    match part.kind {
                        PartKind::Next => load.remove(&part),
                        PartKind::Expedited => expedited.remove(&part),
                        PartKind::Progress => marks.finish_update(),
                        PartKind::Retry if part.sessions.is_empty() => {}
                        // The master key is there: a new stream begins at the first session that was held back.
                        PartKind::Retry => return Ok(()),
                    }
                    self.node.metrics.copies_sent.increment(u64::try_from(part.sessions.len()).unwrap_or(0));
                    if part.reaches_end {
                        marks.note_complete_part(part.upto, part.log_time);
                    }
                }
                () = sleep_until(load.next_start), if now < load.next_start => {}
                () = sleep_until(expedited.next_start), if now < expedited.next_start => {}
                () = sent.wake.notified() => {}
                () = sleep(GATHER_INTERVAL) => {}
            }
        }
        Ok(())
    }

    /// Sends a part, and returns up to where the region has all changes.
    async fn deliver_part(&self, mut part: FeedPart) -> Result<(FeedPart, u64), TryError> {
        let batches = std::mem::take(&mut part.batches).into_iter();
        let taken = batches.map(|(there, batch)| self.deliver_batch(there, batch, &part));
        let answers = try_join_all(taken).await?;
        let upto = answers.iter().map(|(upto, _)| *upto).min().unwrap_or(0);
        part.refused.extend(answers.into_iter().flat_map(|it| it.1));
        Ok((part, upto))
    }

    /// Sends a batch to a group. Returns up to where the group has all changes, and the sessions that it cannot take
    /// because a master key is missing.
    async fn deliver_batch(
        &self,
        there: GroupId,
        batch: FeedBatch,
        part: &FeedPart,
    ) -> Result<(u64, Refused), TryError> {
        let batch = match self.try_deliver(there, batch, part).await? {
            BatchResult::All(upto) => return Ok((upto, Refused::new())),
            BatchResult::LacksMasterKey(batch) => batch,
        };
        let mut tenants: BTreeMap<TenantId, FeedBatch> = BTreeMap::new();
        let alone = FeedBatch {
            // The batch lacks sessions that come before, so it must not advance the group's position.
            after: u64::MAX,
            sessions: Vec::new(),
            ..batch
        };
        for session in batch.sessions {
            let own = tenants.entry(session.0).or_insert_with(|| alone.clone());
            own.sessions.push(session);
        }
        let taken = tenants.into_values();
        let taken = taken.map(|own| Box::pin(self.deliver_tenant_batch(there, own, part)));
        let refused = try_join_all(taken).await?;
        Ok((0, refused.into_iter().flatten().collect()))
    }

    /// Sends one tenant's sessions to a group, or what the group can take of them without a master key.
    async fn deliver_tenant_batch(
        &self,
        there: GroupId,
        batch: FeedBatch,
        part: &FeedPart,
    ) -> Result<Refused, TryError> {
        let mut batch = match self.try_deliver(there, batch, part).await? {
            BatchResult::All(_upto) => return Ok(Refused::new()),
            BatchResult::LacksMasterKey(batch) => batch,
        };
        let mut refused = Refused::new();
        let sessions = batch.sessions.into_iter();
        let rest = sessions.filter_map(|(tenant, session, news)| {
            let rest = without_session_key(news);
            if rest.is_none() {
                refused.insert(SessionKey { tenant, session });
            }
            Some((tenant, session, rest?))
        });
        batch.sessions = rest.collect();
        if !batch.sessions.is_empty()
            && let BatchResult::LacksMasterKey(_) = self.try_deliver(there, batch, part).await?
        {
            return Err(TryError::NotReady(NotReadyReason::NoMasterKey));
        }
        Ok(refused)
    }

    /// Proposes a batch, and sends the chunks that the group lacks.
    async fn propose_batch(
        &self,
        there: GroupId,
        batch: FeedBatch,
        view: &View,
    ) -> Result<Proposed, TryError> {
        let deadline = Instant::now() + PART_TIMEOUT;
        let tenants: BTreeSet<TenantId> = batch.sessions.iter().map(|it| it.0).collect();
        let command = Command::Replicate(ReplicationStep::ApplyBatch(Box::new(batch)));
        loop {
            let outcome = match self
                .proposer
                .propose_to_group(there, &command, deadline)
                .await
            {
                Err(TryError::NotReady(NotReadyReason::NoMasterKey)) => {
                    return Ok(Proposed::Ended(BatchResult::LacksMasterKey(batch_of(
                        command,
                    ))));
                }
                outcome => outcome?,
            };
            match outcome {
                Outcome::FeedReceived { upto } => {
                    return Ok(Proposed::Ended(BatchResult::All(upto)));
                }
                Outcome::Rejected(Rejection::GoodVersionsMissing(sessions)) => {
                    return Ok(Proposed::LacksGoodVersions(batch_of(command), sessions));
                }
                Outcome::Rejected(Rejection::ChunksMissing(missing)) => {
                    for tenant in &tenants {
                        self.proposer
                            .send_missing_chunks(view, there, *tenant, &missing, deadline)
                            .await?;
                    }
                }
                Outcome::Rejected(Rejection::OutdatedKey) => sleep(retry_pause()).await,
                _ => return Err(TryError::Unknown),
            }
            time_left(deadline)?;
        }
    }

    /// How far each region is behind the shards that this node leads.
    pub(crate) fn replication_lag(&self) -> Result<BTreeMap<RegionId, ReplicationLag>, TryError> {
        let mut all: BTreeMap<RegionId, ReplicationLag> = BTreeMap::new();
        for (group, to) in self.wanted_streams()? {
            let head = ShardHead::load(&View::of(&group)?)?;
            let sent = self.replication.ack_tracker(group.id(), to);
            let behind = all.entry(to).or_default();
            behind.backlog += head.changes.saturating_sub(sent.complete_upto());
            let lag = u64::try_from(sent.lag(head.changes).as_millis()).unwrap_or(u64::MAX);
            behind.lag_millis = behind.lag_millis.max(lag);
        }
        Ok(all)
    }

    fn update_lag_metrics(&self) {
        let (Ok(following), Ok(links)) = (self.replication_lag(), self.node.links()) else {
            return;
        };
        let others = links.directory.regions().into_iter();
        // Also for regions to which this node has stopped sending, so that their metrics return to 0.
        for (region, _) in others.filter(|(region, _)| *region != self.node.region) {
            let behind = following.get(&region).copied().unwrap_or_default();
            let to = region.get().to_string();
            let number = |it: u64| f64::from(u32::try_from(it).unwrap_or(u32::MAX));
            gauge!("psp_copies_backlog", "to" => to.clone()).set(number(behind.backlog));
            let seconds = number(behind.lag_millis) / 1000.0;
            gauge!("psp_copies_lag_seconds", "to" => to).set(seconds);
        }
    }

    /// Records in the shards' logs which tenants had writes acknowledged without their successor since the last time.
    async fn record_degraded(&self) {
        let noted = self.replication.take_degraded();
        let mut groups: BTreeMap<GroupId, Vec<TenantId>> = BTreeMap::new();
        for (group, tenant) in noted {
            groups.entry(group).or_default().push(tenant);
        }
        for group in self.node.led_shards().unwrap_or_default() {
            if let Some(tenants) = groups.remove(&group.id())
                && let Err(error) = self
                    .proposer
                    .propose_replication_step(&group, ReplicationStep::Degraded(tenants))
                    .await
            {
                tracing::info!(%error, "cannot record that writes were acknowledged without a successor");
            }
        }
    }
}

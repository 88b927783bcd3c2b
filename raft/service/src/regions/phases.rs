//! Takes regions through the phases by which they join and leave (`model::meta::RegionPhase`). The leader of the first
//! record group of all regions does so. A new leader checks everything again.

use model::time::UnixMillis;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use futures::future::try_join_all;
use model::id::{GroupId, RegionId, SessionId, SessionKey, TenantId};
use model::meta::records::OF_ALL_REGIONS;
use model::meta::{
    LOSS_TIMEOUT, MetaCommand, MetaOutcome, MetaState, PhaseCommand, RegionPhase, RegionRecord,
    tenants,
};
use model::placement::{ShardTable, directory_group};
use model::shard::records::{RecordStep, followed_api_keys};
use model::shard::{self, Command, SessionEvent, ShardHead};
use model::state::{Key, StateError, StateRead};
use tokio::time::{Instant, sleep};

use super::backfill::LacksCopiesQuery;
use super::leftovers::Leftovers;
use super::replication::queries::FeedProgressQuery;
use super::residency::ResidencyChanged;
use super::successors::Successors;
use crate::core_parts::Core;
use crate::error::TryError;
use crate::node::background::Job;
use crate::node::local_node::LocalNode;
use crate::routing::deadline::{deadline_in, time_left};
use crate::routing::proposer::Proposer;
use crate::routing::router::Router;
use crate::routing::router::query::{GroupQuery, Queried};
use crate::routing::shards::Shard;
use crate::tenancy::key_follower::FollowedKeysQuery;

/// Timeout for one query.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);
/// A region has caught up if it gets within this time what another one has now.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// A change of copies that is not confirmed after this time is logged.
const CONFIRMATION_WARNING: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Completes the phases of regions.
pub(crate) struct Phases {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    proposer: Arc<Proposer>,
    successors: Arc<Successors>,
    leftovers: Leftovers,
}

/// The table of a region, also of one that is being founded.
fn table_of(map: &MetaState, region: RegionId) -> Option<ShardTable> {
    map.regions.get(&region).map(RegionRecord::table)
}

fn shards_of(map: &MetaState, region: RegionId) -> impl Iterator<Item = Shard> + use<> {
    let shards = table_of(map, region).map(|table| Shard::all(&table, region));
    shards.unwrap_or_default().into_iter()
}

/// Whether a shard is being split. A lost region may never end its split, and its shards are not asked.
fn is_splitting(map: &MetaState) -> bool {
    let mut regions = map.regions.iter();
    regions.any(|(region, record)| record.splits.under_way.is_some() && !map.is_lost(*region))
}

fn living_regions(map: &MetaState) -> Vec<RegionId> {
    let mut regions = map.successor_regions();
    regions.retain(|region| !map.is_lost(*region));
    regions
}

impl Phases {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            node: Arc::clone(&core.node),
            router: Arc::clone(&core.router),
            proposer: Arc::clone(&core.proposer),
            successors: Arc::clone(&core.successors),
            leftovers: Leftovers::new(core),
        }
    }

    /// Runs until the service is closed.
    pub(crate) async fn complete_phases(&self) {
        let mut rounds = Job::CompletePhases.rounds(&self.node);
        let (mut last_change, mut since, mut reported) = (None, Instant::now(), BTreeMap::new());
        let (mut unconfirmed, mut warned) = (None, None);
        while rounds.next().await {
            let Ok(map) = self.node.read_meta(MetaState::load) else {
                continue;
            };
            if last_change.replace(map.records.regions_changed) != last_change {
                since = Instant::now();
            }
            if self
                .node
                .led_record_groups()
                .unwrap_or_default()
                .iter()
                .all(|group| group.id() != OF_ALL_REGIONS)
            {
                continue;
            }
            for (&region, record) in &map.regions {
                let Some(phase) = map.phase(region) else {
                    continue;
                };
                // By then, a node that still waits for the old successor alone has lost its lease.
                if matches!(phase, RegionPhase::Syncing | RegionPhase::Leaving)
                    && since.elapsed() < LOSS_TIMEOUT
                {
                    continue;
                }
                let why = self
                    .complete(&map, region, phase)
                    .await
                    .unwrap_or(Some("a region does not answer, or lacks copies"));
                if reported.insert(region, why) != Some(why)
                    && let Some(why) = why
                {
                    tracing::info!(
                        region = record.name,
                        ?phase,
                        why,
                        "a region waits in its phase"
                    );
                }
            }
            // After a lease's time, each node that serves knows a change. Later changes do not delay its confirmation.
            unconfirmed.take_if(|(changed, _)| {
                map.records.copies_confirmed >= Some(*changed)
                    || changed.0 == 0 && map.records.copies_changed.0 > 0
            });
            let (changed, seen) =
                *unconfirmed.get_or_insert_with(|| (map.records.copies_changed, Instant::now()));
            if (changed.0 == 0 || seen.elapsed() >= LOSS_TIMEOUT)
                && let Err(error) = self.confirm_copies(&map, changed).await
                && seen.elapsed() >= CONFIRMATION_WARNING
                && warned.replace(changed) != Some(changed)
            {
                tracing::warn!(%error, "a region lacks copies, so tenants keep theirs in the regions that they have left");
            }
        }
    }

    /// Notes when the sessions from before a change of copies have theirs. A session that no other region knows was then never
    /// acknowledged, and a tenant's new regions may take over.
    async fn confirm_copies(&self, map: &MetaState, changed: UnixMillis) -> Result<(), TryError> {
        if !map.uses_leases && changed.0 == 0
            || map.records.copies_confirmed >= Some(changed)
            || !map.has_all_regions()
        {
            return Ok(());
        }
        let founded = map
            .regions
            .iter()
            .filter(|(region, _)| !map.is_founding(**region));
        let shards = founded.flat_map(|(region, _)| shards_of(map, *region));
        let lacking = try_join_all(shards.map(|shard| {
            self.router
                .query(shard, LacksCopiesQuery(changed), deadline_in(STEP_TIMEOUT))
        }))
        .await?;
        if lacking.contains(&true) {
            // A leader may have missed the change.
            self.router.notify_all(&*self.node, &ResidencyChanged).await;
            return Err(TryError::Busy);
        }
        self.until_caught_up(map).await?;
        let commands = self
            .node
            .scan_meta(move |view| tenants::confirmations(view, changed));
        for command in commands.await? {
            if self.node.meta()?.change(command).await? != MetaOutcome::Done {
                return Err(TryError::Busy);
            }
        }
        Ok(())
    }

    /// Ends a phase, or returns what it waits for.
    async fn complete(
        &self,
        map: &MetaState,
        region: RegionId,
        phase: RegionPhase,
    ) -> Result<Option<&'static str>, TryError> {
        let why = match phase {
            _ if is_splitting(map) => Some("a shard is being split"),
            RegionPhase::Founding(_) if !map.replicas.contains_key(&directory_group(region)) => {
                Some("too few nodes have joined it")
            }
            RegionPhase::Founding(_) => self.progress_of_all(map, region).await.map(|_| None)?,
            RegionPhase::Copying | RegionPhase::Syncing => {
                let groups = map.groups_of_all_regions();
                let last =
                    try_join_all(groups.iter().map(|group| self.progress((*group).into()))).await?;
                self.until_caught_up(map).await?;
                if phase == RegionPhase::Copying {
                    for other in living_regions(map) {
                        self.spread_erasures(map, other).await?;
                    }
                }
                let directory = directory_group(region);
                let followed = if groups.len() > 1 {
                    self.router
                        .query(directory, FollowedKeysQuery, deadline_in(STEP_TIMEOUT))
                        .await?
                } else {
                    [(
                        OF_ALL_REGIONS,
                        self.progress(directory.into()).await?.followed,
                    )]
                    .into()
                };
                groups
                    .iter()
                    .zip(last)
                    .any(|(group, last)| followed.get(group).copied().unwrap_or(0) < last.changes)
                    .then_some("it lacks API keys")
            }
            RegionPhase::Leaving | RegionPhase::Removed => self.empty(map, region).await?,
        };
        if why.is_none() {
            let complete = PhaseCommand::Complete {
                region,
                phase,
                losses: map.losses,
                is_lost: map.is_lost(region),
            };
            self.node
                .meta()?
                .change(MetaCommand::Phase(complete))
                .await?;
        }
        Ok(why)
    }

    /// Returns what a leaving region still has that others need.
    async fn empty(
        &self,
        map: &MetaState,
        region: RegionId,
    ) -> Result<Option<&'static str>, TryError> {
        let own = map.clone();
        let keeps = self
            .node
            .scan_meta(move |view| own.keeps_region(view, region));
        if let Some(why) = keeps.await? {
            return Ok(Some(why));
        }
        let state = map.region_state(region);
        if let Some(lost) = &state.lost {
            if !lost.is_given_up.0 {
                return Ok(Some("it is lost: bring it back, or remove it with --force"));
            }
            if map.regions.keys().any(|other| {
                *other != region && map.is_lost(*other) && !lost.lost_before.contains(other)
            }) {
                return Ok(Some(
                    "a region that may have to take over is lost: bring it back, or repeat the removal with --force",
                ));
            }
            let shards = living_regions(map)
                .into_iter()
                .flat_map(|other| shards_of(map, other));
            try_join_all(shards.map(|shard| {
                self.successors
                    .last_change_after_takeover(shard, region, state.losses)
            }))
            .await?;
            for other in living_regions(map) {
                try_join_all(
                    shards_of(map, other)
                        .map(|shard| self.leftovers.adopt_copies(shard, region, &state)),
                )
                .await?;
            }
            // The lost region may have had the only copy of a write.
            self.until_caught_up(map).await?;
        } else {
            // Requests for a sealed shard wait until the region is gone, so the slow checks come first.
            for seals in [false, true] {
                let shards = shards_of(map, region).filter(|_| seals);
                try_join_all(shards.map(|shard| {
                    self.proposer.propose_accepted(
                        shard.group,
                        Command::Records(Box::new(RecordStep::Seal)),
                        deadline_in(STEP_TIMEOUT),
                    )
                }))
                .await?;
                if self
                    .progress_of_all(map, region)
                    .await?
                    .iter()
                    .any(|shard| !shard.is_empty)
                {
                    return Ok(Some(
                        "it still has sessions, or their usage, events or conflicts",
                    ));
                }
                if !seals {
                    self.spread_erasures(map, region).await?;
                }
                self.until_caught_up(map).await?;
            }
        }
        Ok(None)
    }

    async fn spread_erasures(&self, map: &MetaState, region: RegionId) -> Result<(), TryError> {
        try_join_all(shards_of(map, region).map(|shard| self.leftovers.spread_erasures(shard)))
            .await
            .map(drop)
    }

    async fn progress(&self, shard: Shard) -> Result<Progress, TryError> {
        self.router
            .query(shard, ProgressQuery, deadline_in(STEP_TIMEOUT))
            .await
    }

    async fn progress_of_all(
        &self,
        map: &MetaState,
        region: RegionId,
    ) -> Result<Vec<Progress>, TryError> {
        try_join_all(
            shards_of(map, region)
                .chain([directory_group(region).into()])
                .map(|shard| self.progress(shard)),
        )
        .await
    }

    /// Waits until each region has the changes that each other one has now.
    async fn until_caught_up(&self, map: &MetaState) -> Result<(), TryError> {
        let regions = || {
            map.regions
                .keys()
                .copied()
                .filter(|region| !map.is_lost(*region) && !map.is_founding(*region))
        };
        let deadline = deadline_in(CATCH_UP_TIMEOUT);
        let senders = regions().flat_map(|region| shards_of(map, region));
        try_join_all(senders.map(|sender| async move {
            let (GroupId::Shard(region, shard), Some(table)) = (
                sender.group,
                sender.region().and_then(|region| table_of(map, region)),
            ) else {
                return Ok(());
            };
            let (last, slots) = (self.progress(sender).await?.changes, table.slots(shard));
            let others = regions().filter(|to| *to != region);
            let receivers =
                others.filter_map(|to| Some(Shard::overlapping(&table_of(map, to)?, to, slots)));
            try_join_all(receivers.collect::<Vec<_>>().concat().into_iter().map(
                |receiver| async move {
                    while self
                        .router
                        .query(receiver, FeedProgressQuery { region, shard }, deadline)
                        .await?
                        .received_upto
                        < last
                    {
                        sleep(POLL_INTERVAL.min(time_left(deadline)?)).await;
                    }
                    Ok::<_, TryError>(())
                },
            ))
            .await?;
            // After a split, the feed has passed that number without the child's sessions.
            self.progress(sender).await.map(drop)
        }))
        .await
        .map(drop)
    }
}

/// What the phases need to know of a group. Since format 15.
#[derive(Encode, Decode)]
pub(crate) struct ProgressQuery;

/// The answer to a [`ProgressQuery`].
#[derive(Encode, Decode)]
pub(crate) struct Progress {
    /// The last change of a shard's feed, or of a record group's API keys.
    changes: u64,
    /// The last change that a directory has of the first record group.
    followed: u64,
    is_empty: bool,
}

fn is_empty(view: &impl StateRead) -> Result<bool, StateError> {
    let mut next = Some(0);
    while let Some(from) = next.take() {
        for (key, _) in view.scan(&Key::TenantCounters(TenantId(from)), 256)? {
            let Key::TenantCounters(tenant) = key else {
                break;
            };
            if shard::live_sessions(view, tenant)? > 0 {
                return Ok(false);
            }
            next = tenant.0.checked_add(1);
        }
    }
    Ok(
        shard::staged_sessions(view, SessionKey::FIRST, 1)?.is_empty()
            && shard::pending_redirects(view, SessionKey::FIRST, 1)?.is_empty()
            && shard::pending_handovers(view, SessionKey::FIRST, 1)?.is_empty()
            && shard::unbooked_activations(view, None, None, 1)?.is_empty()
            && SessionEvent::next_tenant(view, TenantId(0))?.is_none()
            && view
                .scan(
                    &Key::Conflict(TenantId(0), SessionId::FIRST, model::id::Version::ZERO),
                    1,
                )?
                .is_empty(),
    )
}

impl GroupQuery for ProgressQuery {
    const NUMBER: u8 = 80;
    const SPANS_SLOTS: bool = true;
    type Answer = Progress;
    type Part = LocalNode;

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Progress, TryError> {
        Ok(Progress {
            changes: ShardHead::load(&at.view)?.changes,
            followed: followed_api_keys(&at.view)?
                .get(&OF_ALL_REGIONS)
                .copied()
                .unwrap_or(0),
            is_empty: at.view.long_read(is_empty).await?,
        })
    }
}

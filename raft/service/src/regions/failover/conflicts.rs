//! Conflicts: versions of sessions on a branch of history that was lost with a region.
//!
//! A conflict is delivered to the region in which its session lives. It is listed there until a client or an operator
//! chooses which version to keep.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use futures::future::join_all;
use futures::stream::{self, StreamExt as _};
use interface::{ConflictChoice, ConflictSummary, Refused};
use metrics::gauge;
use model::codec::Blob;
use model::id::{GroupId, RegionId, SessionId, SessionKey, Slot, TenantId, Version};
use model::limits::MAX_LIST;
use model::shard::{
    self, Body, Command, Conflict, FailoverStep, Location, Outcome, Record, Rejection,
    ReplicationStep, TenantKeys,
};
use model::state::{Key, StateRead as _};
use model::tenant::Policy;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::core_parts::Core;
use crate::encryption::content::ContentError;
use crate::error::{NotReadyReason, TryError};
use crate::node::background::Job;
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::regions::homes::{Homes, LookupState};
use crate::regions::location_query::LocationQuery;
use crate::regions::replication::Replication;
use crate::regions::states::Regions;
use crate::regions::successors::Successors;
use crate::routing::links::group_in_region;
use crate::routing::proposer::Proposer;
use crate::routing::router::Router;
use crate::routing::router::query::{GroupQuery, Queried};
use raft_api::shard::ShardGroup;

/// How long a group has to say where a session lives, or which conflicts it has.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// Between two warnings about conflicts that cannot be delivered.
const WARN_INTERVAL: Duration = Duration::from_mins(1);
/// How long one delivery is tried.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// Conflicts that are read at a time.
const PAGE_CONFLICTS: usize = 64;
/// Conflicts without chunks that are delivered at a time. Others are delivered one by one, because a shard limits the
/// number of a tenant's chunks to which nothing refers yet.
const CONCURRENT_DELIVERIES: usize = 16;
/// How many regions are asked for a session, one after another.
const MAX_HOPS: usize = 4;

/// The region in which a session lives, or has ended, if that is another one.
fn remote_home(record: Option<&Record>) -> Option<RegionId> {
    match record? {
        Record::Moved(away) => Some(away.home),
        Record::Replica(copied) => Some(copied.pointer.home),
        Record::Tombstone(ended) => ended.deleted_in,
        Record::Live(_) | Record::Erased(_) => None,
    }
}

/// Delivers and resolves the versions that were lost with a region.
pub(crate) struct Conflicts {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    regions: Arc<Regions>,
    homes: Arc<Homes>,
    replication: Arc<Replication>,
    successors: Arc<Successors>,
    proposer: Arc<Proposer>,
    /// For each tenant, the number of conflicts that wait for a choice in the shards that this node leads.
    pub(crate) waiting: Mutex<BTreeMap<TenantId, u64>>,
}

impl Conflicts {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            node: Arc::clone(&core.node),
            router: Arc::clone(&core.router),
            regions: Arc::clone(&core.regions),
            homes: Arc::clone(&core.homes),
            replication: Arc::clone(&core.replication),
            successors: Arc::clone(&core.successors),
            proposer: Arc::clone(&core.proposer),
            waiting: Mutex::default(),
        }
    }

    /// Delivers conflicts to the regions in which their sessions live, until the service is closed.
    pub(crate) async fn deliver_conflicts(&self) {
        // When a conflict that cannot be delivered was last logged.
        let mut named: Option<Instant> = None;
        let mut rounds = Job::DeliverConflicts.rounds(&self.node);
        while rounds.next().await {
            match self.deliver_conflicts_once().await {
                Ok((waiting, stuck)) => {
                    if let Some((SessionKey { tenant, session }, error)) = stuck
                        && named.is_none_or(|at| at.elapsed() >= WARN_INTERVAL)
                    {
                        named = Some(Instant::now());
                        tracing::warn!(tenant = tenant.0, %session, %error, "a conflict does not reach the region in which its session lives: it is tried again");
                    }
                    let all = waiting.values().sum::<u64>();
                    gauge!("psp_conflicts_waiting")
                        .set(f64::from(u32::try_from(all).unwrap_or(u32::MAX)));
                    *self.waiting.lock() = waiting;
                }
                Err(error) => {
                    tracing::debug!(%error, "some conflicts are not delivered yet: they are tried again");
                }
            }
        }
    }

    /// Delivers conflicts once. Returns how many wait here, by tenant, and one that could not be delivered, with the
    /// error.
    async fn deliver_conflicts_once(
        &self,
    ) -> Result<(BTreeMap<TenantId, u64>, Option<(SessionKey, TryError)>), TryError> {
        let (mut waiting, mut stuck) = (BTreeMap::new(), None);
        for group in self.node.led_shards()? {
            let mut next = Some((TenantId(0), SessionId::FIRST, Version::ZERO));
            while let Some(from) = next {
                let view = View::of(&group)?;
                let found = shard::conflicts(&view, from.0, from.1, from.2, PAGE_CONFLICTS)?;
                let last = found.last().filter(|_| found.len() == PAGE_CONFLICTS);
                next = last.map(|(key, version, _)| (key.tenant, key.session, version.next()));
                let mut undelivered = Vec::new();
                for what in found {
                    let record = Record::load(&view, what.0.tenant, what.0.session)?;
                    match remote_home(record.as_ref()) {
                        None => *waiting.entry(what.0.tenant).or_default() += 1,
                        Some(home) => undelivered.push((home, what)),
                    }
                }
                let chunks =
                    |it: &Conflict| it.content.as_ref().map_or(0, |it| it.1.chunks().len());
                let of = undelivered
                    .into_iter()
                    .partition(|(_, what)| chunks(&what.2) == 0);
                let (small, large): (Vec<_>, Vec<_>) = of;
                for (some, at_a_time) in [(small, CONCURRENT_DELIVERIES), (large, 1)] {
                    let delivered = stream::iter(some)
                        .map(async |(home, what)| {
                            let key = what.0;
                            let delivered = self
                                .deliver_conflict(&group, &view, home, what.0, what.1, what.2)
                                .await;
                            // After a split, the child delivers it.
                            let failed = delivered
                                .err()
                                .filter(|error| *error != TryError::OTHER_SHARD);
                            failed.map(|error| (key, error))
                        })
                        .buffer_unordered(at_a_time)
                        .filter_map(std::future::ready);
                    for (key, error) in delivered.collect::<Vec<_>>().await {
                        *waiting.entry(key.tenant).or_default() += 1;
                        stuck.get_or_insert((key, error));
                    }
                }
            }
        }
        Ok((waiting, stuck))
    }

    /// Sends a conflict to the region in which its session lives, and then removes it here.
    async fn deliver_conflict(
        &self,
        group: &Arc<dyn ShardGroup>,
        view: &View,
        home: RegionId,
        session_key: SessionKey,
        version: Version,
        conflict: Conflict,
    ) -> Result<(), TryError> {
        let key = match view.get(&Key::WrappedKey(session_key.tenant, session_key.session))? {
            Some(form) => {
                let keys = TenantKeys::load(view, session_key.tenant)?;
                let key = self.node.keys.wrap_for_transport(&keys, session_key, &form);
                key.map_err(ContentError::from)?
            }
            None => Blob::default(),
        };
        let body = conflict.content.as_ref().map(|(_, body)| body.clone());
        let step = FailoverStep::AddConflict {
            session_key,
            version,
            conflict: Box::new(conflict),
            key,
        };
        let command = Command::Replicate(ReplicationStep::Failover(Box::new(step)));
        let deadline = Instant::now() + DELIVERY_TIMEOUT;
        loop {
            // After a split, the missing chunks must go to the child.
            let there = group_in_region(&self.node.links()?, session_key.session, home)?;
            match self
                .proposer
                .propose_to_group(there, &command, deadline)
                .await?
            {
                Outcome::Done { .. } => break,
                Outcome::Rejected(Rejection::ChunksMissing(_)) => {
                    let chunks = body.as_ref().map_or(&[][..], Body::chunks);
                    self.proposer
                        .send_missing_chunks(view, there, session_key.tenant, chunks, deadline)
                        .await?;
                }
                Outcome::Rejected(Rejection::Invalid(why)) => {
                    return Err(Refused::Invalid(why).into());
                }
                _ => return Err(TryError::NotReady(NotReadyReason::Moving)),
            }
        }
        let delivered = FailoverStep::ConflictSent(session_key, version);
        self.proposer
            .propose_replication_step(group, ReplicationStep::Failover(Box::new(delivered)))
            .await
    }

    /// The group in the region in which a session lives, or has ended.
    async fn home_group(&self, key: SessionKey, deadline: Instant) -> Result<GroupId, TryError> {
        let mut lookup = LookupState::default();
        for _ in 0..MAX_HOPS {
            let group = self.homes.find_group(&self.node.links()?, key).await?;
            let query = LocationQuery(key);
            let until = deadline.min(Instant::now() + QUERY_TIMEOUT);
            match self.router.query(group, query, until).await {
                Ok(Location::Moved(away)) => {
                    if !self
                        .homes
                        .home_cache
                        .learn(key.session, away.home, away.epoch)
                    {
                        return group_in_region(&self.node.links()?, key.session, away.home);
                    }
                }
                Ok(Location::Deleted(_) | Location::Unknown) => {
                    return self.group_with_conflicts(key, group, deadline).await;
                }
                Ok(_) => return Ok(group),
                Err(error) => {
                    let GroupId::Shard(silent, _) = group else {
                        return Err(error);
                    };
                    if !self.homes.search(key, silent, &mut lookup).await {
                        return Err(error);
                    }
                }
            }
        }
        Err(TryError::NotReady(NotReadyReason::Moving))
    }

    /// The group that has the conflicts of a session that has ended, or `asked` if there are none. All regions are
    /// asked, because the birth region may not know where the session ended. A lost region delivers its conflicts when
    /// it returns.
    async fn group_with_conflicts(
        &self,
        key: SessionKey,
        asked: GroupId,
        deadline: Instant,
    ) -> Result<GroupId, TryError> {
        let map = self.regions.meta_state();
        let serves = |it: &GroupId| match it {
            GroupId::Shard(region, _) => map.region_state(*region).lost.is_none(),
            GroupId::Meta | GroupId::Records(_) => true,
        };
        let groups = self
            .regions
            .groups_for_session(&self.node.links()?, key)?
            .into_iter();
        let until = deadline.min(Instant::now() + QUERY_TIMEOUT);
        let queries = groups.filter(serves).map(async |group| {
            let found = self.router.query(group, ConflictsQuery(key), until).await?;
            Ok::<_, TryError>((!found.is_empty()).then_some(group))
        });
        let (mut found, mut end) = (None, Ok(asked));
        for queried in join_all(queries).await {
            match queried {
                Ok(group) => found = found.or(group),
                Err(error) => end = Err(error),
            }
        }
        found.map_or(end, Ok)
    }

    /// See [`interface::Sessions::conflicts`].
    pub(crate) async fn conflicts(
        &self,
        key: SessionKey,
        deadline: Instant,
    ) -> Result<Vec<ConflictSummary>, TryError> {
        let group = self.home_group(key, deadline).await?;
        self.router
            .query(group, ConflictsQuery(key), deadline)
            .await
    }

    /// See [`interface::Sessions::sessions_with_conflicts`].
    pub(crate) async fn conflicting(
        &self,
        tenant: TenantId,
        deadline: Instant,
    ) -> Result<Vec<(SessionId, u32)>, TryError> {
        let shards = || self.successors.serving_shards(&self.node.links()?, tenant);
        let answers = self
            .router
            .query_all(&shards, &ConflictingQuery(tenant), deadline)
            .await?;
        // A conflict that is not delivered yet may be in two regions.
        let mut all = BTreeMap::new();
        for (_, found) in answers {
            for (session, count) in found {
                let most = all.entry(session).or_insert(count);
                *most = count.max(*most);
            }
        }
        Ok(all.into_iter().take(MAX_LIST).collect())
    }

    /// See [`interface::Sessions::resolve_conflict`].
    pub(crate) async fn choose(
        &self,
        key: SessionKey,
        choice: ConflictChoice,
        mut policy: Policy,
        deadline: Instant,
    ) -> Result<(), TryError> {
        let group = self.home_group(key, deadline).await?;
        let GroupId::Shard(home, _) = group else {
            return Err(TryError::NotReady(NotReadyReason::Stale));
        };
        policy.replication_kind = self.replication.replication_kind(key.tenant)?;
        let choose = FailoverStep::ResolveConflict {
            session_key: key,
            version: choice.version,
            take_lost: choice.take_lost,
            if_match: choice.if_match,
            home,
            policy,
        };
        let command = Command::Replicate(ReplicationStep::Failover(Box::new(choose)));
        match self
            .proposer
            .propose_to_group(group, &command, deadline)
            .await?
        {
            Outcome::Done { .. } => Ok(()),
            Outcome::Rejected(Rejection::NotFound) => Err(Refused::NoRevision.into()),
            Outcome::Rejected(Rejection::VersionMismatch { current }) => {
                Err(Refused::VersionMismatch { current }.into())
            }
            _ => Err(TryError::NotReady(NotReadyReason::Moving)),
        }
    }
}

/// A session's conflicts in a shard, for a list.
pub(crate) fn conflict_summaries(
    view: &View,
    key: SessionKey,
) -> Result<Vec<ConflictSummary>, TryError> {
    let found = shard::conflicts_of(view, key)?.into_iter();
    let rows = found.map(|(version, conflict)| {
        let content = conflict.content.as_ref();
        ConflictSummary {
            version,
            found: conflict.found,
            written: content.map(|(live, _)| live.updated),
            bytes: content.map_or(0, |(live, _)| live.plain_bytes),
        }
    });
    Ok(rows.collect())
}

/// A session's conflicts.
#[derive(Encode, Decode)]
pub(crate) struct ConflictsQuery(pub(crate) SessionKey);

impl GroupQuery for ConflictsQuery {
    const NUMBER: u8 = 18;
    const ANSWER_NUMBER: u8 = 16;
    type Answer = Vec<ConflictSummary>;
    type Part = LocalNode;

    fn slot(&self) -> Option<Slot> {
        Some(self.0.session.slot())
    }

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        conflict_summaries(&at.view, self.0)
    }
}

/// A tenant's sessions that have conflicts, each with their number.
#[derive(Encode, Decode)]
pub(crate) struct ConflictingQuery(pub(crate) TenantId);

impl GroupQuery for ConflictingQuery {
    const NUMBER: u8 = 20;
    const ANSWER_NUMBER: u8 = 17;
    const SPANS_SLOTS: bool = true;
    type Answer = Vec<(SessionId, u32)>;
    type Part = LocalNode;

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        Ok(shard::sessions_with_conflicts(&at.view, self.0, MAX_LIST)?)
    }
}

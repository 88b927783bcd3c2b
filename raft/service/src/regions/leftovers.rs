//! What neither moves nor takeovers carry when regions come and go: old erasures, and copies that the successor of a
//! lost region never got.

use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use futures::future::try_join_all;
use model::id::{GroupId, RegionId, SessionKey};
use model::meta::RegionState;
use model::shard::{Command, Erase, FailoverStep, Location, Record, ReplicationStep};
use model::state::StateError;
use model::tagged::Added;
use model::tenant::replication::ReplicationMode;

use super::backfill::read_page;
use super::location_query::LocationQuery;
use super::states::Regions;
use crate::core_parts::Core;
use crate::error::TryError;
use crate::node::local_node::LocalNode;
use crate::routing::deadline::deadline_in;
use crate::routing::proposer::Proposer;
use crate::routing::router::Router;
use crate::routing::router::query::{GroupQuery, LARGE_QUERY, Queried};
use crate::routing::shards::Shard;

/// Timeout for one query or command.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// A query ends after so many pages of records, or with the page on which it has found so many sessions.
const QUERY_LIMIT: usize = 64;

/// See the module.
pub(crate) struct Leftovers {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    regions: Arc<Regions>,
    proposer: Arc<Proposer>,
}

impl Leftovers {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            node: Arc::clone(&core.node),
            router: Arc::clone(&core.router),
            regions: Arc::clone(&core.regions),
            proposer: Arc::clone(&core.proposer),
        }
    }

    /// The session's groups in the regions that are not lost.
    fn living_groups(&self, key: SessionKey) -> Result<Vec<GroupId>, TryError> {
        let mut groups = self.regions.groups_for_session(&self.node.links()?, key)?;
        groups.retain(|group| {
            group
                .region()
                .is_some_and(|region| !self.regions.is_lost(region))
        });
        Ok(groups)
    }

    /// Sends a shard's erasures to the other regions of their tenants. Without them, a restore would bring the sessions back.
    pub(crate) async fn spread_erasures(&self, shard: Shard) -> Result<(), TryError> {
        let mut next = Some(SessionKey::FIRST);
        while let Some(from) = next {
            let erased;
            (erased, next) = self
                .router
                .query(
                    shard,
                    LeftoversQuery(Wanted::Erasures, from),
                    deadline_in(STEP_TIMEOUT),
                )
                .await?;
            try_join_all(erased.into_iter().map(|key| async move {
                let erase = Erase::Session {
                    session: key.session,
                    notify_regions: false,
                };
                let others = self
                    .living_groups(key)?
                    .into_iter()
                    .filter(|group| group.region() != shard.region());
                try_join_all(others.map(|group| {
                    self.proposer.propose_accepted(
                        group,
                        Command::Erase(key.tenant, erase),
                        deadline_in(STEP_TIMEOUT),
                    )
                }))
                .await
            }))
            .await?;
        }
        Ok(())
    }

    /// Makes a shard's copies from a region that is given up live, if no region has taken their sessions over. The caller
    /// does this for one region after another, once all takeovers are complete.
    pub(crate) async fn adopt_copies(
        &self,
        shard: Shard,
        from: RegionId,
        state: &RegionState,
    ) -> Result<(), TryError> {
        let (Some(home), Some(lost)) = (shard.region(), &state.lost) else {
            return Ok(());
        };
        let mut next = Some(SessionKey::FIRST);
        while let Some(first) = next {
            let copies;
            (copies, next) = self
                .router
                .query(
                    shard,
                    LeftoversQuery(Wanted::CopiesOf(from), first),
                    deadline_in(STEP_TIMEOUT),
                )
                .await?;
            let orphans = try_join_all(copies.into_iter().map(|key| self.if_orphan(key))).await?;
            let sessions: Vec<_> = orphans.into_iter().flatten().collect();
            if !sessions.is_empty() {
                // The shard takes nothing more over for the loss itself.
                let loss = state.losses.saturating_add(1);
                let promote = FailoverStep::Promote {
                    from,
                    loss,
                    home,
                    number: lost.number,
                    locks_since: Added(None),
                    all: true,
                    sessions,
                };
                let command = Command::Replicate(ReplicationStep::Failover(Box::new(promote)));
                self.proposer
                    .propose_accepted(shard.group, command, deadline_in(STEP_TIMEOUT))
                    .await?;
            }
        }
        Ok(())
    }

    /// The session, if its tenant still wants copies, and it neither lives nor has ended in a living region.
    async fn if_orphan(&self, key: SessionKey) -> Result<Option<SessionKey>, TryError> {
        let has_copies = self.node.tenant(key.tenant)?.is_some_and(|tenant| {
            tenant.erased.is_none() && tenant.replication.mode != ReplicationMode::None
        });
        let groups = self.living_groups(key)?.into_iter();
        let known = try_join_all(groups.map(|group| {
            self.router
                .query(group, LocationQuery(key), deadline_in(STEP_TIMEOUT))
        }))
        .await?;
        let is_nowhere = |location: &Location| match location {
            Location::Moved(away) => self.regions.is_lost(away.home),
            Location::Unknown => true,
            Location::Here(..) | Location::Deleted(_) => false,
        };
        Ok((has_copies && known.iter().all(is_nowhere)).then_some(key))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Encode, Decode)]
enum Wanted {
    Erasures,
    CopiesOf(RegionId),
}

/// Some wanted sessions of a shard from this one on, and where the next query begins. Since format 15.
#[derive(Clone, Copy, Encode, Decode)]
pub(crate) struct LeftoversQuery(Wanted, SessionKey);

impl GroupQuery for LeftoversQuery {
    const NUMBER: u8 = 82;
    const SPANS_SLOTS: bool = true;
    type Answer = (Vec<SessionKey>, Option<SessionKey>);
    type Part = LocalNode;

    async fn answer(&self, node: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let (Self(wanted, first), view) = (*self, at.view);
        let is_wanted = move |record: &Record| match record {
            Record::Erased(_) => wanted == Wanted::Erasures,
            Record::Replica(copy) => wanted == Wanted::CopiesOf(copy.pointer.home),
            _ => false,
        };
        let read = move || {
            let (mut found, mut next) = (Vec::new(), Some(first));
            for _ in 0..QUERY_LIMIT {
                let Some(from) = next.filter(|_| found.len() < QUERY_LIMIT) else {
                    break;
                };
                let records;
                (records, next) = read_page(&view, from, None)?;
                found.extend(
                    records
                        .iter()
                        .filter(|(_, record)| is_wanted(record))
                        .map(|(key, _)| *key),
                );
            }
            Ok::<_, StateError>((found, next))
        };
        Ok(node.worker_threads.run(LARGE_QUERY, read).await??)
    }
}

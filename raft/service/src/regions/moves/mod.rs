//! Moves a session to another region by the steps of [`model::shard::MoveStep`], and finishes moves whose driver has
//! stopped.
//!
//! The leader of the session's shard drives the move. It holds the session's write lock while the session is prepared,
//! so writes wait for about one and a half round trips. Reads continue. Large bodies of the current and the good
//! versions are sent ahead, while the session is still written. The driver may stop at any point. Before the decision,
//! the old home continues by itself. After it, the new home finds out, because it looks every half second
//! ([`Moves::finish_moves`]).

pub(crate) mod arrival;
mod follow_user;
mod redirects;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use arrival::LocationAfterMoveQuery;
use interface::{Failure, Refused};
use model::codec::Blob;
use model::id::{ChunkId, GroupId, NodeId, SessionKey, Version};
use model::limits::PREPARE_TIMEOUT;
use model::placement;
use model::shard::{
    self, Command, Live, MoveStep, Outcome, PendingMove, Record, Rejection, SessionTransfer,
    TenantKeys,
};
use model::state::{Key, StateError, StateRead as _};
use model::time::UnixMillis;
use tokio::time::Instant;

use crate::core_parts::Core;
use crate::encryption::content::ContentError;
use crate::error::{NotReadyReason, TryError};
use crate::node::background::Job;
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::regions::access_log::AccessLog;
use crate::regions::homes::{Homes, LookupState, find_live};
use crate::regions::leases::Leases;
use crate::regions::location_query::LocationQuery;
use crate::regions::replication::Replication;
use crate::regions::states::Regions;
use crate::routing::deadline::time_left;
use crate::routing::links::group_in_region;
use crate::routing::proposer::Proposer;
use crate::routing::retry::retry_after;
use crate::routing::router::{Router, Target};
use crate::routing::wire::payloads::MoveRequest;
use crate::routing::wire::{Reply, Request};
use crate::sessions::documents::Documents;
use crate::sessions::queue::SessionQueues;
use crate::sessions::shard_writer::{lock_error, too_many_requests};
use raft_api::shard::ShardGroup;

/// Timeout for one step of such a move.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(3);
/// How fast the new home must answer before a session is prepared for the move.
const REACHABILITY_TIMEOUT: Duration = Duration::from_secs(1);
/// Moves that are read from a shard at a time.
pub(crate) const PAGE_SIZE: usize = 64;

/// What a driver may have left to do.
#[derive(Clone, Copy)]
enum PendingMoveStep {
    /// Staged sessions that must be activated or discarded.
    Arrivals,
    /// Sessions that have moved here, and whose new home other regions must learn.
    Landed,
}

impl MoveRequest {
    const fn session_key(&self) -> SessionKey {
        SessionKey::new(self.tenant, self.session)
    }

    const fn command(&self, step: MoveStep) -> Command {
        Command::Move(self.tenant, self.session, step)
    }
}

/// Moves sessions between regions.
pub(crate) struct Moves {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    regions: Arc<Regions>,
    homes: Arc<Homes>,
    leases: Arc<Leases>,
    replication: Arc<Replication>,
    documents: Arc<Documents>,
    access_log: Arc<AccessLog>,
    proposer: Arc<Proposer>,
    queues: Arc<SessionQueues>,
    redirects: redirects::Redirects,
}

impl Moves {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            node: Arc::clone(&core.node),
            router: Arc::clone(&core.router),
            regions: Arc::clone(&core.regions),
            homes: Arc::clone(&core.homes),
            leases: Arc::clone(&core.leases),
            replication: Arc::clone(&core.replication),
            documents: Arc::clone(&core.documents),
            access_log: Arc::clone(&core.access_log),
            proposer: Arc::clone(&core.proposer),
            queues: Arc::clone(&core.queues),
            redirects: redirects::Redirects::default(),
        }
    }

    /// See [`interface::Sessions::relocate`].
    pub(crate) async fn relocate(
        &self,
        relocation: MoveRequest,
        deadline: Instant,
    ) -> Result<Version, Failure> {
        if self.regions.meta_state().phase(relocation.to).is_some() {
            return Err(Refused::Invalid(
                "the region is joining or leaving the cluster".to_owned(),
            )
            .into());
        }
        let (mut avoid, mut lookup) = (Vec::new(), LookupState::default());
        loop {
            self.homes.begin_try(relocation.session, &mut lookup);
            let error = match self.try_relocate(relocation, deadline, &mut avoid).await {
                Ok(version) => return Ok(version),
                Err(error) => error,
            };
            if self
                .homes
                .is_redirected(relocation.session, &error, &mut lookup)
            {
                continue;
            }
            let retried = retry_after(&self.node, error, deadline).await;
            retried.map_err(|error| error.into_failure(false))?;
        }
    }

    async fn try_relocate(
        &self,
        relocation: MoveRequest,
        deadline: Instant,
        avoid: &mut Vec<NodeId>,
    ) -> Result<Version, TryError> {
        let links = self.node.links()?;
        let group = self
            .homes
            .find_serving_group(
                &links,
                SessionKey::new(relocation.tenant, relocation.session),
            )
            .await?;
        let node = match self.router.leader(&links, group, avoid)? {
            Target::Local(local) => return self.relocate_here(&local, relocation, deadline).await,
            Target::Node(node) => node,
        };
        let request = Request::MoveSession(relocation, time_left(deadline)?);
        let asked = self
            .router
            .ask_leader(&links, node, group, request, deadline, avoid);
        match asked.await? {
            Reply::Relocated(version) => {
                self.homes
                    .home_cache
                    .learn(relocation.session, relocation.to, version.epoch);
                Ok(version)
            }
            _ => Err(TryError::NotReady(NotReadyReason::NotUnderstood)),
        }
    }

    /// Moves a session whose shard this node leads. Does nothing if the session is already there.
    pub(crate) async fn relocate_here(
        &self,
        group: &Arc<dyn ShardGroup>,
        relocation: MoveRequest,
        deadline: Instant,
    ) -> Result<Version, TryError> {
        group
            .barrier(time_left(deadline)?.min(self.node.config.barrier_timeout))
            .await?;
        let view = View::of(group)?;
        let record = Record::load(&view, relocation.tenant, relocation.session)?;
        let live = find_live(&view, relocation.session_key(), record)?.ok_or(Refused::NotFound)?;
        if live.home == relocation.to {
            return Ok(live.version);
        }
        self.leases.may_serve(group.id(), live.feed_position)?;
        self.replication.check_may_move(
            group,
            relocation.tenant,
            live.feed_position,
            relocation.to,
        )?;
        let there = group_in_region(&self.node.links()?, relocation.session, relocation.to)
            .map_err(|_unknown| Refused::Invalid("there is no such region".to_owned()))?;
        self.check_target(relocation)?;
        // A region that cannot be reached must not stop writes, so ask it before the session is prepared.
        let query = LocationQuery(relocation.session_key());
        let until = deadline.min(Instant::now() + REACHABILITY_TIMEOUT);
        self.router.query(there, query, until).await?;
        let mut sent = BTreeSet::new();
        let ahead = chunks_ahead(&view, relocation.session_key(), &live, group.log_time())?;
        self.send_chunks(&view, there, relocation, &ahead, &mut sent, deadline)
            .await?;
        let write_lock = self.queues.lock(relocation.session_key(), deadline).await;
        let write_lock = write_lock.map_err(lock_error)?;
        write_lock.until_idle(deadline).await.map_err(lock_error)?;
        let prepared = group.propose(
            relocation.command(MoveStep::Prepare(relocation.to)),
            deadline,
        );
        let moving = match prepared.await? {
            Outcome::Prepared(moving) => moving,
            outcome => return Err(step_error(&outcome)),
        };
        let committed = self
            .stage_and_commit(group, there, relocation, moving, &mut sent, deadline)
            .await;
        if committed == Err(TryError::OTHER_SHARD) {
            // The child has the prepared session, and would refuse its writes until the preparation is over.
            let abort = relocation.command(MoveStep::Abort(moving.epoch));
            drop(
                self.proposer
                    .propose_to_group(group.id(), &abort, deadline)
                    .await,
            );
        }
        let revision = committed?;
        drop(write_lock);
        self.documents.cache.remove(&relocation.session_key());
        self.homes
            .home_cache
            .learn(relocation.session, relocation.to, moving.epoch);
        if let Err(error) = self
            .activate_in_new_home(group, relocation, there, moving.epoch, deadline)
            .await
        {
            tracing::info!(%error, "a session has moved, and its new home will activate it a little later");
        }
        Ok(Version::new(moving.epoch, revision))
    }

    /// Stages a prepared session in its new home, and decides the move. Returns the session's revision.
    async fn stage_and_commit(
        &self,
        group: &Arc<dyn ShardGroup>,
        there: GroupId,
        relocation: MoveRequest,
        moving: PendingMove,
        sent: &mut BTreeSet<ChunkId>,
        deadline: Instant,
    ) -> Result<u64, TryError> {
        let arrival = shard::prepared_transfer(&View::of(group)?, relocation.session_key())?
            .filter(|it| it.moving == moving)
            .ok_or(TryError::NotReady(NotReadyReason::Moving))?;
        let revision = arrival.live.version.revision;
        let keys = TenantKeys::load(&View::of(group)?, relocation.tenant)?;
        let key =
            self.node
                .keys
                .wrap_for_transport(&keys, relocation.session_key(), &arrival.key.0);
        let arrival = SessionTransfer {
            key: key.map_err(ContentError::from)?,
            ..arrival
        };
        let until = deadline.min(Instant::now() + PREPARE_TIMEOUT);
        let staged = self.send(group, there, relocation, arrival, sent, until);
        if let Err(error) = staged.await {
            // The session would also continue by itself, a little later.
            let abort = relocation.command(MoveStep::Abort(moving.epoch));
            drop(group.propose(abort, Instant::now() + STEP_TIMEOUT).await);
            return Err(error);
        }
        let commit = relocation.command(MoveStep::Commit(moving.epoch));
        match group.propose(commit, deadline).await {
            Ok(Outcome::Done { .. }) => {}
            Ok(outcome) => return Err(step_error(&outcome)),
            Err(error) => return Err(error.into()),
        }
        Ok(revision)
    }

    /// Refuses a region that the tenant may not use, or that is lost. The successor of a lost region would not learn of
    /// the session.
    fn check_target(&self, relocation: MoveRequest) -> Result<(), TryError> {
        self.regions
            .check_residency(relocation.tenant, relocation.to)?;
        match self.regions.is_lost(relocation.to) {
            true => Err(TryError::NotReady(NotReadyReason::Unreachable)),
            false => Ok(()),
        }
    }

    /// Has the new home serve a session that has left this region. First, this region's successor must know that the
    /// session has left. Otherwise it would serve the session, too, if it took over.
    async fn activate_in_new_home(
        &self,
        group: &Arc<dyn ShardGroup>,
        relocation: MoveRequest,
        there: GroupId,
        epoch: u32,
        deadline: Instant,
    ) -> Result<(), TryError> {
        // This also checks that this region still has its lease. Without it, the successor may have decided otherwise.
        let key = relocation.session_key();
        match self
            .replication
            .until_move_known(group, key, deadline)
            .await
        {
            Err(TryError::OTHER_SHARD) => {
                let query = LocationAfterMoveQuery(key);
                self.router
                    .query_with(&*self.replication, group.id(), query, deadline)
                    .await?;
            }
            known => known?,
        }
        let activate = relocation.command(MoveStep::Activate(epoch));
        self.proposer
            .propose_accepted(there, activate, deadline)
            .await
    }

    /// Sends all of a prepared session to its new home.
    async fn send(
        &self,
        group: &Arc<dyn ShardGroup>,
        there: GroupId,
        relocation: MoveRequest,
        arrival: SessionTransfer,
        sent: &mut BTreeSet<ChunkId>,
        deadline: Instant,
    ) -> Result<(), TryError> {
        let view = View::of(group)?;
        let chunks = arrival.chunks();
        self.send_chunks(&view, there, relocation, &chunks, sent, deadline)
            .await?;
        let stage = relocation.command(MoveStep::Stage(Box::new(arrival)));
        match self
            .proposer
            .propose_to_group(there, &stage, deadline)
            .await?
        {
            Outcome::Done { .. } => Ok(()),
            outcome => Err(step_error(&outcome)),
        }
    }

    async fn send_chunks(
        &self,
        view: &View,
        there: GroupId,
        relocation: MoveRequest,
        chunks: &[ChunkId],
        sent: &mut BTreeSet<ChunkId>,
        deadline: Instant,
    ) -> Result<(), TryError> {
        for chunk in chunks {
            if !sent.insert(*chunk) {
                continue;
            }
            let data = view.get(&Key::Chunk(*chunk))?.ok_or(TryError::Damaged)?;
            let put = Command::PutChunk {
                tenant: relocation.tenant,
                chunk: *chunk,
                data: Blob(data),
            };
            match self
                .proposer
                .propose_to_group(there, &put, deadline)
                .await?
            {
                Outcome::Done { .. } => {}
                outcome => return Err(step_error(&outcome)),
            }
        }
        Ok(())
    }

    /// Finishes moves without a driver, and sends the homes of moved sessions to other regions, until the service is
    /// closed.
    pub(crate) async fn finish_moves(&self) {
        // Two loops: a staged session must not wait until all regions have the homes of other sessions.
        tokio::join!(
            self.finish_loop(PendingMoveStep::Arrivals),
            self.finish_loop(PendingMoveStep::Landed)
        );
    }

    async fn finish_loop(&self, what: PendingMoveStep) {
        let mut rounds = Job::FinishMoves.rounds(&self.node);
        while rounds.next().await {
            if let Err(error) = self.finish_round(what).await {
                tracing::debug!(%error, "some moves are not finished yet");
            }
        }
    }

    async fn finish_round(&self, what: PendingMoveStep) -> Result<(), TryError> {
        let links = self.node.links()?;
        let (region, shards) = links.directory.region();
        let mut end = Ok(());
        for group in placement::shard_groups(region, shards) {
            let local = links.directory.local_replica(group);
            if let Some(local) = local.filter(|local| local.is_leader()) {
                end = end.and(match what {
                    PendingMoveStep::Arrivals => self.finish_arrivals(&local).await,
                    PendingMoveStep::Landed => self.send_pending_redirects(&local).await,
                });
            }
        }
        end
    }

    /// Finishes the moves of staged sessions whose old home has decided by now.
    async fn finish_arrivals(&self, group: &Arc<dyn ShardGroup>) -> Result<(), TryError> {
        let (mut end, mut silent, mut next) = (Ok(()), BTreeSet::new(), Some(SessionKey::FIRST));
        while let Some(from) = next {
            let arrivals = shard::staged_sessions(&View::of(group)?, from, PAGE_SIZE)?;
            next = next_page(
                arrivals.last().map(|it| SessionKey::new(it.0, it.1)),
                arrivals.len(),
            );
            for (tenant, session, arrival) in arrivals {
                // A region that cannot be reached must not delay sessions from other regions.
                if arrival.moving.until > group.log_time()
                    || silent.contains(&arrival.from)
                    || self
                        .regions
                        .is_taken_over_from(arrival.from, arrival.live.feed_position)
                {
                    continue;
                }
                let settled =
                    self.finish_arrival(group.id(), SessionKey { tenant, session }, &arrival);
                if let Err(error) = settled.await {
                    silent.insert(arrival.from);
                    end = Err(error);
                }
            }
        }
        end
    }
}

/// Where the next page begins. `None` after a page that is not full.
pub(crate) fn next_page(last: Option<SessionKey>, count: usize) -> Option<SessionKey> {
    last.filter(|_| count == PAGE_SIZE)?.next()
}

/// The chunks of the current version and of the good ones.
fn chunks_ahead(
    view: &View,
    key: SessionKey,
    live: &Live,
    now: UnixMillis,
) -> Result<Vec<ChunkId>, StateError> {
    let mut chunks = Vec::new();
    for stored in shard::stored_versions(view, key, live, now)? {
        if stored.is_good || stored.replaced.is_none() {
            chunks.extend_from_slice(stored.body.load(view)?.chunks());
        }
    }
    Ok(chunks)
}

/// The error for a step that was not carried out.
fn step_error(outcome: &Outcome) -> TryError {
    match outcome {
        Outcome::Rejected(Rejection::NotFound) => Refused::NotFound.into(),
        Outcome::Rejected(Rejection::Moved(away)) => TryError::Moved(away.home, away.epoch),
        Outcome::Rejected(Rejection::TooManyUnreferencedChunks) => too_many_requests(),
        _ => TryError::NotReady(NotReadyReason::Moving),
    }
}

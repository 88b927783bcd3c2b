//! Moves a session to another region by the steps of [`model::shard::MoveStep`], and finishes moves whose driver has
//! stopped.
//!
//! The leader of the session's shard drives the move. It holds the session's write lock while the session is prepared,
//! so writes wait for about one and a half round trips. Reads continue. A large body is sent ahead, while the session
//! is still written. The driver may stop at any point. Before the decision, the old home continues by itself. After it,
//! the new home finds out, because it looks every half second ([`Inner::finish_moves`]).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use model::codec::Blob;
use model::id::{ChunkId, GroupId, NodeId, RegionId, SessionId, SessionKey, TenantId, Version};
use model::limits::PREPARE_TIMEOUT;
use model::placement;
use model::service::{Failure, Refused};
use model::shard::{
    self, Command, Location, MoveStep, Outcome, Record, Rejection, SessionTransfer, TenantKeys,
};
use model::state::{Key, StateRead as _};
use tokio::time::Instant;

use crate::Inner;
use crate::content::{ContentError, load_body};
use crate::error::{NotReadyReason, TryError};
use crate::home_cache::{LookupState, find_live};
use crate::leader::{lock_error, too_many_requests};
use crate::route::{Target, retry_pause};
use crate::view::View;
use crate::wire::{Query, QueryReply, Reply, Request};
use raft::shard::ShardGroup;

/// Time between two searches for moves without a driver.
const SWEEP_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for one step of such a move.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(3);
/// How fast the new home must answer before a session is prepared for the move.
const REACHABILITY_TIMEOUT: Duration = Duration::from_secs(1);
/// Moves that are read from a shard at a time.
pub(super) const PAGE_SIZE: usize = 64;

/// What a driver may have left to do.
#[derive(Clone, Copy)]
enum PendingMoveStep {
    /// Staged sessions that must be activated or discarded.
    Arrivals,
    /// Sessions that have moved here, and whose new home other regions must learn.
    Landed,
}

/// A session, and the region that it moves to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) struct MoveRequest {
    pub(super) tenant: TenantId,
    pub(super) session: SessionId,
    pub(super) to: RegionId,
}

impl MoveRequest {
    const fn session_key(&self) -> SessionKey {
        SessionKey::new(self.tenant, self.session)
    }

    const fn command(&self, step: MoveStep) -> Command {
        Command::Move(self.tenant, self.session, step)
    }
}

impl Inner {
    /// See [`model::service::Sessions::relocate`].
    pub(super) async fn relocate(
        &self,
        relocation: MoveRequest,
        deadline: Instant,
    ) -> Result<Version, Failure> {
        let (mut avoid, mut lookup) = (Vec::new(), LookupState::default());
        loop {
            let error = match self.try_relocate(relocation, deadline, &mut avoid).await {
                Ok(version) => return Ok(version),
                Err(error) => error,
            };
            if self.is_redirected(relocation.session, &error, &mut lookup) {
                continue;
            }
            let pause = retry_pause();
            let again = error.may_retry() && self.is_attached();
            if !again || Instant::now() + pause >= deadline {
                return Err(error.into_failure(false));
            }
            tokio::time::sleep(pause).await;
        }
    }

    async fn try_relocate(
        &self,
        relocation: MoveRequest,
        deadline: Instant,
        avoid: &mut Vec<NodeId>,
    ) -> Result<Version, TryError> {
        let links = self.links()?;
        let group = self.group_of(&links, relocation.session)?;
        let node = match self.leader(&links, group, avoid)? {
            Target::Local(local) => return self.relocate_here(&local, relocation, deadline).await,
            Target::Node(node) => node,
        };
        let request = Request::MoveSession(relocation, Self::time_left(deadline)?);
        let asked = self.ask_leader(&links, node, group, request, deadline, avoid);
        match asked.await? {
            Reply::Relocated(version) => {
                self.home_cache
                    .learn(relocation.session, relocation.to, version.epoch);
                Ok(version)
            }
            _ => Err(TryError::NotReady(NotReadyReason::NotUnderstood)),
        }
    }

    /// Moves a session whose shard this node leads. Does nothing if the session is already there.
    pub(super) async fn relocate_here(
        &self,
        group: &Arc<dyn ShardGroup>,
        relocation: MoveRequest,
        deadline: Instant,
    ) -> Result<Version, TryError> {
        group
            .barrier(Self::time_left(deadline)?.min(self.config.barrier_timeout))
            .await?;
        let view = View::of(group)?;
        let record = Record::load(&view, relocation.tenant, relocation.session)?;
        let live = find_live(&view, relocation.session_key(), record)?.ok_or(Refused::NotFound)?;
        if live.home == relocation.to {
            return Ok(live.version);
        }
        self.may_serve(group.id(), live.feed_position)?;
        self.check_may_move(group, relocation.tenant, live.feed_position, relocation.to)?;
        let there = Self::group_in_region(&self.links()?, relocation.session, relocation.to)
            .map_err(|_unknown| Refused::Invalid("there is no such region".to_owned()))?;
        self.check_target(relocation)?;
        // A region that cannot be reached must not stop writes, so ask it before the session is prepared.
        let query = Query::Location(relocation.tenant, relocation.session);
        let until = deadline.min(Instant::now() + REACHABILITY_TIMEOUT);
        self.query_group(there, query, until).await?;
        let mut sent = BTreeSet::new();
        if live.chunks > 0 {
            let chunks = load_body(&view, relocation.session_key())?
                .chunks()
                .to_vec();
            self.send_chunks(&view, there, relocation, &chunks, &mut sent, deadline)
                .await?;
        }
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
        let arrival = shard::prepared_transfer(&View::of(group)?, relocation.session_key())?
            .filter(|it| it.moving == moving)
            .ok_or(TryError::NotReady(NotReadyReason::Moving))?;
        let revision = arrival.live.version.revision;
        let keys = TenantKeys::load(&View::of(group)?, relocation.tenant)?;
        let key = self
            .keys
            .wrap_for_transport(&keys, relocation.session_key(), &arrival.key.0);
        let arrival = SessionTransfer {
            key: key.map_err(ContentError::from)?,
            ..arrival
        };
        let until = deadline.min(Instant::now() + PREPARE_TIMEOUT);
        let staged = self.send(group, there, relocation, arrival, &mut sent, until);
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
        drop(write_lock);
        self.cache.remove(&relocation.session_key());
        self.home_cache
            .learn(relocation.session, relocation.to, moving.epoch);
        if let Err(error) = self
            .activate_in_new_home(group, relocation, there, moving.epoch, deadline)
            .await
        {
            tracing::info!(%error, "a session has moved, and its new home will activate it a little later");
        }
        Ok(Version {
            epoch: moving.epoch,
            revision,
        })
    }

    /// Refuses a region that the tenant may not use, or that is lost. The successor of a lost region would not learn of
    /// the session.
    fn check_target(&self, relocation: MoveRequest) -> Result<(), TryError> {
        self.check_residency(relocation.tenant, relocation.to)?;
        match self.is_lost(relocation.to) {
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
        self.until_move_known(group, relocation.session_key(), deadline)
            .await?;
        let activate = relocation.command(MoveStep::Activate(epoch));
        self.propose_accepted(there, activate, deadline).await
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
        match self.propose_to_group(there, &stage, deadline).await? {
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
            match self.propose_to_group(there, &put, deadline).await? {
                Outcome::Done { .. } => {}
                outcome => return Err(step_error(&outcome)),
            }
        }
        Ok(())
    }

    /// Finishes moves without a driver, and sends the homes of moved sessions to other regions, until the service is
    /// closed.
    pub(super) async fn finish_moves(&self) {
        // Two loops: a staged session must not wait until all regions have the homes of other sessions.
        tokio::join!(
            self.finish_loop(PendingMoveStep::Arrivals),
            self.finish_loop(PendingMoveStep::Landed)
        );
    }

    async fn finish_loop(&self, what: PendingMoveStep) {
        loop {
            tokio::select! {
                biased;
                () = self.closed.cancelled() => return,
                () = tokio::time::sleep(SWEEP_INTERVAL) => {}
            }
            if !self.has_other_regions() {
                continue;
            }
            if let Err(error) = self.finish_round(what).await {
                tracing::debug!(%error, "some moves are not finished yet");
            }
        }
    }

    async fn finish_round(&self, what: PendingMoveStep) -> Result<(), TryError> {
        let links = self.links()?;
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
                    || self.is_taken_over_from(arrival.from, arrival.live.feed_position)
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

    async fn finish_arrival(
        &self,
        here: GroupId,
        SessionKey { tenant, session }: SessionKey,
        arrival: &SessionTransfer,
    ) -> Result<(), TryError> {
        let epoch = arrival.moving.epoch;
        let old = Self::group_in_region(&self.links()?, session, arrival.from)?;
        let query = Query::LocationAfterMove(tenant, session);
        let step = match self
            .query_group(old, query, Instant::now() + STEP_TIMEOUT)
            .await?
        {
            QueryReply::Location(Location::Moved(away))
                if (away.epoch, away.home) == (epoch, self.region) =>
            {
                MoveStep::Activate(epoch)
            }
            QueryReply::Location(Location::Here(_, Some(moving))) if moving.epoch == epoch => {
                return Ok(());
            }
            QueryReply::Location(_) => MoveStep::Discard(epoch),
            _ => return Err(TryError::NotReady(NotReadyReason::NotUnderstood)),
        };
        let command = Command::Move(tenant, session, step);
        self.propose_accepted(here, command, Instant::now() + STEP_TIMEOUT)
            .await
    }
}

/// Where the next page begins. `None` after a page that is not full.
pub(super) fn next_page(last: Option<SessionKey>, count: usize) -> Option<SessionKey> {
    last.filter(|_| count == PAGE_SIZE)?.next()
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

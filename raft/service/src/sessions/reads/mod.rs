//! Reads a session: from the replica on this node if that can be made fresh, else from another node. A local read first
//! tries this region's copy of a session that lives elsewhere.
//!
//! A linearizable read shows every write that was acknowledged before it began. It says "expired" only when log time
//! has passed the expiry, so this stays true unless the session is renewed. A local read is never older than the
//! version that the client names, and says how old it may be. If the data of a replica is damaged, another one is
//! asked.

mod answer;
mod current;
pub(crate) mod history;
mod replica_read;
pub(crate) mod revisions;
mod seen;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use interface::{Consistency, Failure, ReadReply, ReadRequest, Refused, RunPermit, wait_released};
use model::format::Format;
use model::id::{GroupId, NodeId, SessionKey};
use model::shard::{Live, Record, ShardHead};
use tokio::time::Instant;

use crate::billing::activations::Activations;
use crate::core_parts::Core;
use crate::error::{NotReadyReason, TryError, from_tick_error};
use crate::node::local_node::LocalNode;
use crate::node::permits::{release_if_far, release_when_slow};
use crate::node::view::View;
use crate::regions::access_log::AccessLog;
use crate::regions::homes::{Homes, LookupState, find_live};
use crate::regions::leases::Leases;
use crate::regions::replication::Replication;
use crate::routing::deadline::{deadline_in, time_left};
use crate::routing::links::Links;
use crate::routing::retry::pause_before_retry;
use crate::routing::router::{RemoteCallError, Router, Target};
use crate::routing::wire::{Reply, Request};
use crate::sessions::documents::Documents;
use crate::sessions::session_sizes::SessionSizes;
use raft_api::log_time::TimeStatus;
use raft_api::shard::ShardGroup;
use seen::{Coverage, check_seen, covers};

/// Damaged replicas that are tried before "damaged" is the answer. A group rarely has more replicas.
const MAX_DAMAGED: usize = 4;

/// Reads sessions, for clients and for other nodes.
pub(crate) struct Reads {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    homes: Arc<Homes>,
    leases: Arc<Leases>,
    replication: Arc<Replication>,
    documents: Arc<Documents>,
    sizes: Arc<SessionSizes>,
    activations: Arc<Activations>,
    access_log: Arc<AccessLog>,

    replica_ages: replica_read::ReplicaAges,
}

impl Reads {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            node: Arc::clone(&core.node),
            router: Arc::clone(&core.router),
            homes: Arc::clone(&core.homes),
            leases: Arc::clone(&core.leases),
            replication: Arc::clone(&core.replication),
            documents: Arc::clone(&core.documents),
            sizes: Arc::clone(&core.sizes),
            activations: Arc::clone(&core.activations),
            access_log: Arc::clone(&core.access_log),
            replica_ages: replica_read::ReplicaAges::default(),
        }
    }

    /// See [`interface::Sessions::read`].
    pub(crate) async fn read(
        &self,
        request: &ReadRequest,
        permit: &dyn RunPermit,
    ) -> Result<ReadReply, Failure> {
        let begun = Instant::now();
        let deadline = deadline_in(request.timeout);
        let read = pin!(self.read_until(request, deadline, permit));
        let result = release_when_slow(&self.node, permit, read).await;
        self.node.metrics.read_ended(begun.elapsed(), &result);
        result
    }

    pub(crate) async fn read_until(
        &self,
        request: &ReadRequest,
        deadline: Instant,
        permit: &dyn RunPermit,
    ) -> Result<ReadReply, Failure> {
        let begun = Instant::now();
        let mut avoid = Vec::new();
        let mut damaged = 0;
        let mut lookup = LookupState::default();
        loop {
            self.homes.begin_try(request.session, &mut lookup);
            let tried = self.try_read(request, deadline, &mut avoid, &mut lookup, permit);
            let tried = tokio::select! {
                biased;
                tried = tried => tried,
                // The service is closed, so the answer will not come.
                () = self.node.closed.cancelled() => Err(TryError::NotReady(NotReadyReason::Starting)),
            };
            let error = match tried {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            if self
                .homes
                .is_redirected(request.session, &error, &mut lookup)
                && Instant::now() < deadline
            {
                continue;
            }
            damaged += usize::from(error == TryError::Damaged);
            let other_replica = error == TryError::Damaged && damaged < MAX_DAMAGED;
            let again = (error.may_retry() || other_replica) && error.is_worth_retrying(begun);
            if !again || !pause_before_retry(&self.node, deadline).await {
                return Err(error.into_failure(false));
            }
            self.node.metrics.retries.increment(1);
        }
    }

    async fn try_read(
        &self,
        request: &ReadRequest,
        deadline: Instant,
        avoid: &mut Vec<NodeId>,
        lookup: &mut LookupState,
        permit: &dyn RunPermit,
    ) -> Result<ReadReply, TryError> {
        let links = self.node.links()?;
        match self.read_replica(&links, request, false).await {
            Ok(Some(reply)) => return Ok(reply),
            // If the copy cannot answer, the session's home does.
            Ok(None) | Err(TryError::NotReady(_) | TryError::Damaged) => {}
            Err(error) => return Err(error),
        }
        let group = self
            .homes
            .find_group(&links, SessionKey::new(request.tenant, request.session))
            .await?;
        let mut consistency = request.consistency;
        if let Some(local) = links.directory.local_replica(group) {
            // The replica here gets half of the time, and leaves the other half for the leader.
            let until = Instant::now() + time_left(deadline)? / 2;
            if !*request.unbilled {
                self.access_log
                    .note_local_use(group, SessionKey::new(request.tenant, request.session));
            }
            match self.read_here(&local, request, until, permit).await {
                end @ Err(TryError::OTHER_SHARD) => return end,
                Err(TryError::NotLeader(_) | TryError::NotReady(_) | TryError::Damaged) => {}
                end => return end,
            }
            consistency = Consistency::Linearizable;
        }
        let asked = request;
        let request = ReadRequest {
            consistency,
            ..asked.clone()
        };
        let key = SessionKey::new(request.tenant, request.session);
        let lost = TryError::NotReady(NotReadyReason::Unreachable);
        let _released = release_if_far(&self.node, group, permit);
        // Rare steps are boxed, here and below: each read moves this future several times.
        let tried = Box::pin(self.read_there(&links, group, request, deadline, avoid));
        let tried = Box::pin(self.homes.or_search(key, group, lookup, lost, tried));
        let error = match tried.await {
            Err(error @ TryError::NotReady(_)) => error,
            end => return end,
        };
        // The home region does not answer: use the copy here, however old it is.
        let copy = self.read_replica(&links, asked, true).await?;
        copy.ok_or(error)
    }

    /// Asks another node: the leader's, if it is known.
    async fn read_there(
        &self,
        links: &Links,
        group: GroupId,
        mut request: ReadRequest,
        deadline: Instant,
        avoid: &mut Vec<NodeId>,
    ) -> Result<ReadReply, TryError> {
        let node = match self.router.leader(links, group, avoid)? {
            Target::Node(node) => node,
            // This replica leads, but could not answer. Another one may lead by now.
            Target::Local(_) => self.router.any_other(links, group, avoid)?,
        };
        let until = self.node.try_deadline(
            deadline,
            2 * self.sizes.large_sessions.bytes_of(request.session),
        );
        request.timeout = time_left(until)?;
        *request.is_cached_load &= self.node.writes_format(Format::CACHED_LOADS) == Ok(true);
        let asked = Instant::now();
        let reply = match self
            .router
            .ask(links, node, group, Request::Read(request), until)
            .await
        {
            Ok(Reply::Read(reply)) => {
                if !avoid.is_empty() {
                    // Remember the node that answered, so that the next read does not try the others again.
                    self.router.learn_leader(group, Some(node));
                }
                reply
            }
            Ok(_) => return Err(TryError::NotReady(NotReadyReason::NotUnderstood)),
            Err(error) => {
                if let RemoteCallError::Failed(TryError::NotLeader(leader)) = &error {
                    self.router.learn_leader(group, *leader);
                    avoid.clear();
                }
                avoid.push(node);
                return Err(error.into_read_error());
            }
        };
        Ok(add_age(reply, asked.elapsed()))
    }

    /// Reads from the replica on this node.
    pub(crate) async fn read_here(
        &self,
        group: &Arc<dyn ShardGroup>,
        request: &ReadRequest,
        deadline: Instant,
        permit: &dyn RunPermit,
    ) -> Result<ReadReply, TryError> {
        match request.consistency {
            Consistency::Linearizable => {
                let timeout = time_left(deadline)?.min(self.node.config.barrier_timeout);
                group.barrier(timeout).await?;
                let mut view = View::of(group)?;
                let mut live = self.live(group, &view, request, deadline).await?;
                if self.must_advance(group, &view, &live)? {
                    let at = live.expires.unwrap_or_default();
                    group.advance(at, deadline).await.map_err(from_tick_error)?;
                    // The session may have been renewed in the meantime.
                    view = View::of(group)?;
                    live = self.live(group, &view, request, deadline).await?;
                }
                check_seen(&live, request)?;
                self.leases.may_serve(group.id(), live.feed_position)?;
                if live.feed_position.is_some()
                    && self.replication.must_ask_leader(request.tenant)?
                {
                    if !group.is_leader() {
                        return Err(TryError::NotLeader(group.leader()));
                    }
                    let key = SessionKey::new(request.tenant, request.session);
                    let replicated = self.replication.until_replicated(group, key, deadline);
                    Box::pin(wait_released(permit, replicated)).await?;
                }
                let activates =
                    !*request.unbilled && self.activations.must_activate(group, &live)?;
                let answer = self.answer(group, &view, &live, request, None).await?;
                // Check again: another region may have taken over in the meantime.
                self.leases.may_serve(group.id(), live.feed_position)?;
                // Activate last, because a refused read is not billed.
                let activate = || self.activations.activate(group, request, deadline, permit);
                if activates && !Box::pin(activate()).await? {
                    // The answer would be free, and pass a spending cap. So the read takes effect after the session's end.
                    return Box::pin(self.read_here(group, request, deadline, permit)).await;
                }
                Ok(answer)
            }
            Consistency::Local => {
                match self.read_local(group, request, deadline).await {
                    // These answers do not say how old they are, so a linearizable read confirms them.
                    Ok(None)
                    | Err(TryError::Refused(Refused::NotFound | Refused::Expired { .. })) => {
                        let request = ReadRequest {
                            consistency: Consistency::Linearizable,
                            ..request.clone()
                        };
                        Box::pin(self.read_here(group, &request, deadline, permit)).await
                    }
                    Ok(Some(reply)) => Ok(reply),
                    Err(error) => Err(error),
                }
            }
        }
    }

    /// `None` if the read must be linearizable, because a spending cap may refuse it.
    async fn read_local(
        &self,
        group: &Arc<dyn ShardGroup>,
        request: &ReadRequest,
        deadline: Instant,
    ) -> Result<Option<ReadReply>, TryError> {
        wait_for_version(group, request, deadline).await?;
        // Take the age before the view. The view is then newer than its age says, and never older.
        let age = group
            .staleness()
            .ok_or(TryError::NotReady(NotReadyReason::Stale))?;
        let view = View::of(group)?;
        let live = live(&view, request)?;
        if self.activations.needs_leader(request.tenant, &live) {
            return Ok(None);
        }
        let age = age.max(self.leases.extra_staleness(live.feed_position)?);
        let answer = self.answer(group, &view, &live, request, Some(age)).await?;
        if self.activations.month_may_be_over(&live) {
            self.activations
                .active
                .note(SessionKey::new(request.tenant, request.session));
        }
        Ok(Some(answer))
    }

    /// The session's record. If it is not there, waits until its deletion is acknowledged.
    async fn live(
        &self,
        group: &Arc<dyn ShardGroup>,
        view: &View,
        request: &ReadRequest,
        deadline: Instant,
    ) -> Result<Live, TryError> {
        let found = live(view, request);
        if matches!(found, Err(TryError::Refused(_))) {
            let key = SessionKey::new(request.tenant, request.session);
            Box::pin(self.replication.until_acknowledged(group, key, deadline)).await?;
        }
        found
    }

    /// Whether the session has expired by the leader's time, but not by the applied log time. The applied time must
    /// then pass the expiry first, or "expired" would not be final. A follower that cannot tell sends the reader to the
    /// leader.
    fn must_advance(
        &self,
        group: &Arc<dyn ShardGroup>,
        view: &View,
        live: &Live,
    ) -> Result<bool, TryError> {
        let Some(at) = live.expires else {
            return Ok(false);
        };
        if at <= ShardHead::load(view)?.log_time {
            return Ok(false);
        }
        match group.time_status(at) {
            TimeStatus::Upcoming => Ok(false),
            TimeStatus::Passed => Ok(true),
            TimeStatus::Uncertain if group.is_leader() => {
                Err(TryError::NotReady(NotReadyReason::ClocksDiffer))
            }
            TimeStatus::Uncertain => Err(TryError::NotLeader(group.leader())),
        }
    }
}

/// The session's record, if the session lives here.
fn live(view: &View, request: &ReadRequest) -> Result<Live, TryError> {
    let key = SessionKey::new(request.tenant, request.session);
    let live = find_live(view, key, Record::load_shared(view, key)?)?;
    live.ok_or_else(|| Refused::NotFound.into())
}

/// Waits until this replica has the version that the client names, until the deadline.
async fn wait_for_version(
    group: &Arc<dyn ShardGroup>,
    request: &ReadRequest,
    deadline: Instant,
) -> Result<(), TryError> {
    let mut applied = group.applied();
    loop {
        applied.mark_unchanged();
        let view = View::of(group)?;
        let Some(wanted) = request.at_least else {
            return Ok(());
        };
        let current = match Record::load(&view, request.tenant, request.session)? {
            Some(Record::Live(live)) => Some((live.version, live.lost_branches)),
            Some(Record::Tombstone(ended)) => Some((ended.version, ended.lost)),
            Some(Record::Moved(away)) => return Err(TryError::Moved(away.home, away.epoch)),
            Some(Record::Replica(copied)) => {
                return Err(TryError::Moved(copied.pointer.home, copied.pointer.epoch));
            }
            Some(Record::Erased(_)) => return Ok(()),
            None => None,
        };
        let covered = current.map_or(Coverage::Behind, |(current, lost)| {
            covers(current, &lost, wanted)
        });
        match covered {
            Coverage::Yes => return Ok(()),
            Coverage::Lost => return Err(Refused::BranchLost.into()),
            Coverage::Behind => {}
        }
        let change = tokio::time::timeout_at(deadline, applied.changed()).await;
        if !matches!(change, Ok(Ok(()))) {
            return Err(TryError::NotReady(NotReadyReason::Stale));
        }
    }
}

/// Adds the time of a call to the age of its answer.
pub(crate) fn add_age(mut reply: ReadReply, by: Duration) -> ReadReply {
    let (ReadReply::Found { staleness, .. } | ReadReply::Unchanged { staleness, .. }) = &mut reply;
    if let Some(staleness) = staleness {
        *staleness = staleness.saturating_add(by);
    }
    reply
}

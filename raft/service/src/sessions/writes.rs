//! Carries out a client's write: on this node or on the leader's, with retries until it has an outcome or its time is
//! over.
//!
//! Guarantees: all tries have the same request id, so the write is applied at most once. If a try may have been applied
//! and no node has confirmed it, the answer is [`Failure::Unknown`], never "not applied". The bytes of writes in
//! progress are bounded; past the bound, a write is refused at once.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use interface::{
    Failure, LOCAL_WORK_TIME, NameState, Refused, Released, RunPermit, ShareOp, WriteReply,
    WriteRequest, release_after,
};
use model::format::Format;
use model::id::{GroupId, NodeId, SessionId, SessionKey, Version};
use model::limits::MAX_NOT_AFTER;
use model::shard::records::RecordStep;
use model::shard::{Command, Outcome, RequestTag};
use model::tagged::is_default;
use tokio::time::{Instant, sleep};

use crate::core_parts::Core;
use crate::error::{NotReadyReason, TryError};
use crate::node::local_node::LocalNode;
use crate::node::permits::{release_if_far, release_when_slow};
use crate::regions::access_log::AccessLog;
use crate::regions::homes::{Homes, LookupState};
use crate::regions::replication::Replication;
use crate::regions::states::Regions;
use crate::routing::deadline::time_left;
use crate::routing::links::Links;
use crate::routing::proposer::Proposer;
use crate::routing::retry::retry_pause;
use crate::routing::router::{RemoteCallError, Router, Target};
use crate::routing::wire::name_check::NameCheck;
use crate::routing::wire::payloads::body_bytes;
use crate::routing::wire::sharing::{share_op, uses_sharing};
use crate::routing::wire::{MAX_BODY_BYTES, Reply, Request};
use crate::sessions::admission::{ByteLimit, busy_failure};
use crate::sessions::older_leader;
use crate::sessions::session_sizes::{SessionSizes, WriteTime};
use crate::sessions::shard_writer::{ShardWriter, WriteJob};

/// Storing a byte may take this many times as long as sending it. A try that is cut short loses what it has stored, so
/// the factor is generous.
const STORE_TIME_FACTOR: usize = 4;

/// Whether a write that would change something is refused because its session does not exist.
fn says_ended(error: &TryError, name: Option<&NameCheck>) -> bool {
    let is_gone = matches!(
        error,
        TryError::Refused(
            Refused::NotFound | Refused::OutdatedBinding(NameState::Ended | NameState::Missing)
        )
    );
    is_gone && !name.is_some_and(NameCheck::only_inspects)
}

/// Whether a write is refused by a limit of its tenant, which may have room again when an earlier try arrives.
const fn is_at_limit(error: &TryError) -> bool {
    matches!(
        error,
        TryError::Refused(
            Refused::SpendingCap { .. }
                | Refused::Ceiling(_)
                | Refused::SessionLimit { .. }
                | Refused::StorageLimit { .. }
        )
    )
}

/// Whether a write has options, and means the same to an older leader without them.
fn may_drop_options(request: &WriteRequest) -> bool {
    !is_default(&request.options) && !uses_sharing(request) && !request.options.only_skips
}

/// The answer to a refused request for the lock or the sites, of which an earlier try may have been applied.
fn after_unknown_try(op: &ShareOp, refused: &Refused) -> Failure {
    match (op, refused) {
        // The caller has no lock, whatever that try did. Or the request goes on, with another binding of its name.
        (
            ShareOp::Acquire { .. } | ShareOp::Renew { .. },
            Refused::Sharing(_) | Refused::NotFound | Refused::OutdatedBinding(_),
        )
        | (_, Refused::OutdatedBinding(NameState::Named(..))) => refused.clone().into(),
        // The session remembers only its last tickets, and none after a deletion.
        _ => Failure::Unknown,
    }
}

/// Takes clients' writes to the leaders of their sessions.
pub(crate) struct Writes {
    pub(super) node: Arc<LocalNode>,
    pub(super) router: Arc<Router>,
    pub(super) homes: Arc<Homes>,
    replication: Arc<Replication>,
    proposer: Arc<Proposer>,
    regions: Arc<Regions>,
    sizes: Arc<SessionSizes>,
    access_log: Arc<AccessLog>,
    pub(super) shard_writer: Arc<ShardWriter>,
    /// The gateway limits the number of requests, and their bodies as they arrive. A converted body can be much larger.
    bodies: ByteLimit,
    /// Whether the cluster is known to write format 15. A format never goes back.
    sends_actors: AtomicBool,
}

impl Writes {
    pub(crate) fn new(core: &Core, shard_writer: &Arc<ShardWriter>) -> Self {
        Self {
            node: Arc::clone(&core.node),
            router: Arc::clone(&core.router),
            homes: Arc::clone(&core.homes),
            replication: Arc::clone(&core.replication),
            proposer: Arc::clone(&core.proposer),
            regions: Arc::clone(&core.regions),
            sizes: Arc::clone(&core.sizes),
            access_log: Arc::clone(&core.access_log),
            shard_writer: Arc::clone(shard_writer),
            bodies: ByteLimit::new(core.node.config.max_request_bytes),
            sends_actors: AtomicBool::new(false),
        }
    }

    /// See [`interface::Sessions::write`]. `name`: what a write by name needs of the session's name.
    pub(crate) async fn write(
        &self,
        mut request: WriteRequest,
        name: Option<&NameCheck>,
        permit: &dyn RunPermit,
    ) -> Result<WriteReply, Failure> {
        let Some(_admitted) = self.bodies.admit(body_bytes(&request.op)) else {
            self.node.metrics.refused_busy.increment(1);
            return Err(busy_failure());
        };
        if body_bytes(&request.op) > MAX_BODY_BYTES {
            return Err(Refused::TooLarge.into());
        }
        if uses_sharing(&request) {
            let format = self.node.needs_format(Format::SHARING);
            format.map_err(|error| error.into_failure(false))?;
        }
        if request.options.by.is_some() && !self.sends_actors.load(Ordering::Relaxed) {
            if self.node.writes_format(Format::VERSION_LISTS) == Ok(true) {
                self.sends_actors.store(true, Ordering::Relaxed);
            } else {
                request.options.by = None;
            }
        }
        let is_read = share_op(&request).is_some_and(ShareOp::is_read);
        let now = self.node.clock.now();
        request.not_after = request.not_after.min(now.plus(MAX_NOT_AFTER));
        let begun = Instant::now();
        let mut time = WriteTime::new(&request, now, begun);
        let stored = self.sizes.known_size(&request);
        time.allow(&mut request, stored);
        let written = pin!(self.write_until(request, name, time, permit));
        let result = release_when_slow(&self.node, permit, written).await;
        // An outdated binding is a step of a lookup, and no end of a client's write.
        match result {
            Err(Failure::Refused(Refused::OutdatedBinding(_))) => {}
            _ if is_read => self.node.metrics.read_ended(begun.elapsed(), &result),
            _ => self.node.metrics.write_ended(begun.elapsed(), &result),
        }
        result
    }

    /// See [`interface::Sessions::leader_url`].
    pub(crate) fn leader_url(&self, session: SessionId) -> Option<String> {
        let links = self.node.links().ok()?;
        let group = self.homes.group_of(&links, session).ok()?;
        // A client that went to another region, or past an edge, would leave the gateway that is nearest to it.
        let is_here = matches!(group, GroupId::Shard(region, _) if region == self.node.region);
        match self.router.known_leader(&links, group)? {
            Target::Node(node) if is_here && !links.directory.is_edge() => {
                links.directory.other_gateway_url(node)
            }
            Target::Node(_) | Target::Local(_) => None,
        }
    }

    async fn write_until(
        &self,
        mut request: WriteRequest,
        name: Option<&NameCheck>,
        mut time: WriteTime,
        permit: &dyn RunPermit,
    ) -> Result<WriteReply, Failure> {
        let begun = Instant::now();
        // Whether an earlier try may have been applied.
        let mut uncertain = false;
        // Nodes that have just failed to carry out the request.
        let mut avoid = Vec::new();
        let mut was_redirected = false;
        let mut lookup = LookupState::default();
        loop {
            self.homes.begin_try(request.session, &mut lookup);
            let tried = self.try_write(&request, name, &time, &mut avoid, &mut lookup, permit);
            let error = match tried.await {
                Ok(reply) => {
                    self.sizes.learn_size(&reply);
                    return Ok(reply);
                }
                Err(TryError::Unknown) if share_op(&request).is_some_and(ShareOp::is_read) => {
                    TryError::NotReady(NotReadyReason::Unreachable)
                }
                Err(error) => error,
            };
            uncertain |= error == TryError::Unknown;
            // The earlier try may still arrive. Only a request id that the session remembers keeps it from being applied.
            request.options.skip_unchanged &= !uncertain;
            let is_slow = error.may_retry() && begun.elapsed() >= self.node.config.try_timeout;
            if is_slow && let Some(bytes) = self.sizes.ask_size(&request, &mut time).await {
                if uncertain {
                    // Keep `not_after`: the session remembers the earlier try only until then, and a later try could
                    // apply again.
                    time.stored = bytes;
                } else {
                    time.allow(&mut request, bytes);
                }
            }
            let deadline = time.deadline;
            if self
                .homes
                .is_redirected(request.session, &error, &mut lookup)
                && Instant::now() < deadline
            {
                continue;
            }
            if uncertain
                && let (Some(op), TryError::Refused(refused)) = (share_op(&request), &error)
            {
                return Err(after_unknown_try(op, refused));
            }
            // The session may have taken an earlier try, moved, and been deleted. Its birth region then remembers no
            // request, and says that there is no such session although the write was applied.
            if uncertain
                && says_ended(&error, name)
                && self.node.has_other_regions()
                && !Box::pin(self.has_left_no_trace(&request)).await
            {
                return Err(Failure::Unknown);
            }
            if uncertain && is_at_limit(&error) {
                uncertain = Box::pin(self.cancel(&request, deadline)).await != Ok(true);
            }
            let again = error.may_retry()
                || uncertain
                    && matches!(
                        error,
                        TryError::Busy | TryError::DiskFull | TryError::Damaged
                    );
            // Follow a redirect to the named leader without a pause, but not twice in a row: two nodes may name each
            // other.
            was_redirected = matches!(error, TryError::NotLeader(Some(_))) && !was_redirected;
            let pause = if was_redirected {
                Duration::ZERO
            } else {
                retry_pause()
            };
            let again = again && (uncertain || error.is_worth_retrying(begun));
            if !again || !self.node.is_attached() || Instant::now() + pause >= deadline {
                return Err(error.into_failure(uncertain));
            }
            // The claim of a first save may be free by now.
            if !uncertain
                && name.is_some_and(|name| name.losses.is_some())
                && self.homes.is_home_lost(request.session)
            {
                return Err(Refused::OutdatedBinding(NameState::Pending).into());
            }
            self.node.metrics.retries.increment(1);
            sleep(pause).await;
        }
    }

    /// Whether the session was to be born in a region that is removed, and no other region has even its tombstone.
    async fn has_left_no_trace(&self, request: &WriteRequest) -> bool {
        self.regions.is_gone(request.session.birth_region())
            && self
                .homes
                .knows(SessionKey::new(request.tenant, request.session))
                .await
                == Ok(false)
    }

    /// Returns whether no try of a write was applied, and none will be.
    async fn cancel(&self, request: &WriteRequest, deadline: Instant) -> Result<bool, TryError> {
        self.node.needs_format(Format::RECORD_GROUPS)?;
        let key = SessionKey::new(request.tenant, request.session);
        let group = self.homes.group_for(&self.node.links()?, key)?;
        let tag = RequestTag {
            id: request.request,
            not_after: request.not_after,
        };
        let cancel = Command::Records(Box::new(RecordStep::Cancel(key, tag)));
        Ok(self
            .proposer
            .propose_to_group(group, &cancel, deadline)
            .await?
            == Outcome::Done { changed: 1 })
    }

    async fn try_write(
        &self,
        request: &WriteRequest,
        name: Option<&NameCheck>,
        time: &WriteTime,
        avoid: &mut Vec<NodeId>,
        lookup: &mut LookupState,
        permit: &dyn RunPermit,
    ) -> Result<WriteReply, TryError> {
        let links = self.node.links()?;
        let key = SessionKey::new(request.tenant, request.session);
        let group = self.homes.find_group(&links, key).await?;
        if let Some(lost) = self.homes.promotions.replaced_region(group, key.tenant) {
            // The successor comes first: a try in the lost region would leave the write's outcome unknown.
            let _released = Released::new(permit);
            if Box::pin(self.homes.search(key, lost, lookup)).await {
                return Err(TryError::NotReady(NotReadyReason::Unreachable));
            }
        }
        let bytes = STORE_TIME_FACTOR * body_bytes(&request.op).max(time.stored);
        let deadline = self.node.try_deadline(time.deadline, bytes);
        match self.router.leader(&links, group, avoid)? {
            Target::Local(local) => {
                if share_op(request).is_none() {
                    self.access_log.note_local_use(group, key);
                }
                let job = WriteJob {
                    group: &local,
                    request,
                    name,
                    deadline,
                    permit,
                };
                self.shard_writer.write_here(&job).await
            }
            Target::Node(node) => {
                let is_long = deadline > Instant::now() + 2 * self.node.config.try_timeout;
                let _released = if is_long {
                    Some(Released::new(permit))
                } else {
                    release_if_far(&self.node, group, permit)
                };
                let tried = pin!(self.write_there(&links, node, group, request, name, deadline));
                let tried =
                    pin!(
                        self.homes
                            .or_search(key, group, lookup, TryError::Unknown, tried)
                    );
                // One `await` for both cases: with two, `tried` would add to the size of every write's future.
                let is_geo_sync = self.replication.must_ask_leader(key.tenant)?;
                let grace = async {
                    if is_geo_sync {
                        sleep(LOCAL_WORK_TIME).await;
                    } else {
                        pending::<()>().await;
                    }
                };
                let result = release_after(grace, permit, tried).await;
                match &result {
                    Ok(_) => self.router.learn_leader(group, Some(node)),
                    Err(TryError::NotLeader(leader)) => {
                        self.router.learn_leader(group, *leader);
                        avoid.clear();
                        avoid.push(node);
                    }
                    // The same node usually leads the child.
                    Err(TryError::OTHER_SHARD) => {}
                    Err(TryError::NotReady(_) | TryError::Unknown) => avoid.push(node),
                    Err(_) => {}
                }
                result
            }
        }
    }

    async fn write_there(
        &self,
        links: &Links,
        node: NodeId,
        group: GroupId,
        request: &WriteRequest,
        name: Option<&NameCheck>,
        deadline: Instant,
    ) -> Result<WriteReply, TryError> {
        let (mut copy, mut is_older) = (request.clone(), false);
        let (reply, replicated) = loop {
            // The leader has less time than this node waits, so it can still report that nothing was applied.
            let budget = deadline.saturating_duration_since(Instant::now()) * 4 / 5;
            let write = match name {
                None => Request::Write(copy, budget),
                Some(name) => Request::WriteNamed(copy, Box::new(name.clone()), budget),
            };
            match self.router.ask(links, node, group, write, deadline).await {
                Ok(Reply::Written(reply, replicated)) => break (*reply, replicated),
                Ok(_) => return Err(TryError::Unknown),
                Err(RemoteCallError::Failed(TryError::NotReady(NotReadyReason::NotUnderstood)))
                    if !is_older && may_drop_options(request) => {}
                Err(error) => return Err(error.into_write_error()),
            }
            let (bytes, request) = (body_bytes(&request.op), request.clone());
            let work = move || older_leader::without_options(request);
            copy = Box::pin(self.node.worker_threads.run(bytes, work)).await?;
            is_older = true;
        };
        if !replicated {
            let key = SessionKey::new(request.tenant, reply.session);
            self.until_replicated_there(links, node, group, key, reply.version, deadline)
                .await?;
        }
        if is_older {
            return Ok(older_leader::with_report(
                reply,
                request,
                self.node.clock.now(),
            ));
        }
        Ok(reply)
    }

    /// Waits until a write that another node has applied may be acknowledged. This is needed only during an upgrade:
    /// see [`Reply::Written`].
    async fn until_replicated_there(
        &self,
        links: &Links,
        node: NodeId,
        group: GroupId,
        key: SessionKey,
        version: Version,
        deadline: Instant,
    ) -> Result<(), TryError> {
        loop {
            let budget = time_left(deadline).map_err(|_over| TryError::Unknown)?;
            let wait = Request::AwaitReplicated(key, version, budget);
            match self.router.ask(links, node, group, wait, deadline).await {
                Ok(Reply::Replicated) => return Ok(()),
                Err(RemoteCallError::NotSent | RemoteCallError::Failed(TryError::Busy)) => {
                    sleep(retry_pause()).await;
                }
                _ => return Err(TryError::Unknown),
            }
        }
    }
}

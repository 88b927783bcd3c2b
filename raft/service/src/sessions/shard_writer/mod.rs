//! Carries out a write on the node of the shard's leader: read, modify, seal, and propose with the version that the
//! change was made from.
//!
//! Guarantees:
//! - Writes of one session are merged one after another, each into the result of the one before it, even if that is not
//!   committed yet (`queue.rs`).
//! - A write of another leader is detected by the expected version. The write is then made again from the newer
//!   version.
//! - A repeated request is answered from what the session remembers.
//! - A write by name is checked against the session's name, and may create the session (`name_check.rs`).
//! - A write whose result is expired has a warning. A login that is saved by name renews its session (`merge.rs`).
//! - A write must fit the session's lock (`locks.rs`), and passes through its site table (`sites.rs`). `share.rs` has the
//!   other requests for these.
//! - Equal content is not stored again. If the client prefers it, nothing is written at all (`unwritten.rs`).
//! - A refusal because of the session's state or the tenant's storage limit is given only if no other write of the
//!   session is in progress, and after a barrier has shown that the view was not outdated.

mod change;
mod chunks;
mod clean_report;
mod failures;
mod kept_report;
mod leader_checks;
mod locks;
pub(crate) mod merge;
pub(crate) mod name_check;
mod no_delete;
pub(crate) mod propose;
mod rollback;
mod share;
mod sites;
mod unwritten;
mod wait;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use document::{CleanReport, Sections};
use interface::{
    Refused, RunPermit, WriteOp, WriteReply, WriteReport, WriteRequest, wait_released,
};
use model::calendar::Month;
use model::format::Format;
use model::id::{RequestId, SessionKey, TenantId, Version};
use model::shard::{self, Content, Record, RequestTag, SharingState};
use model::time::UnixMillis;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout_at};

use crate::billing::spending_caps::{Activity, SpendingCaps};
use crate::core_parts::Core;
use crate::encryption::content::Chunk;
use crate::error::{NotReadyReason, RETRY_AFTER, TryError};
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::regions::homes::find_live;
use crate::regions::leases::Leases;
use crate::regions::replication::Replication;
use crate::regions::states::Regions;
use crate::routing::deadline::time_left;
use crate::routing::proposer::Proposer;
use crate::routing::retry::retry_pause;
use crate::routing::wire::name_check::NameCheck;
use crate::routing::wire::sharing::{is_turn, uses_sharing, writer_ticket};
use crate::sessions::cache::DecryptedDocument;
use crate::sessions::documents::Documents;
use crate::sessions::queue::{LockError, SessionQueues, WriteLock};
use crate::sessions::waiters::Waiters;
use crate::tenancy::session_limits::SessionLimits;
use crate::tenancy::storage_limits::StorageLimits;
use chunks::Uploads;
use failures::Failures;
use leader_checks::LeaderChecks;
use merge::Expiry;
use raft_api::shard::ShardGroup;
use sites::SiteWrite;

/// How long a refusal because of the storage limit waits for the tenant's writes in progress.
const PENDING_WRITES_TIMEOUT: Duration = Duration::from_millis(350);

/// A write in progress.
pub(crate) struct WriteJob<'a> {
    pub(crate) group: &'a Arc<dyn ShardGroup>,
    pub(crate) request: &'a WriteRequest,
    /// For a write by name: what it needs of the session's name.
    pub(crate) name: Option<&'a NameCheck>,
    pub(crate) deadline: Instant,
    pub(crate) permit: &'a dyn RunPermit,
}

impl WriteJob<'_> {
    pub(crate) const fn session_key(&self) -> SessionKey {
        SessionKey::new(self.request.tenant, self.request.session)
    }

    /// The request's id, and the latest log time at which it may apply.
    pub(crate) const fn tag(&self) -> RequestTag {
        RequestTag {
            id: self.request.request,
            not_after: self.request.not_after,
        }
    }

    /// Whether this write may build on a version that is not applied yet: the session's state cannot refuse it.
    const fn can_pipeline(&self) -> bool {
        let merges = matches!(self.request.op, WriteOp::Put(_) | WriteOp::Patch(_));
        merges && self.request.if_match.is_none() && self.request.scope.is_none()
    }

    /// Whether the client prefers that equal content is not written. A skipped write leaves its idempotency key unused.
    fn wants_to_skip(&self) -> bool {
        self.request.options.skip_unchanged
    }

    /// Whether a base may keep what this save replaces: the tenant keeps older versions, and the base's days are not ending.
    fn may_keep_base(&self, live: &shard::Live) -> bool {
        self.request.policy.retention.revisions_kept() > 0
            && !live.must_expand(self.request.not_after)
    }

    /// Whether this is a save by name that no version permits (`If-None-Match: *`). An expired session gives way to it.
    fn only_creates(&self) -> bool {
        self.name.is_some_and(NameCheck::may_create)
            && self.request.if_match.as_ref().is_some_and(Vec::is_empty)
    }

    /// Whether a document is in the scope of the client's key.
    pub(crate) fn is_in_scope(&self, sections: &Sections) -> bool {
        sections.summary().is_in(self.request.scope.as_ref())
    }

    /// Whether the request permits this change of the current version.
    fn permits_change(&self, current: Version, change: &Change) -> Result<(), Refused> {
        if self.request.options.only_skips && !change.is_skipped {
            return Err(Refused::VersionMismatch { current });
        }
        self.permits(current)
    }

    /// Whether the client's condition permits this version.
    fn permits(&self, current: Version) -> Result<(), Refused> {
        match &self.request.if_match {
            Some(versions) if !versions.contains(&current) => {
                Err(Refused::VersionMismatch { current })
            }
            _ => Ok(()),
        }
    }
}

/// How one round ended.
pub(crate) enum RoundResult {
    Done(Box<WriteReply>),
    /// Another write came first: read again.
    Again,
    /// A refusal, if the view was fresh.
    Refuse(Refused),
}

/// A change that is ready to be proposed.
pub(crate) struct Change {
    /// The plain document and its key, for the cache and the answer.
    pub(crate) plain: Arc<DecryptedDocument>,
    /// The sealed document. `None` if the version that the change is built on has the same.
    pub(crate) content: Option<Content>,
    /// What the write does with the session's sites.
    pub(crate) sites: Box<SiteWrite>,
    /// Chunks to store first.
    pub(crate) chunks: Vec<Chunk>,
    /// The document is the stored one, and the client prefers that nothing is written.
    pub(crate) is_skipped: bool,
    pub(crate) clean: Option<CleanReport>,
    /// For the client.
    pub(crate) warnings: Vec<String>,
    pub(crate) base: ChangeBase,
    /// Length of the document before the change, in bytes.
    pub(crate) before: Option<u64>,
    /// Room for a large document, held until it is stored.
    pub(crate) room: Option<OwnedSemaphorePermit>,
}

/// What a change is built on.
pub(crate) enum ChangeBase {
    /// A new session, with its wrapped key.
    New(Bytes),
    /// The version that the content was made from. If that is not applied yet, also the request that makes it.
    Version(Version, Option<RequestId>),
}

/// Carries out writes in the shards that this node leads.
pub(crate) struct ShardWriter {
    node: Arc<LocalNode>,
    regions: Arc<Regions>,
    leases: Arc<Leases>,
    replication: Arc<Replication>,
    documents: Arc<Documents>,
    storage_limits: Arc<StorageLimits>,
    spending_caps: Arc<SpendingCaps>,
    session_limits: Arc<SessionLimits>,
    proposer: Arc<Proposer>,
    queues: Arc<SessionQueues>,
    uploads: Arc<Uploads>,
    pub(crate) waiters: Waiters,
    leader_checks: LeaderChecks,
    failures: Failures,
}

impl ShardWriter {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            node: Arc::clone(&core.node),
            regions: Arc::clone(&core.regions),
            leases: Arc::clone(&core.leases),
            replication: Arc::clone(&core.replication),
            documents: Arc::clone(&core.documents),
            storage_limits: Arc::clone(&core.storage_limits),
            spending_caps: Arc::clone(&core.spending_caps),
            session_limits: Arc::clone(&core.session_limits),
            proposer: Arc::clone(&core.proposer),
            queues: Arc::clone(&core.queues),
            uploads: Arc::default(),
            waiters: Waiters::default(),
            leader_checks: LeaderChecks::default(),
            failures: Failures::default(),
        }
    }

    /// Carries out a write on the local replica, which leads. Returns when the write may be acknowledged.
    pub(crate) async fn write_here(&self, job: &WriteJob<'_>) -> Result<WriteReply, TryError> {
        if uses_sharing(job.request) {
            self.node.needs_format(Format::SHARING)?;
        }
        let applied = match &job.request.op {
            WriteOp::Share(op) => Box::pin(self.share_here(job, op)).await,
            _ => self.apply_here(job).await,
        };
        if let Some(ticket) = writer_ticket(job.request)
            && !matches!(&applied, Err(TryError::Refused(refused)) if is_turn(refused))
        {
            self.waiters.served(job.session_key(), ticket);
        }
        let mut reply = match applied {
            Ok(reply) => reply,
            Err(error) => return Err(Box::pin(self.confirm_error(job, error)).await),
        };
        if !job.request.options.wants_report {
            reply.report = WriteReport::default();
        }
        let key = SessionKey::new(job.request.tenant, reply.session);
        let replicated = self.until_replicated_here(job.group, key, job.deadline);
        wait_released(job.permit, replicated).await?;
        Ok(reply)
    }

    /// Waits until a written session may be acknowledged as the local replica has it. This replica must lead.
    pub(crate) async fn until_replicated_here(
        &self,
        group: &Arc<dyn ShardGroup>,
        key: SessionKey,
        deadline: Instant,
    ) -> Result<(), TryError> {
        let replicated = self
            .replication
            .until_replicated(group, key, deadline)
            .await;
        // The write is applied, but may be lost with this region.
        replicated.map_err(|_lost| TryError::Unknown)
    }

    /// Fails if the local replica no longer leads, or has lost the written version in a restart.
    pub(crate) fn check_has_version(
        &self,
        group: &Arc<dyn ShardGroup>,
        key: SessionKey,
        version: Version,
    ) -> Result<(), TryError> {
        let has = match Record::load(&View::of(group)?, key.tenant, key.session)? {
            Some(Record::Live(live)) => live.version >= version,
            Some(Record::Tombstone(ended)) => ended.version >= version,
            // The session was here, and has moved or was erased since.
            Some(_) => true,
            None => false,
        };
        match has && group.is_leader() {
            true => Ok(()),
            false => Err(TryError::Unknown),
        }
    }

    /// Carries out a write on the local replica, which leads. The write must not be acknowledged or shown yet.
    async fn apply_here(&self, job: &WriteJob<'_>) -> Result<WriteReply, TryError> {
        let &WriteJob {
            group,
            request,
            name,
            deadline,
            ..
        } = job;
        let mut fresh = false;
        self.replication
            .check_may_acknowledge(group, request.tenant)?;
        loop {
            let write_lock = self.queues.lock(job.session_key(), deadline).await;
            let write_lock = write_lock.map_err(lock_error)?;
            if !group.is_leader() {
                return Err(TryError::NotLeader(group.leader()));
            }
            let left = time_left(deadline)?;
            let is_new = matches!(request.op, WriteOp::Create(_) | WriteOp::CreateV1(_))
                || name.is_some_and(NameCheck::may_create);
            self.replication
                .note_acknowledged(group, job.session_key(), is_new)?;
            match self.round(job, write_lock, fresh).await? {
                RoundResult::Done(reply) => {
                    let retains = request.op == WriteOp::Delete
                        || request.policy.retention.revisions_kept() > 0;
                    if retains && !reply.replayed {
                        self.storage_limits.check_retained(group, request.tenant);
                    }
                    return Ok(*reply);
                }
                RoundResult::Again => self.node.metrics.races.increment(1),
                RoundResult::Refuse(refused) if fresh => return Err(refused.into()),
                RoundResult::Refuse(refused) => {
                    if matches!(refused, Refused::StorageLimit { .. }) {
                        self.wait_for_pending_writes(request.tenant, deadline).await;
                    }
                    group
                        .barrier(left.min(self.node.config.barrier_timeout))
                        .await?;
                    fresh = true;
                }
            }
        }
    }

    /// Waits until the tenant's writes in progress are stored. One of them may be an earlier try of the request that is
    /// about to be refused because of the storage limit.
    async fn wait_for_pending_writes(&self, tenant: TenantId, deadline: Instant) {
        let deadline = deadline.min(Instant::now() + PENDING_WRITES_TIMEOUT);
        while self.storage_limits.stored_bytes.is_under_way(tenant) && Instant::now() < deadline {
            tokio::time::sleep(retry_pause()).await;
        }
    }

    /// Creates the session from the request's body.
    async fn create(
        &self,
        job: &WriteJob<'_>,
        view: &View,
        now: UnixMillis,
        write_lock: WriteLock,
    ) -> Result<RoundResult, TryError> {
        let placeholder = match job.name {
            Some(_) => shard::placeholder(view, job.session_key())?.unwrap_or_default(),
            None => SharingState::default(),
        };
        if !job.fits_lock(&placeholder, now) {
            return self.refuse_for_lock(job, view, &placeholder, now).await;
        }
        if job.request.policy.session_limit.is_some() {
            let counted = pin!(self.session_limits.count(
                job.request.tenant,
                &job.request.policy,
                job.deadline
            ));
            wait_released(job.permit, counted).await?;
        }
        let change = self.new_session(job, &placeholder).await?;
        self.propose_activating(job, change, write_lock, Activity::Create)
            .await
    }

    /// Makes one attempt. `fresh`: the view shows everything that was acknowledged before, because a refusal is checked
    /// again.
    async fn round(
        &self,
        job: &WriteJob<'_>,
        write_lock: WriteLock,
        fresh: bool,
    ) -> Result<RoundResult, TryError> {
        if !fresh
            && job.can_pipeline()
            && let Some(pipelined) = write_lock.pipelined()
            && let Some(change) = self.merge_pipelined(job, pipelined).await?
        {
            return self.propose(job, change, write_lock).await;
        }
        write_lock
            .until_idle(job.deadline)
            .await
            .map_err(lock_error)?;
        let view = View::of(job.group)?;
        let now = job.group.log_time();
        let idempotency = job.request.idempotency.as_ref();
        let SessionKey { tenant, session } = job.session_key();
        let record = Record::load_shared(&view, job.session_key())?;
        if let Some(outcome) = shard::earlier_outcome(
            &view,
            tenant,
            session,
            record.as_ref(),
            job.tag(),
            idempotency,
            now,
        )? {
            return self.finish_write(job, outcome, None).await;
        }
        if matches!(job.request.op, WriteOp::Create(_) | WriteOp::CreateV1(_)) {
            return Box::pin(self.create(job, &view, now, write_lock)).await;
        }
        if let Some(name) = job.name {
            let checked = self.check_name(job, name, &view, record.as_ref(), now);
            if let Some(end) = Box::pin(checked).await? {
                return Ok(end);
            }
            if record.is_none() && matches!(job.request.op, WriteOp::Put(_)) {
                return Box::pin(self.create(job, &view, now, write_lock)).await;
            }
        }
        let Some(live) = find_live(&view, job.session_key(), record)? else {
            return Ok(RoundResult::Refuse(Refused::NotFound));
        };
        self.leases.may_serve(job.group.id(), live.feed_position)?;
        // Check the scope first: a key must not learn the version of a session that it cannot see.
        if job.request.scope.is_some()
            && !job.is_in_scope(
                &self
                    .documents
                    .open(&view, job.session_key(), &live)
                    .await?
                    .sections,
            )
        {
            return Ok(RoundResult::Refuse(Refused::NotFound));
        }
        if !job.fits_lock(live.sharing(), now) || live.sharing().has_renewable_expired_lock(now) {
            return Box::pin(self.stop_at_lock(job, &view, &live, now)).await;
        }
        let may_give_way =
            job.only_creates() && Expiry::of(&live, job.request.policy.retention, now).is_expired;
        if !may_give_way && let Err(refused) = job.permits(live.version) {
            return Ok(RoundResult::Refuse(refused));
        }
        if job.request.op == WriteOp::Delete {
            return self.delete(job, &live, now).await;
        }
        let merged = self.merge_applied(job, &view, &live, now);
        let changed = timeout_at(job.deadline, pin!(merged)).await;
        let changed = changed.map_err(|_elapsed| TryError::NotReady(NotReadyReason::Timeout))?;
        match changed? {
            Ok(change) if change.is_skipped || change.clean.is_some_and(|it| it.removed == 0) => {
                Box::pin(self.answer_unwritten(job, &live, change)).await
            }
            Ok(change)
                if !live.active_months.contains(Month::of(now)) && !self.is_unbilled(job)? =>
            {
                Box::pin(self.propose_activating(job, change, write_lock, Activity::Use)).await
            }
            Ok(change) => self.propose(job, change, write_lock).await,
            Err(refused) => Ok(RoundResult::Refuse(refused)),
        }
    }
}

pub(crate) fn lock_error(error: LockError) -> TryError {
    match error {
        LockError::Full => too_many_requests(),
        LockError::Timeout => TryError::NotReady(NotReadyReason::Timeout),
    }
}

pub(crate) fn too_many_requests() -> TryError {
    let retry_after = RETRY_AFTER;
    Refused::TooManyRequests { retry_after }.into()
}

//! Runs a command or a query on any group, on this node or another one.
//!
//! Commands that are sent this way may be applied more than once. That has the same effect as once, with one exception:
//! a repeated `GrantCalls` grants calls of a tenant's daily limit that no gateway uses.

use std::sync::Arc;
use std::time::Duration;

use model::calendar::Month;
use model::id::{GroupId, NodeId, SessionId, SessionKey, TenantId};
use model::limits::{INVOICE_CLOSE_DELAY, MAX_BOOKED_ACTIVATIONS, MAX_LIST};
use model::placement;
use model::shard::{
    self, Command, FailoverStep, FeedProgress, LedgerHead, Location, MonthTotal, MoveStep,
    NameErasure, Outcome, Record, ReplicationCounts, ReplicationStep, SessionTransfer, ShardHead,
    TakeoverState, TenantCounters, TenantKeys,
};
use model::tenant::service::minutes_of;
use model::tenant::{ApiKey, MAX_REVISIONS};
use tokio::time::Instant;

use crate::Inner;
use crate::error::{NotReadyReason, TryError};
use crate::read::from_tick_error;
use crate::route::{Links, Target, retry_pause};
use crate::tenancy::{api_keys_of, erasure_of_names};
use crate::view::View;
use crate::wire::{Query, QueryReply, Reply, Request};
use crate::wrap::is_stored_form;
use crate::{failover, list, replication};
use raft::log_time::TimeStatus;
use raft::shard::ShardGroup;

/// Failed minutes in one reply.
const MAX_MINUTES: usize = 1000;
/// The job size of a query that may read much. So it runs on a thread of low priority (`worker_threads.rs`).
const LARGE_QUERY: usize = 1 << 20;

/// Whether applying a command twice has the same effect as once.
pub(super) const fn is_idempotent(command: &Command) -> bool {
    match command {
        Command::Activate { .. }
        | Command::Book(_)
        | Command::DropBooked(_)
        | Command::Correct { .. }
        | Command::GrantCalls(_)
        | Command::ReportCalls(_)
        | Command::SinkAcknowledged { .. }
        | Command::PutChunk { .. }
        | Command::ApiKey(_)
        | Command::RewrapKeys(_)
        | Command::TenantKey(..)
        | Command::Erase(..)
        | Command::Undelete { .. }
        | Command::Restore(..)
        | Command::Replicate(_)
        | Command::TrimRetained { .. }
        | Command::DropChunks { .. }
        | Command::Name(..)
        | Command::Audit(..) => true,
        // A second one would name another epoch.
        Command::Move(_, _, step) => !matches!(step, MoveStep::Prepare(_)),
        Command::Create { .. }
        | Command::Update { .. }
        | Command::Delete { .. }
        | Command::Sweep => false,
    }
}

impl Inner {
    /// Has the group's leader carry out a command. Retries until there is an outcome or the deadline passes.
    pub(super) async fn propose_to_group(
        &self,
        group: GroupId,
        command: &Command,
        deadline: Instant,
    ) -> Result<Outcome, TryError> {
        let mut avoid = Vec::new();
        loop {
            let tried = self.try_propose(group, command, deadline, &mut avoid);
            let error = match tried.await {
                Ok(outcome) => return Ok(outcome),
                Err(error) => error,
            };
            let pause = retry_pause();
            let late = Instant::now() + pause >= deadline;
            // A missing master key only comes when an operator adds it to the file, so retries do not help.
            let lacks_key = error == TryError::NotReady(NotReadyReason::NoMasterKey)
                && !replication::keys_brought(command).is_empty();
            if !error.may_retry() || !self.is_attached() || late || lacks_key {
                return Err(error);
            }
            tokio::time::sleep(pause).await;
        }
    }

    async fn try_propose(
        &self,
        group: GroupId,
        command: &Command,
        deadline: Instant,
        avoid: &mut Vec<NodeId>,
    ) -> Result<Outcome, TryError> {
        let links = self.links()?;
        let until = self.try_deadline(deadline, command.weight());
        let node = match self.leader(&links, group, avoid)? {
            Target::Local(local) => {
                return self.propose_local(&local, command.clone(), until).await;
            }
            Target::Node(node) => node,
        };
        let request = Request::Propose(command.clone(), Self::time_left(until)?);
        let asked = self.ask_leader(&links, node, group, request, until, avoid);
        match asked.await? {
            Reply::Proposed(outcome) => Ok(outcome),
            _ => Err(TryError::NotReady(NotReadyReason::NotUnderstood)),
        }
    }

    /// Proposes a command to a group that this node leads. If the command brings a session, the session's key is
    /// wrapped for transport: it is wrapped again under the tenant's key of this shard, and the session gets its index
    /// tokens.
    pub(super) async fn propose_local(
        &self,
        group: &Arc<dyn ShardGroup>,
        mut command: Command,
        until: Instant,
    ) -> Result<Outcome, TryError> {
        match &mut command {
            Command::Move(tenant, session, MoveStep::Stage(arrival))
            | Command::Restore(tenant, session, _, arrival) => {
                let place = self.tenant_context(group, *tenant, until).await?;
                let SessionTransfer { key, live, .. } = &mut **arrival;
                self.rewrap_and_index(&place, *session, key, live)?;
            }
            Command::Replicate(ReplicationStep::ApplyBatch(batch)) => {
                Box::pin(self.prepare_batch(group, batch, until)).await?;
            }
            Command::Replicate(ReplicationStep::Failover(step)) => {
                if let FailoverStep::AddConflict {
                    session_key,
                    conflict,
                    key,
                    ..
                } = &mut **step
                    && let Some((live, _)) = &mut conflict.content
                {
                    let place = self
                        .tenant_context(group, session_key.tenant, until)
                        .await?;
                    self.rewrap_and_index(&place, session_key.session, key, live)?;
                }
            }
            Command::Undelete { tenant, policy, .. } => {
                policy.replication_kind = self.replication_kind(*tenant)?;
            }
            _ => {}
        }
        if !replication::keys_brought(&command)
            .into_iter()
            .all(|key| is_stored_form(&key.0))
        {
            tracing::error!("refused a session's key that is not wrapped by its tenant's key");
            return Err(TryError::Damaged);
        }
        let guarded = match &command {
            Command::Undelete {
                tenant, session, ..
            } => Some(SessionKey::new(*tenant, *session)),
            Command::Replicate(ReplicationStep::Failover(step)) => match &**step {
                FailoverStep::ResolveConflict { session_key, .. } => Some(*session_key),
                _ => None,
            },
            _ => None,
        };
        let Some(session_key) = guarded else {
            return Ok(group.propose(command, until).await?);
        };
        let record = Record::load(&View::of(group)?, session_key.tenant, session_key.session)?;
        let change = record.as_ref().and_then(Record::feed_position);
        self.may_serve(group.id(), change)?;
        let deleted = match (&command, &record) {
            (Command::Undelete { .. }, Some(Record::Tombstone(it))) => it.restorable.as_ref(),
            _ => None,
        };
        let bytes = deleted.map_or(0, |live| live.plain_bytes);
        let _room = self.admit_bytes(session_key.tenant, None, bytes).await?;
        let outcome = group.propose(command, until).await?;
        if !matches!(outcome, Outcome::Rejected(_)) {
            let backed = Box::pin(self.until_replicated(group, session_key, until)).await;
            // The command is applied, but may be lost with this region.
            backed.map_err(|_silent| TryError::Unknown)?;
        }
        Ok(outcome)
    }

    /// Sends a request to the presumed leader of a group, and remembers what the answer says about the leader.
    pub(super) async fn ask_leader(
        &self,
        links: &Links,
        node: NodeId,
        group: GroupId,
        request: Request,
        until: Instant,
        avoid: &mut Vec<NodeId>,
    ) -> Result<Reply, TryError> {
        match self.ask(links, node, group, request, until).await {
            Ok(reply) => {
                self.learn_leader(group, Some(node));
                Ok(reply)
            }
            Err(error) => {
                let error = error.into_write_error();
                if let TryError::NotLeader(leader) = error {
                    self.learn_leader(group, leader);
                    avoid.clear();
                }
                avoid.push(node);
                Err(error)
            }
        }
    }

    /// Queries the state of a group: on the local replica if there is one, else on another node.
    pub(super) async fn query_group(
        &self,
        group: GroupId,
        query: Query,
        deadline: Instant,
    ) -> Result<QueryReply, TryError> {
        let links = self.links()?;
        if let Some(local) = links.directory.local_replica(group) {
            match self.query_local(&local, &query, deadline).await {
                Err(error) if error.may_retry() || error == TryError::Damaged => {}
                end => return end,
            }
        }
        let asked = |timeout: Duration| Request::Query(query.clone(), timeout);
        match self.ask_replicas(&links, group, asked, deadline).await? {
            Reply::Queried(queried) => Ok(queried),
            _ => Err(TryError::NotReady(NotReadyReason::NotUnderstood)),
        }
    }

    /// Queries the local replica. The answer shows every write that was acknowledged before the query.
    pub(super) async fn query_local(
        &self,
        group: &Arc<dyn ShardGroup>,
        query: &Query,
        deadline: Instant,
    ) -> Result<QueryReply, TryError> {
        let timeout = Self::time_left(deadline)?.min(self.config.barrier_timeout);
        group.barrier(timeout).await?;
        let view = View::of(group)?;
        Ok(match query {
            Query::Unbooked(tenant) => QueryReply::Unbooked(shard::unbooked_activations(
                &view,
                Some(*tenant),
                None,
                MAX_BOOKED_ACTIVATIONS,
            )?),
            Query::Month(tenant, month) => {
                let view = view_with_month_closed(group, view, *month, deadline).await?;
                QueryReply::Month(month_total(&view, *tenant, *month)?)
            }
            Query::Records(tenant, after, limit) => QueryReply::Records(
                shard::ledger_records(&view, *tenant, *after, *limit)?,
                LedgerHead::load(&view, *tenant)?,
            ),
            Query::Audit(tenant, after, limit) => QueryReply::Audit(
                shard::audit_records(&view, *tenant, *after, *limit)?,
                shard::audit_head(&view, *tenant)?,
            ),
            Query::LiveBytes(tenant) => {
                QueryReply::LiveBytes(TenantCounters::load(&view, *tenant)?.bytes)
            }
            Query::AuditRemoved(tenant) => {
                QueryReply::AuditRemoved(shard::removed_audit_records(&view, *tenant)?)
            }
            Query::Days(tenant, span) => {
                QueryReply::Days(shard::daily_figures(&view, *tenant, span.0, span.1)?)
            }
            Query::Calls(tenant, span) => {
                QueryReply::Calls(shard::daily_calls(&view, *tenant, span.0, span.1)?)
            }
            Query::BadMinutes(tenant, month) => {
                let (tenant, span) = (*tenant, minutes_of(*month));
                let query =
                    move || shard::failed_minutes(&view, tenant, span.0, span.1, MAX_MINUTES);
                QueryReply::BadMinutes(self.worker_threads.run(LARGE_QUERY, query).await??)
            }
            Query::Revisions(tenant, session) => {
                let session_key = SessionKey::new(*tenant, *session);
                self.until_acknowledged(group, session_key, deadline)
                    .await?;
                let most = usize::try_from(MAX_REVISIONS).unwrap_or(usize::MAX);
                QueryReply::Revisions(shard::revisions(&view, session_key, most)?)
            }
            Query::Location(tenant, session) => {
                QueryReply::Location(Location::of(&view, SessionKey::new(*tenant, *session))?)
            }
            Query::ApiKey(hash) => {
                let key = ApiKey::load(&view, *hash)?;
                QueryReply::ApiKeys(key.into_iter().map(|key| (*hash, key)).collect())
            }
            Query::ApiKeys(tenant) => QueryReply::ApiKeys(api_keys_of(&view, *tenant)?),
            Query::Erasure(tenant, None)
                if group.id() == placement::directory_group(self.region) =>
            {
                QueryReply::Erasure(erasure_of_names(&view, *tenant)?)
            }
            Query::Names(query) => {
                QueryReply::Names(self.convert_names_here(group, query, deadline).await?)
            }
            Query::Erasure(tenant, session) => {
                QueryReply::Erasure(shard::erasure(&view, *tenant, *session)?)
            }
            Query::NameErasure(key) => QueryReply::NameErasure(NameErasure::of(&view, *key)?),
            Query::TenantKeys(tenant) => {
                let keys = TenantKeys::load(&view, *tenant)?.keys.into_iter();
                QueryReply::TenantKeys(keys.map(|(number, _)| number).collect())
            }
            Query::Ids(..)
            | Query::FeedProgress(..)
            | Query::LastChange
            | Query::TakenOver(_)
            | Query::ReplicaCount(_)
            | Query::Conflicts(..)
            | Query::Conflicting(_)
            | Query::LocationAfterMove(..) => {
                self.query_replication(group, &view, query, deadline)
                    .await?
            }
            Query::Analytics(tenant) => {
                let now = group.log_time().max(ShardHead::load(&view)?.log_time);
                QueryReply::Analytics(Box::new(self.analytics_here(view, *tenant, now).await?))
            }
        })
    }
}

impl Inner {
    async fn query_ids(
        &self,
        view: View,
        tenant: TenantId,
        after: Option<SessionId>,
        count: usize,
    ) -> Result<QueryReply, TryError> {
        let query = move || list::ids(&view, tenant, after, count);
        let (ids, read_to) = self.worker_threads.run(LARGE_QUERY, query).await??;
        Ok(QueryReply::Ids(ids, read_to))
    }

    /// Answers queries about geo-replication and failover.
    async fn query_replication(
        &self,
        group: &Arc<dyn ShardGroup>,
        view: &View,
        query: &Query,
        deadline: Instant,
    ) -> Result<QueryReply, TryError> {
        Ok(match query {
            Query::Ids(tenant, after, count) => {
                self.query_ids(view.clone(), *tenant, *after, *count)
                    .await?
            }
            Query::FeedProgress(region, shard) => {
                QueryReply::FeedProgress(FeedProgress::load(view, *region, *shard)?)
            }
            // Without a lease, another region may have taken over and written since.
            Query::LastChange if !self.holds_lease_if_needed() => {
                return Err(TryError::NotReady(NotReadyReason::NoRegionLease));
            }
            Query::LastChange => QueryReply::LastChange(ShardHead::load(view)?.changes),
            Query::TakenOver(region) => QueryReply::TakenOver(
                TakeoverState::load(view, *region)?,
                ShardHead::load(view)?.changes,
            ),
            Query::ReplicaCount(tenant) => {
                QueryReply::LastChange(ReplicationCounts::load(view, *tenant)?.replicas)
            }
            Query::Conflicts(tenant, session) => QueryReply::Conflicts(
                failover::conflict_summaries(view, SessionKey::new(*tenant, *session))?,
            ),
            Query::Conflicting(tenant) => {
                QueryReply::Conflicting(shard::sessions_with_conflicts(view, *tenant, MAX_LIST)?)
            }
            Query::LocationAfterMove(tenant, session) => {
                let key = SessionKey::new(*tenant, *session);
                self.until_move_known(group, key, deadline).await?;
                QueryReply::Location(Location::of(view, key)?)
            }
            _ => return Err(TryError::NotReady(NotReadyReason::NotUnderstood)),
        })
    }
}

/// The totals of a month, and whether it is closed.
fn month_total(view: &View, tenant: TenantId, month: Month) -> Result<MonthTotal, TryError> {
    let now = ShardHead::load(view)?.log_time;
    Ok(MonthTotal {
        closed: shard::is_closed(month, now),
        ..MonthTotal::load(view, tenant, month)?
    })
}

/// A view in which the month is closed if it is over by the leader's time. Rows that are applied later then belong to
/// another invoice. A follower may show the month as open a little longer.
async fn view_with_month_closed(
    group: &Arc<dyn ShardGroup>,
    view: View,
    month: Month,
    deadline: Instant,
) -> Result<View, TryError> {
    let end = month.end().plus(INVOICE_CLOSE_DELAY);
    let is_over = group.is_leader() && group.time_status(end) == TimeStatus::Passed;
    if !is_over || ShardHead::load(&view)?.log_time >= end {
        return Ok(view);
    }
    group
        .advance(end, deadline)
        .await
        .map_err(from_tick_error)?;
    View::of(group)
}

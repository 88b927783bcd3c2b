//! Answers the requests of other nodes. It never forwards a request: if this node cannot answer, it returns an error,
//! and the asking node tries another one.

mod questions;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use interface::{NoPermit, ReadReply, WriteRequest};
use model::id::{GroupId, NodeId, SessionKey};
use model::limits::MAX_NOT_AFTER;
use tokio::time::Instant;

use crate::error::{NotReadyReason, TryError};
use crate::parts::Parts;
use crate::routing::proposer::is_idempotent;
use crate::routing::shards::Shard;
use crate::routing::wire::name_check::NameCheck;
use crate::routing::wire::sharing::share_op;
use crate::routing::wire::{Reply, Request};
use crate::sessions::shard_writer::WriteJob;
use raft_api::shard::ShardGroup;

impl Parts {
    /// See [`raft_api::shard::ServiceHandler::handle`].
    pub(crate) async fn handle(&self, from: NodeId, group: GroupId, body: &Bytes) -> Bytes {
        let reply = match self.carry_out(from, group, body).await {
            Ok(reply) => reply,
            Err(error) => Reply::Failed(error),
        };
        let bytes = reply.weight();
        let encoded = self
            .core
            .node
            .worker_threads
            .run(bytes, move || reply.encode())
            .await;
        encoded.unwrap_or_else(|error| Reply::Failed(error).encode())
    }

    async fn carry_out(
        &self,
        from: NodeId,
        group: GroupId,
        body: &Bytes,
    ) -> Result<Reply, TryError> {
        let links = self.core.node.links()?;
        let (request, slots) = Request::decode(body)?.take_slots()?;
        if let Request::Node(ask) = request {
            let _admitted = self.peer_admission.admit(0).ok_or(TryError::Busy)?;
            return Ok(Reply::Node(self.answer_node_request(&ask).await?));
        }
        let local = links.directory.local_replica(group);
        let local = local.ok_or(TryError::NotReady(NotReadyReason::Unreachable))?;
        let bytes = request.weight();
        let admission = match request {
            Request::Await(..) => &self.peer_waits,
            _ => &self.peer_admission,
        };
        let _admitted = admission.admit(bytes).ok_or(TryError::Busy)?;
        let key = match &request {
            Request::Write(it, _) | Request::WriteNamed(it, ..) if share_op(it).is_none() => {
                Some(SessionKey::new(it.tenant, it.session))
            }
            Request::Read(it) if !*it.unbilled => Some(SessionKey::new(it.tenant, it.session)),
            _ => None,
        };
        let is_load = matches!(&request, Request::Read(it) if *it.is_cached_load);
        let reply = self
            .answer_request(&local, Shard { group, slots }, request)
            .await?;
        // A remote watch polls again and again for a version that it knows. The session does not move for that.
        let is_use = is_load || !matches!(reply, Reply::Read(ReadReply::Unchanged { .. }));
        match key.filter(|_| is_use) {
            Some(key) if local.is_leader() => self.core.access_log.note_remote_use(from, key),
            // A node of this region without a replica may read from any other one.
            Some(key) if self.core.access_log.region_of(from) == Some(self.core.node.region) => {
                self.core.access_log.note_local_use(group, key);
            }
            _ => {}
        }
        Ok(reply)
    }

    async fn answer_write(
        &self,
        local: &Arc<dyn ShardGroup>,
        request: &WriteRequest,
        name: Option<&NameCheck>,
        deadline: Instant,
    ) -> Result<Reply, TryError> {
        let job = WriteJob {
            group: local,
            request,
            name,
            deadline,
            permit: &NoPermit,
        };
        // Boxed, or each read from another node would allocate and copy this future.
        let reply = Box::pin(self.shard_writer.write_here(&job)).await?;
        Ok(Reply::Written(Box::new(reply), true))
    }

    async fn answer_request(
        &self,
        local: &Arc<dyn ShardGroup>,
        shard: Shard,
        request: Request,
    ) -> Result<Reply, TryError> {
        let until = |timeout: Duration| Instant::now() + timeout.min(MAX_NOT_AFTER);
        let barrier =
            |time: Duration| local.barrier(time.min(self.core.node.config.barrier_timeout));
        match request {
            Request::Write(request, budget) => {
                self.answer_write(local, &request, None, until(budget))
                    .await
            }
            Request::WriteNamed(request, name, budget) => {
                self.answer_write(local, &request, Some(&name), until(budget))
                    .await
            }
            Request::Binding(request, budget) => {
                let record = self
                    .names
                    .binding_here(local, &request, until(budget))
                    .await?;
                Ok(Reply::Binding(record))
            }
            Request::AwaitReplicated(key, version, budget) => {
                self.shard_writer.check_has_version(local, key, version)?;
                self.shard_writer
                    .until_replicated_here(local, key, until(budget))
                    .await?;
                Ok(Reply::Replicated)
            }
            Request::Read(request) => {
                let deadline = until(request.timeout);
                Ok(Reply::Read(
                    self.reads
                        .read_here(local, &request, deadline, &NoPermit)
                        .await?,
                ))
            }
            Request::ReadCopy(request, alone) => {
                let reply = self.reads.read_own_copy(local, &request, alone).await?;
                reply
                    .map(Reply::Read)
                    .ok_or(TryError::NotReady(NotReadyReason::Stale))
            }
            Request::Count(tenant, timeout) => {
                let count = self
                    .lists
                    .count_here(local, shard, tenant, until(timeout))
                    .await?;
                Ok(Reply::Counted(count))
            }
            Request::List(request) => {
                barrier(request.timeout).await?;
                Ok(Reply::Listed(
                    self.lists.part_here(local, shard, request).await?,
                ))
            }
            Request::ListArrived(request) => {
                barrier(request.timeout).await?;
                let (part, moving) = self.lists.list_arrived_here(local, shard, request).await?;
                Ok(Reply::ListedArrived(part, moving))
            }
            Request::Propose(command, budget) => {
                if !is_idempotent(&command) {
                    return Err(TryError::NotReady(NotReadyReason::NotUnderstood));
                }
                let outcome = self
                    .core
                    .proposer
                    .propose_local(local, command, until(budget))
                    .await?;
                Ok(Reply::Proposed(outcome))
            }
            Request::Query(query) => Ok(Reply::Queried(
                self.answer_query(local, shard.slots, &query).await?,
            )),
            Request::MoveSession(request, budget) => {
                let moved = self.moves.relocate_here(local, request, until(budget));
                Ok(Reply::Relocated(Box::pin(moved).await?))
            }
            Request::Await(key, awaited, time) => {
                let waited = self
                    .shard_writer
                    .wait_here(local, key, &awaited, until(time));
                Ok(Reply::Awaited(Box::pin(waited).await?))
            }
            Request::Node(_) | Request::InSlots(..) => {
                Err(TryError::NotReady(NotReadyReason::NotUnderstood))
            }
        }
    }
}

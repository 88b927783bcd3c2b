//! Typed questions to other nodes: queries of a group's state, and requests to a node.
//!
//! Each is one type, beside the code that asks it. The type has its number on the wire, the type of its answer, and the
//! code that answers it, on this node or on another one. `inbound/questions/` lists the types that a node answers.
//!
//! Nodes of two releases ask each other during an upgrade. So the number and the fields of a type never change, and a new
//! type is asked only once the cluster writes a format that has it.

use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use futures::future::{join_all, try_join_all};
use model::id::{GroupId, NodeId, Slot, TenantId};
use model::placement::SlotRange;
use model::tenant::service::Propagation;
use tokio::time::Instant;

use super::Router;
use crate::error::{NotReadyReason, TryError};
use crate::node::custody::check_custody;
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::routing::deadline::time_left;
use crate::routing::retry::{pause_before_retry, retry_after, with_present_tables};
use crate::routing::shards::{Shard, check_slot};
use crate::routing::wire::encoded::Encoded;
use crate::routing::wire::{NotUnderstood, Reply, Request};
use raft_api::shard::ShardGroup;

/// How long another node has to answer a [`NodeRequest`].
pub(crate) const CONFIRM_TIMEOUT: Duration = Duration::from_millis(800);
/// The job size of a query that may read much. So it runs on a thread of low priority (`worker_threads.rs`).
pub(crate) const LARGE_QUERY: usize = 1 << 20;

/// A query of a group's state. Any replica answers it, and shows every write that was acknowledged before.
pub(crate) trait GroupQuery: Encode + Decode<()> + Send + Sync {
    /// Names the query on the wire.
    const NUMBER: u8;
    /// Names the answer on the wire.
    const ANSWER_NUMBER: u8 = Self::NUMBER;
    /// `false` for a query of a group that has lost its majority: the replica answers with what it has.
    const NEEDS_LEADER: bool = true;
    /// Whether the answer is about all sessions of a shard. Only a replica with the slots of the asked [`Shard`] gives it.
    const SPANS_SLOTS: bool = false;
    /// What the replica answers.
    type Answer: Encode + Decode<()> + Send;
    /// The part of the service that the answer needs.
    type Part: Sync;

    /// The tenant whose own records it reads. Such a query follows them to their present group.
    fn records_of(&self) -> Option<TenantId> {
        None
    }

    /// The one slot that it is about. Such a query follows the slot to its present shard.
    fn slot(&self) -> Option<Slot> {
        None
    }

    /// Answers from a replica on this node.
    fn answer(
        &self,
        part: &Self::Part,
        at: Queried<'_>,
    ) -> impl Future<Output = Result<Self::Answer, TryError>> + Send;
}

/// The replica that answers a query.
pub(crate) struct Queried<'a> {
    pub(crate) group: &'a Arc<dyn ShardGroup>,
    /// The slots that the asking node expects. A query that spans slots must check each later view against them.
    pub(crate) shard: Shard,
    /// Has every write that was acknowledged before the query.
    pub(crate) view: View,
    pub(crate) deadline: Instant,
}

/// A request to a node that is not about a group.
pub(crate) trait NodeRequest: Encode + Decode<()> + Sync {
    /// Names the request on the wire.
    const NUMBER: u8;
    /// The part of the service that carries it out.
    type Part: Sync;

    /// Carries it out on this node. The answer is a number, 0 where the type says nothing else.
    fn answer(&self, part: &Self::Part) -> impl Future<Output = Result<u32, TryError>> + Send;
}

impl Router {
    /// Queries the state of a group: on the local replica if there is one, else on another node.
    pub(crate) async fn query<Q: GroupQuery<Part = LocalNode>>(
        &self,
        shard: impl Into<Shard>,
        query: Q,
        deadline: Instant,
    ) -> Result<Q::Answer, TryError> {
        self.follow(&*self.node, shard.into(), &query, deadline)
            .await
    }

    /// The same for a query whose answer needs another part of the service.
    pub(crate) async fn query_with<Q: GroupQuery>(
        &self,
        part: &Q::Part,
        shard: impl Into<Shard>,
        query: Q,
        deadline: Instant,
    ) -> Result<Q::Answer, TryError> {
        self.follow(part, shard.into(), &query, deadline).await
    }

    /// The answers of several shards. After a split, it gets the `shards` anew and begins again.
    pub(crate) async fn query_all<Q: GroupQuery<Part = LocalNode>>(
        &self,
        shards: &(dyn Fn() -> Result<Vec<Shard>, TryError> + Sync),
        query: &Q,
        deadline: Instant,
    ) -> Result<Vec<(Shard, Q::Answer)>, TryError> {
        let ask = |shard| async move {
            Ok((
                shard,
                self.follow(&*self.node, shard, query, deadline).await?,
            ))
        };
        with_present_tables(&self.node, deadline, || async {
            try_join_all(shards()?.into_iter().map(ask)).await
        })
        .await
    }

    /// The same for callers that do without silent shards. A result is [`TryError::OTHER_SHARD`] only at the deadline.
    pub(crate) async fn query_each<Q: GroupQuery<Part = LocalNode>>(
        &self,
        shards: &(dyn Fn() -> Result<Vec<Shard>, TryError> + Sync),
        query: &Q,
        deadline: Instant,
    ) -> Result<Vec<(Shard, Result<Q::Answer, TryError>)>, TryError> {
        let ask = |shard| async move {
            (
                shard,
                self.follow(&*self.node, shard, query, deadline).await,
            )
        };
        let mut earlier = None;
        loop {
            let answers = join_all(shards()?.into_iter().map(ask)).await;
            let is_outdated = answers
                .iter()
                .any(|(_, answer)| matches!(answer, Err(TryError::OTHER_SHARD)));
            if !is_outdated {
                // The deadline may have cut this round short. Its gaps must not hide the split.
                let has_gaps = answers.iter().any(|(_, answer)| answer.is_err());
                return Ok(earlier.filter(|_| has_gaps).unwrap_or(answers));
            }
            if !pause_before_retry(&self.node, deadline).await {
                return Ok(answers);
            }
            earlier = Some(answers);
        }
    }

    /// Queries a group, or the one to which the query's records or slot have gone.
    async fn follow<Q: GroupQuery>(
        &self,
        part: &Q::Part,
        mut shard: Shard,
        query: &Q,
        deadline: Instant,
    ) -> Result<Q::Answer, TryError> {
        loop {
            match (
                self.query_group(part, shard, query, deadline).await,
                query.slot(),
            ) {
                (Err(TryError::RecordsMoved(to)), _) => shard = to.into(),
                (Err(TryError::OTHER_SHARD), Some(slot)) => {
                    retry_after(&self.node, TryError::OTHER_SHARD, deadline).await?;
                    shard = self.node.links()?.present_group(shard.group, slot)?.into();
                }
                (Err(error @ TryError::NotReady(_)), _) if shard.group.is_records() => {
                    retry_after(&self.node, error, deadline).await?;
                }
                (end, _) => return end,
            }
        }
    }

    async fn query_group<Q: GroupQuery>(
        &self,
        part: &Q::Part,
        Shard { group, slots }: Shard,
        query: &Q,
        deadline: Instant,
    ) -> Result<Q::Answer, TryError> {
        let links = self.node.links()?;
        if let Some(local) = links.directory.local_replica(group) {
            match self.query_local(part, &local, slots, query, deadline).await {
                // No other replica knows more.
                Err(
                    error @ TryError::NotReady(
                        NotReadyReason::RecordsMoving | NotReadyReason::OtherShard,
                    ),
                ) => {
                    return Err(error);
                }
                Err(error) if error.may_retry() || error == TryError::Damaged => {}
                end => return end,
            }
        }
        let asked = |timeout: Duration| {
            Request::Query(Encoded::new(Q::NUMBER, &(&query, timeout))).in_slots(slots)
        };
        match self.ask_replicas(&links, group, asked, deadline).await? {
            Reply::Queried(answer) => Ok(answer.value(Q::ANSWER_NUMBER)?),
            _ => Err(NotUnderstood.into()),
        }
    }

    /// Queries the replica on one node, which may be this one.
    pub(crate) async fn query_node<Q: GroupQuery<Part = LocalNode>>(
        &self,
        node: NodeId,
        group: GroupId,
        query: Q,
        deadline: Instant,
    ) -> Result<Q::Answer, TryError> {
        let links = self.node.links()?;
        if node == links.directory.me() {
            let local = links
                .directory
                .local_replica(group)
                .ok_or(TryError::NotLeader(None))?;
            return self
                .query_local(&*self.node, &local, None, &query, deadline)
                .await;
        }
        let request = Request::Query(Encoded::new(Q::NUMBER, &(&query, time_left(deadline)?)));
        match self.ask(&links, node, group, request, deadline).await {
            Ok(Reply::Queried(answer)) => Ok(answer.value(Q::ANSWER_NUMBER)?),
            Ok(_) => Err(NotUnderstood.into()),
            Err(error) => Err(error.into_read_error()),
        }
    }

    /// Queries a replica on this node.
    pub(crate) async fn query_local<Q: GroupQuery>(
        &self,
        part: &Q::Part,
        group: &Arc<dyn ShardGroup>,
        slots: Option<SlotRange>,
        query: &Q,
        deadline: Instant,
    ) -> Result<Q::Answer, TryError> {
        let timeout = time_left(deadline)?.min(self.node.config.barrier_timeout);
        if Q::NEEDS_LEADER {
            group.barrier(timeout).await?;
        }
        let view = View::of(group)?;
        if let Some(tenant) = query.records_of() {
            check_custody(&view, tenant)?;
        }
        let shard = Shard {
            group: group.id(),
            slots,
        };
        if Q::SPANS_SLOTS {
            shard.check(&view)?;
        }
        if let Some(slot) = query.slot() {
            check_slot(&view, slot)?;
        }
        let at = Queried {
            group,
            shard,
            view,
            deadline,
        };
        query.answer(part, at).await
    }

    /// Sends a request to another node.
    pub(crate) async fn request_node<R: NodeRequest>(
        &self,
        node: NodeId,
        request: &R,
    ) -> Result<u32, TryError> {
        let links = self.node.links()?;
        let deadline = Instant::now() + CONFIRM_TIMEOUT;
        let request = Request::Node(Encoded::new(R::NUMBER, request));
        // The transport needs a known group here, and its value has no effect.
        match self
            .ask(&links, node, GroupId::Meta, request, deadline)
            .await
        {
            Ok(Reply::Node(number)) => Ok(number),
            Ok(_) => Err(NotUnderstood.into()),
            Err(error) => Err(error.into_read_error()),
        }
    }

    /// Sends a request to a node that may be this one.
    pub(crate) async fn request_any_node<R: NodeRequest>(
        &self,
        part: &R::Part,
        node: NodeId,
        request: &R,
    ) -> Result<u32, TryError> {
        if node == self.node.links()?.directory.me() {
            request.answer(part).await
        } else {
            self.request_node(node, request).await
        }
    }

    /// Sends a request to all nodes of all regions, this one included.
    pub(crate) async fn notify_all<R: NodeRequest>(
        &self,
        part: &R::Part,
        request: &R,
    ) -> Propagation {
        let Ok(links) = self.node.links() else {
            return Propagation::default();
        };
        let tell = |node: NodeId| async move {
            (
                node,
                self.request_any_node(part, node, request).await.is_ok(),
            )
        };
        let mut spread = Propagation::default();
        for (node, is_notified) in join_all(links.directory.nodes().into_iter().map(tell)).await {
            if is_notified {
                spread.confirmed.push(node);
            } else {
                spread.missing.push(node);
            }
        }
        spread
    }
}

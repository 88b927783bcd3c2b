//! Chooses the node for a request, and sends the request to it.
//!
//! A node is asked because it leads the group, as far as known, or else because it has a replica. Writes and reads
//! retry by themselves; a query is tried on one replica after another.

pub(crate) mod query;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::id::{GroupId, NodeId};
use model::leadership::preferred_leader;
use parking_lot::RwLock;
use rand::seq::IndexedRandom as _;
use tokio::time::Instant;

use crate::error::{NotReadyReason, TryError};
use crate::node::local_node::LocalNode;
use crate::routing::deadline::time_left;
use crate::routing::links::Links;
use crate::routing::retry::retry_after;
use crate::routing::wire::{Reply, Request};
use raft_api::random;
use raft_api::shard::{PeerError, ShardGroup};

/// Where to send a request.
pub(crate) enum Target {
    Local(Arc<dyn ShardGroup>),
    Node(NodeId),
}

/// How often a waiting call checks whether the group has a new leader.
const LEADER_CHECK: Duration = Duration::from_millis(50);

/// Sends requests to the nodes that have a group.
pub(crate) struct Router {
    node: Arc<LocalNode>,
    leader_hints: RwLock<HashMap<GroupId, NodeId>>,
}

impl Router {
    pub(crate) fn new(node: &Arc<LocalNode>) -> Self {
        Self {
            node: Arc::clone(node),
            leader_hints: RwLock::default(),
        }
    }

    /// The node of the group's leader, as far as known. Otherwise a node with a replica that is not in `avoid`.
    pub(crate) fn leader(
        &self,
        links: &Links,
        group: GroupId,
        avoid: &mut Vec<NodeId>,
    ) -> Result<Target, TryError> {
        match self.known_leader(links, group) {
            Some(Target::Node(node)) if avoid.contains(&node) => {}
            Some(target) => return Ok(target),
            None => {}
        }
        self.any_other(links, group, avoid).map(Target::Node)
    }

    /// The group's leader, as the local replica or an earlier answer names it.
    pub(crate) fn known_leader(&self, links: &Links, group: GroupId) -> Option<Target> {
        let known = match links.directory.local_replica(group) {
            Some(local) if local.is_leader() => return Some(Target::Local(local)),
            local => local.and_then(|local| local.leader()),
        };
        let hint = known.or_else(|| self.leader_hints.read().get(&group).copied());
        hint.filter(|node| *node != links.directory.me())
            .map(Target::Node)
    }

    /// Another node that has a replica and is not in `avoid`. If all are, clears `avoid` and chooses among all.
    pub(crate) fn any_other(
        &self,
        links: &Links,
        group: GroupId,
        avoid: &mut Vec<NodeId>,
    ) -> Result<NodeId, TryError> {
        let me = links.directory.me();
        let mut others = links.directory.replicas(group);
        others.retain(|node| *node != me);
        let fresh: Vec<_> = others
            .iter()
            .filter(|node| !avoid.contains(node))
            .copied()
            .collect();
        if fresh.is_empty() {
            avoid.clear();
        } else {
            others = fresh;
        }
        // The leader is unknown, but it is usually the preferred one. For a read, that node is as good as any other.
        let likely = preferred_leader(group, &links.directory.replicas(group));
        if let Some(likely) = likely.filter(|node| others.contains(node)) {
            return Ok(likely);
        }
        match random::with_rng(|chance| others.choose(chance).copied()) {
            Some(node) => Ok(node),
            // The only replica of a child opens a moment after the table has it.
            None if links.is_child(group) => Err(TryError::OTHER_SHARD),
            None => Err(TryError::NotReady(NotReadyReason::NoQuorum)),
        }
    }

    /// Remembers the leader of a group, or that it is unknown.
    pub(crate) fn learn_leader(&self, group: GroupId, leader: Option<NodeId>) {
        if self.leader_hints.read().get(&group).copied() == leader {
            return;
        }
        let mut hints = self.leader_hints.write();
        match leader {
            Some(leader) => hints.insert(group, leader),
            None => hints.remove(&group),
        };
    }

    /// Sends a request to a node. Gives up early if another node becomes the group's leader.
    pub(crate) async fn ask(
        &self,
        links: &Links,
        to: NodeId,
        group: GroupId,
        request: Request,
        deadline: Instant,
    ) -> Result<Reply, RemoteCallError> {
        self.node.metrics.forwards.increment(1);
        let time = deadline.saturating_duration_since(Instant::now());
        let bytes = request.weight();
        let frame = self
            .node
            .worker_threads
            .run(bytes, move || request.encode())
            .await;
        let frame = frame.map_err(|_stopping| RemoteCallError::NotSent)?;
        let call = links.peers.call(to, group, frame, time);
        let answer = match links.directory.local_replica(group) {
            Some(local) => tokio::select! {
                biased;
                answer = call => answer,
                () = until_other_leader(&local, to) => Err(PeerError::OutcomeUnknown),
            },
            None => call.await,
        };
        let bytes: Bytes = answer.map_err(|error| match error {
            PeerError::NotSent => RemoteCallError::NotSent,
            PeerError::OutcomeUnknown => RemoteCallError::Lost,
        })?;
        match Reply::decode(&bytes) {
            Ok(Reply::Failed(error)) => {
                // The replica may have moved away from the node.
                let is_gone = error == TryError::NotReady(NotReadyReason::Unreachable);
                if is_gone && self.leader_hints.read().get(&group) == Some(&to) {
                    self.learn_leader(group, None);
                }
                Err(RemoteCallError::Failed(error))
            }
            Ok(reply) => Ok(reply),
            Err(_content) => Err(RemoteCallError::Lost),
        }
    }

    /// Sends a request to the presumed leader of a group, and remembers what the answer says about the leader.
    pub(crate) async fn ask_leader(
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
                avoid.extend((error != TryError::OTHER_SHARD).then_some(node));
                Err(error)
            }
        }
    }

    /// Asks nodes that have a replica, one after another, until the deadline or [`TryError::OTHER_SHARD`].
    pub(crate) async fn ask_replicas(
        &self,
        links: &Links,
        group: GroupId,
        request: impl Fn(Duration) -> Request,
        deadline: Instant,
    ) -> Result<Reply, TryError> {
        let mut avoid: Vec<NodeId> = Vec::new();
        loop {
            let node = match self.leader(links, group, &mut avoid)? {
                Target::Node(node) => node,
                Target::Local(_) => self.any_other(links, group, &mut avoid)?,
            };
            let until = self.node.try_deadline(deadline, 0);
            let request = request(time_left(until)?);
            let error = match self.ask(links, node, group, request, until).await {
                Ok(reply) => {
                    if !avoid.is_empty() {
                        // So that the next request does not try the others again.
                        self.learn_leader(group, Some(node));
                    }
                    return Ok(reply);
                }
                Err(RemoteCallError::Failed(error))
                    if !error.may_retry() || error == TryError::OTHER_SHARD =>
                {
                    return Err(error);
                }
                Err(error) => error.into_read_error(),
            };
            if let TryError::NotLeader(leader) = error {
                self.learn_leader(group, leader);
                // The child has opened here since the caller looked, and no other node can answer for its leader.
                if leader == Some(links.directory.me()) && links.is_child(group) {
                    return Err(TryError::OTHER_SHARD);
                }
                // The same after an election in a record group: the caller retries with this node's replica.
                if leader == Some(links.directory.me()) && group.is_records() {
                    return Err(TryError::NotReady(NotReadyReason::NoQuorum));
                }
            }
            avoid.push(node);
            retry_after(&self.node, error, deadline).await?;
        }
    }
}

/// Why another node has not answered.
#[derive(Debug)]
pub(crate) enum RemoteCallError {
    /// The request was not sent, so it changed nothing.
    NotSent,
    /// The request was sent, and may have been carried out.
    Lost,
    /// The node has answered with an error.
    Failed(TryError),
}

impl RemoteCallError {
    /// The error for a request that changes nothing.
    pub(crate) fn into_read_error(self) -> TryError {
        match self {
            Self::NotSent | Self::Lost | Self::Failed(TryError::Unknown) => {
                TryError::NotReady(NotReadyReason::Unreachable)
            }
            Self::Failed(error) => error,
        }
    }

    /// The error for a write.
    pub(crate) fn into_write_error(self) -> TryError {
        match self {
            Self::NotSent => TryError::NotReady(NotReadyReason::Unreachable),
            Self::Lost => TryError::Unknown,
            Self::Failed(error) => error,
        }
    }
}

async fn until_other_leader(local: &Arc<dyn ShardGroup>, node: NodeId) {
    // The node may have been asked although another one leads, so only a change of the leader counts.
    let before = local.leader();
    loop {
        tokio::time::sleep(LEADER_CHECK).await;
        let now = local.leader();
        if now != before && now.is_some_and(|leader| leader != node) {
            return;
        }
    }
}

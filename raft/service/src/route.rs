//! Chooses the node for a request, and sends the request to it.
//!
//! A node is asked because it leads the group, as far as known, or else because it has a replica. Nothing here retries:
//! `client` and `read` do.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::id::{GroupId, NodeId, RegionId, SessionId};
use model::placement;
use model::service::{Refused, permit};
use rand::Rng as _;
use rand::seq::IndexedRandom as _;
use tokio::time::{Instant, timeout};

use crate::Inner;
use crate::error::{NotReadyReason, TryError};
use crate::wire::{Reply, Request};
use model::leadership::preferred_leader;
use raft::random;
use raft::shard::{PeerError, Peers, ShardGroup, Topology};

/// How the service reaches groups and nodes.
#[derive(Clone)]
pub(super) struct Links {
    /// The nodes, regions and groups of the cluster. Not a region's directory group.
    pub(super) directory: Arc<dyn Topology>,
    /// Calls to the services of other nodes.
    pub(super) peers: Arc<dyn Peers>,
}

/// Where to send a request.
pub(super) enum Target {
    Local(Arc<dyn ShardGroup>),
    Node(NodeId),
}

/// A node usually answers within this time, unless it has too much to do or waits for another node.
const USUAL_ANSWER_TIME: Duration = Duration::from_millis(50);
/// How often a waiting call checks whether the group has a new leader.
const LEADER_CHECK: Duration = Duration::from_millis(50);
/// A try has one more second for this many bytes.
const BYTES_PER_SECOND: usize = 4 * 1024 * 1024;

impl Inner {
    pub(super) fn links(&self) -> Result<Links, TryError> {
        let links = self.links.read();
        links
            .clone()
            .ok_or(TryError::NotReady(NotReadyReason::Starting))
    }

    /// Whether retries make sense. A node that starts or stops fails at once, so that its client asks another one.
    pub(super) fn is_attached(&self) -> bool {
        self.links.read().is_some()
    }

    /// Whether this node is an edge. `false` until the service is attached.
    pub(super) fn is_edge(&self) -> bool {
        self.links().is_ok_and(|links| links.directory.is_edge())
    }

    /// Refuses on an edge what needs the master key.
    pub(super) fn refuse_on_edge(&self) -> Result<(), TryError> {
        if self.is_edge() {
            let why =
                "an edge has no master key: ask the admin listener of a node that stores sessions";
            return Err(Refused::Invalid(why.to_owned()).into());
        }
        Ok(())
    }

    /// The group that has a session, in this region or another one, as far as this node knows.
    pub(super) fn group_of(&self, links: &Links, session: SessionId) -> Result<GroupId, TryError> {
        let home = self.home_cache.of(session);
        Self::group_in_region(
            links,
            session,
            home.unwrap_or_else(|| session.birth_region()),
        )
    }

    /// The group that has a session if the session lives in region `home`. "Not found" if there is no such region.
    pub(super) fn group_in_region(
        links: &Links,
        session: SessionId,
        home: RegionId,
    ) -> Result<GroupId, TryError> {
        let (region, shards) = links.directory.region();
        let shards = match home == region {
            true => Some(shards),
            false => {
                let regions = links.directory.regions();
                let found = regions.iter().find(|(region, _)| *region == home);
                found.map(|(_, shards)| *shards)
            }
        };
        let shards = shards.filter(|_| session.is_well_formed());
        let shards = shards.ok_or(Refused::NotFound)?;
        Ok(placement::group_in_region(session, home, shards))
    }

    /// The deadline of one try that moves this many bytes.
    pub(super) fn try_deadline(&self, deadline: Instant, bytes: usize) -> Instant {
        let moving = Duration::from_secs(u64::try_from(bytes / BYTES_PER_SECOND).unwrap_or(0));
        deadline.min(Instant::now() + self.config.try_timeout + moving)
    }

    /// The node of the group's leader, as far as known. Otherwise a node with a replica that is not in `avoid`.
    pub(super) fn leader(
        &self,
        links: &Links,
        group: GroupId,
        avoid: &mut Vec<NodeId>,
    ) -> Result<Target, TryError> {
        let me = links.directory.me();
        let local = links.directory.local_replica(group);
        if let Some(local) = &local
            && local.is_leader()
        {
            return Ok(Target::Local(Arc::clone(local)));
        }
        let known = local.as_ref().and_then(|local| local.leader());
        let hint = known.or_else(|| self.leader_hints.read().get(&group).copied());
        if let Some(hint) = hint
            && hint != me
            && !avoid.contains(&hint)
        {
            return Ok(Target::Node(hint));
        }
        self.any_other(links, group, avoid).map(Target::Node)
    }

    /// Another node that has a replica and is not in `avoid`. If all are, clears `avoid` and chooses among all.
    pub(super) fn any_other(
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
        random::with_rng(|chance| others.choose(chance).copied())
            .ok_or(TryError::NotReady(NotReadyReason::NoQuorum))
    }

    /// Remembers the leader of a group, or that it is unknown.
    pub(super) fn learn_leader(&self, group: GroupId, leader: Option<NodeId>) {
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
    pub(super) async fn ask(
        &self,
        links: &Links,
        to: NodeId,
        group: GroupId,
        request: Request,
        deadline: Instant,
    ) -> Result<Reply, RemoteCallError> {
        self.metrics.forwards.increment(1);
        let time = deadline.saturating_duration_since(Instant::now());
        let bytes = request.weight();
        let frame = self
            .worker_threads
            .run(bytes, move || request.encode())
            .await;
        let frame = frame.map_err(|_stopping| RemoteCallError::NotSent)?;
        let call = links.peers.call(to, group, frame, time);
        let answer = pin!(async {
            match links.directory.local_replica(group) {
                Some(local) => tokio::select! {
                    biased;
                    answer = call => answer,
                    () = until_other_leader(&local, to) => Err(PeerError::OutcomeUnknown),
                },
                None => call.await,
            }
        });
        let answer = self.without_permit(group, answer).await;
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

    /// Waits for another node's answer. While the answer comes from far away, the request releases its run permit. So
    /// it does for a node of this region that takes longer than [`USUAL_ANSWER_TIME`], because that node is then
    /// waiting for another one itself.
    async fn without_permit<T>(
        &self,
        group: GroupId,
        mut answer: Pin<&mut impl Future<Output = T>>,
    ) -> T {
        if !self.has_other_regions() {
            return answer.await;
        }
        let is_near = matches!(group, GroupId::Shard(region, _) if region == self.region);
        if is_near && let Ok(answer) = timeout(USUAL_ANSWER_TIME, answer.as_mut()).await {
            return answer;
        }
        let _left = permit::release_while_waiting();
        answer.await
    }
}

/// Why another node has not answered.
#[derive(Debug)]
pub(super) enum RemoteCallError {
    /// The request was not sent, so it changed nothing.
    NotSent,
    /// The request was sent, and may have been carried out.
    Lost,
    /// The node has answered with an error.
    Failed(TryError),
}

impl RemoteCallError {
    /// The error for a request that changes nothing.
    pub(super) fn into_read_error(self) -> TryError {
        match self {
            Self::NotSent | Self::Lost | Self::Failed(TryError::Unknown) => {
                TryError::NotReady(NotReadyReason::Unreachable)
            }
            Self::Failed(error) => error,
        }
    }

    /// The error for a write.
    pub(super) fn into_write_error(self) -> TryError {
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

/// A random pause of 5 to 50 ms. Requests that wait for the same event then do not all return at once.
pub(super) fn retry_pause() -> Duration {
    Duration::from_millis(random::with_rng(|chance| chance.random_range(5..=50)))
}

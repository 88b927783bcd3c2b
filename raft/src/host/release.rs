//! The question whether a replica may be deleted, and the leader's answer (`departure/`).

use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use futures::future::join_all;
use model::codec;
use model::id::NodeId;
use openraft::async_runtime::watch::WatchReceiver as _;

use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::lifecycle::Lifecycle;
use super::links::Links;
use super::local_node::LocalNode;
use super::replicas::Replicas;
use crate::kinds;
use crate::replica::Replica;
use crate::transport::{Call, Lane, RemoteError, Request};

/// How long a leader has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a leader waits for its voters to acknowledge what is committed.
const HOLD_TIMEOUT: Duration = Duration::from_millis(300);
/// Between two checks of that.
const HOLD_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// A leader's permission to delete a replica.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(super) struct Release {
    /// The leader's term and node.
    pub(super) leadership: (u64, u64),
    /// The commit index. A majority of the group's voters holds all entries up to it.
    pub(super) index: u64,
}

/// Asks leaders for the release of replicas, and answers as a leader.
pub(super) struct Releases {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    cluster: Arc<ClusterView>,
    links: Arc<Links>,
    replicas: Arc<Replicas>,
}

impl Releases {
    pub(super) fn new(core: &Core) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            lifecycle: Arc::clone(&core.lifecycle),
            cluster: Arc::clone(&core.cluster),
            links: Arc::clone(&core.links),
            replicas: Arc::clone(&core.replicas),
        })
    }

    /// Asks the nodes that have the group on record. Only its leader can release the replica, unless the group was
    /// given up.
    pub(super) async fn ask(&self, replica: &Replica) -> Option<Release> {
        let group = replica.parts.group;
        if self.cluster.map().is_dropped(group) {
            return Some(Release {
                leadership: (0, 0),
                index: 0,
            });
        }
        let nodes = self.cluster.map().replicas.get(&group)?.clone();
        let ask_node = |node: NodeId| async move {
            let call = Call {
                lane: Lane::Control,
                kind: kinds::RELEASE,
                group,
                body: Bytes::new(),
                timeout: ANSWER_TIMEOUT,
            };
            let answer = self.links.transport().peer(node).call(call).await.ok()?;
            codec::decode::<Release>(&answer).ok()
        };
        let others = nodes
            .into_iter()
            .filter(|node| *node != self.node.me && !self.cluster.is_edge(*node));
        let mut releases = join_all(others.map(ask_node)).await.into_iter().flatten();
        releases.find(|release| release.index >= replica.parts.progress.applied_index())
    }

    /// Answers [`Releases::ask`].
    pub(super) async fn answer(&self, request: &Request) -> Result<Bytes, RemoteError> {
        let refusal = || RemoteError::code(kinds::NOT_DONE);
        let opened = self
            .replicas
            .open_replica(request.group)
            .ok_or_else(refusal)?;
        let replica = &opened.replica;
        let term = replica.term();
        if !replica.role().is_ready_leader || replica.members().contains(&request.from) {
            return Err(refusal());
        }
        let visible = replica
            .read_index()
            .await
            .map_err(|_not_confirmed| refusal())?;
        let deadline = tokio::time::Instant::now() + HOLD_TIMEOUT;
        loop {
            if let Some(release) =
                release(replica, request.from, visible).filter(|it| it.leadership.0 == term)
            {
                return Ok(codec::encode(&release));
            }
            if tokio::time::Instant::now() >= deadline
                || !self.lifecycle.pause(HOLD_CHECK_INTERVAL).await
            {
                return Err(refusal());
            }
        }
    }
}

/// The release of `node`, if the committed members do not include it, and a majority of the voters answer and hold
/// that membership and all entries up to `visible`.
fn release(replica: &Replica, node: NodeId, visible: u64) -> Option<Release> {
    let responsive = replica.responsive_members();
    let metrics = replica.parts.raft.metrics();
    let metrics = metrics.borrow_watched();
    let (members, matched) = (&metrics.membership_config, metrics.replication.as_ref()?);
    let is_committed = metrics.committed_membership_config.log_id() == members.log_id();
    let index = visible.max(members.log_id().as_ref()?.index);
    let holds = |voter: &u64| {
        let reaches = matched
            .get(voter)
            .copied()
            .flatten()
            .is_some_and(|id| id.index >= index);
        reaches && (*voter == replica.parts.me.0 || responsive.contains(&NodeId(*voter)))
    };
    let has_majority = |voters: &std::collections::BTreeSet<u64>| {
        voters.iter().filter(|it| holds(it)).count() * 2 > voters.len()
    };
    let is_held = members
        .membership()
        .get_joint_config()
        .iter()
        .all(has_majority);
    let is_member = members.membership().get_node(&node.0).is_some();
    let leader = metrics.vote.leader_id;
    let leadership = (leader.term, leader.node_id);
    (is_committed && is_held && !is_member).then_some(Release { leadership, index })
}

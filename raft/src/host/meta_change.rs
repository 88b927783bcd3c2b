//! Proposes a change of the meta group to its leader, whichever node that is.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::codec;
use model::id::NodeId;
use model::meta::{MetaCommand, MetaOutcome};
use tokio::time::Instant;

use super::change_error::ClusterChangeError;
use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::lifecycle::Lifecycle;
use super::local_node::LocalNode;
use super::permission;
use super::relay::Relay;
use super::replicas::Replicas;
use crate::kinds;
use crate::transport::Call;

/// For how long a change of the meta group is tried.
pub(super) const META_TIMEOUT: Duration = Duration::from_secs(10);
/// Between two tries.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Sends changes to the meta group's leader.
pub(super) struct MetaChanges {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    cluster: Arc<ClusterView>,
    replicas: Arc<Replicas>,
    relay: Arc<Relay>,
}

impl MetaChanges {
    pub(super) fn new(core: &Core, relay: &Arc<Relay>) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            lifecycle: Arc::clone(&core.lifecycle),
            cluster: Arc::clone(&core.cluster),
            replicas: Arc::clone(&core.replicas),
            relay: Arc::clone(relay),
        })
    }

    /// Has the meta group's leader make a change, whichever node that is. An edge sends only changes that it may
    /// propose.
    pub(super) async fn propose(
        &self,
        command: MetaCommand,
    ) -> Result<MetaOutcome, ClusterChangeError> {
        if self.cluster.is_edge(self.node.me)
            && !permission::edge_may_propose(self.node.me, &command)
        {
            return Err(ClusterChangeError::Refused(permission::REFUSAL.to_owned()));
        }
        if self.node.format.applied() < command.first_format() {
            return Err(ClusterChangeError::Upgrading);
        }
        let deadline = Instant::now() + META_TIMEOUT;
        let body = codec::encode(&command);
        while Instant::now() < deadline {
            if let Some(outcome) = self.propose_once(&command, &body, deadline).await {
                return match outcome {
                    MetaOutcome::Refused(reason) => Err(ClusterChangeError::Refused(reason)),
                    other => Ok(other),
                };
            }
            if !self.lifecycle.pause(RETRY_INTERVAL).await {
                break;
            }
        }
        Err(ClusterChangeError::NoAnswer)
    }

    async fn propose_once(
        &self,
        command: &MetaCommand,
        body: &Bytes,
        deadline: Instant,
    ) -> Option<MetaOutcome> {
        let meta = self.replicas.meta()?;
        let leader = meta.replica.role().leader;
        match leader {
            Some(leader) if leader == self.node.me => {
                meta.propose(command.clone(), deadline).await.ok()
            }
            Some(leader) => self.send_to(leader, body).await,
            // A node that has just joined does not know the leader, so it asks all others.
            None => {
                for node in self.cluster.other_nodes() {
                    if let Some(outcome) = self.send_to(node, body).await {
                        return Some(outcome);
                    }
                }
                None
            }
        }
    }

    /// Sends an encoded [`MetaCommand`] to a node. `None` if no outcome comes back, as from a node that does not lead.
    pub(super) async fn send_to(&self, node: NodeId, body: &Bytes) -> Option<MetaOutcome> {
        let call = Call::control(kinds::META, body.clone(), Duration::from_secs(5));
        let answer = self.relay.call(node, call).await.ok()?;
        codec::decode(&answer).ok()
    }
}

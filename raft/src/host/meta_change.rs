//! Proposes a change of the meta group to its leader, whichever node that is.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::codec;
use model::id::NodeId;
use model::meta::{MetaCommand, MetaOutcome};
use tokio::time::Instant;

use super::admit::ClusterChangeError;
use super::inner::Inner;
use super::{permission, relay};
use crate::kinds;
use crate::transport::Call;

/// For how long a change of the meta group is tried.
pub(super) const META_TIMEOUT: Duration = Duration::from_secs(10);
/// Between two tries.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Has the meta group's leader make a change, whichever node that is. An edge sends only changes that it may propose.
pub(crate) async fn propose(
    inner: &Arc<Inner>,
    command: MetaCommand,
) -> Result<MetaOutcome, ClusterChangeError> {
    if inner.is_edge(inner.me) && !permission::edge_may_propose(inner.me, &command) {
        return Err(ClusterChangeError::Refused(permission::REFUSAL.to_owned()));
    }
    if inner.format.applied() < command.first_format() {
        return Err(ClusterChangeError::Upgrading);
    }
    let deadline = Instant::now() + META_TIMEOUT;
    let body = codec::encode(&command);
    while Instant::now() < deadline {
        if let Some(outcome) = propose_once(inner, &command, &body, deadline).await {
            return match outcome {
                MetaOutcome::Refused(reason) => Err(ClusterChangeError::Refused(reason)),
                other => Ok(other),
            };
        }
        if !inner.pause(RETRY_INTERVAL).await {
            break;
        }
    }
    Err(ClusterChangeError::NoAnswer)
}

async fn propose_once(
    inner: &Arc<Inner>,
    command: &MetaCommand,
    body: &Bytes,
    deadline: Instant,
) -> Option<MetaOutcome> {
    let meta = inner.meta()?;
    let leader = meta.replica.role().leader;
    match leader {
        Some(leader) if leader == inner.me => meta.propose(command.clone(), deadline).await.ok(),
        Some(leader) => send_to(inner, leader, body).await,
        // A node that has just joined does not know the leader, so it asks all others.
        None => {
            for node in inner.other_nodes() {
                if let Some(outcome) = send_to(inner, node, body).await {
                    return Some(outcome);
                }
            }
            None
        }
    }
}

/// Sends an encoded [`MetaCommand`] to a node. `None` if no outcome comes back, as from a node that does not lead.
pub(super) async fn send_to(inner: &Arc<Inner>, node: NodeId, body: &Bytes) -> Option<MetaOutcome> {
    let call = Call::control(kinds::META, body.clone(), Duration::from_secs(5));
    let answer = relay::call(inner, node, call).await.ok()?;
    codec::decode(&answer).ok()
}

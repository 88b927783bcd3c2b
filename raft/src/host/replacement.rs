//! Decides whether a joining node may take the place of another one, which is then removed for good.
//!
//! Only a silent node of the same role and region is replaced. So a token, which may be limited to a role and a region,
//! removes no node that it could not admit, and a wrong id in a configuration removes no healthy node.

use std::sync::Arc;
use std::time::Duration;

use model::id::{NodeId, RegionId};
use model::meta::{NodePhase, NodeRole};
use tokio::time::Instant;

use super::inner::Inner;
use super::{permission, probe};

/// Begins the reason of each refused replacement, after which a joining node asks no other seed. It is part of the
/// protocol and never changes. It is no error code, because released nodes would not take a new code for a refusal.
pub const REPLACEMENT_REFUSED: &str = "no node is replaced: ";

/// How long the node has to answer a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long other nodes may still report a node that has just ended: three missed probes, and one more for the report.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(4);
/// Between two looks at these reports.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The node that has to leave for a new one with this role and region. `None` if `old` is leaving or has left. The
/// error is the reason of the refusal.
pub(super) async fn node_to_remove(
    inner: &Arc<Inner>,
    old: NodeId,
    role: NodeRole,
    region: RegionId,
) -> Result<Option<NodeId>, String> {
    if inner.is_removed(old) {
        return Ok(None);
    }
    check_kind(inner, old, role, region)?;
    if inner.phase(old) == Some(NodePhase::Leaving) {
        return Ok(None);
    }
    if is_alive(inner, old).await {
        return Err(format!(
            "{REPLACEMENT_REFUSED}node {old} still answers; stop it first, or correct cluster.join.replaces"
        ));
    }
    Ok(Some(old))
}

/// Refuses a new node whose role or region is not that of the node whose place it takes.
pub(super) fn check_kind(
    inner: &Inner,
    old: NodeId,
    role: NodeRole,
    region: RegionId,
) -> Result<(), String> {
    let map = inner.map();
    let Some(record) = map.nodes.get(&old) else {
        return Err(format!(
            "{REPLACEMENT_REFUSED}there is no node {old}; `pspd cluster status` shows the ids"
        ));
    };
    if (record.role, record.region) == (role, region) {
        return Ok(());
    }
    let (was, is) = (kind(record.role, record.region), kind(role, region));
    Err(format!(
        "{REPLACEMENT_REFUSED}node {old} is {was}, so {is} cannot replace it; correct cluster.role, \
         cluster.region or cluster.join.replaces"
    ))
}

fn kind(role: NodeRole, region: RegionId) -> String {
    let role = match role {
        NodeRole::Store => "a storage node",
        NodeRole::Edge => "an edge",
    };
    format!("{role} of region {}", region.get())
}

/// Whether a node answers this one, or any node that stores sessions and that this one reaches.
async fn is_alive(inner: &Arc<Inner>, node: NodeId) -> bool {
    let deadline = Instant::now() + SILENCE_TIMEOUT;
    if node == inner.me || probe::is_answering(inner, node, PROBE_TIMEOUT).await {
        return true;
    }
    while is_reached_by_others(inner, node) {
        if Instant::now() >= deadline || !inner.pause(POLL_INTERVAL).await {
            return true;
        }
    }
    false
}

fn is_reached_by_others(inner: &Inner, node: NodeId) -> bool {
    let (map, peers) = (inner.map(), inner.peers.lock());
    peers.iter().any(|(other, peer)| {
        permission::stores_sessions(&map, *other)
            && peer.answered_recently
            && peer.reachable_nodes.contains(&node)
    })
}

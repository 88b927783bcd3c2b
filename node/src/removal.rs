//! Removals that the cluster would survive, but that an operator hardly means. They need `--force`.

use api::credentials::ClusterCredentials;
use model::id::NodeId;
use model::meta::{MetaState, NodePhase, NodeRole};

/// Why `node` should stay.
pub(crate) fn objection(
    map: &MetaState,
    node: NodeId,
    reports: &ClusterCredentials,
) -> Option<String> {
    let record = map
        .nodes
        .get(&node)
        .filter(|record| record.role == NodeRole::Store)?;
    let staying = || {
        map.nodes.iter().filter(|(id, other)| {
            **id != node && other.role == NodeRole::Store && other.phase != NodePhase::Leaving
        })
    };
    // `None` for a node that is silent, or runs an older program.
    let has_key = |id: &NodeId| {
        let report = reports.nodes.iter().find(|report| report.node == id.0);
        report.map(|report| report.admits.is_some())
    };
    let may_be_last_holder = match has_key(&node) {
        Some(has) => has && staying().all(|(id, _)| has_key(id) != Some(true)),
        None => staying().all(|(id, _)| has_key(id) == Some(false)),
    };
    match staying()
        .filter(|(_, other)| other.region == record.region)
        .count()
    {
        // The host refuses that.
        0 => None,
        1 => Some(format!(
            "node {node} cannot leave: its region would have one node, and each session a single disk. Let another node join first, or use `--force`"
        )),
        _ if may_be_last_holder => Some(format!(
            "node {node} cannot leave: no other node that answers has `ca.key`, so none could join any more. Copy that file to another node first, or use `--force`"
        )),
        _ => None,
    }
}

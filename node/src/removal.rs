//! Removals that the cluster would survive, but that an operator hardly means. They need `--force`.

use model::id::NodeId;
use model::meta::{MetaState, NodePhase, NodeRole};

/// Why `node` should stay. `admitting` has the nodes that are known to have `ca.key`.
pub(crate) fn objection(map: &MetaState, node: NodeId, admitting: &[NodeId]) -> Option<String> {
    let record = map
        .nodes
        .get(&node)
        .filter(|record| record.role == NodeRole::Store && record.phase != NodePhase::Leaving)?;
    let staying = || {
        map.nodes.iter().filter(|(id, other)| {
            **id != node && other.role == NodeRole::Store && other.phase != NodePhase::Leaving
        })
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
        _ if admitting.contains(&node) && !staying().any(|(id, _)| admitting.contains(id)) => {
            Some(format!(
                "node {node} cannot leave: no other node that answers has `ca.key`, so none could join any more. Copy that file to another node first, or use `--force`"
            ))
        }
        _ => None,
    }
}

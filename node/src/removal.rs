//! Removals that the cluster would survive, but that an operator hardly means. They need `--force`.

use std::collections::BTreeMap;

use api::credentials::ClusterCredentials;
use model::id::NodeId;
use model::meta::{MetaState, NodePhase, NodeRole};
use model::status::ClusterStatus;

/// Whether each node that answers has `ca.key`. One with a program before 0.10.0 does not say, and counts as if it had.
pub(crate) fn holders(
    status: &ClusterStatus,
    reports: &ClusterCredentials,
) -> BTreeMap<NodeId, bool> {
    let older = status
        .nodes
        .iter()
        .filter(|node| node.reachable && reports.missing.contains(&node.id));
    let known = reports
        .nodes
        .iter()
        .map(|report| (NodeId(report.node), report.admits.is_some()));
    older
        .map(|node| (NodeId(node.id), true))
        .chain(known)
        .collect()
}

/// Why `node` should stay. A silent node may be the last of the [`holders`] of `ca.key`.
pub(crate) fn objection(
    map: &MetaState,
    node: NodeId,
    holders: &BTreeMap<NodeId, bool>,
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
    let may_be_last_holder = holders.get(&node) != Some(&false)
        && staying().all(|(id, _)| holders.get(id) != Some(&true));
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

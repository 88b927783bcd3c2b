//! Asks other nodes which credentials they use.

use api::credentials::{ClusterCredentials, NodeCredentials};
use model::id::NodeId;
use raft::host::Host;

/// So many nodes switch the cluster secret, and all others compare theirs with these. So the calls grow only with the cluster.
const OLDEST_NODES: usize = 5;

/// The reports of all nodes, this one included.
pub(crate) async fn of_all(host: &Host) -> ClusterCredentials {
    let mut nodes = host.status().nodes;
    nodes.retain(|node| !node.lost);
    let answers = host
        .credentials_of(nodes.iter().map(|node| NodeId(node.id)).collect())
        .await;
    let mut all = ClusterCredentials::default();
    for node in nodes {
        match answers
            .get(&NodeId(node.id))
            .map(|json| serde_json::from_slice::<NodeCredentials>(json))
        {
            Some(Ok(report)) => all.nodes.push(NodeCredentials {
                node: node.id,
                ..report
            }),
            // Edges come and go.
            None if node.role == client::EDGE => {}
            None | Some(Err(_)) => all.missing.push(node.id),
        }
    }
    all
}

/// The reports of the oldest nodes that store sessions, without this one.
pub(super) async fn of_oldest(host: &Host) -> Vec<NodeCredentials> {
    let mut others = oldest(host);
    others.retain(|node| *node != host.node());
    let answers = host.credentials_of(others).await;
    answers
        .values()
        .filter_map(|json| serde_json::from_slice(json).ok())
        .collect()
}

pub(super) fn is_among_oldest(host: &Host) -> bool {
    oldest(host).contains(&host.node())
}

fn oldest(host: &Host) -> Vec<NodeId> {
    let nodes = host
        .status()
        .nodes
        .into_iter()
        .filter(|node| !node.lost && node.role != client::EDGE);
    nodes
        .map(|node| NodeId(node.id))
        .take(OLDEST_NODES)
        .collect()
}

/// Refuses a step of a replacement unless each node that it concerns has reported.
pub(super) fn check_complete(all: &ClusterCredentials) -> Result<(), String> {
    match all.missing.first() {
        Some(node) => Err(format!(
            "node {node} does not answer, or runs an older version"
        )),
        None if all.nodes.is_empty() => Err("the cluster is not known yet".to_owned()),
        None => Ok(()),
    }
}

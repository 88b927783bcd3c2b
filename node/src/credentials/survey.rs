//! Asks other nodes which credentials they use.

use api::credentials::{ClusterCredentials, NodeCredentials};
use model::id::NodeId;
use model::status::{ClusterStatus, NodeStatus};
use raft::host::Host;

/// So many nodes switch the cluster secret, and all others compare theirs with these. So the calls grow only with the cluster.
const OLDEST_NODES: usize = 5;

/// The answers of the oldest nodes that store sessions, without this one.
#[derive(Default)]
pub(super) struct Poll {
    /// The oldest first.
    pub(super) reports: Vec<NodeCredentials>,
    /// The id of this node. Older nodes have lower ones.
    pub(super) own: u64,
    /// Those that do not answer. Nodes with a program before 0.10.0 are in neither field.
    pub(super) silent: usize,
}

/// Whether the cluster waits for a node that is silent.
fn is_awaited(status: &ClusterStatus, node: &NodeStatus) -> bool {
    let mut regions = status.regions.iter();
    let has_lost_region =
        regions.any(|region| region.region == node.region && region.standing == "lost");
    !node.lost && !has_lost_region
}

/// The reports of all nodes, this one included.
pub(crate) async fn of_all(host: &Host) -> ClusterCredentials {
    let status = host.status();
    let answers = host
        .credentials_of(status.nodes.iter().map(|node| NodeId(node.id)).collect())
        .await;
    let (mut all, lost_edges) = (ClusterCredentials::default(), host.lost_edges());
    for node in &status.nodes {
        let answer = answers.get(&NodeId(node.id));
        match answer.map(|json| serde_json::from_slice::<NodeCredentials>(json)) {
            Some(Ok(report)) => all.nodes.push(NodeCredentials {
                node: node.id,
                ..report
            }),
            None if !is_awaited(&status, node) || lost_edges.contains(&NodeId(node.id)) => {
                all.skipped.push(node.id);
            }
            None | Some(Err(_)) => all.missing.push(node.id),
        }
    }
    all
}

/// `None` until this node knows the cluster.
pub(super) async fn of_oldest(host: &Host) -> Option<Poll> {
    let mut others = Some(oldest(host)).filter(|nodes| !nodes.is_empty())?;
    others.retain(|node| *node != host.node());
    let asked = others.len();
    let answers = host.credentials_of(others).await;
    Some(Poll {
        reports: answers
            .iter()
            .filter_map(|(node, json)| {
                Some(NodeCredentials {
                    node: node.0,
                    ..serde_json::from_slice(json).ok()?
                })
            })
            .collect(),
        own: host.node().0,
        silent: asked - answers.len(),
    })
}

pub(super) fn is_among_oldest(host: &Host) -> bool {
    oldest(host).contains(&host.node())
}

fn oldest(host: &Host) -> Vec<NodeId> {
    let status = host.status();
    let nodes = status
        .nodes
        .iter()
        .filter(|node| node.role != client::EDGE && is_awaited(&status, node));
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

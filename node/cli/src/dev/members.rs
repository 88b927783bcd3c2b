//! Asks a running cluster which nodes belong to it. A node that is removed while it is down cannot tell that itself.

use std::collections::BTreeSet;
use std::time::Duration;

use client::{Call, Http};
use http::Method;
use model::id::NodeId;
use model::status::ClusterStatus;
use tokio::time::timeout;

/// How long one node has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The ids of the cluster's nodes. `None` if the leader of the meta group does not answer.
pub(super) async fn members(http: &Http) -> Option<BTreeSet<NodeId>> {
    let call = Call::new(Method::GET, "/admin/v1/cluster");
    for server in http.servers() {
        let answer = timeout(ANSWER_TIMEOUT, http.call_server(server, &call)).await;
        let Ok(Ok(body)) = answer else { continue };
        let status: ClusterStatus = serde_json::from_slice(&body).unwrap_or_default();
        if is_current(&status) {
            return Some(status.nodes.iter().map(|node| NodeId(node.id)).collect());
        }
    }
    None
}

/// Whether a report is that of the meta group's leader, with all its log applied. Another one may lack a new node.
fn is_current(status: &ClusterStatus) -> bool {
    let meta = status.groups.iter().find(|it| it.group == "meta");
    status.nodes.iter().any(|node| node.id == status.node)
        && meta
            .is_some_and(|it| it.leader == Some(status.node) && it.applied_index == it.last_index)
}

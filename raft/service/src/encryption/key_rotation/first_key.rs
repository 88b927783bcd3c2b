//! Chooses the first master key of a cluster: the one that most nodes have. So one wrong file cannot win.

use std::collections::BTreeSet;

use futures::future::join_all;
use model::meta::{MasterKeyId, MetaState, NodeRole};

use super::KeyRotation;
use super::queries::HasMasterKey;

impl KeyRotation {
    /// Whether more than half of the nodes that store sessions have this node's key. If as many have another one, this node
    /// reports that it lacks the cluster's key.
    pub(super) async fn has_majority(&self, own: MasterKeyId, map: &MetaState) -> bool {
        let Ok(links) = self.node.links() else {
            return false;
        };
        let mut nodes = BTreeSet::from_iter(links.directory.nodes());
        nodes.extend(links.directory.founders());
        nodes.retain(|node| {
            map.nodes
                .get(node)
                .is_none_or(|it| it.role != NodeRole::Edge)
        });
        let answers = join_all(nodes.into_iter().map(|node| async move {
            self.router
                .request_any_node(&*self.node, node, &HasMasterKey(own))
                .await
                .ok()
        }))
        .await;
        let count = |answer: u32| answers.iter().filter(|it| **it == Some(answer)).count();
        let (with_key, without_key) = (count(1), count(0));
        // A tie counts, also while nodes are silent: the operator must learn why the cluster does not start.
        if without_key > 0 && without_key >= with_key && self.node.keys.note_outvoted() {
            tracing::error!(
                "as many nodes or more have another master key than this one: give all of them the same file"
            );
        }
        2 * with_key > answers.len()
    }
}

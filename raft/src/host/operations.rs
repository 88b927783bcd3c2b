//! The operations of [`Host`] on this node's data, credentials and reports. Each is passed to the part that does it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use model::id::NodeId;
use model::meta::NodeRole;
use storage::state::StateEngine;

use super::compact::CompactReport;
use super::retained::RetainedReplicas;
use super::running::Host;
use crate::space;
use crate::transport::ca::Authority;

impl Host {
    /// Whether the node has started a short time ago, and a replica of it still lacks what its leader has committed.
    /// Once that is over, it stays over.
    #[must_use]
    pub fn is_catching_up(&self) -> bool {
        self.parts.catch_up.is_catching_up()
    }

    /// Starts a compaction of all state.
    pub fn compact(&self) {
        self.parts.compactor.ask();
    }

    /// Progress and results of compactions since the node started.
    #[must_use]
    pub fn compact_report(&self) -> CompactReport {
        self.parts.compactor.report()
    }

    /// Replaces the authority with which this node admits others.
    pub fn set_authority(&self, authority: Option<Arc<Authority>>) {
        self.parts.credentials.set_authority(authority);
    }

    /// The edges that have been silent for as long as makes another node lost.
    #[must_use]
    pub fn lost_edges(&self) -> Vec<NodeId> {
        let limit = self.parts.core.node.tuning.replace_after;
        self.parts
            .silence
            .silent_for(NodeRole::Edge, limit)
            .into_iter()
            .collect()
    }

    /// Sets what others get from [`Self::credentials_of`].
    pub fn publish_credentials(&self, report: Bytes) {
        self.parts.credentials.publish(report);
    }

    /// The reports of those `nodes` that answer. A report is empty if its node runs a program before 0.10.0.
    pub fn credentials_of(&self, nodes: Vec<NodeId>) -> BoxFuture<'_, BTreeMap<NodeId, Bytes>> {
        Box::pin(self.parts.credentials.reports_of(nodes))
    }

    /// Sets what this node tells others that ask with [`Self::published_in_region`]. It should be a few KiB at most.
    pub fn publish(&self, report: Bytes) {
        self.parts.load_reports.publish(report);
    }

    /// What the nodes of this region have published, edges and this node included. Takes a second at most. A node is
    /// missing if it does not answer, has published nothing, or runs a program before 0.7.0.
    pub fn published_in_region(&self) -> BoxFuture<'_, BTreeMap<NodeId, Bytes>> {
        Box::pin(self.parts.load_reports.published_in_region())
    }

    /// The size of the file system with this node's data, and its free bytes. `None` if they cannot be read.
    #[must_use]
    pub fn disk_size_and_free(&self) -> Option<(u64, u64)> {
        space::size_and_free(&self.parts.core.disks.folder)
    }

    /// Retains the replicas that this node had under an earlier id, below `folder`. Deletes each as soon as the cluster
    /// holds everything in it without that id.
    pub fn retain(&self, node: NodeId, folder: PathBuf) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let state = self.parts.core.disks.state.clone();
            self.retain_on(state, node, folder).await;
        })
    }

    /// Like [`Self::retain`], for state that another engine stores.
    pub(crate) async fn retain_on(&self, state: StateEngine, node: NodeId, folder: PathBuf) {
        let retained = RetainedReplicas {
            node,
            state,
            folder,
        };
        self.parts.retained.begin(retained).await;
    }

    /// Retains a log that this node had under an earlier id. Deletes its folder as soon as the cluster holds everything
    /// in it without that id. Until then, this node reports no erasure as done. Call it after [`Self::retain`] for the
    /// replicas of the same id.
    pub fn retain_log(&self, node: NodeId, folder: PathBuf) {
        self.parts.retained_logs.begin(node, folder);
    }
}

//! Logs that this node wrote under an earlier id. They are deleted once the cluster holds everything in them without
//! that id.
//!
//! A rebuild keeps such a log on the disk. It may have wrapped keys of sessions that are erased later, so this node
//! reports no erasure as done until the log is deleted (`purge_erased.rs`).

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use model::id::NodeId;

use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::groups::Groups;
use super::lifecycle::Lifecycle;
use super::replicas::Replicas;
use super::retained::{self, Retainer};
use crate::blocking::blocking;

/// Between two checks whether an old log can be deleted.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the logs of earlier ids until they can be deleted.
pub(super) struct LogRetainer {
    lifecycle: Arc<Lifecycle>,
    cluster: Arc<ClusterView>,
    replicas: Arc<Replicas>,
    groups: Arc<Groups>,
    retained: Arc<Retainer>,
}

impl LogRetainer {
    pub(super) fn new(core: &Core, groups: &Arc<Groups>, retained: &Arc<Retainer>) -> Arc<Self> {
        Arc::new(Self {
            lifecycle: Arc::clone(&core.lifecycle),
            cluster: Arc::clone(&core.cluster),
            replicas: Arc::clone(&core.replicas),
            groups: Arc::clone(groups),
            retained: Arc::clone(retained),
        })
    }

    /// Retains the log in `folder`, and deletes it when the cluster does not need it any more.
    pub(super) fn begin(self: &Arc<Self>, node: NodeId, folder: PathBuf) {
        self.retained.data.add_log(folder.clone());
        let cleanup = Arc::clone(self).run(node, folder);
        self.lifecycle.tasks.spawn(cleanup);
    }

    async fn run(self: Arc<Self>, node: NodeId, folder: PathBuf) {
        while self.lifecycle.pause(CHECK_INTERVAL).await {
            if !self.is_replaced(node) {
                continue;
            }
            let path = folder.clone();
            match blocking(move || delete(&path)).await {
                Ok(Ok(())) => {
                    self.retained.data.remove_log(&folder);
                    tracing::info!(old = %node, "the old log is deleted: the cluster holds all of it");
                    return;
                }
                Ok(Err(error)) => tracing::warn!(%error, "an old log cannot be deleted"),
                Err(error) => tracing::error!(%error, "deleting an old log failed"),
            }
        }
    }

    /// Whether all groups continue without `node`: the cluster has removed it, its old replicas are deleted, and the
    /// replicas on this node have applied memberships without it. Then majorities of other nodes hold what it
    /// acknowledged.
    fn is_replaced(&self, node: NodeId) -> bool {
        let goes_on = |group| {
            let opened = self.replicas.open_replica(group);
            opened.is_some_and(|it| retained::has_membership_without(&it.replica, node))
        };
        self.cluster.is_removed(node)
            && !self.retained.data.has_replicas_of(node)
            && self.groups.wanted().into_iter().all(goes_on)
    }
}

fn delete(folder: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let parent = folder.parent().unwrap_or(folder);
    std::fs::File::open(parent)?.sync_all()
}

#[cfg(test)]
mod tests {
    use model::id::{GroupId, ShardId};
    use storage::disk::CrashKeeps;
    use tokio::time::Instant;

    use super::*;
    use crate::testing::{Cluster, region};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_old_log_is_deleted_once_the_cluster_goes_on_without_it_and_receipts_wait() {
        let mut cluster = Cluster::started(86, 3, 1).await;
        let is_created =
            |cluster: &Cluster| cluster.host(NodeId(1)).map().borrow().is_bootstrapped();
        cluster.until("the cluster is created", is_created).await;
        let old = NodeId(3);
        cluster.kill(old, CrashKeeps::Everything).await;
        let new = cluster.admit(NodeId(1), Some(old)).await;
        // The new node gets no replicas, so no group continues without the old node.
        cluster.isolate(new);
        let data = tempfile::tempdir().unwrap();
        let log = data.path().join("log");
        std::fs::create_dir(&log).unwrap();
        std::fs::write(log.join("segment"), "a wrapped key").unwrap();
        let parts = Arc::clone(&cluster.host(new).parts);
        // The old log may have entries of any group.
        let moved_away = GroupId::Shard(region(), ShardId(7));
        assert_eq!(parts.purger.purged_erasures(moved_away), None);
        cluster.host(new).retain_log(old, log.clone());
        let since = Instant::now();
        let is_over = |_: &Cluster| since.elapsed() > 2 * CHECK_INTERVAL;
        cluster.until("the log was looked at", is_over).await;
        assert!(log.exists());
        assert_eq!(parts.purger.purged_erasures(moved_away), Some(0));
        cluster.net.heal_all();
        let is_gone =
            |_: &Cluster| !log.exists() && parts.purger.purged_erasures(moved_away).is_none();
        cluster.until("the log is deleted", is_gone).await;
        assert!(parts.core.cluster.is_removed(old));
        drop(parts);
        cluster.stop_all().await;
    }
}

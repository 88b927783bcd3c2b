//! Has a replica take a snapshot, and purge its log up to there.

use openraft::async_runtime::watch::WatchReceiver;

use super::replicas::OpenReplica;

/// How many log entries before a snapshot stay for followers that are slightly behind. None stay in a group whose old
/// entries keep a segment of the log in use: a group with few entries would keep it for ever.
pub(super) const KEPT_ENTRIES: u64 = 64;

/// Takes a snapshot of everything that is applied, and purges the log up to `kept` entries before the last finished
/// snapshot.
pub(crate) async fn snapshot_and_purge(opened: &OpenReplica, kept: u64) {
    snapshot(opened).await;
    purge(opened, kept).await;
}

fn snapshot_index(opened: &OpenReplica) -> u64 {
    let metrics = opened.replica.parts.raft.metrics();
    let last = metrics.borrow_watched().snapshot;
    last.map_or(0, |id| id.index)
}

/// Begins a snapshot of everything that is applied, unless the last one has that.
pub(super) async fn snapshot(opened: &OpenReplica) {
    let parts = &opened.replica.parts;
    let is_due = parts.progress.applied_index() > snapshot_index(opened);
    if is_due && parts.raft.trigger().snapshot().await.is_err() {
        tracing::debug!(group = %parts.group, "the group stops: no snapshot");
    }
}

/// Purges the log up to `kept` entries before the last finished snapshot.
pub(super) async fn purge(opened: &OpenReplica, kept: u64) {
    let parts = &opened.replica.parts;
    let mut upto = snapshot_index(opened).saturating_sub(kept);
    // A leader postpones a purge of entries that it is sending. If it stops leading then, openraft does not resume the
    // purge, and ignores further requests for the same index. A full log gets no entry that would raise the index. A
    // request beyond the snapshot is never ignored, and openraft limits it to the snapshot.
    let purged = parts.log.state().purged.map_or(0, |id| id.index);
    if kept == 0 && upto > purged {
        upto += 1;
    }
    if upto > 0 && parts.raft.trigger().purge_log(upto).await.is_err() {
        tracing::debug!(group = %parts.group, "the group stops: no purge");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Cluster, read, shard};

    #[tokio::test(start_paused = true)]
    async fn a_purge_that_a_leader_postponed_is_done_when_it_no_longer_leads() {
        let group = shard(0);
        let mut cluster = Cluster::started(49, 3, 1).await;
        cluster.write(group, 0, b"kept").await;
        let all_have_it = |cluster: &Cluster| {
            let mut nodes = cluster.running().into_iter();
            nodes.all(|node| read(&*cluster.group(node, group), 0).is_some())
        };
        cluster.until("all have the first write", all_have_it).await;
        let leader = cluster.wait_for_leader(group).await;
        let mut others = cluster.running();
        others.retain(|node| *node != leader);
        let (silent, next) = (others[0], others[1]);
        // The append to this node stays in flight, so the leader may not purge its entry.
        cluster.isolate(silent);
        cluster.write(group, 1, b"kept").await;
        let opened = cluster
            .host(leader)
            .parts
            .core
            .replicas
            .open_replica(group)
            .unwrap();
        let applied = opened.replica.parts.progress.applied_index();
        snapshot(&opened).await;
        let is_taken = |_: &Cluster| snapshot_index(&opened) >= applied;
        cluster.until("the snapshot is taken", is_taken).await;
        purge(&opened, 0).await;
        assert!(opened.replica.transfer_leadership(next).await);
        let has_moved = |cluster: &Cluster| cluster.leader(group) == Some(next);
        cluster.until("another node leads", has_moved).await;
        let purged = || opened.replica.parts.log.state().purged.map(|id| id.index);
        assert_eq!(purged(), None, "the purge was postponed");
        // No new snapshot, as with a full log, which takes no entry of the new leader.
        purge(&opened, 0).await;
        let is_purged = |_: &Cluster| purged() == Some(snapshot_index(&opened));
        cluster.until("the log is purged", is_purged).await;
        drop(opened);
        cluster.stop_all().await;
    }
}

//! Maintenance, once a second: sweeps, snapshots, purges, flushes, metrics, and the cluster map.

use std::sync::Arc;
use std::time::Duration;

use model::id::GroupId;
use model::meta::{MetaState, NodeRole};
use openraft::async_runtime::watch::WatchReceiver;
use storage::state::FlushPolicy;
use tokio::time::Instant;

use super::inner::{Inner, OpenReplica};
use super::{address, copies, groups, repair, upgrade};
use crate::blocking::{blocking, runs_inline};
use crate::error::Fatal;
use crate::group::{barrier, view_of};
use crate::metrics::{self, Contents, LogMetrics};
use crate::node_files::ClusterMap;
use crate::watch;

/// Between two rounds.
const INTERVAL: Duration = Duration::from_secs(1);
/// Up to this age, this node's copy of the meta group's state can show that the region is not lost.
const MAX_META_AGE: Duration = Duration::from_secs(10);
/// How many log entries before a snapshot stay for followers that are slightly behind. None stay in a group whose old
/// entries keep a segment of the log in use: a group with few entries would keep it for ever.
pub(super) const KEPT_ENTRIES: u64 = 64;
/// After so many rounds in a row in which a state could not be flushed, the node ends.
const MAX_FLUSH_FAILURES: u32 = 3;
/// The shortest pause between two measurements of the replicas' sizes.
const SIZES_INTERVAL: Duration = Duration::from_secs(15);
/// The longest one: a disk that hung once must not stop the measurements for hours.
const MAX_SIZES_INTERVAL: Duration = Duration::from_mins(5);
/// The pause is so many times as long as the measurement before it, whose cost grows with the number of tenants.
const SIZES_PAUSE_FACTOR: u32 = 200;

/// Sweeps the shards that this node leads: each handles what is due at its log time, such as expired sessions.
pub(crate) async fn sweep(inner: Arc<Inner>) {
    while inner.pause(INTERVAL).await {
        let is_isolated = is_isolated(&inner).await;
        for shard in inner.open_shards() {
            shard.sweep(is_isolated).await;
        }
    }
}

/// Whether other regions have taken over from this one, or may have.
async fn is_isolated(inner: &Inner) -> bool {
    let map = inner.map();
    if map.regions.len() < 2 {
        return false;
    }
    let Some(meta) = inner.meta() else {
        return true;
    };
    let heard = meta.replica.staleness();
    let is_heard = heard.is_some_and(|age| age <= MAX_META_AGE)
        || barrier(&meta.replica, inner.reads(), Instant::now() + INTERVAL)
            .await
            .is_ok();
    !is_heard || inner.map().is_lost(inner.region)
}

/// Limits the size of the log, and of what a restart must replay.
pub(crate) async fn limit_log(inner: Arc<Inner>) {
    let figures = LogMetrics::new();
    // A simulation has no recorder, and its course must not depend on reads that only metrics need.
    if !runs_inline() {
        inner.tasks.spawn(report_sizes(Arc::clone(&inner)));
    }
    let mut failures = 0;
    while inner.pause(INTERVAL).await {
        let seen = inner
            .log
            .lock()
            .as_ref()
            .map(|log| (log.stats(), log.failure()));
        let Some((stats, failure)) = seen else { return };
        if let Some(error) = failure {
            // Groups without writes would not notice the failure.
            let reason = error.to_string();
            inner.fail(Fatal::Log { reason });
        }
        inner.space.measure(&inner.folder);
        figures.set(&stats, inner.space.is_short());
        metrics::set_state_memory(&inner.state.stats());
        metrics::set_format(inner.format.applied());
        tracing::trace!(?stats, "the log");
        // Old entries of a quiet group keep a segment in use. That is worth a snapshot only when many segments are in
        // use. Earlier snapshots saved 6 % of the disk with 100,000 logins, but held some writes up for over a second.
        let crowded = stats.segments.saturating_mul(2) > inner.tuning.log.max_segments;
        // It is also worth one when the segment is damaged: what snapshots have is not needed from it.
        let gives_up = inner.scrub.must_purge(stats.oldest_generation);
        let pinning = if crowded || stats.out_of_space || gives_up {
            stats.oldest_groups
        } else {
            Vec::new()
        };
        for opened in inner.open_replicas() {
            metrics::set_replica(&opened.replica);
            let raw = opened.replica.parts.group.to_raw();
            let large = opened.replica.parts.log.bytes() > inner.tuning.log_bytes
                // A new replica needs the log behind its snapshot. Without it, the copy would begin again.
                && !copies::is_copying(&inner, &opened.replica);
            let pins = pinning.contains(&raw);
            if large || pins {
                snapshot_and_purge(&opened, if pins { 0 } else { KEPT_ENTRIES }).await;
            }
        }
        repair::start_due_repairs(&inner);
        match flush(&inner).await {
            None => failures = 0,
            Some(fatal) => {
                failures += 1;
                if failures >= MAX_FLUSH_FAILURES {
                    inner.fail(fatal);
                }
            }
        }
    }
}

/// Sets the metrics for the sizes of the region and of each replica. It is a task of its own, so that it delays no purge.
async fn report_sizes(inner: Arc<Inner>) {
    let mut pause = INTERVAL;
    while inner.pause(pause).await {
        let began = Instant::now();
        let host = Arc::clone(&inner);
        if let Err(error) = blocking(move || measure_sizes(&host)).await {
            tracing::error!(%error, "measuring the replicas failed");
        }
        let paced = began.elapsed().saturating_mul(SIZES_PAUSE_FACTOR);
        pause = paced.clamp(SIZES_INTERVAL, MAX_SIZES_INTERVAL);
    }
}

fn measure_sizes(inner: &Inner) {
    let map = inner.map();
    let own_role = map.nodes.get(&inner.me).map(|node| node.role);
    if own_role == Some(NodeRole::Store) {
        let members = map
            .nodes
            .values()
            .filter(|node| node.region == inner.region && node.role == NodeRole::Store);
        metrics::set_region_nodes(inner.region, members.count());
    }
    for opened in inner.replicas_in_turn() {
        let Ok(view) = view_of(&opened.replica) else {
            continue;
        };
        let group = opened.replica.parts.group;
        let disk_bytes = opened.replica.parts.store.current().stats().disk_bytes;
        match Contents::read(&view) {
            Ok(contents) => metrics::set_sizes(group, disk_bytes, &contents),
            Err(error) => tracing::debug!(%group, %error, "sessions cannot be counted"),
        }
    }
}

/// Flushes states to limit what a restart must apply again. Returns the error with which the node ends if it persists.
/// A failed flush does not end the node at once, unlike a failed write of the log: the log has everything, so the state
/// can be written again. A damaged state is rebuilt, and a full disk gets space again.
async fn flush(inner: &Arc<Inner>) -> Option<Fatal> {
    let tablets: Vec<_> = inner
        .open_replicas()
        .iter()
        .map(|opened| opened.replica.parts.store.current())
        .collect();
    let limit_bytes = inner.tuning.replay_bytes;
    let work = blocking(move || FlushPolicy { limit_bytes }.run(&tablets));
    let (raw, error) = match work.await {
        Ok(Ok(_flushed)) => return None,
        Ok(Err(failed)) => failed,
        Err(error) => {
            tracing::error!(%error, "flushing failed");
            return None;
        }
    };
    let group = GroupId::from_raw(raw)?;
    tracing::error!(%group, %error, "state cannot be flushed");
    let goes_on = error.is_disk_full() || inner.open_replica(group).is_none();
    let reason = error.to_string();
    if goes_on || error.is_damage() && repair::start_repair(inner, group, &reason, None) {
        return None;
    }
    Some(Fatal::Group { group, reason })
}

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

/// Follows the meta group: updates the cluster map in memory, the nodes' addresses, and the groups that this node has
/// open.
pub(crate) async fn follow_map(inner: Arc<Inner>) {
    loop {
        // The replica may be closed for a while, because it is rebuilt.
        let Some(meta) = inner.meta() else {
            if !inner.pause(INTERVAL).await {
                return;
            }
            continue;
        };
        let mut states = meta.state();
        drop(meta);
        let state = Arc::clone(&states.borrow_and_update());
        // After a start, the group may not have applied its last entries yet. Then it still has nodes that were
        // removed.
        // A new node replays the time before its admission. By those maps, its region might be the only one.
        let knows_node =
            |map: &MetaState| map.nodes.contains_key(&inner.me) || map.removed.contains(&inner.me);
        let is_newer = state.removed.is_superset(&inner.map().removed)
            && (knows_node(&state) || !knows_node(&inner.map()));
        if state.is_bootstrapped() && is_newer && *state != *inner.map() {
            inner.map.send_replace(Arc::clone(&state));
            if state.removed.contains(&inner.me) {
                inner.fail(Fatal::Removed);
                return;
            }
            groups::update_listed(&inner);
            upgrade::refuse_older(&inner);
            address::apply_map(&inner).await;
        }
        for group in groups::wanted(&inner) {
            if let Err(error) = groups::open(&inner, group).await {
                let reason = error.to_string();
                inner.fail(Fatal::Group { group, reason });
            }
            super::bootstrap::initialize_later_group(&inner, group).await;
        }
        tokio::select! {
            biased;
            () = inner.stop.cancelled() => return,
            changed = states.changed() => if changed.is_err() && !inner.pause(INTERVAL).await { return },
            // The set of wanted groups may change without the cluster map.
            () = tokio::time::sleep(INTERVAL * 5) => {}
        }
    }
}

/// Saves the cluster map whenever it has changed. Nothing else waits for this: even while the disk hangs, this node
/// must learn which nodes were removed.
pub(crate) async fn save_map(inner: Arc<Inner>, mut maps: watch::Receiver<Arc<MetaState>>) {
    loop {
        tokio::select! {
            biased;
            () = inner.stop.cancelled() => return,
            changed = maps.changed() => if changed.is_err() { return },
        }
        let map = Arc::clone(&maps.borrow_and_update());
        if !map.removed.contains(&inner.me) {
            save(&inner, &map).await;
        }
    }
}

async fn save(inner: &Arc<Inner>, map: &MetaState) {
    let (files, node) = (Arc::clone(&inner.node_files), inner.me);
    let (meta, format) = (map.clone(), inner.format.applied());
    match blocking(move || files.save_map(&ClusterMap { node, meta }, format)).await {
        Ok(Err(error)) => tracing::error!(%error, "the cluster map cannot be saved"),
        Err(error) => tracing::error!(%error, "saving the cluster map failed"),
        Ok(Ok(())) => {}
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
        let opened = cluster.host(leader).inner.open_replica(group).unwrap();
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

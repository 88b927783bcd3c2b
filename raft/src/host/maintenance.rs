//! Maintenance, once a second: sweeps, snapshots, purges, flushes and metrics.

use std::sync::Arc;
use std::time::Duration;

use model::id::GroupId;
use model::meta::NodeRole;
use storage::state::FlushPolicy;
use tokio::time::Instant;

use super::cluster_view::ClusterView;
use super::copies;
use super::core_parts::Core;
use super::disks::Disks;
use super::lifecycle::Lifecycle;
use super::links::Links;
use super::local_node::LocalNode;
use super::log_purge::{KEPT_ENTRIES, snapshot_and_purge};
use super::peers::PeerTable;
use super::repair::Repairs;
use super::replicas::Replicas;
use super::scrub::Scrubber;
use crate::blocking::{blocking, runs_inline};
use crate::error::Fatal;
use crate::group::{barrier, view_of};
use crate::metrics::{self, Contents, LogMetrics};

/// Between two rounds.
const INTERVAL: Duration = Duration::from_secs(1);
/// Up to this age, this node's copy of the meta group's state can show that the region is not lost.
const MAX_META_AGE: Duration = Duration::from_secs(10);
/// After so many rounds in a row in which a state could not be flushed, the node ends.
const MAX_FLUSH_FAILURES: u32 = 3;
/// The shortest pause between two measurements of the replicas' sizes.
const SIZES_INTERVAL: Duration = Duration::from_secs(15);
/// The longest one: a disk that hung once must not stop the measurements for hours.
const MAX_SIZES_INTERVAL: Duration = Duration::from_mins(5);
/// The pause is so many times as long as the measurement before it, whose cost grows with the number of tenants.
const SIZES_PAUSE_FACTOR: u32 = 200;

/// Maintains the open replicas and the log.
pub(super) struct Maintenance {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    cluster: Arc<ClusterView>,
    disks: Arc<Disks>,
    links: Arc<Links>,
    peers: Arc<PeerTable>,
    replicas: Arc<Replicas>,
    repairs: Arc<Repairs>,
    scrubber: Arc<Scrubber>,
}

impl Maintenance {
    pub(super) fn new(core: &Core, repairs: &Arc<Repairs>, scrubber: &Arc<Scrubber>) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            lifecycle: Arc::clone(&core.lifecycle),
            cluster: Arc::clone(&core.cluster),
            disks: Arc::clone(&core.disks),
            links: Arc::clone(&core.links),
            peers: Arc::clone(&core.peers),
            replicas: Arc::clone(&core.replicas),
            repairs: Arc::clone(repairs),
            scrubber: Arc::clone(scrubber),
        })
    }

    /// Sweeps the shards that this node leads: each handles what is due at its log time, such as expired sessions.
    pub(super) async fn sweep(self: Arc<Self>) {
        while self.lifecycle.pause(INTERVAL).await {
            let is_isolated = self.is_isolated().await;
            for shard in self.replicas.open_shards() {
                shard.sweep(is_isolated).await;
            }
        }
    }

    /// Whether other regions have taken over from this one, or may have.
    async fn is_isolated(&self) -> bool {
        let map = self.cluster.map();
        if map.regions.len() < 2 {
            return false;
        }
        let Some(meta) = self.replicas.meta() else {
            return true;
        };
        let heard = meta.replica.staleness();
        let is_heard = heard.is_some_and(|age| age <= MAX_META_AGE)
            || barrier(&meta.replica, self.links.reads(), Instant::now() + INTERVAL)
                .await
                .is_ok();
        !is_heard || self.cluster.map().is_lost(self.node.region)
    }

    /// Limits the size of the log, and of what a restart must replay.
    pub(super) async fn limit_log(self: Arc<Self>) {
        let figures = LogMetrics::new();
        // A simulation has no recorder, and its course must not depend on reads that only metrics need.
        if !runs_inline() {
            self.lifecycle.tasks.spawn(Arc::clone(&self).report_sizes());
        }
        let mut failures = 0;
        while self.lifecycle.pause(INTERVAL).await {
            let seen = self
                .disks
                .log
                .lock()
                .as_ref()
                .map(|log| (log.stats(), log.failure()));
            let Some((stats, failure)) = seen else { return };
            if let Some(error) = failure {
                // Groups without writes would not notice the failure.
                let reason = error.to_string();
                self.lifecycle.fail(Fatal::Log { reason });
            }
            self.disks.space.measure(&self.disks.folder);
            figures.set(&stats, self.disks.space.is_short());
            metrics::set_state_memory(&self.disks.state.stats());
            metrics::set_format(self.node.format.applied());
            tracing::trace!(?stats, "the log");
            // Old entries of a quiet group keep a segment in use. That is worth a snapshot only when many segments are
            // in use. Earlier snapshots saved 6 % of the disk with 100,000 logins, but held some writes up for over a
            // second.
            let crowded = stats.segments.saturating_mul(2) > self.node.tuning.log.max_segments;
            // It is also worth one when the segment is damaged: what snapshots have is not needed from it.
            let gives_up = self.scrubber.must_purge(stats.oldest_generation);
            // With many groups, each segment has others, and freeing one after another would not keep up with the writes.
            let is_nearly_full = stats.out_of_space
                || stats.segments.saturating_mul(4)
                    > self.node.tuning.log.max_segments.saturating_mul(3);
            let pinning = if crowded || gives_up {
                stats.oldest_groups
            } else {
                Vec::new()
            };
            for opened in self.replicas.open_replicas() {
                metrics::set_replica(&opened.replica);
                let raw = opened.replica.parts.group.to_raw();
                let large = opened.replica.parts.log.bytes() > self.node.tuning.log_bytes
                    // A new replica needs the log behind its snapshot. Without it, the copy would begin again.
                    && !copies::is_copying(&self.peers, &opened.replica);
                let pins = is_nearly_full || pinning.contains(&raw);
                if large || pins {
                    snapshot_and_purge(&opened, if pins { 0 } else { KEPT_ENTRIES }).await;
                }
            }
            self.repairs.start_due_repairs();
            match self.flush().await {
                None => failures = 0,
                Some(fatal) => {
                    failures += 1;
                    if failures >= MAX_FLUSH_FAILURES {
                        self.lifecycle.fail(fatal);
                    }
                }
            }
        }
    }

    /// Sets the metrics for the sizes of the region and of each replica. It is a task of its own, so that it delays no
    /// purge.
    async fn report_sizes(self: Arc<Self>) {
        let mut pause = INTERVAL;
        while self.lifecycle.pause(pause).await {
            let began = Instant::now();
            let this = Arc::clone(&self);
            if let Err(error) = blocking(move || this.measure_sizes()).await {
                tracing::error!(%error, "measuring the replicas failed");
            }
            let paced = began.elapsed().saturating_mul(SIZES_PAUSE_FACTOR);
            pause = paced.clamp(SIZES_INTERVAL, MAX_SIZES_INTERVAL);
        }
    }

    fn measure_sizes(&self) {
        let map = self.cluster.map();
        let own_role = map.nodes.get(&self.node.me).map(|node| node.role);
        if own_role == Some(NodeRole::Store) {
            let members = map
                .nodes
                .values()
                .filter(|node| node.region == self.node.region && node.role == NodeRole::Store);
            metrics::set_region_nodes(self.node.region, members.count());
        }
        for opened in self.replicas.replicas_in_turn() {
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

    /// Flushes states to limit what a restart must apply again. Returns the error with which the node ends if it
    /// persists.
    /// A failed flush does not end the node at once, unlike a failed write of the log: the log has everything, so the
    /// state can be written again. A damaged state is rebuilt, and a full disk gets space again.
    async fn flush(&self) -> Option<Fatal> {
        let tablets: Vec<_> = self
            .replicas
            .open_replicas()
            .iter()
            .map(|opened| opened.replica.parts.store.current())
            .collect();
        let limit_bytes = self.node.tuning.replay_bytes;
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
        let goes_on = error.is_disk_full() || self.replicas.open_replica(group).is_none();
        let reason = error.to_string();
        if goes_on || error.is_damage() && self.repairs.start_repair(group, &reason, None) {
            return None;
        }
        Some(Fatal::Group { group, reason })
    }
}

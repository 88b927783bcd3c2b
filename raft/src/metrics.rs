//! The host's metrics of its log and its groups. They are set once a second. The label `group` has at most 65 values on
//! a node.

use metrics::{Counter, Gauge, counter, gauge};
use model::format::Format;
use openraft::async_runtime::watch::WatchReceiver;
use raft_api::describe_metrics;
use storage::db::EngineStats;
use storage::log::LogStats;

use crate::replica::Replica;

/// The log's metrics. [`describe`] says what each of them means.
pub(crate) struct LogMetrics {
    batches: Counter,
    entries: Counter,
    bytes: Counter,
    full: Counter,
    damaged: Counter,
    sync_seconds: Counter,
    sync_max: Gauge,
    syncing: Gauge,
    segments: Gauge,
    queued: Gauge,
    tail: Gauge,
    no_room: Gauge,
    short: Gauge,
}

/// The number as a gauge's value, at most `u32::MAX`.
fn lossy(count: usize) -> f64 {
    f64::from(u32::try_from(count).unwrap_or(u32::MAX))
}

impl LogMetrics {
    pub(crate) fn new() -> Self {
        describe();
        register_zeros();
        Self {
            batches: counter!("psp_log_batches_total"),
            entries: counter!("psp_log_entries_total"),
            bytes: counter!("psp_log_bytes_total"),
            full: counter!("psp_log_full_total"),
            damaged: counter!("psp_log_damaged_reads_total"),
            sync_seconds: counter!("psp_log_sync_microseconds_total"),
            sync_max: gauge!("psp_log_sync_max_seconds"),
            syncing: gauge!("psp_log_syncing_seconds"),
            segments: gauge!("psp_log_segments"),
            queued: gauge!("psp_log_queued_bytes"),
            tail: gauge!("psp_log_tail_bytes"),
            no_room: gauge!("psp_log_no_room"),
            short: gauge!("psp_disk_short"),
        }
    }

    /// Sets the metrics to these figures. `short` says whether the disk is short of space.
    pub(crate) fn set(&self, stats: &LogStats, short: bool) {
        self.short.set(f64::from(u8::from(short)));
        self.batches.absolute(stats.batches);
        self.entries.absolute(stats.entries);
        self.bytes.absolute(stats.bytes);
        self.full.absolute(stats.full);
        self.damaged.absolute(stats.damaged_reads);
        let micros = u64::try_from(stats.sync_time.as_micros()).unwrap_or(u64::MAX);
        self.sync_seconds.absolute(micros);
        self.sync_max.set(stats.sync_max.as_secs_f64());
        self.syncing.set(stats.current_step.as_secs_f64());
        self.segments.set(lossy(stats.segments));
        self.queued.set(lossy(stats.queued_bytes));
        self.tail.set(lossy(stats.tail_bytes));
        self.no_room.set(f64::from(u8::from(stats.out_of_space)));
    }
}

/// Sets the format that the cluster writes.
pub(crate) fn set_format(format: Format) {
    gauge!("psp_cluster_format").set(f64::from(format.0));
}

/// Sets how much memory the states of all groups use.
pub(crate) fn set_state_memory(stats: &EngineStats) {
    #[expect(clippy::cast_precision_loss, reason = "a gauge is a float")]
    let gauge_of = |bytes: u64| bytes as f64;
    gauge!("psp_state_cache_bytes").set(gauge_of(stats.cache_bytes));
    gauge!("psp_state_memtable_bytes").set(gauge_of(stats.memtable_bytes));
}

/// Sets a replica's leadership, term and indices.
pub(crate) fn set_replica(replica: &Replica) {
    let (term, last, applied) = {
        let metrics = replica.parts.raft.metrics();
        let metrics = metrics.borrow_watched();
        let applied = metrics.last_applied.map_or(0, |id| id.index);
        (
            metrics.current_term,
            metrics.last_log_index.unwrap_or(0),
            applied,
        )
    };
    let group = replica.parts.group.to_string();
    let leads = replica.role().is_ready_leader;
    gauge!("psp_raft_leads", "group" => group.clone()).set(f64::from(u8::from(leads)));
    let votes = replica.is_in_service() && replica.voters().contains(&replica.parts.me);
    gauge!("psp_raft_votes", "group" => group.clone()).set(f64::from(u8::from(votes)));
    counter!("psp_raft_term", "group" => group.clone()).absolute(term);
    counter!("psp_raft_last_index", "group" => group.clone()).absolute(last);
    counter!("psp_raft_applied_index", "group" => group).absolute(applied);
}

/// Counts the deletion of a replica that has moved away. Its series stay until the node's next start.
pub(crate) fn replica_deleted(group: model::id::GroupId) {
    gauge!("psp_raft_leads", "group" => group.to_string()).set(0.0);
    gauge!("psp_raft_votes", "group" => group.to_string()).set(0.0);
    counter!("psp_replicas_deleted_total").increment(1);
}

/// Sets how many groups are not at their targets, how many shards lack replicas, and how many nodes count as lost.
pub(crate) fn set_placement(moving: usize, lacking: usize, lost: usize) {
    let number = |count: usize| f64::from(u32::try_from(count).unwrap_or(u32::MAX));
    gauge!("psp_groups_moving").set(number(moving));
    gauge!("psp_shards_under_replicated").set(number(lacking));
    gauge!("psp_nodes_lost").set(number(lost));
}

/// The gauge that says whether this node should not lead, for this reason.
pub(crate) fn unhealthy(reason: &'static str) -> Gauge {
    gauge!("psp_node_sick", "reason" => reason)
}

/// Sets the part of the time by which a timer was late, in percent.
pub(crate) fn set_timer_delay(percent: u32) {
    gauge!("psp_node_late_ratio").set(f64::from(percent) / 100.0);
}

/// Counts a vote that was refused because this node may have promised it to another leader before its start.
pub(crate) fn vote_withheld() {
    counter!("psp_votes_withheld_total").increment(1);
}

/// Counts a connection that was refused because of the other node's disk, identity, format or removal.
pub(crate) fn peer_refused() {
    counter!("psp_peers_refused_total").increment(1);
}

/// Counts a call that is relayed through another node.
pub(crate) fn call_relayed() {
    counter!("psp_node_detours_total").increment(1);
}

/// The counter of completed removals of erased data from the disk, and the gauge that says whether some is still there.
pub(crate) fn erasures() -> (Counter, Gauge) {
    describe_metrics! {
        /// Completed removals of erased data from this node's disk.
        counter "psp_erasure_passes_total";
        /// 1 while erased data is still on this node's disk.
        gauge "psp_erasures_waiting";
    }
    (
        counter!("psp_erasure_passes_total"),
        gauge!("psp_erasures_waiting"),
    )
}

/// Registers the series that exist from the start, at zero: an alert on a missing metric never fires.
fn register_zeros() {
    counter!("psp_votes_withheld_total").increment(0);
    counter!("psp_peers_refused_total").increment(0);
    counter!("psp_node_detours_total").increment(0);
    counter!("psp_scrub_bytes_total").increment(0);
    counter!("psp_scrub_damage_total").increment(0);
    counter!("psp_replica_repairs_total").increment(0);
    // A repair may have begun while the groups were opened.
    gauge!("psp_replicas_in_repair").increment(0.0);
}

fn describe() {
    describe_metrics! {
        /// Batches of log entries made durable.
        counter "psp_log_batches_total";
        /// Log entries made durable.
        counter "psp_log_entries_total";
        /// Bytes written to the log, padding included.
        counter "psp_log_bytes_total" in Bytes;
        /// Writes to the log that found the disk or the log full.
        counter "psp_log_full_total";
        /// Reads of the log that found damage.
        counter "psp_log_damaged_reads_total";
        /// Total time of all writes and syncs of the log.
        counter "psp_log_sync_microseconds_total";
        /// The longest write and sync of the log since the start.
        gauge "psp_log_sync_max_seconds" in Seconds;
        /// Segment files of the log in use.
        gauge "psp_log_segments";
        /// Bytes that wait to be made durable in the log.
        gauge "psp_log_queued_bytes" in Bytes;
        /// Log entries kept in memory.
        gauge "psp_log_tail_bytes" in Bytes;
        /// 1 while the disk or the log is full: writes are refused.
        gauge "psp_log_no_room";
        /// 1 while the disk has less free space than the reserve: other nodes lead where they can.
        gauge "psp_disk_short";
        /// Memory of the cache of all groups' states, memtables included.
        gauge "psp_state_cache_bytes" in Bytes;
        /// Memory of the memtables of all groups' states.
        gauge "psp_state_memtable_bytes" in Bytes;
        /// The format of stored data and of the log that the cluster writes.
        gauge "psp_cluster_format";
        /// 1 for a group that this node leads.
        gauge "psp_raft_leads";
        /// The term of a group, as known here.
        counter "psp_raft_term";
        /// The last entry of a group's log.
        counter "psp_raft_last_index";
        /// The last entry of a group that is applied here.
        counter "psp_raft_applied_index";
        /// 1 while this node is a voter of the group.
        gauge "psp_raft_votes";
        /// Groups of the cluster with a replica that is still to be moved.
        gauge "psp_groups_moving";
        /// Shards of this node's region with fewer replicas on record than the region should have.
        gauge "psp_shards_under_replicated";
        /// Nodes that have been silent for longer than cluster.replace_after.
        gauge "psp_nodes_lost";
        /// Replicas that were deleted here after they had moved away.
        counter "psp_replicas_deleted_total";
        /// Calls relayed through another node, because the direct link is cut.
        counter "psp_node_detours_total";
        /// Votes refused because this node started a moment ago.
        counter "psp_votes_withheld_total";
        /// Connections refused because the other node lost data, is a copy, was removed, or is too old.
        counter "psp_peers_refused_total";
        /// 1 while the node should not lead: its disk or processor is too slow, or it lacks the master key.
        gauge "psp_node_sick";
        /// The part of the last second by which a timer was late, because no processor was free.
        gauge "psp_node_late_ratio";
        /// Stored data read to find damage.
        counter "psp_scrub_bytes_total" in Bytes;
        /// Damaged values, snapshot files and log segments that scrubs found.
        counter "psp_scrub_damage_total";
        /// When the last complete scrub ended, in Unix time.
        gauge "psp_scrub_last_pass_seconds" in Seconds;
        /// Damaged replicas that were rebuilt from another node.
        counter "psp_replica_repairs_total";
        /// Damaged replicas of this node that are being rebuilt.
        gauge "psp_replicas_in_repair";
        /// How long the log's write or sync in progress has taken so far.
        gauge "psp_log_syncing_seconds" in Seconds;
    }
}

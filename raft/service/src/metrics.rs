//! The metrics of the service. Handles are made once. No tenant, session or node is a label.

use std::time::Duration;

use interface::Failure;
use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};
use raft_api::describe_metrics;

/// How a request ended, as a label.
const RESULTS: [&str; 5] = ["ok", "refused", "unavailable", "unknown", "failed"];

const fn result_index<T>(result: &Result<T, Failure>) -> usize {
    match result {
        Ok(_) => 0,
        Err(Failure::Refused(_)) => 1,
        Err(Failure::Unavailable { .. } | Failure::RegionLease | Failure::Upgrading) => 2,
        Err(Failure::Unknown) => 3,
        Err(Failure::DiskFull | Failure::Damaged) => 4,
    }
}

/// The service's metrics. [`describe`] says what each one counts.
pub(super) struct Metrics {
    writes: [Counter; RESULTS.len()],
    reads: [Counter; RESULTS.len()],
    write_seconds: Histogram,
    read_seconds: Histogram,
    pub(super) list_seconds: Histogram,
    pub(super) forwards: Counter,
    pub(super) retries: Counter,
    pub(super) races: Counter,
    pub(super) refused_busy: Counter,
    pub(super) chunks: Counter,
    pub(super) cache_hits: Counter,
    pub(super) cache_misses: Counter,
    pub(super) cache_bytes: Gauge,
    pub(super) watchers: Gauge,
    pub(super) resyncs: Counter,
    pub(super) list_records: Counter,
    pub(super) keys_ending: Gauge,
    pub(super) copies_sent: Counter,
    pub(super) copies_degraded: Counter,
    pub(super) locks_taken: Counter,
    pub(super) locks_renewed: Counter,
    pub(super) locks_broken: Counter,
    pub(super) locks_lost: Counter,
}

impl Metrics {
    pub(super) fn new() -> Self {
        describe();
        Self {
            writes: RESULTS.map(|result| counter!("psp_service_writes_total", "result" => result)),
            reads: RESULTS.map(|result| counter!("psp_service_reads_total", "result" => result)),
            write_seconds: histogram!("psp_service_write_seconds"),
            read_seconds: histogram!("psp_service_read_seconds"),
            list_seconds: histogram!("psp_service_list_seconds"),
            forwards: counter!("psp_service_forwards_total"),
            retries: counter!("psp_service_retries_total"),
            races: counter!("psp_service_write_races_total"),
            refused_busy: counter!("psp_service_refused_busy_total"),
            chunks: counter!("psp_service_chunks_proposed_total"),
            cache_hits: counter!("psp_service_cache_hits_total"),
            cache_misses: counter!("psp_service_cache_misses_total"),
            cache_bytes: gauge!("psp_service_cache_bytes"),
            watchers: gauge!("psp_service_watchers"),
            resyncs: counter!("psp_service_watch_resyncs_total"),
            list_records: counter!("psp_list_records_total"),
            keys_ending: gauge!("psp_api_keys_ending"),
            copies_sent: counter!("psp_copies_sent_total"),
            copies_degraded: counter!("psp_copies_degraded_total"),
            locks_taken: counter!("psp_locks_total", "event" => "taken"),
            locks_renewed: counter!("psp_locks_total", "event" => "renewed"),
            locks_broken: counter!("psp_locks_total", "event" => "broken"),
            locks_lost: counter!("psp_locks_total", "event" => "lost"),
        }
    }

    pub(super) fn write_ended<T>(&self, took: Duration, result: &Result<T, Failure>) {
        self.writes[result_index(result)].increment(1);
        self.write_seconds.record(took);
    }

    pub(super) fn read_ended<T>(&self, took: Duration, result: &Result<T, Failure>) {
        self.reads[result_index(result)].increment(1);
        self.read_seconds.record(took);
    }
}

/// Counts that a missing master key was needed. `None` if many other keys are missing, too.
pub(super) fn master_key_missing(number: Option<u32>) {
    let key = number.map_or_else(|| "other".to_owned(), |number| number.to_string());
    counter!("psp_master_key_missing_total", "key" => key).increment(1);
}

fn describe() {
    describe_metrics! {
        /// How often this node needed a master key that its file lacks, by the key's number.
        counter "psp_master_key_missing_total";
        /// Writes of clients of this node, by how they ended.
        counter "psp_service_writes_total";
        /// Reads of clients of this node, by how they ended.
        counter "psp_service_reads_total";
        /// Time of a write, with all its tries.
        histogram "psp_service_write_seconds" in Seconds;
        /// Time of a read, with all its tries.
        histogram "psp_service_read_seconds" in Seconds;
        /// Time of one page of a list.
        histogram "psp_service_list_seconds" in Seconds;
        /// Requests sent to other nodes.
        counter "psp_service_forwards_total";
        /// Tries of requests after their first.
        counter "psp_service_retries_total";
        /// Writes made again because another write came first.
        counter "psp_service_write_races_total";
        /// Requests refused at once because too many were in progress.
        counter "psp_service_refused_busy_total";
        /// Chunks of large bodies proposed.
        counter "psp_service_chunks_proposed_total";
        /// Documents found in the cache of decrypted documents.
        counter "psp_service_cache_hits_total";
        /// Documents that had to be decrypted.
        counter "psp_service_cache_misses_total";
        /// Decrypted documents in memory.
        gauge "psp_service_cache_bytes" in Bytes;
        /// Locks of the sessions that this node leads: taken, renewed, broken, and requests with the token of a lock that
        /// had ended (lost).
        counter "psp_locks_total";
        /// Watches open on this node.
        gauge "psp_service_watchers";
        /// Watches that had to skip versions.
        counter "psp_service_watch_resyncs_total";
        /// Records of sessions that this node has read for lists and searches.
        counter "psp_list_records_total";
        /// API keys of this region that expire within two weeks and have no successor; 0 except on the node that leads
        /// the region's directory.
        gauge "psp_api_keys_ending";
        /// Changes of sessions that were sent to other regions and confirmed.
        counter "psp_copies_sent_total";
        /// Writes and reads that did not wait for a silent successor, or were refused because of it.
        counter "psp_copies_degraded_total";
        /// Age of the region's lease on this node, since the node asked for it; -1 without a lease. It ends after 9
        /// seconds.
        gauge "psp_region_lease_age_seconds" in Seconds;
        /// Whether a region is lost, as far as this node knows.
        gauge "psp_region_lost";
        /// Conflicting versions after the loss of a region that wait for a choice, in the shards that this node leads.
        gauge "psp_conflicts_waiting";
        /// Changes in the shards that this node leads that a region has not confirmed.
        gauge "psp_copies_backlog";
        /// How long a region has been behind the shards that this node leads.
        gauge "psp_copies_lag_seconds" in Seconds;
    }
}

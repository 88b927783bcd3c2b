//! openraft's settings, and the reasons for their values.
//!
//! A follower campaigns after the lease (`election_max`) and a random time between `election_min` and `election_max`.
//! So the slowest failover takes about twice `election_max` and a few round trips and syncs. A heartbeat's timeout must
//! exceed a round trip and a follower's sync.
//!
//! Pre-vote is on, so that a node that stalled does not depose a leader. A restarted leader leads again only after an
//! election. A follower that lost its log is never accepted again under the same id.

use std::time::Duration;

use openraft::{Config, ConfigError, SnapshotPolicy};

/// A group's Raft timers: how fast it notices that its leader is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftTimers {
    /// The interval between two heartbeats.
    pub heartbeat: Duration,
    /// The timeout of a heartbeat's answer. It must be longer than the longest round trip in the group, or the leader
    /// gets no answers in time.
    pub heartbeat_timeout: Duration,
    /// The least random time that a follower waits after the lease before it campaigns.
    pub election_min: Duration,
    /// The greatest such time, and also the leader's lease.
    pub election_max: Duration,
}

impl RaftTimers {
    /// The timers of shards, within a region. A failover takes about 450 to 600 ms. Heartbeats cost CPU
    /// time also on an idle node, so `host/heartbeat.rs` sends those of all groups together.
    /// Heartbeats every 40 ms and election timeouts of 100 to 180 ms would fail over faster and cost more.
    pub const SHARD: Self = Self {
        heartbeat: Duration::from_millis(75),
        heartbeat_timeout: Duration::from_millis(75),
        election_min: Duration::from_millis(150),
        election_max: Duration::from_millis(270),
    };
    /// The timers of the meta group. It is not on the data path, so slower and cheaper timers do. Its voters may be in
    /// regions with a round trip of 250 ms.
    pub const META: Self = Self {
        heartbeat: Duration::from_millis(150),
        heartbeat_timeout: Duration::from_millis(290),
        election_min: Duration::from_millis(300),
        election_max: Duration::from_millis(500),
    };

    /// How long followers promise not to elect another leader.
    #[must_use]
    pub const fn lease(&self) -> Duration {
        self.election_max
    }
}

/// openraft's configuration of a group. Without `may_elect`, the replica does not campaign until the host allows it
/// (`host/groups.rs`).
pub(crate) fn config(
    name: String,
    pace: &RaftTimers,
    may_elect: bool,
) -> Result<Config, ConfigError> {
    let millis = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    let config = Config {
        cluster_name: name,
        // openraft uses this as the timeout of a heartbeat. `host/heartbeat.rs` decides when heartbeats are sent.
        heartbeat_interval: millis(pace.heartbeat_timeout),
        enable_tick: false,
        election_timeout_min: millis(pace.election_min),
        election_timeout_max: millis(pace.election_max),
        // openraft only passes this on to `network`, which does not use it: a transfer watches its own progress.
        install_snapshot_timeout: 30_000,
        // The log store bounds the size of an append in bytes.
        max_payload_entries: 64,
        max_append_entries: Some(256),
        // The host decides when to take snapshots, by the size of the log in bytes.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: 64,
        purge_batch_size: 64,
        api_channel_size: Some(4096),
        api_batch_capacity: Some(256),
        state_machine_channel_size: Some(256),
        enable_elect: may_elect,
        // Ends the leadership of a leader that reaches only a minority. At least twice the lease.
        quorum_loss_probe_interval: Some(millis(pace.election_max) * 2 + 40),
        enable_pre_vote: Some(true),
        backoff: Some("10ms 20ms 40ms 80ms 160ms 200ms".to_owned()),
        allow_log_reversion: None,
        enable_leader_restore: Some(false),
        ..Config::default()
    };
    config.validate()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_configurations_are_valid() {
        for pace in [RaftTimers::SHARD, RaftTimers::META] {
            let config = config("test".to_owned(), &pace, true).unwrap();
            // A lease survives one lost heartbeat.
            assert!(RaftTimers::SHARD.heartbeat < pace.lease() / 2);
            assert!(config.quorum_loss_probe_interval >= Some(config.election_timeout_max * 2));
        }
    }
}

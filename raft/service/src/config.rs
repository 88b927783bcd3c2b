//! Limits and timeouts of the session service.

use std::time::Duration;

/// Limits and timeouts of one node's session service.
#[derive(Clone, Debug)]
pub struct ServiceConfig {
    /// Bytes of the bodies of clients' writes in progress.
    pub max_request_bytes: usize,
    /// Requests of other nodes in progress. Further ones are refused at once.
    pub max_peer_requests: usize,
    /// Bytes of the bodies of other nodes' requests in progress.
    pub max_peer_bytes: usize,
    /// Writes that wait for one session. Further ones get 429.
    pub max_waiters: usize,
    /// Bytes of decrypted documents that are cached for the next merge or read.
    pub cache_bytes: usize,
    /// Bytes of recent changes that each group keeps for watchers that reconnect.
    pub history_bytes: usize,
    /// Watches that may be open on this node.
    pub max_watchers: usize,
    /// Changes that wait for a slow watcher. Past that, it gets only the newest version.
    pub watcher_queue: usize,
    /// How often a watch polls, if this node has no replica of its session.
    pub poll_period: Duration,
    /// Timeout of one try at another node, without the time for transferring its bytes.
    pub try_timeout: Duration,
    /// How long a replica may take to confirm with a quorum that its state is current. Then another node is asked.
    pub barrier_timeout: Duration,
    /// Large documents that are parsed, compressed or decrypted at a time.
    pub max_large_jobs: usize,
    /// Session records that are read for one page of a list.
    pub max_list_records: usize,
    /// How long a node that is cut off trusts its copy of the API keys. After that, it accepts no key.
    pub auth_max_age: Duration,
    /// A region that has not renewed its lease for this long is declared lost by this node. At least
    /// [`LOSS_TIMEOUT`](model::meta::LOSS_TIMEOUT).
    pub region_loss_timeout: Duration,
    /// The speed of the clock that measures the leases of regions. 1, except in tests of clocks with a wrong rate.
    pub clock_rate: f64,
}

impl Default for ServiceConfig {
    fn default() -> Self {
        const MIB: usize = 1024 * 1024;
        Self {
            max_request_bytes: 256 * MIB,
            max_peer_requests: 4096,
            max_peer_bytes: 256 * MIB,
            max_waiters: 512,
            cache_bytes: 64 * MIB,
            history_bytes: 4 * MIB,
            max_watchers: 10_000,
            watcher_queue: 64,
            poll_period: Duration::from_millis(250),
            try_timeout: Duration::from_secs(2),
            barrier_timeout: Duration::from_secs(1),
            max_large_jobs: 2,
            max_list_records: 20_000,
            auth_max_age: Duration::from_mins(15),
            region_loss_timeout: model::meta::LOSS_TIMEOUT,
            clock_rate: 1.0,
        }
    }
}

//! A node's host: it opens the node's Raft groups, connects them to other nodes, and runs the tasks that maintain them.
//!
//! | file | what |
//! |---|---|
//! | `config.rs` | the configuration of a host |
//! | `inner.rs`, `host_handle.rs` | the state that all parts share; the interface for the service |
//! | `router.rs` | dispatch of incoming calls and streams |
//! | `hello.rs`, `copy_detection.rs` | which peers are accepted; detection of copied nodes |
//! | `open.rs`, `startup_stores.rs` | what a start reads from the disk before it contacts a peer |
//! | `groups.rs` | opening and closing replicas |
//! | `bootstrap.rs`, `founding.rs`, `first_plans.rs` | creating a cluster; whether its first nodes agree on it; the plans that it begins with |
//! | `heartbeat.rs` | heartbeats of all groups; which replicas run openraft's timers |
//! | `probe.rs`, `round_trips.rs` | probes between nodes: restart counters, clocks, read indices; round-trip times |
//! | `relay.rs` | calls that are relayed, because this node does not reach their target |
//! | `maintenance.rs` | maintenance every second: sweeps, snapshots, purges, flushes, the cluster map |
//! | `balance.rs` | which node leads which group; draining |
//! | `health.rs`, `relief.rs`, `space.rs` | whether disk and processor are fast enough to lead; the disk's reserve |
//! | `repair.rs` | damaged replicas, which are rebuilt from other nodes |
//! | `quarantine.rs` | deleting their damaged states |
//! | `retained.rs`, `retained_log.rs` | replicas and logs of the ids that this node had before a rebuild |
//! | `planner.rs`, `load.rs`, `silence.rs` | where each group should be; what groups cost; which nodes are lost |
//! | `placement.rs`, `copies.rs` | moving replicas to the nodes that should have them, one step at a time |
//! | `departure/`, `release.rs` | deleting a replica that has moved away, once its leader allows it |
//! | `catch_up.rs` | whether a restarted node has caught up |
//! | `scrub.rs`, `compact.rs` | reading all stored data to find damage; rewriting the state when an operator asks |
//! | `purge_erased.rs` | removing erased keys from the disk |
//! | `address.rs` | the addresses of the nodes |
//! | `membership.rs`, `meta_change.rs` | admitting, draining and removing nodes; proposing a change of the meta group |
//! | `removal.rs`, `recovery.rs` | removing nodes; continuing with one node after a majority is lost for good |
//! | `admit.rs`, `join_attempt.rs`, `token.rs` | joining; what a joining node saves; join tokens |
//! | `valid_tokens.rs`, `credentials.rs` | listing and revoking join tokens; the authority's key, and the nodes' reports of their credentials |
//! | `replacement.rs` | which node a joining one may replace |
//! | `permission.rs`, `upgrade.rs` | what an edge may change in the meta group; raising the cluster's format |
//! | `status.rs`, `hashes.rs`, `inspect.rs` | the cluster's status; hashes of the replicas; what a simulation sees |
//!
//! **Start**, in this order: the log and the node's own files, which raises the disk's restart counter; the transport;
//! the service; the groups; the background tasks. The groups open from the local copy of the cluster map, so a start
//! does not wait for the meta group. **Stop** goes in reverse order.

mod address;
mod admit;
pub(crate) mod balance;
mod bootstrap;
mod catch_up;
mod compact;
mod config;
mod copies;
mod copy_detection;
mod credentials;
mod departure;
mod first_plans;
mod founding;
mod groups;
mod hashes;
mod health;
mod heartbeat;
mod hello;
mod host_handle;
mod inner;
#[cfg(any(test, feature = "testing"))]
mod inspect;
mod join_attempt;
mod load;
mod maintenance;
mod membership;
mod meta_change;
mod open;
mod permission;
mod placement;
mod planner;
mod probe;
mod purge_erased;
mod quarantine;
pub mod recovery;
mod relay;
mod release;
mod relief;
mod removal;
mod repair;
mod replacement;
#[cfg(test)]
mod replacement_tests;
mod retained;
mod retained_log;
mod round_trips;
mod router;
mod scrub;
mod silence;
mod space;
mod start;
mod startup_stores;
mod status;
mod token;
mod upgrade;
mod valid_tokens;

pub use admit::{ClusterChangeError, JoinRequest, Joined, join, known_peers, rejoin};
pub use compact::CompactReport;
pub use config::{AttachedService, Engines, FirstNodes, HostConfig, HostHandle, LogWriter, Tuning};
#[cfg(any(test, feature = "testing"))]
pub use inspect::{InspectedReplica, ReplicaFacts, StateHash, save_joined_map};
pub use join_attempt::JoinAttempt;
pub use permission::known_role;
pub use replacement::REPLACEMENT_REFUSED;
pub use scrub::{ScrubPace, ScrubReport};
pub use start::{Attach, Connect};
pub use token::{BadToken, JoinToken, TokenScope};
pub use valid_tokens::ValidToken;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use model::format::Format;
use model::id::{GroupId, NodeId};
use model::meta::MetaState;
use model::status::{ClusterStatus, StateHashes};
use storage::log::{LogEngine, LogStats};
use tokio::time::timeout;

use crate::blocking::blocking;
use crate::error::Fatal;
use crate::log_time::ClusterClock;
use crate::watch;
use inner::Inner;
pub(crate) use space::DiskSpace;

/// How long the host's background tasks may take to end.
const TASKS_STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// A running host. Dropping it does not stop it: see [`Host::stop`].
pub struct Host {
    inner: Arc<Inner>,
}

impl std::fmt::Debug for Host {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Host")
            .field("node", &self.inner.me)
            .finish_non_exhaustive()
    }
}

impl Host {
    /// This node.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.inner.me
    }

    /// The groups, and the services of other nodes.
    #[must_use]
    pub fn handle(&self) -> HostHandle {
        host_handle::of(&self.inner)
    }

    /// The cluster map: the meta group's state, as last applied here or as saved on this disk.
    #[must_use]
    pub fn map(&self) -> watch::Receiver<Arc<MetaState>> {
        self.inner.map.subscribe()
    }

    /// The cluster, as this node sees it.
    #[must_use]
    pub fn status(&self) -> ClusterStatus {
        status::status(&self.inner)
    }

    /// Hashes of this node's replicas, for which all of their state is read. `None` while another call is in progress.
    pub fn hashes(&self) -> BoxFuture<'_, Option<StateHashes>> {
        Box::pin(hashes::hashes(&self.inner))
    }

    /// Groups that are open on this node and whose leader it does not know.
    #[must_use]
    pub fn leaderless(&self) -> Vec<GroupId> {
        let opened = self.inner.open_replicas();
        let lost = opened.iter().filter(|opened| {
            opened.replica.is_in_service() && opened.replica.role().leader.is_none()
        });
        lost.map(|opened| opened.replica.parts.group).collect()
    }

    /// Why this node is unhealthy: a slow disk, a slow processor or a missing master key. Empty while no other node of
    /// the region could lead instead. [`Self::has_wrong_clock`] and [`Self::is_disk_short`] also make it unfit to lead.
    #[must_use]
    pub fn unfit_reasons(&self) -> Vec<&'static str> {
        match self.inner.has_fit_peer() {
            true => self.inner.health.reasons(),
            false => Vec::new(),
        }
    }

    /// Damaged replicas of this node that are being rebuilt, each with the damage that was found.
    #[must_use]
    pub fn repairs(&self) -> BTreeMap<GroupId, String> {
        self.inner.repairs.list()
    }

    /// Starts a scrub now instead of at its scheduled time.
    pub fn scrub(&self) {
        self.inner.scrub.request_pass();
    }

    /// Progress and results of scrubbing since the node started.
    #[must_use]
    pub fn scrub_report(&self) -> ScrubReport {
        self.inner.scrub.report()
    }

    /// Whether less space than the reserve is free, so that this node gives its leaderships away.
    #[must_use]
    pub fn is_disk_short(&self) -> bool {
        self.inner.space.is_short()
    }

    /// A weak reference, so that a test can see whether the host was dropped.
    #[cfg(test)]
    pub(crate) fn weak(&self) -> std::sync::Weak<impl Sized + use<>> {
        Arc::downgrade(&self.inner)
    }

    /// Opens the groups of the cluster map, as [`maintenance::follow_map`] does. For tests.
    #[cfg(test)]
    pub(crate) async fn open_wanted(&self) {
        for group in groups::wanted(&self.inner) {
            groups::open(&self.inner, group).await.unwrap();
        }
    }

    /// Sets the disk's size and free bytes, in place of measured ones. For tests.
    #[cfg(test)]
    pub(crate) fn simulate_disk_space(&self, size: u64, free: u64) {
        self.inner.space.set_free_bytes(size, free);
    }

    /// Makes this node believe that the cluster writes `format`. For tests.
    #[cfg(test)]
    pub(crate) fn simulate_format(&self, format: Format) {
        self.inner.format.learn(format);
    }

    /// Makes the disk count as slow, or not any more. For tests.
    #[cfg(test)]
    pub(crate) fn simulate_slow_disk(&self, slow: bool) {
        self.inner.health.simulate_slow_disk(slow);
    }

    /// The restart counter of the node's disk. It is raised at each start, and every 5 seconds while peers see it.
    #[must_use]
    pub fn incarnation(&self) -> u64 {
        self.inner.node_files.incarnation()
    }

    /// The log's statistics, for metrics. `None` once the host has stopped.
    #[must_use]
    pub fn log_stats(&self) -> Option<LogStats> {
        self.inner.log.lock().as_ref().map(LogEngine::stats)
    }

    /// The transport, to read its statistics and to replace its certificate.
    #[must_use]
    pub fn transport(&self) -> &transport::Transport {
        self.inner.transport()
    }

    /// The reason for which the process must end, as soon as there is one.
    #[must_use]
    pub fn fatal(&self) -> watch::Receiver<Option<Fatal>> {
        self.inner.fatal.subscribe()
    }

    /// Whether this node's wall clock is more than 500 ms off the median of all.
    #[must_use]
    pub fn has_wrong_clock(&self) -> bool {
        probe::has_wrong_clock(&self.inner)
    }

    /// Keeps `clock` at the cluster's time while the host runs. Only the clock of the first call is kept.
    pub fn sync_clock(&self, clock: &Arc<ClusterClock>) {
        self.inner.cluster_clock.get_or_init(|| Arc::clone(clock));
        probe::sync_clock(&self.inner);
    }

    /// Transfers all leaderships within `limit` and starts no more elections. Returns how many are left.
    pub fn drain(&self, limit: Duration) -> BoxFuture<'_, usize> {
        Box::pin(balance::drain(&self.inner, limit))
    }

    /// Allows this node to start elections again after [`Self::drain`].
    pub fn undrain(&self) {
        balance::undrain(&self.inner);
    }

    /// Raises the cluster's format to the newest one that this node reads, and returns it. Programs that do not read
    /// this format cannot be used any more.
    ///
    /// # Errors
    /// [`ClusterChangeError::Refused`] names the nodes that do not read it or do not answer.
    pub fn upgrade(&self) -> BoxFuture<'_, Result<Format, ClusterChangeError>> {
        Box::pin(upgrade::upgrade(&self.inner))
    }

    /// Whether the cluster was just created, and does not write the newest format yet.
    #[must_use]
    pub fn is_being_created(&self) -> bool {
        upgrade::is_imminent(&self.inner)
    }

    /// Whether this node reaches no other node of its region, although those could have a quorum without it.
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        address::is_isolated(&self.inner)
    }

    /// Whether a majority of the region's nodes reach each other, but too few of them reach this node.
    #[must_use]
    pub fn is_unreachable(&self) -> bool {
        address::is_unreachable(&self.inner)
    }

    /// Stops the tasks, groups, transport and log. It transfers no leadership: call [`Self::drain`] first.
    pub fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let inner = &self.inner;
            inner.stop.cancel();
            let open: Vec<GroupId> = inner.groups.read().keys().copied().collect();
            futures::future::join_all(open.into_iter().map(|group| groups::close(inner, group)))
                .await;
            if let Some(transport) = inner.transport.get() {
                transport.close().await;
            }
            inner.tasks.close();
            if timeout(TASKS_STOP_TIMEOUT, inner.tasks.wait())
                .await
                .is_err()
            {
                tracing::warn!(left = inner.tasks.len(), "tasks of the host did not end");
            }
            inner.undo_unseen_raise().await;
            // Also after its own restart, this node must recognize a peer that comes back with an old disk.
            let files = Arc::clone(&inner.node_files);
            let saved = blocking(move || files.save_peers()).await;
            if let Ok(Err(error)) = saved {
                tracing::warn!(%error, "the peers' restart counters were not saved");
            }
            inner.startup_stores.clear();
            let log = inner.log.lock().take();
            let closed = blocking(move || log.map_or(Ok(()), LogEngine::close)).await;
            if let Ok(Err(error)) = closed {
                tracing::error!(%error, "the log was not closed cleanly");
            }
        })
    }
}

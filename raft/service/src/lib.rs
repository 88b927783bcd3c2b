//! The replicated session service: implements [`model::service::Sessions`] on the Raft groups of all nodes.
//!
//! It reaches groups and nodes only through the traits of [`raft::shard`]. Each file states its own guarantees:
//!
//! | file | content |
//! |---|---|
//! | `sessions.rs` | the calls of the gateway |
//! | `client.rs` | a client's write: sent to the leader's node, retried under one request id until it has an outcome |
//! | `leader.rs`, `change.rs` | the write on the leader's node: read, modify, seal |
//! | `propose.rs`, `clean_report.rs` | proposing the change, and its outcome; the report of a `clean` |
//! | `chunks.rs`, `large.rs` | chunks of large documents, and the extra time for changing one |
//! | `queue.rs` | a short queue for each session |
//! | `read.rs`, `acknowledged.rs` | linearizable and local reads; which writes clients may see |
//! | `list/`, `index_tokens.rs` | lists over all shards, and the index that finds names and tags |
//! | `names/` | sessions by name |
//! | `watch/` | the changes of a session, in order |
//! | `content.rs`, `pack.rs`, `seal.rs` | compression, encryption, chunks |
//! | `keys.rs`, `wrap.rs`, `rotate.rs`, `rewrap.rs` | keys, and their rotation |
//! | `backup/` | export of a group for a backup, and restore |
//! | `stored_bytes.rs` | limits for the bytes that a tenant stores |
//! | `erase.rs` | erasures and their receipts; undeletion |
//! | `cache.rs`, `view.rs`, `worker_threads.rs` | decrypted documents, and threads for large ones |
//! | `group_client.rs` | commands and queries for any group |
//! | `tenancy/` | tenants, API keys, usage, and its way to the ledgers |
//! | `home_cache.rs`, `moves.rs`, `redirects.rs`, `follow_user.rs` | sessions that live outside their birth region, how and why they move |
//! | `replication/` | geo-replication |
//! | `failover/` | the loss of a region, and its return |
//! | `region_choice.rs`, `residency.rs`, `session_counts.rs` | near and permitted regions; the number of sessions in each region |
//! | `route.rs`, `wire/`, `inbound.rs` | calls between nodes |
//! | `error.rs`, `metrics.rs`, `config.rs` | failed tries, metrics, settings |
//!
//! No body, name or key of a session is ever logged. Everything that is stored or proposed is sealed.

mod acknowledged;
mod backup;
mod cache;
mod change;
mod chunks;
mod clean_report;
mod client;
mod config;
mod content;
mod erase;
mod error;
mod failover;
mod follow_user;
mod group_client;
mod home_cache;
mod inbound;
mod index_tokens;
mod keys;
mod large;
mod leader;
mod list;
mod metrics;
mod moves;
mod names;
mod pack;
mod propose;
mod queue;
mod read;
mod redirects;
mod region_choice;
mod replication;
mod residency;
mod rewrap;
mod rotate;
mod route;
mod seal;
mod session_counts;
mod sessions;
mod stored_bytes;
mod tenancy;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod view;
mod watch;
mod wire;
mod worker_threads;
mod wrap;

pub use backup::Export;
pub use config::ServiceConfig;
pub use keys::{KEY_BYTES, KeyRing, MasterKey};
pub use tenancy::UnsentLedger;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use bytes::Bytes;
use model::id::{GroupId, NodeId, RegionId, SessionKey, TenantId};
use model::service::Failure;
use model::shard::{Event, EventKind, LedgerRecord};
use model::status::{MasterKeyStatus, RegionRequest, RegionsReport};
use model::tenant::service::HeldCalls;
use model::time::Clock;
use parking_lot::RwLock;
use tokio::sync::{Notify, Semaphore};
use tokio_util::sync::CancellationToken;

use raft::shard::{EventSink, Peers, ServiceHandler, Topology};
use tenancy::{Identities, PendingActivations, RemoteKeyCache};

/// Concurrent polls for watches whose sessions have no replica on this node.
const MAX_POLLS: usize = 64;

struct Inner {
    config: ServiceConfig,
    region: RegionId,
    keys: Arc<KeyRing>,
    clock: Arc<dyn Clock>,
    links: RwLock<Option<route::Links>>,
    leader_hints: RwLock<HashMap<GroupId, NodeId>>,
    home_cache: home_cache::HomeCache,
    names: names::NameCache,
    redirects: redirects::Redirects,
    access_tracker: follow_user::AccessTracker,
    replication: replication::ReplicationState,
    failover: failover::Failover,
    region_order: region_choice::RegionOrder,
    client_admission: client::Admission,
    peer_admission: client::Admission,
    queues: Arc<queue::SessionQueues>,
    uploads: Arc<chunks::Uploads>,
    large_sessions: large::LargeSessions,
    cache: cache::Cache,
    worker_threads: worker_threads::WorkerThreads,
    hub: watch::Hub,
    watchers: Arc<Semaphore>,
    polls: Semaphore,
    metrics: metrics::Metrics,
    identities: Identities,
    remote_keys: RemoteKeyCache,
    /// The regions that a tenant may use have changed.
    residency_changed: Notify,
    /// Groups that this node leads have work to do on keys.
    keys_changed: Notify,
    checked_shards: rewrap::CheckedShards,
    /// Sessions that must still be recorded as active in this month.
    active: PendingActivations,
    /// The gateway's granted calls of tenants with a daily limit.
    allowances: OnceLock<Arc<dyn HeldCalls>>,
    stored_bytes: stored_bytes::StoredBytes,
    closed: CancellationToken,
}

/// The session service of one node. It is created before the groups are opened, because they report their commits to it
/// ([`EventSink`]), and attached when they are open ([`Service::attach`]). Before that, and when it is closed, requests
/// get "unavailable".
pub struct Service {
    inner: Arc<Inner>,
}

impl Service {
    /// Creates the service of a node in this region. It is not attached yet.
    #[must_use]
    pub fn new(
        config: ServiceConfig,
        region: RegionId,
        keys: KeyRing,
        clock: Arc<dyn Clock>,
    ) -> Arc<Self> {
        let metrics = metrics::Metrics::new();
        let watchers = config.max_watchers.min(Semaphore::MAX_PERMITS);
        let inner = Inner {
            region,
            keys: Arc::new(keys),
            clock,
            links: RwLock::default(),
            leader_hints: RwLock::default(),
            home_cache: home_cache::HomeCache::default(),
            names: names::NameCache::default(),
            redirects: redirects::Redirects::default(),
            access_tracker: follow_user::AccessTracker::default(),
            replication: replication::ReplicationState::default(),
            failover: failover::Failover::new(config.clock_rate),
            region_order: region_choice::RegionOrder::default(),
            client_admission: client::Admission::new(config.max_requests, config.max_request_bytes),
            peer_admission: client::Admission::new(config.max_peer_requests, config.max_peer_bytes),
            queues: queue::SessionQueues::new(config.max_waiters),
            uploads: Arc::default(),
            large_sessions: large::LargeSessions::default(),
            cache: cache::Cache::new(config.cache_bytes, metrics.cache_bytes.clone()),
            worker_threads: worker_threads::WorkerThreads::new(config.max_large_jobs),
            hub: watch::Hub::new(config.history_bytes, config.watcher_queue),
            watchers: Arc::new(Semaphore::new(watchers)),
            polls: Semaphore::new(MAX_POLLS),
            metrics,
            identities: Identities::default(),
            remote_keys: RemoteKeyCache::default(),
            residency_changed: Notify::new(),
            keys_changed: Notify::new(),
            checked_shards: rewrap::CheckedShards::default(),
            active: PendingActivations::default(),
            allowances: OnceLock::new(),
            stored_bytes: stored_bytes::StoredBytes::default(),
            closed: CancellationToken::new(),
            config,
        };
        Arc::new(Self {
            inner: Arc::new(inner),
        })
    }

    /// Starts to serve. The service keeps both arguments until it is closed.
    pub fn attach(&self, directory: Arc<dyn Topology>, peers: Arc<dyn Peers>) {
        *self.inner.links.write() = Some(route::Links { directory, peers });
    }

    /// Sets the holder of the daily calls that this node may serve. Other nodes may ask it for unused ones.
    pub fn set_allowances(&self, holder: Arc<dyn HeldCalls>) {
        self.inner.allowances.get_or_init(|| holder);
    }

    /// Runs all background work until the service is closed: usage, moves, geo-replication, failover, and keys.
    pub async fn run_background(&self) {
        tokio::join!(
            self.inner.deliver_usage(),
            self.inner.deliver_denials(),
            self.inner.finish_moves(),
            self.inner.follow_users(),
            self.inner.enforce_residency(),
            self.inner.send_changes(),
            self.inner.query_replica_ages(),
            self.inner.watch_regions(),
            self.inner.maintain_lease(),
            self.inner.take_over(),
            self.inner.rejoin(),
            self.inner.deliver_conflicts(),
            self.inner.maintain_keys(),
            self.inner.maintain_stored_bytes(),
            self.inner.remove_unused_bindings(),
            self.inner.drop_failed_chunks()
        );
    }

    /// Ledgers led by this node whose last records a usage sink lacks, after this tenant. Repeat until there are none.
    ///
    /// # Errors
    /// If the node starts or stops, or its state cannot be read.
    pub fn unsent_ledgers(&self, after: Option<TenantId>) -> Result<Vec<UnsentLedger>, Failure> {
        let unsent = self.inner.unsent_ledgers(after);
        unsent.map_err(|error| error.into_failure(false))
    }

    /// The first records of such a ledger that the sink lacks, at most `most`.
    ///
    /// # Errors
    /// If this node no longer leads the ledger, or its state cannot be read.
    pub fn unsent_records(
        &self,
        unsent: &UnsentLedger,
        most: usize,
    ) -> Result<Vec<LedgerRecord>, Failure> {
        let records = self.inner.unsent_records(unsent, most);
        records.map_err(|error| error.into_failure(false))
    }

    /// Notes that a usage sink has a tenant's ledger up to this record.
    ///
    /// # Errors
    /// If the log did not take the note. The records are then sent again.
    pub async fn confirm_sent(&self, tenant: TenantId, number: u64) -> Result<(), Failure> {
        let sent = self.inner.confirm_sent(tenant, number).await;
        sent.map_err(|error| error.into_failure(false))
    }

    /// The state of all regions, and where sessions of this node's shards live. Reads each session's record.
    ///
    /// # Errors
    /// If the node starts or stops, or its state cannot be read.
    pub async fn homes(&self) -> Result<RegionsReport, Failure> {
        let counts = self.inner.session_counts().await;
        counts.map_err(|error| error.into_failure(false))
    }

    /// Makes this master key wrap the keys of all tenants. Every node that stores sessions must have it.
    ///
    /// # Errors
    /// If a node does not confirm the key, a newer one is in use, or the meta group refuses. Always on an edge.
    pub async fn use_master_key(&self, key: u32) -> Result<(), Failure> {
        let used = self.inner.use_master_key(key).await;
        used.map_err(|error| error.into_failure(false))
    }

    /// The master keys of this node, and the number of tenant keys under each, in the shards that it leads.
    ///
    /// # Errors
    /// If the node starts or stops, or its state cannot be read. Always on an edge.
    pub async fn master_key(&self) -> Result<MasterKeyStatus, Failure> {
        let status = self.inner.master_key().await;
        status.map_err(|error| error.into_failure(false))
    }

    /// Changes the status of a region, for example declares it lost.
    ///
    /// # Errors
    /// If there is no such region, or if the meta group refuses the change.
    pub async fn change_region(&self, request: RegionRequest) -> Result<(), Failure> {
        let changed = self.inner.handle_region_request(&request).await;
        changed.map_err(|error| error.into_failure(false))
    }

    /// Ends all watches, clears the cache of decrypted documents, detaches from the groups, and refuses further
    /// requests. Requests in progress end by themselves.
    pub fn close(&self) {
        self.inner.closed.cancel();
        *self.inner.links.write() = None;
        self.inner.cache.clear();
    }
}

#[async_trait]
impl ServiceHandler for Service {
    async fn handle(&self, from: NodeId, group: GroupId, body: Bytes) -> Bytes {
        self.inner.handle(from, group, &body).await
    }
}

impl EventSink for Service {
    fn committed(&self, group: GroupId, events: Vec<Event>) {
        // A deleted session must not stay in memory as plaintext.
        let gone = events.iter().filter(|it| it.kind == EventKind::Deleted);
        gone.for_each(|it| {
            self.inner
                .cache
                .remove(&SessionKey::new(it.tenant, it.session));
        });
        self.inner.hub.committed(group, events);
    }

    fn snapshot_installed(&self, group: GroupId) {
        // No event says which of the group's sessions are deleted.
        self.inner.cache.clear();
        self.inner.hub.replaced(group);
    }
}

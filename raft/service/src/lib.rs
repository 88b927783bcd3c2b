//! The replicated session service: implements [`model::service::Sessions`] on the Raft groups of all nodes.
//!
//! It reaches groups and nodes only through the traits of [`raft::shard`].
//!
//! The service is made of parts. Each owns its state, and holds the parts that it calls. A module uses only those above
//! it in these tables. `core_parts.rs` and `parts.rs` put them together.
//!
//! | module | content |
//! |---|---|
//! | `secret.rs`, `pack.rs`, `seal.rs`, `keys.rs`, `wrap.rs`, `content.rs` | compression, encryption, keys, chunks |
//! | `error.rs`, `deadline.rs`, `metrics.rs`, `config.rs` | failed tries, deadlines, metrics, settings |
//! | `view.rs`, `cache.rs`, `index_tokens.rs`, `tenant_keys.rs` | a group's state, decrypted documents, the search index, tenants' keys |
//! | `admission.rs`, `queue.rs`, `worker_threads.rs` | limits of requests, a queue for each session, threads for large work |
//! | `wire/`, `links.rs` | messages between nodes, and the way to them |
//!
//! | part | module | what it does |
//! |---|---|---|
//! | `LocalNode` | `local_node.rs` | has settings, keys, clock and own replicas; `background.rs`, `retry.rs` and `permits.rs` say when work runs on it |
//! | `Router` | `router/` | sends a request or a typed query to a node that has the group |
//! | `Regions` | `regions.rs` | knows the states of regions, and which a tenant may use |
//! | `Homes` | `homes.rs` | finds sessions that live outside their birth region |
//! | `Leases` | `leases/` | decides whether this node may serve what another region could take over |
//! | `Replication` | `replication/` | knows what other regions have, and so which writes may be acknowledged |
//! | `Successors` | `successors.rs` | knows which region serves the sessions of a lost one |
//! | `Documents` | `documents.rs` | opens stored documents |
//! | `SessionSizes` | `session_sizes.rs` | gives requests for large sessions more time |
//! | `StorageLimits` | `storage_limits.rs` | limits the bytes that a tenant stores |
//! | `AccessLog` | `access_log.rs` | notes from which regions a session is used |
//! | `Proposer` | `proposer/` | proposes commands other than clients' writes to any group |
//! | `Ledgers` | `ledgers/` | books activations, and makes invoices |
//! | `SpendingCaps` | `spending_caps/` | gets shards the rights to activate sessions below a tenant's cap |
//! | `SessionLimits` | `session_limits.rs` | counts sessions that are older than their tenant's limit |
//! | `Activations` | `activations.rs` | records a session's first read in a month |
//! | `ShardWriter` | `shard_writer/` | a write on the leader's node: read, modify, seal, propose |
//! | `Writes` | `writes.rs` | a client's write: sent to the leader's node, retried until it has an outcome |
//! | `Reads` | `reads/` | linearizable and local reads, older versions |
//! | `Lists` | `list/` | lists over all shards |
//! | `Watches` | `watch/` | the changes of a session, in order |
//! | `Names` | `names/` | sessions by name |
//! | `Erasures` | `erase.rs` | erasures and their receipts; undeletion |
//! | `Moves` | `moves/` | moves sessions between regions |
//! | `Feed`, `Backfill` | `feed/`, `backfill.rs` | sends changes to other regions; gives existing sessions copies |
//! | `Failover`, `Conflicts` | `failover/` | the loss of a region, and its return |
//! | `ResidencyEnforcer` | `residency.rs` | keeps tenants' data in their regions |
//! | `KeyRotation` | `key_rotation/` | replaces master keys and tenants' keys |
//! | `Authenticator`, `SealedNames`, `Tenants`, `ApiKeys`, `Usage` | `tenancy/` | tenants, API keys, usage |
//! | `SinkQueue`, `Notices` | `sink/` | the events that a usage sink lacks; closes invoices, and finds marks |
//! | `Heartbeats` | `heartbeats.rs` | records that the region works, so that its outages show |
//! | `Backups` | `backup/` | exports a group, and restores it |
//!
//! Calls come in through `sessions.rs` and `tenant_store.rs` from the gateway, and through `inbound/` from other nodes.
//! `session_counts.rs` reports on the regions to operators.
//!
//! No body, name or key of a session is ever logged. Everything that is stored or proposed is sealed.

mod access_log;
mod activations;
mod admission;
mod backfill;
mod background;
mod backup;
mod cache;
mod config;
mod content;
mod core_parts;
mod deadline;
mod documents;
mod erase;
mod error;
mod failover;
mod feed;
mod heartbeats;
mod homes;
mod inbound;
mod index_tokens;
mod key_rotation;
mod keys;
mod leases;
mod ledgers;
mod links;
mod list;
mod local_node;
mod metrics;
mod moves;
mod names;
mod pack;
mod parts;
mod permits;
mod proposer;
mod queue;
mod reads;
mod regions;
mod replication;
mod residency;
mod retry;
mod router;
mod seal;
mod secret;
mod session_counts;
mod session_limits;
mod session_sizes;
mod sessions;
mod shard_writer;
mod sink;
mod spending_caps;
mod storage_limits;
mod successors;
mod tenancy;
mod tenant_keys;
mod tenant_store;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod view;
mod watch;
mod wire;
mod worker_threads;
mod wrap;
mod writes;

pub use backup::Export;
pub use config::ServiceConfig;
pub use keys::{KeyRing, MasterKey};
pub use secret::KEY_BYTES;
pub use sink::{SinkBatch, SinkQueue, UnsentLedger};
pub use tenant_store::TenantStore;

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use model::id::{GroupId, NodeId, RegionId, SessionKey, TenantId};
use model::service::Failure;
use model::shard::{Event, EventKind};
use model::status::{MasterKeyStatus, RegionRequest, RegionsReport};
use model::tenant::service::HeldCalls;
use model::time::Clock;

use crate::links::Links;
use crate::local_node::LocalNode;
use crate::parts::Parts;
use raft::shard::{EventSink, Peers, ServiceHandler, Topology};

/// The session service of one node. It is created before the groups are opened, because they report their commits to it
/// ([`EventSink`]), and attached when they are open ([`Service::attach`]). Before that, and when it is closed, requests
/// get "unavailable".
pub struct Service {
    parts: Arc<Parts>,
    tenancy: Arc<TenantStore>,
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
        let parts = Arc::new(Parts::new(LocalNode::new(config, region, keys, clock)));
        let tenancy = Arc::new(TenantStore {
            parts: Arc::clone(&parts),
        });
        Arc::new(Self { parts, tenancy })
    }

    /// The service's tenants, API keys and usage.
    #[must_use]
    pub const fn tenancy(&self) -> &Arc<TenantStore> {
        &self.tenancy
    }

    /// Starts to serve. The service keeps both arguments until it is closed.
    pub fn attach(&self, directory: Arc<dyn Topology>, peers: Arc<dyn Peers>) {
        self.parts.core.node.attach(Links { directory, peers });
    }

    /// Sets the holder of the daily calls that this node may serve. Other nodes may ask it for unused ones.
    pub fn set_allowances(&self, holder: Arc<dyn HeldCalls>) {
        self.parts.usage.allowances.get_or_init(|| holder);
    }

    /// Runs all background work until the service is closed: usage, moves, geo-replication, failover, and keys.
    pub async fn run_background(&self) {
        tokio::join!(
            self.parts.usage.deliver_usage(),
            self.parts.notices.close_invoices(),
            self.parts.notices.find_marks(),
            self.parts.heartbeats.write_heartbeats(),
            self.parts.api_keys.deliver_denials(),
            self.parts.moves.finish_moves(),
            self.parts.moves.follow_users(),
            self.parts.residency.enforce_residency(),
            self.parts.feed.send_changes(),
            self.parts.feed.record_degraded_writes(),
            self.parts.reads.query_replica_ages(),
            self.parts.failover.watch_regions(),
            self.parts.core.leases.maintain_lease(),
            self.parts.failover.take_over(),
            self.parts.failover.rejoin(),
            self.parts.conflicts.deliver_conflicts(),
            self.parts.key_rotation.maintain_keys(),
            self.parts.core.storage_limits.maintain_stored_bytes(),
            self.parts.names.remove_unused_bindings(),
            self.parts.shard_writer.drop_failed_chunks()
        );
    }

    /// The events that a usage sink lacks.
    #[must_use]
    pub fn sink(&self) -> &Arc<SinkQueue> {
        &self.parts.sink
    }

    /// The state of all regions, and where sessions of this node's shards live. Reads each session's record.
    ///
    /// # Errors
    /// If the node starts or stops, or its state cannot be read.
    pub async fn homes(&self) -> Result<RegionsReport, Failure> {
        let counts = self.parts.session_counts().await;
        counts.map_err(|error| error.into_failure(false))
    }

    /// Makes this master key wrap the keys of all tenants. Every node that stores sessions must have it.
    ///
    /// # Errors
    /// If a node does not confirm the key, a newer one is in use, or the meta group refuses. Always on an edge.
    pub async fn use_master_key(&self, key: u32) -> Result<(), Failure> {
        let used = self.parts.key_rotation.use_master_key(key).await;
        used.map_err(|error| error.into_failure(false))
    }

    /// The master keys of this node, and the number of tenant keys under each, in the shards that it leads.
    ///
    /// # Errors
    /// If the node starts or stops, or its state cannot be read. Always on an edge.
    pub async fn master_key(&self) -> Result<MasterKeyStatus, Failure> {
        let status = self.parts.key_rotation.master_key().await;
        status.map_err(|error| error.into_failure(false))
    }

    /// Changes the status of a region, for example declares it lost.
    ///
    /// # Errors
    /// If there is no such region, or if the meta group refuses the change.
    pub async fn change_region(&self, request: RegionRequest) -> Result<(), Failure> {
        let changed = self.parts.failover.handle_region_request(&request).await;
        changed.map_err(|error| error.into_failure(false))
    }

    /// Ends all watches, clears the cache of decrypted documents, detaches from the groups, and refuses further
    /// requests. Requests in progress end by themselves.
    pub fn close(&self) {
        self.parts.core.node.close();
        self.parts.core.documents.cache.clear();
    }
}

#[async_trait]
impl ServiceHandler for Service {
    async fn handle(&self, from: NodeId, group: GroupId, body: Bytes) -> Bytes {
        self.parts.handle(from, group, &body).await
    }
}

impl EventSink for Service {
    fn committed(&self, group: GroupId, events: Vec<Event>) {
        // A deleted session must not stay in memory as plaintext.
        let gone = events.iter().filter(|it| it.kind == EventKind::Deleted);
        gone.for_each(|it| {
            self.parts
                .core
                .documents
                .cache
                .remove(&SessionKey::new(it.tenant, it.session));
        });
        self.parts.watches.hub.committed(group, events);
    }

    fn ledgers_changed(&self, group: GroupId, tenants: &[TenantId]) {
        self.parts.sink.changed.note(group, tenants);
    }

    fn snapshot_installed(&self, group: GroupId) {
        self.parts.sink.changed.scan_again(group);
        // No event says which of the group's sessions are deleted.
        self.parts.core.documents.cache.clear();
        self.parts.watches.hub.replaced(group);
    }
}

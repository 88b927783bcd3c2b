//! The state that all parts of a host share, and what this node knows of its peers.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use model::id::{GroupId, NodeId, RegionId, TenantId};
use model::meta::{GroupTarget, MetaState, NodeAddress, NodePhase, NodeRole, RegionSettings};
use model::shard::Event;
use parking_lot::{Mutex, RwLock};
use storage::log::LogEngine;
use storage::state::StateEngine;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::address::Addresses;
use super::compact::Compactor;
use super::config::{AttachedService, FirstNodes, Tuning};
use super::credentials::Credentials;
use super::departure::Departures;
use super::health::{Health, LATE_PERCENT};
use super::hello::Program;
use super::purge_erased::ErasurePurger;
use super::relief::Others;
use super::repair::Repairs;
use super::retained::RetainedData;
use super::round_trips::RoundTrips;
use super::scrub::Scrubber;
use super::space::DiskSpace;
use super::startup_stores::StartupStores;
use crate::blocking::blocking;
use crate::copy_pace::CopyPace;
use crate::error::Fatal;
use crate::format::ClusterFormat;
use crate::group::{MetaReplica, ShardReplica, view_of};
use crate::log_time::{ClusterClock, NodeClocks};
use crate::node_files::NodeFiles;
use crate::reads::ReadIndexClient;
use crate::replica::Replica;
use crate::replica_server::ReplicaServer;
use crate::shard::EventSink;
use crate::sleep::SleepWatch;
use crate::transport::Transport;
use crate::watch;

/// A replica that is open.
pub(crate) struct OpenReplica {
    pub(crate) replica: Arc<Replica>,
    pub(crate) server: Arc<ReplicaServer>,
    pub(crate) kind: OpenReplicaKind,
}

/// The replica by the kind of its group, with the proposer for that group's commands.
pub(crate) enum OpenReplicaKind {
    Meta(Arc<MetaReplica>),
    Shard(Arc<ShardReplica>),
}

/// What this node knows of a peer since it started.
#[derive(Clone, Debug, Default)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "these facts are independent of each other"
)]
pub(crate) struct PeerView {
    pub(crate) round_trips: RoundTrips,
    /// How many probes in a row were not answered.
    pub(crate) missed_probes: u32,
    /// Whether one of the last [`MISSED_UNTIL_SILENT`] probes was answered.
    pub(crate) answered_recently: bool,
    /// When the peer last probed this node. It does so over a connection that it has opened, so it knows this node's
    /// address.
    pub(crate) last_probe_received: Option<Instant>,
    /// The nodes that the peer reaches, as its last probe said.
    pub(crate) reachable_nodes: Vec<NodeId>,
    /// The groups that the peer leads with a lease, as its last probe said. `None` before the first one.
    pub(crate) leads: Option<Vec<GroupId>>,
    /// Whether the peer's disk is short of space, as its last probe said.
    pub(crate) is_disk_short: bool,
    /// For how long no node has reached the peer (`silence.rs`).
    pub(crate) silence: Duration,
    /// Whether the peer gives its leaderships away: it is draining, or unfit to lead.
    pub(crate) draining: bool,
    /// How long the peer's log syncs take, as its last probe said. Zero while unknown.
    pub(crate) sync_time: Duration,
    /// For which part of the time the peer's timers are late, in percent, as its last probe said. Zero while unknown.
    pub(crate) timer_lateness: u32,
    /// The peer's program, as its last greeting said.
    pub(crate) program: Option<Program>,
    /// The cluster whose data the peer has, as its last greeting said. `None` if it has no data.
    pub(crate) cluster: Option<[u8; 16]>,
}

/// How long it may take to mark a disk as refused. After that, the node ends without the mark.
const MARK_TIMEOUT: Duration = Duration::from_secs(2);
/// After this many unanswered probes in a row, a node counts as silent. The answer to a single one may only be late.
const MISSED_UNTIL_SILENT: u32 = 3;

impl PeerView {
    /// Records whether a probe was answered.
    pub(crate) fn record_probe(&mut self, answered: bool) {
        self.missed_probes = match answered {
            true => 0,
            false => self.missed_probes.saturating_add(1),
        };
        self.answered_recently = answered || self.answered_recently && !self.is_silent();
    }

    /// Whether the last probe was answered.
    pub(crate) const fn is_reachable(&self) -> bool {
        self.answered_recently && self.missed_probes == 0
    }

    /// Whether the peer has not answered for more than a second.
    pub(crate) const fn is_silent(&self) -> bool {
        self.missed_probes >= MISSED_UNTIL_SILENT
    }
}

/// The state that all parts of a host share.
pub(crate) struct Inner {
    pub(crate) me: NodeId,
    pub(crate) region: RegionId,
    pub(crate) region_name: String,
    /// The region's number of shards, from the configuration. Once there is a cluster map, its number counts.
    pub(crate) shards: u16,
    /// The first nodes of this region in a new cluster: see [`super::HostConfig::seed`].
    pub(crate) seed: Vec<(NodeId, NodeAddress)>,
    /// The other regions of a new cluster.
    pub(crate) other_regions: Vec<FirstNodes>,
    /// The cluster that this node belongs to, if its disks were empty at the start. Then the node creates no new
    /// cluster.
    pub(crate) cluster_of_missing_data: Option<[u8; 16]>,
    /// Addresses that other nodes announce, each with the one at which this node reaches them.
    pub(crate) translate: BTreeMap<String, String>,
    pub(crate) addresses: Addresses,
    pub(crate) tuning: Tuning,
    pub(crate) credentials: Credentials,
    /// `None` once the host has stopped.
    pub(crate) log: Mutex<Option<LogEngine>>,
    pub(crate) space: Arc<DiskSpace>,
    pub(crate) state: StateEngine,
    pub(crate) startup_stores: StartupStores,
    /// The folder of the groups' state.
    pub(crate) folder: PathBuf,
    pub(crate) clocks: Arc<NodeClocks>,
    /// The clock that requests are stamped with, if [`super::Host::sync_clock`] was called.
    pub(crate) cluster_clock: OnceLock<Arc<ClusterClock>>,
    pub(crate) sleep: Arc<SleepWatch>,
    pub(crate) node_files: Arc<NodeFiles>,
    pub(crate) format: Arc<ClusterFormat>,
    /// Whether the disk had never known a cluster when this process started. False for a node that only lost its map.
    pub(crate) is_new: bool,
    pub(crate) transport: OnceLock<Transport>,
    pub(crate) reads: OnceLock<Arc<ReadIndexClient>>,
    pub(crate) service: OnceLock<AttachedService>,
    /// Held while a group is opened, so that no group is opened twice.
    pub(crate) opening: tokio::sync::Mutex<()>,
    pub(crate) groups: RwLock<BTreeMap<GroupId, Arc<OpenReplica>>>,
    /// The cluster map: see [`Self::map()`].
    pub(crate) map: watch::Sender<Arc<MetaState>>,
    pub(crate) peers: Mutex<BTreeMap<NodeId, PeerView>>,
    /// Whether this node starts no elections, because it transfers its leaderships before it stops.
    pub(crate) draining: AtomicBool,
    pub(crate) health: Health,
    pub(crate) repairs: Repairs,
    pub(crate) retained_data: RetainedData,
    pub(crate) departures: Departures,
    pub(crate) copy_pace: Arc<CopyPace>,
    /// What the node has published of itself, for the autoscaler.
    pub(crate) published: Mutex<Bytes>,
    /// Whether the node's replicas have caught up since its start.
    pub(crate) has_caught_up: AtomicBool,
    pub(crate) scrub: Scrubber,
    pub(crate) compact: Compactor,
    pub(crate) erasure_purger: ErasurePurger,
    /// The first reason for which the process must end.
    pub(crate) fatal: watch::Sender<Option<Fatal>>,
    /// One request for hashes is served at a time.
    pub(crate) hashing: Arc<Semaphore>,
    pub(crate) tasks: TaskTracker,
    pub(crate) stop: CancellationToken,
}

impl Inner {
    pub(crate) fn transport(&self) -> &Transport {
        self.transport
            .get()
            .expect("the transport is started before anything uses it")
    }

    pub(crate) fn reads(&self) -> &Arc<ReadIndexClient> {
        self.reads.get().expect("made together with the transport")
    }

    pub(crate) fn open_replica(&self, group: GroupId) -> Option<Arc<OpenReplica>> {
        self.groups.read().get(&group).cloned()
    }

    pub(crate) fn open_replicas(&self) -> Vec<Arc<OpenReplica>> {
        self.groups.read().values().cloned().collect()
    }

    /// The open replicas, each taken only when its turn comes. For long work, which must not keep the others from being
    /// deleted.
    pub(crate) fn replicas_in_turn(&self) -> impl Iterator<Item = Arc<OpenReplica>> {
        let groups: Vec<GroupId> = self.groups.read().keys().copied().collect();
        groups
            .into_iter()
            .filter_map(|group| self.open_replica(group))
    }

    pub(crate) fn meta(&self) -> Option<Arc<MetaReplica>> {
        match &self.open_replica(GroupId::Meta)?.kind {
            OpenReplicaKind::Meta(meta) => Some(Arc::clone(meta)),
            OpenReplicaKind::Shard(_) => None,
        }
    }

    /// The shards' replicas that are open here.
    pub(crate) fn open_shards(&self) -> Vec<Arc<ShardReplica>> {
        let groups = self.groups.read();
        let shards = groups.values().filter_map(|opened| match &opened.kind {
            OpenReplicaKind::Shard(shard) => Some(Arc::clone(shard)),
            OpenReplicaKind::Meta(_) => None,
        });
        shards.collect()
    }

    /// The cluster map: the meta group's state, as last applied here or as saved on this disk.
    pub(crate) fn map(&self) -> Arc<MetaState> {
        Arc::clone(&self.map.borrow())
    }

    /// A group's target, as last applied here. It may be outdated (`model::rebalance::is_usable`).
    pub(crate) fn target(&self, group: GroupId) -> Option<GroupTarget> {
        let view = view_of(&self.meta()?.replica).ok()?;
        // A damaged value has the replica rebuilt. Until then, the group counts as one without a target.
        GroupTarget::load(&view, group).ok()?
    }

    /// The number of replicas that a region's groups should have, as last applied here. `None` while the meta group's
    /// state cannot be read.
    pub(crate) fn region_replicas(&self, region: RegionId) -> Option<u16> {
        let view = view_of(&self.meta()?.replica).ok()?;
        let settings = RegionSettings::load(&view, &self.map(), region).ok()?;
        Some(settings.replicas)
    }

    /// Whether a node's disk is short of space, as far as is known here.
    pub(crate) fn is_disk_short(&self, node: NodeId) -> bool {
        if node == self.me {
            return self.space.is_short();
        }
        self.peers
            .lock()
            .get(&node)
            .is_some_and(|peer| peer.is_disk_short)
    }

    /// A node's phase, if it is in the cluster map.
    pub(crate) fn phase(&self, node: NodeId) -> Option<NodePhase> {
        self.map
            .borrow()
            .nodes
            .get(&node)
            .map(|record| record.phase)
    }

    /// The other nodes of the cluster. Before it is created, its other first nodes.
    pub(crate) fn other_nodes(&self) -> Vec<NodeId> {
        let map = self.map();
        let nodes: Vec<NodeId> = if map.is_bootstrapped() {
            map.nodes.keys().copied().collect()
        } else {
            self.first_nodes().map(|(node, _)| *node).collect()
        };
        nodes.into_iter().filter(|node| *node != self.me).collect()
    }

    /// The first nodes of a new cluster, of all regions.
    pub(super) fn first_nodes(&self) -> impl Iterator<Item = &(NodeId, NodeAddress)> {
        let elsewhere = self.other_regions.iter().flat_map(|region| &region.nodes);
        self.seed.iter().chain(elsewhere)
    }

    /// Whether a node is in this node's region. A node that is not in the cluster map counts as one of the region.
    pub(crate) fn is_in_own_region(&self, node: NodeId) -> bool {
        let map = self.map();
        let record = map.nodes.get(&node);
        record.is_none_or(|record| record.region == self.region)
    }

    /// Whether a node was removed from the cluster.
    pub(crate) fn is_removed(&self, node: NodeId) -> bool {
        self.map.borrow().removed.contains(&node)
    }

    /// Whether a node is known to be an edge: it serves clients, and stores no sessions.
    pub(crate) fn is_edge(&self, node: NodeId) -> bool {
        let map = self.map.borrow();
        let record = map.nodes.get(&node);
        record.is_some_and(|record| record.role == NodeRole::Edge)
    }

    /// The reachable peers that store sessions. Edges are left out: their load differs, and they cannot lead.
    fn reachable_stores(&self) -> Vec<(NodeId, PeerView)> {
        let (map, peers) = (self.map(), self.peers.lock());
        let there = peers.iter().filter(|(node, peer)| {
            let record = map.nodes.get(node);
            peer.is_reachable() && record.is_none_or(|record| record.role == NodeRole::Store)
        });
        there.map(|(node, peer)| (*node, peer.clone())).collect()
    }

    /// How long log syncs take on the reachable peers that know it.
    pub(crate) fn peer_sync_times(&self) -> Vec<Duration> {
        let reachable_stores = self.reachable_stores().into_iter();
        reachable_stores
            .map(|(_, peer)| peer.sync_time)
            .filter(|sync| !sync.is_zero())
            .collect()
    }

    /// For which part of the time timers are late on the reachable peers that know it, in percent. Other regions have
    /// other loads, so they are left out.
    pub(crate) fn peer_timer_lateness(&self) -> Vec<u32> {
        let reachable_stores = self.reachable_stores().into_iter();
        reachable_stores
            .filter(|(node, _)| self.is_in_own_region(*node))
            .map(|(_, peer)| peer.timer_lateness)
            .filter(|late| *late != 0)
            .collect()
    }

    /// Counts the reachable peers of this node's region that store sessions.
    pub(crate) fn others_in_region(&self) -> Others {
        let mut others = Others::default();
        for (node, peer) in self.reachable_stores() {
            if self.is_in_own_region(node) {
                others.all += 1;
                others.not_leading += usize::from(peer.draining);
                others.slow += usize::from(peer.timer_lateness >= LATE_PERCENT);
            }
        }
        others
    }

    /// Ends the node. Only the first reason counts.
    pub(crate) fn fail(&self, reason: Fatal) {
        if self.stop.is_cancelled() {
            return;
        }
        let text = reason.to_string();
        let first = self.fatal.send_if_modified(|fatal| {
            let first = fatal.is_none();
            fatal.get_or_insert(reason);
            first
        });
        if first {
            tracing::error!(reason = text, "the node has to end");
        }
    }

    /// Ends the node because a peer refuses its disk. The disk is marked first, so that no later start uses it.
    pub(crate) fn refuse_disk(self: &Arc<Self>, reason: String) {
        if self.fatal.borrow().is_some() {
            return;
        }
        let inner = Arc::clone(self);
        self.tasks.spawn(async move {
            let (files, why) = (Arc::clone(&inner.node_files), reason.clone());
            let marking = blocking(move || files.mark_refused(&why));
            match tokio::time::timeout(MARK_TIMEOUT, marking).await {
                Ok(Ok(Ok(()))) => {}
                Ok(Ok(Err(error))) => tracing::error!(%error, "the disk is not marked as refused"),
                Ok(Err(_)) | Err(_) => tracing::error!("the disk is not marked as refused in time"),
            }
            inner.fail(Fatal::Rebuild { reason });
        });
    }

    /// Takes back the restart counter's raise at this start if no peer has seen it.
    pub(crate) async fn undo_unseen_raise(&self) {
        let files = Arc::clone(&self.node_files);
        if let Ok(Err(error)) = blocking(move || files.undo_unseen_raise()).await {
            tracing::warn!(%error, "the restart counter stays one higher: its raise at this start was not taken back");
        }
    }

    /// Waits for `span` and returns true. When the host stops, returns false at once.
    pub(crate) async fn pause(&self, span: Duration) -> bool {
        tokio::select! {
            biased;
            () = self.stop.cancelled() => false,
            () = tokio::time::sleep(span) => true,
        }
    }
}

impl EventSink for Inner {
    fn committed(&self, group: GroupId, events: Vec<Event>) {
        if let Some(attached) = self.service.get() {
            attached.events.committed(group, events);
        }
    }

    fn ledgers_changed(&self, group: GroupId, tenants: &[TenantId]) {
        if let Some(attached) = self.service.get() {
            attached.events.ledgers_changed(group, tenants);
        }
    }

    fn snapshot_installed(&self, group: GroupId) {
        if let Some(attached) = self.service.get() {
            attached.events.snapshot_installed(group);
        }
    }
}

impl Inner {
    /// The number of shards of this node's region.
    pub(crate) fn shards_of_region(&self) -> u16 {
        let map = self.map();
        let region = map.regions.get(&self.region);
        region.map_or(self.shards, |region| region.shards)
    }

    /// Whether another node of the region could lead instead of this one.
    pub(crate) fn has_fit_peer(&self) -> bool {
        let mut reachable_stores = self.reachable_stores().into_iter();
        reachable_stores.any(|(node, peer)| !peer.draining && self.is_in_own_region(node))
    }

    /// Whether this node is draining.
    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Acquire)
    }
}

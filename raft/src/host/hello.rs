//! Checks the greetings of peers. This node accepts only peers of its own cluster whose disks are not older than
//! before, and whose programs read the format that the cluster writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::codec;
use model::id::NodeId;
use openraft::async_runtime::watch::WatchReceiver;

use super::address::Addresses;
use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::departures::Departures;
use super::disks::Disks;
use super::lifecycle::Lifecycle;
use super::links::Links;
use super::local_node::LocalNode;
use super::peers::{PeerTable, removal_refusal};
use super::program::{Program, address_in, split_program, with_address};
use super::replicas::{OpenReplica, Replicas};
use super::startup_stores::StartupStores;
use crate::blocking::blocking;
use crate::error::Fatal;
use crate::node_files::{self, Hello};
use crate::transport::{Protocol, Refusal};

/// Makes this node's greeting, and checks those of its peers.
pub(super) struct Greetings {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    cluster: Arc<ClusterView>,
    disks: Arc<Disks>,
    links: Arc<Links>,
    peers: Arc<PeerTable>,
    replicas: Arc<Replicas>,
    startup_stores: Arc<StartupStores>,
    addresses: Arc<Addresses>,
    departures: Arc<Departures>,
}

impl Greetings {
    pub(super) fn new(
        core: &Core,
        startup_stores: &Arc<StartupStores>,
        addresses: &Arc<Addresses>,
        departures: &Arc<Departures>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            lifecycle: Arc::clone(&core.lifecycle),
            cluster: Arc::clone(&core.cluster),
            disks: Arc::clone(&core.disks),
            links: Arc::clone(&core.links),
            peers: Arc::clone(&core.peers),
            replicas: Arc::clone(&core.replicas),
            startup_stores: Arc::clone(startup_stores),
            addresses: Arc::clone(addresses),
            departures: Arc::clone(departures),
        })
    }

    /// This node's greeting: its restart counter and logs, its program, and its address.
    pub(super) fn own_greeting(&self, protocol: Protocol) -> Bytes {
        let address = self.addresses.own_address();
        with_address(
            protocol,
            self.encoded_hello(),
            &self.node.program(),
            address,
        )
    }

    fn encoded_hello(&self) -> Bytes {
        codec::encode(&Hello {
            cluster: self.cluster.map().cluster,
            incarnation: self.node.files.incarnation_to_greet(),
            process_number: self.node.files.process_number(),
            logs: self.last_indices().into_iter().collect(),
        })
    }

    /// The last index of each group that this node has, in its log or in its state: an installed snapshot may reach
    /// further than the log.
    pub(super) fn last_indices(&self) -> BTreeMap<u32, u64> {
        // The groups may not be open yet. `startup_stores` is read first, because a group leaves it only after its
        // replica is open.
        let mut indices = self.startup_stores.applied();
        let mut add = |raw: u32, index: u64| {
            let last = indices.entry(raw).or_default();
            *last = index.max(*last);
        };
        // A leader that is cut off may not know that a replica has moved away, and must not take its log for lost.
        for (group, departure) in self.departures.all() {
            add(group.to_raw(), departure.index);
        }
        for opened in self.replicas.open_replicas() {
            let parts = &opened.replica.parts;
            add(parts.group.to_raw(), parts.progress.applied_index());
        }
        if let Some(log) = &*self.disks.log.lock() {
            for raw in log.groups() {
                add(raw, log.group(raw).state().last.map_or(0, |id| id.index));
            }
        }
        indices
    }

    /// Checks the greeting of `from`, and accepts the process that sent it.
    pub(super) fn check(
        &self,
        from: NodeId,
        protocol: Protocol,
        message: &Bytes,
    ) -> Result<(), Refusal> {
        let Some((hello, program)) = decode(protocol, message) else {
            return Err(node_files::refusal(
                from,
                node_files::BAD_HELLO,
                "its greeting does not decode",
            ));
        };
        let map = self.cluster.map();
        if map.removed.contains(&from) {
            return Err(removal_refusal(from));
        }
        let known = |cluster: [u8; 16]| cluster != [0; 16];
        if known(map.cluster) && known(hello.cluster) && map.cluster != hello.cluster {
            return Err(node_files::refusal(
                from,
                node_files::OTHER_CLUSTER,
                "it belongs to another cluster",
            ));
        }
        if let Some(reason) = program.incompatibility(self.node.format.applied()) {
            return Err(node_files::refusal(from, node_files::OTHER_FORMAT, &reason));
        }
        {
            let mut peers = self.peers.lock();
            let peer = peers.entry(from).or_default();
            peer.program = Some(program);
            peer.cluster = Some(hello.cluster).filter(|id| known(*id));
        }
        // The greeting of a process that was accepted before may be older than what the process has shown since.
        if !self.node.files.is_accepted(from, hello.process_number) {
            self.accept_process(from, &hello)?;
        }
        if let Some(address) = address_in(protocol, message) {
            self.addresses.set_greeted_address(from, address);
        }
        Ok(())
    }

    /// Accepts a new process of a node, if its disk has everything that the node has shown before.
    fn accept_process(&self, from: NodeId, hello: &Hello) -> Result<(), Refusal> {
        for opened in self.replicas.open_replicas() {
            let group = opened.replica.parts.group;
            let shown = hello.logs.iter().find(|(raw, _)| *raw == group.to_raw());
            let last = shown.map_or(0, |(_, last)| *last);
            let acknowledged = acknowledged(&opened, from);
            if last < acknowledged {
                tracing::error!(node = %from, %group, last, acknowledged, "a peer lost a part of its log");
                return Err(node_files::refusal(
                    from,
                    node_files::LOST_LOG,
                    "its log ends before entries that it acknowledged",
                ));
            }
        }
        if self
            .node
            .files
            .accept(from, hello.incarnation, hello.process_number)?
        {
            self.replace_process(from);
        }
        Ok(())
    }

    /// To be called when another process of a node was accepted: closes the connections with the earlier one, and saves
    /// the change.
    pub(super) fn replace_process(&self, node: NodeId) {
        if let Some(transport) = self.links.transport_if_set() {
            // Connections with the earlier process may not have timed out yet.
            transport.close_earlier_process(node);
        }
        let files = Arc::clone(&self.node.files);
        // In the background, because a disk that hangs must not block connections.
        self.lifecycle.tasks.spawn(async move {
            if let Ok(Err(error)) = blocking(move || files.save_peers()).await {
                tracing::warn!(%node, %error, "the restart counter of a peer that has started is not saved yet");
            }
        });
    }

    /// Ends the node because a peer refuses its disk. The disk is marked first, so that no later start uses it.
    pub(super) fn refuse_disk(self: &Arc<Self>, reason: String) {
        if self.lifecycle.has_failed() {
            return;
        }
        let this = Arc::clone(self);
        self.lifecycle.tasks.spawn(async move {
            let (files, why) = (Arc::clone(&this.node.files), reason.clone());
            let marking = blocking(move || files.mark_refused(&why));
            match tokio::time::timeout(MARK_TIMEOUT, marking).await {
                Ok(Ok(Ok(()))) => {}
                Ok(Ok(Err(error))) => tracing::error!(%error, "the disk is not marked as refused"),
                Ok(Err(_)) | Err(_) => tracing::error!("the disk is not marked as refused in time"),
            }
            this.lifecycle.fail(Fatal::Rebuild { reason });
        });
    }
}

/// Reads a greeting.
pub(super) fn decode(protocol: Protocol, hello: &Bytes) -> Option<(Hello, Program)> {
    let (hello, program) = split_program(protocol, hello)?;
    Some((codec::decode(&hello).ok()?, program))
}

/// The last committed entry that `node` acknowledged to this node as the leader. Such an entry is never truncated.
fn acknowledged(opened: &OpenReplica, node: NodeId) -> u64 {
    let metrics = opened.replica.parts.raft.metrics();
    let metrics = metrics.borrow_watched();
    let matched = metrics
        .replication
        .as_ref()
        .and_then(|peers| peers.get(&node.0).copied().flatten());
    let committed = metrics.local_committed.map_or(0, |id| id.index);
    matched.map_or(0, |id| id.index.min(committed))
}

/// How long it may take to mark a disk as refused. After that, the node ends without the mark.
const MARK_TIMEOUT: Duration = Duration::from_secs(2);

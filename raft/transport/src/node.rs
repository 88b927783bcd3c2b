//! A node's transport: its endpoint, its peers, and the tasks that serve them.
//!
//! After [`NodeTransport::close`], no task of the transport runs, the port is free, and calls in progress have failed.
//! A transport that is dropped without being closed stops its tasks soon afterwards.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use primitives::id::NodeId;
use quinn::VarInt;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::api::{InboundHandler, Refusal};
use super::backend::{Backend, QuicBackend};
use super::close_codes;
use super::config::{Config, Limits, StartError, Timing};
use super::pool::PeerConnections;
use super::server::{self, Accepted};

/// The state that all tasks of a transport share.
pub(crate) struct Shared {
    pub(crate) node: NodeId,
    pub(crate) backend: Backend,
    pub(crate) timing: Timing,
    pub(crate) limits: Limits,
    pub(crate) inbound: Arc<dyn InboundHandler>,
    pub(crate) tasks: TaskTracker,
    /// The runtime of the tasks, so that calls can be made from any thread.
    pub(crate) runtime: Handle,
    pub(crate) stop: CancellationToken,
    pub(crate) accepted: Accepted,
}

impl Shared {
    /// Starts a task. Closing the transport waits for its end.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        drop(self.tasks.spawn_on(task, &self.runtime));
    }
}

/// The transport of one node.
pub(crate) struct NodeTransport {
    pub(crate) shared: Arc<Shared>,
    peers: Mutex<BTreeMap<NodeId, Arc<PeerConnections>>>,
}

impl NodeTransport {
    pub(crate) fn start(
        config: Config,
        inbound: Arc<dyn InboundHandler>,
    ) -> Result<Self, StartError> {
        let Config {
            listen,
            identity,
            timing,
            limits,
        } = config;
        let (carrier, endpoint) = QuicBackend::start(listen, &identity, timing)?;
        let carrier = Backend::Quic(Box::new(carrier));
        let transport = Self::new(identity.node(), carrier, timing, limits, inbound);
        let shared = &transport.shared;
        shared.spawn(server::accept(Arc::clone(shared), endpoint));
        Ok(transport)
    }

    /// A transport that accepts nothing yet.
    pub(crate) fn new(
        node: NodeId,
        carrier: Backend,
        timing: Timing,
        limits: Limits,
        inbound: Arc<dyn InboundHandler>,
    ) -> Self {
        let shared = Arc::new(Shared {
            node,
            backend: carrier,
            timing,
            limits,
            inbound,
            tasks: TaskTracker::new(),
            runtime: Handle::current(),
            stop: CancellationToken::new(),
            accepted: Accepted::default(),
        });
        Self {
            shared,
            peers: Mutex::new(BTreeMap::new()),
        }
    }

    /// The connections to `node`. Adds the peer if it is new, and dials only when something is to be sent.
    pub(crate) fn connections_to(&self, node: NodeId) -> Arc<PeerConnections> {
        let mut peers = self.peers.lock();
        let peer = peers.entry(node).or_insert_with(|| {
            let peer = PeerConnections::new(node, Arc::clone(&self.shared));
            self.shared.spawn(Arc::clone(&peer).run());
            peer
        });
        Arc::clone(peer)
    }

    pub(crate) fn existing_connections(&self, node: NodeId) -> Option<Arc<PeerConnections>> {
        self.peers.lock().get(&node).map(Arc::clone)
    }

    /// All peers, in order of their ids.
    pub(crate) fn all_connections(&self) -> Vec<Arc<PeerConnections>> {
        self.peers.lock().values().map(Arc::clone).collect()
    }

    pub(crate) fn set_address(&self, node: NodeId, address: SocketAddr) {
        self.connections_to(node).set_address(address);
    }

    pub(crate) fn remove_peer(&self, node: NodeId) {
        if let Some(peer) = self.peers.lock().remove(&node) {
            peer.stop.cancel();
        }
        self.shared
            .accepted
            .close_all(node, close_codes::DONE, b"the peer was removed");
    }

    pub(crate) fn refuse(&self, node: NodeId, refusal: &Refusal) {
        self.close_connections(node, close_codes::REFUSED, &refusal.encode());
    }

    pub(crate) fn close_connections(&self, node: NodeId, code: VarInt, reason: &[u8]) {
        self.shared.accepted.close_all(node, code, reason);
        if let Some(peer) = self.existing_connections(node) {
            peer.close_connections(code, reason);
        }
    }

    pub(crate) async fn close(&self) {
        self.shared.stop.cancel();
        self.shared.backend.close();
        self.peers.lock().clear();
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
        self.shared.backend.stop().await;
    }
}

impl Drop for NodeTransport {
    fn drop(&mut self) {
        self.shared.stop.cancel();
        self.shared.backend.close();
    }
}

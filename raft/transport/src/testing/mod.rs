//! The transport within one process: without sockets, over a network that a test can cut, slow down and make lossy.
//!
//! Only the connections are simulated. Lanes, greetings, limits, frames, backoff and errors are the real ones. Time is
//! that of tokio, so it can be paused. Random numbers come from the seed, so a run on a single-threaded runtime can be
//! repeated.
//!
//! As over QUIC, a stream loses nothing and keeps its order. Packet loss costs the time of retransmissions. A link that
//! is cut for longer than the idle timeout ends its connections. A node that crashed sends nothing until it is started
//! again.

mod connection;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use primitives::id::NodeId;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::mpsc;
use tokio_util::task::TaskTracker;

pub(super) use connection::MemoryConnection;
use connection::{ConnectionState, Side};

use super::Transport;
use super::api::{CallError, InboundHandler};
use super::backend::Backend;
use super::close_codes;
use super::config::{Limits, Timing};
use super::connection::Connection;
use super::node::NodeTransport;
use super::server::TransportServer;
use raft_api::watch;

/// Maximum number of pieces in flight in one stream, and of streams that are not accepted yet.
const DEPTH: usize = 64;
/// The least delay that a lost packet causes: the sender waits this long before it sends again.
const RETRANSMIT: Duration = Duration::from_millis(20);
/// Maximum number of times that the same packet is lost.
const MAX_LOSSES: usize = 12;

/// Delay and loss in one direction between two nodes.
#[derive(Clone, Debug)]
pub struct Link {
    /// The delay of the bytes.
    pub delay: RangeInclusive<Duration>,
    /// The probability, from 0 to 1, that they are lost and sent again.
    pub loss: f64,
}

impl Default for Link {
    fn default() -> Self {
        Self {
            delay: Duration::ZERO..=Duration::ZERO,
            loss: 0.0,
        }
    }
}

type Direction = (NodeId, NodeId);

/// Called for everything that arrives: sender, receiver and number of bytes.
pub type Observer = Arc<dyn Fn(NodeId, NodeId, usize) + Send + Sync>;

struct State {
    random: StdRng,
    /// Delay and loss between nodes without an entry in `links`.
    everywhere: Link,
    links: BTreeMap<Direction, Link>,
    cuts: BTreeSet<Direction>,
    /// Passes new connections to the nodes that run.
    acceptors: BTreeMap<NodeId, mpsc::Sender<MemoryConnection>>,
    /// Nodes that can be reached only at this address.
    places: BTreeMap<NodeId, SocketAddr>,
    /// How often each node was started or crashed. Connections from an earlier start of a node reach no other node.
    incarnations: BTreeMap<NodeId, u64>,
    next: u64,
    connections: BTreeMap<u64, Arc<ConnectionState>>,
    observer: Option<Observer>,
    /// Copies of nodes, and the node whose certificate each copy shows.
    copies: BTreeMap<NodeId, NodeId>,
}

struct Inner {
    seed: u64,
    /// After this time without contact, a connection ends.
    idle: Duration,
    state: Mutex<State>,
    /// Notified when a link is cut or healed.
    changed: watch::Sender<()>,
    tasks: TaskTracker,
}

/// A simulated network. Clones are the same network.
#[derive(Clone)]
pub struct Net(Arc<Inner>);

impl fmt::Debug for Net {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Net")
            .field("seed", &self.0.seed)
            .finish_non_exhaustive()
    }
}

impl Net {
    /// A network without delay, loss or cuts.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let state = State {
            random: StdRng::seed_from_u64(seed),
            everywhere: Link::default(),
            links: BTreeMap::new(),
            cuts: BTreeSet::new(),
            acceptors: BTreeMap::new(),
            places: BTreeMap::new(),
            incarnations: BTreeMap::new(),
            next: 0,
            connections: BTreeMap::new(),
            observer: None,
            copies: BTreeMap::new(),
        };
        Self(Arc::new(Inner {
            seed,
            idle: Timing::default().idle,
            state: Mutex::new(state),
            changed: watch::Sender::new(()),
            tasks: TaskTracker::new(),
        }))
    }

    /// Makes a node reachable only at this address. Nodes without such an address are reachable at any.
    pub fn set_address(&self, node: NodeId, address: SocketAddr) {
        self.0.state.lock().places.insert(node, address);
    }

    /// The address that was set with [`Self::set_address`].
    #[must_use]
    pub fn address_of(&self, node: NodeId) -> Option<SocketAddr> {
        self.0.state.lock().places.get(&node).copied()
    }

    /// Adds a node, or starts it again after a crash.
    #[must_use]
    pub fn join(&self, node: NodeId, inbound: Arc<dyn InboundHandler>) -> Transport {
        self.join_with(node, Limits::default(), inbound)
    }

    /// [`Self::join`] with other limits.
    #[must_use]
    pub fn join_with(
        &self,
        node: NodeId,
        limits: Limits,
        inbound: Arc<dyn InboundHandler>,
    ) -> Transport {
        let (sender, mut incoming) = mpsc::channel(DEPTH);
        let carrier = Backend::Memory(Port {
            net: self.clone(),
            node,
            incarnation: self.next_incarnation(node),
        });
        let identity = self.identity(node);
        let transport = NodeTransport::new(identity, carrier, Timing::default(), limits, inbound);
        for connection in self.connections_of(node) {
            connection.end(connection.side_of(node).other(), "the peer has restarted");
        }
        self.0.state.lock().acceptors.insert(node, sender);
        let server = TransportServer::new(&transport.shared);
        let (shared, net) = (Arc::clone(&transport.shared), self.clone());
        transport.shared.spawn(async move {
            let stop = shared.stop.clone();
            while let Some(Some(memory)) = stop.run_until_cancelled(incoming.recv()).await {
                let (server, stop) = (Arc::clone(&server), shared.stop.clone());
                let from = net.identity(memory.both.from);
                shared.spawn(async move {
                    let connection = Connection::Memory(memory);
                    let served = stop
                        .run_until_cancelled(server.serve_node(from, &connection))
                        .await;
                    tracing::trace!(%from, stopped = served.is_none(), "connection served");
                });
            }
        });
        Transport(Arc::new(transport))
    }

    /// Adds a copy of the node `original`, which shows the same certificate. In cuts, links and crashes the copy is
    /// called `node`. No other node dials it.
    #[must_use]
    pub fn join_copy(
        &self,
        node: NodeId,
        original: NodeId,
        inbound: Arc<dyn InboundHandler>,
    ) -> Transport {
        self.0.state.lock().copies.insert(node, original);
        self.join(node, inbound)
    }

    /// The node whose certificate this one shows. That is itself, unless it is a copy.
    fn identity(&self, node: NodeId) -> NodeId {
        let state = self.0.state.lock();
        state.copies.get(&node).copied().unwrap_or(node)
    }

    /// Calls the observer for everything that arrives from now on.
    pub fn observe(&self, observer: Observer) {
        self.0.state.lock().observer = Some(observer);
    }

    fn arrived(&self, (from, to): Direction, bytes: usize) {
        let observer = self.0.state.lock().observer.clone();
        if let Some(observer) = observer {
            observer(from, to, bytes);
        }
    }

    /// Cuts the link from `from` to `to`, in this direction only.
    pub fn cut(&self, from: NodeId, to: NodeId) {
        self.0.state.lock().cuts.insert((from, to));
        self.0.changed.send_replace(());
    }

    /// Cuts the links between `node` and each of `others`, in both directions.
    pub fn isolate(&self, node: NodeId, others: &[NodeId]) {
        for other in others {
            self.cut(node, *other);
            self.cut(*other, node);
        }
    }

    /// Ends a cut. What is still on its way from `from` to `to` then arrives, unless its connection has ended.
    pub fn heal(&self, from: NodeId, to: NodeId) {
        self.0.state.lock().cuts.remove(&(from, to));
        self.0.changed.send_replace(());
    }

    /// Ends all cuts.
    pub fn heal_all(&self) {
        self.0.state.lock().cuts.clear();
        self.0.changed.send_replace(());
    }

    /// Sets delay and loss from `from` to `to`.
    pub fn set_link(&self, from: NodeId, to: NodeId, link: Link) {
        self.0.state.lock().links.insert((from, to), link);
    }

    /// Sets delay and loss for all pairs of nodes without a setting of their own.
    pub fn set_links(&self, link: Link) {
        self.0.state.lock().everywhere = link;
    }

    /// Stops a node at once, without closing its connections. Its transport is useless from then on: drop it.
    pub fn crash(&self, node: NodeId) {
        self.next_incarnation(node);
        self.0.state.lock().acceptors.remove(&node);
        for connection in self.connections_of(node) {
            let side = connection.side_of(node);
            connection.end(side, "this node has crashed");
            let net = self.clone();
            self.0.tasks.spawn(async move {
                tokio::time::sleep(net.0.idle).await;
                connection.end(side.other(), "the peer does not answer");
            });
        }
    }

    fn next_incarnation(&self, node: NodeId) -> u64 {
        let mut state = self.0.state.lock();
        let incarnation = state.incarnations.entry(node).or_default();
        *incarnation += 1;
        *incarnation
    }

    fn connections_of(&self, node: NodeId) -> Vec<Arc<ConnectionState>> {
        let mut state = self.0.state.lock();
        state.connections.retain(|_, both| !both.has_ended());
        let all = state.connections.values();
        all.filter(|both| both.from == node || both.to == node)
            .map(Arc::clone)
            .collect()
    }

    fn is_open(&self, direction: Direction) -> bool {
        !self.0.state.lock().cuts.contains(&direction)
    }

    /// Waits until a condition on the links holds.
    async fn when(&self, holds: impl Fn(&Self) -> bool) {
        let mut changes = self.0.changed.subscribe();
        while !holds(self) {
            // The sender lives as long as the network.
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    fn delay(&self, direction: Direction) -> Duration {
        let mut state = self.0.state.lock();
        let link = state
            .links
            .get(&direction)
            .unwrap_or(&state.everywhere)
            .clone();
        if link == Link::default() {
            return Duration::ZERO;
        }
        let mut delay = state.random.random_range(link.delay.clone());
        for _ in 0..MAX_LOSSES {
            if state.random.random_bool(link.loss.clamp(0.0, 1.0)) {
                delay += RETRANSMIT + *link.delay.end();
            } else {
                break;
            }
        }
        delay
    }

    /// Ends a connection whose link is cut for longer than the idle timeout.
    async fn watch(self, both: Arc<ConnectionState>) {
        let there = (both.from, both.to);
        let back = (both.to, both.from);
        let whole = |net: &Self| net.is_open(there) && net.is_open(back);
        loop {
            tokio::select! {
                biased;
                () = both.ended() => return,
                () = self.when(|net| !whole(net)) => {}
            }
            tokio::select! {
                biased;
                () = both.ended() => return,
                () = self.when(whole) => {}
                () = tokio::time::sleep(self.0.idle) => {
                    both.end(Side::Dialer, "the peer does not answer");
                    both.end(Side::Acceptor, "the peer does not answer");
                    return;
                }
            }
        }
    }
}

impl PartialEq for Link {
    fn eq(&self, other: &Self) -> bool {
        self.delay == other.delay && self.loss.total_cmp(&other.loss).is_eq()
    }
}

/// A node's access to the network.
pub(crate) struct Port {
    net: Net,
    node: NodeId,
    incarnation: u64,
}

impl Port {
    pub(crate) fn jitter(&self) -> f64 {
        self.net.0.state.lock().random.random()
    }

    pub(crate) async fn connect(
        &self,
        to: NodeId,
        address: Option<SocketAddr>,
    ) -> Result<MemoryConnection, CallError> {
        let (net, from) = (&self.net, self.node);
        for direction in [(from, to), (to, from)] {
            tokio::time::sleep(net.delay(direction)).await;
            net.when(|net| net.is_open(direction)).await;
        }
        let sender = {
            let state = net.0.state.lock();
            let is_current = state.incarnations.get(&from) == Some(&self.incarnation);
            let is_there = state.places.get(&to).is_none_or(|at| address == Some(*at));
            state
                .acceptors
                .get(&to)
                .cloned()
                .filter(|_| is_current && is_there)
        };
        let Some(sender) = sender else {
            // As in a real network, there is no answer, and the dial times out.
            return std::future::pending().await;
        };
        let (dialer, acceptor) = MemoryConnection::pair(net, from, to);
        sender
            .send(acceptor)
            .await
            .map_err(|_gone| CallError::Unreachable("the peer has stopped"))?;
        Ok(dialer)
    }

    pub(crate) fn close(&self) {
        {
            let mut state = self.net.0.state.lock();
            if state.incarnations.get(&self.node) != Some(&self.incarnation) {
                return;
            }
            state.acceptors.remove(&self.node);
        }
        for both in self.net.connections_of(self.node) {
            both.close(
                both.side_of(self.node),
                close_codes::DONE,
                b"the node stops",
            );
        }
    }
}

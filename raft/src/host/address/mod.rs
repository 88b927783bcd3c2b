//! Keeps the nodes' addresses up to date, also when a node restarts under another one, as in Kubernetes.
//!
//! - A node announces its address to the meta group ([`Addresses::announce`]), from which all others learn it
//!   ([`Addresses::apply_map`]).
//! - While a node does not answer, its name is resolved again, and each of its addresses is tried in turn
//!   ([`Addresses::search`]).
//!   This includes the address that it names when it connects, because the meta group may have no leader until this
//!   node reaches it.
//! - A node that most others do not reach detects that, and is not ready ([`Addresses::is_unreachable`]).

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{join_all, select_ok};
use model::codec;
use model::id::{NodeId, RegionId};
use model::meta::{MetaCommand, MetaOutcome, MetaState, NodeAddress, NodeRole};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::cluster_view::ClusterView;
use super::config::HostConfig;
use super::core_parts::Core;
use super::disks::Disks;
use super::lifecycle::Lifecycle;
use super::links::Links;
use super::local_node::LocalNode;
use super::meta_change::MetaChanges;
use super::peers::{PeerTable, PeerView, removal_refusal};
use super::permission;
use super::replicas::Replicas;

/// Between two searches for nodes that do not answer.
const SEARCH_INTERVAL: Duration = Duration::from_secs(2);
/// How long a name may take to resolve.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);
/// After so many probes without an answer, which take 10 s, a node is also searched at its address in the first
/// configuration.
const LONG_SILENCE: u32 = 20;
/// Between two attempts to announce this node's address to the meta group.
const ANNOUNCE_RETRY: Duration = Duration::from_millis(300);
/// Between two checks whether the cluster has the right address.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(10);
/// How long the meta group may take for a change that this node proposes as its leader.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Peers probe each other twice a second; one that has not probed this node for so long does not reach it.
const PROBED_WITHIN: Duration = Duration::from_secs(3);

/// The addresses that a host knows from elsewhere than the cluster map.
pub(super) struct Addresses {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    cluster: Arc<ClusterView>,
    disks: Arc<Disks>,
    links: Arc<Links>,
    peers: Arc<PeerTable>,
    replicas: Arc<Replicas>,
    meta_changes: Arc<MetaChanges>,
    /// This node's addresses, from its configuration. An empty text means that it has none.
    own: NodeAddress,
    /// The address text of each peer that was resolved last.
    resolved: Mutex<BTreeMap<NodeId, String>>,
    /// The address that each peer named in its last greeting.
    from_greetings: Mutex<BTreeMap<NodeId, String>>,
    /// Addresses that other nodes announce, each with the one at which this node reaches them.
    translate: BTreeMap<String, String>,
}

impl Addresses {
    pub(super) fn new(
        core: &Core,
        meta_changes: &Arc<MetaChanges>,
        config: &HostConfig,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            lifecycle: Arc::clone(&core.lifecycle),
            cluster: Arc::clone(&core.cluster),
            disks: Arc::clone(&core.disks),
            links: Arc::clone(&core.links),
            peers: Arc::clone(&core.peers),
            replicas: Arc::clone(&core.replicas),
            meta_changes: Arc::clone(meta_changes),
            own: config.address.clone(),
            resolved: Mutex::default(),
            from_greetings: Mutex::default(),
            translate: config.translate.clone(),
        })
    }

    /// The address for other nodes, from this node's configuration; empty if it has none.
    pub(super) fn own_address(&self) -> &str {
        &self.own.peer
    }

    /// Stores the address that a peer named in its greeting.
    pub(super) fn set_greeted_address(&self, peer: NodeId, text: String) {
        self.from_greetings.lock().insert(peer, text);
    }

    /// The addresses that the cluster map should have for this node.
    fn own_over(&self, record: &NodeAddress) -> NodeAddress {
        let either = |own: &String, known: &String| {
            let chosen = if own.is_empty() { known } else { own };
            chosen.clone()
        };
        NodeAddress {
            peer: either(&self.own.peer, &record.peer),
            http: either(&self.own.http, &record.http),
            admin: either(&self.own.admin, &record.admin),
            zone: either(&self.own.zone, &record.zone),
        }
    }

    /// Passes the nodes' new addresses to the transport, and removes the nodes that have left the cluster.
    pub(super) async fn apply_map(&self) {
        self.refuse_removed();
        let map = self.cluster.map();
        let mut texts: BTreeMap<NodeId, String> = self
            .cluster
            .first_nodes()
            .map(|(node, at)| (*node, at.peer.clone()))
            .collect();
        let known = map.nodes.iter();
        texts.extend(known.map(|(node, record)| (*node, record.address.peer.clone())));
        texts.remove(&self.node.me);
        {
            let mut resolved = self.resolved.lock();
            for node in &map.removed {
                texts.remove(node);
                resolved.remove(node);
                self.from_greetings.lock().remove(node);
                self.peers.lock().remove(node);
                self.disks.space.remove_peer(*node);
            }
            texts.retain(|node, text| resolved.get(node) != Some(text));
            resolved.extend(texts.clone());
        }
        let set = |(node, text): (NodeId, String)| async move {
            match resolve(self.translated(&text)).await.first() {
                Some(address) => self.links.transport().set_address(node, *address),
                None => {
                    tracing::warn!(%node, text, "the address of a node does not resolve: tried again");
                }
            }
        };
        join_all(texts.into_iter().map(set)).await;
    }

    /// Closes the connections with removed nodes, and tells them why.
    pub(super) fn refuse_removed(&self) {
        for node in &self.cluster.map().removed {
            self.links
                .transport()
                .refuse(*node, &removal_refusal(*node));
            self.links.transport().remove_peer(*node);
        }
    }

    /// The address at which this node reaches an announced one: see [`super::HostConfig::translate`].
    fn translated(&self, text: &str) -> String {
        self.translate.get(text).map_or(text, |it| it).to_owned()
    }

    /// Searches for nodes that do not answer, for as long as the host runs.
    pub(super) async fn search(self: Arc<Self>) {
        while self.lifecycle.pause(SEARCH_INTERVAL).await {
            self.search_once(resolve).await;
        }
    }

    async fn search_once<F>(&self, resolve: impl Fn(String) -> F)
    where
        F: Future<Output = Vec<SocketAddr>>,
    {
        let silent: Vec<(NodeId, u32)> = {
            let peers = self.peers.lock();
            let silent = peers.iter().filter(|(_, peer)| peer.is_silent());
            silent
                .map(|(node, peer)| (*node, peer.missed_probes))
                .collect()
        };
        let resolve = &resolve;
        let again = |(node, missed): (NodeId, u32)| async move {
            let texts = self.texts_of(node, missed >= LONG_SILENCE);
            let found = join_all(texts.into_iter().map(resolve)).await.concat();
            if let Some(address) = next(&found, self.links.transport().address(node)) {
                self.links.transport().set_address(node, address);
            }
        };
        join_all(silent.into_iter().map(again)).await;
    }

    /// The texts that may name a node's address. With `also_first`, the first configuration counts even if the cluster
    /// map has the node.
    fn texts_of(&self, node: NodeId, also_first: bool) -> BTreeSet<String> {
        let map = self.cluster.map();
        let known = map.nodes.get(&node).map(|record| &record.address);
        let mut first = self.cluster.first_nodes();
        let first = first.find(|(first, _)| *first == node).map(|(_, at)| at);
        let first = first.filter(|_| also_first || known.is_none());
        let from_greetings = self.from_greetings.lock().get(&node).cloned();
        let texts = known.into_iter().chain(first).map(|at| at.peer.clone());
        let texts = texts
            .chain(from_greetings)
            .map(|text| self.translated(&text));
        texts.collect()
    }

    /// Announces this node's addresses to the meta group: at each start, and again while the cluster map has other ones
    /// or the other nodes do not reach this one.
    pub(super) async fn announce(self: Arc<Self>) {
        if self.own == NodeAddress::default() {
            return;
        }
        let mut is_announced = false;
        loop {
            let map = self.cluster.map();
            if let Some(record) = map.nodes.get(&self.node.me) {
                let address = self.own_over(&record.address);
                if !is_announced || address != record.address || self.is_unreachable() {
                    is_announced = self.send_address(address).await;
                }
            }
            let pause = if is_announced {
                ANNOUNCE_INTERVAL
            } else {
                ANNOUNCE_RETRY
            };
            if !self.lifecycle.pause(pause).await {
                return;
            }
        }
    }

    /// Sends this node's addresses to the meta group's leader. Returns whether it has answered. All stores are asked,
    /// because a node that no other one reaches does not learn which one leads.
    async fn send_address(&self, address: NodeAddress) -> bool {
        let command = MetaCommand::ChangeAddress {
            node: self.node.me,
            address,
        };
        let map = self.cluster.map();
        let outcome = match self
            .replicas
            .meta()
            .filter(|meta| meta.replica.role().is_ready_leader)
        {
            Some(_) if permission::is_address_recorded(&map, &command) => Some(MetaOutcome::Done),
            Some(meta) => {
                let deadline = Instant::now() + PROPOSE_TIMEOUT;
                meta.propose(command, deadline).await.ok()
            }
            None => {
                let body = &codec::encode(&command);
                let others = self.cluster.other_nodes().into_iter();
                let stores = others.filter(|node| permission::stores_sessions(&map, *node));
                let asked: Vec<_> = stores
                    .map(|node| {
                        async move { self.meta_changes.send_to(node, body).await.ok_or(()) }.boxed()
                    })
                    .collect();
                if asked.is_empty() {
                    None
                } else {
                    select_ok(asked).await.ok().map(|(outcome, _)| outcome)
                }
            }
        };
        if let Some(MetaOutcome::Refused(reason)) = &outcome {
            tracing::warn!(reason, "the cluster refuses this node's address");
        }
        outcome.is_some()
    }

    /// Whether this node reaches no other node of its region, although those could be a majority without it. A node
    /// without such peers serves the sessions of its region, also while it is cut off from all other regions.
    pub(super) fn is_isolated(&self) -> bool {
        let map = self.cluster.map();
        let peers = self.peers.lock();
        let is_reached = |node: &NodeId| peers.get(node).is_some_and(PeerView::is_reachable);
        is_alone_in(&map, self.node.region, self.node.me, is_reached)
    }

    /// Whether a majority of the region's nodes that store sessions reach each other, but too few of them reach this
    /// node.
    pub(super) fn is_unreachable(&self) -> bool {
        let stores = stores_of(&self.cluster.map(), self.node.region);
        let others = || stores.iter().filter(|node| **node != self.node.me);
        let peers = self.peers.lock();
        let reaches_me = |node: &&NodeId| {
            let asked = peers.get(node).and_then(|peer| peer.last_probe_received);
            asked.is_some_and(|at| at.elapsed() < PROBED_WITHIN)
        };
        // An edge needs one of them. A store needs as many as make a majority with it.
        let needed = if stores.contains(&self.node.me) {
            stores.len() / 2
        } else {
            1
        };
        if others().filter(reaches_me).count() >= needed {
            return false;
        }
        let is_majority = |node: &NodeId| {
            let peer = peers.get(node).filter(|peer| peer.answered_recently);
            peer.is_some_and(|peer| {
                let reached =
                    others().filter(|other| *other != node && peer.reachable_nodes.contains(other));
                (reached.count() + 1) * 2 > stores.len()
            })
        };
        others().any(is_majority)
    }
}

/// Resolves a text to all of its addresses; empty if that fails or takes too long.
async fn resolve(text: String) -> Vec<SocketAddr> {
    if let Ok(address) = text.parse() {
        return vec![address];
    }
    match timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host(text)).await {
        Ok(Ok(found)) => found.collect(),
        _ => Vec::new(),
    }
}

/// The address to try after `tried`.
fn next(found: &[SocketAddr], tried: Option<SocketAddr>) -> Option<SocketAddr> {
    let mut rest = found.iter().skip_while(|it| Some(**it) != tried).skip(1);
    rest.next().or_else(|| found.first()).copied()
}

/// The nodes of a region that store sessions.
fn stores_of(map: &MetaState, region: RegionId) -> BTreeSet<NodeId> {
    let nodes = map.nodes.iter();
    let stores =
        nodes.filter(|(_, record)| record.region == region && record.role == NodeRole::Store);
    stores.map(|(node, _)| *node).collect()
}

fn is_alone_in(
    map: &MetaState,
    region: RegionId,
    me: NodeId,
    is_reached: impl Fn(&NodeId) -> bool,
) -> bool {
    let mut stores = stores_of(map, region);
    if stores.is_empty() || map.is_lost(region) && !stores.contains(&me) {
        // If its region is lost or has no stores, an edge needs a node of another region.
        stores = map
            .regions
            .keys()
            .flat_map(|it| stores_of(map, *it))
            .collect();
    }
    let others = || stores.iter().filter(|node| **node != me);
    let could_decide = others().count() * 2 > stores.len();
    could_decide && !others().any(is_reached)
}

#[cfg(test)]
mod tests;

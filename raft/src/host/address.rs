//! Keeps the nodes' addresses up to date, also when a node restarts under another one, as in Kubernetes.
//!
//! - A node announces its address to the meta group ([`announce`]), from which all others learn it ([`apply_map`]).
//! - While a node does not answer, its name is resolved again, and each of its addresses is tried in turn ([`search`]).
//!   This includes the address that it names when it connects, because the meta group may have no leader until this
//!   node reaches it.
//! - A node that most others do not reach detects that, and is not ready ([`is_unreachable`]).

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

use super::inner::{Inner, PeerView};
use super::{hello, meta_change, permission};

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
#[derive(Debug)]
pub(crate) struct Addresses {
    /// This node's addresses, from its configuration. An empty text means that it has none.
    own: NodeAddress,
    /// The address text of each peer that was resolved last.
    resolved: Mutex<BTreeMap<NodeId, String>>,
    /// The address that each peer named in its last greeting.
    from_greetings: Mutex<BTreeMap<NodeId, String>>,
}

impl Addresses {
    pub(crate) const fn new(own: NodeAddress) -> Self {
        Self {
            own,
            resolved: Mutex::new(BTreeMap::new()),
            from_greetings: Mutex::new(BTreeMap::new()),
        }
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
}

/// Passes the nodes' new addresses to the transport, and removes the nodes that have left the cluster.
pub(crate) async fn apply_map(inner: &Inner) {
    refuse_removed(inner);
    let map = inner.map();
    let mut texts: BTreeMap<NodeId, String> = inner
        .first_nodes()
        .map(|(node, at)| (*node, at.peer.clone()))
        .collect();
    let known = map.nodes.iter();
    texts.extend(known.map(|(node, record)| (*node, record.address.peer.clone())));
    texts.remove(&inner.me);
    {
        let mut resolved = inner.addresses.resolved.lock();
        for node in &map.removed {
            texts.remove(node);
            resolved.remove(node);
            inner.addresses.from_greetings.lock().remove(node);
            inner.peers.lock().remove(node);
            inner.space.remove_peer(*node);
        }
        texts.retain(|node, text| resolved.get(node) != Some(text));
        resolved.extend(texts.clone());
    }
    let set = |(node, text): (NodeId, String)| async move {
        match resolve(translated(inner, &text)).await.first() {
            Some(address) => inner.transport().set_address(node, *address),
            None => {
                tracing::warn!(%node, text, "the address of a node does not resolve: tried again");
            }
        }
    };
    join_all(texts.into_iter().map(set)).await;
}

/// Closes the connections with removed nodes, and tells them why.
pub(crate) fn refuse_removed(inner: &Inner) {
    for node in &inner.map().removed {
        inner
            .transport()
            .refuse(*node, &hello::removal_refusal(*node));
        inner.transport().remove_peer(*node);
    }
}

/// The address at which this node reaches an announced one: see [`super::HostConfig::translate`].
fn translated(inner: &Inner, text: &str) -> String {
    inner.translate.get(text).map_or(text, |it| it).to_owned()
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

/// Searches for nodes that do not answer, for as long as the host runs.
pub(crate) async fn search(inner: Arc<Inner>) {
    while inner.pause(SEARCH_INTERVAL).await {
        search_once(&inner, resolve).await;
    }
}

async fn search_once<F>(inner: &Inner, resolve: impl Fn(String) -> F)
where
    F: Future<Output = Vec<SocketAddr>>,
{
    let silent: Vec<(NodeId, u32)> = {
        let peers = inner.peers.lock();
        let silent = peers.iter().filter(|(_, peer)| peer.is_silent());
        silent
            .map(|(node, peer)| (*node, peer.missed_probes))
            .collect()
    };
    let resolve = &resolve;
    let again = |(node, missed): (NodeId, u32)| async move {
        let texts = texts_of(inner, node, missed >= LONG_SILENCE);
        let found = join_all(texts.into_iter().map(resolve)).await.concat();
        if let Some(address) = next(&found, inner.transport().address(node)) {
            inner.transport().set_address(node, address);
        }
    };
    join_all(silent.into_iter().map(again)).await;
}

/// The texts that may name a node's address. With `also_first`, the first configuration counts even if the cluster map
/// has the node.
fn texts_of(inner: &Inner, node: NodeId, also_first: bool) -> BTreeSet<String> {
    let map = inner.map();
    let known = map.nodes.get(&node).map(|record| &record.address);
    let mut first = inner.first_nodes();
    let first = first.find(|(first, _)| *first == node).map(|(_, at)| at);
    let first = first.filter(|_| also_first || known.is_none());
    let from_greetings = inner.addresses.from_greetings.lock().get(&node).cloned();
    let texts = known.into_iter().chain(first).map(|at| at.peer.clone());
    let texts = texts
        .chain(from_greetings)
        .map(|text| translated(inner, &text));
    texts.collect()
}

/// The address to try after `tried`.
fn next(found: &[SocketAddr], tried: Option<SocketAddr>) -> Option<SocketAddr> {
    let mut rest = found.iter().skip_while(|it| Some(**it) != tried).skip(1);
    rest.next().or_else(|| found.first()).copied()
}

/// Announces this node's addresses to the meta group: at each start, and again while the cluster map has other ones or
/// the other nodes do not reach this one.
pub(crate) async fn announce(inner: Arc<Inner>) {
    if inner.addresses.own == NodeAddress::default() {
        return;
    }
    let mut is_announced = false;
    loop {
        let map = inner.map();
        if let Some(record) = map.nodes.get(&inner.me) {
            let address = inner.addresses.own_over(&record.address);
            if !is_announced || address != record.address || is_unreachable(&inner) {
                is_announced = send_address(&inner, address).await;
            }
        }
        let pause = if is_announced {
            ANNOUNCE_INTERVAL
        } else {
            ANNOUNCE_RETRY
        };
        if !inner.pause(pause).await {
            return;
        }
    }
}

/// Sends this node's addresses to the meta group's leader. Returns whether it has answered. All stores are asked,
/// because a node that no other one reaches does not learn which one leads.
async fn send_address(inner: &Arc<Inner>, address: NodeAddress) -> bool {
    let command = MetaCommand::ChangeAddress {
        node: inner.me,
        address,
    };
    let map = inner.map();
    let outcome = match inner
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
            let others = inner.other_nodes().into_iter();
            let stores = others.filter(|node| permission::stores_sessions(&map, *node));
            let asked: Vec<_> = stores
                .map(|node| {
                    async move { meta_change::send_to(inner, node, body).await.ok_or(()) }.boxed()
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

/// The nodes of a region that store sessions.
fn stores_of(map: &MetaState, region: RegionId) -> BTreeSet<NodeId> {
    let nodes = map.nodes.iter();
    let stores =
        nodes.filter(|(_, record)| record.region == region && record.role == NodeRole::Store);
    stores.map(|(node, _)| *node).collect()
}

/// Whether this node reaches no other node of its region, although those could be a majority without it. A node without
/// such peers serves the sessions of its region, also while it is cut off from all other regions.
pub(crate) fn is_isolated(inner: &Inner) -> bool {
    let map = inner.map();
    let peers = inner.peers.lock();
    let is_reached = |node: &NodeId| peers.get(node).is_some_and(PeerView::is_reachable);
    is_alone_in(&map, inner.region, inner.me, is_reached)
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

/// Whether a majority of the region's nodes that store sessions reach each other, but too few of them reach this node.
pub(crate) fn is_unreachable(inner: &Inner) -> bool {
    let stores = stores_of(&inner.map(), inner.region);
    let others = || stores.iter().filter(|node| **node != inner.me);
    let peers = inner.peers.lock();
    let reaches_me = |node: &&NodeId| {
        let asked = peers.get(node).and_then(|peer| peer.last_probe_received);
        asked.is_some_and(|at| at.elapsed() < PROBED_WITHIN)
    };
    // An edge needs one of them. A store needs as many as make a majority with it.
    let needed = if stores.contains(&inner.me) {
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

#[cfg(test)]
mod tests {
    use model::meta::{NodePhase, NodeRecord, RegionRecord};
    use storage::disk::CrashKeeps;

    use super::*;
    use crate::testing::{Cluster, PATIENCE, shard};

    const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    fn place(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    /// Restarts a node at another port.
    async fn restart_at(cluster: &mut Cluster, node: NodeId, port: u16) {
        cluster.kill(node, CrashKeeps::Everything).await;
        cluster.net.set_address(node, place(port));
        cluster.start(node).await.unwrap();
    }

    async fn new_cluster() -> Cluster {
        let cluster = Cluster::started(41, 3, 1).await;
        let is_created = |cluster: &Cluster| {
            let mut nodes = NODES.into_iter();
            nodes.all(|node| cluster.host(node).map().borrow().is_bootstrapped())
        };
        cluster.until("the cluster is created", is_created).await;
        cluster
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn nodes_that_come_back_elsewhere_one_by_one_are_found_and_writes_go_on() {
        let mut cluster = new_cluster().await;
        for (node, port) in NODES.into_iter().zip(101..) {
            restart_at(&mut cluster, node, port).await;
            let is_found = |cluster: &Cluster| {
                let host = cluster.host(node);
                let map = host.map().borrow().nodes[&node].address.peer.clone();
                map == place(port).to_string() && !host.is_unreachable()
            };
            cluster.until("the node is found", is_found).await;
            cluster.write(shard(0), node.0, b"goes on").await;
        }
        cluster.stop_all().await;
    }

    /// No leader can store the new address: only the peer has all entries, and it does not reach the node.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_node_that_moved_is_found_by_the_only_peer_that_may_lead() {
        let mut cluster = new_cluster().await;
        let [dead, peer, moved] = NODES;
        cluster.kill(moved, CrashKeeps::Everything).await;
        cluster.write(shard(0), 1, b"without it").await;
        let replica = cluster.group(peer, shard(0));
        replica.barrier(PATIENCE).await.unwrap();
        drop(replica);
        cluster.kill(dead, CrashKeeps::Everything).await;
        cluster.net.set_address(moved, place(104));
        cluster.start(moved).await.unwrap();
        cluster.write(shard(0), 2, b"goes on").await;
        cluster.stop_all().await;
    }

    #[test]
    fn a_node_is_alone_only_if_others_of_its_region_can_decide_without_it() {
        let regions = [1, 2].map(|number| RegionId::new(number).unwrap());
        let alone = |own: u64, role: NodeRole, reaches: &[u64]| {
            let mut map = MetaState::default();
            // The node itself, the others of its region, and one of another region.
            let nodes = (1..=own).map(|node| (node, 0)).chain([(9, 1)]);
            for (node, region) in nodes {
                let record = NodeRecord {
                    region: regions[region],
                    address: NodeAddress::default(),
                    phase: NodePhase::Active,
                    role: if node == 1 { role } else { NodeRole::Store },
                };
                map.nodes.insert(NodeId(node), record);
            }
            for region in regions {
                let (name, shards) = (String::new(), 1);
                map.regions.insert(region, RegionRecord { name, shards });
            }
            is_alone_in(&map, regions[0], NodeId(1), |node| {
                reaches.contains(&node.0)
            })
        };
        let (store, edge) = (NodeRole::Store, NodeRole::Edge);
        assert!(!alone(1, store, &[]), "the only node of its region");
        assert!(!alone(2, store, &[]), "one other node decides nothing");
        assert!(alone(3, store, &[]));
        assert!(alone(3, store, &[9]), "another region does not help");
        assert!(!alone(3, store, &[2]));
        assert!(alone(2, edge, &[9]) && !alone(2, edge, &[2]));
        assert!(alone(1, edge, &[]) && !alone(1, edge, &[9]));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_node_is_not_ready_while_the_others_reach_each_other_and_not_it() {
        let mut cluster = new_cluster().await;
        let [lost, one, other] = NODES;
        let is_reached = |cluster: &Cluster| !cluster.host(lost).is_unreachable();
        cluster.until("it is reached", is_reached).await;
        // It has another address and does not know it, so it still reaches the others.
        cluster.net.set_address(lost, place(103));
        cluster.isolate(lost);
        let is_silent = |cluster: &Cluster| {
            let hosts = [one, other].map(|node| &cluster.host(node).inner);
            let mut peers = hosts.iter().map(|inner| inner.peers.lock());
            peers.all(|peers| !peers[&lost].answered_recently)
        };
        cluster.until("it is silent", is_silent).await;
        cluster.net.heal_all();
        let reaches =
            |cluster: &Cluster| cluster.host(lost).inner.peers.lock()[&one].answered_recently;
        cluster.until("it reaches the others", reaches).await;
        let is_unreached = |cluster: &Cluster| cluster.host(lost).is_unreachable();
        cluster.until("no node reaches it", is_unreached).await;
        assert!(!cluster.host(one).is_unreachable());
        // The remaining nodes have no majority without it.
        cluster.kill(other, CrashKeeps::Everything).await;
        cluster.until("no node would do better", is_reached).await;
        cluster.stop_all().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_name_is_resolved_again_while_its_node_does_not_answer() {
        let mut cluster = new_cluster().await;
        let (asks, moved) = (NODES[0], NODES[2]);
        cluster.kill(moved, CrashKeeps::Everything).await;
        let is_silent = |cluster: &Cluster| {
            let peers = cluster.host(asks).inner.peers.lock();
            peers.get(&moved).is_some_and(|peer| peer.is_silent())
        };
        cluster.until("it is silent", is_silent).await;
        let inner = &cluster.host(asks).inner;
        // The name has two addresses: each is tried in turn.
        let resolved = |_text| std::future::ready(vec![place(201), place(202)]);
        for port in [201, 202, 201] {
            search_once(inner, resolved).await;
            assert_eq!(inner.transport().address(moved), Some(place(port)));
        }
        // The address of a node that answers does not change.
        let before = inner.transport().address(NODES[1]);
        search_once(inner, resolved).await;
        assert_eq!(inner.transport().address(NODES[1]), before);
        let limit = timeout(PATIENCE, cluster.stop_all()).await;
        limit.unwrap();
    }
}

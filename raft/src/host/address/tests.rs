//! Tests of nodes that change their addresses, or that others do not reach.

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
            map.regions.insert(region, RegionRecord::new(name, shards));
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
        let hosts = [one, other].map(|node| &cluster.host(node).parts);
        let mut peers = hosts.iter().map(|parts| parts.core.peers.lock());
        peers.all(|peers| !peers[&lost].answered_recently)
    };
    cluster.until("it is silent", is_silent).await;
    cluster.net.heal_all();
    let reaches =
        |cluster: &Cluster| cluster.host(lost).parts.core.peers.lock()[&one].answered_recently;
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
        let peers = cluster.host(asks).parts.core.peers.lock();
        peers.get(&moved).is_some_and(|peer| peer.is_silent())
    };
    cluster.until("it is silent", is_silent).await;
    let parts = &cluster.host(asks).parts;
    // The name has two addresses: each is tried in turn.
    let resolved = |_text| std::future::ready(vec![place(201), place(202)]);
    for port in [201, 202, 201] {
        parts.addresses.search_once(resolved).await;
        assert_eq!(
            parts.core.links.transport().address(moved),
            Some(place(port))
        );
    }
    // The address of a node that answers does not change.
    let before = parts.core.links.transport().address(NODES[1]);
    parts.addresses.search_once(resolved).await;
    assert_eq!(parts.core.links.transport().address(NODES[1]), before);
    let limit = timeout(PATIENCE, cluster.stop_all()).await;
    limit.unwrap();
}

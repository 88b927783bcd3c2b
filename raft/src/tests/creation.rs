//! A cluster is created once: nodes that belong to a cluster and have empty disks do not create another one.

use std::time::Duration;

use model::id::NodeId;

use crate::error::Fatal;
use crate::testing::Cluster;

const LIMIT: Duration = Duration::from_secs(20);

fn nodes() -> impl Iterator<Item = NodeId> {
    (1..=3).map(NodeId)
}

fn cluster_of(cluster: &Cluster, node: NodeId) -> Option<[u8; 16]> {
    let map = cluster.host(node).map();
    let map = map.borrow();
    map.is_bootstrapped().then_some(map.cluster)
}

/// A new cluster, and its id.
async fn created(seed: u64) -> (Cluster, [u8; 16]) {
    let cluster = Cluster::started(seed, 3, 2).await;
    cluster.until_bootstrapped().await;
    let id = cluster_of(&cluster, NodeId(1)).expect("it is created");
    (cluster, id)
}

/// Stops all nodes and gives them empty disks.
async fn lose_all_data(cluster: &mut Cluster) {
    cluster.stop_all().await;
    for node in nodes() {
        cluster.add(node);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_whose_data_is_missing_everywhere_is_not_created_again() {
    let (mut cluster, id) = created(91).await;
    lose_all_data(&mut cluster).await;
    // The identity folder of the third node is read-only, so it does not say to which cluster the node belongs.
    cluster.known_cluster = Some(id);
    for node in [1, 2].map(NodeId) {
        cluster.start(node).await.unwrap();
    }
    cluster.known_cluster = None;
    cluster.start(NodeId(3)).await.unwrap();
    for node in [1, 2].map(NodeId) {
        let expected = Fatal::DataMissing {
            cluster: hex::encode(id),
        };
        assert_eq!(cluster.until_fatal(node, LIMIT).await, expected);
    }
    assert!(nodes().all(|node| cluster_of(&cluster, node).is_none()));
    cluster.stop_all().await;
    // The operator gives up the data.
    cluster.start_and_elect().await;
    cluster.until_bootstrapped().await;
    assert_ne!(cluster_of(&cluster, NodeId(1)), Some(id));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_may_be_given_up_on_one_node_after_another() {
    let (mut cluster, id) = created(93).await;
    lose_all_data(&mut cluster).await;
    cluster.known_cluster = Some(id);
    for node in [2, 3].map(NodeId) {
        cluster.start(node).await.unwrap();
    }
    cluster.known_cluster = None;
    cluster.start(NodeId(1)).await.unwrap();
    for node in [2, 3].map(NodeId) {
        cluster.until_fatal(node, LIMIT).await;
    }
    for node in [2, 3].map(NodeId) {
        cluster.stop(node).await;
        cluster.start(node).await.unwrap();
    }
    cluster.wait_for_leaders().await;
    cluster.until_bootstrapped().await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_data_alone_is_missing_is_refused_by_the_others() {
    let (mut cluster, id) = created(92).await;
    cluster.known_cluster = Some(id);
    cluster.stop(NodeId(3)).await;
    cluster.add(NodeId(3));
    cluster.start(NodeId(3)).await.unwrap();
    let reason = cluster.until_fatal(NodeId(3), LIMIT).await;
    assert!(matches!(reason, Fatal::Rebuild { .. }), "{reason:?}");
    // Nodes that have their data start, whatever their identity folder says.
    cluster.known_cluster = Some([7; 16]);
    cluster.stop_all().await;
    cluster.start_all_except(NodeId(3)).await;
    cluster.wait_for_leaders().await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_nodes_that_differ_in_their_shards_create_nothing_until_that_is_corrected() {
    let mut cluster = Cluster::new(94, 3, 3);
    cluster.start(NodeId(1)).await.unwrap();
    cluster.shards = 2;
    cluster.start_all().await;
    for node in nodes() {
        let reason = cluster.until_fatal(node, LIMIT).await.to_string();
        assert!(reason.contains("shards here, and"), "{reason}");
        assert_eq!(cluster_of(&cluster, node), None);
    }
    cluster.stop_all().await;
    cluster.start_and_elect().await;
    cluster.until_bootstrapped().await;
    assert_eq!(cluster.host(NodeId(1)).status().shards, 2);
    cluster.stop_all().await;
}

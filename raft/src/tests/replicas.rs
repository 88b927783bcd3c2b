//! A region that is founded with five nodes has five replicas of each group whenever it has five nodes.

use model::format::Format;
use model::id::NodeId;
use storage::disk::CrashKeeps;

use crate::testing::Cluster;

const FIRST: NodeId = NodeId(1);

/// The fewest voters that a group has on record.
fn fewest_voters(cluster: &Cluster) -> usize {
    let groups = cluster.host(FIRST).status().placement;
    let voters = groups.iter().map(|group| group.replicas.len());
    voters.min().unwrap_or(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_replicas_outlast_a_replaced_disk_and_return_after_a_removal() {
    let mut cluster = Cluster::started(55, 5, 1).await;
    let is_created = |cluster: &Cluster| cluster.host(FIRST).status().format == Format::NEWEST.0;
    cluster.until("the cluster is created", is_created).await;
    let lost = NodeId(5);
    cluster.kill(lost, CrashKeeps::Everything).await;
    cluster.admit(FIRST, Some(lost)).await;
    let is_replaced = |cluster: &Cluster| {
        assert!(fewest_voters(cluster) >= 5, "a healthy replica is given up");
        cluster.host(FIRST).map().borrow().removed.contains(&lost)
    };
    cluster.until("the disk is replaced", is_replaced).await;
    cluster.host(FIRST).remove(NodeId(4), true).await.unwrap();
    cluster.until_removed(FIRST, NodeId(4)).await;
    let has_three = |cluster: &Cluster| fewest_voters(cluster) == 3;
    cluster
        .until("four nodes have three voters", has_three)
        .await;
    cluster.admit(FIRST, None).await;
    let has_five = |cluster: &Cluster| fewest_voters(cluster) == 5;
    cluster.until("each group has five voters", has_five).await;
    cluster.stop_all().await;
}

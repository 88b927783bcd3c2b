//! The format that a cluster writes: the newest one from its beginning, or the old one until every node reads a newer
//! one.

use std::time::Duration;

use model::format::Format;
use model::id::NodeId;

use crate::error::{Fatal, StartError};
use crate::host::{ClusterChangeError, Host};
use crate::testing::{Cluster, shard};

const OLD: Format = Format::OLDEST;
const NEW: Format = Format::NEWEST;

fn format_of(host: &Host) -> Format {
    Format(host.status().format)
}

async fn until_all_write(cluster: &Cluster, format: Format) {
    let all = |cluster: &Cluster| {
        let nodes = cluster.running().into_iter();
        nodes
            .map(|node| format_of(cluster.host(node)))
            .all(|it| it == format)
    };
    cluster.until("every node knows the format", all).await;
}

async fn until_created(cluster: &Cluster) {
    let is_created = |cluster: &Cluster| {
        let mut hosts = cluster.running().into_iter().map(|node| cluster.host(node));
        hosts.all(|host| host.map().borrow().is_bootstrapped() && !host.is_being_created())
    };
    cluster.until("the cluster is created", is_created).await;
}

/// A cluster of which all nodes run a program that knows only the old format.
async fn old_cluster(seed: u64) -> Cluster {
    let mut cluster = Cluster::new(seed, 3, 2);
    cluster.tuning.newest_format = OLD;
    cluster.start_all().await;
    // Shards have leaders before the cluster exists. One that new programs create is new, and gets the new format.
    until_created(&cluster).await;
    cluster.wait_for_leaders().await;
    cluster
}

async fn replace_program(cluster: &mut Cluster, node: NodeId, newest: Format) {
    cluster.stop(node).await;
    cluster.tuning.newest_format = newest;
    cluster.start(node).await.unwrap();
    cluster.wait_for_leaders().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_writes_the_newest_format_from_its_beginning() {
    let mut cluster = Cluster::new(71, 3, 2);
    cluster.start_all().await;
    until_created(&cluster).await;
    for node in cluster.running() {
        assert_eq!(format_of(cluster.host(node)), NEW, "node {node} is ready");
    }
    cluster.write(shard(0), 1, b"newest").await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_writes_the_old_format_until_an_operator_asks_and_all_nodes_read_the_new_one() {
    let mut cluster = old_cluster(72).await;
    cluster.write(shard(0), 1, b"old").await;
    for node in [1, 2].map(NodeId) {
        replace_program(&mut cluster, node, NEW).await;
    }
    let asked = cluster.host(NodeId(1)).upgrade().await;
    let Err(ClusterChangeError::Refused(reason)) = asked else {
        panic!("{asked:?}")
    };
    assert!(reason.contains("node 3"), "{reason}");
    cluster.write(shard(0), 2, b"mixed").await;
    // A program of the old format could not read this command.
    let kept = cluster.host(NodeId(1)).cancel_removal(NodeId(3)).await;
    assert!(
        matches!(kept, Err(ClusterChangeError::Upgrading)),
        "{kept:?}"
    );
    // Until the format is raised, nodes can return to the old program.
    replace_program(&mut cluster, NodeId(1), OLD).await;
    replace_program(&mut cluster, NodeId(1), NEW).await;
    replace_program(&mut cluster, NodeId(3), NEW).await;
    until_all_write(&cluster, OLD).await;
    cluster
        .until("all nodes have greeted each other", |cluster| {
            let hosts = [1, 2, 3].map(|node| cluster.host(NodeId(node)).status());
            let mut nodes = hosts.iter().flat_map(|status| &status.nodes);
            nodes.all(|node| node.reachable && node.newest_format == NEW.0)
        })
        .await;
    assert_eq!(cluster.host(NodeId(1)).upgrade().await.unwrap(), NEW);
    until_all_write(&cluster, NEW).await;
    cluster.write(shard(0), 3, b"new").await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_format_is_raised_by_itself_once_all_nodes_have_read_it_for_long_enough() {
    let mut cluster = old_cluster(73).await;
    cluster.tuning.upgrade_after = Duration::from_secs(1);
    for node in [1, 2, 3].map(NodeId) {
        replace_program(&mut cluster, node, NEW).await;
    }
    until_all_write(&cluster, NEW).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_that_is_too_old_for_a_folder_says_which_one_it_needs() {
    let mut cluster = Cluster::started(74, 3, 1).await;
    until_all_write(&cluster, NEW).await;
    let node = NodeId(2);
    cluster.write(shard(0), 1, b"new").await;
    cluster.stop(node).await;
    // The newest format of the program before this one.
    let before = Format(NEW.0 - 1);
    cluster.tuning.newest_format = before;
    let refused = cluster.start(node).await.unwrap_err();
    assert!(
        matches!(refused, StartError::NewerFormat { .. }),
        "{refused}"
    );
    let text = refused.to_string();
    assert!(
        text.contains(&format!("(format {NEW}); this is pspd"))
            && text.contains(&format!("(formats 6 to {before})")),
        "{text}"
    );
    // The data is unchanged.
    cluster.tuning.newest_format = NEW;
    cluster.start(node).await.unwrap();
    cluster.write(shard(0), 2, b"again").await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_does_not_read_the_clusters_format_is_refused_and_the_others_serve() {
    let mut cluster = old_cluster(75).await;
    cluster.tuning.upgrade_after = Duration::from_secs(1);
    for node in [1, 2].map(NodeId) {
        replace_program(&mut cluster, node, NEW).await;
    }
    // What an operator who removes a silent node would do: the format is raised without it.
    let old = NodeId(3);
    cluster.stop(old).await;
    for node in [1, 2].map(NodeId) {
        cluster.host(node).simulate_format(NEW);
    }
    cluster.tuning.newest_format = OLD;
    cluster.start(old).await.unwrap();
    cluster.write(shard(0), 1, b"new").await;
    let refused = |cluster: &Cluster| {
        let fatal = cluster.host(old).fatal().borrow().clone();
        matches!(fatal, Some(Fatal::OldProgram { .. }))
    };
    cluster.until("the others refuse it", refused).await;
    cluster.stop_all().await;
}

//! Nodes whose small files are damaged, and nodes that were rebuilt: no replica is deleted before the cluster holds all
//! of it elsewhere.

use std::path::PathBuf;
use std::time::Duration;

use model::id::{GroupId, NodeId};
use storage::disk::{CrashKeeps, Disk};
use storage::memory::MemoryDisk;
use storage::state::StateEngine;
use tokio::time::Instant;

use crate::error::Fatal;
use crate::testing::{Cluster, read, shard};

const CHUNKS: u64 = 20;
const DATA: &[u8] = b"acknowledged";
const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// A new cluster of three nodes, with chunks in its first shard on every node.
async fn filled(seed: u64) -> Cluster {
    let cluster = Cluster::started(seed, 3, 1).await;
    cluster.until_bootstrapped().await;
    cluster.fill(0..CHUNKS, DATA).await;
    for node in NODES {
        until_whole(&cluster, node).await;
    }
    cluster
}

async fn until_whole(cluster: &Cluster, node: NodeId) {
    let is_whole = |cluster: &Cluster| {
        let local = cluster.replica(node, shard(0));
        local.is_some_and(|group| (0..CHUNKS).all(|id| read(&*group, id).as_deref() == Some(DATA)))
    };
    cluster.until("the node has all chunks", is_whole).await;
}

/// Waits until retained replicas were checked twice.
async fn two_checks(cluster: &Cluster) {
    cluster.until_passed(Duration::from_millis(2500)).await;
}

/// Reverses [`Cluster::isolate`].
fn heal(cluster: &Cluster, node: NodeId) {
    for other in cluster.running() {
        cluster.net.heal(node, other);
        cluster.net.heal(other, node);
    }
}

fn overwrite(disk: &dyn Disk, name: &str) {
    let file = disk.open(name).unwrap();
    file.write_at(&[0x55; 8], 40).unwrap();
    file.sync_data().unwrap();
}

/// Makes the node `on` retain the replicas of the node `old`, which does not run.
async fn retain(cluster: &Cluster, on: NodeId, old: NodeId) -> MemoryDisk {
    let disk = cluster.state_disk(old).clone();
    let state = StateEngine::Memory(disk.clone());
    cluster.host(on).retain_on(state, old, PathBuf::new()).await;
    disk
}

fn has_shard(disk: &MemoryDisk) -> bool {
    let state = StateEngine::Memory(disk.clone());
    let groups = state.groups(&PathBuf::new()).unwrap();
    groups.contains(&shard(0).to_raw())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_start_with_damaged_small_files_and_have_everything() {
    let mut cluster = filled(70).await;
    // First with the meta group's state on the disk, then without it, as after a crash that came before its flush.
    let files = ["map", "map-7", "peers"];
    for is_crash in [false, true] {
        let are_saved = |cluster: &Cluster| {
            let mut disks = NODES.iter().map(|node| cluster.own_disk(*node));
            disks.all(|disk| files.iter().all(|name| disk.open(name).is_ok()))
        };
        cluster.until("the small files are saved", are_saved).await;
        for node in NODES {
            match is_crash {
                false => cluster.stop(node).await,
                true => cluster.kill(node, CrashKeeps::Everything).await,
            }
            let own = cluster.own_disk(node);
            for name in files {
                overwrite(&*own, name);
            }
            if is_crash {
                cluster
                    .state_disk(node)
                    .remove_group(GroupId::Meta.to_raw());
            }
        }
        cluster.start_all().await;
        for node in NODES {
            until_whole(&cluster, node).await;
            let is_known = |cluster: &Cluster| {
                let map = cluster.host(node).map();
                map.borrow().nodes.len() == 3
            };
            cluster.until("the map is known again", is_known).await;
        }
        cluster.write(shard(0), CHUNKS, DATA).await;
    }
    cluster.stop_all().await;
    cluster.start_and_elect().await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_replica_stays_until_the_new_one_has_caught_up_and_the_old_id_is_no_voter() {
    let mut cluster = filled(71).await;
    let old = NodeId(3);
    cluster.kill(old, CrashKeeps::Everything).await;
    let new = cluster.admit(NodeId(1), Some(old)).await;
    // The new node gets no entries, and is not a voter.
    cluster.isolate(new);
    let disk = retain(&cluster, new, old).await;
    two_checks(&cluster).await;
    assert!(has_shard(&disk), "the new replica has nothing yet");
    heal(&cluster, new);
    cluster.until("it is deleted", |_| !has_shard(&disk)).await;
    let opened = cluster.group(new, shard(0));
    assert_eq!(read(&*opened, CHUNKS - 1).as_deref(), Some(DATA));
    let mut replicas = cluster.shard_status(new).replicas.into_iter();
    assert!(replicas.all(|replica| replica.node != old.0 || replica.role == "learner"));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_a_full_disk_an_old_replica_goes_when_a_majority_answers_that_it_holds_all() {
    let mut cluster = filled(72).await;
    let old = NodeId(3);
    cluster.kill(old, CrashKeeps::Everything).await;
    let disk = retain(&cluster, NodeId(1), old).await;
    two_checks(&cluster).await;
    assert!(has_shard(&disk), "the old id is a voter, and there is room");
    cluster.isolate(NodeId(2));
    cluster.host(NodeId(1)).simulate_disk_space(1000, 0);
    two_checks(&cluster).await;
    assert!(has_shard(&disk), "one of three voters is no majority");
    heal(&cluster, NodeId(2));
    let since = Instant::now();
    while has_shard(&disk) {
        assert!(since.elapsed() < Duration::from_secs(30), "it stays");
        two_checks(&cluster).await;
    }
    cluster.stop_all().await;
}

/// Also where the node has no other replica of the group.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_receipt_of_an_erasure_is_complete_while_an_old_replica_is_there() {
    let (mut cluster, node, group) = (Cluster::started(74, 1, 1).await, NodeId(1), shard(7));
    let old = StateEngine::memory();
    drop(old.open(&PathBuf::new(), group.to_raw()).unwrap());
    let erased = |cluster: &Cluster| cluster.host(node).handle().topology.purged_erasures(group);
    assert_eq!(erased(&cluster), None, "it has nothing of the group");
    let host = cluster.host(node);
    host.retain_on(old, NodeId(9), PathBuf::new()).await;
    assert_eq!(erased(&cluster), Some(0));
    cluster.stop_all().await;
}

/// The steps for old disk images in `docs/operate/runbooks.md`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_disk_images_of_different_times_continue_when_the_files_of_peers_are_deleted() {
    let mut cluster = filled(73).await;
    // An image from before the directory's first entry would not know that group's members.
    let has_entries = |cluster: &Cluster| {
        let mut groups = NODES
            .iter()
            .flat_map(|node| cluster.host(*node).status().groups);
        groups.all(|group| group.applied_index > 0)
    };
    cluster.until("every group has an entry", has_entries).await;
    let mut images = Vec::new();
    for node in NODES {
        images.push((node, cluster.image(node)));
        // Each start raises the restart counter, and each stop saves what the node knows of the others.
        for _ in 0..3 {
            for node in NODES {
                cluster.stop(node).await;
                cluster.start(node).await.unwrap();
            }
            cluster.wait_for_leaders().await;
        }
    }
    for node in NODES {
        cluster.stop(node).await;
    }
    for (node, image) in &images {
        cluster.restore(*node, image);
    }
    cluster.start_all().await;
    let is_refused = |cluster: &Cluster| {
        let fatal = cluster.host(NodeId(1)).fatal().borrow().clone();
        matches!(fatal, Some(Fatal::Rebuild { .. }))
    };
    cluster.until("the oldest is refused", is_refused).await;
    cluster.stop_all().await;
    for node in NODES {
        cluster.own_disk(node).remove("peers").unwrap();
    }
    // The first majority must include the newest disk, because it may have what the others lack.
    for node in [NodeId(3), NodeId(1)] {
        cluster.start(node).await.unwrap();
    }
    let is_led = |cluster: &Cluster| cluster.host(NodeId(3)).leaderless().is_empty();
    cluster.until("every group has a leader", is_led).await;
    cluster.start_all().await;
    for node in NODES {
        until_whole(&cluster, node).await;
    }
    cluster.write(shard(0), CHUNKS, DATA).await;
    two_checks(&cluster).await;
    for node in NODES {
        let fatal = cluster.host(node).fatal().borrow().clone();
        assert_eq!(fatal, None, "{node}");
    }
    cluster.stop_all().await;
}

//! Tests of replicas that leave a node which stays, and return to it.

use std::path::Path;

use model::id::NodeId;
use storage::disk::CrashKeeps;
use tokio::time::Instant;

use super::*;
use crate::host::parts::Parts;
use crate::testing::{Cluster, read, shard};

const FIRST: NodeId = NodeId(1);
const STALE: NodeId = NodeId(2);
const SOURCE: NodeId = NodeId(3);
const SPARE: NodeId = NodeId(4);
const CHUNKS: u64 = 20;

/// Three nodes with one shard that has some chunks, and a fourth node without it.
async fn with_a_spare_node(seed: u64, rocksdb: Option<&Path>) -> Cluster {
    let mut cluster = Cluster::new(seed, 3, 1);
    cluster.rocksdb = rocksdb.map(Path::to_owned);
    cluster.tuning.replace_after = Duration::from_secs(4);
    cluster.start_all().await;
    let is_newest = |cluster: &Cluster| {
        let mut nodes = cluster.running().into_iter();
        nodes.all(|node| cluster.host(node).status().format == Format::NEWEST.0)
    };
    cluster.until("the cluster is created", is_newest).await;
    // A replica without its group's first entry knows no voters, and cannot elect a leader if the founder is cut off.
    let knows_voters = |cluster: &Cluster| {
        [FIRST, STALE, SOURCE].into_iter().all(|node| {
            let groups = cluster.host(node).status().groups;
            groups
                .iter()
                .filter(|group| group.applied_index > 0)
                .count()
                == 3
        })
    };
    cluster
        .until("the three groups are founded", knows_voters)
        .await;
    assert_eq!(cluster.admit(FIRST, None).await, SPARE);
    cluster.until("the new node knows it", is_newest).await;
    cluster.fill(0..CHUNKS, b"kept").await;
    cluster
}

fn parts(cluster: &Cluster, node: NodeId) -> &Arc<Parts> {
    &cluster.host(node).parts
}

fn stage(cluster: &Cluster, node: NodeId) -> Option<DepartureStage> {
    let departure = parts(cluster, node).deleter.departures.of(shard(0));
    departure.map(|departure| departure.stage)
}

fn has_files(cluster: &Cluster, node: NodeId) -> bool {
    let parts = parts(cluster, node);
    let groups = parts
        .core
        .disks
        .state
        .groups(&parts.core.disks.folder)
        .unwrap();
    groups.contains(&shard(0).to_raw())
}

async fn drain(cluster: &Cluster, node: NodeId) {
    cluster.host(FIRST).drain_node(node, false).await.unwrap();
    let is_drained = |cluster: &Cluster| {
        let status = cluster.host(FIRST).status();
        status.drain_progress(node.0).is_done()
    };
    cluster.until("it is drained", is_drained).await;
}

async fn until_stage(cluster: &Cluster, node: NodeId, wanted: DepartureStage) {
    let is_there = |cluster: &Cluster| stage(cluster, node) == Some(wanted);
    cluster.until("the departure gets further", is_there).await;
}

async fn until_whole(cluster: &Cluster, node: NodeId) {
    let is_whole = |cluster: &Cluster| {
        let replica = cluster.replica(node, shard(0));
        replica.is_some_and(|replica| (0..CHUNKS).all(|id| read(&*replica, id).is_some()))
    };
    cluster.until("the replica has all chunks", is_whole).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_is_deleted_after_its_last_reader_and_a_crash_and_may_return() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = with_a_spare_node(91, Some(folder.path())).await;
    let view = cluster.group(SOURCE, shard(0)).view().unwrap();
    drain(&cluster, SOURCE).await;
    until_whole(&cluster, SPARE).await;
    until_stage(&cluster, SOURCE, DepartureStage::Deleting).await;
    let departure = parts(&cluster, SOURCE)
        .deleter
        .departures
        .of(shard(0))
        .unwrap();
    parts(&cluster, SOURCE)
        .deleter
        .delete(shard(0), departure)
        .await
        .unwrap();
    assert!(has_files(&cluster, SOURCE), "a reader has them open");
    let log = |cluster: &Cluster| {
        let log = parts(cluster, SOURCE).core.disks.log.lock();
        log.as_ref().unwrap().group(shard(0).to_raw())
    };
    assert_eq!(
        log(&cluster).bytes(),
        0,
        "the log does not wait for the reader"
    );

    cluster.kill(SOURCE, CrashKeeps::Nothing).await;
    drop(view);
    cluster.start(SOURCE).await.unwrap();
    assert!(
        parts(&cluster, SOURCE)
            .core
            .replicas
            .open_replica(shard(0))
            .is_none()
    );
    until_stage(&cluster, SOURCE, DepartureStage::Deleted).await;
    assert!(!has_files(&cluster, SOURCE));

    cluster.host(FIRST).undrain_node(SOURCE).await.unwrap();
    drain(&cluster, SPARE).await;
    until_whole(&cluster, SOURCE).await;
    until_stage(&cluster, SPARE, DepartureStage::Deleted).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_returning_replica_elects_no_node_that_has_missed_the_move() {
    let mut cluster = with_a_spare_node(92, None).await;
    until_whole(&cluster, STALE).await;
    cluster.isolate(STALE);
    drain(&cluster, SOURCE).await;
    until_stage(&cluster, SOURCE, DepartureStage::Deleted).await;
    cluster.write(shard(0), CHUNKS, b"acknowledged").await;

    // These two are a majority of the voters that the stale node knows. It gives the new replica its own log.
    cluster.isolate(SOURCE);
    cluster.net.heal(STALE, SOURCE);
    cluster.net.heal(SOURCE, STALE);
    parts(&cluster, SOURCE).opener.open(shard(0)).await.unwrap();
    let later = Instant::now() + Duration::from_secs(4);
    let has_no_leader = |cluster: &Cluster| {
        assert!(!cluster.group(STALE, shard(0)).is_leader());
        Instant::now() >= later
    };
    cluster
        .until("several elections later", has_no_leader)
        .await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_node_is_replaced_and_keeps_its_replica_until_a_majority_holds_all_of_it() {
    let mut cluster = with_a_spare_node(93, None).await;
    until_whole(&cluster, SOURCE).await;
    cluster.kill(SOURCE, CrashKeeps::Nothing).await;
    let is_lost = |cluster: &Cluster| {
        let nodes = cluster.host(FIRST).status().nodes;
        nodes.iter().any(|node| node.lost)
    };
    cluster.until("it counts as lost", is_lost).await;
    let is_replaced = |cluster: &Cluster| {
        let placement = cluster.host(FIRST).status().placement;
        placement.iter().all(|group| group.replicas == [1, 2, 4])
    };
    cluster
        .until("all groups have replaced it", is_replaced)
        .await;

    // The node learns of the move, while two of the shard's three voters are closed.
    for node in [STALE, SPARE] {
        let departures = &parts(&cluster, node).deleter.departures;
        departures.begin(shard(0));
        assert!(parts(&cluster, node).groups.close(shard(0)).await);
    }
    cluster.start(SOURCE).await.unwrap();
    let knows = |cluster: &Cluster| !parts(cluster, SOURCE).groups.is_listed(shard(0));
    cluster.until("it knows of the move", knows).await;
    cluster.until_passed(CHECK_INTERVAL * 3).await;
    assert_eq!(stage(&cluster, SOURCE), None);

    parts(&cluster, SPARE).deleter.departures.cancel(shard(0));
    parts(&cluster, SPARE).opener.open(shard(0)).await.unwrap();
    until_stage(&cluster, SOURCE, DepartureStage::Deleted).await;
    assert!(!has_files(&cluster, SOURCE));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_erasure_waits_until_the_log_has_no_entries_of_a_deleted_replica() {
    let mut cluster = with_a_spare_node(94, None).await;
    drain(&cluster, SOURCE).await;
    until_stage(&cluster, SOURCE, DepartureStage::Deleted).await;
    let purged = |cluster: &Cluster| parts(cluster, SOURCE).purger.purged_erasures(shard(0));
    assert_eq!(purged(&cluster), Some(0));
    cluster
        .until("nothing is left", |cluster| purged(cluster).is_none())
        .await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_outage_of_a_whole_region_makes_no_node_lost() {
    let mut cluster = with_a_spare_node(95, None).await;
    cluster.isolate(FIRST);
    let time = cluster.tuning.replace_after + Duration::from_secs(3);
    cluster.until_passed(time).await;
    let lost = |node| -> Vec<u64> {
        let nodes = cluster.host(node).status().nodes.into_iter();
        nodes.filter(|node| node.lost).map(|node| node.id).collect()
    };
    assert_eq!((lost(FIRST), lost(STALE)), (Vec::new(), vec![FIRST.0]));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_that_a_crash_left_without_a_log_is_deleted() {
    let mut cluster = with_a_spare_node(96, None).await;
    let spare = parts(&cluster, SPARE);
    drop(
        spare
            .core
            .disks
            .state
            .open(&spare.core.disks.folder, shard(0).to_raw())
            .unwrap(),
    );
    cluster.stop(SPARE).await;
    cluster.start(SPARE).await.unwrap();
    until_stage(&cluster, SPARE, DepartureStage::Deleted).await;
    assert!(!has_files(&cluster, SPARE));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_moves_although_all_its_voters_are_drained() {
    let mut cluster = with_a_spare_node(97, None).await;
    for _ in 0..2 {
        cluster.admit(FIRST, None).await;
    }
    let drains = [SOURCE, STALE, FIRST].map(|node| cluster.host(SPARE).drain_node(node, false));
    futures::future::try_join_all(drains).await.unwrap();
    for left in (0..3).rev() {
        let has_moved = |cluster: &Cluster| {
            let mut placement = cluster.host(SPARE).status().placement.into_iter();
            placement.all(|group| {
                let old = group.replicas.iter().filter(|node| **node < SPARE.0);
                old.count() <= left
            })
        };
        cluster.until("one more voter has moved", has_moved).await;
    }
    until_whole(&cluster, SPARE).await;
    cluster.stop_all().await;
}

//! Two of three nodes are lost for good, and the third one continues.

use std::time::Duration;

use model::id::NodeId;
use storage::disk::CrashKeeps;

use crate::error::Fatal;
use crate::host::recovery::{RecoveryError, RecoveryReport, ReplicaRole};
use crate::testing::{Cluster, DiskImage, read, shard};

const SURVIVOR: NodeId = NodeId(1);
const LOST: [NodeId; 2] = [NodeId(2), NodeId(3)];
const WRITES: u64 = 20;

/// A cluster in which no node runs. The survivor has everything that was written. Also returns the content of its disks
/// after half of the writes.
async fn lost(seed: u64) -> (Cluster, DiskImage) {
    let mut cluster = Cluster::started(seed, 3, 2).await;
    let mut half = cluster.image(SURVIVOR);
    for id in 0..WRITES {
        if id == WRITES / 2 {
            half = cluster.image(SURVIVOR);
        }
        cluster.write(shard(0), id, b"kept").await;
        cluster.write(shard(1), id, b"kept, too").await;
    }
    for number in [0, 1] {
        let replica = cluster.group(SURVIVOR, shard(number));
        replica.barrier(Duration::from_secs(3)).await.unwrap();
    }
    cluster
        .until("the survivor knows its cluster", |cluster| {
            crate::node_files::read_map(&*cluster.own_disk(SURVIVOR)).is_some()
        })
        .await;
    let running = cluster.recover(SURVIVOR, true);
    assert!(
        matches!(running, Err(RecoveryError::Running)),
        "{running:?}"
    );
    cluster.stop(SURVIVOR).await;
    for node in LOST {
        cluster.kill(node, CrashKeeps::Nothing).await;
    }
    (cluster, half)
}

/// Starts the survivor, and asserts that it serves alone, and with all data.
async fn must_serve(cluster: &mut Cluster) {
    cluster.start(SURVIVOR).await.unwrap();
    let leads = |cluster: &Cluster| {
        // The meta group applies the removals only once it has a leader. Even before that, a lost node that comes back
        // must be refused.
        let map = cluster.host(SURVIVOR).map();
        let removed = map.borrow().removed.clone();
        assert!(
            LOST.iter().all(|lost| removed.contains(lost)),
            "{removed:?}"
        );
        cluster.leader(shard(0)).is_some()
    };
    cluster.until("it leads", leads).await;
    cluster.wait_for_leaders().await;
    for id in 0..WRITES {
        for (number, data) in [(0, &b"kept"[..]), (1, b"kept, too")] {
            let replica = cluster.group(SURVIVOR, shard(number));
            replica.barrier(Duration::from_secs(3)).await.unwrap();
            assert_eq!(read(&*replica, id).as_deref(), Some(data));
        }
    }
    cluster.write(shard(0), WRITES, b"new").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_node_continues_alone_and_new_ones_complete_the_region() {
    let (mut cluster, _) = lost(41).await;
    let found = cluster.recover(SURVIVOR, false).unwrap();
    assert!(found.others.keys().eq(&LOST));
    // Two shards, the directory and the meta group.
    assert_eq!(found.replicas.len(), 4);
    for replica in &found.replicas {
        assert_eq!(replica.role, ReplicaRole::Voter);
        assert!(replica.last_index >= replica.committed_index && !replica.is_only_member);
    }
    let again = cluster.recover(SURVIVOR, false).unwrap();
    assert_eq!(again, found, "a report changes nothing");
    cluster.recover(SURVIVOR, true).unwrap();
    let after = cluster.recover(SURVIVOR, true).unwrap();
    assert!(after.is_recovered(), "{after:?}");
    assert_eq!(cluster.recover(SURVIVOR, true).unwrap(), after);
    must_serve(&mut cluster).await;
    for _ in LOST {
        cluster.admit(SURVIVOR, None).await;
    }
    let is_whole = |cluster: &Cluster| {
        let groups = cluster.host(SURVIVOR).status().groups;
        let voters = |replicas: &[model::status::ReplicaStatus]| {
            replicas.iter().filter(|it| it.role == "voter").count()
        };
        groups.iter().all(|group| voters(&group.replicas) == 3)
    };
    cluster.until("each group has three voters", is_whole).await;
    // A lost node comes back.
    cluster.start(LOST[0]).await.unwrap();
    let is_refused = |cluster: &Cluster| {
        let fatal = cluster.host(LOST[0]).fatal();
        let fatal = fatal.borrow().clone();
        fatal == Some(Fatal::Removed)
    };
    cluster.until("it is refused", is_refused).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_that_breaks_off_anywhere_is_finished_by_the_next() {
    let (mut cluster, _) = lost(42).await;
    let mut broken = 0;
    for syncs in 0..12 {
        cluster.log_disk(SURVIVOR).interrupt_sync(syncs);
        broken += usize::from(cluster.recover(SURVIVOR, true).is_err());
        cluster.cut_power(SURVIVOR, CrashKeeps::Nothing);
    }
    assert!(broken > 0);
    cluster.recover(SURVIVOR, true).unwrap();
    must_serve(&mut cluster).await;
    cluster.stop_all().await;
}

/// As after a crash that the state has survived and the end of the log has not: the log is purged up to the state, and
/// no further.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survivor_whose_state_is_ahead_of_its_log_loses_nothing_of_either() {
    let (mut cluster, half) = lost(43).await;
    let whole = cluster.recover(SURVIVOR, false).unwrap();
    cluster.restore_log(SURVIVOR, &half);
    let found = cluster.recover(SURVIVOR, true).unwrap();
    let applied = |report: &RecoveryReport| {
        let replicas = report.replicas.iter();
        replicas.map(|it| it.last_index).collect::<Vec<_>>()
    };
    assert_eq!(applied(&found), applied(&whole), "the state has all of it");
    must_serve(&mut cluster).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survivor_that_is_behind_gets_the_newest_replicas_however_often_that_breaks_off() {
    let mut cluster = Cluster::started(44, 3, 2).await;
    cluster
        .until("the nodes know their cluster", |cluster| {
            [SURVIVOR, LOST[0]]
                .iter()
                .all(|node| crate::node_files::read_map(&*cluster.own_disk(*node)).is_some())
        })
        .await;
    cluster.stop(SURVIVOR).await;
    for id in 0..WRITES {
        cluster.write(shard(0), id, b"kept").await;
        cluster.write(shard(1), id, b"kept, too").await;
    }
    for node in LOST {
        cluster.kill(node, CrashKeeps::Nothing).await;
    }
    let mut syncs = 0;
    loop {
        cluster.log_disk(SURVIVOR).interrupt_sync(syncs);
        let ended = cluster.recover_with(SURVIVOR, &LOST[..1], true);
        cluster.cut_power(SURVIVOR, CrashKeeps::Nothing);
        if matches!(ended, Err(RecoveryError::GivenUp(_))) {
            break;
        }
        syncs += 1;
        assert!(syncs < 100, "{ended:?}");
    }
    assert!(syncs > 3);
    must_serve(&mut cluster).await;
    cluster.stop_all().await;
}

//! Tests of repairs that are delayed, and of the log entries that a repair truncates.

use bytes::Bytes;
use model::state::Key;
use storage::disk::SimDisk;
use storage::log::{Entry, LogConfig, LogEngine};

use super::*;
use crate::testing::{Cluster, chunk, read, shard};
use crate::types::log_id;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_cannot_be_rebuilt_yet_does_not_delay_others() {
    let mut cluster = Cluster::started(47, 3, 1).await;
    cluster.write(shard(0), 1, b"whole").await;
    let leader = cluster.wait_for_leader(shard(0)).await;
    let node = NodeId(leader.0 % 3 + 1);
    let held = |cluster: &Cluster| {
        let local = cluster.host(node).handle().topology.local_replica(shard(0));
        local.and_then(|local| read(&*local, 1))
    };
    let is_whole = |cluster: &Cluster| held(cluster).is_some();
    cluster.until("it is replicated", is_whole).await;
    let parts = Arc::clone(&cluster.host(node).parts);
    // No other node has this group.
    let unknown = shard(9);
    let store = parts
        .core
        .disks
        .state
        .open(&parts.core.disks.folder, unknown.to_raw())
        .unwrap();
    assert!(parts.repairs.start_repair(unknown, "a test", Some(store)));
    let disk = cluster.state_disk(node);
    assert!(disk.damage(shard(0).to_raw(), &Key::Chunk(chunk(1))));
    assert_eq!(held(&cluster), None, "it is not served");
    cluster.until("it is rebuilt", is_whole).await;
    assert!(parts.repairs.has(unknown));
    drop(parts);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repair_ends_although_the_damaged_state_cannot_be_deleted_at_first() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(48, 3, 1);
    cluster.rocksdb = Some(folder.path().to_owned());
    cluster.start_and_elect().await;
    cluster.write(shard(0), 1, b"whole").await;
    let node = NodeId(cluster.wait_for_leader(shard(0)).await.0 % 3 + 1);
    let parts = Arc::clone(&cluster.host(node).parts);
    // A file cannot be removed as a directory.
    let name = format!("{:08x}.damaged", shard(0).to_raw());
    let quarantined = parts.core.disks.folder.join(name);
    std::fs::write(&quarantined, "").unwrap();
    assert!(parts.repairs.start_repair(shard(0), "a test", None));
    let has_ended = |_: &Cluster| !parts.repairs.has(shard(0));
    cluster.until("the repair ends", has_ended).await;
    assert!(cluster.replica(node, shard(0)).is_some());
    assert!(parts.repairs.quarantine.may_exist(shard(0)));
    // An attempt between these two steps would find nothing to delete, and be the last.
    let turn = parts.repairs.quarantine.turn.lock().await;
    std::fs::remove_file(&quarantined).unwrap();
    std::fs::create_dir(&quarantined).unwrap();
    drop(turn);
    let is_gone = |_: &Cluster| !parts.repairs.quarantine.may_exist(shard(0));
    cluster.until("it is deleted later", is_gone).await;
    assert!(!quarantined.exists());
    drop(parts);
    cluster.stop_all().await;
}

#[test]
fn the_gauge_counts_a_repair_that_began_before_the_other_metrics() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, || {
        RepairList::default().enter(shard(0), "found at the start");
        crate::metrics::LogMetrics::new();
    });
    let page = recorder.handle().render();
    assert!(page.contains("\npsp_replicas_in_repair 1\n"), "{page}");
}

#[tokio::test]
async fn only_entries_that_contradict_a_committed_state_are_truncated() {
    let (engine, _) = LogEngine::open(Arc::new(SimDisk::new(1)), LogConfig::default()).unwrap();
    let log = engine.group(7);
    let entry = |index| Entry {
        id: storage::log::LogId {
            term: if index < 7 { 1 } else { 3 },
            node: 1,
            index,
        },
        payload: Bytes::from_static(b"acknowledged"),
    };
    log.append((0..=9).map(entry).collect(), Box::new(drop));
    log.save_committed(Some(entry(3).id));
    truncate_contradicted(&log, log_id(3, 1, 8)).await.unwrap();
    assert_eq!(log.state().last, Some(entry(9).id), "they agree");
    truncate_contradicted(&log, log_id(4, 2, 9)).await.unwrap();
    assert_eq!(log.state().last, Some(entry(8).id));
    // Entry 7 is of a leader that came after the one whose entry 8 is committed.
    truncate_contradicted(&log, log_id(2, 2, 8)).await.unwrap();
    assert_eq!(log.state().last, Some(entry(6).id));
    assert!(truncate_contradicted(&log, log_id(2, 2, 2)).await.is_err());
    assert_eq!(log.state().last, Some(entry(6).id));
}

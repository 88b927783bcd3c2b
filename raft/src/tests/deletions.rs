//! What a replica deletes of its own log and state: only what it has elsewhere on its disk, or what was never
//! committed.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use model::id::{GroupId, NodeId};
use openraft::storage::{RaftSnapshotBuilder as _, RaftStateMachine as _};
use storage::disk::{CrashKeeps, SimDisk};
use storage::log::{GroupLog, LogConfig, LogEngine};
use storage::state::{StateEngine, TabletStore};
use tokio::time::timeout;

use super::conformance::apply;
use super::others;
use crate::fetch::{self, FetchRequest};
use crate::format::ClusterFormat;
use crate::log_store::storage_log_id;
use crate::message;
use crate::state_machine::{Parts, StateMachine};
use crate::testing::{Cluster, Echo, read, shard, write};
use crate::transport::ByteStream;
use crate::types::{Payload, StoredMembership, log_id};

const LIMIT: Duration = Duration::from_secs(20);
const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const CHUNKS: u64 = 150;
const DATA: [u8; 2000] = [9; 2000];

async fn until_whole(cluster: &Cluster, node: NodeId, chunks: u64) {
    let is_whole = |cluster: &Cluster| {
        let local = cluster.replica(node, shard(0));
        let has = |id| local.as_ref().is_some_and(|it| read(&**it, id).is_some());
        cluster.host(node).repairs().is_empty() && (0..chunks).all(has)
    };
    cluster.until("the node has all chunks", is_whole).await;
}

/// A cluster with chunks in its first shard. The first entries are durably purged from all logs.
async fn purged(seed: u64, rocksdb: Option<&Path>) -> Cluster {
    let mut cluster = Cluster::new(seed, 3, 1);
    cluster.tuning.log_bytes = 16 << 10;
    cluster.rocksdb = rocksdb.map(Path::to_owned);
    cluster.start_and_elect().await;
    cluster.fill(0..CHUNKS - 1, &DATA).await;
    let is_purged = |cluster: &Cluster| {
        let mut all = NODES.iter().map(|node| cluster.shard_status(*node));
        all.all(|it| it.snapshot_index > CHUNKS / 2 && it.log_bytes < 160_000)
    };
    cluster.until("all logs are purged", is_purged).await;
    // A purge is written with the next entry.
    cluster.fill(CHUNKS - 1..CHUNKS, &DATA).await;
    for node in NODES {
        until_whole(&cluster, node, CHUNKS).await;
    }
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_purged_from_all_logs_is_there_after_a_power_cut() {
    let mut cluster = purged(80, None).await;
    for node in NODES {
        cluster.kill(node, CrashKeeps::Nothing).await;
    }
    cluster.start_and_elect().await;
    for node in NODES {
        until_whole(&cluster, node, CHUNKS).await;
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_leaders_own_entries_give_way_and_what_was_acknowledged_stays() {
    let mut cluster = Cluster::started(82, 3, 1).await;
    cluster.fill(0..10, &DATA).await;
    let old = cluster.wait_for_leader(shard(0)).await;
    let replica = cluster.group(old, shard(0));
    let last = |cluster: &Cluster| cluster.shard_status(old).last_index;
    let before = last(&cluster);
    cluster.isolate(old);
    let alone = write(&*replica, 100, &DATA).await;
    assert!(alone.is_err(), "no majority has it");
    assert!(last(&cluster) > before, "it is in the old leader's log");
    let others = others(old);
    let leads = |node: &&NodeId| cluster.group(**node, shard(0)).is_leader();
    let mut new = None;
    let is_led = |_: &Cluster| {
        new = others.iter().find(leads).copied();
        new.is_some()
    };
    cluster.until("another node leads", is_led).await;
    let new = cluster.group(new.unwrap(), shard(0));
    write(&*new, 10, &DATA).await.unwrap();
    cluster.net.heal_all();
    until_whole(&cluster, old, 11).await;
    assert_eq!(read(&*replica, 100), None);
    cluster.stop_all().await;
}

fn machine(log: GroupLog) -> StateMachine {
    let store = StateEngine::memory().open(Path::new(""), GroupId::Meta.to_raw());
    StateMachine::open(Parts {
        group: GroupId::Meta,
        store: store.unwrap(),
        log,
        events: Arc::new(Echo::default()),
        format: Arc::new(ClusterFormat::open(Arc::new(SimDisk::new(2)))),
        forks: Arc::default(),
    })
    .unwrap()
}

/// Otherwise a crash could leave a state with the new leader's entries beside a log with the old one's.
#[tokio::test(start_paused = true)]
async fn the_state_changes_only_after_a_truncation_is_durable() {
    let disk = Arc::new(SimDisk::new(1));
    let (engine, mut writer, _) = LogEngine::open_manual(disk, LogConfig::default()).unwrap();
    let log = engine.group(GroupId::Meta.to_raw());
    let mut newer = apply(machine(engine.group(8)), 0..=9).await;
    let snapshot = newer.get_snapshot_builder().await.build_snapshot().await;
    let snapshot = snapshot.unwrap();

    let entry = |index| storage::log::Entry {
        id: storage_log_id(&log_id(1, 1, index)),
        payload: message::encode_payload(&Payload::Blank),
    };
    log.append((0..6).map(entry).collect(), Box::new(drop));
    log.truncate_after(Some(2), Box::new(drop));
    let mut applies = Box::pin(apply(machine(log.clone()), 0..=2));
    let early = timeout(Duration::from_secs(1), &mut applies).await;
    assert!(early.is_err(), "entries are applied too early");
    writer.run_until_idle();
    let mut machine = timeout(LIMIT, applies).await.unwrap();

    log.truncate_after(Some(1), Box::new(drop));
    {
        let mut installs = Box::pin(machine.install_snapshot(&snapshot.meta, snapshot.snapshot));
        let early = timeout(Duration::from_secs(1), &mut installs).await;
        assert!(early.is_err(), "the snapshot is installed too early");
        writer.run_until_idle();
        timeout(LIMIT, installs).await.unwrap().unwrap();
    }
    let (applied, _) = machine.applied_state().await.unwrap();
    assert_eq!(applied, Some(log_id(1, 1, 9)));
}

/// A state up to an entry.
fn state_up_to(index: u64) -> TabletStore {
    let store = StateEngine::memory().open(Path::new(""), GroupId::Meta.to_raw());
    let store = store.unwrap();
    let mark =
        message::encode_applied_position(Some(&log_id(1, 1, index)), &StoredMembership::default());
    let tablet = store.current();
    tablet.commit(&tablet.begin(), &mark).unwrap();
    store
}

/// Each side refuses on its own, because the other one may run an older version.
#[tokio::test]
async fn a_damaged_state_is_not_replaced_by_one_that_lacks_purged_entries() {
    let ask = |at_least| FetchRequest {
        at_least,
        force_new: false,
    };
    for (asks, hears, arrives) in [(9, 0, false), (0, 9, false), (5, 5, true)] {
        let (near, far) = ByteStream::pair(4);
        let both = async {
            tokio::join!(
                fetch::fetch(ask(asks), state_up_to(3), near),
                fetch::send_state(ask(hears), state_up_to(5), far),
            )
        };
        let (fetched, _given) = timeout(LIMIT, both).await.unwrap();
        assert_eq!(fetched.is_ok(), arrives, "asks {asks}, hears {hears}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_that_does_not_open_is_kept_until_another_one_has_taken_its_place() {
    let (folder, damaged) = (tempfile::tempdir().unwrap(), NodeId(3));
    let mut cluster = purged(81, Some(folder.path())).await;
    cluster.stop_all().await;
    let name = format!("{:08x}", shard(0).to_raw());
    let state = folder.path().join(damaged.to_string()).join(name);
    let aside = state.with_extension("damaged");
    std::fs::write(state.join("CURRENT"), "not what was written").unwrap();

    // No other node runs that could send it a state.
    cluster.start(damaged).await.unwrap();
    let is_set_aside = |_: &Cluster| aside.exists() && state.join("CURRENT").exists();
    cluster.until("it is set aside", is_set_aside).await;
    // The repair is tried again meanwhile.
    cluster.until_passed(Duration::from_secs(1)).await;
    assert!(aside.join("CURRENT").exists(), "it may be the only one");
    cluster.start_all().await;
    until_whole(&cluster, damaged, CHUNKS).await;
    cluster.until("it is deleted", |_| !aside.exists()).await;
    cluster.stop_all().await;
}

//! A shard is split: on all replicas, past one that is away, and under a recovery.

use std::time::Duration;

use model::format::Format;
use model::id::{NodeId, SessionId, Slot, TenantId};
use model::meta::{MetaCommand, SplitCommand};
use model::placement::{ShardTable, Split};
use model::shard::split::{SplitState, Stage};
use model::shard::{Command, Erase, Record};
use model::state::StateError;
use storage::disk::CrashKeeps;
use tokio::time::Instant;

use crate::shard::{ProposeError, ShardGroup};
use crate::testing::{Cluster, read, region, shard};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn split() -> Split {
    ShardTable::new(1).halve(model::id::ShardId(0)).unwrap()
}

/// A session of the parent (0) or the child (1).
fn session(half: u16) -> SessionId {
    SessionId::new(
        region(),
        Slot::wrapping(half * split().given.first),
        [1; 16],
    )
}

async fn erase(group: &dyn ShardGroup, session: SessionId) -> Result<(), ProposeError> {
    let command = Command::Erase(
        TenantId::DEFAULT,
        Erase::Session {
            session,
            notify_regions: false,
        },
    );
    group
        .propose(command, Instant::now() + Duration::from_secs(2))
        .await
        .map(drop)
}

/// Starts three nodes with one shard, which gets a chunk and a record for each half.
async fn one_shard(mut cluster: Cluster) -> Cluster {
    cluster.start_all().await;
    let is_newest = |cluster: &Cluster| {
        NODES
            .iter()
            .all(|node| cluster.host(*node).status().format == Format::NEWEST.0)
    };
    cluster.until("the cluster is created", is_newest).await;
    cluster.write(shard(0), 0, b"before").await;
    let leader = cluster.group(cluster.wait_for_leader(shard(0)).await, shard(0));
    for half in [0, 1] {
        erase(&*leader, session(half)).await.unwrap();
    }
    cluster
}

async fn begin(cluster: &Cluster) {
    let meta = cluster.host(NODES[0]).handle().topology.meta().unwrap();
    meta.change(MetaCommand::Split(region(), SplitCommand::Begin(split())))
        .await
        .unwrap();
}

fn state(cluster: &Cluster, node: NodeId, half: u16) -> Option<SplitState> {
    SplitState::load(&cluster.replica(node, shard(half))?.view().ok()?).ok()
}

/// Waits for the end of the split, and asserts that each half on each running node has its own session only.
async fn must_be_split(cluster: &Cluster) {
    let has_ended = |cluster: &Cluster| {
        cluster.running().into_iter().all(|node| {
            let map = cluster.host(node).map().borrow().clone();
            let has_pruned = |half| {
                state(cluster, node, half)
                    .is_some_and(|own| own.slots.is_some() && own.stage.is_none())
            };
            map.regions[&region()].shards == 2
                && map.split_of(shard(0)).is_none()
                && has_pruned(0)
                && has_pruned(1)
        })
    };
    cluster.until("the split has ended", has_ended).await;
    for (half, other) in [(0, 1), (1, 0)] {
        cluster.write(shard(half), 1000, b"after").await;
        let leader = cluster.group(cluster.wait_for_leader(shard(half)).await, shard(half));
        assert_eq!(
            erase(&*leader, session(other)).await,
            Err(ProposeError::OtherShard)
        );
        for node in cluster.running() {
            let replica = cluster.group(node, shard(half));
            let record =
                |half| Record::load(&replica.view().unwrap(), TenantId::DEFAULT, session(half));
            assert!(matches!(
                (record(half), record(other)),
                (Ok(Some(_)), Err(StateError::OtherShard))
            ));
            assert_eq!(read(&*replica, 0).as_deref(), Some(&b"before"[..]));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_replica_makes_the_child_from_its_own_files_and_then_drops_the_other_keys() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(1, 3, 1);
    cluster.rocksdb = Some(folder.path().to_owned());
    let mut cluster = one_shard(cluster).await;
    begin(&cluster).await;
    must_be_split(&cluster).await;
    let is_clean = |cluster: &Cluster| {
        NODES
            .iter()
            .all(|node| !cluster.host(*node).handle().topology.has_split_remains(2))
    };
    cluster
        .until("no disk has keys of another half", is_clean)
        .await;
    assert!(
        cluster
            .host(NODES[0])
            .handle()
            .topology
            .has_split_remains(3)
    );
    cluster.stop_all().await;
    cluster.start_all().await;
    must_be_split(&cluster).await;
    cluster.stop_all().await;
}

#[tokio::test(start_paused = true)]
async fn the_child_has_a_leader_before_an_election_timer_would_run_out() {
    let mut cluster = one_shard(Cluster::new(2, 3, 1)).await;
    begin(&cluster).await;
    let is_published =
        |cluster: &Cluster| cluster.host(NODES[0]).map().borrow().regions[&region()].shards == 2;
    cluster.until("the table has the child", is_published).await;
    let published = Instant::now();
    cluster.wait_for_leader(shard(1)).await;
    assert!(
        published.elapsed() < Duration::from_millis(140),
        "{:?}",
        published.elapsed()
    );
    cluster.stop_all().await;
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_skips_the_split_gets_the_child_as_a_snapshot_and_votes_in_it() {
    let mut cluster = Cluster::new(3, 3, 1);
    cluster.tuning.log_bytes = 4096;
    let mut cluster = one_shard(cluster).await;
    let [_, dying, away] = NODES;
    cluster.kill(away, CrashKeeps::Nothing).await;
    begin(&cluster).await;
    must_be_split(&cluster).await;
    cluster.fill(1..200, &[7; 100]).await;
    cluster.until_passed(Duration::from_secs(5)).await;
    cluster.kill(dying, CrashKeeps::Nothing).await;
    cluster.start(away).await.unwrap();
    assert!(cluster.host(away).handle().topology.has_split_remains(2));
    must_be_split(&cluster).await;
    assert!(cluster.state_disk(away).has_snapshot(shard(1).to_raw()));
    cluster.stop_all().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_cluster_map_takes_no_table_from_its_configuration() {
    let mut cluster = Cluster::new(5, 3, 2);
    let table = |cluster: &Cluster| {
        let topology = cluster.host(NODES[0]).handle().topology;
        topology.shard_table(region())
    };
    cluster.start(NODES[0]).await.unwrap();
    assert_eq!(table(&cluster), None);
    for node in &NODES[1..] {
        cluster.start(*node).await.unwrap();
    }
    let has_table = |cluster: &Cluster| table(cluster) == Some(ShardTable::new(2));
    cluster.until("the map has the table", has_table).await;
    cluster.stop_all().await;
}

#[tokio::test(start_paused = true)]
async fn a_disk_without_room_to_open_the_child_ends_no_node_and_opens_it_when_it_has_room() {
    let mut cluster = one_shard(Cluster::new(4, 3, 1)).await;
    let full = NODES[2];
    cluster.until_passed(Duration::from_secs(5)).await;
    cluster.state_disk(full).set_opens_refused(true);
    begin(&cluster).await;
    let has_tried = |cluster: &Cluster| cluster.state_disk(full).full_errors() > 0;
    cluster.until("the disk refuses the child", has_tried).await;
    cluster.until_passed(Duration::from_secs(7)).await;
    assert_eq!(cluster.host(full).fatal().borrow().clone(), None);
    assert!(cluster.replica(full, shard(1)).is_none());
    let attempts = cluster.state_disk(full).full_errors();
    assert!((2..20).contains(&attempts), "{attempts}");
    cluster.state_disk(full).set_opens_refused(false);
    must_be_split(&cluster).await;
    cluster.stop_all().await;
}

#[tokio::test(start_paused = true)]
async fn one_survivor_of_any_step_of_a_split_recovers_both_halves() {
    type Step = fn(&Cluster) -> bool;
    let steps: [(bool, Step); 4] = [
        (false, |cluster| {
            state(cluster, NODES[0], 0).is_some_and(|own| {
                matches!(own.stage.as_deref(), Some(Stage::Counted(_))) || own.slots.is_some()
            })
        }),
        (false, |cluster| {
            cluster.host(NODES[0]).map().borrow().regions[&region()].shards == 2
        }),
        (false, |cluster| state(cluster, NODES[0], 1).is_some()),
        // The log has the entry that divides, and the disk has no room for the child.
        (true, |cluster| {
            cluster.leader(shard(1)).is_some() || cluster.state_disk(NODES[0]).full_errors() > 0
        }),
    ];
    for (seed, (is_full, has_reached)) in (10..).zip(steps) {
        let mut cluster = one_shard(Cluster::new(seed, 3, 1)).await;
        cluster.until_passed(Duration::from_secs(5)).await;
        cluster.state_disk(NODES[0]).set_full(is_full);
        begin(&cluster).await;
        cluster.until("the step is reached", has_reached).await;
        if is_full {
            cluster.until_passed(Duration::from_millis(300)).await;
        }
        for node in &NODES[1..] {
            cluster.kill(*node, CrashKeeps::Everything).await;
        }
        cluster.stop(NODES[0]).await;
        cluster.until_passed(Duration::from_secs(1)).await;
        cluster.state_disk(NODES[0]).set_full(false);
        assert_eq!(cluster.recover(NODES[0], true).unwrap().lost_ids, []);
        cluster.start(NODES[0]).await.unwrap();
        must_be_split(&cluster).await;
        cluster.stop_all().await;
    }
}

/// Recovers with the meta group of the first node, which has seen the end of the split, and the shards of the third one,
/// which does not run. Asserts that the split is completed.
async fn recover_with_older_shards(mut cluster: Cluster) {
    let [with_meta, lost, with_parent] = NODES;
    for node in [lost, with_meta] {
        cluster.stop(node).await;
    }
    cluster.until_passed(Duration::from_secs(1)).await;
    let disk = std::sync::Arc::new(cluster.log_disk(with_meta).clone());
    let (log, _) = storage::log::LogEngine::open(disk, cluster.tuning.log.clone()).unwrap();
    for raw in [shard(0).to_raw(), shard(1).to_raw()] {
        cluster.state_disk(with_meta).remove_group(raw);
        log.remove_group(raw, Box::new(Result::unwrap));
    }
    log.close().unwrap();
    assert_eq!(
        cluster
            .recover_with(with_parent, &[with_meta], true)
            .unwrap()
            .lost_ids,
        []
    );
    cluster.start(with_parent).await.unwrap();
    must_be_split(&cluster).await;
    cluster.stop_all().await;
}

#[tokio::test(start_paused = true)]
async fn a_recovery_divides_a_parent_that_has_missed_a_split_of_the_meta_group() {
    let mut cluster = one_shard(Cluster::new(20, 3, 1)).await;
    cluster.until_passed(Duration::from_secs(5)).await;
    cluster.stop(NODES[2]).await;
    begin(&cluster).await;
    must_be_split(&cluster).await;
    Box::pin(recover_with_older_shards(cluster)).await;
}

#[tokio::test(start_paused = true)]
async fn a_recovery_prunes_halves_that_have_missed_the_end_of_their_split() {
    let mut cluster = one_shard(Cluster::new(21, 3, 1)).await;
    let [first, second, behind] = NODES;
    cluster.until_passed(Duration::from_secs(5)).await;
    // The child has no majority, so neither half prunes.
    for node in [first, second] {
        cluster.state_disk(node).set_opens_refused(true);
    }
    begin(&cluster).await;
    let is_divided = |cluster: &Cluster| {
        (0..2).all(|half| state(cluster, behind, half).is_some_and(|own| own.is_pruning()))
    };
    cluster.until("the parent is divided", is_divided).await;
    cluster.stop(behind).await;
    for node in [first, second] {
        cluster.state_disk(node).set_opens_refused(false);
    }
    cluster.until_passed(Duration::from_secs(5)).await;
    must_be_split(&cluster).await;
    Box::pin(recover_with_older_shards(cluster)).await;
}

//! Disks that fail, lie, hang, are slow, or are set back to an old image: nothing is acknowledged that is not durable,
//! and other nodes lead.

use std::io::ErrorKind;
use std::time::Duration;

use model::id::{GroupId, NodeId};
use storage::disk::CrashKeeps;
use tokio::time::{Instant, timeout};

use super::others;
use crate::error::{Fatal, StartError};
use crate::testing::{Cluster, read, region, shard, write};

const BARRIER: Duration = Duration::from_secs(3);
/// How long it may take until all leaderships have left a node whose disk fails.
const MOVES_WITHIN: Duration = Duration::from_secs(5);
const SHARDS: u16 = 3;

/// A new cluster with ten chunks in its first shard, and the node that leads this shard.
async fn filled(seed: u64) -> (Cluster, NodeId) {
    let cluster = Cluster::started(seed, 3, SHARDS).await;
    cluster.fill(0..10, b"kept").await;
    cluster.until_bootstrapped().await;
    let leader = cluster.wait_for_leader(shard(0)).await;
    (cluster, leader)
}

/// Whether one of these nodes leads every shard.
fn lead(cluster: &Cluster, nodes: [NodeId; 2]) -> bool {
    (0..SHARDS).all(|number| {
        nodes
            .into_iter()
            .any(|node| cluster.group(node, shard(number)).is_leader())
    })
}

async fn until_led_by(cluster: &Cluster, nodes: [NodeId; 2]) {
    let are_leading = |cluster: &Cluster| lead(cluster, nodes);
    cluster.until("the others lead", are_leading).await;
}

/// Writes through the leader, which is one of these nodes, until that succeeds.
async fn write_by(cluster: &Cluster, nodes: [NodeId; 2], id: u64) {
    let until = Instant::now() + MOVES_WITHIN;
    loop {
        for node in nodes {
            let group = cluster.group(node, shard(0));
            if group.is_leader() && write(&*group, id, b"kept").await.is_ok() {
                return;
            }
        }
        assert!(Instant::now() < until, "chunk {id} is not written in time");
        tokio::task::yield_now().await;
    }
}

async fn has_all(cluster: &Cluster, node: NodeId, chunks: u64) {
    let group = cluster.group(node, shard(0));
    group.barrier(BARRIER).await.unwrap();
    for id in 0..chunks {
        let found = read(&*group, id);
        assert_eq!(found.as_deref(), Some(&b"kept"[..]), "chunk {id} on {node}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_sync_fails_once_acknowledges_nothing_more_and_others_lead() {
    let (mut cluster, leader) = filled(60).await;
    cluster.log_disk(leader).fail_sync(0, ErrorKind::Other);
    let group = cluster.group(leader, shard(0));
    let began = Instant::now();
    // The followers are a quorum, so the write may still be applied. The node with the failed disk does not acknowledge
    // it.
    drop(write(&*group, 100, b"unknown").await);
    cluster.until_fatal(leader, MOVES_WITHIN).await;
    let refused = write(&*group, 101, b"never").await;
    assert!(refused.is_err(), "{refused:?}");
    cluster.kill(leader, CrashKeeps::Nothing).await;
    let well = others(leader);
    until_led_by(&cluster, well).await;
    assert!(began.elapsed() < MOVES_WITHIN);
    write_by(&cluster, well, 10).await;
    cluster.start(leader).await.unwrap();
    has_all(&cluster, leader, 11).await;
    assert_eq!(read(&*cluster.group(leader, shard(0)), 101), None);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_fails_without_writes_ends_its_node() {
    let (mut cluster, leader) = filled(61).await;
    let quiet = others(leader)[0];
    // The next sync is that of the restart counter, which is raised every few seconds, or that of the log.
    cluster.log_disk(quiet).fail_sync(0, ErrorKind::Other);
    cluster.until_fatal(quiet, MOVES_WITHIN + BARRIER).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_lied_is_refused_after_a_power_cut_and_rebuilt_under_a_new_id() {
    let (mut cluster, leader) = filled(62).await;
    let liar = others(leader)[0];
    cluster.log_disk(liar).set_ignore_syncs(true);
    cluster.fill(10..20, b"kept").await;
    let acknowledged = |cluster: &Cluster| {
        let status = cluster.host(leader).status();
        let replicas = status.groups.into_iter().flat_map(|group| group.replicas);
        let mut of_it = replicas.filter(|replica| replica.node == liar.0);
        of_it.all(|replica| replica.lag.is_none_or(|lag| lag == 0))
    };
    cluster.until("all is acknowledged", acknowledged).await;
    cluster.kill(liar, CrashKeeps::Nothing).await;
    cluster.start(liar).await.unwrap();
    let reason = cluster.until_fatal(liar, MOVES_WITHIN).await;
    assert!(matches!(reason, Fatal::Rebuild { .. }), "{reason:?}");
    cluster.kill(liar, CrashKeeps::Nothing).await;
    let new = cluster.admit(leader, Some(liar)).await;
    cluster.until_removed(leader, liar).await;
    has_all(&cluster, new, 20).await;
    cluster.stop_all().await;
}

/// Puts an old image on a node's disks, and starts it once its peers were restarted. They refuse it.
async fn refused(seed: u64) -> (Cluster, NodeId) {
    let (mut cluster, leader) = filled(seed).await;
    let old = others(leader)[0];
    let before = cluster.image(old);
    cluster.fill(10..20, b"kept").await;
    // A start of the old image raises its restart counter by one. So the peers must have seen two more raises of the
    // disk that it replaces.
    let restart_counter = cluster.host(old).incarnation();
    cluster
        .until("its restart counter is raised", |cluster| {
            cluster.host(old).incarnation() > restart_counter + 1
        })
        .await;
    // Until the others have seen that.
    cluster.until_passed(Duration::from_millis(1500)).await;
    cluster.kill(old, CrashKeeps::Everything).await;
    for peer in others(old) {
        cluster.stop(peer).await;
    }
    cluster.start_all_except(old).await;
    cluster.restore(old, &before);
    cluster.start(old).await.unwrap();
    let reason = cluster.until_fatal(old, MOVES_WITHIN).await;
    assert!(matches!(reason, Fatal::Rebuild { .. }), "{reason:?}");
    (cluster, old)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_image_of_all_disks_is_refused_even_by_peers_that_were_restarted() {
    let (mut cluster, old) = refused(63).await;
    let well = others(old);
    until_led_by(&cluster, well).await;
    write_by(&cluster, well, 20).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_disk_stays_refused_however_often_it_is_started() {
    let (mut cluster, old) = refused(68).await;
    cluster.kill(old, CrashKeeps::Nothing).await;
    // Each start would raise its restart counter by one, until its peers would take it for the newer disk.
    for start in 0..10 {
        let started = cluster.start(old).await;
        let is_refused =
            matches!(&started, Err(StartError::Refused { reason }) if reason.contains("older"));
        assert!(is_refused, "start {start}: {started:?}");
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_killed_before_the_purge_after_a_snapshot_is_durable_comes_back() {
    let (mut cluster, leader) = filled(67).await;
    let behind = others(leader)[0];
    let groups: Vec<GroupId> = model::placement::all_groups(region(), SHARDS)
        .chain([GroupId::Meta])
        .collect();
    cluster.kill(behind, CrashKeeps::Everything).await;
    let before = cluster.image(behind);
    cluster.fill(10..20, b"kept").await;
    cluster.start(behind).await.unwrap();
    has_all(&cluster, behind, 20).await;
    let is_done = |cluster: &Cluster| {
        let [ours, its] = [leader, behind].map(|node| cluster.host(node).status().groups);
        let mut pairs = ours.iter().zip(&its);
        pairs.all(|(ours, its)| {
            let mut replicas = ours.replicas.iter();
            ours.last_index == its.applied_index && replicas.all(|it| it.lag.unwrap_or(0) == 0)
        })
    };
    cluster.until("all is acknowledged", is_done).await;
    // As after the installation of a snapshot: all of the state is durable, and the log has only what it had before.
    cluster.isolate(behind);
    for group in groups {
        let store = cluster.host(behind).store_for_test(group);
        store.current().flush().unwrap();
    }
    cluster.kill(behind, CrashKeeps::Everything).await;
    cluster.restore_log(behind, &before);
    // When its groups open, the log is purged again. So the greeting must come before that.
    cluster.greet_at_start = Some(leader);
    cluster.start(behind).await.unwrap();
    cluster.write(shard(0), 20, b"kept").await;
    has_all(&cluster, behind, 21).await;
    assert_eq!(*cluster.host(behind).fatal().borrow(), None);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_is_slow_gives_its_leaderships_to_healthy_nodes() {
    let (mut cluster, leader) = filled(64).await;
    let slow = Some(Duration::from_millis(200));
    cluster.log_disk(leader).delay_syncs(slow);
    let well = others(leader);
    let began = Instant::now();
    let mut id = 10;
    while !lead(&cluster, well) {
        cluster.write(shard(0), id, b"kept").await;
        id += 1;
        assert!(began.elapsed() < MOVES_WITHIN + BARRIER, "it still leads");
    }
    assert_eq!(cluster.host(leader).unfit_reasons(), ["slow-disk"]);
    // Because of its slow disk, it learns late that others lead.
    let claims = |cluster: &Cluster| {
        (0..SHARDS).any(|number| cluster.group(leader, shard(number)).is_leader())
    };
    cluster
        .until("it has given up everything", |cluster| !claims(cluster))
        .await;
    // It gets no leadership back, although it is the preferred leader of some groups.
    let since = Instant::now();
    while since.elapsed() < Duration::from_secs(4) {
        cluster.write(shard(0), id, b"kept").await;
        id += 1;
        assert!(!claims(&cluster), "it was given a leadership");
    }
    cluster.log_disk(leader).delay_syncs(None);
    has_all(&cluster, leader, id).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_are_all_slow_keep_their_leaderships() {
    let (mut cluster, _) = filled(65).await;
    for node in (1..=3).map(NodeId) {
        cluster.host(node).simulate_slow_disk(true);
    }
    let known = |cluster: &Cluster| {
        let mut nodes = (1..=3).map(NodeId);
        nodes.all(|node| cluster.host(node).unfit_reasons().is_empty())
    };
    // Before the nodes know that all are slow, one of them may transfer its leadership.
    let mut led = (None, Instant::now());
    let stays = |cluster: &Cluster| {
        let leader = cluster.leader(shard(0));
        if leader != led.0 || leader.is_none() || !known(cluster) {
            led = (leader, Instant::now());
        }
        led.1.elapsed() > Duration::from_secs(1)
    };
    cluster
        .until("each node knows that no other one is better", stays)
        .await;
    let leader = cluster.wait_for_leader(shard(0)).await;
    let since = Instant::now();
    let mut id = 10;
    while since.elapsed() < Duration::from_secs(3) {
        cluster.write(shard(0), id, b"kept").await;
        id += 1;
        assert_eq!(cluster.wait_for_leader(shard(0)).await, leader);
    }
    cluster.host(others(leader)[0]).simulate_slow_disk(false);
    let has_moved = |cluster: &Cluster| cluster.leader(shard(0)) == Some(others(leader)[0]);
    cluster.until("the one that is well leads", has_moved).await;
    assert_eq!(cluster.host(leader).unfit_reasons(), ["slow-disk"]);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_sync_never_returns_leads_no_more_and_says_so() {
    let (mut cluster, leader) = filled(66).await;
    cluster.log_disk(leader).block_syncs(true);
    let well = others(leader);
    let began = Instant::now();
    // Without a write, the hanging disk would not be noticed.
    let group = cluster.group(leader, shard(0));
    drop(timeout(Duration::from_millis(500), write(&*group, 100, b"unknown")).await);
    until_led_by(&cluster, well).await;
    assert!(
        began.elapsed() < MOVES_WITHIN + BARRIER,
        "{:?}",
        began.elapsed()
    );
    cluster
        .until("it does not believe that it leads", |cluster| {
            (0..SHARDS).all(|number| !cluster.group(leader, shard(number)).is_leader())
        })
        .await;
    write_by(&cluster, well, 10).await;
    cluster.log_disk(leader).block_syncs(false);
    has_all(&cluster, leader, 11).await;
    let mut groups = cluster.host(leader).status().groups.into_iter();
    assert!(groups.all(|group| group.group != GroupId::Meta.to_string() || group.leader.is_some()));
    cluster.stop_all().await;
}

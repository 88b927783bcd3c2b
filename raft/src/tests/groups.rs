//! Clusters of three nodes in one process.

use std::sync::Weak;
use std::time::Duration;

use model::id::NodeId;
use model::time::Clock as _;
use storage::disk::CrashKeeps;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::others;
use crate::error::Fatal;
use crate::log_time::ClusterClock;
use crate::shard::ProposeError;
use crate::testing::{Cluster, read, shard, write};

const BARRIER: Duration = Duration::from_secs(3);

/// Waits until another node than `old` leads the first shard, and returns that node.
async fn until_another_leads(cluster: &Cluster, old: NodeId) -> NodeId {
    let leads = |node: &NodeId| cluster.group(*node, shard(0)).is_leader();
    let new = || others(old).into_iter().find(leads);
    cluster.until("another leads", |_| new().is_some()).await;
    new().unwrap()
}

async fn until_freed<T>(cluster: &Cluster, host: &Weak<T>) {
    let is_freed = |_: &Cluster| host.strong_count() == 0;
    cluster.until("the host is gone", is_freed).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_is_read_on_the_leader_and_on_followers() {
    let mut cluster = Cluster::started(1, 3, 2).await;
    let group = shard(1);
    cluster.write(group, 7, b"seven").await;
    for node in (1..=3).map(NodeId) {
        let replica = cluster.group(node, group);
        replica.barrier(BARRIER).await.unwrap();
        assert_eq!(
            read(&*replica, 7).as_deref(),
            Some(&b"seven"[..]),
            "on node {node}"
        );
    }
    let is_created = |cluster: &Cluster| cluster.host(NodeId(2)).map().borrow().is_bootstrapped();
    cluster.until("the cluster is created", is_created).await;
    assert_eq!(cluster.host(NodeId(3)).status().groups.len(), 4);
    cluster.stop_all().await;
}

/// In virtual time: a pause of the machine for longer than an election timeout would cause a second election.
#[tokio::test(start_paused = true)]
async fn another_leads_within_700_ms_after_a_kill_and_nothing_is_lost() {
    kill_leaders(0..10).await;
}

#[tokio::test(start_paused = true)]
async fn another_leads_within_700_ms_with_more_seeds() {
    kill_leaders(10..50).await;
}

async fn kill_leaders(seeds: std::ops::Range<u64>) {
    for seed in seeds {
        let _seeded = crate::random::seed_rng(seed);
        kill_the_leader(seed).await;
    }
}

async fn kill_the_leader(seed: u64) {
    let mut cluster = Cluster::started(seed, 3, 1).await;
    let group = shard(0);
    cluster.fill(0..20, b"before").await;
    let leader = cluster.wait_for_leader(group).await;
    let killed = Instant::now();
    cluster.isolate(leader);
    until_another_leads(&cluster, leader).await;
    let took = killed.elapsed();
    let term = |node| cluster.group(node, group).term();
    let terms: Vec<u64> = others(leader).into_iter().map(term).collect();
    assert!(
        took < Duration::from_millis(700),
        "seed {seed}: took {took:?}, terms {terms:?}"
    );
    cluster.kill(leader, CrashKeeps::Nothing).await;
    cluster.write(group, 100, b"after").await;
    cluster.start(leader).await.unwrap();
    let back = cluster.group(leader, group);
    back.barrier(BARRIER).await.unwrap();
    assert_eq!(read(&*back, 100).as_deref(), Some(&b"after"[..]));
    for id in 0..20 {
        assert_eq!(read(&*back, id).as_deref(), Some(&b"before"[..]));
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_wall_clock_is_hours_off_keeps_the_time_of_the_cluster() {
    let mut cluster = Cluster::started(22, 3, 1).await;
    for (node, ahead) in [(2, -7_200_000), (3, 3_600_000)] {
        let wall = cluster.clock(NodeId(node));
        wall.set_ahead(ahead);
        let time = ClusterClock::new(&*wall);
        cluster.host(NodeId(node)).sync_clock(&time);
        let is_right = |cluster: &Cluster| {
            let right = cluster.clock(NodeId(1)).now().0;
            time.now().0.abs_diff(right) < 1000
        };
        cluster.until("it knows the time", is_right).await;
        assert!(cluster.host(NodeId(node)).has_wrong_clock());
        wall.set_ahead(0);
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drained_node_leads_nothing_and_the_others_take_over_fast() {
    let mut cluster = Cluster::started(3, 3, 6).await;
    let leader = cluster.wait_for_leader(shard(0)).await;
    let began = Instant::now();
    let left = cluster.host(leader).drain(Duration::from_secs(3)).await;
    let took = began.elapsed();
    assert_eq!(left, 0);
    for number in 0..6 {
        assert!(!cluster.group(leader, shard(number)).is_leader());
    }
    cluster.wait_for_leaders().await;
    kit::aim_at_most(
        "handing over six leaderships",
        took,
        Duration::from_millis(600),
    );
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaderships_are_spread_over_the_nodes() {
    let mut cluster = Cluster::started(4, 3, 6).await;
    let are_spread = |cluster: &Cluster| {
        (1..=3).map(NodeId).all(|node| {
            let led = (0..6).filter(|number| cluster.group(node, shard(*number)).is_leader());
            led.count() == 2
        })
    };
    cluster.until("two shards for each node", are_spread).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_whole_cluster_comes_back_after_a_power_cut() {
    let mut cluster = Cluster::started(5, 3, 2).await;
    cluster.fill(0..30, &[7; 20_000]).await;
    for node in (1..=3).map(NodeId) {
        cluster.kill(node, CrashKeeps::Nothing).await;
    }
    cluster.start_and_elect().await;
    let leader = cluster.wait_for_leader(shard(0)).await;
    let replica = cluster.group(leader, shard(0));
    replica.barrier(BARRIER).await.unwrap();
    for id in 0..30 {
        assert_eq!(
            read(&*replica, id).map(|data| data.len()),
            Some(20_000),
            "chunk {id}"
        );
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_cut_off_answers_no_read_once_another_leads() {
    let mut cluster = Cluster::started(6, 3, 1).await;
    let group = shard(0);
    cluster.write(group, 1, b"old").await;
    let old = cluster.wait_for_leader(group).await;
    cluster.net.isolate(old, &others(old));
    let new = until_another_leads(&cluster, old).await;
    let new = cluster.group(new, group);
    write(&*new, 2, b"new").await.unwrap();
    let stale = cluster.group(old, group);
    let answer = stale.barrier(Duration::from_millis(300)).await;
    assert!(answer.is_err(), "the old leader has not seen the new write");
    cluster.net.heal_all();
    stale.barrier(BARRIER).await.unwrap();
    assert_eq!(read(&*stale, 2).as_deref(), Some(&b"new"[..]));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_does_not_hide_what_a_follower_has_shown() {
    let mut cluster = Cluster::started(19, 3, 1).await;
    let group = shard(0);
    cluster.write(group, 1, b"old").await;
    let leader = cluster.wait_for_leader(group).await;
    let leads = cluster.group(leader, group);
    // The leader commits the write, but cannot apply it.
    cluster.state_disk(leader).set_stalled(true);
    let mut proposed = JoinSet::new();
    {
        let leads = cluster.group(leader, group);
        proposed.spawn(async move { write(&*leads, 2, b"new").await });
    }
    let followers = others(leader).map(|node| cluster.group(node, group));
    let is_shown = |_: &Cluster| read(&*followers[0], 2).as_deref() == Some(&b"new"[..]);
    cluster.until("a follower shows it", is_shown).await;
    let early = leads.barrier(Duration::from_millis(300)).await;
    assert!(early.is_err(), "it has not applied what was read there");
    for follower in followers {
        follower.barrier(BARRIER).await.unwrap();
        assert_eq!(read(&*follower, 2).as_deref(), Some(&b"new"[..]));
    }
    cluster.state_disk(leader).set_stalled(false);
    leads.barrier(BARRIER).await.unwrap();
    assert_eq!(read(&*leads, 2).as_deref(), Some(&b"new"[..]));
    // Its client may have given up.
    drop(proposed.join_next().await);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_far_behind_gets_a_snapshot() {
    let mut cluster = Cluster::new(7, 3, 1);
    cluster.tuning.log_bytes = 256 << 10;
    cluster.start_and_elect().await;
    let group = shard(0);
    let leader = cluster.wait_for_leader(group).await;
    let behind = others(leader)[0];
    cluster.kill(behind, CrashKeeps::Everything).await;
    cluster.fill(0..150, &[9; 10_000]).await;
    let snapshot = |cluster: &Cluster| {
        let status = cluster.host(leader).status();
        let shard = status.groups.iter().find(|group| group.group != "meta");
        shard.is_some_and(|group| group.snapshot_index > 70 && group.log_bytes < 900_000)
    };
    cluster
        .until("the leader has purged its log", snapshot)
        .await;
    cluster.start(behind).await.unwrap();
    let replica = cluster.group(behind, group);
    let has_all = |_: &Cluster| (0..150).all(|id| read(&*replica, id).is_some());
    cluster.until("the replica has it all", has_all).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quiet_groups_do_not_keep_the_log_of_a_busy_one_from_being_used_again() {
    let mut cluster = Cluster::new(17, 3, 2);
    cluster.tuning.log_bytes = 256 << 10;
    cluster.tuning.log.segment_bytes = 256 << 10;
    cluster.tuning.log.max_segments = 96;
    cluster.start_and_elect().await;
    // This is half as much again as the log can hold. The other shard and the meta group have a few entries each, which
    // are the oldest of all.
    cluster.write(shard(1), 1, b"quiet").await;
    cluster.fill(0..3600, &[9; 10_000]).await;
    let replica = cluster.group(cluster.wait_for_leader(shard(1)).await, shard(1));
    assert_eq!(read(&*replica, 1).as_deref(), Some(&b"quiet"[..]));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_is_full_for_a_while_on_every_node_frees_itself() {
    let mut cluster = Cluster::new(18, 3, 2);
    cluster.tuning.log_bytes = 256 << 10;
    cluster.tuning.log.segment_bytes = 256 << 10;
    // The log fills up several times, each time before the next round of maintenance.
    cluster.tuning.log.max_segments = 8;
    cluster.start_and_elect().await;
    cluster.fill(0..900, &[9; 10_000]).await;
    let refused = (1..=3)
        .map(NodeId)
        .map(|node| cluster.host(node).log_stats());
    let refused: u64 = refused.flatten().map(|stats| stats.full).sum();
    assert_eq!(refused, 0, "no accepted entry ever waited for space");
    cluster.write(shard(1), 1, b"another").await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disks_that_are_short_of_space_take_deletions_only() {
    let cluster = Cluster::started(20, 3, 1).await;
    cluster.write(shard(0), 1, b"one").await;
    for node in 1..=3 {
        // All disks are short of space, so no node transfers its leaderships.
        cluster.host(NodeId(node)).simulate_disk_space(1000, 10);
        assert!(cluster.host(NodeId(node)).is_disk_short());
    }
    // Writes are refused as soon as the leader knows that the other disks are short of space.
    let began = Instant::now();
    let group = loop {
        let leader = cluster.wait_for_leader(shard(0)).await;
        let group = cluster.group(leader, shard(0));
        match write(&*group, 2, b"two").await {
            Err(ProposeError::DiskFull) => break group,
            other => assert!(began.elapsed() < BARRIER, "{other:?}"),
        }
    };
    // A leader may still transfer a leadership to a node that has not reported yet that its disk is short of space.
    super::space::until_swept(&cluster).await;
    group.barrier(BARRIER).await.unwrap();
    assert_eq!(read(&*group, 1).as_deref(), Some(&b"one"[..]));
    for node in 1..=3 {
        cluster.host(NodeId(node)).simulate_disk_space(1000, 500);
    }
    cluster.write(shard(0), 2, b"two").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_is_short_of_space_hands_over_and_no_write_is_refused() {
    let cluster = Cluster::started(21, 3, 1).await;
    cluster.write(shard(0), 1, b"one").await;
    let leader = cluster.wait_for_leader(shard(0)).await;
    cluster.host(leader).simulate_disk_space(1000, 10);
    let group = cluster.group(leader, shard(0));
    let written = write(&*group, 2, b"two").await;
    assert!(
        !matches!(written, Err(ProposeError::DiskFull)),
        "a majority has room"
    );
    let has_handed_over = |cluster: &Cluster| {
        let replica = cluster.replica(leader, shard(0));
        replica
            .and_then(|group| group.leader())
            .is_some_and(|now| now != leader)
    };
    cluster.until("another node leads", has_handed_over).await;
    cluster.write(shard(0), 3, b"three").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_space_for_snapshots_ends_no_node_and_they_are_taken_when_there_is_space() {
    let mut cluster = Cluster::new(19, 3, 1);
    cluster.tuning.log_bytes = 16 << 10;
    cluster.start_and_elect().await;
    let nodes = || (1..=3).map(NodeId);
    let group = shard(0).to_raw();
    nodes().for_each(|node| cluster.state_disk(node).set_full(true));
    cluster.fill(0..20, &[9; 10_000]).await;
    cluster
        .until("each node was refused a snapshot twice", |cluster| {
            nodes().all(|node| cluster.state_disk(node).full_errors() > 1)
        })
        .await;
    for node in nodes() {
        assert!(cluster.host(node).fatal().borrow().is_none(), "{node}");
        assert!(!cluster.state_disk(node).has_snapshot(group));
    }
    cluster.write(shard(0), 20, b"goes on").await;
    nodes().for_each(|node| cluster.state_disk(node).set_full(false));
    let have_one = |_: &Cluster| nodes().all(|node| cluster.state_disk(node).has_snapshot(group));
    cluster.until("each node has a snapshot", have_one).await;
    cluster.write(shard(0), 21, b"goes on").await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_wiped_disk_is_refused() {
    let mut cluster = Cluster::started(8, 3, 1).await;
    cluster.write(shard(0), 1, b"one").await;
    let leader = cluster.wait_for_leader(shard(0)).await;
    let wiped = others(leader)[0];
    let acknowledged = |cluster: &Cluster| {
        let status = cluster.host(leader).status();
        let mut led = status.groups.into_iter();
        let group = led.find(|group| group.group == shard(0).to_string());
        let replicas = group.into_iter().flat_map(|group| group.replicas);
        let mut wiped = replicas.filter(|replica| replica.node == wiped.0);
        wiped.any(|replica| replica.lag == Some(0))
    };
    cluster.until("all is acknowledged", acknowledged).await;
    cluster.kill(wiped, CrashKeeps::Everything).await;
    cluster.add(wiped);
    cluster.start(wiped).await.unwrap();
    let reason = cluster.until_fatal(wiped, BARRIER).await;
    assert!(matches!(reason, Fatal::Rebuild { .. }), "{reason:?}");
    cluster.write(shard(0), 2, b"two").await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_node_takes_the_place_of_a_lost_one() {
    let mut cluster = Cluster::started(9, 3, 2).await;
    cluster.fill(0..10, b"kept").await;
    cluster.until_bootstrapped().await;
    let leader = cluster.wait_for_leader(shard(0)).await;
    let lost = others(leader)[1];
    cluster.kill(lost, CrashKeeps::Nothing).await;
    let new = cluster.admit(leader, Some(lost)).await;
    assert_eq!(new, NodeId(4));
    cluster.until_removed(leader, lost).await;
    let replica = cluster.group(new, shard(0));
    replica.barrier(BARRIER).await.unwrap();
    for id in 0..10 {
        assert_eq!(read(&*replica, id).as_deref(), Some(&b"kept"[..]));
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_that_was_stopped_or_killed_leaves_nothing_in_memory() {
    let mut cluster = Cluster::started(22, 3, 2).await;
    cluster.write(shard(0), 1, b"one").await;
    let (stopped, killed) = (
        cluster.host(NodeId(1)).weak(),
        cluster.host(NodeId(2)).weak(),
    );
    cluster.stop(NodeId(1)).await;
    cluster.kill(NodeId(2), CrashKeeps::Nothing).await;
    until_freed(&cluster, &stopped).await;
    until_freed(&cluster, &killed).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_that_stops_opens_no_group_again() {
    let mut cluster = Cluster::started(23, 3, 2).await;
    cluster.write(shard(0), 1, b"one").await;
    let host = cluster.host(NodeId(1));
    let stopped = host.weak();
    tokio::join!(host.stop(), host.open_wanted());
    cluster.stop(NodeId(1)).await;
    until_freed(&cluster, &stopped).await;
    cluster.stop_all().await;
}

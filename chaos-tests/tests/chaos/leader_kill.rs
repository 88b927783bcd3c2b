//! The leader is killed or restarted, while clients use the other nodes.
//!
//! The sessions of all writers are in shards that the victim leads, so every writer meets the fault.

use std::time::Duration;

use chaos_tests::checker::{OutcomeCounts, by_session, longest_gap};
use chaos_tests::run::{Load, create_sessions, start, until_balanced};
use chaos_tests::target::Target;
use kit::{Cluster, variable};
use rustix::process::Signal;

use crate::dev;

const CLIENTS: usize = 8;
const PERIOD: Duration = Duration::from_millis(20);

/// Ends the node at `victim` with `signal` under load. Returns the outcomes of the writes, and the longest time without
/// a successful one.
async fn round(cluster: &Cluster, victim: usize, signal: Signal) -> (OutcomeCounts, Duration) {
    until_balanced(cluster).await;
    let sessions = create_sessions(cluster, CLIENTS, Some(victim)).await;
    let mut survivors = Target::of(cluster).gateways();
    survivors.remove(victim);
    let mut load = Load::start(cluster, &sessions, &survivors, PERIOD).await;
    load.until_progress(400).await;
    let led = Target::of(cluster)
        .leaders()
        .await
        .values()
        .filter(|position| **position == victim)
        .count();
    assert!(
        led > 0,
        "the victim leads no shard, so the fault would have no effect"
    );
    let from = load.history().now();
    if signal == Signal::TERM {
        cluster.dev_node("stop", victim);
    } else {
        cluster.signal(victim, signal);
    }
    load.until_progress(1200).await;
    let to = load.history().now();
    load.finish().await;
    // The gap of each session counts, because all of them are in shards that the victim led.
    let operations = load.history().operations();
    let gap = by_session(&operations)
        .into_values()
        .map(|own| longest_gap(own, from, to))
        .max();
    let gap = gap.expect("there are sessions");
    cluster.dev_node("start", victim);
    let counts = load.check(cluster).await;
    (counts, gap)
}

async fn rounds(signal: Signal, limit: Duration) {
    let count = variable::<usize>("KILLS").unwrap_or(3);
    let mut cluster = start(dev()).await;
    let mut gaps = Vec::new();
    for kill in 0..count {
        let victim = kill % 3;
        let (counts, gap) = round(&cluster, victim, signal).await;
        println!("kill {kill} of node {victim}: {counts:?}, longest pause {gap:?}");
        assert!(
            counts.ok > 1000,
            "too few writes during the fault: {counts:?}"
        );
        assert_eq!(
            (counts.fail, counts.unknown),
            (0, 0),
            "a client noticed the fault"
        );
        gaps.push(gap);
    }
    gaps.sort_unstable();
    let median = gaps[gaps.len() / 2];
    println!("longest pause of {count} rounds: median {median:?}, all {gaps:?}");
    kit::aim_at_most(
        format!("median pause of writes after {signal:?} to the leader"),
        median,
        limit,
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_request_fails_and_no_write_is_applied_twice_when_a_leader_is_killed() {
    rounds(Signal::KILL, Duration::from_millis(700)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_planned_restart_pauses_writes_only_briefly() {
    rounds(Signal::TERM, Duration::from_millis(150)).await;
}

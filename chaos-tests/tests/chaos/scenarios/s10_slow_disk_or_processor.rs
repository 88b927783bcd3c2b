//! Scenario 10: a leader has few disk writes a second, or slow syncs, or little processor time. Then a follower has a
//! slow disk.
//!
//! Leadership moves away from the slow node. A slow follower hardly slows the cluster, because the other nodes are a
//! quorum without it.

use std::time::Duration;

use chaos_tests::faults::Fault;
use chaos_tests::faults::disk::{BadSync, SyncFault};
use chaos_tests::faults::pressure::{SlowDisk, SlowProcessor};
use chaos_tests::scenario::Rules;
use chaos_tests::workload::Mix;

use crate::scenarios::play::Play;
use crate::small_mix_at;

/// Time limit until a slow node leads no shard.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit until a node is ready again after the fault. It must be healthy for ten seconds first.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the load is measured in each half. Both halves together have some 10,000 writes with a slow follower, and
/// as many without. With half as many, the 99th percentiles differ by a fifth in one run of twenty, even without a slow
/// node.
const MEASURED_TIME: Duration = Duration::from_secs(40);
/// Waiting time before each half. The load creates its sessions at the beginning, and leaders have just moved before
/// the second half. Neither may make the cluster without a slow follower look worse.
const SETTLING_TIME: Duration = Duration::from_secs(5);

/// The three ways in which a node is slow.
fn slow_faults(node: usize) -> [Box<dyn Fault>; 3] {
    [
        Box::new(SlowDisk::new(node, 20)),
        Box::new(BadSync::new(
            node,
            SyncFault::Waits(Duration::from_millis(200)),
        )),
        Box::new(SlowProcessor::new(node, 10)),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root: make chaos"]
async fn leadership_leaves_a_slow_node() {
    let seed = kit::seed();
    let config = super::rig_config(seed);
    let mix = Mix {
        // Enough load that a tenth of a processor is too little for it.
        rate: 250,
        large_percent: 0,
        ..Mix::new(seed)
    };
    let play = Play::begin("10 leader", config, Rules::default(), mix).await;
    for kind in 0..3 {
        play.rig.until_balanced(Duration::from_secs(60)).await;
        let victim = play.leader().await;
        let mut fault = slow_faults(victim).into_iter().nth(kind).expect("three");
        play.inject(fault.as_mut());
        let what = "the slow node leads nothing";
        let took = play
            .rig
            .until(what, LEADER_TIMEOUT, || leads_nothing(&play, victim))
            .await;
        println!("{}: leaders left after {took:?}", fault.label());
        play.heal(fault.as_mut());
        until_healthy(&play, victim).await;
    }
    play.until_serves().await;
    play.finish().await;
}

/// Runs two clusters with the same load at the same time. One of them has a slow follower, then the other. The
/// machine's speed changes from minute to minute: other virtual machines on its host may take a quarter of its
/// processors for half a minute. So both cases are measured at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "a figure, needs root: make measure"]
async fn a_sick_follower_costs_next_to_nothing() {
    let seed = kit::seed();
    let begin = async |name: &str, seed: u64| {
        let config = super::rig_config(seed);
        let mix = small_mix_at(seed, 270);
        Play::begin(name, config, Rules::default(), mix).await
    };
    let plays = [
        begin("10 follower", seed).await,
        begin("10 follower, then", seed + 1).await,
    ];
    let (mut slow, mut normal) = (Vec::new(), Vec::new());
    let mut healed = None;
    for (one, other) in [(0, 1), (1, 0)] {
        let (one, other) = (&plays[one], &plays[other]);
        if let Some(node) = healed {
            until_healthy(other, node).await;
            other.until_serves().await;
            other.rig.until_balanced(Duration::from_secs(60)).await;
        }
        // Of the three faults, only the slow disk leaves requests at this node's own gateway as fast as before. The
        // other two slow down everything that the process does.
        let victim = one.leader().await;
        let mut fault = SlowDisk::new(victim, 20);
        one.inject(&mut fault);
        // After its leaders have moved away, the slow node is a follower.
        let leads_nothing = || leads_nothing(one, victim);
        let what = "the slow node leads nothing";
        one.rig.until(what, LEADER_TIMEOUT, leads_nothing).await;
        println!("leaders: {:?}", one.rig.target().leaders().await);
        one.scenario.until_passed(SETTLING_TIME).await;
        let from = [one, other].map(|it| it.scenario.history().now());
        one.scenario.until_passed(MEASURED_TIME).await;
        slow.extend(latencies(one, from[0]));
        normal.extend(latencies(other, from[1]));
        one.heal(&mut fault);
        healed = Some(victim);
    }
    let (slow, normal) = (p99(slow), p99(normal));
    let figures = format!(
        "99th percentile of writes: {slow:?} with a slow follower, {normal:?} without at the same time"
    );
    println!("{figures}");
    kit::aim_at_most(
        "p99 of writes with a slow follower",
        slow,
        normal.mul_f64(1.2),
    );
    for play in plays {
        play.finish().await;
    }
}

/// Whether other nodes lead all shards.
async fn leads_nothing(play: &Play, node: usize) -> bool {
    let leaders = play.rig.target().leaders().await;
    leaders.len() == 6 && leaders.values().all(|leader| *leader != node)
}

async fn until_healthy(play: &Play, node: usize) {
    let ready = || play.rig.is_ready(node);
    play.rig
        .until("the node is healthy", HEALTHY_TIMEOUT, ready)
        .await;
}

/// The latencies in microseconds of the acknowledged writes that were due after a time of the history.
fn latencies(play: &Play, from: u64) -> Vec<u64> {
    let operations = play.scenario.history().operations();
    let writes = operations
        .iter()
        .filter(|operation| operation.is_acknowledged() && operation.due >= from);
    writes.map(|operation| operation.latency()).collect()
}

/// The 99th percentile. Prints the number of writes and two lower percentiles.
fn p99(mut latencies: Vec<u64>) -> Duration {
    latencies.sort_unstable();
    assert!(latencies.len() > 1000, "{} writes", latencies.len());
    let at = |percent: usize| Duration::from_micros(latencies[latencies.len() * percent / 100]);
    let (writes, median, ninetieth) = (latencies.len(), at(50), at(90));
    println!("{writes} writes: 50 % in {median:?}, 90 % in {ninetieth:?}");
    at(99)
}

//! Scenario 2: every two seconds, the node that leads most shards is killed. Clients that retry through another node
//! see no failure.

use std::time::Duration;

use chaos_tests::scenario::{Rules, Scenario};
use chaos_tests::workload::Mix;
use kit::{seed, variable};
use rustix::process::Signal;
use tokio::time::Instant;

use super::{busiest, cluster, conclude, leaderships, signal, until_caught_up};

/// Time between two kills.
const PERIOD: Duration = Duration::from_secs(2);

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn leaders_are_killed_every_two_seconds_and_clients_that_retry_see_no_failure() {
    let seed = seed();
    let (cluster, target) = cluster().await;
    let rules = Rules {
        longest_gap: Some(Duration::from_secs(1)),
        failures_allowed: false,
        min_writes_under_fault: 300,
        ..Rules::default()
    };
    let mut scenario = Scenario::begin_with("leaders killed", seed, &target, rules);
    scenario.load(Mix::new(seed)).await;
    scenario.until_progress(500).await;
    for _ in 0..variable("ROUNDS").unwrap_or(4) {
        let begun = Instant::now();
        let (victim, count) = busiest(&target).await;
        let label = format!("node {victim} killed");
        let injected = signal(&cluster, &scenario, victim, Signal::KILL).await;
        scenario.fault(&label, &injected);
        scenario.record_coverage(format!("{label}: it led {count} shards"), count > 0);
        let shards = usize::from(kit::SHARDS);
        let moved = scenario
            .until(
                "other nodes lead all shards",
                Duration::from_secs(5),
                || async {
                    let led = leaderships(&target).await;
                    !led.contains_key(&victim) && led.values().sum::<usize>() == shards
                },
            )
            .await;
        println!("{label}: other nodes lead all shards after {moved:?}");
        cluster.dev_node("start", victim);
        scenario.healed(&label);
        // Another kill before this node has caught up would leave no quorum, which is another scenario.
        until_caught_up(&scenario, &target).await;
        scenario
            .until_passed(PERIOD.saturating_sub(begun.elapsed()))
            .await;
    }
    conclude(scenario, cluster).await;
}

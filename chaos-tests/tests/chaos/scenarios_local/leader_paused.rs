//! Scenario 3: the leader is paused for longer than its lease while clients wait for its answers. It resumes when other
//! nodes lead.
//!
//! Clients wait longer than the pause lasts. So requests that the paused node held are answered, or fail, at a node
//! that no longer leads.

use std::time::Duration;

use chaos_tests::history::OperationOutcome;
use chaos_tests::scenario::{Rules, Scenario};
use chaos_tests::workload::Mix;
use kit::{seed, variable};
use rustix::process::Signal;

use super::{busiest, cluster, conclude, leaderships, signal, until_caught_up};

/// Longer than the lease and any election.
const PAUSE: Duration = Duration::from_millis(2500);

/// The fewest requests that a paused node must have held and answered later.
const MIN_HELD: usize = 10;

/// The number of requests that a gateway received before it resumed and answered afterwards.
fn answered_late(scenario: &Scenario, gateway: &str, resumed: u64) -> usize {
    let operations = scenario.history().operations();
    let late = operations.iter().filter(|it| {
        it.gateway == gateway
            && it.start < resumed
            && it.end > resumed
            && it.outcome == OperationOutcome::Ok
    });
    late.count()
}

/// Whether each of the last hundred answers took less than half a second.
fn answers_quickly(scenario: &Scenario) -> bool {
    let operations = scenario.history().operations();
    let mut last = operations.iter().rev().take(100);
    last.all(|it| it.latency() < 500_000)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_leader_paused_beyond_its_lease_gives_no_stale_answer() {
    let seed = seed();
    let (cluster, target) = cluster().await;
    let rules = Rules {
        budget: Duration::from_secs(12),
        attempt: Duration::from_secs(8),
        min_writes_under_fault: 200,
        ..Rules::default()
    };
    let mut scenario = Scenario::begin_with("leader paused", seed, &target, rules);
    scenario.load(Mix::new(seed)).await;
    scenario.until_progress(500).await;
    for _ in 0..variable("ROUNDS").unwrap_or(2) {
        let (victim, count) = busiest(&target).await;
        let label = format!("node {victim} paused");
        let injected = signal(&cluster, &scenario, victim, Signal::STOP).await;
        scenario.fault(&label, &injected);
        scenario.record_coverage(format!("{label}: it led {count} shards"), count > 0);
        scenario.until_passed(PAUSE).await;
        let led = leaderships(&target).await;
        let moved = led.values().sum::<usize>();
        let shards = usize::from(kit::SHARDS);
        scenario.record_coverage(
            format!("{label}: other nodes led {moved} shards before it resumed"),
            moved == shards,
        );
        let resumed = scenario.history().now();
        cluster.signal(victim, Signal::CONT);
        scenario.healed(&label);
        // The held requests are answered over some seconds, so this condition counts them again and again.
        let gateway = target.nodes[victim].http.as_str();
        let held = || async { answered_late(&scenario, gateway, resumed) >= MIN_HELD };
        let limit = Duration::from_secs(15);
        scenario
            .until("the requests that the node held are answered", limit, held)
            .await;
        let late = answered_late(&scenario, gateway, resumed);
        scenario.record_coverage(
            format!("{label}: it answered {late} held requests, at least {MIN_HELD} expected"),
            late >= MIN_HELD,
        );
        until_caught_up(&scenario, &target).await;
        // The next pause begins when no client still waits because of this one.
        let settled = || async { answers_quickly(&scenario) };
        scenario
            .until("answers are quick again", limit, settled)
            .await;
    }
    conclude(scenario, cluster).await;
}

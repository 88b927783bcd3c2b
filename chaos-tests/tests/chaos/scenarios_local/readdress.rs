//! Scenario 18: nodes restart one by one under load, and each comes back at a new address, as in Kubernetes.
//!
//! No request fails. A client retries at another node with the same `Idempotency-Key` after a refused connection or a
//! 503, and has its answer within 5 s.

use std::time::Duration;

use chaos_tests::faults::Injected;
use chaos_tests::scenario::{Rules, Scenario};
use chaos_tests::target::Target;
use chaos_tests::upgrade::{MixedCluster, Programs};
use kit::seed;

use super::until_caught_up;
use crate::{PSPD, mix_at};

/// Operations per second. Half of them are writes.
const RATE: u32 = 104;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn three_nodes_come_back_one_by_one_under_new_addresses() {
    play(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn five_nodes_come_back_one_by_one_under_new_addresses() {
    play(5).await;
}

async fn play(nodes: usize) {
    let seed = seed();
    let programs = Programs::only_current(PSPD);
    let mut cluster = MixedCluster::start(programs, |dev| dev.with_nodes(nodes)).await;
    let target = Target::of(cluster.cluster());
    let rules = Rules {
        failures_allowed: false,
        budget: Duration::from_secs(5),
        // A restart may take less than a second, so few writes happen during it.
        min_writes_under_fault: 5,
        ..Rules::default()
    };
    let name = format!("18 {nodes} nodes get new addresses");
    let mut scenario = Scenario::begin_with(&name, seed, &target, rules);
    cluster.keep_logs_in(scenario.folder());
    until_caught_up(&scenario, &target).await;
    let mix = mix_at(seed, RATE);
    scenario.load(mix).await;
    scenario.until_progress(50).await;
    for node in 0..nodes {
        let label = format!("node {node} gets a new address");
        scenario.fault(&label, &Injected::Installed);
        cluster.restart_at_new_address(node).await;
        scenario.healed(&label);
        scenario.until_progress(100).await;
    }
    scenario.finish().await.assert();
    assert_eq!(cluster.panics(), 0, "a node panicked");
    cluster.stop().await;
}

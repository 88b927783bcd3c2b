//! A run without faults: it passes all checks, and its clients see no failure.

use chaos_tests::scenario::{Rules, Scenario};
use chaos_tests::workload::Mix;
use kit::seed;

use super::{cluster, conclude};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_quiet_cluster_passes_every_check() {
    let seed = seed();
    let (cluster, target) = cluster().await;
    let rules = Rules {
        failures_allowed: false,
        ..Rules::default()
    };
    let mut scenario = Scenario::begin_with("a quiet cluster", seed, &target, rules);
    scenario.load(Mix::new(seed)).await;
    scenario.until_progress(2500).await;
    let done = scenario.history().acknowledged();
    scenario.record_coverage(format!("{done} writes, at least 500 expected"), done >= 500);
    conclude(scenario, cluster).await;
}

//! Scenario 2: every two seconds, the node that leads most shards is killed and then restarted, as a supervisor would
//! do it.
//!
//! Clients retry at other gateways for up to 5 seconds. No request of theirs may fail, and no shard may be without a
//! successful write for a second.

use std::time::Duration;

use chaos_tests::scenario::Rules;
use chaos_tests::workload::Mix;
use kit::variable;
use tokio::time::Instant;

use crate::scenarios::play::Play;

/// Time between two kills.
const PERIOD: Duration = Duration::from_secs(2);
/// How long a supervisor takes to restart a process.
const RESTART_DELAY: Duration = Duration::from_millis(200);

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root: make chaos"]
async fn no_client_sees_a_failed_request_while_leaders_are_killed() {
    let seed = kit::seed();
    let rules = Rules {
        longest_gap: Some(Duration::from_secs(1)),
        failures_allowed: false,
        ..Rules::default()
    };
    let config = super::rig_config(seed);
    let play = Play::begin("2", config, rules, Mix::new(seed)).await;
    for _ in 0..variable("KILLS").unwrap_or(10) {
        let from = Instant::now();
        let victim = play.leader().await;
        let led = play.leads(victim).await;
        play.reached("the victim led a shard", led > 0);
        let mut kill = play.kill(victim);
        play.scenario.until_passed(RESTART_DELAY).await;
        play.heal(&mut kill);
        play.until_serves().await;
        let rest = PERIOD.saturating_sub(from.elapsed());
        play.scenario.until_passed(rest).await;
    }
    play.finish().await;
}

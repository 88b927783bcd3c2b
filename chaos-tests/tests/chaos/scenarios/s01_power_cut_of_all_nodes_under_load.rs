//! Scenario 1: all nodes lose power at once, at a random moment under load, several times.
//!
//! Each node is killed, and its disk loses what was not synced. No acknowledged write may be lost or applied twice, and
//! the region must serve again within 10 seconds. `RATE` changes the number of requests a second.

use std::time::Duration;

use chaos_tests::faults::process::PowerCut;
use chaos_tests::scenario::Rules;
use chaos_tests::workload::Mix;
use kit::variable;
use rand::RngExt as _;
use tokio::time::Instant;

use crate::scenarios::play::Play;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root: make chaos"]
async fn no_acknowledged_write_is_lost_when_all_nodes_lose_power() {
    let seed = kit::seed();
    let config = super::rig_config(seed);
    let rules = Rules {
        // No node runs during the fault.
        min_writes_under_fault: 0,
        ..Rules::default()
    };
    let mut mix = Mix::new(seed);
    mix.rate = variable("RATE").unwrap_or(mix.rate);
    let mut play = Play::begin("1", config, rules, mix).await;
    for _ in 0..variable("CUTS").unwrap_or(4) {
        let load = Duration::from_millis(play.random.random_range(500..3500));
        play.scenario.until_passed(load).await;
        let mut cut = PowerCut((0..play.rig.count()).collect());
        play.inject(&mut cut);
        let from = Instant::now();
        play.heal(&mut cut);
        play.until_serves().await;
        println!("serving {:?} after the power came back", from.elapsed());
        play.scenario.until_progress(50).await;
    }
    play.finish().await;
}

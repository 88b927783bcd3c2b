//! Scenario 14: all links, also those of the clients, are slow, and lose, reorder, duplicate and corrupt packets.
//!
//! All checks must pass, the load continues, and no node uses more memory than allowed.

use std::time::Duration;

use chaos_tests::faults::network::Links;
use chaos_tests::rig::link::LinkSpec;
use chaos_tests::scenario::Rules;
use kit::resources::{MIB, memory};
use kit::variable;

use crate::scenarios::play::Play;
use crate::small_mix_at;

/// The most memory that a node may use, in bytes.
const MAX_MEMORY: u64 = 700 * MIB;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root: make chaos"]
async fn lossy_links_only_slow_the_cluster_down() {
    let seed = kit::seed();
    let config = super::rig_config(seed);
    // As much load as such links can carry.
    let mix = small_mix_at(seed, 25);
    let rules = Rules {
        budget: Duration::from_secs(10),
        attempt: Duration::from_secs(5),
        recovery: Duration::from_secs(15),
        ..Rules::default()
    };
    let play = Play::begin("14", config, rules, mix).await;
    let spec = LinkSpec {
        delay: Duration::from_millis(2),
        jitter: Duration::from_millis(2),
        loss: 0.05,
        reorder: 0.1,
        duplicate: 0.02,
        corrupt: 0.005,
        rate: Some(1_000_000 / 8),
        ..LinkSpec::default()
    };
    let mut lossy = Links::everywhere("all links lossy, 1 Mbit/s", 3, spec);
    play.inject(&mut lossy);
    let lasts = variable("SECONDS").unwrap_or(20);
    play.scenario.until_passed(Duration::from_secs(lasts)).await;
    let counts = lossy.counts(&play.rig);
    println!("{counts:?}");
    for (what, count) in [
        ("lost", counts.lost),
        ("reordered", counts.reordered),
        ("duplicated", counts.duplicated),
        ("corrupted", counts.corrupted),
    ] {
        play.reached(format!("packets were {what}"), count > 5);
    }
    for node in 0..play.rig.count() {
        let highest = memory(play.rig.pid(node), "VmHWM");
        kit::aim_at_most(
            format!("MiB of node {node} on lossy links"),
            highest / MIB,
            MAX_MEMORY / MIB,
        );
    }
    play.heal(&mut lossy);
    play.until_serves().await;
    play.finish().await;
}

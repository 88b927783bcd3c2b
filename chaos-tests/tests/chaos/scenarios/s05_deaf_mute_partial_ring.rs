//! Scenario 5: links fail in one direction, or between some nodes only.
//!
//! The leader receives nothing, then a leader's messages do not arrive, then two nodes do not reach each other, and
//! then five nodes are connected in a ring only. Each time, every shard takes writes again after at most three new
//! terms, and keeps the leader that it has then.

use std::time::Duration;

use chaos_tests::faults::network::Links;
use chaos_tests::rig::RigConfig;
use chaos_tests::scenario::Rules;
use chaos_tests::workload::Mix;

use crate::mix_at;
use crate::scenarios::play::Play;

/// How long each fault lasts.
const FAULT_TIME: Duration = Duration::from_secs(8);
/// The longest time that a shard may be without a write. It covers the detection of a broken connection and an
/// election.
const MAX_GAP: Duration = Duration::from_secs(5);
/// The most new terms of a shard during each fault.
const MAX_TERMS: u64 = 3;

/// Injects a fault for a while, heals it, and asserts that no shard went through more terms than allowed.
async fn check_terms_during(play: &Play, mut fault: Links) {
    let before = play.rig.terms().await;
    play.inject(&mut fault);
    play.scenario.until_passed(FAULT_TIME).await;
    play.heal(&mut fault);
    play.until_serves().await;
    let after = play.rig.terms().await;
    for (group, term) in &after {
        let new = term - before.get(group).copied().unwrap_or(0);
        assert!(
            new <= MAX_TERMS,
            "{group} went through {new} terms: {fault:?}"
        );
    }
    println!("terms before {before:?}, after {after:?}");
}

fn rules() -> Rules {
    Rules {
        longest_gap: Some(MAX_GAP),
        ..Rules::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root: make chaos"]
async fn three_nodes_serve_when_a_leader_receives_or_sends_nothing_or_one_link_is_cut() {
    let seed = kit::seed();
    let config = super::rig_config(seed);
    let play = Play::begin("5 links", config, rules(), Mix::new(seed)).await;
    let leader = play.leader().await;
    check_terms_during(&play, Links::deaf(leader, 3)).await;
    let leader = play.leader().await;
    check_terms_during(&play, Links::mute(leader, 3)).await;
    let leader = play.leader().await;
    check_terms_during(&play, Links::partial(leader, (leader + 1) % 3)).await;
    play.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root: make chaos"]
async fn five_nodes_in_a_ring_serve() {
    let seed = kit::seed();
    let config = RigConfig {
        nodes: 5,
        ..super::rig_config(seed)
    };
    let mix = mix_at(seed, 100);
    let play = Play::begin("5 ring", config, rules(), mix).await;
    check_terms_during(&play, Links::ring(5)).await;
    play.finish().await;
}

//! Scenario 13: one node's wall clock jumps an hour ahead, then another's two hours back. Then one clock jumps back and
//! forth.
//!
//! No session may expire early or live forever. The checker for expiry uses the test's own clock, which does not jump.
//! The node must report that its clock is wrong, which proves that the fault had an effect.

use std::time::Duration;

use chaos_tests::faults::clock::WallClock;
use chaos_tests::rig::RigConfig;
use chaos_tests::scenario::Rules;
use chaos_tests::workload::Mix;

use crate::scenarios::play::Play;

/// How long a clock stays wrong.
const FAULT_TIME: Duration = Duration::from_secs(5);
/// Time limit until a node reports that its clock is wrong.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long each wrong time lasts when a clock jumps back and forth.
const JUMP_TIME: Duration = Duration::from_millis(700);

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root: make chaos"]
async fn no_session_expires_early_or_lives_forever() {
    let seed = kit::seed();
    let config = RigConfig {
        clocks: true,
        ..super::rig_config(seed)
    };
    let mix = Mix {
        ending_percent: 50,
        rate: 120,
        ..Mix::new(seed)
    };
    let play = Play::begin("13", config, Rules::default(), mix).await;
    for seconds in [3600, -7200] {
        let node = play.leader().await;
        let mut jump = WallClock { node, seconds };
        play.inject(&mut jump);
        play.rig
            .until("the node reports a wrong clock", DETECTION_TIMEOUT, || {
                reports_wrong_clock(&play, node)
            })
            .await;
        play.scenario.until_passed(FAULT_TIME).await;
        play.heal(&mut jump);
        play.until_serves().await;
    }
    let node = play.leader().await;
    for seconds in [3600, -7200, 600, -600, 5, -5] {
        let mut jump = WallClock { node, seconds };
        play.inject(&mut jump);
        play.scenario.until_passed(JUMP_TIME).await;
        play.heal(&mut jump);
    }
    play.scenario.until_passed(FAULT_TIME).await;
    play.until_serves().await;
    play.finish().await;
}

/// Whether a node reports that it is not ready because of its clock.
async fn reports_wrong_clock(play: &Play, node: usize) -> bool {
    let page = play.rig.target().admin_page(node, "/readyz").await;
    page.is_some_and(|page| page.contains("\"clock\""))
}

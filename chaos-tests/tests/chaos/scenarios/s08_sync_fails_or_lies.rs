//! Scenario 8: on one node a sync fails once, then every sync fails. On another node every sync reports success without
//! writing, and then the node loses power.
//!
//! A node acknowledges nothing after a failed sync. It stops serving, and other nodes lead its shards within 5 seconds.
//! Then it loses power, and comes back with everything that it had acknowledged. A node that acknowledged writes which
//! its disk does not have neither votes nor acknowledges with that disk. So no acknowledged write is lost.

use std::time::Duration;

use chaos_tests::faults::Fault as _;
use chaos_tests::faults::disk::{BadSync, SyncFault};
use chaos_tests::faults::process::PowerCut;

use crate::scenarios::play::Play;

/// Time limit until other nodes lead the shards of a node whose syncs fail.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for the end of a node that can no longer write. It completes requests in progress first.
const EXIT_TIMEOUT: Duration = Duration::from_secs(25);
/// How long syncs do nothing before the node loses power.
const LYING_TIME: Duration = Duration::from_secs(4);

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root: make chaos"]
async fn a_failed_sync_acknowledges_nothing_and_moves_the_leaders() {
    let play = Play::with_defaults("8 fails").await;
    for what in [SyncFault::FailsOnce, SyncFault::Fails] {
        play.rig.until_balanced(Duration::from_secs(30)).await;
        let victim = play.leader().await;
        let mut bad = BadSync::new(victim, what);
        play.inject(&mut bad);
        let target = &play.rig.target();
        let elsewhere = || async {
            let leaders = target.leaders().await;
            leaders.len() == 6 && leaders.values().all(|leader| *leader != victim)
        };
        let what = "other nodes lead all shards";
        let took = play.rig.until(what, LEADER_TIMEOUT, elsewhere).await;
        println!("leaders moved {took:?} after the fault");
        play.heal(&mut bad);
        let ends = || async { play.rig.exit_status(victim).is_some() };
        let what = "a node whose sync failed ends";
        let took = play.rig.until(what, EXIT_TIMEOUT, ends).await;
        println!(
            "it ended {took:?} later with {:?}",
            play.rig.exit_status(victim)
        );
        // If the node acknowledged writes without a sync, they are lost now.
        let mut cut = PowerCut(vec![victim]);
        play.inject(&mut cut);
        play.heal(&mut cut);
        play.until_serves().await;
    }
    play.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root: make chaos"]
async fn a_node_whose_syncs_did_nothing_loses_no_acknowledged_write() {
    let play = Play::with_defaults("8 lies").await;
    let victim = play.leader().await;
    let mut lie = BadSync::new(victim, SyncFault::Lies);
    play.inject(&mut lie);
    play.scenario.until_passed(LYING_TIME).await;
    let mut cut = PowerCut(vec![victim]);
    play.inject(&mut cut);
    play.heal(&mut lie);
    // The node comes back with a disk that lacks acknowledged writes, so it is refused.
    cut.heal(&play.rig);
    play.until_refused_and_rejoined(victim).await;
    play.until_serves().await;
    play.finish().await;
}

//! Scenario 12: one node comes back under its id with an empty disk, then another with an old image of its disk.
//!
//! Such a node may neither vote nor acknowledge, because it lacks data that it had acknowledged. It is refused, and
//! gets all data again under a new id. No node panics, and no acknowledged write is lost.

use std::time::Duration;

use chaos_tests::faults::disk::{OldDisk, WipedDisk};

use crate::scenarios::play::Play;

/// How long the load runs between saving a disk and restoring it.
const DISK_AGE: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root: make chaos"]
async fn a_node_with_an_empty_or_old_disk_neither_votes_nor_acknowledges() {
    let play = Play::with_defaults("12").await;
    let victim = play.leader().await;
    let mut wiped = WipedDisk(victim);
    play.inject(&mut wiped);
    play.until_refused_and_rejoined(victim).await;
    play.heal(&mut wiped);
    play.until_serves().await;
    // Another node, which still has its first id.
    let victim = (victim + 1) % 3;
    play.rig.stop(victim);
    let saved = play.rig.disk(victim).save("old");
    saved.expect("the disk can be copied");
    play.rig.start_node(victim);
    play.until_serves().await;
    play.scenario.until_passed(DISK_AGE).await;
    let mut old = OldDisk {
        node: victim,
        saved: "old".to_owned(),
    };
    play.inject(&mut old);
    play.until_refused_and_rejoined(victim).await;
    play.heal(&mut old);
    play.until_serves().await;
    play.finish().await;
}

//! All nodes are killed at the same time, at random moments under load, several times.

use std::time::Duration;

use chaos_tests::run::{Load, create_sessions, fill_sessions, revision_now, start};
use chaos_tests::target::Target;
use futures::future::join_all;
use kit::{until_within, variable};
use rand::{RngExt as _, SeedableRng};
use rustix::process::Signal;
use tokio::time::Instant;

use crate::dev;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn nothing_acknowledged_is_lost_when_all_nodes_are_killed_at_once() {
    let count = variable::<usize>("KILLS").unwrap_or(4);
    let seed = variable("SEED").unwrap_or(0xED6E);
    println!("SEED={seed}");
    let mut random = rand_chacha::ChaCha8Rng::seed_from_u64(seed);
    let mut cluster = start(dev()).await;
    let sessions = create_sessions(&cluster, 8, None).await;
    let stored = variable("STORED").unwrap_or(1000);
    fill_sessions(&cluster, stored, 1024).await;
    println!("{stored} sessions stored");
    let mut recoveries = Vec::new();
    for kill in 0..count {
        let gateways = Target::of(&cluster).gateways();
        let mut load = Load::start(&cluster, &sessions, &gateways, Duration::from_millis(20)).await;
        load.until_progress(random.random_range(100..600)).await;
        for position in 0..3 {
            cluster.signal(position, Signal::KILL);
        }
        load.finish().await;
        let from = Instant::now();
        cluster.dev_nodes("start", 0..3);
        let all_serve = || join_all((0..3).map(|node| cluster.serves(node, &sessions[0])));
        let serves = || async { all_serve().await == [true; 3] };
        until_within("the region serves again", Duration::from_secs(30), serves).await;
        let recovery = from.elapsed();
        for session in &sessions {
            revision_now(&cluster, session).await;
        }
        let counts = load.check(&cluster).await;
        println!("kill {kill}: {counts:?}, serving after {recovery:?}");
        assert!(
            counts.ok > 50,
            "too few writes before the fault: {counts:?}"
        );
        recoveries.push(recovery);
    }
    recoveries.sort_unstable();
    println!("serving again after: median {:?}", recoveries[count / 2]);
    kit::aim_at_most(
        "longest time to serve after killing all nodes",
        recoveries[count - 1],
        Duration::from_secs(3),
    );
    cluster.stop().await;
}

//! All nodes are killed at the same time, at random moments under load, several times.

use std::time::Duration;

use chaos_tests::cluster::Cluster;
use chaos_tests::run::{Load, create_sessions, env_number, fill_sessions, revision_now};
use rand::{Rng, SeedableRng};
use rustix::process::Signal;
use tokio::time::Instant;

/// The program of the nodes, as this package builds it.
const PSPD: &str = env!("CARGO_BIN_EXE_victim");

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "a figure: `make figures` measures it; scenario 1 cuts the power as well"]
async fn nothing_acknowledged_is_lost_when_all_nodes_are_killed_at_once() {
    let count = env_number("KILLS", 4);
    let seed = env_number("SEED", 0xED6E) as u64;
    println!("SEED={seed}");
    let mut random = rand_chacha::ChaCha8Rng::seed_from_u64(seed);
    let dir = tempfile::tempdir().expect("a folder");
    let cluster = Cluster::start(PSPD, 3, dir.path()).await;
    let sessions = create_sessions(&cluster, 8, None).await;
    let stored = env_number("SESSIONS", 1000);
    fill_sessions(&cluster, stored, 1024).await;
    println!("{stored} sessions stored");
    let mut recoveries = Vec::new();
    for kill in 0..count {
        let gateways: Vec<String> = cluster
            .nodes()
            .iter()
            .map(|node| node.http.clone())
            .collect();
        let mut load = Load::start(&cluster, &sessions, &gateways, Duration::from_millis(20)).await;
        load.until_progress(&cluster, random.random_range(100..600))
            .await;
        for position in 0..3 {
            cluster.signal(position, Signal::KILL);
        }
        load.finish().await;
        let from = Instant::now();
        cluster.node_commands("start", &[0, 1, 2]);
        cluster
            .until("the region serves again", Duration::from_secs(30), || {
                cluster.serves(&sessions[0])
            })
            .await;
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
    println!(
        "serving again after: median {:?}, longest {:?}",
        recoveries[count / 2],
        recoveries[count - 1]
    );
    assert!(
        recoveries[count - 1] <= Duration::from_secs(3),
        "{recoveries:?}"
    );
    cluster.stop().await;
}

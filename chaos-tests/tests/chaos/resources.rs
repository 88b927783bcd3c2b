//! The resources that an idle cluster and a large one need. `make measure` and `make million` measure them alone on the
//! machine, because other tests would change the result.

use std::time::Duration;

use chaos_tests::run::fill_sessions;
use kit::resources::{MIB, memory, processor_time};
use kit::variable;
use tokio::time::{Instant, sleep_until};

use crate::{dev, start_balanced};

#[tokio::test]
#[ignore = "measures the machine: `make measure` runs it alone"]
async fn an_idle_cluster_costs_little() {
    const FOR: Duration = Duration::from_secs(60);
    let mut cluster = start_balanced(dev()).await;
    let pids: Vec<i32> = cluster.nodes().iter().map(|node| node.pid).collect();
    let used = || -> Duration { pids.iter().map(|pid| processor_time(*pid)).sum() };
    let (from, before) = (Instant::now(), used());
    sleep_until(from + FOR).await;
    let percent = (used() - before).as_secs_f64() * 100.0 / from.elapsed().as_secs_f64();
    let most = pids.iter().map(|pid| memory(*pid, "VmRSS")).max();
    let most = most.expect("there are nodes");

    cluster.stop().await;
    kit::aim_at_most("percent of a core for three idle nodes", percent, 10.0);
    kit::aim_at_most("MiB of an idle node", most / MIB, 150);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs 30 GB of disk and a quarter of an hour: `make million` runs it"]
async fn a_million_sessions_need_less_than_a_gibibyte() {
    let count = variable("SESSIONS").unwrap_or(1_000_000);
    // The three nodes share one disk, so short logs leave space for the sessions.
    let mut cluster = start_balanced(dev().with_setting("storage.shard_log=32MiB")).await;
    let pids: Vec<i32> = cluster.nodes().iter().map(|node| node.pid).collect();
    let from = Instant::now();
    let steps = 10;
    for step in 1..=steps {
        fill_sessions(&cluster, count / steps, 4096).await;
        let now: Vec<u64> = pids.iter().map(|pid| memory(*pid, "VmRSS") / MIB).collect();
        println!(
            "{} sessions after {:?}: {now:?} MiB",
            count / steps * step,
            from.elapsed()
        );
    }
    let most: Vec<u64> = pids.iter().map(|pid| memory(*pid, "VmHWM") / MIB).collect();
    println!("{count} sessions of 4 KiB: at most {most:?} MiB");
    cluster.stop().await;
    let most = most.into_iter().max().expect("there are nodes");
    kit::aim_at_most(format!("MiB of a node with {count} sessions"), most, 1024);
}

//! Scenarios on `pspd dev`, without root. Each run has a seed, a report and two verdicts: the checkers found no
//! violation, and the run reached the situations that it claims to cover.
//!
//! | module | scenario (the numbers are those of `chaos-tests/README.md`) |
//! |---|---|
//! | `quiet` | no fault: the baseline of all other runs |
//! | `leader_killed` | 2: the leader is killed every two seconds |
//! | `leader_paused` | 3: the leader is paused for longer than its lease, with reads and writes in progress |
//! | `far` | distant regions: latency, sessions that follow users, cut links, lost regions, no meta group majority |
//! | `moves` | sessions move between regions while nodes are killed |
//! | `upgrade` | 16: nodes change their program while clients use them |
//! | `readdress` | 18: nodes get new addresses while clients use them |
//! | `lost_node` | 19: one of four nodes is lost and replaced while another one restarts; then it returns |
//! | `abuse` | 17: a flood, slow connections, stream resets, decompression bombs |
//! | `splits` | 21: six shards become 24 while nodes are killed; the waits of writes while a large shard splits |
//! | `autoscaler` | three nodes with three shards become seven, each with a quota of the processor; it needs root |
//!
//! `SEED` repeats a run, `ROUNDS` makes it longer, and `CHAOS_RUNS` is the folder for reports.

mod abuse;
mod autoscaler;
mod far;
mod leader_killed;
mod leader_paused;
mod lost_node;
mod moves;
mod quiet;
mod readdress;
mod splits;
mod upgrade;

use std::collections::BTreeMap;
use std::time::Duration;

use chaos_tests::faults::Injected;
use chaos_tests::scenario::{Scenario, Verdicts};
use chaos_tests::target::Target;
use kit::Cluster;
use rustix::process::{Pid, Signal, test_kill_process};

use crate::{dev, start_balanced};

/// Starts three nodes and waits until their leaders are spread evenly.
async fn cluster() -> (Cluster, Target) {
    let cluster = start_balanced(dev()).await;
    let target = Target::of(&cluster);
    (cluster, target)
}

/// Sends a signal and waits until it has taken effect.
async fn signal(cluster: &Cluster, scenario: &Scenario, victim: usize, signal: Signal) -> Injected {
    let pid = cluster.nodes()[victim].pid;
    cluster.signal(victim, signal);
    let limit = Duration::from_secs(2);
    let what = format!("node {victim} takes the signal");
    scenario
        .until(&what, limit, || async { signal_took_effect(pid, signal) })
        .await;
    Injected::Installed
}

/// Whether a signal has taken effect: the process is stopped after STOP, and has ended after any other signal.
fn signal_took_effect(pid: i32, signal: Signal) -> bool {
    let state = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok();
    let state = state.and_then(|text| text.rsplit_once(") ")?.1.chars().next());
    if signal == Signal::STOP {
        return state == Some('T');
    }
    let id = Pid::from_raw(pid).expect("a process id");
    state.is_none_or(|state| state == 'Z') || test_kill_process(id).is_err()
}

/// The number of shards that each node leads, by the node's position, as the leaders report it.
async fn leaderships(target: &Target) -> BTreeMap<usize, usize> {
    let mut count = BTreeMap::new();
    for position in target.leaders().await.into_values() {
        *count.entry(position).or_default() += 1;
    }
    count
}

/// The node that leads the most shards, and their number.
async fn busiest(target: &Target) -> (usize, usize) {
    let led = leaderships(target).await.into_iter();
    let busiest = led.max_by_key(|(_, count)| *count);
    busiest.expect("a shard has a leader")
}

/// Waits until all nodes are ready and no replica is more than 200 log entries behind its leader.
async fn until_caught_up(scenario: &Scenario, target: &Target) {
    let limit = Duration::from_secs(30);
    let all_caught_up = || async {
        let mut groups = 0;
        for position in 0..target.nodes.len() {
            let ready = target.admin_page(position, "/readyz").await;
            let Some(status) = target.status(position).await else {
                return false;
            };
            if !ready.is_some_and(|page| page.contains("\"ready\":true")) {
                return false;
            }
            for group in status
                .groups
                .iter()
                .filter(|it| it.leader == Some(status.node))
            {
                groups += 1;
                let caught_up = |lag: Option<u64>| lag.is_some_and(|lag| lag < 200);
                if !group.replicas.iter().all(|replica| caught_up(replica.lag)) {
                    return false;
                }
            }
        }
        // A group without a leader is not counted. A default region has six shard groups and a directory group.
        groups >= 7
    };
    scenario
        .until(
            "all nodes are ready and all replicas have caught up",
            limit,
            all_caught_up,
        )
        .await;
}

/// Ends a run: prints its result and asserts both verdicts.
async fn conclude(scenario: Scenario, mut cluster: Cluster) -> Verdicts {
    let verdicts = scenario.finish().await;
    let (shard, gap) = &verdicts.longest_gap;
    println!(
        "{:?}, longest gap {gap:?} in {shard}, report {}",
        verdicts.outcomes,
        verdicts.report.display()
    );
    verdicts.assert();
    cluster.stop().await;
    verdicts
}

//! Scenario 19: one of four nodes is killed and stays down. Without an operator, every group has three copies on the
//! others again, although one of them restarts meanwhile. Then the lost node returns, and deletes what was replaced.

use std::time::Duration;

use chaos_tests::checker::placement::{self, Demand};
use chaos_tests::run::start;
use chaos_tests::scenario::Scenario;
use chaos_tests::target::Target;
use kit::{Cluster, seed};
use model::status::ClusterStatus;
use reqwest::Method;
use rustix::process::Signal;

use super::{conclude, signal};
use crate::{dev, mix_at};

/// Time limit for each stage.
const STAGE_TIMEOUT: Duration = Duration::from_secs(40);

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_lost_node_is_replaced_while_another_restarts_and_deletes_its_replicas_when_it_returns() {
    let seed = seed();
    let cluster = start(dev().with_setting("cluster.replace_after=5s")).await;
    cluster.run("dev node add");
    let all = Target::of(&cluster);
    let mut scenario = Scenario::begin("lost node", seed, &all);
    let mix = mix_at(seed, 100);
    scenario.load(mix).await;
    until(&all, Demand::Tidy, "four nodes are even").await;

    // A founder, because these vote in the meta group and the directory.
    let lost = usize::try_from(seed % 3).expect("a small number");
    let before = all.status(lost).await.expect("it answers");
    let held = held_groups(&before, before.node);
    let claim =
        format!("the lost node voted in shards, the directory and the meta group: {held:?}");
    let votes_in = |name: &&str| held.iter().any(|group| group.contains(name));
    scenario.record_coverage(claim, ["-s", "directory", "meta"].iter().all(votes_in));
    let label = format!("node {lost} is lost");
    scenario.fault(
        &label,
        &signal(&cluster, &scenario, lost, Signal::KILL).await,
    );
    let others: Vec<usize> = (0..4).filter(|node| *node != lost).collect();
    let living = all.only(&others);
    let restarted = others[usize::try_from(seed / 3 % 3).expect("a small number")];
    restart_during_replacement(&cluster, &scenario, restarted, before.node).await;
    until(&living, Demand::Settled, "three copies of everything").await;

    // The drain keeps replicas from returning before the old ones are deleted.
    let operate = async |verb: &str| {
        let path = format!("nodes/{}/{verb}", before.node);
        let done = || living.operate(0, Method::POST, &path);
        scenario.until(&path, STAGE_TIMEOUT, done).await;
    };
    operate("drain").await;
    let starting = cluster.command(&format!("dev node start {lost}"));
    let mut starting = tokio::process::Command::from(starting);
    // The command waits until the node is ready, which it is not while it is drained.
    let mut starting = starting.kill_on_drop(true).spawn().expect("pspd starts");
    scenario.healed(&label);
    let shards = held.iter().filter(|group| group.contains("-s")).count();
    let shards = f64::from(u32::try_from(shards).expect("a small number"));
    let has_deleted = || async { deleted_replicas(&all, lost).await >= shards };
    let what = "the node has deleted its replaced replicas";
    println!(
        "{what} after {:?}",
        scenario.until(what, STAGE_TIMEOUT, has_deleted).await
    );
    operate("undrain").await;
    assert!(starting.wait().await.expect("our child").success());
    until(&all, Demand::Tidy, "four nodes are even again").await;
    conclude(scenario, cluster).await;
}

/// Kills and starts a node when the replacement of the node id `lost` has begun.
async fn restart_during_replacement(
    cluster: &Cluster,
    scenario: &Scenario,
    node: usize,
    lost: u64,
) {
    let target = Target::of(cluster);
    let has_begun = || async {
        let view = target.status(node).await;
        view.is_some_and(|view| view.placement.iter().any(|it| it.is_moving()))
    };
    let took = scenario
        .until("the replacement begins", STAGE_TIMEOUT, has_begun)
        .await;
    println!("the replacement begins after {took:?}");
    // Until a replica is replaced, its group has no majority without this node.
    let label = format!("node {node} restarts");
    scenario.fault(&label, &signal(cluster, scenario, node, Signal::KILL).await);
    let witness = cluster
        .nodes()
        .into_iter()
        .map(|it| it.id)
        .filter(|it| *it != node);
    let mut left = 0;
    for witness in witness {
        let view = target.status(witness).await;
        left = left.max(view.map_or(0, |view| held_groups(&view, lost).len()));
    }
    scenario.record_coverage(
        format!("{label}: {left} replicas were not replaced yet"),
        left > 0,
    );
    cluster.dev_node("start", node);
    scenario.healed(&label);
}

/// The groups in which the node with this id votes.
fn held_groups(view: &ClusterStatus, id: u64) -> Vec<String> {
    let held = view.placement.iter().filter(|it| it.replicas.contains(&id));
    held.map(|it| it.group.clone()).collect()
}

/// The replicas that a node has deleted since its start.
async fn deleted_replicas(target: &Target, node: usize) -> f64 {
    let count = target.metric(node, "psp_replicas_deleted_total").await;
    count.unwrap_or(0.0)
}

async fn until(target: &Target, demand: Demand, what: &str) {
    let took = placement::until(target, demand, STAGE_TIMEOUT).await;
    println!("{what} after {:?}", took.expect(what));
}

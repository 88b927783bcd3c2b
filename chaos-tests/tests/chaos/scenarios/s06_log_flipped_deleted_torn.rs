//! Scenario 6: one node's log has a flipped byte, then another node's log lacks a segment. Each time, a second node is
//! killed as well. In a second test, the log ends with half a batch.
//!
//! A node with a damaged log may have lost entries that it had acknowledged. So it does not count towards a quorum, and
//! nothing is acknowledged while only one other node runs. When there is a quorum without it, the node is rebuilt from
//! the others under a new id. An entry that a crash cut in half was never acknowledged. That node starts as before,
//! votes and acknowledges.

use std::time::Duration;

use chaos_tests::faults::Fault as _;
use chaos_tests::faults::log::{DamagedLog, LogDamage, batches};
use chaos_tests::faults::process::PowerCut;
use chaos_tests::history::{Action, OperationOutcome};
use chaos_tests::rig::DATA_FOLDER;
use chaos_tests::scenario::Rules;
use chaos_tests::workload::Mix;
use rand::RngExt as _;

use crate::scenarios::play::Play;
use crate::scenarios::scenario_client::{SMALL_BYTES, ScenarioClient};

/// How long the load runs before a fault, and while one node is down.
const LOAD_TIME: Duration = Duration::from_secs(1);
/// Time until the last lease of a leader without a quorum is over, and requests in progress have ended.
const LEASE_END_TIME: Duration = Duration::from_millis(2500);
/// How long the damaged node and one other are the only ones that run.
const NO_QUORUM_TIME: Duration = Duration::from_secs(4);
/// Time limit for the rebuild of a damaged node, from when there is a quorum without it.
const REBUILD_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit for the start of a node whose log is intact.
const START_TIMEOUT: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root: make chaos"]
async fn a_node_with_a_damaged_log_neither_votes_nor_acknowledges_until_it_is_rebuilt() {
    let seed = kit::seed();
    let config = super::rig_config_with(seed, "cluster.rebuild=auto");
    // Without a quorum, the outcome of each write is unknown. Each session gets few of them, because the
    // linearizability check tries all their orders.
    let mix = Mix {
        rate: 60,
        sessions: 72,
        ..Mix::new(seed)
    };
    let mut play = Play::begin("6 damaged", config, Rules::default(), mix).await;
    let first = play.leader().await;
    let flipped = LogDamage::Flipped(play.random.random());
    for (node, harm) in [(first, flipped), ((first + 1) % 3, LogDamage::Deleted)] {
        damage_log_and_kill_another_node(&play, DamagedLog { node, damage: harm }).await;
    }
    play.finish().await;
}

/// Damages a node's log while a second node is down. Asserts that nothing is acknowledged until the second node is
/// back, and that the damaged one is rebuilt then.
async fn damage_log_and_kill_another_node(play: &Play, mut damage: DamagedLog) {
    let (node, other) = (damage.node, (damage.node + 2) % 3);
    play.scenario.until_passed(LOAD_TIME).await;
    let target = play.rig.target();
    let before = target.status(node).await.expect("it answers").node;
    play.rig.kill(node);
    play.inject(&mut damage);
    // The other two nodes acknowledge writes that the damaged one will not have.
    play.scenario.until_passed(LOAD_TIME).await;
    let mut killed = play.kill(other);
    play.rig.start_node(node);
    play.scenario.until_passed(LEASE_END_TIME).await;
    let from = play.scenario.history().now();
    play.scenario.until_passed(NO_QUORUM_TIME).await;
    let until = play.scenario.history().now();
    let log = play.rig.log(node);
    let reported = log.contains("this node's disk cannot be trusted");
    play.reached(format!("node {node} found its log damaged"), reported);
    let marker = play.rig.disk(node).path().join(DATA_FOLDER).join("rebuild");
    play.reached("it was not rebuilt without a quorum", marker.exists());
    play.heal(&mut killed);
    let rebuilt = || async { is_replaced(play, node, before).await };
    let what = "the damaged node has joined under a new id";
    let took = play.rig.until(what, REBUILD_TIMEOUT, rebuilt).await;
    println!("node {node} was rebuilt {took:?} after there was a quorum again");
    let kept = play
        .rig
        .disk(node)
        .files(&format!("{DATA_FOLDER}/damaged/log"), "watermark");
    assert_eq!(kept.len(), 1, "the old log is kept");
    play.until_serves().await;
    nothing_was_acknowledged(play, from, until);
}

/// Whether a node has joined under a new id and all nodes have removed its old id. Only then may another node fail.
async fn is_replaced(play: &Play, node: usize, before: u64) -> bool {
    let target = play.rig.target();
    for position in 0..play.rig.count() {
        let Some(status) = target.status(position).await else {
            return false;
        };
        let is_old = position == node && status.node == before;
        if is_old || status.nodes.iter().any(|known| known.id == before) {
            return false;
        }
    }
    play.rig.is_ready(node).await
}

/// Asserts that no request that began between two times of the history succeeded in that time. Local reads are
/// excluded, because they need no quorum.
fn nothing_was_acknowledged(play: &Play, from: u64, until: u64) {
    let mut requests = play.scenario.history().operations();
    let range = from..until;
    requests.retain(|it| range.contains(&it.start) && it.action != Action::ReadLocal);
    let answered = requests
        .iter()
        .find(|it| it.outcome == OperationOutcome::Ok && it.end <= until);
    assert!(answered.is_none(), "{answered:?}");
    let label = format!("{} requests were sent without a quorum", requests.len());
    play.reached(label, requests.len() > 50);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root: make chaos"]
async fn a_node_with_a_torn_log_end_starts_votes_and_acknowledges() {
    let play = Play::with_defaults("6 torn").await;
    let client = ScenarioClient::new(&play);
    let sessions = client.create_in_each_shard(None).await;
    let target = play.rig.target();
    for node in 0..play.rig.count() {
        play.scenario.until_passed(LOAD_TIME).await;
        let mut cut = PowerCut(vec![node]);
        play.inject(&mut cut);
        let complete = batches(play.rig.disk(node)).len();
        let mut torn = DamagedLog {
            node,
            damage: LogDamage::Torn,
        };
        play.inject(&mut torn);
        let torn_batches = batches(play.rig.disk(node)).len() - complete;
        play.reached(
            format!("node {node}'s log ends with half a batch"),
            torn_batches == 1,
        );
        cut.heal(&play.rig);
        let ready = || play.rig.is_ready(node);
        let what = "the node with a torn log end starts";
        let took = play.rig.until(what, START_TIMEOUT, ready).await;
        println!("node {node} started after {took:?}");
        let id = target.status(node).await.map(|status| status.node);
        assert_eq!(id, Some(u64::try_from(node).unwrap() + 1), "its id");
        play.until_serves().await;
        // With one of the other nodes down, nothing is acknowledged without this one.
        let mut killed = play.kill((node + 1) % 3);
        for session in sessions.values() {
            let put = client.ask(Action::Put, session, SMALL_BYTES).await;
            assert!(put.is_acknowledged(), "{put:?}");
        }
        play.heal(&mut killed);
        play.until_serves().await;
    }
    play.finish().await;
}

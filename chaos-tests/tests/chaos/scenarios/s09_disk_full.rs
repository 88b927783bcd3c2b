//! Scenario 9: the disk of one node is full, then the disks of a majority, then one disk has no free space at all. Each
//! time the space is freed again.
//!
//! One full disk of three refuses no write: its node just leads no shard. When the disks of a majority are full, a
//! write is answered at once with 507 or 503. As long as a disk has some of its reserve left, reads, deletions and
//! expiry continue, also at its own node. When there is space again, everything works as before, and no process has
//! ended.

use std::collections::BTreeMap;
use std::time::Duration;

use chaos_tests::faults::disk::FullDisk;
use chaos_tests::history::{Action, Operation, OperationOutcome, Shown};
use chaos_tests::scenario::Rules;
use chaos_tests::workload::Mix;

use crate::scenarios::play::Play;
use crate::scenarios::scenario_client::ScenarioClient;

/// Free bytes at which a node refuses writes and serves everything else. That is less than its reserve, a tenth of the
/// disk.
const BELOW_RESERVE: u64 = 120 << 20;
/// Free bytes at which nothing can be written.
const NO_SPACE: u64 = 1 << 20;
/// Time limit until a node reports that its disk is full, or has space again.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// Lifetime of sessions that are created before a fault and must expire during it.
const LIFETIME: Duration = Duration::from_secs(4);
/// Time limit until an expired session is gone. It covers its lifetime and the uncertainty of log time.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(7);
/// Sessions that are created while a disk has no free space.
const LARGE_SESSIONS: usize = 40;
/// Bytes of each.
const LARGE_BYTES: usize = 400_000;
/// How long the load continues on that disk afterwards.
const NO_SPACE_TIME: Duration = Duration::from_secs(3);
/// Time limit until a node writes again after its disk had no free space. RocksDB checks every 5 seconds.
const WRITE_TIMEOUT: Duration = Duration::from_secs(15);

/// Sessions that only this scenario uses: one of each kind in each shard, by the shard's group.
struct Sessions {
    kept: BTreeMap<String, String>,
    deleted: BTreeMap<String, String>,
    ending: BTreeMap<String, String>,
}

impl Sessions {
    async fn create(client: &ScenarioClient) -> Self {
        Self {
            kept: client.create_in_each_shard(None).await,
            deleted: client.create_in_each_shard(None).await,
            ending: client.create_in_each_shard(Some(LIFETIME)).await,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root: make chaos"]
async fn a_full_disk_refuses_writes_clearly_serves_the_rest_and_recovers_by_itself() {
    let seed = kit::seed();
    // Small logs, so that states are flushed and snapshots are taken while the disk has no space for them.
    let config = super::rig_config_with(seed, "storage.shard_log=1MiB");
    let mix = Mix {
        large_percent: 10,
        ending_percent: 30,
        delete_permille: 15,
        ..Mix::new(seed)
    };
    let play = Play::begin("9", config, Rules::default(), mix).await;
    let pids: Vec<i32> = (0..play.rig.count())
        .map(|node| play.rig.pid(node))
        .collect();
    let client = ScenarioClient::new(&play);
    let leader = play.leader().await;
    for nodes in [vec![leader], vec![leader, (leader + 1) % 3]] {
        check_below_reserve(&play, &client, &nodes).await;
    }
    check_without_space(&play, &client, leader).await;
    for (node, pid) in pids.into_iter().enumerate() {
        let same = play.rig.pid(node) == pid && play.rig.exit_status(node).is_none();
        assert!(same, "node {node} ended");
    }
    play.finish().await;
}

/// Fills the disks of some nodes up to their reserve, and checks what the cluster still serves.
async fn check_below_reserve(play: &Play, client: &ScenarioClient, nodes: &[usize]) {
    play.rig.until_balanced(Duration::from_secs(30)).await;
    let sessions = Sessions::create(client).await;
    let mut faults = fill(play, nodes, BELOW_RESERVE);
    until_known(play, nodes, 1.0).await;
    let leads_nothing = || async {
        let leaders = play.rig.target().leaders().await;
        leaders.values().all(|leads| !nodes.contains(leads))
    };
    let what = "only nodes with free space lead";
    play.rig.until(what, DETECTION_TIMEOUT, leads_nothing).await;
    let majority = nodes.len() * 2 > play.rig.count();
    if majority {
        // The leaders learn from the followers that their disks are full.
        let learned = || async { refused(play, client, &sessions).await > 0 };
        let what = "the leaders know that the other disks are full";
        play.rig.until(what, DETECTION_TIMEOUT, learned).await;
    }
    let from = play.scenario.history().now();
    let requested = sessions.kept.len() * play.rig.count();
    let refused = refused(play, client, &sessions).await;
    assert_eq!(refused, if majority { requested } else { 0 }, "{nodes:?}");
    delete_all(client, &sessions.deleted).await;
    for session in sessions.ending.values() {
        let gone = || async {
            let read = client.ask_at(nodes[0], Action::Read, session).await;
            matches!(read.shown, Some(Shown::Expired | Shown::Absent))
        };
        play.rig
            .until("the session ends", EXPIRY_TIMEOUT, gone)
            .await;
    }
    let until = play.scenario.history().now();
    for fault in &mut faults {
        play.heal(fault);
    }
    let took = until_known(play, nodes, 0.0).await;
    println!("nodes {nodes:?} report free space after {took:?}");
    until_written(play, client, &sessions.kept, DETECTION_TIMEOUT).await;
    check_only_writes_failed(play, from, until);
}

/// Writes each session once through each gateway. Returns how many writes were refused.
async fn refused(play: &Play, client: &ScenarioClient, sessions: &Sessions) -> usize {
    let mut refused = 0;
    for session in sessions.kept.values() {
        for gateway in 0..play.rig.count() {
            refused += written_or_refused(client, gateway, session).await;
        }
    }
    refused
}

/// Writes a session and reads it. The write must succeed or be refused because of a full disk. Returns 1 if it was
/// refused, else 0.
async fn written_or_refused(client: &ScenarioClient, gateway: usize, session: &str) -> usize {
    let put = client.ask_at(gateway, Action::Put, session).await;
    assert!(put.is_acknowledged() || says_full(&put), "{put:?}");
    let read = client.ask_at(gateway, Action::Read, session).await;
    assert_eq!(read.shown, Some(Shown::Done), "{read:?}");
    usize::from(says_full(&put))
}

/// Deletes the sessions, each through another gateway than the one before.
async fn delete_all(client: &ScenarioClient, sessions: &BTreeMap<String, String>) {
    for (number, session) in sessions.values().enumerate() {
        let delete = client.ask_at(number % 3, Action::Delete, session).await;
        assert!(delete.is_acknowledged(), "{delete:?}");
        let read = client.ask_at(number % 3, Action::Read, session).await;
        assert_eq!(read.shown, Some(Shown::Absent), "{read:?}");
    }
}

/// Leaves no free space on a node's disk. The node cannot apply committed entries then, and reads that need them wait.
async fn check_without_space(play: &Play, client: &ScenarioClient, node: usize) {
    play.rig.until_balanced(Duration::from_secs(30)).await;
    let kept = client.create_in_each_shard(None).await;
    let mut faults = fill(play, &[node], NO_SPACE);
    until_known(play, &[node], 1.0).await;
    let from = play.scenario.history().now();
    // Enough data in each shard that its state must be flushed.
    for _ in 0..LARGE_SESSIONS {
        client.ask(Action::Create, "", LARGE_BYTES).await;
    }
    play.scenario.until_passed(NO_SPACE_TIME).await;
    let missed = play.rig.log(node).matches("disk full").count();
    println!("node {node} had no space for a write or a snapshot {missed} times");
    play.reached("the node tried to write without free space", missed > 0);
    let until = play.scenario.history().now();
    for fault in &mut faults {
        play.heal(fault);
    }
    until_known(play, &[node], 0.0).await;
    let took = until_written(play, client, &kept, WRITE_TIMEOUT).await;
    println!("node {node} accepts writes {took:?} after there is free space");
    play.until_serves().await;
    check_refusals(play, from, until);
}

fn fill(play: &Play, nodes: &[usize], leave: u64) -> Vec<FullDisk> {
    let full = |node: &usize| FullDisk { node: *node, leave };
    let mut faults: Vec<FullDisk> = nodes.iter().map(full).collect();
    for fault in &mut faults {
        play.inject(fault);
    }
    faults
}

/// Waits until these nodes report that their disks are full (`short` is 1) or have space (0). Returns how long that
/// took.
async fn until_known(play: &Play, nodes: &[usize], short: f64) -> Duration {
    let known = || async {
        for node in nodes {
            let reported = play.rig.target().metric(*node, "psp_disk_short").await;
            if reported != Some(short) {
                return false;
            }
        }
        true
    };
    play.rig
        .until(
            "the nodes report the state of their disks",
            DETECTION_TIMEOUT,
            known,
        )
        .await
}

/// Waits until each session accepts a write through each gateway. Returns how long that took.
async fn until_written(
    play: &Play,
    client: &ScenarioClient,
    sessions: &BTreeMap<String, String>,
    limit: Duration,
) -> Duration {
    let written = || async {
        for session in sessions.values() {
            for gateway in 0..play.rig.count() {
                let put = client.ask_at(gateway, Action::Put, session).await;
                if !put.is_acknowledged() {
                    return false;
                }
            }
        }
        true
    };
    play.rig.until("writes are accepted", limit, written).await
}

/// Asserts for all requests that began and ended between two times: no read and no deletion failed, and each failed
/// write has a clear answer.
fn check_only_writes_failed(play: &Play, from: u64, until: u64) {
    check_refusals(play, from, until);
    for operation in within(play, from, until) {
        let must_succeed = matches!(
            operation.action,
            Action::Read | Action::ReadLocal | Action::Delete
        );
        assert!(
            !must_succeed || operation.outcome == OperationOutcome::Ok,
            "{operation:?}"
        );
    }
}

/// Asserts for all requests that began and ended between two times: each failure has a status and a code that say so.
fn check_refusals(play: &Play, from: u64, until: u64) {
    let mut answers = BTreeMap::new();
    for operation in within(play, from, until) {
        if operation.outcome == OperationOutcome::Ok {
            continue;
        }
        let answer = (operation.action, operation.status, operation.code.clone());
        *answers.entry(answer).or_insert(0) += 1;
        let clear = matches!(operation.status, Some(503 | 507)) && operation.code.is_some();
        assert!(
            clear && operation.outcome == OperationOutcome::Fail,
            "{operation:?}"
        );
    }
    println!("failed: {answers:?}");
}

/// The operations that began and ended between two times of the history.
fn within(play: &Play, from: u64, until: u64) -> Vec<Operation> {
    let mut operations = play.scenario.history().operations();
    operations.retain(|operation| operation.start >= from && operation.end <= until);
    operations
}

/// Whether a request was refused because of a full disk.
fn says_full(operation: &Operation) -> bool {
    operation.status == Some(507) && operation.code.as_deref() == Some("storage_full")
}

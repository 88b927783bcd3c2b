//! Scenario 7: bytes of a node's stored state are flipped. First in the tables of a replica, then in its blob files,
//! and both are read at once. Then in blob files of another node that has their values in memory.
//!
//! A read returns the data that was written or an error, never anything else: the checkers know each byte. The node
//! rebuilds the damaged replica from another node without help. A scrub finds damage that no read meets.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use chaos_tests::faults::Injected;
use chaos_tests::history::{Action, Operation, OperationOutcome};
use chaos_tests::rig::DATA_FOLDER;
use chaos_tests::rig::image::flip;
use chaos_tests::scenario::Rules;
use chaos_tests::workload::Mix;
use futures::future::join_all;
use kit::SHARDS;
use model::status::GroupStatus;
use rand::RngExt as _;

use crate::scenarios::play::Play;
use crate::scenarios::scenario_client::ScenarioClient;

/// Sessions in each shard that do not change.
const COLD_SESSIONS: usize = 9;
/// Bytes of each. Together they make a shard purge its log, so that its state is in tables.
const COLD_BYTES: usize = 200_000;
/// Sessions that are created or read at a time.
const CONCURRENCY: usize = 4;
/// Time limit until these sessions are in tables.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(15);
/// Time limit for the rebuild of a replica.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit for a scrub that was requested.
const SCRUB_TIMEOUT: Duration = Duration::from_secs(20);
/// Distance in bytes between flipped bytes in files that are read at once. It is small, so that reads meet the damage.
const HOT_FLIP_INTERVAL: u64 = 8 << 10;
/// The same in files that are not read.
const COLD_FLIP_INTERVAL: u64 = 512 << 10;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root: make chaos"]
async fn damaged_state_is_never_served_and_is_rebuilt_from_another_node() {
    let seed = kit::seed();
    let config = super::rig_config_with(seed, "storage.shard_log=1MiB");
    let mut play = Play::begin("7", config, Rules::default(), Mix::new(seed)).await;
    let client = ScenarioClient::new(&play);
    let cold = store_cold(&play, &client).await;
    let hot = play.leader().await;
    for kind in [".sst", ".blob"] {
        check_damage_that_is_read(&mut play, &client, hot, kind, &cold).await;
        play.until_serves().await;
    }
    check_damage_that_is_scrubbed(&mut play, &client, (hot + 1) % 3, &cold).await;
    for node in 0..play.rig.count() {
        let read = read_all(&client, node, &cold, Action::Read).await;
        let wrong = read
            .iter()
            .find(|read| read.outcome != OperationOutcome::Ok);
        assert!(wrong.is_none(), "{wrong:?}");
    }
    play.until_serves().await;
    play.finish().await;
}

/// Flips bytes in files of one kind while their node is down, and reads all sessions until the node has rebuilt the
/// replica.
async fn check_damage_that_is_read(
    play: &mut Play,
    client: &ScenarioClient,
    node: usize,
    kind: &str,
    cold: &[String],
) {
    let reports = |play: &Play| play.rig.log(node).matches("a replica is damaged").count();
    let before = reports(play);
    let mut killed = play.kill(node);
    let files = files_of_largest_group(play, node, kind);
    flip_some(play, node, &files, HOT_FLIP_INTERVAL);
    play.heal(&mut killed);
    let (mut errors, mut correct) = (0, 0);
    let from = tokio::time::Instant::now();
    while play.metric(node, "psp_replica_repairs_total").await < 1.0 {
        let late = from.elapsed() > REPAIR_TIMEOUT;
        assert!(
            !late,
            "the replica is not rebuilt within {REPAIR_TIMEOUT:?}"
        );
        for action in [Action::ReadLocal, Action::Read] {
            for read in read_all(client, node, cold, action).await {
                match read.outcome {
                    OperationOutcome::Ok => correct += 1,
                    OperationOutcome::Fail | OperationOutcome::Unknown => errors += 1,
                }
            }
        }
    }
    println!(
        "node {node} was rebuilt after {:?}; {correct} reads correct, {errors} failed",
        from.elapsed()
    );
    until_no_replica_in_repair(play, node).await;
    play.reached(
        format!("damage in {kind} files was found"),
        reports(play) > before,
    );
    play.reached("a damaged node was read", correct + errors >= cold.len());
}

/// Flips bytes of values that a node has in memory, so that reads do not meet the damage. A scrub must find it.
async fn check_damage_that_is_scrubbed(
    play: &mut Play,
    client: &ScenarioClient,
    node: usize,
    cold: &[String],
) {
    // The load has values in the same files, and its writes cause compactions. Either could meet the damage first.
    let pause = play.scenario.pause_loads().await;
    let read = read_all(client, node, cold, Action::ReadLocal).await;
    let correct = read
        .iter()
        .filter(|read| read.outcome == OperationOutcome::Ok)
        .count();
    play.reached("values are in memory", correct == cold.len());
    let before = play.metric(node, "psp_replica_repairs_total").await;
    let values = files_of_largest_group(play, node, ".blob");
    flip_some(play, node, &values, COLD_FLIP_INTERVAL);
    let found = scrub(play, node).await;
    drop(pause);
    println!("node {node}: a scrub found {found} damaged places");
    play.reached("a scrub found cold damage", found > 0.0);
    let repaired = || async { play.metric(node, "psp_replica_repairs_total").await > before };
    let what = "the replica is rebuilt";
    let took = play.rig.until(what, REPAIR_TIMEOUT, repaired).await;
    println!("node {node} was rebuilt {took:?} later");
    until_no_replica_in_repair(play, node).await;
    let second = scrub(play, node).await;
    assert_eq!(second - found, 0.0, "a second pass finds nothing");
}

/// Creates the cold sessions, and waits until every node has them in tables and blob files, and no longer in its log.
async fn store_cold(play: &Play, client: &ScenarioClient) -> Vec<String> {
    let mut cold = Vec::new();
    let mut of_shard: BTreeMap<String, usize> = BTreeMap::new();
    while of_shard.len() < usize::from(SHARDS) || of_shard.values().any(|it| *it < COLD_SESSIONS) {
        let created = (0..CONCURRENCY).map(|_| client.create(COLD_BYTES, None));
        for (group, session) in join_all(created).await {
            *of_shard.entry(group).or_default() += 1;
            cold.push(session);
        }
    }
    let target = play.rig.target();
    let stored = || async {
        for node in 0..play.rig.count() {
            let Some(status) = target.status(node).await else {
                return false;
            };
            let mut shards = status.groups.iter();
            let is_cold = |it: &GroupStatus| it.snapshot_index > 0 && it.log_bytes <= 1 << 20;
            if shards.any(|it| it.is_shard() && !is_cold(it)) {
                return false;
            }
        }
        true
    };
    play.rig
        .until("states are stored", FLUSH_TIMEOUT, stored)
        .await;
    cold
}

/// Reads all sessions through one node, and asserts that no answer has wrong data.
async fn read_all(
    client: &ScenarioClient,
    node: usize,
    sessions: &[String],
    action: Action,
) -> Vec<Operation> {
    let mut read = Vec::new();
    for some in sessions.chunks(CONCURRENCY) {
        let asks = some
            .iter()
            .map(|session| client.ask_at(node, action, session));
        read.extend(join_all(asks).await);
    }
    for operation in &read {
        assert_eq!(operation.broken, None, "{operation:?}");
    }
    read
}

/// The files of one kind in the current state of the shard that has most bytes in such files.
fn files_of_largest_group(play: &Play, node: usize, kind: &str) -> Vec<PathBuf> {
    let disk = play.rig.disk(node);
    let groups = disk.path().join(DATA_FOLDER).join("groups");
    let mut all = disk.files(&format!("{DATA_FOLDER}/groups"), kind);
    all.retain(|path| path.to_string_lossy().contains("/tablet-"));
    let group = |path: &Path| {
        path.strip_prefix(&groups)
            .ok()?
            .iter()
            .next()
            .map(std::ffi::OsStr::to_owned)
    };
    let bytes = |of: &PathBuf| -> u64 {
        let same = all.iter().filter(|path| group(path) == group(of));
        same.map(|path| size(path)).sum()
    };
    let largest = all
        .iter()
        .max_by_key(|path| bytes(path))
        .and_then(|path| group(path));
    all.iter()
        .filter(|path| group(path) == largest)
        .cloned()
        .collect()
}

/// Flips one random byte in every `every` bytes of each file, in the part before its index.
fn flip_some(play: &mut Play, node: usize, files: &[PathBuf], every: u64) {
    let mut flipped = Ok(0_u32);
    for file in files {
        let data = size(file) * 2 / 3;
        for from in (0..data).step_by(usize::try_from(every).expect("a small number")) {
            let within = every.min(data - from);
            let at = from + play.random.random_range(0..within);
            flipped = flipped.and_then(|count| flip(file, at).map(|()| count + 1));
        }
    }
    let kind = files
        .first()
        .and_then(|file| file.extension())
        .unwrap_or_default();
    let label = format!(
        "{} bytes of node {node}'s {} files are flipped",
        flipped.as_ref().map_or_else(String::clone, u32::to_string),
        kind.display()
    );
    let injected = match flipped {
        Ok(0) => Injected::Skipped("no file to change".to_owned()),
        Ok(_) => Injected::Installed,
        Err(why) => Injected::Indeterminate(why),
    };
    println!("{label}: {injected:?}");
    play.scenario.fault(&label, &injected);
}

/// Starts a scrub on a node and waits for its end. Returns the damaged places found since the node started.
async fn scrub(play: &Play, node: usize) -> f64 {
    let url = format!("{}/admin/v1/scrub", play.rig.nodes()[node].admin);
    let passes = async || {
        let page = play
            .rig
            .target()
            .admin_page(node, "/admin/v1/scrub")
            .await?;
        let page: serde_json::Value = serde_json::from_str(&page).ok()?;
        page["passes"].as_u64()
    };
    let before = passes().await.expect("the node reports its scrubs");
    let asked = play.rig.http().post(&url).send().await;
    assert!(asked.is_ok_and(|answer| answer.status() == 202));
    let ended = || async { passes().await.is_some_and(|now| now > before) };
    play.rig.until("a pass ends", SCRUB_TIMEOUT, ended).await;
    play.metric(node, "psp_scrub_damage_total").await
}

async fn until_no_replica_in_repair(play: &Play, node: usize) {
    let repaired = || async {
        let target = play.rig.target();
        target.metric(node, "psp_replicas_in_repair").await == Some(0.0)
    };
    play.rig
        .until("no replica is damaged", REPAIR_TIMEOUT, repaired)
        .await;
}

fn size(path: &Path) -> u64 {
    std::fs::metadata(path).map_or(0, |found| found.len())
}

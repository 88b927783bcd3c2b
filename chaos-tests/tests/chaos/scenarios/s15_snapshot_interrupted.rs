//! Scenario 15: a node was down for so long that the others have purged the log entries that it lacks. So it gets
//! snapshots, over a slow link.
//!
//! During that time:
//! - the node is killed in the middle of the transfer, and a received file is damaged;
//! - a file of a sender's snapshot is damaged;
//! - a sender is killed;
//! - the node is killed again, while it installs a snapshot.
//!
//! A replica has all of a snapshot or nothing of it. Received files are not sent again. In the end all replicas are
//! equal.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use chaos_tests::faults::disk::FlippedByte;
use chaos_tests::faults::network::Links;
use chaos_tests::faults::process::Killed;
use chaos_tests::rig::DATA_FOLDER;
use chaos_tests::rig::link::LinkSpec;
use chaos_tests::scenario::Rules;
use futures::future::join_all;
use kit::SHARDS;
use model::id::GroupId;
use rand::RngExt as _;

use crate::scenarios::play::Play;
use crate::scenarios::scenario_client::ScenarioClient;
use crate::small_mix_at;

/// Size in bytes of a session that is created while the node is down.
const SESSION_BYTES: usize = 16_000;
/// The least bytes of such a session in the log, where it is compressed.
const LOGGED_BYTES: u64 = 8_000;
/// Sessions that are created at a time.
const CONCURRENCY: usize = 6;
/// Bytes written to each shard's log, so that it must be purged.
const WRITTEN_BYTES: u64 = 2_000_000;
/// Time limit for that purge.
const PURGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The log size in bytes from which a shard purges its log.
const PURGE_BYTES: u64 = 1 << 20;
/// Time in which a purge that has begun ends.
const PURGE_TIME: Duration = Duration::from_millis(1500);
/// How often the test checks whether all logs are purged.
const PURGE_CHECKS: usize = 5;
/// Bytes per second on the links to the node while it gets snapshots.
const RATE: u64 = 2_000_000;
/// The most bytes that wait for such a link.
const QUEUE: u64 = 64 << 10;
/// Bytes that the node has received when it is killed.
const RECEIVED_BYTES: u64 = 2_000_000;
/// Bytes that it receives after that, before a sender is killed.
const MORE_BYTES: u64 = 500_000;
/// Time limit for each of these steps.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the sender is down.
const DOWN_TIME: Duration = Duration::from_millis(1500);

/// The node that was down, and what the test knows about it.
struct Behind {
    node: usize,
    /// The index of the last log entry that it had, by group.
    had: BTreeMap<String, u64>,
    /// The lowest index that the other nodes' snapshots cover, by group.
    offered: BTreeMap<String, u64>,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root: make chaos"]
async fn an_interrupted_snapshot_changes_nothing_and_its_transfer_continues() {
    let seed = kit::seed();
    let config = super::rig_config_with(seed, "storage.shard_log=1MiB");
    // Few writes, so that the snapshots that are sent stay the newest ones.
    let mix = small_mix_at(seed, 40);
    let mut play = Play::begin("15", config, Rules::default(), mix).await;
    let client = ScenarioClient::new(&play);
    let node = play.random.random_range(0..3);
    let (first, second) = ((node + 1) % 3, (node + 2) % 3);
    let mut away = Killed(vec![node]);
    let had = last_indexes(&play, node).await;
    play.inject(&mut away);
    let offered = until_purged(&play, &client, [first, second]).await;
    let behind = Behind { node, had, offered };
    let mut slow = slow_link(node);
    play.inject(&mut slow);
    flip_at_sender(&mut play, second).await;
    play.heal(&mut away);

    let staged = kill_during_transfer(&mut play, &behind).await;
    check_transfer_continues(&play, &behind, &staged).await;
    kill_sender(&play, &behind, first).await;
    kill_during_installation(&play, &behind).await;
    play.heal(&mut slow);
    play.until_serves().await;
    check_all_installed(&play, &behind, second).await;
    play.finish().await;
}

/// The index of the last log entry of each shard on a node.
async fn last_indexes(play: &Play, node: usize) -> BTreeMap<String, u64> {
    let status = play.rig.target().status(node).await.expect("it answers");
    let shards = status.groups.into_iter();
    let shards = shards.filter(|it| it.is_shard());
    shards.map(|it| (it.group, it.last_index)).collect()
}

/// Creates sessions until each shard has written much more than its log keeps, and waits until both nodes have purged
/// their logs. Returns the lowest index that their snapshots cover, by group.
async fn until_purged(
    play: &Play,
    client: &ScenarioClient,
    nodes: [usize; 2],
) -> BTreeMap<String, u64> {
    let mut written: BTreeMap<String, u64> = BTreeMap::new();
    while written.len() < usize::from(SHARDS)
        || written.values().any(|bytes| *bytes < WRITTEN_BYTES)
    {
        let created = (0..CONCURRENCY).map(|_| client.create(SESSION_BYTES, None));
        for (group, _) in join_all(created).await {
            *written.entry(group).or_default() += LOGGED_BYTES;
        }
    }
    let done = || async { purged(play, &written, nodes).await.is_some() };
    for _ in 0..PURGE_CHECKS {
        play.rig.until("logs are purged", PURGE_TIMEOUT, done).await;
        // If a snapshot is being taken, it will replace the existing one.
        play.scenario.until_passed(PURGE_TIME).await;
        if let Some(offered) = purged(play, &written, nodes).await {
            println!("logs are purged after {written:?}");
            return offered;
        }
    }
    unreachable!("the logs are purged again and again");
}

/// Returns the lowest index that the snapshots of both nodes cover, by group. Returns nothing if a log still has all
/// that was written, or is large enough to be purged again.
async fn purged(
    play: &Play,
    written: &BTreeMap<String, u64>,
    nodes: [usize; 2],
) -> Option<BTreeMap<String, u64>> {
    let mut offered: BTreeMap<String, u64> = BTreeMap::new();
    for node in nodes {
        for group in play.rig.target().status(node).await?.groups {
            let Some(written) = written.get(&group.group) else {
                continue;
            };
            if group.log_bytes >= (*written).min(PURGE_BYTES) {
                return None;
            }
            let least = offered.entry(group.group).or_insert(u64::MAX);
            *least = group.snapshot_index.min(*least);
        }
    }
    (offered.len() == usize::from(SHARDS)).then_some(offered)
}

/// Slow links from the other nodes to this one.
fn slow_link(node: usize) -> Links {
    let spec = LinkSpec {
        rate: Some(RATE),
        queue: QUEUE,
        ..LinkSpec::default()
    };
    let others = (0..3).filter(|other| *other != node);
    let links = others.map(|other| (other, node)).collect();
    Links::new(format!("slow links to node {node}"), links, spec)
}

/// Flips a byte in a snapshot file that a node is going to send. The file is not shared with the state that the node
/// serves.
async fn flip_at_sender(play: &mut Play, sender: usize) {
    let status = play.rig.target().status(sender).await.expect("it answers");
    let led = status.groups.into_iter();
    let led = led.filter(|it| it.leader == Some(status.node) && it.is_shard());
    // The shard with the smallest log is purged last, so its snapshot stays the newest.
    let chosen = led.min_by_key(|it| it.log_bytes);
    let group = chosen.expect("each of the two nodes leads a shard").group;
    let mut files = group_files(play, sender);
    files.retain(|path| {
        let text = path.to_string_lossy();
        is_of(path, &group) && text.contains("/snapshot-") && text.contains("/MANIFEST-")
    });
    let newest = files
        .into_iter()
        .max_by_key(|path| fs::metadata(path).and_then(|found| found.modified()).ok());
    let file = newest.expect("it has a snapshot");
    let offset = play.random.random_range(0..size(&file));
    let mut rot = FlippedByte {
        node: sender,
        file,
        offset,
    };
    play.inject(&mut rot);
}

/// Kills the node when it has received a part of the snapshots, and flips a byte in one received file. Returns the
/// other received files with their sizes.
async fn kill_during_transfer(play: &mut Play, behind: &Behind) -> BTreeMap<PathBuf, u64> {
    let node = behind.node;
    let some = || async { total(&staged(play, node)) > RECEIVED_BYTES };
    play.rig
        .until("a part of the snapshots has arrived", STEP_TIMEOUT, some)
        .await;
    let mut killed = play.kill(node);
    let mut received = staged(play, node);
    println!(
        "{} bytes in {} files had arrived",
        total(&received),
        received.len()
    );
    let largest = received.iter().max_by_key(|(_, bytes)| **bytes);
    let (file, bytes) = largest
        .map(|(file, bytes)| (file.clone(), *bytes))
        .expect("a file");
    let mut rot = FlippedByte {
        node,
        file: file.clone(),
        offset: play.random.random_range(0..bytes),
    };
    play.inject(&mut rot);
    play.heal(&mut killed);
    // All files of the damaged file's group may be sent again.
    received.retain(|path, _| path.parent() != file.parent());
    received
}

/// Waits until the transfer continues, and asserts that most of the files received before are not sent again.
async fn check_transfer_continues(play: &Play, behind: &Behind, before: &BTreeMap<PathBuf, u64>) {
    let node = behind.node;
    let from = total(&staged(play, node));
    let more = || async {
        check_all_or_nothing(play, behind).await;
        let now = staged(play, node);
        total(&now) > from + MORE_BYTES || !installed(play, behind).await.is_empty()
    };
    play.rig
        .until("the transfer continues", STEP_TIMEOUT, more)
        .await;
    let (received, installed) = (staged(play, node), installed(play, behind).await);
    let is_kept = |(path, bytes): &(&PathBuf, &u64)| {
        let now = received
            .get(*path)
            .or_else(|| received.get(&path.with_extension("")));
        let used = installed.iter().any(|group| is_of(path, group));
        used || now.is_some_and(|now| now >= *bytes)
    };
    let kept: u64 = before.iter().filter(is_kept).map(|(_, bytes)| bytes).sum();
    println!(
        "{kept} of {} bytes that had arrived were kept",
        total(before)
    );
    play.reached(
        "bytes had arrived before the node was killed",
        total(before) > MORE_BYTES,
    );
    // One sender finds its file damaged, so a part of that group is sent again.
    assert!(kept * 2 >= total(before), "{before:?} {received:?}");
}

/// Kills a sender during the transfer, and restarts it.
async fn kill_sender(play: &Play, behind: &Behind, sender: usize) {
    let unfinished = total(&staged(play, behind.node)) > 0;
    play.reached("a sender was killed during the transfer", unfinished);
    let mut killed = play.kill(sender);
    play.scenario.until_passed(DOWN_TIME).await;
    check_all_or_nothing(play, behind).await;
    play.heal(&mut killed);
}

/// Kills the node while it installs a snapshot, and restarts it.
async fn kill_during_installation(play: &Play, behind: &Behind) {
    let node = behind.node;
    let groups = play.rig.disk(node).path().join(DATA_FOLDER).join("groups");
    let installs = || async { is_installing(&groups) };
    play.rig
        .until("the node installs a snapshot", STEP_TIMEOUT, installs)
        .await;
    let mut killed = play.kill(node);
    play.reached(
        "the node was killed while it installed",
        is_installing(&groups),
    );
    play.heal(&mut killed);
    let answers = || async { play.rig.target().status(node).await.is_some() };
    play.rig
        .until("the node answers again", STEP_TIMEOUT, answers)
        .await;
    check_all_or_nothing(play, behind).await;
}

/// Waits until the node has all shards, and until the sender has found its damaged file.
async fn check_all_installed(play: &Play, behind: &Behind, sender: usize) {
    let all = || async { installed(play, behind).await.len() == behind.had.len() };
    play.rig
        .until("the node has all shards", STEP_TIMEOUT, all)
        .await;
    let log = play.rig.log(behind.node);
    let count = log.matches("snapshot installed").count();
    println!("{count} snapshots were installed");
    play.reached(
        "each shard was installed from a snapshot",
        count >= behind.had.len(),
    );
    let found = || async { play.metric(sender, "psp_scrub_damage_total").await > 0.0 };
    let what = "the sender finds its damaged file";
    play.rig.until(what, STEP_TIMEOUT, found).await;
}

/// Asserts that each replica of the node is at the state that it had, or at one that a snapshot covers, and never in
/// between.
async fn check_all_or_nothing(play: &Play, behind: &Behind) {
    let Some(status) = play.rig.target().status(behind.node).await else {
        return;
    };
    for group in status.groups {
        let Some(had) = behind.had.get(&group.group) else {
            continue;
        };
        let (applied, offered) = (group.applied_index, behind.offered[&group.group]);
        assert!(
            applied <= *had || applied >= offered,
            "{} is at {applied}; it had {had}, and snapshots cover {offered}",
            group.group
        );
    }
}

/// The shards that the node has installed from a snapshot.
async fn installed(play: &Play, behind: &Behind) -> Vec<String> {
    let status = play.rig.target().status(behind.node).await;
    let groups = status.into_iter().flat_map(|status| status.groups);
    let offered = |group: &str| behind.offered.get(group);
    groups
        .filter(|it| offered(&it.group).is_some_and(|offered| it.applied_index >= *offered))
        .map(|it| it.group)
        .collect()
}

fn group_files(play: &Play, node: usize) -> Vec<PathBuf> {
    let folder = format!("{DATA_FOLDER}/groups");
    play.rig.disk(node).files(&folder, "")
}

/// The received snapshot files on a node that are not installed yet, with their sizes.
fn staged(play: &Play, node: usize) -> BTreeMap<PathBuf, u64> {
    let files = group_files(play, node);
    let staged = files
        .into_iter()
        .filter(|path| path.to_string_lossy().contains("/staging/"));
    staged.map(|path| (path.clone(), size(&path))).collect()
}

fn total(files: &BTreeMap<PathBuf, u64>) -> u64 {
    files.values().sum()
}

/// Whether a group has another state beside the one that it serves. That is so while it installs a snapshot.
fn is_installing(groups: &Path) -> bool {
    let names = |path: &Path| {
        let entries = fs::read_dir(path).into_iter().flatten().flatten();
        entries.map(|entry| entry.path()).collect::<Vec<_>>()
    };
    names(groups).iter().any(|group| {
        let inside = names(group);
        let named = |start: &str| {
            let starts = |path: &&PathBuf| {
                let name = path.file_name().and_then(|name| name.to_str());
                name.is_some_and(|name| name.starts_with(start))
            };
            inside.iter().filter(starts).count()
        };
        named("arriving") > 0 || named("tablet-") > 1
    })
}

/// Whether a file is below the folder of a group.
fn is_of(path: &Path, group: &str) -> bool {
    let mut folders = path.iter().filter_map(|name| name.to_str());
    folders.any(|name| {
        let raw = u32::from_str_radix(name, 16).ok();
        let found = raw.and_then(GroupId::from_raw);
        name.len() == 8 && found.is_some_and(|found| found.to_string() == group)
    })
}

fn size(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |found| found.len())
}

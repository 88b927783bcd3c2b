//! Backs up many sessions while others are written, and restores them into a cluster of one node and one of five.
//! `make million` measures this alone on the machine. `SESSIONS` sets the number.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chaos_tests::run::{create_sessions, fill_sessions, start};
use kit::{Cluster, variable};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::{PSPD, dev, start_balanced};

/// Number of clients that write without a pause, and the sessions of each. A single session could not remember so many
/// requests.
const WRITERS: usize = 32;
const SESSIONS_OF_EACH: usize = 64;
/// How long the speed is measured before and after a backup. It is long enough to include the disk's own maintenance.
const MEASURE_TIME: Duration = Duration::from_secs(90);

/// Starts clients that write these sessions in turn and count their writes.
fn writers(cluster: &Cluster, sessions: &[String], done: &Arc<AtomicU64>) -> JoinSet<()> {
    let (nodes, api_key) = (cluster.nodes(), cluster.api_key());
    let writer = |(place, own): (usize, &[String])| {
        let (http, done, api_key) = (cluster.http.clone(), Arc::clone(done), api_key.clone());
        let (gateway, own) = (nodes[place % nodes.len()].http.clone(), own.to_vec());
        async move {
            for (number, session) in own.iter().cycle().enumerate() {
                let url = format!("{gateway}/api/v2/sessions/{session}");
                let put = http.put(url).bearer_auth(&api_key);
                let put = put.header("content-type", "application/json");
                let put = put.header("prefer", "return=minimal");
                let body = format!(r#"{{"name":"write {number}"}}"#);
                let answer = put.body(body).send().await.expect("an answer");
                assert!(answer.status().is_success(), "{}", answer.status());
                done.fetch_add(1, Ordering::Relaxed);
            }
        }
    };
    sessions
        .chunks(SESSIONS_OF_EACH)
        .enumerate()
        .map(writer)
        .collect()
}

/// Runs `pspd` against a cluster, and returns the JSON that it prints. The lowest priority keeps it from slowing the
/// nodes down, as if it ran on another machine.
async fn run_pspd(cluster: &Cluster, line: &[&str]) -> Value {
    let mut command = tokio::process::Command::new("nice");
    command.args(["-n", "19", PSPD]).args(line);
    let done = command
        .env("PSP_DATA", cluster.folder())
        .output()
        .await
        .unwrap();
    assert!(done.status.success(), "{line:?}: {done:?}");
    serde_json::from_slice(&done.stdout).expect("it prints JSON")
}

/// The number of writes a second during an operation, and the result of the operation.
async fn speed<T>(done: &AtomicU64, during: impl Future<Output = T>) -> (f64, T) {
    let (from, before) = (Instant::now(), done.load(Ordering::Relaxed));
    let came = during.await;
    let writes = u32::try_from(done.load(Ordering::Relaxed) - before).expect("fewer");
    (f64::from(writes) / from.elapsed().as_secs_f64(), came)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs 30 GB of disk and half an hour: `make million` runs it"]
async fn a_backup_slows_writes_little_and_is_restored_into_one_node_and_into_five() {
    let count = variable("SESSIONS").unwrap_or(1_000_000);
    let [place, again] = [0, 1].map(|_| tempfile::tempdir().expect("a folder"));
    let began = Instant::now();
    let tell = |what: &str| println!("{:>5} s: {what}", began.elapsed().as_secs());
    let mut cluster = start_balanced(dev()).await;
    fill_sessions(&cluster, count, 256).await;
    tell(&format!("{count} sessions"));
    let written = create_sessions(&cluster, WRITERS * SESSIONS_OF_EACH, None).await;
    let done = Arc::new(AtomicU64::new(0));
    let mut writers = writers(&cluster, &written, &done);
    let rest = || sleep_until(Instant::now() + MEASURE_TIME);
    let to = place.path().to_str().expect("a path");
    let create = ["backup", "create", "--to", to, "-o", "json"];
    let (before, ()) = speed(&done, rest()).await;
    let (during, made) = speed(&done, run_pspd(&cluster, &create)).await;
    let (after, ()) = speed(&done, rest()).await;
    tell(&format!("backed up: {made}"));
    println!("writes a second: {before:.0} before, {during:.0} meanwhile, {after:.0} after");
    let (next, more) = speed(&done, run_pspd(&cluster, &create)).await;
    tell(&format!(
        "once more, {next:.0} writes a second meanwhile: {more}"
    ));
    writers.shutdown().await;
    let verify = ["backup", "verify", "--from", to, "-o", "json"];
    assert_eq!(
        run_pspd(&cluster, &verify).await["content"],
        more["content"]
    );
    tell("verified");
    let least = u64::try_from(count).expect("fits");
    assert!(more["sessions"].as_u64().is_some_and(|all| all >= least));
    for nodes in [1, 5] {
        let mut other = start(dev().with_nodes(nodes).with_master_key_of(cluster.folder())).await;
        let restored: Value = run_pspd(&other, &["backup", "restore", "--from", to]).await;
        tell(&format!("restored into {nodes} nodes: {restored}"));
        let to = again.path().join(nodes.to_string());
        let to = to.to_str().expect("a path");
        let create = ["backup", "create", "--to", to, "-o", "json"];
        assert_eq!(run_pspd(&other, &create).await["content"], more["content"]);
        tell("the same content");
        other.stop().await;
    }
    cluster.stop().await;
    let quiet = f64::midpoint(before, after);
    kit::aim_at_least(
        "share of the writes that continue in a backup",
        during / quiet,
        0.8,
    );
}

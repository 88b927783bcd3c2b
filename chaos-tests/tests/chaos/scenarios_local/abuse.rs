//! Scenario 17: some clients abuse one gateway, on purpose or by mistake. Other clients are served as before, and no
//! process ends or grows too large.
//!
//! Six kinds of abuse run at once:
//! - a flood of ten times the other clients' load,
//! - connections that send one byte a second,
//! - HTTP/2 streams that are reset as soon as they are open,
//! - small bodies that decompress into large ones,
//! - large uploads that never end,
//! - event streams that are never read, of a session that is written all the time.
//!
//! Abuse that needs an API key uses the key of one tenant; the other clients belong to another tenant. A separate test,
//! which `make measure` runs, checks that the other clients' 99th percentile at most doubles.

use std::io::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::Duration;

use chaos_tests::faults::Injected;
use chaos_tests::scenario::{Rules, Scenario};
use chaos_tests::target::Target;
use chaos_tests::workload::client;
use flate2::Compression;
use flate2::write::GzEncoder;
use kit::resources::{MIB, memory};
use kit::seed;
use rustix::process::Signal;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::runtime::Builder;
use tokio::task::JoinSet;
use tokio::time::{interval, timeout};
use tokio_util::sync::CancellationToken;

use super::{cluster, conclude, signal_took_effect};
use crate::small_mix_at;

/// Operations per second of the other clients.
const RATE: u32 = 60;
/// How long the phases without and with abuse take, each.
const PHASE: Duration = Duration::from_secs(8);
/// The same where the 99th percentile is compared, which needs many operations.
const LONG_PHASE: Duration = Duration::from_secs(30);
/// Connections that send one byte a second.
const SLOW_CONNECTIONS: usize = 400;
/// The most memory that a node may use, in bytes.
const MAX_MEMORY: u64 = 256 * MIB;
/// Uploads that stop half-way.
const UPLOADS: usize = 4;
/// Bytes that each of them has sent by then.
const UPLOADED_BYTES: usize = 1 << 20;
/// Event streams of one session that are not read.
const STREAMS: usize = 40;
/// Bytes of each version of that session.
const WATCHED_BYTES: usize = 100_000;
/// The kinds of abuse, as the report names them.
const ABUSE: [&str; 6] = [
    "flood",
    "slow connections",
    "rapid resets",
    "bombs",
    "unfinished uploads",
    "streams that are not read",
];
/// Size of a bomb after decompression: larger than any session may be.
const BOMB_BYTES: usize = 200 << 20;
static BOMB: LazyLock<Vec<u8>> = LazyLock::new(packed);

#[derive(Debug, Default)]
/// What the abusive clients did, and what the gateway accepted.
struct Counts {
    flood_ok: AtomicU64,
    flood_refused: AtomicU64,
    slow: AtomicU64,
    resets: AtomicU64,
    bombs_refused: AtomicU64,
    bombs_accepted: AtomicU64,
    uploads: AtomicU64,
    streams: AtomicU64,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn abuse_of_one_gateway_fails_no_other_request_and_ends_no_process() {
    let (quiet, abused) = latency_under_abuse(PHASE).await;
    println!("p99 of the other clients: quiet {quiet:?}, abused {abused:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "a figure: `make measure` measures it alone on the machine"]
async fn abuse_of_one_gateway_at_most_doubles_the_latency_of_other_clients() {
    let (quiet, abused) = latency_under_abuse(LONG_PHASE).await;
    kit::aim_at_most(
        "p99 of other clients under abuse, beside twice the quiet one",
        abused,
        quiet * 2,
    );
}

/// Returns the other clients' 99th percentile without and with abuse. It also asserts that none of their requests
/// fails, no process ends, and no body above the limit is accepted.
async fn latency_under_abuse(phase: Duration) -> (Duration, Duration) {
    // That takes seconds, which the phase of abuse must not lose.
    LazyLock::force(&BOMB);
    let seed = seed();
    let (cluster, target) = cluster().await;
    let rules = Rules {
        failures_allowed: false,
        min_writes_under_fault: 100,
        ..Rules::default()
    };
    let mut scenario = Scenario::begin_with("abuse", seed, &target, rules);
    let mix = small_mix_at(seed, RATE);
    scenario.load(mix).await;
    scenario.until_progress(100).await;
    let before = scenario.history().now();
    scenario.until_passed(phase).await;
    let begun = scenario.history().now();
    let nodes_before = cluster.nodes();
    let counts = Arc::new(Counts::default());
    let neighbor = Target {
        api_key: cluster.key("payg"),
        ..target.clone()
    };
    let abuse = Abuse::begin(neighbor, &counts);
    for label in ABUSE {
        scenario.fault(label, &Injected::Installed);
    }
    scenario.until_passed(phase).await;
    let ended = scenario.history().now();
    abuse.end();
    for label in ABUSE {
        scenario.healed(label);
    }
    println!("{counts:?}");
    for (before, now) in nodes_before.iter().zip(cluster.nodes()) {
        scenario.record_coverage(
            format!("node {} keeps running", now.id),
            before.pid == now.pid && is_running(now.pid),
        );
    }
    let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    scenario.record_coverage(
        "the flood was answered",
        count(&counts.flood_ok) + count(&counts.flood_refused) > 500,
    );
    scenario.record_coverage(
        "slow connections were held",
        count(&counts.slow) >= SLOW_CONNECTIONS as u64 / 2,
    );
    scenario.record_coverage("streams were reset", count(&counts.resets) > 1000);
    scenario.record_coverage("bombs were refused", count(&counts.bombs_refused) > 5);
    let uploads = count(&counts.uploads) >= UPLOADS as u64;
    scenario.record_coverage("uploads were left unfinished", uploads);
    let streams = count(&counts.streams) >= STREAMS as u64;
    scenario.record_coverage("streams were open and not read", streams);
    let (quiet, abused) = (p99(&scenario, before, begun), p99(&scenario, begun, ended));
    let nodes = cluster.nodes();
    let highest = nodes.iter().map(|node| memory(node.pid, "VmHWM")).max();
    let highest = highest.expect("there are nodes");

    let accepted = count(&counts.bombs_accepted);
    conclude(scenario, cluster).await;
    assert_eq!(accepted, 0, "a body larger than any document was accepted");
    kit::aim_at_most("MiB of a node under abuse", highest / MIB, MAX_MEMORY / MIB);
    (quiet, abused)
}

/// Whether a process is still running.
fn is_running(pid: i32) -> bool {
    !signal_took_effect(pid, Signal::KILL)
}

/// The 99th percentile of the latency of operations that were due between two times of the history.
fn p99(scenario: &Scenario, from: u64, to: u64) -> Duration {
    let operations = scenario.history().operations();
    let own = operations.iter().filter(|it| (from..to).contains(&it.due));
    let mut times: Vec<u64> = own.map(|it| it.latency()).collect();
    assert!(times.len() > 200, "too few operations for a percentile");
    times.sort_unstable();
    Duration::from_micros(times[times.len() * 99 / 100])
}

/// All abusive clients, on their own thread, so that they take no time from the other clients. In production they run
/// on other machines.
struct Abuse {
    stop: CancellationToken,
    thread: thread::JoinHandle<()>,
}

impl Abuse {
    fn begin(target: Target, counts: &Arc<Counts>) -> Self {
        let (stop, counts) = (CancellationToken::new(), Arc::clone(counts));
        let until = stop.clone();
        let thread = thread::spawn(move || {
            let runtime = Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime").block_on(async {
                let http = client::http().build().expect("a client");
                let mut abuse = abusers(&Target { http, ..target }, &counts);
                until.cancelled().await;
                abuse.shutdown().await;
            });
        });
        Self { stop, thread }
    }

    fn end(self) {
        self.stop.cancel();
        self.thread.join().expect("the abusers do not panic");
    }
}

fn abusers(target: &Target, counts: &Arc<Counts>) -> JoinSet<()> {
    let mut abuse = JoinSet::new();
    let address = target.nodes[0]
        .http
        .trim_start_matches("http://")
        .to_owned();
    for _ in 0..SLOW_CONNECTIONS {
        abuse.spawn(crawl(address.clone(), Arc::clone(counts)));
    }
    for _ in 0..4 {
        abuse.spawn(reset(address.clone(), Arc::clone(counts)));
    }
    abuse.spawn(flood(target.clone(), Arc::clone(counts)));
    for _ in 0..2 {
        abuse.spawn(bomb(target.clone(), Arc::clone(counts)));
    }
    for _ in 0..UPLOADS {
        let key = target.api_key.clone();
        abuse.spawn(upload(address.clone(), key, Arc::clone(counts)));
    }
    abuse.spawn(watch(address, target.clone(), Arc::clone(counts)));
    abuse
}

/// Creates sessions at ten times the other clients' rate, whatever the answers are.
async fn flood(target: Target, counts: Arc<Counts>) {
    let mut period = interval(Duration::from_secs(1) / (RATE * 10));
    let mut under_way = JoinSet::new();
    loop {
        period.tick().await;
        while under_way.try_join_next().is_some() {}
        if under_way.len() > 2000 {
            continue;
        }
        let (target, counts) = (target.clone(), Arc::clone(&counts));
        under_way.spawn(async move {
            let body = serde_json::json!({"name": "flood", "description": "x".repeat(2000)});
            let request = target
                .http
                .post(format!("{}/api/v2/sessions", target.nodes[0].http))
                .bearer_auth(&target.api_key)
                .header("content-type", "application/json")
                .header("prefer", "return=minimal")
                .body(body.to_string());
            let status = request.send().await.map(|answer| answer.status().as_u16());
            let counter = match status {
                Ok(201) => &counts.flood_ok,
                _ => &counts.flood_refused,
            };
            counter.fetch_add(1, Ordering::Relaxed);
        });
    }
}

/// Sends a request that never ends, one byte a second.
async fn crawl(address: String, counts: Arc<Counts>) {
    loop {
        let Ok(mut stream) = TcpStream::connect(&address).await else {
            return;
        };
        if stream
            .write_all(b"GET /health HTTP/1.1\r\nhost: x\r\nx-slow: ")
            .await
            .is_err()
        {
            continue;
        }
        counts.slow.fetch_add(1, Ordering::Relaxed);
        let mut period = interval(Duration::from_secs(1));
        loop {
            period.tick().await;
            if stream.write_all(b"x").await.is_err() {
                break;
            }
        }
    }
}

/// Opens HTTP/2 streams and resets each at once (CVE-2023-44487). Connects again when the gateway closes the
/// connection.
async fn reset(address: String, counts: Arc<Counts>) {
    // A HEADERS frame: length, type, flags, stream, then `GET /` with an authority of one letter. Then an RST_STREAM
    // frame.
    let headers = |stream: u32| {
        let mut frame = vec![0, 0, 6, 1, 0x5];
        frame.extend(stream.to_be_bytes());
        frame.extend([0x82, 0x86, 0x84, 0x41, 1, b'x']);
        frame.extend([0, 0, 4, 3, 0]);
        frame.extend(stream.to_be_bytes());
        frame.extend([0, 0, 0, 8]);
        frame
    };
    loop {
        let Ok(mut stream) = TcpStream::connect(&address).await else {
            return;
        };
        let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00";
        if stream.write_all(preface).await.is_err() {
            continue;
        }
        let mut answer = [0; 4096];
        let mut period = interval(Duration::from_millis(5));
        for burst in 0_u32.. {
            period.tick().await;
            let frames: Vec<u8> = (0..10)
                .flat_map(|at| headers((burst * 10 + at) * 2 + 1))
                .collect();
            if stream.write_all(&frames).await.is_err() {
                break;
            }
            counts.resets.fetch_add(10, Ordering::Relaxed);
            let answer = timeout(Duration::from_millis(1), stream.read(&mut answer)).await;
            if let Ok(Ok(0) | Err(_)) = answer {
                break;
            }
        }
    }
}

/// Sends half of a large session, and then one byte every two seconds.
async fn upload(address: String, key: String, counts: Arc<Counts>) {
    let length = UPLOADED_BYTES * 2;
    let head = format!(
        "POST /api/v2/sessions HTTP/1.1\r\nhost: x\r\nx-api-key: {key}\r\ncontent-type: application/json\r\ncontent-length: {length}\r\n\r\n"
    );
    let mut period = interval(Duration::from_secs(2));
    loop {
        period.tick().await;
        let Ok(mut stream) = TcpStream::connect(&address).await else {
            return;
        };
        let half = vec![b' '; UPLOADED_BYTES];
        let sent = stream.write_all(head.as_bytes()).await;
        if sent.is_err() || stream.write_all(&half).await.is_err() {
            continue;
        }
        counts.uploads.fetch_add(1, Ordering::Relaxed);
        while stream.write_all(b" ").await.is_ok() {
            period.tick().await;
        }
    }
}

/// Opens many event streams of one session and never reads them, while the session is written again and again.
async fn watch(address: String, target: Target, counts: Arc<Counts>) {
    let url = format!("{}/api/v2/sessions", target.nodes[0].http);
    let body = serde_json::json!({"name": "watched"});
    let made = target.http.post(&url).bearer_auth(&target.api_key);
    let Ok(made) = made.json(&body).send().await else {
        return;
    };
    let made: serde_json::Value = made.json().await.unwrap_or_default();
    let id = made["id"].as_str().unwrap_or("none").to_owned();
    let ask = format!(
        "GET /api/v2/sessions/{id}/events HTTP/1.1\r\nhost: x\r\nx-api-key: {}\r\n\r\n",
        target.api_key
    );
    let mut open = Vec::new();
    let mut period = interval(Duration::from_millis(100));
    for number in 0..u64::MAX {
        while open.len() < STREAMS
            && let Ok(mut stream) = TcpStream::connect(&address).await
        {
            if stream.write_all(ask.as_bytes()).await.is_ok() {
                open.push(stream);
                counts.streams.fetch_add(1, Ordering::Relaxed);
            }
        }
        period.tick().await;
        let body =
            serde_json::json!({"name": number.to_string(), "extra": "x".repeat(WATCHED_BYTES)});
        let write = target.http.patch(format!("{url}/{id}"));
        let write = write.bearer_auth(&target.api_key).json(&body);
        // The write may be refused, because this tenant sends many requests.
        drop(write.send().await);
    }
}

/// Sends a small body that decompresses into a large one.
async fn bomb(target: Target, counts: Arc<Counts>) {
    let body = bytes::Bytes::from_static(&BOMB);
    let mut period = interval(Duration::from_millis(100));
    loop {
        period.tick().await;
        let request = target
            .http
            .post(format!("{}/api/v2/sessions", target.nodes[0].http))
            .bearer_auth(&target.api_key)
            .header("content-type", "application/json")
            .header("content-encoding", "gzip")
            .body(body.clone());
        let counter = match request.send().await.map(|answer| answer.status().as_u16()) {
            Ok(200..300) => &counts.bombs_accepted,
            _ => &counts.bombs_refused,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}

/// The compressed body.
fn packed() -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    let piece = vec![b'x'; 1 << 20];
    encoder.write_all(br#"{"description":""#).expect("memory");
    for _ in 0..BOMB_BYTES >> 20 {
        encoder.write_all(&piece).expect("memory");
    }
    encoder.write_all(br#""}"#).expect("memory");
    encoder.finish().expect("memory")
}

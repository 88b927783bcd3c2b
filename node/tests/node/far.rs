//! Figures from three regions of three nodes each, alone on the machine (`make measure`): reads with a token while
//! links are cut and a region is lost and returns, a region that is killed under load, and the cost of copies.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use kit::resources::{MIB, memory, processor_time};
use kit::{Cluster, seed, until, variable};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::time::{Instant, interval, sleep, sleep_until};

use crate::support::clients::Clients;
use crate::support::{FAR, dev, region_status};

/// Positions of the regions' nodes.
const EU: Range<usize> = 0..3;
const US: usize = 3;
const AP: usize = 6;

fn set_copies(cluster: &Cluster, tenant: &str, mode: &str) {
    let options = "--when-silent degrade --failover automatic";
    cluster.run(&format!("tenant set {tenant} --copies {mode} {options}"));
}

/// Waits for eu to serve again.
async fn until_well(cluster: &Cluster, limit: Duration) {
    let (began, mut ticks) = (Instant::now(), interval(Duration::from_millis(500)));
    loop {
        ticks.tick().await;
        let said = region_status(cluster, 0);
        if said["standing"] == "well" {
            return;
        }
        assert!(began.elapsed() < limit, "{said}");
    }
}

fn number(body: &Value) -> u64 {
    let name = body["name"].as_str().unwrap_or("0");
    name.parse().unwrap_or(0)
}

/// A session, and the plan of its tenant.
#[derive(Clone, Debug)]
struct Session {
    id: String,
    plan: &'static str,
}

/// A killed node does not answer, which counts as unavailable.
async fn write(clients: &Clients, node: usize, session: &Session, number: u64) -> StatusCode {
    let path = format!("sessions/{}", session.id);
    let request = clients.request(node, clients.key(session.plan), Method::PATCH, &path);
    let sent = request.json(&json!({"name": number.to_string()})).send();
    match sent.await {
        Ok(answer) => answer.status(),
        Err(_gone) => StatusCode::SERVICE_UNAVAILABLE,
    }
}

async fn make(clients: &Clients, node: usize, plan: &'static str, count: usize) -> Vec<Session> {
    let mut made = Vec::new();
    for _ in 0..count {
        let id = clients.create(node, clients.key(plan)).await;
        made.push(Session { id, plan });
    }
    made
}

/// Waits until a counter has reached a value.
async fn until_count(count: &AtomicU64, wanted: u64) {
    while count.load(Ordering::Relaxed) < wanted {
        sleep(Duration::from_millis(20)).await;
    }
}

/// What a reader has seen of a session.
#[derive(Clone, Default)]
struct Seen {
    token: String,
    number: u64,
}

/// The results of all readers.
#[derive(Default)]
struct Counters {
    reads: AtomicU64,
    stale: AtomicU64,
    lost: AtomicU64,
    failed: AtomicU64,
}

async fn read_with_token(
    clients: &Clients,
    node: usize,
    session: &Session,
    seen: &mut Seen,
    counters: &Counters,
) {
    let path = format!("sessions/{}?consistency=local", session.id);
    let mut request = clients.request(node, clients.key(session.plan), Method::GET, &path);
    if !seen.token.is_empty() {
        request = request.header("psp-consistency", &seen.token);
    }
    let asked = async {
        let answer = request.timeout(Duration::from_secs(12)).send().await?;
        let token = answer.headers().get("psp-consistency").cloned();
        Ok::<_, reqwest::Error>((answer.status(), token, answer.json::<Value>().await?))
    };
    // A node that was just killed does not answer.
    let Ok((status, token, body)) = asked.await else {
        counters.failed.fetch_add(1, Ordering::Relaxed);
        return;
    };
    match status {
        StatusCode::OK => {
            counters.reads.fetch_add(1, Ordering::Relaxed);
            if number(&body) < seen.number {
                println!("stale at {node}: {} after {}", number(&body), seen.number);
                counters.stale.fetch_add(1, Ordering::Relaxed);
            }
            seen.number = number(&body);
            let token = token.expect("each answer has one");
            token.to_str().expect("a text").clone_into(&mut seen.token);
        }
        StatusCode::CONFLICT => {
            assert_eq!(body["code"], "branch_lost", "{body}");
            counters.lost.fetch_add(1, Ordering::Relaxed);
            *seen = Seen::default();
        }
        _ => {
            counters.failed.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a figure: some minutes, alone on the machine"]
async fn a_hundred_thousand_reads_with_a_token_and_none_is_stale() {
    let cluster = dev().with_regions(FAR).start().await;
    let clients = Clients::of(&cluster);
    set_copies(&cluster, "payg", "geo");
    set_copies(&cluster, "enterprise", "geo-sync");
    let mut sessions = make(&clients, 0, "payg", 12).await;
    sessions.extend(make(&clients, 1, "enterprise", 12).await);
    let (counters, done) = (Arc::new(Counters::default()), AtomicBool::new(false));
    let seed = seed();
    let writers = sessions.iter().map(async |session| {
        let mut chance = StdRng::seed_from_u64(seed);
        let mut ticks = interval(Duration::from_millis(30));
        for number in 1.. {
            if done.load(Ordering::Relaxed) {
                break;
            }
            // The numbers continue after a write that failed.
            write(&clients, chance.random_range(0..9), session, number).await;
            ticks.tick().await;
        }
    });
    let readers = (0..24).map(async |reader| {
        let mut chance = StdRng::seed_from_u64(seed ^ (reader + 1));
        let mut seen: HashMap<usize, Seen> = HashMap::new();
        while !done.load(Ordering::Relaxed) {
            let which = chance.random_range(0..sessions.len());
            let node = chance.random_range(0..9);
            let seen = seen.entry(which).or_default();
            read_with_token(&clients, node, &sessions[which], seen, &counters).await;
        }
    });
    let faults = async {
        until_count(&counters.reads, 5_000).await;
        cluster.run("dev link cut eu-us");
        until_count(&counters.reads, 10_000).await;
        cluster.run("dev link heal eu-us");
        until_count(&counters.reads, 13_000).await;
        EU.for_each(|node| cluster.dev_node("kill", node));
        clients
            .until_read(US, clients.key("payg"), &sessions[0].id)
            .await;
        until_count(&counters.reads, 40_000).await;
        cluster.dev_nodes("start", EU);
        until_well(&cluster, Duration::from_mins(1)).await;
        let back = counters.reads.load(Ordering::Relaxed);
        println!("eu is back after {back} reads");
        cluster.run("dev link cut us-ap");
        until_count(&counters.reads, back + 5_000).await;
        cluster.run("dev link heal us-ap");
        until_count(&counters.reads, 100_000).await;
        done.store(true, Ordering::Relaxed);
    };
    tokio::join!(join_all(writers), join_all(readers), faults);
    let count = |it: &AtomicU64| it.load(Ordering::Relaxed);
    println!(
        "{} reads with a token, {} stale, {} refused because their branch was lost, {} without an answer",
        count(&counters.reads),
        count(&counters.stale),
        count(&counters.lost),
        count(&counters.failed)
    );
    assert_eq!(count(&counters.stale), 0);
}

/// Writes a session until the region is gone. Returns the last number that was acknowledged.
async fn write_until(
    clients: &Clients,
    session: &Session,
    gone: &AtomicBool,
    written: &AtomicU64,
) -> u64 {
    let mut last = 0;
    for number in 1.. {
        if gone.load(Ordering::Relaxed) {
            break;
        }
        match write(clients, 0, session, number).await {
            StatusCode::OK => last = number,
            _ => break,
        }
        written.fetch_add(1, Ordering::Relaxed);
    }
    last
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a figure: some minutes, alone on the machine"]
async fn a_region_is_killed_under_load_and_returns_after_many_writes() {
    let cluster = dev().with_regions(FAR).start().await;
    let clients = Clients::of(&cluster);
    set_copies(&cluster, "payg", "geo");
    set_copies(&cluster, "enterprise", "geo-sync");
    let mut sessions = make(&clients, 0, "payg", 50).await;
    sessions.extend(make(&clients, 0, "enterprise", 50).await);
    let (gone, written) = (AtomicBool::new(false), AtomicU64::new(0));
    let writers = sessions.iter();
    let writers = writers.map(|it| write_until(&clients, it, &gone, &written));
    let killer = async {
        until_count(&written, 4_000).await;
        EU.for_each(|node| cluster.dev_node("kill", node));
        gone.store(true, Ordering::Relaxed);
        Instant::now()
    };
    let (last, cut) = tokio::join!(join_all(writers), killer);
    // The last write that the successor has of each session.
    let taken = sessions.iter().map(async |session| {
        let key = clients.key(session.plan);
        number(&clients.until_read(US, key, &session.id).await)
    });
    let base = join_all(taken).await;
    let took = cut.elapsed();
    let wrote = join_all(sessions.iter().map(|it| write(&clients, US, it, 9_999_999))).await;
    assert!(
        wrote.iter().all(|status| *status == StatusCode::OK),
        "{wrote:?}"
    );
    println!(
        "{} sessions served and written in the successor {took:?} after the cut",
        sessions.len()
    );
    kit::aim_at_most(
        "serving after a region is killed under load",
        took,
        Duration::from_secs(15),
    );
    let mut behind = 0;
    for ((session, last), base) in sessions.iter().zip(&last).zip(&base) {
        assert!(
            session.plan == "payg" || base >= last,
            "{session:?}: {base} of {last}"
        );
        behind += usize::from(base < last);
    }
    println!("{behind} of 50 sessions with geo had acknowledged writes that their successor lacks");
    let more = writes_elsewhere(&clients).await;
    let back = Instant::now();
    cluster.dev_nodes("start", EU);
    until_well(&cluster, minutes() + Duration::from_mins(1)).await;
    let most = EU.map(|node| memory(cluster.node(node).pid, "VmHWM") / MIB);
    let most = most.max().unwrap_or(0);
    println!(
        "eu follows {more} new sessions and serves after {:?}, with at most {most} MiB",
        back.elapsed()
    );
    returned(&clients, &sessions, &last, &base).await;
}

/// How long the successor gets writes while the region is lost: `MINUTES`, or one minute.
fn minutes() -> Duration {
    Duration::from_mins(variable("MINUTES").unwrap_or(1))
}

/// Creates sessions in the successor: at most 384,000, so that hours of them fit on a disk.
async fn writes_elsewhere(clients: &Clients) -> usize {
    let end = Instant::now() + minutes();
    let makers = (0..32).map(async |_| {
        let (mut made, mut pace) = (0, interval(minutes() / 12_000));
        while Instant::now() < end {
            tokio::join!(pace.tick(), clients.create(US, clients.key("payg")));
            made += 1;
        }
        made
    });
    join_all(makers).await.into_iter().sum()
}

async fn returned(clients: &Clients, sessions: &[Session], last: &[u64], base: &[u64]) {
    let mut conflicts = 0;
    for ((session, last), base) in sessions.iter().zip(last).zip(base) {
        let key = clients.key(session.plan);
        let (status, now) = clients.read(0, key, &session.id).await;
        assert_eq!((status, number(&now)), (StatusCode::OK, 9_999_999), "{now}");
        if base >= last {
            continue;
        }
        conflicts += 1;
        let path = format!("sessions/{}/conflicts", session.id);
        let listed = until("its conflict is listed", async || {
            let (_, listed) = clients.get(AP, key, &path).await;
            (listed["count"] == 1).then_some(listed)
        })
        .await;
        let version = listed["conflicts"][0]["version"].as_str();
        let version = version.expect("a version");
        let there = format!("sessions/{}/revisions/{version}", session.id);
        let (_, theirs) = clients.get(0, key, &there).await;
        assert!(number(&theirs) >= *last, "{theirs} has not {last}");
    }
    println!("{conflicts} conflicts, each with its last acknowledged write");
    for plan in ["payg", "enterprise"] {
        let (key, began) = (clients.key(plan), Instant::now());
        let usage = until("what was used meanwhile is booked", async || {
            let (status, usage) = clients.get(AP, key, "usage").await;
            (status == StatusCode::OK).then_some(usage)
        })
        .await;
        println!("{plan}: booked after another {:?}", began.elapsed());
        let month = usage["months"][0]["month"].as_str().expect("a month");
        let (_, invoice) = clients.get(AP, key, &format!("invoices/{month}")).await;
        let (_, listed) = clients.get(0, key, "sessions?limit=1").await;
        assert_eq!(invoice["activeSessions"], listed["total"], "{invoice}");
    }
}

/// Processor time of a region's nodes, in hundredths of a second.
fn ticks(cluster: &Cluster) -> u128 {
    let time: Duration = EU.map(|node| processor_time(cluster.node(node).pid)).sum();
    time.as_millis() / 10
}

/// The cost of writes in the home region.
#[derive(Default)]
struct Cost {
    took: Vec<Duration>,
    /// Processor time of the region's nodes in hundredths of a second, without that of idle nodes.
    ticks: f64,
}

impl Cost {
    fn add(&mut self, other: Self) {
        self.took.extend(other.took);
        self.ticks += other.ticks;
    }

    /// The median time of a write, and milliseconds of processor time for 1,000 writes.
    fn figures(&mut self) -> (Duration, f64) {
        self.took.sort_unstable();
        let count = u32::try_from(self.took.len()).expect("some thousands");
        let cpu = self.ticks * 10_000.0 / f64::from(count);
        (self.took[self.took.len() / 2], cpu)
    }
}

/// How long each kind of session is written at a time.
const ROUND: Duration = Duration::from_secs(8);

/// Processor time of the region's nodes without writes, in hundredths of a second for each [`ROUND`].
async fn idle(cluster: &Cluster) -> f64 {
    let (before, mut ticked) = (ticks(cluster), interval(ROUND));
    ticked.tick().await;
    ticked.tick().await;
    f64::from(u32::try_from(ticks(cluster) - before).expect("seconds"))
}

/// Writes for one [`ROUND`]: a client for every two sessions, each at full speed or at this interval.
async fn load(
    cluster: &Cluster,
    clients: &Clients,
    sessions: &[Session],
    every: Duration,
    idle: f64,
) -> Cost {
    let (before, end) = (ticks(cluster), Instant::now() + ROUND);
    let writers = (0_u32..).zip(sessions.chunks(2)).map(async |(turn, own)| {
        let (mut took, mut next) = (Vec::new(), Instant::now() + every * turn / 80);
        for ((number, node), session) in (0..).zip((0..3).cycle()).zip(own.iter().cycle()) {
            sleep_until(next).await;
            let began = Instant::now();
            if began >= end {
                break;
            }
            assert_eq!(write(clients, node, session, number).await, StatusCode::OK);
            took.push(began.elapsed());
            next = began.max(next + every);
        }
        took
    });
    let took = join_all(writers).await.into_iter().flatten().collect();
    let busy = u32::try_from(ticks(cluster) - before).expect("seconds");
    Cost {
        took,
        ticks: f64::from(busy) - idle,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a figure: some minutes, alone on the machine"]
async fn what_copies_cost_at_home() {
    let cluster = dev().with_regions(FAR).start().await;
    let clients = Clients::of(&cluster);
    set_copies(&cluster, "payg", "geo");
    set_copies(&cluster, "enterprise", "none");
    // This plan does not limit the calls of a day.
    set_copies(&cluster, "professional", "geo-sync --plan payg");
    let mut kinds = Vec::new();
    for plan in ["enterprise", "payg", "professional"] {
        kinds.push((plan, make(&clients, 0, plan, 160).await));
    }
    let idle = idle(&cluster).await;
    // All nodes share the machine. At full speed, sessions with copies get fewer writes, and fewer share an entry.
    let mut every = Duration::ZERO;
    for speed in ["at full speed", "at a quarter of that"] {
        let mut costs = [Cost::default(), Cost::default(), Cost::default()];
        for _ in 0..4 {
            for ((_, sessions), cost) in kinds.iter().zip(&mut costs) {
                cost.add(load(&cluster, &clients, sessions, every, idle).await);
            }
        }
        for ((plan, _), cost) in kinds.iter().zip(&mut costs) {
            let ((middle, cpu), count) = (cost.figures(), cost.took.len());
            println!("{speed}, {plan}: {count} writes, {middle:?}, {cpu:.0} ms of CPU for 1,000");
        }
        if every.is_zero() {
            // A quarter of what 80 clients wrote in four rounds without copies, on this machine.
            every = 4 * 80 * 4 * ROUND / u32::try_from(costs[0].took.len()).expect("thousands");
        }
    }
    // At the same time, so that the load of the other regions slows down both.
    let pace = (2 * every, 0.0);
    let mut both = [Cost::default(), Cost::default()];
    for _ in 0..4 {
        let [plain, geo] =
            [0, 1].map(|kind| load(&cluster, &clients, &kinds[kind].1, pace.0, pace.1));
        let (plain, geo) = tokio::join!(plain, geo);
        both[0].add(plain);
        both[1].add(geo);
    }
    let [plain, geo] = both.each_mut().map(|cost| cost.figures().0);
    println!("side by side: {plain:?} without copies, {geo:?} with geo");
}

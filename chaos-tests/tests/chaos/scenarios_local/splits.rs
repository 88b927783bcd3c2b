//! Scenario 21: a region's six shards become 24 under load by name, while random nodes are killed. A second region has
//! the copies, and splits too.
//!
//! No request fails, the history is linearizable, the invoice is exact, each list has each session once, and the second
//! region has the last version of each session.
//!
//! The second test has no fault. It measures how long writes wait while a shard of 1 GB splits; `SESSIONS` changes its size.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chaos_tests::history::{Action, History};
use chaos_tests::run::{Load, create_sessions, fill_sessions, start};
use chaos_tests::scenario::{Rules, Scenario};
use chaos_tests::target::Target;
use chaos_tests::workload::{Client, ClientRequest, Mix, version};
use kit::{Cluster, seed, until, variable};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use rustix::process::Signal;
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::moves::{check_invoice, until_ready};
use super::signal;
use crate::{dev, mix_at};

/// The regions, each of three nodes, and the shards that they are to get. The clients use the first one.
const WANTED: [(&str, u16); 2] = [("eu", 24), ("us", 12)];
/// The number of the client that saves new names. The clients of the load have lower numbers.
const CREATOR: usize = 900;
/// Time between two new names, and between two pages of a list.
const PERIOD: Duration = Duration::from_millis(150);
/// Time limit for the next split to begin once all nodes are ready.
const BEGIN_LIMIT: Duration = Duration::from_secs(90);

fn ticks() -> Interval {
    let mut ticks = interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Saves new names until it is stopped.
async fn create_names(client: Client, stop: CancellationToken) {
    let mut ticks = ticks();
    for number in (0..).take_while(|_| !stop.is_cancelled()) {
        let create = ClientRequest {
            client: CREATOR,
            number,
            action: Action::Create,
            session: String::new(),
            bytes: 400,
            expires: None,
            seen: None,
            due: ticks.tick().await,
        };
        client.perform(create).await;
    }
}

/// The highest acknowledged revision of each session, by its id.
fn revisions(history: &History) -> BTreeMap<String, u64> {
    let mut revisions = BTreeMap::new();
    for write in history.operations() {
        if let Some(version) = write.version.filter(|_| write.is_acknowledged()) {
            let highest = revisions.entry(write.session).or_insert(version.revision);
            *highest = version.revision.max(*highest);
        }
    }
    revisions
}

/// A page of the list from a gateway, or `None` if that cannot answer now.
async fn page(client: &Client, gateway: &str, cursor: &str) -> Option<Value> {
    let url = format!("{gateway}/api/v2/sessions?limit=40&cursor={cursor}");
    let request = client.http.get(url).bearer_auth(&client.api_key);
    let answer = request.timeout(client.attempt).send().await.ok()?;
    let (status, page) = (answer.status(), answer.json::<Value>().await.ok()?);
    assert!(!status.is_client_error(), "{status} for a list: {page}");
    status.is_success().then_some(page)
}

/// Reads lists until it is stopped, each page from another gateway. Each must have once what was created before it.
async fn check_lists(client: Client, stop: CancellationToken) {
    let (mut ticks, mut gateways, mut lists) = (ticks(), client.gateways.iter().cycle(), 0);
    while !stop.is_cancelled() {
        let (created, mut listed) = (revisions(&client.history), BTreeSet::new());
        let (mut next, mut answered) = (Some(String::new()), Instant::now());
        while let Some(cursor) = &next {
            assert!(
                answered.elapsed() < client.budget,
                "no gateway lists after `{cursor}`"
            );
            ticks.tick().await;
            let Some(page) = page(&client, gateways.next().expect("a gateway"), cursor).await
            else {
                continue;
            };
            for session in page["sessions"].as_array().expect("sessions") {
                let id = session["id"].as_str().expect("an id");
                assert!(listed.insert(id.to_owned()), "{id} is twice in a list");
            }
            (next, answered) = (
                page["nextCursor"].as_str().map(str::to_owned),
                Instant::now(),
            );
        }
        let missing: Vec<_> = created.keys().filter(|id| !listed.contains(*id)).collect();
        assert!(missing.is_empty(), "a list lacks {missing:?}");
        lists += 1;
    }
    println!("{lists} lists had each session once");
}

/// Waits until a split is under way, and returns true, or until all wanted splits have ended.
async fn until_splitting(target: &Target) -> bool {
    let (began, mut ticks) = (Instant::now(), interval(Duration::from_millis(10)));
    loop {
        ticks.tick().await;
        let regions = target
            .status(0)
            .await
            .map(|status| status.regions)
            .unwrap_or_default();
        if regions.iter().any(|region| region.splitting.is_some()) {
            return true;
        }
        let shards = regions
            .iter()
            .map(|region| (region.name.as_str(), region.shards));
        if shards.eq(WANTED) {
            return false;
        }
        assert!(
            began.elapsed() < BEGIN_LIMIT,
            "no split begins: {regions:?}"
        );
    }
}

/// Kills a node in each split that it sees, until the regions have their shards. Returns the number of kills.
async fn kill_during_splits(cluster: &Cluster, scenario: &Scenario, seed: u64) -> usize {
    let (target, mut random, mut kills) = (Target::of(cluster), ChaCha8Rng::seed_from_u64(seed), 0);
    while until_splitting(&target).await {
        // Three of four victims are in the first region. It goes on splitting while a node of the other one is down.
        let victim = random.random_range(0..3) + if random.random_ratio(1, 4) { 3 } else { 0 };
        scenario
            .until_passed(Duration::from_millis(random.random_range(0..60)))
            .await;
        let label = format!("node {victim} killed");
        scenario.fault(
            &label,
            &signal(cluster, scenario, victim, Signal::KILL).await,
        );
        scenario
            .until_passed(Duration::from_millis(random.random_range(0..1_500)))
            .await;
        cluster.dev_node("start", victim);
        until_ready(scenario, &target).await;
        scenario.healed(&label);
        kills += 1;
    }
    kills
}

/// Waits until local reads in the second region show the last revision of each session.
async fn until_copied(target: &Target, revisions: &BTreeMap<String, u64>) {
    for ((id, revision), node) in revisions.iter().zip(target.nodes[3..].iter().cycle()) {
        let url = format!("{}/api/v2/sessions/{id}?consistency=local", node.http);
        until(
            &format!("{id} has a copy of revision {revision}"),
            async || {
                let answer = target
                    .http
                    .get(&url)
                    .bearer_auth(&target.api_key)
                    .send()
                    .await
                    .ok()?;
                let shown = version(answer.headers().get("etag")?.to_str().ok()?)?;
                (shown.revision >= *revision).then_some(())
            },
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "takes minutes: make test-regions runs it"]
async fn six_shards_become_24_while_nodes_are_killed_and_no_request_fails() {
    let seed = seed();
    let regions = dev()
        .with_argument("--regions=eu,us")
        .with_argument("--rtt=eu-us=20");
    let mut cluster = start(regions.with_setting("cluster.shards=6")).await;
    cluster.run("tenant set payg --copies geo-sync");
    let all = Target {
        api_key: cluster.key("payg"),
        ..Target::of(&cluster)
    };
    let rules = Rules {
        // A session may be born in the second region, and then follows its users.
        moves: true,
        failures_allowed: false,
        budget: Duration::from_secs(5),
        recovery: Duration::from_secs(30),
        min_writes_under_fault: 20,
        ..Rules::default()
    };
    let first = all.only(&[0, 1, 2]);
    let mut scenario = Scenario::begin_with("21 splits", seed, &first, rules);
    scenario.use_names();
    let mix = Mix {
        sessions: 96,
        ending_percent: 0,
        delete_permille: 0,
        ..mix_at(seed, 60)
    };
    scenario.load(mix).await;
    let (client, stop) = (scenario.client(first.gateways()), CancellationToken::new());
    let mut clients = JoinSet::new();
    clients.spawn(create_names(client.clone(), stop.clone()));
    clients.spawn(check_lists(client.clone(), stop.clone()));
    scenario.until_progress(200).await;

    for (region, shards) in WANTED {
        cluster.run(&format!("cluster shards {shards} --region {region}"));
    }
    let kills = kill_during_splits(&cluster, &scenario, seed).await;
    scenario.record_coverage(
        format!("{kills} nodes were killed in splits, at least 3"),
        kills >= 3,
    );
    scenario.until_progress(200).await;
    stop.cancel();
    clients.join_all().await;

    // The checks at the end use both regions.
    scenario.use_nodes_of(all.clone());
    let verdicts = scenario.finish().await;
    let (outcomes, gap) = (verdicts.outcomes, &verdicts.longest_gap);
    println!(
        "{kills} kills, {outcomes:?}, longest gap {gap:?}, report {}",
        verdicts.report.display()
    );
    verdicts.assert();
    check_invoice(&all, &client.history).await;
    let revisions = revisions(&client.history);
    until_copied(&all, &revisions).await;
    // Now the first region cannot answer for a copy that is missing.
    cluster.run("dev link cut eu-us");
    until_copied(&all, &revisions).await;
    cluster.run("dev link heal eu-us");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "stores 1 GB on each of three nodes, and bounds a time: make measure runs it"]
async fn no_write_waits_a_second_while_a_shard_of_a_gigabyte_splits() {
    const WRITERS: usize = 16;
    const BYTES: usize = 32 << 10;
    const WRITES_IN_A_SECOND: usize = 10 * WRITERS;
    // The text compresses to three quarters.
    let count = variable("SESSIONS").unwrap_or(42_000);
    let mut cluster = start(dev().with_setting("cluster.shards=1")).await;
    fill_sessions(&cluster, count, BYTES).await;
    let target = Target::of(&cluster);
    let sessions = create_sessions(&cluster, WRITERS, None).await;
    let mut load = Load::start(
        &cluster,
        &sessions,
        &target.gateways(),
        Duration::from_millis(100),
    )
    .await;
    load.until_progress(10 * WRITES_IN_A_SECOND).await;
    assert_eq!(target.shards().await, Some(1));

    let (from, began) = (load.history().now(), Instant::now());
    cluster.run("cluster shards 2 --wait");
    let took = began.elapsed();
    // Both halves compact their files after the split.
    load.until_progress(20 * WRITES_IN_A_SECOND).await;
    load.finish().await;

    let operations = load.history().operations();
    let (before, during): (Vec<_>, Vec<_>) = operations.iter().partition(|write| write.end < from);
    let [usual, longest] = [&before, &during].map(|writes| {
        let waits = writes
            .iter()
            .map(|write| write.end.saturating_sub(write.due));
        Duration::from_micros(waits.max().expect("there are writes"))
    });
    println!(
        "{} MB of documents split in {took:.1?}; the longest wait of {} writes was {longest:.1?}, and {usual:.1?} before",
        count * BYTES / 1_000_000,
        during.len()
    );
    let failed = during.iter().find(|write| !write.is_acknowledged());
    assert!(failed.is_none(), "{failed:?}");
    kit::aim_at_most(
        "longest wait of a write in a split",
        longest,
        Duration::from_secs(1),
    );
    assert_eq!(target.shards().await, Some(2));
    load.check(&cluster).await;
    cluster.stop().await;
}

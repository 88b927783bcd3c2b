//! Copies of sessions in three regions: local reads are fast, and never older than their token or their stated age.
//! With `geo-sync`, a write is acknowledged only when the successor has it.

use std::time::Duration;

use futures::future::join_all;
use kit::{Cluster, seed, until};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::support::clients::Clients;
use crate::support::{AP, EU, FAR, US, dev, region_status, start_regions};

/// The answer to a read.
#[derive(Debug)]
struct Shown {
    status: StatusCode,
    number: u64,
    staleness: Option<Duration>,
    token: String,
    took: Duration,
}

/// Reads a session locally through a node, with this consistency token.
async fn read_local(clients: &Clients, node: usize, id: &str, token: Option<&str>) -> Shown {
    let path = format!("sessions/{id}?consistency=local");
    let began = Instant::now();
    let mut request = clients.request(node, clients.key("payg"), Method::GET, &path);
    if let Some(token) = token {
        request = request.header("psp-consistency", token);
    }
    let answer = request.send().await.expect("answers");
    let header = |name: &str| {
        let value = answer.headers().get(name)?;
        Some(value.to_str().expect("a text").to_owned())
    };
    let millis = header("psp-staleness-ms").map(|it| it.parse().expect("a number"));
    let (status, token) = (answer.status(), header("psp-consistency"));
    let body: Value = answer.json().await.expect("is JSON");
    Shown {
        status,
        number: body["name"].as_str().unwrap_or("0").parse().unwrap_or(0),
        staleness: millis.map(Duration::from_millis),
        token: token.unwrap_or_default(),
        took: began.elapsed(),
    }
}

/// Waits until a region has a copy that is at least this new, and knows its age.
async fn until_near(clients: &Clients, node: usize, id: &str, number: u64) {
    until("a copy is there", async || {
        let shown = read_local(clients, node, id, None).await;
        let is_near = shown.took < Duration::from_millis(60) && shown.staleness.is_some();
        (is_near && shown.number >= number).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_is_read_at_once_and_is_no_older_than_it_says() {
    let cluster = start_regions(FAR).await;
    let clients = Clients::of(&cluster);
    let key = clients.key("payg");
    // This session exists before its tenant wants copies.
    let old = clients.create(EU, key).await;
    assert_eq!(clients.write(EU, &old, 7).await.0, StatusCode::OK);
    cluster.run("tenant set payg --copies geo");
    let id = clients.create(EU, key).await;
    assert_eq!(clients.write(EU, &id, 1).await.0, StatusCode::OK);
    for node in [US, AP] {
        until_near(&clients, node, &old, 7).await;
        until_near(&clients, node, &id, 1).await;
    }
    let seed = seed();
    let end = Instant::now() + Duration::from_secs(12);
    let writer = async {
        // When each number was acknowledged.
        let mut acknowledged = vec![Instant::now(), Instant::now()];
        let mut ticks = interval(Duration::from_millis(10));
        // A session remembers its requests of the last seconds, and accepts only a limited number.
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while Instant::now() < end {
            let number = acknowledged.len() as u64;
            assert_eq!(clients.write(EU, &id, number).await.0, StatusCode::OK);
            acknowledged.push(Instant::now());
            ticks.tick().await;
        }
        acknowledged
    };
    let readers = (0..4).map(async |reader| {
        let mut chance = StdRng::seed_from_u64(seed ^ reader);
        let (mut token, mut last, mut shown) = (None, 0, Vec::new());
        // The plan limits the rate of calls.
        let mut ticks = interval(Duration::from_millis(15));
        while Instant::now() < end {
            let node = chance.random_range(0..3);
            let with_token = chance.random_ratio(1, 2);
            let asked = Instant::now();
            let read =
                read_local(&clients, node, &id, token.as_deref().filter(|_| with_token)).await;
            assert_eq!(read.status, StatusCode::OK, "{read:?}");
            assert!(
                !with_token || read.number >= last,
                "{last} was seen before {read:?}"
            );
            if with_token || token.is_none() {
                (token, last) = (Some(read.token.clone()), read.number);
            }
            shown.push((asked, read));
            ticks.tick().await;
        }
        shown
    });
    let (acknowledged, shown) = tokio::join!(writer, join_all(readers));
    let (mut count, mut at_once, mut oldest) = (0, 0, Duration::ZERO);
    for (asked, read) in shown.into_iter().flatten() {
        count += 1;
        at_once += usize::from(read.took < Duration::from_millis(40));
        // How long the next write was already acknowledged when this read began.
        let number = usize::try_from(read.number).expect("small");
        let next = acknowledged.get(number + 1);
        let older = next.map_or(Duration::ZERO, |at| asked.saturating_duration_since(*at));
        oldest = oldest.max(older);
        let stated = read.staleness.unwrap_or_default() + Duration::from_millis(1);
        assert!(older <= stated, "{older:?} old, and says {read:?}");
    }
    println!(
        "{count} reads of {} writes, {at_once} at once, the oldest {oldest:?}",
        acknowledged.len()
    );
    assert!(at_once * 10 > count * 5, "{at_once} of {count}");
    region_is_gone(&cluster, &clients, &id).await;
}

/// The sessions of a lost region are still read elsewhere. Once it is back, a deletion there reaches all regions.
async fn region_is_gone(cluster: &Cluster, clients: &Clients, id: &str) {
    cluster.dev_node("kill", EU);
    let read = read_local(clients, AP, id, None).await;
    assert_eq!(read.status, StatusCode::OK, "{read:?}");
    cluster.dev_node("start", EU);
    let path = format!("sessions/{id}");
    until("it is deleted", async || {
        let key = clients.key("payg");
        let gone = clients.delete(EU, key, &path);
        (gone.await.0 == StatusCode::OK).then_some(())
    })
    .await;
    for node in [EU, US, AP] {
        until("the deletion has arrived", async || {
            let read = read_local(clients, node, id, None).await;
            (read.status == StatusCode::NOT_FOUND).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_waits_for_the_successor_or_goes_on_without_it_as_its_tenant_wants() {
    // Once the successor is declared lost, the next region takes its place.
    let cluster = dev().with_setting("cluster.failover_after=5m");
    let cluster = cluster.with_nodes(1).with_regions(FAR).start().await;
    let cluster = cluster.without_plan_copies();
    let clients = Clients::of(&cluster);
    cluster.run("tenant set payg --copies geo-sync");
    let id = clients.create(EU, clients.key("payg")).await;
    let mut took = Vec::new();
    for number in 1..=30 {
        let began = Instant::now();
        assert_eq!(clients.write(EU, &id, number).await.0, StatusCode::OK);
        took.push(began.elapsed());
    }
    took.sort_unstable();
    println!("with the successor 80 ms away: {took:?}");
    assert!(took[0] >= Duration::from_millis(80), "{took:?}");
    kit::aim_at_most(
        "median write with the successor 80 ms away",
        took[15],
        Duration::from_millis(130),
    );
    // Without the successor, the first write is not acknowledged, and the next ones are refused.
    cluster.dev_node("kill", US);
    let began = Instant::now();
    let first = clients.write(EU, &id, 31).await.0;
    println!("without it: {first} after {:?}", began.elapsed());
    assert_eq!(
        first,
        StatusCode::GATEWAY_TIMEOUT,
        "it is applied, and may be lost"
    );
    until("writes are refused", async || {
        let refused = clients.write(EU, &id, 32).await.0;
        (refused == StatusCode::SERVICE_UNAVAILABLE).then_some(())
    })
    .await;
    cluster.run("tenant set payg --copies geo-sync --when-silent degrade");
    until("writes go on", async || {
        let began = Instant::now();
        let written = clients.write(EU, &id, 33).await.0;
        (written == StatusCode::OK && began.elapsed() < Duration::from_millis(60)).then_some(())
    })
    .await;
    cluster.dev_node("start", US);
    until("the successor has all again", async || {
        let began = Instant::now();
        let written = clients.write(EU, &id, 34).await.0;
        (written == StatusCode::OK && began.elapsed() >= Duration::from_millis(80)).then_some(())
    })
    .await;
}

/// Sessions of another tenant, of [`LARGE`] random characters each. Sending them to another region takes seconds.
const MANY: usize = 2000;
const LARGE: usize = 60_000;
/// Writes of each session in the meantime.
const ROUNDS: usize = 20;

async fn fill(clients: &Clients, key: &str, seed: u64) {
    let makers = (0..32).map(async |maker| {
        let mut chance = StdRng::seed_from_u64(seed ^ maker);
        for _ in 0..MANY / 32 {
            let text: String = (0..LARGE)
                .map(|_| char::from(chance.random_range(b' '..=b'~')))
                .collect();
            let stored = json!([{"name": "k", "value": text}]);
            let origins = json!([{"origin": "https://a.example", "localStorage": stored}]);
            let body = json!({"origins": origins});
            let made = clients.post(EU, key, "sessions", body).await;
            assert_eq!(made.0, StatusCode::CREATED, "{}", made.1);
        }
    });
    join_all(makers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_waits_for_its_copy_does_not_wait_for_all_that_another_tenant_has() {
    let cluster = start_regions(FAR).await;
    let clients = Clients::of(&cluster);
    cluster.run("tenant set payg --copies geo-sync");
    let made = (0..24).map(|_| clients.create(EU, clients.key("payg")));
    let ids = join_all(made).await;
    let seed = seed();
    fill(&clients, clients.key("enterprise"), seed).await;
    cluster.run("tenant set enterprise --copies geo");
    let lacks = || {
        let backlog = &region_status(&cluster, EU)["following"]["us"]["backlog"];
        backlog.as_u64().expect("a number")
    };
    let (mut rounds, mut most) = (Vec::new(), 0);
    for number in 1..=ROUNDS as u64 {
        let writes = ids.iter().map(async |id| {
            let began = Instant::now();
            assert_eq!(clients.write(EU, id, number).await.0, StatusCode::OK);
            began.elapsed()
        });
        let took = join_all(writes).await;
        rounds.extend(took.into_iter().max());
        most = most.max(lacks());
    }
    println!(
        "the slowest write of each round, while the successor lacked up to {most} changes: {rounds:?}"
    );
    assert!(most > 500, "the successor was never far behind");
    rounds.sort_unstable();
    let three_round_trips = Duration::from_millis(240);
    kit::aim_at_most(
        "slowest write of a round beside a backlog of copies",
        rounds[ROUNDS / 2],
        three_round_trips,
    );
}

//! Two tenants of one region: neither delays the other, and the time of an answer does not show whether an id belongs
//! to the other one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use futures::future::join_all;
use kit::{seed, until};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use reqwest::StatusCode;
use serde_json::json;
use tokio::runtime::Builder;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::support::clients::Clients;
use crate::support::start;

/// Time between two requests of the quiet tenant: ten a second.
const PERIOD: Duration = Duration::from_millis(100);
/// Its requests in each measurement, and before the first one.
const REQUESTS: usize = 300;
const WARM_UP_REQUESTS: usize = 60;
/// Connections of the busy tenant. Each always has a request in progress.
const CONNECTIONS: usize = 64;
/// How often the measurement is repeated.
const TRIES: usize = 3;
/// A 99th percentile that is always good enough.
const FAST: Duration = Duration::from_millis(25);

/// Requests for unknown ids. Half of the ids belong to another tenant's sessions.
const PROBES: usize = 10_000;
/// Welch's t from which two means count as different (Reparaz, Balasch, Verbauwhede: "Dude, is my code constant time?",
/// 2017).
const DIFFERS: f64 = 4.5;

/// Writes and reads a session in turn, through all nodes. Returns the 99th percentile of the times. Every request must
/// succeed.
async fn p99(clients: &Clients, key: &str, id: &str, requests: usize) -> Duration {
    let path = format!("sessions/{id}");
    let mut ticks = interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let mut times = Vec::with_capacity(requests);
    for number in 0..requests {
        // Count from when the request was due, so that waiting for the one before it counts, too.
        let due = ticks.tick().await;
        let (status, said) = match number % 2 {
            0 => {
                let body = json!({"name": format!("quiet {number}")});
                clients.patch(number, key, &path, body).await
            }
            _ => clients.get(number, key, &path).await,
        };
        assert_eq!(status, StatusCode::OK, "{said}");
        times.push(due.elapsed());
    }
    times.sort_unstable();
    let at = |percent: usize| times[times.len() * percent / 100];
    let (half, most) = (at(50), at(90));
    println!("{requests} requests: 50 % in {half:?}, 90 % in {most:?}");
    at(99)
}

/// Creates sessions and reads them at full speed. Returns their number.
async fn use_at_full_speed(clients: &Clients, stop: &AtomicBool) -> usize {
    let key = clients.key("payg");
    let mut made = 0;
    while !stop.load(Ordering::Relaxed) {
        let id = clients.create(made, key).await;
        clients.read(made, key, &id).await;
        made += 1;
    }
    made
}

/// Runs the busy tenant on a thread of its own, so that its clients do not delay those of the quiet one.
fn busy_neighbor(clients: &Clients, stop: &Arc<AtomicBool>) -> JoinHandle<usize> {
    let (mut clients, stop) = (clients.clone(), Arc::clone(stop));
    std::thread::spawn(move || {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("a runtime can be made");
        runtime.block_on(async {
            let own = reqwest::Client::builder().no_proxy().build();
            clients.http = own.expect("a client can be made");
            let all = (0..CONNECTIONS).map(|_| use_at_full_speed(&clients, &stop));
            join_all(all).await.into_iter().sum()
        })
    })
}

/// Reports how much the busy tenant delays the quiet one.
async fn measure_beside_a_busy_tenant(clients: &Clients, key: &str, id: &str) {
    let quiet = p99(clients, key, id, REQUESTS).await;
    let stop = Arc::default();
    let busy_neighbor = busy_neighbor(clients, &stop);
    let beside = p99(clients, key, id, REQUESTS).await;
    stop.store(true, Ordering::Relaxed);
    let made = busy_neighbor
        .join()
        .expect("the busy tenant was served, too");
    println!("99th percentile: {quiet:?} alone, {beside:?} while another made {made} sessions");
    assert!(
        made > REQUESTS * 10,
        "the neighbor was not busy: {made} sessions"
    );
    kit::aim_at_most(
        "p99 of a quiet tenant beside a busy one",
        beside,
        FAST.max(quiet * 3),
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "a figure: `make measure` measures it"]
async fn a_tenant_at_full_speed_does_not_hold_up_another() {
    let cluster = start().await;
    let clients = Clients::of(&cluster);
    let key = clients.key("enterprise").to_owned();
    let id = clients.create(0, &key).await;
    // Meanwhile, leaderships are balanced.
    p99(&clients, &key, &id, WARM_UP_REQUESTS).await;
    // The result is the third longest of 300 times, so one stall of the machine can spoil it. A real delay is there
    // each time.
    for _ in 0..TRIES {
        measure_beside_a_busy_tenant(&clients, &key, &id).await;
    }
}

/// The mean, and the variance of the mean, in microseconds.
fn mean(times: &[f64]) -> (f64, f64) {
    #[expect(clippy::cast_precision_loss, reason = "some thousand")]
    let count = times.len() as f64;
    let mean = times.iter().sum::<f64>() / count;
    let squares = times.iter().map(|time| (time - mean).powi(2)).sum::<f64>();
    (mean, squares / (count - 1.0) / count)
}

fn welch(one: &[f64], other: &[f64]) -> f64 {
    let ((one, by), (other, and)) = (mean(one), mean(other));
    ((one - other) / (by + and).sqrt()).abs()
}

/// An id that was never used, and differs from this one only at the end.
fn absent(id: &str, dice: &mut StdRng) -> String {
    format!("{}{:012x}", &id[..24], dice.random::<u64>() >> 16)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "a figure: `make measure` measures it"]
async fn the_time_of_an_answer_does_not_tell_a_foreign_session_from_none() {
    let seed = seed();
    let mut dice = StdRng::seed_from_u64(seed);
    let cluster = start().await;
    let clients = Clients::of(&cluster);
    let foreign = clients.create_many(clients.key("payg"), 50).await;
    let own = clients.key("enterprise");
    until("the node is warm", async || {
        let began = Instant::now();
        clients.read(0, own, &foreign[0]).await;
        (began.elapsed() < FAST).then_some(())
    })
    .await;
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..PROBES {
        let id = &foreign[dice.random_range(0..foreign.len())];
        let is_foreign = dice.random::<bool>();
        let id = if is_foreign {
            id.clone()
        } else {
            absent(id, &mut dice)
        };
        let path = format!("sessions/{id}");
        let began = Instant::now();
        let (status, said) = clients.get(0, own, &path).await;
        let took = began.elapsed();
        assert_eq!(status, StatusCode::NOT_FOUND, "{said}");
        times[usize::from(is_foreign)].push(took.as_secs_f64() * 1e6);
    }
    // Stalls of the machine make a few times very long, which hides small differences. So a second comparison omits the
    // longest tenth.
    let mut all = times.concat();
    all.sort_unstable_by(f64::total_cmp);
    let most = all[all.len() * 9 / 10];
    let short = times.clone().map(|mut times| {
        times.retain(|time| *time < most);
        times
    });
    let [whole, short] = [&times, &short].map(|[none, foreign]| welch(none, foreign));
    println!("Welch's t of {PROBES} probes: {whole:.2}, without the longest tenth {short:.2}");
    assert!(
        whole < DIFFERS && short < DIFFERS,
        "Welch's t: {whole:.2}, without the longest tenth {short:.2} (SEED={seed})"
    );
}

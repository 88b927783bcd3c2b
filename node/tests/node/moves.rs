//! Sessions move between three regions while they are written and nodes of both sides are killed, at random moments. No
//! acknowledged write is lost, and each session is the same through every gateway. `MOVES` sets the number of moves,
//! and `SEED` repeats the order of events.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kit::{seed, until, variable};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::support::clients::Clients;
use crate::support::start_regions;

const REGIONS: [&str; 3] = ["eu", "us", "ap"];
const SESSIONS: usize = 4;
/// Moves of a normal run. A node is killed during each of them.
const MOVES: u64 = 10;
/// How long a client waits for an answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

/// Sends a request. There may be no answer, because the node may be dead.
async fn ask(
    clients: &Clients,
    node: usize,
    method: Method,
    path: &str,
    body: &Value,
) -> Option<StatusCode> {
    let request = clients.request(
        node,
        clients.key("payg"),
        method,
        &format!("sessions/{path}"),
    );
    let request = request.json(body).timeout(REQUEST_TIMEOUT);
    Some(request.send().await.ok()?.status())
}

/// Adds one mark after another to a session, each through a random gateway. Returns the acknowledged ones.
async fn mark(
    clients: Clients,
    id: String,
    seed: u64,
    written: Arc<AtomicU64>,
    stop: CancellationToken,
) -> BTreeSet<String> {
    let mut dice = StdRng::seed_from_u64(seed);
    let mut acknowledged = BTreeSet::new();
    for number in 0_u64.. {
        if stop.is_cancelled() {
            break;
        }
        let mark = format!("m{number}");
        let body = json!({"marks": {&mark: 1}});
        let node = dice.random_range(0..3);
        match ask(&clients, node, Method::PATCH, &id, &body).await {
            Some(StatusCode::OK) => {
                acknowledged.insert(mark);
                written.fetch_add(1, Ordering::Relaxed);
            }
            Some(status) => assert!(status.is_server_error(), "{status}"),
            None => {}
        }
    }
    acknowledged
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_is_lost_while_sessions_move_and_nodes_die() {
    let seed = seed();
    let mut dice = StdRng::seed_from_u64(seed);
    let cluster = start_regions("eu-us=20,us-ap=30,eu-ap=40").await;
    let clients = Clients::of(&cluster);
    let ids = clients.create_many(clients.key("payg"), SESSIONS).await;
    let (stop, mut writers) = (CancellationToken::new(), JoinSet::new());
    let written = Arc::new(AtomicU64::new(0));
    for id in &ids {
        let (clients, id) = (clients.clone(), id.clone());
        let (own, run) = (dice.random(), (Arc::clone(&written), stop.clone()));
        writers.spawn(async move { (id.clone(), mark(clients, id, own, run.0, run.1).await) });
    }
    let mut moved = 0;
    for _ in 0..variable("MOVES").unwrap_or(MOVES) {
        let path = format!("{}/move", ids.choose(&mut dice).unwrap());
        let body = json!({"region": REGIONS.choose(&mut dice).unwrap()});
        let (through, victim) = (dice.random_range(0..3), dice.random_range(0..3));
        let mut asked = JoinSet::new();
        let own = clients.clone();
        asked.spawn(async move { ask(&own, through, Method::POST, &path, &body).await });
        // Some writes later, at any step of the move.
        let enough = written.load(Ordering::Relaxed) + dice.random_range(0..30);
        let passed = async || (written.load(Ordering::Relaxed) >= enough).then_some(());
        until("some writes more are acknowledged", passed).await;
        cluster.dev_node("kill", victim);
        cluster.dev_node("start", victim);
        let ends = asked.join_all().await;
        moved += ends
            .iter()
            .filter(|end| **end == Some(StatusCode::OK))
            .count();
    }
    stop.cancel();
    let began = Instant::now();
    for (id, acknowledged) in writers.join_all().await {
        let mut seen = BTreeSet::new();
        for node in 0..3 {
            let read = clients.until_read(node, clients.key("payg"), &id);
            let marks = read.await["marks"].as_object().cloned().unwrap_or_default();
            let lost: Vec<_> = acknowledged
                .iter()
                .filter(|mark| !marks.contains_key(*mark))
                .collect();
            assert!(lost.is_empty(), "{id} through {node} lacks {lost:?}");
            seen.insert(marks.len());
        }
        assert_eq!(seen.len(), 1, "{id} is not the same everywhere");
        println!(
            "{id}: {} writes acknowledged, all there",
            acknowledged.len()
        );
        assert!(acknowledged.len() > 20, "it was hardly written");
    }
    println!(
        "{moved} moves were acknowledged; whole again after {:?}",
        began.elapsed()
    );
    assert!(moved > 0);
}

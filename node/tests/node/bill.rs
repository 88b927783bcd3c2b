//! Bills are exact after random schedules on real processes: creates, reads, updates, deletes and retries, while nodes
//! are killed one by one or all at once, and a month ends.
//!
//! A client without an answer repeats its request with the same idempotency key until it has one. Each answer to a
//! write says when the write was applied. So the clients' own list of active sessions by month is the exact model.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use kit::{Cluster, LIMIT, seed, until};
use model::calendar::Month;
use model::time::UnixMillis;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::support::clients::Clients;
use crate::support::dev;

/// Micro-dollars of a session in the first tier.
const PRICE: usize = 10_000;
/// Clients of a schedule, and steps of each.
const CLIENTS: usize = 4;
const STEPS: usize = 12;
/// How often a schedule kills one node or all nodes. They run again before the next time.
const FAULTS: usize = 2;
/// By how much the clocks of a node and a client may differ.
const CLOCKS: Duration = Duration::from_secs(1);

/// A session, and a month in which it was created, written or read.
type Active = (String, String);

/// The month in which an answer's document was last written.
fn month_of(answer: &Value) -> String {
    let updated = answer["session"]["timestamps"]["updated"].as_str();
    updated.expect("a time")[..7].to_owned()
}

/// The time since 1970.
#[expect(
    clippy::disallowed_methods,
    reason = "a client of the nodes reads its own clock"
)]
fn now() -> Duration {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    now.expect("after 1970")
}

fn month_at(time: Duration) -> Month {
    Month::of(UnixMillis(
        u64::try_from(time.as_millis()).expect("not so late"),
    ))
}

/// The present month of a cluster whose clocks are ahead. `None` close to the end of a month.
fn month_now(ahead: Duration) -> Option<String> {
    let there = now() + ahead;
    let (before, after) = (
        month_at(there.saturating_sub(CLOCKS)),
        month_at(there + CLOCKS),
    );
    (before == after).then(|| before.to_string())
}

impl Clients {
    /// Repeats a request at one node after another, until one of them knows its outcome. This does not use
    /// [`until`]: a spawned task must be `Send`, and the compiler cannot prove that for an async closure that
    /// borrows.
    async fn until_known(
        &self,
        dice: &mut StdRng,
        method: Method,
        path: &str,
    ) -> (StatusCode, Value) {
        let idempotency = hex::encode(dice.random::<[u8; 16]>());
        let first: usize = dice.random_range(0..3);
        let began = Instant::now();
        for node in first.. {
            let request = self.request(node, self.key("payg"), method.clone(), path);
            let mut request = request.timeout(Duration::from_secs(5));
            if method != Method::GET {
                request = request.header("idempotency-key", &idempotency);
            }
            if method == Method::POST || method == Method::PATCH {
                request = request.json(&json!({"name": idempotency}));
            }
            if let Ok(answer) = request.send().await {
                let status = answer.status();
                let again = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
                if !again && let Ok(answer) = answer.json().await {
                    return (status, answer);
                }
            }
            assert!(
                began.elapsed() < LIMIT,
                "no node knows the outcome of {method} {path}"
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        unreachable!("the loop returns or fails")
    }

    /// Reads a session until a read surely falls into one month. Returns that month.
    async fn read_in_a_month(&self, dice: &mut StdRng, path: &str, ahead: Duration) -> String {
        loop {
            let before = month_now(ahead);
            let (status, answer) = self.until_known(dice, Method::GET, path).await;
            assert_eq!(status, StatusCode::OK, "{answer}");
            if let Some(month) = before
                && Some(&month) == month_now(ahead).as_ref()
            {
                return month;
            }
        }
    }

    /// Runs the steps of one client. Returns the sessions that it used, with their months.
    async fn run_steps(self, mut dice: StdRng, ahead: Duration) -> Vec<Active> {
        let (mut active, mut live) = (Vec::new(), Vec::<String>::new());
        for _ in 0..STEPS {
            let choice = dice.random_range(0..100);
            if live.is_empty() || choice < 40 {
                let (status, answer) = self.until_known(&mut dice, Method::POST, "sessions").await;
                assert_eq!(status, StatusCode::CREATED, "{answer}");
                let id = answer["id"].as_str().expect("an id").to_owned();
                active.push((id.clone(), month_of(&answer)));
                live.push(id);
                continue;
            }
            let at = dice.random_range(0..live.len());
            let path = format!("sessions/{}", live[at]);
            let method = match choice {
                40..=64 => Method::GET,
                65..=84 => Method::PATCH,
                _ => Method::DELETE,
            };
            if method == Method::GET {
                let month = self.read_in_a_month(&mut dice, &path, ahead).await;
                active.push((live[at].clone(), month));
                continue;
            }
            let (status, answer) = self.until_known(&mut dice, method.clone(), &path).await;
            assert_eq!(status, StatusCode::OK, "{method} {answer}");
            if method == Method::DELETE {
                live.swap_remove(at);
            } else {
                active.push((live[at].clone(), month_of(&answer)));
            }
        }
        active
    }

    async fn export(&self, node: usize) -> Option<String> {
        let request = self.request(node, self.key("payg"), Method::GET, "usage/export");
        let answer = request.send().await.ok()?.error_for_status().ok()?;
        answer.text().await.ok()
    }
}

/// Kills one node, or all, and starts them again.
fn fault(cluster: &Cluster, dice: &mut StdRng) {
    let nodes = if dice.random_ratio(1, 3) {
        0..3
    } else {
        let node = dice.random_range(0..3);
        node..node + 1
    };
    for node in nodes.clone() {
        cluster.dev_node("kill", node);
    }
    cluster.dev_nodes("start", nodes);
}

/// Compares the ledger with the expected set of active sessions, and the invoice of each month with its price, through
/// each node.
async fn compare(client: &Clients, active: &BTreeSet<Active>, seed: u64) {
    let mut dice = StdRng::seed_from_u64(seed);
    let first = until("an export", async || client.export(0).await).await;
    for node in 1..3 {
        let again = until("an export", async || client.export(node).await).await;
        assert_eq!(again, first, "seed {seed}: an export changes nothing");
    }
    let lines = first.lines().map(serde_json::from_str::<Value>);
    let lines: Vec<Value> = lines.collect::<Result<_, _>>().expect("JSON Lines");
    let sessions = lines.iter().filter(|line| line["kind"] == "session");
    let text = |value: &Value| value.as_str().expect("a text").to_owned();
    let sessions: Vec<Active> = sessions
        .map(|line| (text(&line["session"]), text(&line["month"])))
        .collect();
    let billed: BTreeSet<Active> = sessions.iter().cloned().collect();
    assert_eq!(billed.len(), sessions.len(), "seed {seed}: none twice");
    assert_eq!(billed, *active, "seed {seed}");
    let months: BTreeSet<&String> = active.iter().map(|(_, month)| month).collect();
    for month in months {
        let path = format!("invoices/{month}");
        let (_, invoice) = client.until_known(&mut dice, Method::GET, &path).await;
        let count = active.iter().filter(|(_, of)| of == month).count();
        assert_eq!(
            invoice["totalMicroDollars"],
            count * PRICE,
            "seed {seed}: {invoice}"
        );
    }
}

/// Runs schedules one after another, on a cluster whose clocks are ahead. Returns the number of months that they
/// touched.
async fn schedules(first: u64, count: u64, ahead: Duration) -> usize {
    let cluster = dev().with_clock_ahead(ahead.as_secs().cast_signed());
    let cluster = cluster.start().await;
    let client = Clients::of(&cluster);
    let mut active = BTreeSet::new();
    for seed in first..first + count {
        let mut dice = StdRng::seed_from_u64(seed);
        let mut clients = JoinSet::new();
        for _ in 0..CLIENTS {
            let own = StdRng::seed_from_u64(dice.random());
            clients.spawn(client.clone().run_steps(own, ahead));
        }
        for _ in 0..FAULTS {
            fault(&cluster, &mut dice);
        }
        active.extend(clients.join_all().await.into_iter().flatten());
        compare(&client, &active, seed).await;
    }
    let months: BTreeSet<String> = active.into_iter().map(|(_, month)| month).collect();
    months.len()
}

/// How far a clock must be ahead for its month to end after this time.
pub(crate) fn ahead_of_the_end(of: Duration) -> Duration {
    let now = now();
    let month = month_at(now);
    // If this month ends before the cluster is ready, the next one counts.
    let ends = [month.end(), month.next().end()].map(|end| Duration::from_millis(end.0));
    let end = ends.into_iter().find(|end| *end > now + of);
    end.expect("a month is longer than that")
        .saturating_sub(now + of)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bill_is_exact_while_nodes_are_killed() {
    schedules(seed(), 3, Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes a minute: make test-cluster runs it"]
async fn fifty_bills_are_exact_while_nodes_are_killed() {
    let first = seed();
    let mut ends = 0;
    for cluster in 0..5 {
        let first = first + cluster * 10;
        // The cluster is ready after about two seconds, and ten schedules take nine.
        let ends_in = StdRng::seed_from_u64(first).random_range(4..10);
        let ahead = ahead_of_the_end(Duration::from_secs(ends_in));
        ends += schedules(first, 10, ahead).await - 1;
    }
    println!("{ends} months ended in 5 times 10 schedules");
    assert!(ends >= 3, "a month ends in most of them: {ends} of 5");
}

//! The load generator: clients that send one request after another, either on a schedule or as soon as they are
//! answered.
//!
//! - **Closed load**: each client sends its next request when it has its answer. This measures throughput, and latency
//!   at that throughput. A system that stalls gets fewer requests meanwhile, so these latencies are too good
//!   ("coordinated omission", G. Tene 2013).
//! - **Open load**: requests are due at fixed times, independent of answers. Latency counts from the time at which a
//!   request was due, even if its client was still busy. Compare latencies of open loads only.
//!
//! All clients run in one thread. The other processors of the machine are left to the servers.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use futures::future::try_join_all;
use hdrhistogram::Histogram;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::data::{self, Text};
use crate::logins::Logins;
use crate::procs::{self, Usage};
use crate::store::{Connection, Consistency, Store};

/// Maximum and minimum number of different bodies that are written, and a limit of their total bytes.
const BODIES: usize = 256;
const FEWEST_BODIES: usize = 8;
const BODY_BYTES: usize = 64 << 20;
/// Longer latencies are recorded as this one.
const MAX_LATENCY: Duration = Duration::from_mins(1);

/// When requests are sent.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Pace {
    /// Each client sends its next request when it has its answer.
    Closed,
    /// This many requests per second, over all clients.
    Open(f64),
}

/// The description of a load.
#[derive(Clone, Debug)]
pub struct Load {
    /// Number of clients. Each has one request at a time.
    pub clients: usize,
    /// When requests are sent.
    pub pace: Pace,
    /// Number of reads in 1,000 requests.
    pub reads: u32,
    /// The consistency of reads.
    pub consistency: Consistency,
    /// Number of keys.
    pub keys: usize,
    /// Size of a value in bytes.
    pub bytes: usize,
    /// The kind of text in values.
    pub text: Text,
    /// Takes the place of `bytes` and `text`, and chooses the keys.
    pub logins: Option<Rc<Logins>>,
    /// Warm-up time, which is not measured.
    pub warm_up: Duration,
    /// Measured time.
    pub time: Duration,
    /// Seed for the choice of keys and values.
    pub seed: u64,
}

/// Results of the requests of one kind.
#[derive(Clone, Debug)]
pub struct RequestStats {
    /// Number of successful requests.
    pub done: u64,
    /// Number of requests with an error or without an answer.
    pub failed: u64,
    /// Latency of successful requests, in microseconds.
    pub latency: Histogram<u64>,
}

impl Default for RequestStats {
    fn default() -> Self {
        let max_micros = u64::try_from(MAX_LATENCY.as_micros()).unwrap_or(u64::MAX);
        let latency = Histogram::new_with_bounds(1, max_micros, 3);
        Self {
            done: 0,
            failed: 0,
            latency: latency.expect("the bounds are in order"),
        }
    }
}

impl RequestStats {
    /// Counts a successful request.
    pub(crate) fn record(&mut self, took: Duration) {
        self.done += 1;
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.latency.saturating_record(micros);
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.done += other.done;
        self.failed += other.failed;
        self.latency
            .add(&other.latency)
            .expect("all have the same bounds");
    }

    /// Returns the latency at a quantile, in milliseconds.
    #[must_use]
    pub fn millis(&self, quantile: f64) -> f64 {
        let micros = u32::try_from(self.latency.value_at_quantile(quantile)).unwrap_or(u32::MAX);
        f64::from(micros) / 1000.0
    }
}

/// The result of a load.
#[derive(Clone, Debug, Default)]
pub struct LoadResult {
    /// Measured time.
    pub time: Duration,
    /// Reads.
    pub reads: RequestStats,
    /// Writes.
    pub writes: RequestStats,
    /// The longest time in which no client had a successful write; zero if the load has no writes.
    pub longest_gap: Duration,
    /// The longest time in which one client had no successful write. If a fault affects only some keys, the writes of
    /// other clients hide it from [`Self::longest_gap`]. But each client soon uses such a key, and then waits.
    pub longest_client_gap: Duration,
    /// Processor time of the servers during the measurement, and their memory at its end. Empty if no process was
    /// named.
    pub usage: Usage,
    /// The first error.
    pub failure: Option<String>,
}

impl LoadResult {
    /// Returns the processor time of all servers for 1,000 successful requests, in seconds.
    #[must_use]
    pub fn cpu_per_thousand(&self) -> f64 {
        let thousands = self.per_second() * self.time.as_secs_f64() / 1000.0;
        self.usage.cpu.as_secs_f64() / thousands.max(f64::EPSILON)
    }

    /// Returns the number of successful requests per second, of both kinds.
    #[must_use]
    pub fn per_second(&self) -> f64 {
        let done = u32::try_from(self.reads.done + self.writes.done).unwrap_or(u32::MAX);
        f64::from(done) / self.time.as_secs_f64().max(f64::EPSILON)
    }
}

/// What all clients share.
struct Shared {
    load: Load,
    bodies: Vec<bytes::Bytes>,
    /// For each key, the body that was written last. The next write takes another: an equal one costs us less.
    last_bodies: Vec<Cell<u8>>,
    /// Start and end of the measured time.
    from: Instant,
    to: Instant,
}

struct Client<C> {
    connection: C,
    number: usize,
    rng: ChaCha8Rng,
    shared: Rc<Shared>,
    reads: RequestStats,
    writes: RequestStats,
    /// Times at which writes succeeded.
    ends: Vec<Instant>,
    failure: Option<String>,
}

/// Writes each of these keys once, with as many clients as the load has. It must run in a `LocalSet`.
///
/// # Errors
/// The first error.
pub async fn fill<S: Store>(store: &S, load: &Load, keys: Range<usize>) -> Result<(), String> {
    let (seed, bytes, text) = (load.seed, load.bytes, load.text);
    let next = Rc::new(Cell::new(keys.start));
    let mut clients: JoinSet<Result<(), String>> = JoinSet::new();
    for client in 0..load.clients.min(keys.len()) {
        let (next, end, logins) = (Rc::clone(&next), keys.end, load.logins.clone());
        let mut connection = store.connect(client).await?;
        clients.spawn_local(async move {
            loop {
                let key = next.get();
                if key >= end {
                    return Ok(());
                }
                next.set(key + 1);
                let number = u64::try_from(key).unwrap_or(0);
                let body = logins.as_ref().map_or_else(
                    || data::state(seed, number, bytes, text),
                    |logins| logins.body(key),
                );
                connection.fill(key, body).await?;
            }
        });
    }
    while let Some(done) = clients.join_next().await {
        done.map_err(|error| error.to_string())??;
    }
    Ok(())
}

/// Reads every key once at each of `nodes` nodes, the busy logins last. A warm-up by time alone would leave more of a
/// larger data set unread. It must run in a `LocalSet`.
///
/// # Errors
/// The first error.
pub async fn warm_caches<S: Store>(store: &S, load: &Load, nodes: usize) -> Result<(), String> {
    let clients_of_a_node = (load.clients / nodes.max(1)).max(1);
    let mut clients = Vec::new();
    for client in 0..clients_of_a_node * nodes {
        let mut connection = store.connect(client).await?;
        clients.push(async move {
            for key in (client / nodes..load.keys).step_by(clients_of_a_node).rev() {
                connection.get(key, load.consistency).await?;
            }
            Ok::<_, String>(())
        });
    }
    try_join_all(clients).await.map(drop)
}

/// Runs a load, and measures the processes `servers` with all their descendants. It must run in a `LocalSet`.
///
/// # Errors
/// When a client cannot connect.
pub async fn run<S: Store>(store: &S, load: &Load, servers: &[u32]) -> Result<LoadResult, String> {
    let body = |number| data::state(load.seed ^ 0xb0d1e5, number, load.bytes, load.text);
    let bodies: Vec<_> = (0..bodies(load)).map(body).collect();
    let mut connections = Vec::with_capacity(load.clients);
    for number in 0..load.clients {
        connections.push(store.connect(number).await?);
    }
    let from = Instant::now() + load.warm_up;
    let shared = Rc::new(Shared {
        load: load.clone(),
        bodies,
        last_bodies: vec![Cell::new(0); load.keys.max(1)],
        from,
        to: from + load.time,
    });
    let usage = tokio::task::spawn_local(used(servers.to_vec(), from, shared.to));
    let mut clients = JoinSet::new();
    for (number, connection) in connections.into_iter().enumerate() {
        let seed = load.seed.wrapping_add(u64::try_from(number).unwrap_or(0));
        let client = Client {
            connection,
            number,
            rng: ChaCha8Rng::seed_from_u64(seed),
            shared: Rc::clone(&shared),
            reads: RequestStats::default(),
            writes: RequestStats::default(),
            ends: Vec::new(),
            failure: None,
        };
        clients.spawn_local(client.run());
    }
    let mut outcome = LoadResult {
        time: load.time,
        ..LoadResult::default()
    };
    let mut ends = Vec::new();
    while let Some(client) = clients.join_next().await {
        let client = client.map_err(|error| format!("a client ended: {error}"))?;
        outcome.reads.add(&client.reads);
        outcome.writes.add(&client.writes);
        outcome.failure = outcome.failure.or(client.failure);
        ends.extend_from_slice(&client.ends);
        if load.reads < 1000 {
            outcome.longest_client_gap = outcome
                .longest_client_gap
                .max(longest_gap(client.ends, &shared));
        }
    }
    if load.reads < 1000 {
        outcome.longest_gap = longest_gap(ends, &shared);
    }
    outcome.usage = usage.await.map_err(|error| error.to_string())?;
    Ok(outcome)
}

/// Returns how many bodies are generated for a load.
fn bodies(load: &Load) -> u64 {
    let many = match load.reads {
        1000 => 0,
        _ => (BODY_BYTES / load.bytes.max(1)).clamp(FEWEST_BODIES, BODIES),
    };
    u64::try_from(many).unwrap_or(0)
}

/// Measures these processes from one moment to another.
pub(crate) async fn used(servers: Vec<u32>, from: Instant, to: Instant) -> Usage {
    sleep_until(from).await;
    let before = procs::usage(&servers);
    sleep_until(to).await;
    let after = procs::usage(&servers);
    Usage {
        cpu: after.cpu.saturating_sub(before.cpu),
        ..after
    }
}

fn longest_gap(mut ends: Vec<Instant>, shared: &Shared) -> Duration {
    ends.push(shared.to);
    ends.sort_unstable();
    let mut before = shared.from;
    let gaps = ends.into_iter().map(|end| {
        let gap = end.saturating_duration_since(before);
        before = end;
        gap
    });
    gaps.max().unwrap_or_default()
}

impl<C: Connection> Client<C> {
    async fn run(mut self) -> Self {
        let mut turn = 0_u32;
        loop {
            let due = match self.shared.load.pace {
                Pace::Closed => Instant::now(),
                Pace::Open(per_second) => self.due(turn, per_second),
            };
            turn += 1;
            if due >= self.shared.to {
                return self;
            }
            if Instant::now() >= self.shared.to + MAX_LATENCY {
                self.give_up(due);
                continue;
            }
            if due > Instant::now() {
                sleep_until(due).await;
            }
            self.ask(due).await;
        }
    }

    /// Returns when a request is due. The requests of all clients are evenly spaced: in each turn, every client has
    /// one.
    fn due(&self, turn: u32, per_second: f64) -> Instant {
        let clients = u32::try_from(self.shared.load.clients).unwrap_or(u32::MAX);
        let number = u32::try_from(self.number).unwrap_or(0);
        let place = f64::from(turn) * f64::from(clients) + f64::from(number);
        self.shared.from - self.shared.load.warm_up + Duration::from_secs_f64(place / per_second)
    }

    /// Counts a due request as failed without sending it, because the load is too far behind.
    fn give_up(&mut self, due: Instant) {
        if due >= self.shared.from {
            let reads = self.shared.load.reads == 1000;
            let counts = if reads {
                &mut self.reads
            } else {
                &mut self.writes
            };
            counts.failed += 1;
        }
        let why = || format!("the load is still behind {MAX_LATENCY:?} after its end");
        self.failure.get_or_insert_with(why);
    }

    async fn ask(&mut self, due: Instant) {
        let shared = Rc::clone(&self.shared);
        let key = match &shared.load.logins {
            Some(logins) => logins.choose(&mut self.rng),
            None => self.rng.random_range(0..shared.load.keys.max(1)),
        };
        let reads = self.rng.random_range(0..1000) < shared.load.reads;
        let outcome = if reads {
            self.connection.get(key, shared.load.consistency).await
        } else if let Some(logins) = &shared.load.logins {
            self.connection
                .put(key, logins.save(key, &mut self.rng))
                .await
        } else {
            let (last, bodies) = (&shared.last_bodies[key], shared.bodies.len());
            let body = (usize::from(last.get()) + self.rng.random_range(1..bodies)) % bodies;
            last.set(u8::try_from(body).expect("there are 256 bodies at most"));
            self.connection.put(key, shared.bodies[body].clone()).await
        };
        let now = Instant::now();
        let counted = match shared.load.pace {
            // Requests that end in the measured time. A stall at its end shows only in the longest gap.
            Pace::Closed => now >= shared.from && now < shared.to,
            // Requests that were due in the measured time, whenever they end.
            Pace::Open(_) => due >= shared.from,
        };
        if !counted {
            return;
        }
        let counts = if reads {
            &mut self.reads
        } else {
            &mut self.writes
        };
        match outcome {
            Ok(()) => {
                counts.record(now.saturating_duration_since(due));
                if !reads {
                    self.ends.push(now);
                }
            }
            Err(why) => {
                counts.failed += 1;
                self.failure.get_or_insert(why);
            }
        }
    }
}

#[cfg(test)]
mod tests;

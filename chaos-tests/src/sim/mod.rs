//! The simulation: a whole cluster in one thread, on virtual time. The groups, the service and the log are the real
//! ones; network, disks and clocks are simulated.
//!
//! A seed decides everything, and the same seed gives the same run, event for event: both traces have the same hash. A
//! run has two phases. First, faults happen while clients read and write, and all replicas are checked some fifty times
//! in a virtual second ([`crate::invariants`]). Then everything heals. Within ten seconds the cluster must serve again,
//! all replicas must reach the same state, and every promise to a client must hold (`oracle.rs`).
//!
//! | file | content |
//! |---|---|
//! | `plan.rs` | what the seed decides at the start |
//! | `lab.rs`, `trace.rs`, `coverage.rs` | what all parts of a run share; its events; counts of its faults |
//! | `machine.rs`, `disk.rs`, `disk_images.rs`, `clock.rs` | a machine and the node on it |
//! | `world.rs`, `heal.rs` | all machines; what must hold after they have healed |
//! | `faults.rs`, `links.rs`, `disk_faults.rs`, `decay.rs`, `files.rs` | the faults |
//! | `members.rs`, `machine_copies.rs`, `steps.rs` | nodes that join and leave; copied machines; deaths at steps |
//! | `moves.rs` | drained and lost nodes, and the replicas that move because of them |
//! | `splits` | shards that split during these faults, and kills at each step of a split |
//! | `clients.rs`, `record.rs`, `oracle.rs` | the clients, their operations, and the rules for these |
//! | `ledger.rs` | compares the bill with the operations |
//! | `observe.rs` | collects what the invariants check |
//! | `regions` | runs with several regions |
//! | `panics.rs` | makes every panic a failure of the run |
//!
//! Not simulated are:
//!
//! - RocksDB: the state is in memory, with the same guarantees, and loses what was not flushed.
//! - QUIC and TLS: frames between nodes are delayed and lost, but never repeated, reordered or damaged. The rig covers
//!   that.
//! - Paused processes: instead, the links of a node are cut and its disks hang.
//! - The gateway.

mod clients;
mod clock;
mod coverage;
mod decay;
mod disk;
mod disk_faults;
mod disk_images;
mod faults;
mod files;
mod heal;
mod lab;
mod large;
mod ledger;
mod links;
mod machine;
mod machine_copies;
mod members;
mod moves;
mod observe;
mod oracle;
mod panics;
mod plan;
mod record;
mod regions;
mod splits;
mod steps;
mod trace;
mod world;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use model::id::NodeId;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::invariants::Violation;
use clients::{Client, SessionPool};
pub use faults::missing as missing_faults;
pub use lab::Credentials;
use lab::Lab;
pub use plan::{Plan, Style};
pub use splits::{CHILD_FROM_SNAPSHOT, LIST_ACROSS_SPLIT, LOSS_AT_SPLIT, SPLIT_ENDED, Splits};
use world::{Action, World};

/// Time limit until all groups have leaders.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for clients to end, which includes their longest request.
const CLIENTS_TIMEOUT: Duration = Duration::from_secs(12);

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The plan of the run.
    pub plan: Plan,
    /// The violation that ended the run, if there was one.
    pub violation: Option<Violation>,
    /// A hash of all events, and their number.
    pub trace: (u64, u64),
    /// The last events, one in a line.
    pub tail: String,
    /// How often each fault and each outcome happened.
    pub coverage: BTreeMap<String, u64>,
    /// The virtual time that passed.
    pub passed: Duration,
}

/// Runs a seed without splits. The result has up to `keep` of the last events.
///
/// # Panics
/// A runtime cannot be created.
#[must_use]
pub fn run(seed: u64, credentials: &Arc<Credentials>, keep: usize) -> Outcome {
    run_plan(&Plan::new(seed), credentials, keep)
}

/// Runs a plan. See [`run`].
///
/// # Panics
/// A runtime cannot be created.
#[must_use]
pub fn run_plan(plan: &Plan, credentials: &Arc<Credentials>, keep: usize) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime without I/O can be created");
    let _chance = raft::random::seed_rng(plan.seed);
    panics::begin();
    let work = async {
        let lab = Lab::new(plan.clone(), Arc::clone(credentials), keep);
        let result = play(&lab).await;
        let violation = result.err().or_else(|| panics::seen().map(panic_violation));
        if let Some(violation) = &violation {
            lab.trace.record_text("failed", violation.to_string());
        }
        Outcome {
            plan: lab.plan.clone(),
            violation,
            trace: lab.trace.hash(),
            tail: lab.trace.tail(|_| true),
            coverage: lab.coverage.counts(),
            passed: lab.trace.now(),
        }
    };
    // If the run itself panics, the result has nothing but this panic.
    let outcome = catch_unwind(AssertUnwindSafe(|| runtime.block_on(work)));
    // The remaining tasks of the nodes end here, so that they do not disturb the next run.
    drop(runtime);
    outcome.unwrap_or_else(|_panic| Outcome {
        plan: plan.clone(),
        violation: panics::seen().map(panic_violation),
        trace: (0, 0),
        tail: String::new(),
        coverage: BTreeMap::new(),
        passed: Duration::ZERO,
    })
}

fn panic_violation(text: String) -> Violation {
    Violation::new("nothing panics", text)
}

async fn play(lab: &Arc<Lab>) -> Result<(), Violation> {
    let mut world = World::new(lab);
    begin(lab, &mut world).await?;
    if lab.plan.style.uses_records() {
        return Box::pin(regions::records::play(lab, &mut world)).await;
    }
    if !lab.plan.regions.is_empty() {
        return regions::play(lab, &mut world).await;
    }
    let lister = Box::pin(splits::Lister::start(lab)).await?;
    let stop = CancellationToken::new();
    let pool = SessionPool::new(lab);
    let mut clients = JoinSet::new();
    for number in 1..=lab.plan.clients {
        let client = Client {
            lab: Arc::clone(lab),
            pool: Arc::clone(&pool),
            number,
            dice: plan::rng(lab.plan.seed, 100 + number),
            stop: stop.clone(),
        };
        clients.spawn(client.run());
    }
    world.add_spare_nodes();
    if lab.plan.style == Style::Splits {
        Box::pin(splits::script::play(&mut world)).await?;
    } else {
        world.schedule(300, Action::Fault);
        world.schedule_split();
        world.pass(lab.plan.faults).await?;
    }
    world.heal().await?;
    world.until_splits_end().await?;
    // The clients work for a moment without faults, then they stop.
    let end = Instant::now() + Duration::from_millis(500);
    world.until(end).await?;
    stop.cancel();
    lister.finish().await?;
    let limit = Instant::now() + CLIENTS_TIMEOUT;
    while !clients.is_empty() {
        while clients.try_join_next().is_some() {}
        if Instant::now() > limit {
            let text = format!("{} clients are still waiting", clients.len());
            return Err(Violation::new("every request ends", text));
        }
        let next = Instant::now() + Duration::from_millis(50);
        world.until(next).await?;
    }
    world.until_placed().await?;
    heal::last_reads(lab).await?;
    ledger::check(lab).await?;
    world.converge().await?;
    verdict(lab)
}

/// Starts all nodes, and waits until each group has a leader.
async fn begin(lab: &Arc<Lab>, world: &mut World) -> Result<(), Violation> {
    for node in 1..=lab.plan.nodes {
        world.start(NodeId(node)).await?;
    }
    let began = Instant::now();
    let groups = lab.plan.groups();
    while groups.iter().any(|group| world.leader(*group).is_none()) {
        let next = Instant::now() + Duration::from_millis(50);
        world.until(next).await?;
        if began.elapsed() > START_TIMEOUT {
            let text = format!("not every group has a leader after {START_TIMEOUT:?}");
            return Err(Violation::new("the cluster starts", text));
        }
    }
    Ok(())
}

fn verdict(lab: &Lab) -> Result<(), Violation> {
    let (ops, ledger) = (lab.ops.lock(), lab.ledger.lock());
    let operations = u64::try_from(ops.len()).unwrap_or(u64::MAX);
    lab.coverage.add("operations", operations);
    oracle::check(&ops, &ledger, lab.plan.begin)
        .map_err(|text| Violation::new("clients get correct answers", text))
}

//! One run: a load, faults on a timeline, claims of coverage, and two verdicts at the end.
//!
//! [`Scenario::begin`] starts the sampler, [`Scenario::load`] the clients. The test injects faults, records them with
//! [`Scenario::fault`] and [`Scenario::healed`], and claims with [`Scenario::record_coverage`] what the run must have
//! shown. [`Scenario::finish`] writes to every shard, runs all checkers, and leaves a folder with
//! the history and a report.
//!
//! The verdict on properties and the verdict on coverage are separate; a run passes only with both. A run that ends
//! with a panic leaves the same folder with what is known so far, and does not pass.

mod finish;
mod sampler;
mod verdicts;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

pub(crate) use sampler::metric;
pub use sampler::{Sample, Usage};
pub use verdicts::Verdicts;

use crate::checker::coverage::Coverage;
use crate::faults::Injected;
use crate::history::History;
use crate::target::Target;
use crate::workload::{Client, Document, Mix, Names, RunningLoad};
use sampler::Sampler;

/// An entry on the timeline of a run: a fault, or a note for the reader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TimelineEntry {
    /// What happened, and on which node.
    pub label: String,
    /// When it began, in microseconds of the history.
    pub from: u64,
    /// When it ended. `None` for a note without a duration, or for a fault that lasts.
    pub to: Option<u64>,
    /// Why the fault may not have taken effect.
    pub doubt: Option<String>,
    /// Whether the entry is a fault.
    pub is_fault: bool,
}

/// The limits that differ between scenarios.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// How far log time may differ from the test's clock.
    pub expiry_tolerance: Duration,
    /// Time limit after the faults until every shard takes a write and all replicas are equal.
    pub recovery: Duration,
    /// Longest time in which a shard may have no successful write, if there is a limit.
    pub longest_gap: Option<Duration>,
    /// Lower bound of acknowledged writes while a fault was present.
    pub min_writes_under_fault: usize,
    /// Lower bound of acknowledged writes after the first fault began.
    pub min_writes_after_fault: usize,
    /// Whether sessions move between regions during the run.
    pub moves: bool,
    /// Whether a client may get failed or unknown requests although it retries.
    pub failures_allowed: bool,
    /// How long a client retries an operation.
    pub budget: Duration,
    /// Time limit for a single try.
    pub attempt: Duration,
}

impl Default for Rules {
    fn default() -> Self {
        Self {
            expiry_tolerance: Duration::from_millis(1500),
            recovery: Duration::from_secs(10),
            longest_gap: None,
            min_writes_under_fault: 50,
            min_writes_after_fault: 50,
            moves: false,
            failures_allowed: true,
            budget: Duration::from_secs(5),
            attempt: Duration::from_secs(2),
        }
    }
}

/// A run in progress.
pub struct Scenario {
    name: String,
    repeat_command: String,
    seed: u64,
    target: Target,
    rules: Rules,
    folder: PathBuf,
    begun: Instant,
    history: Arc<History>,
    document: Arc<Document>,
    /// Bodies of error answers, for the scan for secrets.
    errors: Arc<Mutex<Vec<u8>>>,
    names: Option<Names>,
    timeline: Mutex<Vec<TimelineEntry>>,
    coverage: Mutex<Coverage>,
    sampler: Sampler,
    loads: Vec<RunningLoad>,
    /// Whether the report is being written. If a panic comes before, dropping the scenario writes it.
    concluded: bool,
}

impl std::fmt::Debug for Scenario {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Scenario")
            .field("name", &self.name)
            .field("seed", &self.seed)
            .finish_non_exhaustive()
    }
}

impl Scenario {
    /// Begins a run with the default rules.
    ///
    /// # Panics
    /// The folder of the run cannot be created.
    #[must_use]
    pub fn begin(name: &str, seed: u64, target: &Target) -> Self {
        Self::begin_with(name, seed, target, Rules::default())
    }

    /// Begins a run with these rules.
    ///
    /// # Panics
    /// The folder of the run cannot be created.
    #[must_use]
    pub fn begin_with(name: &str, seed: u64, target: &Target, rules: Rules) -> Self {
        let folder = folder(name, seed);
        std::fs::create_dir_all(&folder).expect("the run's folder can be created");
        let history = Arc::new(History::default());
        Self {
            name: name.to_owned(),
            repeat_command: repeat_command(seed),
            seed,
            target: target.clone(),
            rules,
            folder,
            begun: Instant::now(),
            document: Arc::new(Document::new(seed)),
            errors: Arc::default(),
            names: None,
            timeline: Mutex::default(),
            coverage: Mutex::default(),
            sampler: Sampler::start(target.clone(), Arc::clone(&history)),
            history,
            loads: Vec::new(),
            concluded: false,
        }
    }

    /// Sets the command that repeats this run, for a run that is not a test.
    pub fn set_repeat_command(&mut self, again: impl Into<String>) {
        self.repeat_command = again.into();
    }

    /// The operations so far.
    #[must_use]
    pub fn history(&self) -> &Arc<History> {
        &self.history
    }

    /// The folder for the history and the report.
    #[must_use]
    pub fn folder(&self) -> &std::path::Path {
        &self.folder
    }

    /// A client of this run that uses these gateways.
    #[must_use]
    pub fn client(&self, gateways: Vec<String>) -> Client {
        Client {
            http: self.target.http.clone(),
            api_key: self.target.api_key.clone(),
            gateways,
            budget: self.rules.budget,
            attempt: self.rules.attempt,
            document: Arc::clone(&self.document),
            history: Arc::clone(&self.history),
            errors: Arc::clone(&self.errors),
            names: self.names.clone(),
        }
    }

    /// Lets the clients that begin from now on work [by name](Client::names).
    pub fn use_names(&mut self) {
        self.names.get_or_insert_default();
    }

    /// Starts a load on all gateways. It continues until the end of the run.
    pub async fn load(&mut self, mix: Mix) {
        let client = self.client(self.target.gateways());
        self.loads.push(mix.start(client).await);
    }

    /// [Pauses](RunningLoad::pause) the loads until the result is dropped.
    pub async fn pause_loads(&self) -> Vec<OwnedSemaphorePermit> {
        futures::future::join_all(self.loads.iter().map(RunningLoad::pause)).await
    }

    /// From now on, the loads and the checks at the end use the nodes of this target. The sampler keeps its nodes.
    pub fn use_nodes_of(&mut self, target: Target) {
        for load in &self.loads {
            load.use_gateways(target.gateways());
        }
        self.target = target;
    }

    /// Waits until `count` more operations have ended.
    ///
    /// # Panics
    /// It takes more than a minute.
    pub async fn until_progress(&self, count: usize) {
        let goal = self.history.len() + count;
        let limit = Duration::from_secs(60);
        self.until("the load makes progress", limit, || async {
            self.history.len() >= goal
        })
        .await;
    }

    /// Waits for a condition. Returns how long it took.
    ///
    /// # Panics
    /// The condition does not hold within `limit`.
    pub async fn until<F: Future<Output = bool>>(
        &self,
        what: &str,
        limit: Duration,
        condition: impl Fn() -> F,
    ) -> Duration {
        let what = format!("{what} (SEED={})", self.seed);
        kit::until_within(&what, limit, condition).await
    }

    /// Waits while the faults are present and the load continues.
    pub async fn until_passed(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    /// Records that a fault begins now. If it was not injected with certainty, the run does not pass.
    pub fn fault(&self, label: &str, injected: &Injected) {
        let doubt = match injected {
            Injected::Installed => None,
            Injected::Skipped(why) => Some(format!("skipped: {why}")),
            Injected::Indeterminate(why) => Some(format!("indeterminate: {why}")),
        };
        self.record_coverage(format!("fault installed: {label}"), doubt.is_none());
        self.mark(TimelineEntry {
            label: label.to_owned(),
            from: self.history.now(),
            to: None,
            doubt,
            is_fault: true,
        });
    }

    /// Records that the newest fault with this label ends now.
    pub fn healed(&self, label: &str) {
        let now = self.history.now();
        let mut marks = self.timeline.lock();
        let mut open = marks.iter_mut().rev();
        if let Some(mark) = open.find(|mark| mark.label == label && mark.to.is_none()) {
            mark.to = Some(now);
        }
    }

    /// Adds a note to the timeline.
    pub fn note(&self, label: &str) {
        self.mark(TimelineEntry {
            label: label.to_owned(),
            from: self.history.now(),
            to: None,
            doubt: None,
            is_fault: false,
        });
    }

    fn mark(&self, mark: TimelineEntry) {
        self.timeline.lock().push(mark);
    }

    /// Claims that something happened. The run does not pass if it did not.
    pub fn record_coverage(&self, what: impl Into<String>, held: bool) {
        self.coverage.lock().claim(what, held);
    }
}

/// The command that repeats the test of this thread.
fn repeat_command(seed: u64) -> String {
    let binary = std::env::current_exe().unwrap_or_default();
    let binary = binary.file_stem().unwrap_or_default().to_string_lossy();
    // Cargo appends a hash to the name of a test binary.
    let (binary, _) = binary.rsplit_once('-').unwrap_or((&binary, ""));
    let thread = std::thread::current();
    let test = thread.name().filter(|name| *name != "main").unwrap_or("");
    format!(
        "SEED={seed} cargo test --workspace --all-features --test {binary} -- --include-ignored --nocapture --exact {test}"
    )
}

/// The folder of a run, below `CHAOS_RUNS` or the system's folder for temporary files.
fn folder(name: &str, seed: u64) -> PathBuf {
    let runs =
        kit::variable("CHAOS_RUNS").unwrap_or_else(|| std::env::temp_dir().join("chaos-runs"));
    let name: String = name
        .chars()
        .map(|c| if c.is_ascii_alphanumeric() { c } else { '-' })
        .collect();
    runs.join(format!("{name}-{seed}"))
}

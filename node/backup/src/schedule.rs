//! Runs backups by a schedule: creates one, verifies it, and prunes.
//!
//! Each node that finds the cluster's place may run. It claims a run by a compare-and-swap of the shared state, and renews
//! the claim while it works. If the state stands still, another node takes over. Two runs at once do no harm.

use std::pin::pin;
use std::time::Duration;

use api::backups::{BackupRuns, BackupStep};
use client::Http;
use environment::config::{Keep, Schedule};
use environment::exit::{Exit, Problem, chain};
use jiff::Timestamp;
use tokio::time::{sleep, timeout};

use super::create::{CreateOptions, ForeignPlace, create_at};
use super::store::{BackupStore, ObjectVersion};
use super::{catalog, prune, verify};

/// The object with the id of a place.
const PLACE_ID: &str = "id";
const RENEW_INTERVAL: Duration = Duration::from_secs(15);
/// A claim ends after so many seconds without a renewal.
const CLAIM_SECONDS: i64 = 60;
/// A node looks for the place so often between runs, in seconds.
const CHECK_SECONDS: i64 = 60;
/// A failed run is repeated after a quarter of the time for which it is overdue, within these seconds.
const RETRY_SECONDS: (i64, i64) = (30, 3600);
/// A run ends after this time, before `prune` would take it for broken off.
const RUN_TIMEOUT: Duration = Duration::from_hours(23);
/// Seconds between two whole backups while verifications fail.
const FULL_SECONDS: i64 = 24 * 3600;
/// Tries to store the end of a run, a second apart.
const STORE_TRIES: usize = 10;
/// Bounds of the shared state.
const MAX_SETS: usize = 100;
const MAX_PLACES: usize = 16;
const MAX_ERROR_CHARS: usize = 1000;

/// What a scheduler needs of its node.
pub trait Coordinator {
    /// The cluster's time.
    fn now(&self) -> Timestamp;

    /// The shared state and its version.
    fn load(&self) -> Result<(u64, BackupRuns), Problem>;

    /// Stores the state as this version. Returns `false` unless it follows the stored one.
    fn store(&self, version: u64, runs: &BackupRuns)
    -> impl Future<Output = Result<bool, Problem>>;
}

/// A node's settings.
#[derive(Clone, Debug)]
pub struct Job {
    /// The node's id.
    pub node: u64,
    /// An admin listener of the cluster, with the operator's key.
    pub servers: Http,
    /// The name of the place.
    pub to: String,
    /// When runs are due.
    pub schedule: Schedule,
    /// Which backups stay.
    pub keep: Keep,
}

impl Job {
    /// When the next verified backup is due, in seconds since 1970. `None` if the place has none yet.
    pub fn due(&self, runs: &BackupRuns) -> Option<i64> {
        runs.verify
            .last_success
            .map(|last| self.schedule.next_after(last))
    }
}

/// The scheduler of one node.
#[derive(Debug)]
pub struct Scheduler {
    job: Job,
    /// The version of the shared state, and since when this node has seen it.
    seen: Option<(u64, i64)>,
    /// Since when this node has seen a run due.
    due_since: Option<i64>,
    /// When this node has last found the place.
    found: Option<i64>,
    /// When this node has stored everything again, since verifications fail.
    last_full: Option<i64>,
}

impl Scheduler {
    /// Replaces the client of later runs, as after a change of the operator's key.
    pub fn set_servers(&mut self, servers: Http) {
        self.job.servers = servers;
    }

    /// A scheduler that has seen nothing yet.
    pub const fn new(job: Job) -> Self {
        Self {
            job,
            seen: None,
            due_since: None,
            found: None,
            last_full: None,
        }
    }

    /// Does what is due. Returns the state after a run of this node.
    ///
    /// # Errors
    /// Why this node can run no backup. The failure of a run is in the state.
    pub async fn tick(
        &mut self,
        cluster: &impl Coordinator,
    ) -> Result<Option<BackupRuns>, Problem> {
        let ((mut version, mut runs), began) = (cluster.load()?, cluster.now());
        let now = began.as_second();
        let is_due = self.is_due(version, &runs, now);
        if !is_due
            && self
                .found
                .is_some_and(|found| (found..found + CHECK_SECONDS).contains(&now))
        {
            return Ok(None);
        }
        self.found = None;
        let place = self.find_place(&mut runs).await?;
        self.found = Some(now);
        (runs.to, runs.node, runs.began, runs.running) =
            (self.job.to.clone(), self.job.node, now, true);
        version += 1;
        if !is_due || !cluster.store(version, &runs).await? {
            return Ok(None);
        }
        // A backup that builds on a damaged one is damaged too. If a whole one does not help, the next is tried a day later.
        self.last_full
            .take_if(|last| runs.verify.error.is_none() || now - *last >= FULL_SECONDS);
        let full = runs.verify.error.is_some() && self.last_full.is_none();
        self.last_full = self.last_full.or_else(|| full.then_some(now));
        let mut is_undecided = false;
        let mut run = pin!(timeout(
            RUN_TIMEOUT,
            self.run(&place, runs.clone(), began, full)
        ));
        let ended = loop {
            if let Ok(ended) = timeout(RENEW_INTERVAL, &mut run).await {
                break ended
                    .map_err(|_late| Problem::new(Exit::Failed, "a backup took 23 hours"))?;
            }
            match cluster.store(version + 1, &runs).await {
                Ok(true) => (version, is_undecided) = (version + 1, false),
                Ok(false) => return Ok(None),
                // The same renewal is sent again.
                Err(_) => is_undecided = true,
            }
        };
        if is_undecided {
            version += u64::from(store(cluster, version + 1, &runs).await?);
        }
        Ok(store(cluster, version + 1, &ended).await?.then_some(ended))
    }

    fn is_due(&mut self, version: u64, runs: &BackupRuns, now: i64) -> bool {
        self.seen
            .take_if(|(seen, since)| *seen != version || *since > now);
        let still = now - self.seen.get_or_insert((version, now)).1;
        if runs.running {
            return runs.node == self.job.node && still > 0 || still >= CLAIM_SECONDS;
        }
        let is_new = !runs.places.contains_key(&self.job.to);
        // A run in the future is from a wrong clock.
        if !is_new
            && self.job.due(runs).is_some_and(|due| now < due)
            && runs.began < now + CLAIM_SECONDS
        {
            self.due_since = None;
            return false;
        }
        let overdue = now - *self.due_since.get_or_insert(now);
        let has_failed = runs.create.error.is_some() || runs.verify.error.is_some();
        is_new || !has_failed || still >= (overdue / 4).clamp(RETRY_SECONDS.0, RETRY_SECONDS.1)
    }

    /// Opens the place if it has the id that the cluster remembers. A new place gets an id, which is added to `runs`.
    async fn find_place(&self, runs: &mut BackupRuns) -> Result<BackupStore, Problem> {
        let to = &self.job.to;
        let known = runs.places.get(to).cloned();
        let place = if known.is_some() {
            BackupStore::open(to)
        } else {
            BackupStore::create(to)
        }?;
        if known.is_none() && place.find(PLACE_ID).await?.is_none() {
            let id = format!("{:032x}\n", rand::random::<u128>());
            place
                .replace(PLACE_ID, id.into(), &ObjectVersion::Missing)
                .await?;
            place.flush().await?;
        }
        let id = place.find(PLACE_ID).await?.unwrap_or_default();
        let id: String = String::from_utf8_lossy(&id)
            .trim()
            .chars()
            .take(32)
            .collect();
        match known {
            Some(known) if known != id => {
                let text = format!(
                    "{to} on this node is not the cluster's place: its `{PLACE_ID}` is not {known}"
                );
                Err(Problem::new(Exit::Config, text).hint("mount the same folder on each node that has backup.to; to begin a new place, give it another name"))
            }
            Some(_) => Ok(place),
            None if id.is_empty() => Err(Problem::new(
                Exit::Config,
                format!("`{PLACE_ID}` in {to} is empty: delete it"),
            )),
            None => {
                if runs.places.len() >= MAX_PLACES {
                    runs.places.pop_first();
                }
                runs.places.insert(to.clone(), id);
                (runs.create, runs.verify, runs.prune, runs.sets) = Default::default();
                Ok(place)
            }
        }
    }

    async fn run(
        &self,
        place: &BackupStore,
        mut runs: BackupRuns,
        began: Timestamp,
        full: bool,
    ) -> BackupRuns {
        let servers = &self.job.servers;
        // While a region is away, the others are still backed up.
        let wanted = CreateOptions {
            full,
            partial: true,
            foreign: ForeignPlace::Refuse,
        };
        match Box::pin(create_at(servers, place, wanted, began)).await {
            Err(problem) => {
                // A refused place is another cluster's. The failure to create is the one to report.
                if problem.exit() != Exit::Refused {
                    drop(Box::pin(prune::sweep(place, prune::Pruned::default(), began)).await);
                }
                note(&mut runs.create, Err(problem), began);
            }
            Ok((set, erasures)) => {
                note(&mut runs.create, set.check_whole().and(erasures), began);
                let verified = Box::pin(verify::verify(Ok(servers), place, &set)).await;
                let last_success = runs.verify.last_success;
                note(
                    &mut runs.verify,
                    verified.and_then(|verified| verified.check_opened()),
                    began,
                );
                if set.check_whole().is_err() {
                    runs.verify.last_success = last_success;
                }
                let pruned = async {
                    if runs.verify.error.is_some() {
                        place
                            .reserve(&format!("{}/{}", catalog::FAILED, set.name))
                            .await?;
                    }
                    prune::prune_at(place, self.job.keep, began).await.map(drop)
                };
                note(&mut runs.prune, Box::pin(pruned).await, began);
            }
        }
        if let Ok(mut sets) = catalog::summaries(place).await {
            runs.sets = sets.split_off(sets.len().saturating_sub(MAX_SETS));
        }
        BackupRuns {
            running: false,
            ..runs
        }
    }
}

/// Stores a state through a change of leaders.
async fn store(
    cluster: &impl Coordinator,
    version: u64,
    runs: &BackupRuns,
) -> Result<bool, Problem> {
    for _ in 1..STORE_TRIES {
        if let Ok(is_stored) = cluster.store(version, runs).await {
            return Ok(is_stored);
        }
        sleep(Duration::from_secs(1)).await;
    }
    cluster.store(version, runs).await
}

/// A problem with its causes and its hint, of a bounded length.
pub fn describe(problem: &Problem) -> String {
    let hint = problem
        .advice()
        .map(|hint| format!(" ({hint})"))
        .unwrap_or_default();
    chain(problem)
        .chars()
        .take(MAX_ERROR_CHARS)
        .chain(hint.chars())
        .collect()
}

fn note(step: &mut BackupStep, result: Result<(), Problem>, began: Timestamp) {
    step.error = result.err().as_ref().map(describe);
    if step.error.is_none() {
        step.last_success = Some(began.as_second());
    }
}

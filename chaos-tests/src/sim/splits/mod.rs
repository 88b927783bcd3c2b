//! Shards that split during a run of any style.
//!
//! The operator asks for one more shard now and then. The planner begins no split during a fault, so the faults mostly
//! pause until the split has reached a random step. Then one of them strikes at once, and they go on.
//!
//! | file | content |
//! |---|---|
//! | `steps.rs` | the steps of a split as the nodes show them, and the faults that strike there |
//! | `script.rs` | the style `splits`, which kills at each step |
//! | `lists.rs` | sessions that never change, and a client that lists them |

mod lists;
pub(super) mod script;
mod steps;

use std::sync::Arc;
use std::time::Duration;

use model::id::{GroupId, RegionId, ShardId};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use tokio::time::Instant;

use super::machine::Machine;
use super::plan::{Plan, Style};
use super::world::{Action, World};
use crate::invariants::Violation;
pub use lists::LIST_ACROSS_SPLIT;
pub(super) use lists::Lister;
pub use steps::LOSS_AT_SPLIT;
use steps::{Awaited, Step, Strike, Victim};

/// The name under which splits are counted that have ended.
pub const SPLIT_ENDED: &str = "split ended";
/// The name of the count of runs in which a replica of a child has installed a snapshot.
pub const CHILD_FROM_SNAPSHOT: &str = "child of a split came from a snapshot";

/// The operator asks for no more splits than this in a run, because each group costs computing time.
const MAX_SPLITS: usize = 4;
/// What a run with one region gets in addition for its faults, which pause for splits.
const EXTRA_TIME: Duration = Duration::from_secs(10);
/// How long a fault waits for its step in a run with one region.
const PATIENCE: Duration = Duration::from_secs(6);
/// The same with several regions, where a lost one must return first.
const PATIENCE_OF_REGIONS: Duration = Duration::from_secs(20);
/// Time limit for a split that has begun to end, while a majority runs.
const END_LIMIT: Duration = Duration::from_secs(30);
/// No split begins any more when none was wanted or under way for so long: a proposal takes less.
const QUIET_TIME: Duration = Duration::from_secs(3);

/// The seeds whose shards are split.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Splits {
    /// None.
    Never,
    /// Every fourth seed.
    Sometimes,
    /// All.
    Always,
}

impl Plan {
    /// Adds splits to a style with random faults. A plan without them stays unchanged, and so does its run.
    #[must_use]
    pub fn with_splits(mut self, when: Splits) -> Self {
        let is_chosen = when == Splits::Always || (when == Splits::Sometimes && self.seed % 4 == 3);
        let has_script = matches!(
            self.style,
            Style::Outages | Style::Growth | Style::Upgrade | Style::Splits | Style::Failures
        );
        if is_chosen && !has_script {
            self.splits = true;
            if self.regions.is_empty() {
                self.faults += EXTRA_TIME;
            }
        }
        self
    }
}

/// What a run knows of its splits.
#[derive(Default)]
pub(super) struct Splitting {
    /// The fault that waits for a step of a split.
    pub(super) awaited: Option<Awaited>,
}

impl Splitting {
    /// Whether the random faults pause, so that a split can begin.
    pub(super) fn holds_faults(&self) -> bool {
        self.awaited.is_some_and(|awaited| awaited.holds_faults)
    }
}

impl World {
    /// Schedules the operator's next request for a shard, in a run with splits among its random faults.
    pub(super) fn schedule_split(&mut self) {
        if self.lab.plan.splits && self.lab.plan.style != Style::Splits {
            // Sessions in several regions take longer to exist and to have their copies.
            let least = if self.lab.plan.regions.is_empty() {
                0
            } else {
                3_000
            };
            let millis = least + self.dice.random_range(0..=3_000);
            self.schedule(millis, Action::Split);
        }
    }

    /// Asks for one more shard in a random region, and chooses a step of its split and a fault for it.
    pub(super) fn request_split(&mut self) {
        self.note_snapshots();
        if self.published_splits() >= MAX_SPLITS {
            return;
        }
        let has_regions = !self.lab.plan.regions.is_empty();
        let region = *self
            .lab
            .plan
            .all_regions()
            .choose(&mut self.dice)
            .expect("there is a region");
        let mut step = *Step::ALL.choose(&mut self.dice).expect("there are steps");
        let victim = *Victim::ALL
            .choose(&mut self.dice)
            .expect("there are victims");
        let strike = match (self.dice.random_range(0..6), has_regions) {
            (0 | 1, _) => Strike::Restart(victim),
            (2, _) | (3, false) => Strike::RandomFault,
            (4, false) => Strike::PurgeLogs,
            (_, false) => Strike::Damage,
            (3, true) => Strike::LoseAnyRegion,
            (4, true) => Strike::LoseRegion,
            (_, true) => {
                step = Step::Ended;
                Strike::LoseRegion
            }
        };
        let child = ShardId(self.lab.table(region).shards());
        let patience = if has_regions {
            PATIENCE_OF_REGIONS
        } else {
            PATIENCE
        };
        self.splits.awaited = Some(Awaited {
            region,
            child,
            step,
            strike,
            holds_faults: self.dice.random_ratio(3, 4),
            deadline: Some(Instant::now() + patience),
        });
        self.trace_fault(format!(
            "region {} is to get shard {}: {strike:?} at {step:?}",
            region.get(),
            child.0
        ));
        // Sometimes the next split follows at once.
        let more = self.dice.random_range(1..=2);
        self.want_shards(region, child.0 + more);
    }

    /// Sets the number of shards that a region should have. It may fail, and goes through another node when repeated.
    fn want_shards(&self, region: RegionId, shards: u16) {
        let hosts: Vec<_> = self.machines.values().filter_map(Machine::host).collect();
        let turn = usize::try_from(self.lab.trace.now().as_secs()).unwrap_or(0);
        if let Some(host) = hosts.get(turn % hosts.len().max(1)) {
            let host = Arc::clone(host);
            self.lab
                .tasks
                .spawn(async move { drop(host.set_region_shards(region, shards).await) });
        }
    }

    fn published_splits(&self) -> usize {
        let regions = self.lab.plan.all_regions().into_iter();
        regions
            .map(|region| self.lab.table(region).splits().len())
            .sum()
    }

    /// Counts [`CHILD_FROM_SNAPSHOT`], once in a run.
    fn note_snapshots(&self) {
        let hosts = self.machines.values().filter_map(Machine::host);
        let is_child = |group| matches!(group, GroupId::Shard(region, shard) if self.lab.table(region).origin(shard).is_some());
        let mut replicas = hosts.flat_map(|host| host.inspect());
        if !self.lab.coverage.has(CHILD_FROM_SNAPSHOT)
            && replicas.any(|replica| is_child(replica.group) && replica.installed.is_some())
        {
            self.lab.coverage.count(CHILD_FROM_SNAPSHOT);
        }
    }

    /// A reason why a node does not show that all splits of a region have ended, or `None`.
    fn unfinished_split(&self, region: RegionId) -> Option<String> {
        let shards = self.lab.table(region).shards();
        self.maps().find_map(|map| {
            let record = map.regions.get(&region)?;
            let is_unfinished = record.shards < shards || record.splits.under_way.is_some();
            is_unfinished.then(|| {
                format!(
                    "region {} has {shards} shards, and a node shows {record:?}",
                    region.get()
                )
            })
        })
    }

    /// Withdraws the requests for shards, and waits until the splits that have begun have ended. No fault is present.
    pub(super) async fn until_splits_end(&mut self) -> Result<(), Violation> {
        if !self.lab.plan.splits {
            return Ok(());
        }
        let mut last_busy = Instant::now();
        let problem = |world: &Self| {
            let problem = world.lab.plan.all_regions().into_iter().find_map(|region| {
                let shards = world.lab.table(region).shards();
                let mut wanted = world
                    .maps()
                    .filter_map(|map| Some(map.regions.get(&region)?.splits.wanted));
                if wanted.any(|wanted| wanted > shards) {
                    world.want_shards(region, shards);
                    return Some(format!("region {} still wants shards", region.get()));
                }
                world.unfinished_split(region)
            });
            if problem.is_some() {
                last_busy = Instant::now();
            }
            problem.or_else(|| {
                (last_busy.elapsed() < QUIET_TIME).then(|| "a split may still begin".to_owned())
            })
        };
        self.until_solved("a split that has begun ends", END_LIMIT, problem)
            .await?;
        self.note_snapshots();
        for _ in 0..self.published_splits() {
            self.lab.coverage.count(SPLIT_ENDED);
        }
        Ok(())
    }
}

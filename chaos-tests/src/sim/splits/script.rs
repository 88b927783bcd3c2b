//! The style `splits`: one shard becomes seven under the usual load, with a kill in each split, one step later each time.
//!
//! The seed chooses the victim: the parent's leader, a follower, the meta group's leader, or all nodes. In half of the
//! seeds, a single victim stays down until the split has ended without it and the logs are purged. It then gets both
//! halves as snapshots. Eight seeds in a row have all cases.

use std::time::Duration;

use model::id::{GroupId, ShardId};

use super::steps::{Awaited, Step, Strike, Victim};
use super::{CHILD_FROM_SNAPSHOT, END_LIMIT, LIST_ACROSS_SPLIT};
use crate::invariants::Violation;
use crate::sim::faults::Fault;
use crate::sim::lab::region;
use crate::sim::plan::{Plan, Style};
use crate::sim::world::World;

/// Time limit for a split to begin after the last fault.
const BEGIN_LIMIT: Duration = Duration::from_secs(60);
/// Time for the purge of the logs.
const PURGE_TIME: Duration = Duration::from_millis(500);

impl Plan {
    /// Fits a run of the style [`Style::Splits`] to its script. Other plans stay unchanged.
    pub(in crate::sim) fn with_split_script(mut self) -> Self {
        if self.style == Style::Splits {
            (self.splits, self.nodes, self.shards) = (true, 3, 1);
            // Each step needs a message, so it lasts longer than the millisecond between two looks at it.
            self.link.delay = Duration::from_millis(2)..=Duration::from_millis(4);
            // A split takes a tenth of a second, and should meet requests.
            self.think = 0..=60;
            self.tuning.log.max_segments = 32;
        }
        self
    }
}

fn steps() -> impl Iterator<Item = Step> {
    Step::ALL.into_iter().filter(|step| *step != Step::Ended)
}

/// What a campaign of this style must have shown, by the names under which it is counted.
pub(in crate::sim) fn required_events() -> Vec<String> {
    let kills = steps().flat_map(|step| Victim::ALL.map(|victim| victim.killed_at(step)));
    kills
        .chain([CHILD_FROM_SNAPSHOT, LIST_ACROSS_SPLIT].map(str::to_owned))
        .collect()
}

/// Plays the script. The clients run.
pub(in crate::sim) async fn play(world: &mut World) -> Result<(), Violation> {
    let case = usize::try_from(world.lab.plan.seed % 8).expect("less than eight");
    let victim = Victim::ALL[case % Victim::ALL.len()];
    let stays_down = case >= Victim::ALL.len() && victim != Victim::All;
    for step in steps() {
        let child = ShardId(world.lab.table(region()).shards());
        world.splits.awaited = Some(Awaited {
            region: region(),
            child,
            step,
            strike: if stays_down {
                Strike::Kill(victim)
            } else {
                Strike::Restart(victim)
            },
            holds_faults: true,
            deadline: None,
        });
        let not_reached = |world: &World| {
            world.splits.awaited?;
            world.want_shards(region(), child.0 + 1);
            Some(format!(
                "the split that makes shard {} is not at {step:?}",
                child.0
            ))
        };
        world
            .until_solved("a split that is wanted begins", BEGIN_LIMIT, not_reached)
            .await?;
        let unfinished = |world: &World| {
            if world.running().is_empty() || world.lab.table(region()).shards() <= child.0 {
                return Some(format!("no node shows shard {}", child.0));
            }
            world.unfinished_split(region())
        };
        world
            .until_solved("a split that has begun ends", END_LIMIT, unfinished)
            .await?;
        if stays_down {
            world.purge_logs(Fault::PurgeLogs);
            world.pass(PURGE_TIME).await?;
            for node in world.nodes() {
                world.start(node).await?;
            }
        }
        world
            .until_solved("each node has the child", END_LIMIT, |world| {
                lacks(world, child)
            })
            .await?;
        world.note_snapshots();
    }
    Ok(())
}

/// A reason why not every node has a pruned replica of this child, or `None`.
fn lacks(world: &World, child: ShardId) -> Option<String> {
    let states = world.split_states(GroupId::Shard(region(), child));
    let whole = states
        .iter()
        .filter(|own| own.slots.is_some() && !own.is_pruning());
    (whole.count() < world.machines.len())
        .then(|| format!("the replicas of shard {} are at {states:?}", child.0))
}

//! Drives a split that the planner has begun, for the halves that this node leads (`docs/design/splits.md`).
//!
//! Each step follows from the meta group's record and the half's own state, so a new leader continues where the old one
//! stopped.

use std::sync::Arc;
use std::time::Duration;

use model::format::Format;
use model::id::{GroupId, ShardId};
use model::meta::{MetaCommand, SplitCommand, SplitProgress};
use model::shard::split::{SplitState, SplitStep, Stage};
use model::shard::{Command, Outcome};
use tokio::time::{Instant, sleep};

use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::lifecycle::Lifecycle;
use super::local_node::LocalNode;
use super::meta_change::MetaChanges;
use super::replicas::Replicas;
use crate::group::ShardReplica;
use crate::shard::ShardGroup as _;

/// Between two looks at a split that is under way, while this node has nothing to do for it.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Between two checks for halves that a recovery has left unpruned.
const LEFTOVER_INTERVAL: Duration = Duration::from_secs(1);
/// How long one entry may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);

/// What the leader of a half does next.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Propose(SplitStep),
    Report(SplitCommand),
}

/// See the module.
pub(super) struct Splitter {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    cluster: Arc<ClusterView>,
    replicas: Arc<Replicas>,
    meta_changes: Arc<MetaChanges>,
}

impl Splitter {
    pub(super) fn new(core: &Core, meta_changes: &Arc<MetaChanges>) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            lifecycle: Arc::clone(&core.lifecycle),
            cluster: Arc::clone(&core.cluster),
            replicas: Arc::clone(&core.replicas),
            meta_changes: Arc::clone(meta_changes),
        })
    }

    /// Drives splits for as long as the host runs.
    pub(super) async fn run(self: Arc<Self>) {
        let halves = async {
            tokio::join!(
                self.drive(|it| it.split.parent),
                self.drive(|it| it.split.child),
                self.prune_leftovers()
            )
        };
        self.lifecycle.stop.run_until_cancelled(halves).await;
    }

    async fn drive(&self, half: fn(&SplitProgress) -> ShardId) {
        let mut maps = self.cluster.subscribe();
        loop {
            let under_way = maps
                .borrow_and_update()
                .regions
                .get(&self.node.region)
                .and_then(|region| region.splits.under_way);
            if let Some(progress) = &under_way
                && self.advance(progress, half(progress)).await
            {
                continue;
            }
            tokio::select! {
                biased;
                changed = maps.changed() => if changed.is_err() { return },
                () = sleep(CHECK_INTERVAL), if under_way.is_some() => {}
            }
        }
    }

    /// Prunes the halves of splits that have ended. A recovery leaves such a half if it takes the meta group from after the
    /// split, and the half from before the end of its pruning.
    async fn prune_leftovers(&self) {
        while self.lifecycle.pause(LEFTOVER_INTERVAL).await {
            for shard in self.replicas.open_shards() {
                while shard.is_leader()
                    && self.is_leftover(&shard)
                    && propose(&shard, SplitStep::Prune).await
                {}
            }
        }
    }

    /// Whether a shard still prunes, although the split that gave it its slots has ended.
    fn is_leftover(&self, shard: &ShardReplica) -> bool {
        let GroupId::Shard(region, number) = shard.id() else {
            return false;
        };
        let map = self.cluster.map();
        let record = map.regions.get(&region);
        let slots = record.and_then(|record| record.table().slots_since_split(number));
        // The shard's next split may have begun. It waits for this pruning.
        let has_ended = map.split_of(shard.id()).is_none_or(|it| !it.is_published);
        slots.is_some()
            && has_ended
            && state_of(shard).is_some_and(|own| own.slots == slots && own.is_pruning())
    }

    /// Takes the next step of a half, if this node leads it. Returns whether another one can follow at once.
    async fn advance(&self, progress: &SplitProgress, half: ShardId) -> bool {
        let group = GroupId::Shard(self.node.region, half);
        let shard = self.replicas.shard_in_service(group);
        let Some(shard) =
            shard.filter(|shard| shard.is_leader() && self.node.format.applied() >= Format::SPLITS)
        else {
            return false;
        };
        let before = state_of(&shard);
        match before
            .as_ref()
            .and_then(|own| next_step(progress, half, own))
        {
            Some(Step::Propose(step)) => propose(&shard, step).await && state_of(&shard) != before,
            Some(Step::Report(command)) => {
                let mut maps = self.cluster.subscribe();
                // The meta group's leader may die between its commit and its answer.
                let reported = tokio::select! {
                    biased;
                    reported = self.meta_changes.propose(MetaCommand::Split(self.node.region, command)) => reported,
                    _ = maps.wait_for(|map| map.split_of(group) != Some(*progress)) => return true,
                };
                match reported {
                    // Other nodes send their requests to the child from now on, however far this node's map lags.
                    Ok(_) if command == SplitCommand::Publish(progress.split) => {
                        propose(&shard, SplitStep::Divide(progress.split)).await;
                    }
                    Ok(_) => {}
                    Err(error) => {
                        tracing::warn!(%group, %error, "a step of a split was not reported");
                    }
                }
                false
            }
            None => false,
        }
    }
}

fn state_of(shard: &ShardReplica) -> Option<SplitState> {
    SplitState::load(&shard.view().ok()?).ok()
}

/// Proposes a step. Returns whether it was applied.
async fn propose(shard: &ShardReplica, step: SplitStep) -> bool {
    let command = Command::Split(step);
    // Otherwise the many entries of a split would use the part of a full log that is reserved for votes.
    let Some(_admission) = shard.replica.parts.log.admit(command.weight()) else {
        return false;
    };
    let deadline = Instant::now() + STEP_TIMEOUT;
    let outcome = shard.proposer.propose(Some(command), deadline).await;
    matches!(outcome, Ok(Some(Outcome::Done { .. })))
}

/// The next step of a half in this state. `None` while it waits for the other half, or the record is outdated.
fn next_step(progress: &SplitProgress, half: ShardId, own: &SplitState) -> Option<Step> {
    let split = progress.split;
    let is_parent = half == split.parent;
    if own.slots == Some(if is_parent { split.kept } else { split.given }) {
        if own.is_pruning() {
            // The parent keeps the child's rows until the child has committed entries, which a majority has the state for.
            let may_prune = !is_parent || progress.pruned == Some(split.child);
            return may_prune.then_some(Step::Propose(SplitStep::Prune));
        }
        return (progress.pruned != Some(half))
            .then_some(Step::Report(SplitCommand::Pruned(split, half)));
    }
    if !is_parent || own.slots.is_some_and(|slots| slots != split.whole()) {
        return None;
    }
    Some(if own.stage.as_deref() != Some(&Stage::Counted(split)) {
        Step::Propose(SplitStep::Count(split))
    } else if progress.is_published {
        Step::Propose(SplitStep::Divide(split))
    } else {
        Step::Report(SplitCommand::Publish(split))
    })
}

#[cfg(test)]
mod tests {
    use model::placement::ShardTable;
    use model::state::Key;

    use super::*;

    #[test]
    fn the_parent_prunes_only_after_the_child() {
        let split = ShardTable::new(1).halve(ShardId(0)).unwrap();
        let step = |half, slots, pruned| {
            let own = SplitState {
                slots: Some(slots),
                stage: Some(Box::new(Stage::Pruning(Key::Head))),
                erasure: 0,
            };
            next_step(
                &SplitProgress {
                    split,
                    is_published: true,
                    pruned,
                },
                half,
                &own,
            )
        };
        let prune = Some(Step::Propose(SplitStep::Prune));
        assert_eq!(step(split.parent, split.kept, None), None);
        assert_eq!(step(split.child, split.given, None), prune);
        assert_eq!(step(split.parent, split.kept, Some(split.child)), prune);
    }
}

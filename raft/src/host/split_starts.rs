//! Begins the splits that `model::rebalance::splits` chooses. The planner calls it after each of its rounds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::format::Format;
use model::id::{GroupId, RegionId, ShardId};
use model::meta::{MetaCommand, RegionRecord, SplitCommand};
use model::placement::Split;
use model::rebalance::splits::{NextSplit, ShardLoad, SplitReason, next_split, overloaded};

use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::load::{LoadMeter, LoadReports};
use super::local_node::LocalNode;
use super::meta_change::MetaChanges;
use super::status::StatusReporter;

/// Decides when a shard is split, while this node leads the meta group.
pub(super) struct SplitStarts {
    node: Arc<LocalNode>,
    cluster: Arc<ClusterView>,
    meta_changes: Arc<MetaChanges>,
    status: Arc<StatusReporter>,
    load_reports: Arc<LoadReports>,
}

/// What the meta group's leader knows of the shards. Losing it only delays a split.
#[derive(Debug, Default)]
pub(super) struct SplitMemory {
    /// The loads of the last window, of the shards that have been part of no split since it began.
    loads: BTreeMap<RegionId, BTreeMap<ShardId, ShardLoad>>,
    /// The shards that have been part of a split in the present window. They had more slots, or were pruning.
    disturbed: BTreeSet<GroupId>,
    /// What each region's next split waits for, as last logged.
    waits: BTreeMap<RegionId, String>,
}

impl SplitMemory {
    fn note_split(&mut self, region: RegionId, split: Split) {
        for shard in [split.parent, split.child] {
            self.disturbed.insert(GroupId::Shard(region, shard));
            self.loads.entry(region).or_default().remove(&shard);
        }
    }

    fn end_window(&mut self, meter: &LoadMeter, sizes: BTreeMap<GroupId, u64>) {
        let disturbed = std::mem::take(&mut self.disturbed);
        self.loads.clear();
        for (group, stored_bytes) in sizes {
            if let GroupId::Shard(region, shard) = group
                && shard != ShardId::DIRECTORY
                && !disturbed.contains(&group)
            {
                let rates = meter.load(group);
                let load = ShardLoad {
                    stored_bytes,
                    apply_micros: rates.cpu_micros,
                    requests: rates.requests,
                };
                self.loads.entry(region).or_default().insert(shard, load);
            }
        }
    }
}

impl SplitStarts {
    pub(super) fn new(
        core: &Core,
        meta_changes: &Arc<MetaChanges>,
        status: &Arc<StatusReporter>,
        load_reports: &Arc<LoadReports>,
    ) -> Self {
        Self {
            node: Arc::clone(&core.node),
            cluster: Arc::clone(&core.cluster),
            meta_changes: Arc::clone(meta_changes),
            status: Arc::clone(status),
            load_reports: Arc::clone(load_reports),
        }
    }

    /// Takes the rates of a window that has just ended, and asks for the sizes of the shards.
    pub(super) async fn measure(&self, memory: &mut SplitMemory, meter: &LoadMeter) {
        let is_on =
            self.node.tuning.split_limits.is_some() && self.node.format.applied() >= Format::SPLITS;
        let sizes = if is_on {
            self.load_reports.sizes().await
        } else {
            BTreeMap::new()
        };
        memory.end_window(meter, sizes);
    }

    /// Begins a split in each region in which one is due and may begin.
    pub(super) async fn round(&self, memory: &mut SplitMemory) {
        let map = self.cluster.map();
        for (&region, record) in &map.regions {
            if let Some(progress) = record.splits.under_way {
                memory.note_split(region, progress.split);
                continue;
            }
            let next = self.next(memory, region, record);
            let logged = memory.waits.remove(&region);
            match next {
                NextSplit::Nothing => {}
                NextSplit::Wait(reason) => {
                    if logged.as_ref() != Some(&reason) {
                        tracing::info!(region = record.name, reason, "a split waits");
                    }
                    memory.waits.insert(region, reason);
                }
                NextSplit::Begin(split, reason) => {
                    memory.note_split(region, split);
                    self.begin(region, split, reason).await;
                }
            }
        }
    }

    fn next(&self, memory: &SplitMemory, region: RegionId, record: &RegionRecord) -> NextSplit {
        let measured = memory.loads.get(&region).zip(self.node.tuning.split_limits);
        let overloaded = measured.map(|(loads, limits)| overloaded(&record.table(), loads, limits));
        let overloaded = overloaded.unwrap_or_default();
        if overloaded.is_empty() && record.splits.wanted <= record.shards {
            return NextSplit::Nothing;
        }
        let status = self.status.status();
        let listed = status.regions.iter().find(|it| it.region == region.get());
        listed.map_or(NextSplit::Nothing, |listed| {
            next_split(&status, listed, self.status.split_obstacle(), &overloaded)
        })
    }

    async fn begin(&self, region: RegionId, split: Split, reason: SplitReason) {
        let group = GroupId::Shard(region, split.parent);
        let command = MetaCommand::Split(region, SplitCommand::Begin(split));
        match self.meta_changes.propose(command).await {
            Ok(_) => tracing::info!(%group, child = split.child.0, ?reason, "a split begins"),
            Err(error) => tracing::warn!(%group, %error, "a split has not begun"),
        }
    }
}

#[cfg(test)]
mod tests {
    use model::placement::ShardTable;

    use super::*;
    use crate::testing::{region, shard};

    #[test]
    fn the_load_of_a_half_counts_only_from_a_whole_window_after_its_split() {
        let mut memory = SplitMemory::default();
        let end_window = |memory: &mut SplitMemory| {
            let sizes = (0..3).map(|number| (shard(number), 7)).collect();
            memory.end_window(&LoadMeter::default(), sizes);
        };
        let known = |memory: &SplitMemory| memory.loads[&region()].len();
        end_window(&mut memory);
        memory.note_split(region(), ShardTable::new(2).halve(ShardId(0)).unwrap());
        assert_eq!(known(&memory), 1);
        end_window(&mut memory);
        assert_eq!(known(&memory), 1);
        end_window(&mut memory);
        assert_eq!(known(&memory), 3);
    }
}

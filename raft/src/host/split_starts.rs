//! Begins the splits that `model::rebalance::splits` chooses. The planner calls it after each of its rounds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::format::Format;
use model::id::{GroupId, RegionId, ShardId};
use model::meta::{MetaCommand, RegionRecord, SplitCommand};
use model::placement::{ShardTable, Split};
use model::rebalance::splits::{
    NextSplit, ShardLoad, SplitLimits, SplitReason, next_split, overloaded, unsplittable,
};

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
    /// The shards that have been logged as too large and not split.
    unsplittable: BTreeSet<GroupId>,
}

impl SplitMemory {
    fn note_split(&mut self, region: RegionId, split: Split) {
        for shard in [split.parent, split.child] {
            self.disturbed.insert(GroupId::Shard(region, shard));
            self.loads.entry(region).or_default().remove(&shard);
        }
    }

    /// The shards of a region that are too large and not split, with the reason. It returns each shard once.
    fn newly_unsplittable(
        &mut self,
        region: RegionId,
        table: &ShardTable,
        limits: SplitLimits,
    ) -> Vec<(GroupId, &'static str)> {
        let Some(loads) = self.loads.get(&region) else {
            return Vec::new();
        };
        unsplittable(table, loads, limits)
            .into_iter()
            .map(|(shard, reason)| (GroupId::Shard(region, shard), reason))
            .filter(|(group, _)| self.unsplittable.insert(*group))
            .collect()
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

    /// Takes the rates of a window that has just ended, and asks for the sizes of the shards. Logs those that stay
    /// too large.
    pub(super) async fn measure(&self, memory: &mut SplitMemory, meter: &LoadMeter) {
        let is_on =
            self.node.tuning.split_limits.is_some() && self.node.format.applied() >= Format::SPLITS;
        let sizes = if is_on {
            self.load_reports.sizes().await
        } else {
            BTreeMap::new()
        };
        memory.end_window(meter, sizes);
        let Some(limits) = self.node.tuning.split_limits else {
            return;
        };
        let map = self.cluster.map();
        for (&region, record) in &map.regions {
            for (group, reason) in memory.newly_unsplittable(region, &record.table(), limits) {
                tracing::warn!(%group, reason, "a shard is above cluster.split_size and is not split");
            }
        }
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
    use std::time::Duration;

    use model::codec::Blob;
    use model::id::{NodeId, RequestId, SessionId, Slot, TenantId};
    use model::placement::MAX_SHARDS;
    use model::shard::{Body, Command, Content, Outcome, RequestTag};
    use model::tagged::Added;
    use model::tenant::Policy;
    use model::time::Clock as _;
    use tokio::time::Instant;

    use super::*;
    use crate::testing::{Cluster, PATIENCE, region, shard};

    /// Creates a session in the first shard whose document counts as 700 KiB.
    async fn create(cluster: &Cluster, slot: u16) {
        let leader = cluster.wait_for_leader(shard(0)).await;
        let command = Command::Create {
            tenant: TenantId::DEFAULT,
            session: SessionId::new(region(), Slot::wrapping(slot), [1; 16]),
            request: RequestTag {
                id: RequestId(u128::from(slot).to_be_bytes()),
                not_after: cluster.clock(leader).now().plus(PATIENCE),
            },
            guard: Added::default(),
            idempotency: None,
            key: Blob::default(),
            content: Content {
                summary: Blob::default(),
                index_tokens: Vec::new(),
                body: Body::Inline(Blob(vec![7; 100].into())),
                plain_bytes: 700 << 10,
                note: Added::default(),
                expires: None,
            },
            policy: Policy::default(),
        };
        let group = cluster.group(leader, shard(0));
        let outcome = group.propose(command, Instant::now() + PATIENCE).await;
        assert!(
            matches!(outcome, Ok(Outcome::Written { .. })),
            "{outcome:?}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_shard_that_passes_the_size_limit_is_split_until_its_halves_fit() {
        let mut cluster = Cluster::new(1, 3, 1);
        cluster.tuning.load_window = Duration::from_secs(1);
        cluster.tuning.split_limits = Some(SplitLimits {
            stored_bytes: 1 << 20,
            ..SplitLimits::default()
        });
        cluster.start_and_elect().await;
        let shards = |cluster: &Cluster| cluster.host(NodeId(1)).status().shards;
        for slot in [0, Slot::COUNT - 1] {
            cluster.until_passed(Duration::from_secs(4)).await;
            assert_eq!(shards(&cluster), 1);
            create(&cluster, slot).await;
        }
        cluster
            .until("the shard is split", |it| shards(it) == 2)
            .await;
        cluster.until_passed(Duration::from_secs(6)).await;
        assert_eq!(shards(&cluster), 2);
        cluster.stop_all().await;
    }

    #[test]
    fn a_large_shard_that_is_not_split_is_reported_once() {
        let (mut memory, table) = (SplitMemory::default(), ShardTable::new(MAX_SHARDS));
        let counts = [1_u64, 20, 21].map(|size| {
            let sizes = BTreeMap::from([(shard(0), size << 30)]);
            memory.end_window(&LoadMeter::default(), sizes);
            let found = memory.newly_unsplittable(region(), &table, SplitLimits::default());
            found.len()
        });
        assert_eq!(counts, [0, 1, 0]);
    }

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

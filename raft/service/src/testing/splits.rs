//! Splits of fake shards. A test takes each step itself, and may keep a node's tables behind.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::id::{GroupId, NodeId, RegionId, ShardId};

use model::meta::{MetaCommand, MetaOutcome, SplitCommand};
use model::placement::{self, ShardTable, Split};
use model::shard::split::{SplitState, SplitStep};
use model::shard::{Command, Outcome};
use parking_lot::Mutex;
use raft_api::shard::MetaGroup;
use tokio::time::{Instant, sleep};

use super::FakeGroup;

/// How long the meta group may refuse a step, as it does while tenants' records move, and the time between two tries.
const STEP_TIMEOUT: Duration = Duration::from_mins(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

type Tables = BTreeMap<RegionId, ShardTable>;

/// The groups of all regions, with the children of splits, and the tables that name them.
pub(super) struct FakeShards {
    founded: u16,
    groups: Mutex<BTreeMap<GroupId, Arc<FakeGroup>>>,
    /// Those with splits.
    tables: Mutex<Tables>,
    /// What the nodes know that hear of no further split.
    held: Mutex<BTreeMap<NodeId, Tables>>,
}

impl FakeShards {
    pub(super) fn new(
        founded: u16,
        groups: impl IntoIterator<Item = (GroupId, Arc<FakeGroup>)>,
    ) -> Self {
        Self {
            founded,
            groups: Mutex::new(groups.into_iter().collect()),
            tables: Mutex::default(),
            held: Mutex::default(),
        }
    }

    pub(super) fn group(&self, id: GroupId) -> Option<Arc<FakeGroup>> {
        self.groups.lock().get(&id).cloned()
    }

    pub(super) fn groups(&self) -> Vec<Arc<FakeGroup>> {
        self.groups.lock().values().cloned().collect()
    }

    pub(super) fn newest_table(&self, region: RegionId) -> ShardTable {
        self.table_in(&self.tables.lock(), region)
    }

    /// A region's table, as a node knows it.
    pub(super) fn table(&self, node: NodeId, region: RegionId) -> ShardTable {
        let held = self
            .held
            .lock()
            .get(&node)
            .map(|tables| self.table_in(tables, region));
        held.unwrap_or_else(|| self.newest_table(region))
    }

    fn table_in(&self, tables: &Tables, region: RegionId) -> ShardTable {
        let table = tables.get(&region).cloned();
        table.unwrap_or_else(|| ShardTable::new(self.founded))
    }

    /// See [`raft_api::shard::Topology::has_split_remains`].
    pub(super) fn has_remains(&self, node: NodeId, region: RegionId, shards: u16) -> bool {
        let table = self.table(node, region);
        let is_pruning = |group: Arc<FakeGroup>| {
            SplitState::load(&group.stored(node)).is_ok_and(|split| split.is_pruning())
        };
        let mut groups =
            placement::shard_groups(region, table.shards()).filter_map(|id| self.group(id));
        table.shards() < shards || !table.splits().is_empty() && groups.any(is_pruning)
    }
}

/// Splits the shards of one region.
pub struct Splitter {
    pub(super) shards: Arc<FakeShards>,
    pub(super) meta: Arc<dyn MetaGroup>,
    pub(super) region: RegionId,
}

impl Splitter {
    /// Takes all steps of a split.
    ///
    /// # Panics
    /// As the steps do.
    pub async fn split(&self, parent: ShardId) -> Split {
        let split = self.publish(parent).await;
        self.divide(split);
        self.finish(split).await;
        split
    }

    /// Begins a split, and adds the child to the table. The parent still has all its slots.
    ///
    /// # Panics
    /// If the shard cannot be split.
    pub async fn publish(&self, parent: ShardId) -> Split {
        let table = self.shards.newest_table(self.region);
        let split = table.halve(parent).expect("the shard has two slots");
        self.change(SplitCommand::Begin(split)).await;
        self.repeat(parent, SplitStep::Count(split));
        self.change(SplitCommand::Publish(split)).await;
        self.shards
            .tables
            .lock()
            .insert(self.region, table.after(split));
        split
    }

    /// Divides the parent. Returns the child, which has the same leader.
    ///
    /// # Panics
    /// Unless the split was published.
    pub fn divide(&self, split: Split) -> Arc<FakeGroup> {
        self.repeat(split.parent, SplitStep::Divide(split));
        let id = GroupId::Shard(self.region, split.child);
        let child = Arc::new(self.group(split.parent).take_child(id));
        self.shards.groups.lock().insert(id, Arc::clone(&child));
        child
    }

    /// Has each half drop the other's rows, which ends the split.
    ///
    /// # Panics
    /// Unless the parent was divided.
    pub async fn finish(&self, split: Split) {
        for half in [split.parent, split.child] {
            self.repeat(half, SplitStep::Prune);
            self.change(SplitCommand::Pruned(split, half)).await;
        }
    }

    /// Has a node hear of no further split in any region.
    pub fn hold_tables(&self, node: NodeId) {
        let tables = self.shards.tables.lock().clone();
        self.shards.held.lock().insert(node, tables);
    }

    /// Gives a node the newest tables again.
    pub fn release_tables(&self, node: NodeId) {
        self.shards.held.lock().remove(&node);
    }

    fn group(&self, shard: ShardId) -> Arc<FakeGroup> {
        let group = self.shards.group(GroupId::Shard(self.region, shard));
        group.expect("the shard exists")
    }

    fn repeat(&self, shard: ShardId, step: SplitStep) {
        let group = self.group(shard);
        while group.commit(Command::Split(step)) == Some(Outcome::Done { changed: 1 }) {}
    }

    async fn change(&self, command: SplitCommand) {
        let end = Instant::now() + STEP_TIMEOUT;
        loop {
            let outcome = self
                .meta
                .change(MetaCommand::Split(self.region, command))
                .await;
            if outcome == Ok(MetaOutcome::Done) {
                return;
            }
            assert!(Instant::now() < end, "{command:?}: {outcome:?}");
            sleep(RETRY_INTERVAL).await;
        }
    }
}

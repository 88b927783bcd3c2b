//! The splits of a region's shards, one at a time. Since format 15; `docs/design/splits.md` has the design.

use std::sync::Arc;

use bincode::{Decode, Encode};

use super::{Applied, GroupTarget, MetaOutcome, MetaState, RegionRecord};
use crate::id::{GroupId, RegionId, ShardId};
use crate::placement::{MAX_SHARDS, ShardTable, Split};
use crate::state::{Key, StateError, StateRead, StateWrite};
use crate::tagged::Added;
use crate::{codec, tagged_fields};

/// The splits of a region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegionSplits {
    /// Those that the region's table has, in their order.
    published: Arc<[Split]>,
    /// The one that has begun and not ended.
    pub under_way: Option<SplitProgress>,
    /// The region splits until it has so many shards. An operator sets it, and the autoscaler raises it.
    pub wanted: u16,
}

tagged_fields!(RegionSplits { 1: published, 2: under_way, 3: wanted } optional {});

/// A split that is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct SplitProgress {
    /// The split.
    pub split: Split,
    /// Whether the table has the child.
    pub is_published: bool,
    /// The first half that has dropped the other's rows.
    pub pruned: Option<ShardId>,
}

/// A step of a region's splits. Each may be repeated, or come late.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum SplitCommand {
    /// Sets [`RegionSplits::wanted`].
    Want(u16),
    /// Has the parent count the rows that it will give away.
    Begin(Split),
    /// Adds the child to the table. The parent has counted, and divides itself next.
    Publish(Split),
    /// Notes that this half has dropped the other's rows. The second one ends the split.
    Pruned(Split, ShardId),
    /// Has a split that the table has be made again, because a recovery by pspd 0.10.0 has found its parent undivided.
    Resume(Split),
    /// Raises [`RegionSplits::wanted`], and leaves a higher number as it is.
    WantAtLeast(u16),
}

impl RegionRecord {
    /// A region that is founded with so many shards.
    #[must_use]
    pub fn new(name: impl Into<String>, shards: u16) -> Self {
        let (name, splits) = (name.into(), Added::default());
        Self {
            name,
            splits,
            shards,
        }
    }

    /// The number of shards with which it was founded.
    #[must_use]
    pub fn founded(&self) -> u16 {
        let splits = u16::try_from(self.splits.published.len()).unwrap_or(u16::MAX);
        self.shards.saturating_sub(splits)
    }

    /// The record with which it was founded.
    #[must_use]
    pub fn as_founded(&self) -> Self {
        Self::new(self.name.clone(), self.founded())
    }

    /// Its shards and their slots.
    #[must_use]
    pub fn table(&self) -> ShardTable {
        ShardTable::with_splits(self.founded(), Arc::clone(&self.splits.published))
    }
}

impl MetaState {
    /// The split that is under way of which a group is the parent or the child.
    #[must_use]
    pub fn split_of(&self, group: GroupId) -> Option<SplitProgress> {
        let GroupId::Shard(region, shard) = group else {
            return None;
        };
        let under_way = self.regions.get(&region)?.splits.under_way;
        under_way.filter(|it| it.split.parent == shard || it.split.child == shard)
    }

    /// The parent of a group and the split that has made it, unless its region was founded with it.
    #[must_use]
    pub fn origin_of(&self, group: GroupId) -> Option<(GroupId, Split)> {
        let GroupId::Shard(region, shard) = group else {
            return None;
        };
        let split = self.regions.get(&region)?.table().origin(shard)?;
        Some((GroupId::Shard(region, split.parent), split))
    }

    /// Why no split may begin now, as far as the meta group knows.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn split_obstacle(
        &self,
        state: &impl StateRead,
    ) -> Result<Option<&'static str>, StateError> {
        Ok(if !self.has_all_regions() {
            Some("a region is lost")
        } else if self
            .regions
            .keys()
            .any(|region| self.phase(*region).is_some())
        {
            Some("a region joins or leaves the cluster")
        } else if self.moves_delay_splits(state)? {
            Some("tenants' own records are moving")
        } else {
            None
        })
    }

    pub(super) fn change_splits(
        &mut self,
        state: &mut impl StateWrite,
        region: RegionId,
        command: SplitCommand,
    ) -> Result<Applied, StateError> {
        let obstacle = self.split_obstacle(state)?;
        let Some(record) = self.regions.get_mut(&region) else {
            return Ok(Err("no such region"));
        };
        let (table, splits) = (record.table(), &mut record.splits.0);
        match (command, &mut splits.under_way) {
            (SplitCommand::Want(shards) | SplitCommand::WantAtLeast(shards), _)
                if shards > MAX_SHARDS =>
            {
                return Ok(Err("a region has 256 shards at most"));
            }
            (SplitCommand::Want(shards), _) => splits.wanted = shards,
            (SplitCommand::WantAtLeast(shards), _) => splits.wanted = splits.wanted.max(shards),
            (SplitCommand::Begin(split), Some(other)) if other.split != split => {
                return Ok(Err("another split is under way"));
            }
            (SplitCommand::Begin(split), under_way @ None) => {
                if table.halve(split.parent) != Some(split) {
                    return Ok(Err("the split does not fit the region's table"));
                }
                if let Some(obstacle) = obstacle {
                    return Ok(Err(obstacle));
                }
                *under_way = Some(SplitProgress {
                    split,
                    is_published: false,
                    pruned: None,
                });
            }
            (SplitCommand::Publish(split), Some(progress))
                if progress.split == split && !progress.is_published =>
            {
                progress.is_published = true;
                splits.published = Arc::clone(table.after(split).splits());
                record.shards = record.shards.saturating_add(1);
                self.place_child(state, region, split)?;
            }
            (SplitCommand::Pruned(split, half), Some(progress))
                if progress.split == split && progress.is_published =>
            {
                if progress
                    .pruned
                    .replace(half)
                    .is_some_and(|first| first != half)
                {
                    splits.under_way = None;
                }
            }
            (SplitCommand::Resume(split), under_way @ None)
                if table.origin(split.child) == Some(split) =>
            {
                *under_way = Some(SplitProgress {
                    split,
                    is_published: true,
                    pruned: None,
                });
            }
            (
                SplitCommand::Begin(_)
                | SplitCommand::Publish(_)
                | SplitCommand::Pruned(..)
                | SplitCommand::Resume(_),
                _,
            ) => {}
        }
        Ok(Ok(MetaOutcome::Done))
    }

    /// Gives the child its parent's replicas and target.
    fn place_child(
        &mut self,
        state: &mut impl StateWrite,
        region: RegionId,
        split: Split,
    ) -> Result<(), StateError> {
        let (parent, child) = (
            GroupId::Shard(region, split.parent),
            GroupId::Shard(region, split.child),
        );
        let replicas = self.replicas.get(&parent).cloned().unwrap_or_default();
        self.replicas.insert(child, replicas);
        if let Some(target) = GroupTarget::load(state, parent)? {
            state.put(Key::Target(child), codec::encode(&target));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::Format;
    use crate::meta::testing::{apply, cluster};
    use crate::meta::{MetaCommand, RegionCommand};
    use crate::testing::MemoryState;

    const REGION: RegionId = RegionId::new(1).unwrap();

    fn is_done(state: &mut MemoryState, command: SplitCommand) -> bool {
        apply(state, Format::NEWEST, MetaCommand::Split(REGION, command)) == MetaOutcome::Done
    }

    fn record(state: &MemoryState) -> RegionRecord {
        MetaState::load(state)
            .unwrap()
            .regions
            .remove(&REGION)
            .unwrap()
    }

    #[test]
    fn a_split_adds_one_shard_however_often_its_steps_come() {
        let mut state = cluster();
        let split = record(&state).table().halve(ShardId(0)).unwrap();
        let steps = [
            SplitCommand::Publish(split),
            SplitCommand::Pruned(split, split.child),
        ];
        assert!(is_done(&mut state, SplitCommand::Begin(split)));
        for command in [steps, steps].concat() {
            assert!(is_done(&mut state, command));
        }
        let next = record(&state).table().halve(split.child).unwrap();
        assert!(
            !is_done(&mut state, SplitCommand::Begin(next)),
            "the parent has not pruned"
        );
        assert!(is_done(
            &mut state,
            SplitCommand::Pruned(split, split.parent)
        ));
        assert!(!is_done(&mut state, SplitCommand::Begin(split)));
        assert!(is_done(&mut state, SplitCommand::Publish(split)));
        let (record, map) = (record(&state), MetaState::load(&state).unwrap());
        assert_eq!(
            (record.shards, record.founded(), record.splits.under_way),
            (2, 1, None)
        );
        let replicas = |shard| map.replicas.get(&GroupId::Shard(REGION, shard)).unwrap();
        assert_eq!(replicas(split.child), replicas(split.parent));
    }

    #[test]
    fn no_split_begins_while_a_region_is_lost_and_one_that_has_begun_goes_on() {
        for has_begun in [false, true] {
            let mut state = cluster();
            let split = record(&state).table().halve(ShardId(0)).unwrap();
            assert!(!has_begun || is_done(&mut state, SplitCommand::Begin(split)));
            let (region, nodes) = (
                RegionId::new(2).unwrap(),
                vec![(crate::id::NodeId(9), Default::default())],
            );
            let add = MetaCommand::AddRegion {
                region,
                record: RegionRecord::new("two", 1),
                nodes,
            };
            for command in [
                add,
                MetaCommand::Region(RegionCommand::DeclareLost {
                    region,
                    renewals: None,
                }),
            ] {
                assert_eq!(
                    apply(&mut state, Format::NEWEST, command),
                    MetaOutcome::Done
                );
            }
            let obstacle = MetaState::load(&state)
                .unwrap()
                .split_obstacle(&state)
                .unwrap();
            assert_eq!(obstacle, Some("a region is lost"));
            assert_eq!(is_done(&mut state, SplitCommand::Begin(split)), has_begun);
            assert!(is_done(&mut state, SplitCommand::Publish(split)));
            assert_eq!(record(&state).shards == 2, has_begun);
        }
    }

    #[test]
    fn only_an_operator_lowers_the_wanted_number() {
        let mut state = cluster();
        for (command, wanted) in [
            (SplitCommand::WantAtLeast(6), 6),
            (SplitCommand::Want(24), 24),
            (SplitCommand::WantAtLeast(12), 24),
            (SplitCommand::Want(4), 4),
        ] {
            assert!(is_done(&mut state, command));
            assert_eq!(record(&state).splits.wanted, wanted);
        }
        assert!(!is_done(&mut state, SplitCommand::WantAtLeast(257)));
    }

    #[test]
    fn a_region_without_splits_has_the_released_bytes() {
        assert_eq!(
            codec::encode(&RegionRecord::new("eu", 6)),
            codec::encode(&("eu", 6_u16))
        );
    }
}

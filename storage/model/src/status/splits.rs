//! The splits of a region in the cluster's status, and the table of slots that follows from them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{ClusterStatus, RegionStatus};
use crate::id::ShardId;
use crate::meta::{RegionRecord, SplitProgress};
use crate::placement::{ShardTable, SlotRange, Split};

/// The split of one shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SplitStatus {
    /// Number of the shard that is split. It keeps the lower slots.
    pub parent: u16,
    /// Number of the new shard.
    pub child: u16,
    /// The parent's first slot.
    pub first_slot: u16,
    /// The child's first slot.
    pub middle_slot: u16,
    /// The slot after the child's last one.
    pub end_slot: u16,
}

/// A split that has begun and not ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SplitUnderWay {
    /// Number of the shard that is split.
    pub parent: u16,
    /// Number of the new shard.
    pub child: u16,
    /// `counting` while the parent counts what it gives away. `pruning` once the region has the child, while each half
    /// drops the other's sessions.
    pub step: String,
}

impl From<Split> for SplitStatus {
    fn from(split: Split) -> Self {
        Self {
            parent: split.parent.0,
            child: split.child.0,
            first_slot: split.kept.first,
            middle_slot: split.given.first,
            end_slot: split.given.end,
        }
    }
}

impl From<SplitStatus> for Split {
    fn from(split: SplitStatus) -> Self {
        let range = |first, end| SlotRange { first, end };
        Self {
            parent: ShardId(split.parent),
            child: ShardId(split.child),
            kept: range(split.first_slot, split.middle_slot),
            given: range(split.middle_slot, split.end_slot),
        }
    }
}

impl From<SplitProgress> for SplitUnderWay {
    fn from(progress: SplitProgress) -> Self {
        let step = if progress.is_published {
            "pruning"
        } else {
            "counting"
        };
        Self {
            parent: progress.split.parent.0,
            child: progress.split.child.0,
            step: step.to_owned(),
        }
    }
}

impl RegionStatus {
    /// What a region's record says: its name, shards and splits. The other fields have their defaults.
    #[must_use]
    pub fn of_record(record: &RegionRecord) -> Self {
        let table = record.table();
        Self {
            name: record.name.clone(),
            shards: record.shards,
            founded_shards: record.founded(),
            splits: table.splits().iter().copied().map(Into::into).collect(),
            wanted_shards: record.splits.wanted.max(record.shards),
            splitting: record.splits.under_way.map(Into::into),
            ..Self::default()
        }
    }

    /// Its shards and their slots.
    #[must_use]
    pub fn table(&self) -> ShardTable {
        if self.splits.is_empty() {
            return ShardTable::new(self.shards);
        }
        let splits = self.splits.iter().copied().map(Split::from);
        ShardTable::with_splits(self.founded_shards, splits.collect())
    }
}

impl ClusterStatus {
    /// The region of the node that answers. `None` if the answer lists no regions.
    #[must_use]
    pub fn own_region(&self) -> Option<&RegionStatus> {
        self.regions.iter().find(|it| it.region == self.region)
    }

    /// The shards of that region and their slots.
    #[must_use]
    pub fn table(&self) -> ShardTable {
        self.own_region()
            .map_or_else(|| ShardTable::new(self.shards), RegionStatus::table)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_has_the_table_of_its_region_also_without_the_fields_of_splits() {
        let mut status = RegionStatus {
            shards: 3,
            ..RegionStatus::default()
        };
        let mut table = ShardTable::new(3);
        assert_eq!(status.table(), table);
        for parent in [1, 3, 0] {
            let split = table.halve(ShardId(parent)).unwrap();
            table = table.after(split);
            status.splits.push(split.into());
        }
        (status.shards, status.founded_shards) = (6, 3);
        assert_eq!(status.table(), table);
    }
}

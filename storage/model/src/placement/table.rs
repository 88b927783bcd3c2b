//! The table that gives each shard of a region a contiguous range of slots.
//!
//! A region is founded with equal ranges. A split gives the upper part of one range to a new shard with the next number.
//! So the shards are numbered without a gap, and their number is the table's generation.

use std::sync::Arc;

use bincode::{Decode, Encode};

use crate::id::{GroupId, RegionId, SessionId, ShardId, Slot};

/// Most shards of a region.
pub const MAX_SHARDS: u16 = 256;

/// A contiguous range of slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct SlotRange {
    /// The first slot.
    pub first: u16,
    /// The slot after the last one.
    pub end: u16,
}

impl SlotRange {
    /// Whether a slot is in the range.
    #[must_use]
    pub const fn contains(self, slot: Slot) -> bool {
        self.first <= slot.get() && slot.get() < self.end
    }

    /// Whether two ranges have a slot in common.
    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.first.max(other.first) < self.end.min(other.end)
    }

    /// The number of its slots.
    #[must_use]
    pub const fn width(self) -> u16 {
        self.end.saturating_sub(self.first)
    }

    /// The first and the last id that can be born in the range, in a region.
    #[must_use]
    pub const fn ids(self, region: RegionId) -> [SessionId; 2] {
        let last = Slot::wrapping(self.end.saturating_sub(1));
        [
            SessionId::new(region, Slot::wrapping(self.first), [0; 16]),
            SessionId::new(region, last, [0xFF; 16]),
        ]
    }
}

/// The split of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Split {
    /// The shard that is split. It keeps its number and the lower slots.
    pub parent: ShardId,
    /// The new shard.
    pub child: ShardId,
    /// The slots that the parent keeps.
    pub kept: SlotRange,
    /// The slots of the child, which follow those.
    pub given: SlotRange,
}

impl Split {
    /// The parent's slots before the split.
    #[must_use]
    pub const fn whole(&self) -> SlotRange {
        SlotRange {
            first: self.kept.first,
            end: self.given.end,
        }
    }
}

/// The shards of one region and their slots. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardTable {
    founded: u16,
    splits: Arc<[Split]>,
}

impl ShardTable {
    /// The table of a region that has the shards with which it was founded, at least one.
    #[must_use]
    pub fn new(founded: u16) -> Self {
        Self::with_splits(founded, Arc::default())
    }

    /// The table of a region after these splits, in their order.
    #[must_use]
    pub fn with_splits(founded: u16, splits: Arc<[Split]>) -> Self {
        let founded = founded.max(1);
        Self { founded, splits }
    }

    /// The table after one more split.
    #[must_use]
    pub fn after(&self, split: Split) -> Self {
        let splits = self.splits.iter().copied().chain([split]);
        Self::with_splits(self.founded, splits.collect())
    }

    /// The number of shards, which is the table's generation.
    #[must_use]
    pub fn shards(&self) -> u16 {
        let splits = u16::try_from(self.splits.len()).unwrap_or(u16::MAX);
        self.founded.saturating_add(splits)
    }

    /// The number of shards with which the region was founded. Only these have tenants' own records.
    #[must_use]
    pub const fn founded(&self) -> u16 {
        self.founded
    }

    /// All splits, in their order.
    #[must_use]
    pub const fn splits(&self) -> &Arc<[Split]> {
        &self.splits
    }

    /// The shard of a slot.
    #[must_use]
    pub fn shard_of(&self, slot: Slot) -> ShardId {
        let last = self.splits.iter().rfind(|split| split.given.contains(slot));
        last.map_or_else(|| founding_shard(slot, self.founded), |split| split.child)
    }

    /// The group of a session in the region of this table.
    #[must_use]
    pub fn group_of(&self, session: SessionId, region: RegionId) -> GroupId {
        GroupId::Shard(region, self.shard_of(session.slot()))
    }

    /// The slots of a shard. Empty if the region has no such shard.
    #[must_use]
    pub fn slots(&self, shard: ShardId) -> SlotRange {
        let first = |number: u16| {
            let slot = (u32::from(number) << Slot::BITS).div_ceil(u32::from(self.founded));
            u16::try_from(slot).map_or(Slot::COUNT, |slot| slot.min(Slot::COUNT))
        };
        self.slots_since_split(shard).unwrap_or_else(|| SlotRange {
            first: first(shard.0),
            end: first(shard.0.saturating_add(1)),
        })
    }

    /// The slots of a shard that was split or comes from a split. The shard's own state has the same
    /// ([`SplitState::slots`](crate::shard::split::SplitState::slots)), unless one of the two is behind.
    #[must_use]
    pub fn slots_since_split(&self, shard: ShardId) -> Option<SlotRange> {
        self.splits.iter().rev().find_map(|split| {
            let kept = (split.parent == shard).then_some(split.kept);
            kept.or_else(|| (split.child == shard).then_some(split.given))
        })
    }

    /// The shards that have any of these slots, in the order of their numbers.
    #[must_use]
    pub fn overlapping(&self, slots: SlotRange) -> Vec<ShardId> {
        let shards = (0..self.shards()).map(ShardId);
        shards
            .filter(|shard| self.slots(*shard).overlaps(slots))
            .collect()
    }

    /// The split that has made a shard, unless the region was founded with it.
    #[must_use]
    pub fn origin(&self, shard: ShardId) -> Option<Split> {
        let place = shard.0.checked_sub(self.founded)?;
        self.splits.get(usize::from(place)).copied()
    }

    /// The splits that the state of a shard has gone through, as that of a parent or of a child, in their order.
    #[must_use]
    pub fn history(&self, shard: ShardId) -> Vec<Split> {
        let slots = self.slots(shard);
        let splits = self.splits.iter().copied();
        splits
            .filter(|split| split.whole().overlaps(slots))
            .collect()
    }

    /// The split of a shard in the middle, as the next one. `None` if it has one slot, or the region has [`MAX_SHARDS`].
    #[must_use]
    pub fn halve(&self, parent: ShardId) -> Option<Split> {
        let slots = self.slots(parent);
        let middle = slots.first.midpoint(slots.end);
        (slots.width() > 1 && self.shards() < MAX_SHARDS).then(|| Split {
            parent,
            child: ShardId(self.shards()),
            kept: SlotRange {
                end: middle,
                ..slots
            },
            given: SlotRange {
                first: middle,
                ..slots
            },
        })
    }
}

/// The shard that had a slot when a region was founded with so many shards.
#[must_use]
pub fn founding_shard(slot: Slot, founded: u16) -> ShardId {
    let index = u32::from(slot.get()).saturating_mul(u32::from(founded.max(1))) >> Slot::BITS;
    ShardId(u16::try_from(index).unwrap_or(u16::MAX))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn table() -> impl Strategy<Value = ShardTable> {
        (1..=64_u16, prop::collection::vec(any::<u16>(), 0..40)).prop_map(|(founded, picks)| {
            picks.iter().fold(ShardTable::new(founded), |table, pick| {
                let parent = ShardId(pick.checked_rem(table.shards()).unwrap());
                let split = table.halve(parent);
                split.map_or_else(|| table.clone(), |split| table.after(split))
            })
        })
    }

    proptest! {
        #[test]
        fn the_ranges_cover_each_slot_once(table in table()) {
            let mut ranges: Vec<_> = (0..table.shards()).map(|shard| (table.slots(ShardId(shard)), shard)).collect();
            ranges.sort_unstable();
            let mut next = 0;
            for (slots, shard) in ranges {
                prop_assert!(slots.first == next && slots.width() > 0);
                for slot in [slots.first, slots.end.saturating_sub(1)] {
                    prop_assert_eq!(table.shard_of(Slot::wrapping(slot)), ShardId(shard));
                }
                next = slots.end;
            }
            prop_assert_eq!(next, Slot::COUNT);
            prop_assert_eq!(table.slots(ShardId(table.shards())).width(), 0);
        }

        #[test]
        fn a_slot_is_in_one_of_the_shards_that_overlap_its_range(here in table(), there in table(), slot in 0..Slot::COUNT) {
            let slot = Slot::wrapping(slot);
            let (shard, slots) = (here.shard_of(slot), here.slots(here.shard_of(slot)));
            prop_assert!(there.overlapping(slots).contains(&there.shard_of(slot)));
            prop_assert_eq!(here.overlapping(slots), [shard]);
        }

        #[test]
        fn the_history_of_a_shard_leads_from_its_founding_shard_to_it(table in table(), slot in 0..Slot::COUNT) {
            let slot = Slot::wrapping(slot);
            let mut shard = founding_shard(slot, table.founded());
            for split in table.history(table.shard_of(slot)) {
                prop_assert_eq!(split.parent, shard);
                if split.given.contains(slot) {
                    prop_assert_eq!(table.origin(split.child), Some(split));
                    shard = split.child;
                }
            }
            prop_assert_eq!(shard, table.shard_of(slot));
        }
    }

    #[test]
    fn a_region_has_256_shards_at_most() {
        let mut table = ShardTable::new(3);
        let widest = |table: &ShardTable| {
            (0..table.shards())
                .map(ShardId)
                .max_by_key(|shard| table.slots(*shard).width())
        };
        while let Some(split) = widest(&table).and_then(|shard| table.halve(shard)) {
            table = table.after(split);
        }
        assert_eq!(table.shards(), 256);
    }
}

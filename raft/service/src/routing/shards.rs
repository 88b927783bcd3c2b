//! A shard together with the slots that the asking node expects of it.
//!
//! Guarantee: the shards of one table have each slot once, and a replica with other slots refuses to answer for one of
//! them. So the answers of all have each session once, whichever side has not heard of a split yet.

use std::sync::Arc;

use model::id::{GroupId, RegionId, SessionId, ShardId, Slot};
use model::placement::{ShardTable, SlotRange};
use model::shard::split::SplitState;
use model::state::StateRead;
use raft_api::shard::ShardGroup;

use crate::error::{NotReadyReason, TryError};
use crate::node::view::View;
use crate::routing::links::Links;

/// A group, and its slots by one table or one view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Shard {
    pub(crate) group: GroupId,
    /// `None` for a group that had no part in a split.
    pub(crate) slots: Option<SlotRange>,
}

impl From<GroupId> for Shard {
    fn from(group: GroupId) -> Self {
        Self { group, slots: None }
    }
}

impl Shard {
    fn of(table: &ShardTable, region: RegionId, shard: ShardId) -> Self {
        Self {
            group: GroupId::Shard(region, shard),
            slots: table.slots_since_split(shard),
        }
    }

    /// The shard of a slot.
    pub(crate) fn of_slot(table: &ShardTable, region: RegionId, slot: Slot) -> Self {
        Self::of(table, region, table.shard_of(slot))
    }

    /// The shard of a session in a region. "Not found" if there is no such region.
    pub(crate) fn of_session(
        links: &Links,
        session: SessionId,
        region: RegionId,
    ) -> Result<Self, TryError> {
        Ok(Self::of_slot(
            &links.table_for(session, region)?,
            region,
            session.slot(),
        ))
    }

    /// All shards of a region, in the order of their numbers.
    pub(crate) fn all(table: &ShardTable, region: RegionId) -> Vec<Self> {
        let shards = (0..table.shards()).map(ShardId);
        shards.map(|shard| Self::of(table, region, shard)).collect()
    }

    /// The shards of a region that have any of these slots.
    pub(crate) fn overlapping(table: &ShardTable, region: RegionId, slots: SlotRange) -> Vec<Self> {
        let shards = table.overlapping(slots).into_iter();
        shards.map(|shard| Self::of(table, region, shard)).collect()
    }

    /// A replica's shard as its own state has it, whatever the table says.
    pub(crate) fn of_replica(group: &Arc<dyn ShardGroup>) -> Result<Self, TryError> {
        Ok(Self {
            group: group.id(),
            slots: SplitState::load(&View::of(group)?)?.slots,
        })
    }

    pub(crate) fn region(self) -> Option<RegionId> {
        self.group.region()
    }

    /// Its slots, also if it had no part in a split.
    pub(crate) fn range(self, links: &Links) -> Result<SlotRange, TryError> {
        match (self.slots, self.group) {
            (Some(slots), _) => Ok(slots),
            (None, GroupId::Shard(region, shard)) => {
                Ok(ShardTable::new(links.table(region)?.founded()).slots(shard))
            }
            (None, _) => Err(TryError::NotReady(NotReadyReason::Stale)),
        }
    }

    /// Fails unless a view of the group has exactly these slots.
    pub(crate) fn check(self, view: &impl StateRead) -> Result<(), TryError> {
        let is_same = SplitState::load(view)?.slots == self.slots;
        is_same.then_some(()).ok_or(TryError::OTHER_SHARD)
    }
}

/// Fails if a split has taken a slot from the shard of this view.
pub(crate) fn check_slot(view: &impl StateRead, slot: Slot) -> Result<(), TryError> {
    let is_own = SplitState::load(view)?
        .slots
        .is_none_or(|own| own.contains(slot));
    is_own.then_some(()).ok_or(TryError::OTHER_SHARD)
}

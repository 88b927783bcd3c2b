//! Spreads the tenants of one set of regions over several record groups. Since format 16.
//!
//! A small cluster counts nothing. In a larger one, a tenant goes to the first group of its regions that has room, and
//! the next group is made before the last one is full. Older tenants are counted a page at a time, and those that do not
//! fit into their group move. Groups are never merged, and load plays no part.

use std::collections::BTreeMap;
use std::ops::Range;

use bincode::{Decode, Encode};

use super::records::{MAX_REGION_SETS, OF_ALL_REGIONS, RecordCommand, RecordMove, RecordPlace};
use super::{MetaState, tenants};
use crate::codec;
use crate::format::Format;
use crate::id::{GroupId, RegionId, TenantId};
use crate::state::{Key, StateError, StateRead, StateWrite};

/// Tenants of a full group.
const CAPACITY: u32 = 4096;
/// The numbers of the groups that are not the first of their regions. A backup reads groups in order, so it finds a
/// ledger that moves to one of these meanwhile.
const FURTHER_GROUPS: Range<u16> = MAX_REGION_SETS..2 * MAX_REGION_SETS;
/// Most tenants that one command counts.
const PAGE_TENANTS: usize = 256;
/// No move begins for lack of room while so many are under way.
const MAX_MOVES: usize = 16;

/// How full the record groups are.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Spread {
    /// Tenants of a full group.
    capacity: u32,
    /// The numbers of the tenants that are not counted yet.
    uncounted: Range<u32>,
    /// The counted tenants that are in each group, or on their way there. Giving up a region may leave it inexact.
    tenants: BTreeMap<GroupId, u32>,
}

impl Spread {
    fn tenants_in(&self, group: GroupId) -> u32 {
        self.tenants.get(&group).copied().unwrap_or(0)
    }

    fn room_in(&self, group: GroupId) -> u32 {
        self.capacity.saturating_sub(self.tenants_in(group))
    }
}

impl MetaState {
    /// The record groups of the tenants that may use all regions.
    #[must_use]
    pub fn groups_of_all_regions(&self) -> Vec<GroupId> {
        let further = self.groups_with(&[]).skip(1);
        [OF_ALL_REGIONS].into_iter().chain(further).collect()
    }

    fn groups_with(&self, regions: &[RegionId]) -> impl Iterator<Item = GroupId> {
        let groups = self.records.regions.iter();
        groups.filter_map(move |(group, own)| (own == regions).then_some(*group))
    }

    /// The first group of these regions that has room, or else the emptiest one.
    pub(super) fn group_to_fill(&self, regions: &[RegionId]) -> Option<GroupId> {
        let spread = self.records.spread.as_ref();
        self.groups_with(regions).min_by_key(|group| {
            let full = spread.filter(|spread| spread.room_in(*group) == 0);
            full.map(|spread| spread.tenants_in(*group))
        })
    }

    fn room_in(&self, group: GroupId) -> u32 {
        let spread = self.records.spread.as_ref();
        spread.map_or(u32::MAX, |spread| spread.room_in(group))
    }

    /// Counts a tenant that goes to a group. Makes the next group early, so that it has a leader when it is needed.
    pub(super) fn count_tenant(
        &mut self,
        tenant: TenantId,
        from: &[GroupId],
        to: GroupId,
        format: Format,
    ) {
        let spread = self.records.spread.as_mut();
        let Some(spread) = spread.filter(|spread| !spread.uncounted.contains(&tenant.0)) else {
            return;
        };
        for group in from {
            if let Some(count) = spread.tenants.get_mut(group) {
                *count = count.saturating_sub(1);
            }
        }
        let count = spread.tenants.entry(to).or_default();
        *count = count.saturating_add(1);
        let reserve = spread.capacity / 8;
        let Some(regions) = self.records.regions.get(&to).cloned() else {
            return;
        };
        let is_nearly_full = |group| self.room_in(group) <= reserve;
        if self.groups_with(&regions).all(is_nearly_full) && self.check_all_settled().is_ok() {
            self.found_record_group(FURTHER_GROUPS, regions, format);
        }
    }

    /// Whether older tenants are still being counted, and may move for lack of room.
    #[must_use]
    pub fn is_spreading_records(&self) -> bool {
        let spread = self.records.spread.as_ref();
        spread.is_some_and(|spread| !spread.uncounted.is_empty())
    }

    /// How many moves may begin now for lack of room.
    fn free_moves(&self, state: &impl StateRead) -> Result<usize, StateError> {
        if self.records.regions.is_empty() || self.check_all_settled().is_err() {
            return Ok(0);
        }
        Ok(MAX_MOVES.saturating_sub(RecordMove::page(state, TenantId(0), MAX_MOVES)?.len()))
    }

    /// Whether a split must wait for moves. Spreading can take hours, and its moves involve no shard.
    pub(super) fn moves_delay_splits(&self, state: &impl StateRead) -> Result<bool, StateError> {
        let moves = RecordMove::page(state, TenantId(0), MAX_MOVES.saturating_add(1))?;
        let is_harmless = |moving: &RecordMove| {
            self.records.spread.is_some() && moving.from.iter().all(|group| group.is_records())
        };
        Ok(moves.len() > MAX_MOVES || !moves.iter().all(is_harmless))
    }

    /// The command that counts the next tenants, if it is due. Counting begins at half of a group's capacity, so a
    /// cluster that grows needs no move.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn next_spread(&self, state: &impl StateRead) -> Result<Option<RecordCommand>, StateError> {
        let begins = self.records.spread.is_none() && self.next_tenant > CAPACITY / 2;
        let is_due = (begins || self.is_spreading_records()) && self.free_moves(state)? > 0;
        Ok(is_due.then_some(RecordCommand::Spread { capacity: CAPACITY }))
    }

    /// See [`RecordCommand::Spread`].
    pub(super) fn spread_records(
        &mut self,
        state: &mut impl StateWrite,
        capacity: u32,
    ) -> Result<(), StateError> {
        let (mut free, all) = (self.free_moves(state)?, 0..self.next_tenant);
        self.records.spread.get_or_insert_with(|| Spread {
            capacity,
            uncounted: all,
            tenants: BTreeMap::new(),
        });
        for _ in 0..PAGE_TENANTS {
            let spread = self.records.spread.as_mut().filter(|_| free > 0);
            let Some(number) = spread.and_then(|spread| spread.uncounted.next()) else {
                break;
            };
            let has_begun = self.count_older_tenant(state, TenantId(number))?;
            free = free.saturating_sub(has_begun.into());
        }
        Ok(())
    }

    /// Returns whether the tenant begins to move. An erased one stays: a move would reopen its receipt.
    fn count_older_tenant(
        &mut self,
        state: &mut impl StateWrite,
        tenant: TenantId,
    ) -> Result<bool, StateError> {
        if let Some(moving) = RecordMove::load(state, tenant)? {
            self.count_tenant(tenant, &[], moving.to, state.format());
            return Ok(false);
        }
        let Some(place) = RecordPlace::load(state, tenant)? else {
            return Ok(false);
        };
        let mut to = place.group;
        if self.room_in(to) == 0
            && let Some(regions) = self.records.regions.get(&to)
            && let Some(other) = self.group_to_fill(regions).filter(|other| *other != to)
            && tenants::load(state, tenant)?.is_some_and(|record| record.erased.is_none())
        {
            to = other;
            let moving = RecordMove {
                tenant,
                number: place.moves.saturating_add(1),
                from: vec![place.group],
                to,
            };
            state.put(Key::RecordMove(tenant), codec::encode(&moving));
        }
        self.count_tenant(tenant, &[], to, state.format());
        Ok(to != place.group)
    }
}

//! Makes the survivors' shards fit their table. Each group is taken from the survivor that has the most of it, so parent,
//! child and meta group may be at different steps of the last split.

use std::io;

use model::codec;
use model::format::Format;
use model::id::GroupId;
use model::meta::{MetaCommand, MetaState, SplitCommand};
use model::placement::{ShardTable, SlotRange};
use model::shard::ShardHead;
use model::state::{Key, StateError, StateWrite as _};

use super::RecoveryError;
use super::replica::{Found, applied, durably, each_entry, examine, next, of_state};
use crate::entries::{Effects, apply_entry};
use crate::fork::{BIRTH, first_state};
use crate::message;
use crate::types::StoredMembership;

/// The slots that the table gives a shard since a split.
fn slots_in_table(meta: &MetaState, group: GroupId) -> Option<SlotRange> {
    let GroupId::Shard(region, shard) = group else {
        return None;
    };
    meta.regions.get(&region)?.table().slots_since_split(shard)
}

/// The commands for a split that a parent has made and the survivors' meta group lacks, or the other way round.
pub(super) fn missed_by_meta(meta: &MetaState, all: &[Found<'_>]) -> Vec<MetaCommand> {
    let missed = all.iter().find_map(|found| {
        let GroupId::Shard(region, shard) = found.group else {
            return None;
        };
        let table = meta.regions.get(&region)?.table();
        let next = table
            .halve(shard)
            .filter(|next| found.slots == Some(next.kept));
        let slots = found
            .slots
            .unwrap_or_else(|| ShardTable::new(table.founded()).slots(shard));
        let last = table
            .history(shard)
            .pop()
            .filter(|last| found.last.is_some() && last.whole() == slots);
        let steps = next.map(|next| vec![SplitCommand::Begin(next), SplitCommand::Publish(next)]);
        let steps = steps.or_else(|| last.map(|last| vec![SplitCommand::Resume(last)]))?;
        Some(
            steps
                .into_iter()
                .map(move |step| MetaCommand::Split(region, step)),
        )
    });
    missed.into_iter().flatten().collect()
}

/// Refuses a shard whose slots would never be those of the table.
pub(super) fn check_slots(meta: &MetaState, all: &[Found<'_>]) -> Result<(), RecoveryError> {
    let fits = |found: &&Found<'_>| {
        let is_dividing = meta.split_of(found.group).is_some_and(|progress| {
            found
                .slots
                .is_none_or(|slots| slots == progress.split.whole())
        });
        found.last.is_none() || is_dividing || found.slots == slots_in_table(meta, found.group)
    };
    all.iter()
        .find(|found| !fits(found))
        .map_or(Ok(()), |found| {
            let what =
                "it is several splits away from the meta group: add the folder of another survivor"
                    .to_owned();
            Err(RecoveryError::Damaged {
                group: found.group,
                what,
            })
        })
}

/// Takes out a child that no survivor has, but whose sessions its parent has. Returns parent and child.
pub(super) fn take_unborn(
    meta: &MetaState,
    all: &mut Vec<Found<'_>>,
) -> Option<(GroupId, GroupId)> {
    let mut missing = all.iter().filter(|found| found.last.is_none());
    let (parent, child) = missing.find_map(|child| {
        let (parent, split) = meta.origin_of(child.group)?;
        let parent = all
            .iter()
            .find(|found| found.group == parent && found.last.is_some())?;
        let engines = &parent.survivor.engines;
        let store = engines
            .state
            .open(&engines.groups, parent.group.to_raw())
            .ok()?;
        let head = ShardHead::load(&store.current().view()).ok()?;
        (!head.split.has_given_away(split.given)).then_some((parent.group, child.group))
    })?;
    all.retain(|found| found.group != child);
    Some((parent, child))
}

/// Makes the child if the parent's log has the entry that divides, after which the child would have the lost nodes as
/// members. Otherwise the parent divides once it runs alone.
pub(super) fn fork(parent: &Found<'_>, child: GroupId) -> Result<bool, RecoveryError> {
    let (group, engines) = (parent.group, &parent.survivor.engines);
    let damaged = |error: StateError| of_state(group, &error);
    // An empty replica would keep the child from being made.
    durably(|done| parent.survivor.log.remove_group(child.to_raw(), done))?;
    engines
        .state
        .remove_group(&engines.groups, child.to_raw())
        .map_err(io::Error::other)?;
    let store = engines
        .state
        .open(&engines.groups, group.to_raw())
        .map_err(io::Error::other)?;
    let tablet = store.current();
    // This is never committed: the node applies the same entries after its start.
    let (mut state, mut is_made) = (tablet.begin(), false);
    let mut effects = Effects {
        format: Format::load(&state).map_err(damaged)?,
        ..Effects::default()
    };
    each_entry(
        &parent.log,
        group,
        next(applied(group, tablet.applied())?.0),
        |entry| {
            apply_entry(&mut state, entry, &mut effects).map_err(damaged)?;
            let is_child = |born: &model::shard::split::Child| {
                group
                    .region()
                    .is_some_and(|region| child == GroupId::Shard(region, born.shard))
            };
            if let Some(born) = effects.child.take().filter(is_child) {
                let first = first_state(child, &state, born, &StoredMembership::default());
                is_made = store.fork(&first).map_err(io::Error::other)?;
            }
            Ok(())
        },
    )?;
    Ok(is_made)
}

/// Gives a lost shard that begins empty the slots that it has had since a split.
pub(super) fn seed_if_missing<'a>(
    meta: &MetaState,
    found: Found<'a>,
) -> Result<Found<'a>, RecoveryError> {
    let (group, survivor) = (found.group, found.survivor);
    let Some(slots) = slots_in_table(meta, group).filter(|_| found.last.is_none()) else {
        return Ok(found);
    };
    let mut head = ShardHead::default();
    head.split.slots = Some(slots);
    let seed = || {
        let tablet = survivor
            .engines
            .state
            .open(&survivor.engines.groups, group.to_raw())?
            .current();
        let mut state = tablet.begin();
        Format::SPLITS.store(&mut state);
        state.put(Key::Head, codec::encode(&head));
        tablet.commit(
            &state,
            &message::encode_applied_position(Some(&BIRTH), &StoredMembership::default()),
        )?;
        tablet.flush()
    };
    seed().map_err(io::Error::other)?;
    examine(survivor, group)
}

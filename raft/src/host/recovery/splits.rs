//! Makes the survivors' shards fit their table. Each group is taken from the survivor that has the most of it, so a shard may
//! be any number of splits behind, or exist only within an older replica of an ancestor.
//!
//! The missed splits are made here, by the rules of `apply`. The node prunes the other shards' rows after its start.

use std::io;

use model::codec;
use model::format::Format;
use model::id::{GroupId, ShardId, TenantId};
use model::meta::MetaState;
use model::placement::{ShardTable, SlotRange, Split};
use model::shard::split::{Child, SplitStep};
use model::shard::{self, Command, Outcome, ShardEntry, ShardHead};
use model::state::{Key, StateError, StateRead as _, StateWrite as _};
use storage::state::{TabletStore, Txn};

use super::replica::{Division, Found, applied, durably, each_entry, examine, next, of_state};
use super::{RecoveryError, ReplicaReport, ReplicaRole, Survivor};
use crate::entries::{Effects, GroupEntry, apply_entry};
use crate::fork::{BIRTH, first_state};
use crate::message;
use crate::types::{EncodedEntry, Entry, Payload, StoredMembership, log_id};

/// The table of a shard's region, and the shard's number.
fn place(meta: &MetaState, group: GroupId) -> Option<(ShardTable, ShardId)> {
    let GroupId::Shard(region, shard) = group else {
        return None;
    };
    Some((meta.regions.get(&region)?.table(), shard))
}

/// The slots that the table gives a shard since a split.
fn slots_in_table(meta: &MetaState, group: GroupId) -> Option<SlotRange> {
    let (table, shard) = place(meta, group)?;
    table.slots_since_split(shard)
}

/// Refuses a shard that lacks slots which the table gives it.
pub(super) fn check_slots(meta: &MetaState, found: &Found<'_>) -> Result<(), RecoveryError> {
    let (group, wanted) = (found.group, slots_in_table(meta, found.group));
    let fits = |has: SlotRange| wanted.is_some_and(|it| it.first == has.first && it.end <= has.end);
    if found.slots().is_none_or(fits) {
        return Ok(());
    }
    let what = "the meta group lacks its splits: add the folder of another survivor".to_owned();
    Err(RecoveryError::Damaged { group, what })
}

/// A replica that still has the sessions of a descendant which no survivor has.
pub(super) struct Ancestor<'a> {
    found: Found<'a>,
    table: ShardTable,
    /// The ancestor's number.
    shard: ShardId,
    descendant: ShardId,
}

impl<'a> Ancestor<'a> {
    /// The newest such replica of a group's nearest ancestor that has one. Damaged ones are passed over.
    pub(super) fn of(
        meta: &MetaState,
        group: GroupId,
        survivors: &[&'a Survivor],
    ) -> Result<Option<Self>, RecoveryError> {
        let Some((table, descendant)) = place(meta, group) else {
            return Ok(None);
        };
        let (slots, mut younger) = (table.slots(descendant), group);
        while let Some((parent, split)) = meta.origin_of(younger) {
            let mut replicas = Vec::new();
            for survivor in survivors {
                match examine(survivor, parent) {
                    Err(RecoveryError::Damaged { .. }) => {}
                    found => replicas.push(found?),
                }
            }
            replicas.retain(|found| {
                found.last.is_some() && found.applied_slots.is_none_or(|has| has.overlaps(slots))
            });
            if let Some(found) = replicas.into_iter().max_by_key(|found| found.last) {
                return Ok(Some(Self {
                    found,
                    table,
                    shard: split.parent,
                    descendant,
                }));
            }
            younger = parent;
        }
        Ok(None)
    }

    /// The entry of its log that gives the descendant's slots away.
    fn division(&self) -> Option<&Division> {
        let slots = self.table.slots(self.descendant);
        self.found
            .divisions
            .iter()
            .find(|it| it.split.given.overlaps(slots))
    }

    /// What it has of the descendant `group`.
    pub(super) fn report(&self, group: GroupId) -> ReplicaReport {
        let own = self.found.report();
        ReplicaReport {
            group,
            role: ReplicaRole::Parent,
            last_written: self.division().map_or(own.last_written, |it| it.log_time),
            is_only_member: false,
            ..own
        }
    }

    /// Makes the descendant `group` beside the ancestor, which stays as it is.
    pub(super) fn fork(&self, group: GroupId) -> Result<Found<'a>, RecoveryError> {
        let survivor = self.found.survivor;
        let engines = &survivor.engines;
        // An empty replica would keep it from being made.
        durably(|done| survivor.log.remove_group(group.to_raw(), done))?;
        let removed = engines.state.remove_group(&engines.groups, group.to_raw());
        removed.map_err(io::Error::other)?;
        let (store, mut state) = replay(&self.found, self.division().map(|it| it.index))?;
        let slots = self.table.slots(self.descendant);
        let mut cut_at = |slot| cut(&mut state, &self.table, self.shard, slot);
        let child = cut_at(slots.end).and_then(|_| cut_at(slots.first));
        let child = child.map_err(|error| of_state(self.found.group, &error))?;
        let child = child.ok_or_else(|| io::Error::other("the parent lacks the child's slots"))?;
        let first = first_state(group, &state, child, &StoredMembership::default());
        store.fork(&first).map_err(io::Error::other)?;
        examine(survivor, group)
    }
}

/// Takes the slots from a shard that the table has given to others. Those must have been made before.
pub(super) fn narrow<'a>(meta: &MetaState, found: Found<'a>) -> Result<Found<'a>, RecoveryError> {
    let group = found.group;
    let slots = slots_in_table(meta, group).filter(|slots| found.applied_slots != Some(*slots));
    let (Some(slots), Some((table, shard)), Some(last)) = (slots, place(meta, group), found.last)
    else {
        return Ok(found);
    };
    let (store, mut state) = replay(&found, None)?;
    cut(&mut state, &table, shard, slots.end).map_err(|error| of_state(group, &error))?;
    // No log has this entry, so a new replica gets a snapshot from after it.
    let id = log_id(last.term, last.node, last.index + 1);
    let membership = StoredMembership::new(Some(id), found.membership.clone());
    let (tablet, mark) = (
        store.current(),
        message::encode_applied_position(Some(&id), &membership),
    );
    tablet.commit(&state, &mark).map_err(io::Error::other)?;
    tablet.flush().map_err(io::Error::other)?;
    drop((state, tablet, store));
    examine(found.survivor, group)
}

/// A replica's store, and the changes that its log makes: all, or those up to the split in the entry `until`.
fn replay(found: &Found<'_>, until: Option<u64>) -> Result<(TabletStore, Txn), RecoveryError> {
    let (group, engines) = (found.group, &found.survivor.engines);
    let damaged = |error: StateError| of_state(group, &error);
    let store = engines.state.open(&engines.groups, group.to_raw());
    let store = store.map_err(io::Error::other)?;
    let tablet = store.current();
    let mut state = tablet.begin();
    let mut effects = Effects {
        format: Format::load(&state).map_err(damaged)?,
        ..Effects::default()
    };
    let from = next(applied(group, tablet.applied())?.0);
    each_entry(&found.log, group, from, |entry| {
        let applied = match until {
            Some(last) if entry.log_id.index > last => Ok(()),
            Some(last) if entry.log_id.index == last => {
                apply_entry(&mut state, &without_splits(entry), &mut effects)
            }
            _ => apply_entry(&mut state, entry, &mut effects),
        };
        applied.map_err(damaged)
    })?;
    Ok((store, state))
}

/// The other commands of an entry, which `apply` carries out before a split.
fn without_splits(entry: &Entry) -> Entry {
    let mut payload = entry.payload.clone();
    if let Payload::Normal(EncodedEntry(bytes)) = &entry.payload
        && let Ok(GroupEntry::Shard(mut rest)) = codec::decode(bytes)
    {
        rest.commands
            .retain(|command| !matches!(command, Command::Split(_)));
        payload = Payload::Normal(GroupEntry::Shard(rest).encode());
    }
    Entry {
        log_id: entry.log_id,
        payload,
    }
}

/// Divides a shard's state before `slot`, and returns the upper part. `None` if the shard ends there already.
fn cut(
    state: &mut Txn,
    table: &ShardTable,
    shard: ShardId,
    slot: u16,
) -> Result<Option<Child>, StateError> {
    let mut head = ShardHead::load(state)?;
    let whole = head
        .split
        .slots
        .unwrap_or_else(|| ShardTable::new(table.founded()).slots(shard));
    if whole.end <= slot {
        return Ok(None);
    }
    // Counts of another split are of no use, and pruning begins anew after this one.
    head.split.stage = None;
    state.put(Key::Head, codec::encode(&head));
    for (key, _) in state.scan(&Key::SplitCounts(TenantId(0)), usize::MAX)? {
        state.delete(key);
    }
    let format = Format::load(state)?.max(Format::SPLITS);
    format.store(state);
    let split = Split {
        parent: shard,
        // The rows of neither part name it.
        child: ShardId(table.shards()),
        kept: SlotRange { end: slot, ..whole },
        given: SlotRange {
            first: slot,
            ..whole
        },
    };
    let mut take = |step| {
        let entry = ShardEntry {
            apply_version: format.apply_version(),
            log_time: head.log_time,
            commands: vec![Command::Split(step)],
        };
        shard::apply(state, &entry)
    };
    while take(SplitStep::Count(split))?.outcomes == [Outcome::Done { changed: 1 }] {}
    let child = take(SplitStep::Divide(split))?.child;
    child
        .map(Some)
        .ok_or_else(|| StateError::Damaged("it cannot be divided".to_owned()))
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

//! Brings the meta group's table of a region up to the splits that the survivors' shards have made.

use std::collections::BTreeMap;

use model::id::{GroupId, RegionId, ShardId};
use model::meta::{MetaCommand, MetaState, RegionRecord, SplitCommand};
use model::placement::{ShardTable, SlotRange, Split};

use super::replica::of_state;
use super::{RecoveryError, Survivor, newest};

/// The slots of the surviving shards that were split or come from a split.
type Seen = BTreeMap<ShardId, SlotRange>;

/// The commands that add the splits which the meta group has missed, and end all that the table has. The halves then prune
/// without the meta group.
pub(super) fn missed_by_meta(
    meta: &MetaState,
    region: RegionId,
    own: &Survivor,
    others: &[Survivor],
) -> Result<Vec<MetaCommand>, RecoveryError> {
    let mut seen = Seen::new();
    for Survivor { engines, .. } in [own].into_iter().chain(others) {
        let stored = engines.state.groups(&engines.groups);
        let stored = stored.map_err(|error| of_state(GroupId::Meta, &error.into()))?;
        for group in stored.into_iter().filter_map(GroupId::from_raw) {
            if let GroupId::Shard(home, shard) = group
                && home == region
                && !seen.contains_key(&shard)
            {
                seen.extend(
                    newest(own, others, group)?
                        .slots()
                        .map(|slots| (shard, slots)),
                );
            }
        }
    }
    let steps = meta.regions.get(&region).map(|record| steps(record, &seen));
    Ok(steps
        .into_iter()
        .flatten()
        .map(|step| MetaCommand::Split(region, step))
        .collect())
}

fn steps(record: &RegionRecord, seen: &Seen) -> Vec<SplitCommand> {
    let end =
        |split: Split| [split.parent, split.child].map(|half| SplitCommand::Pruned(split, half));
    let (mut table, mut steps, mut begun) = (record.table(), Vec::new(), None);
    match record.splits.under_way {
        Some(progress) if progress.is_published => steps.extend(end(progress.split)),
        other => begun = other.map(|progress| progress.split),
    }
    while let Some(next) = next_split(&table, seen) {
        let split = begun.take().unwrap_or(next);
        steps.extend([SplitCommand::Begin(split), SplitCommand::Publish(split)]);
        steps.extend(end(split));
        table = table.after(split);
    }
    steps
}

/// The split that must follow this table, if a shard is ahead of it. A child that survived must get its number. For the number
/// of a lost one, any split does that takes no survivor's slots.
fn next_split(table: &ShardTable, seen: &Seen) -> Option<Split> {
    let later = || seen.range(ShardId(table.shards())..);
    let rank = |split: Split| {
        if let Some((child, _)) = later().find(|(_, slots)| slots.first == split.given.first) {
            return (*child == split.child).then_some((0, *child));
        }
        if let Some((descendant, _)) = later().find(|(_, slots)| slots.overlaps(split.whole())) {
            return Some((1, *descendant));
        }
        if seen
            .get(&split.parent)
            .is_some_and(|slots| slots.end <= split.kept.end)
        {
            return Some((2, split.parent));
        }
        later().next().map(|_| (3, split.parent))
    };
    let possible = (0..table.shards()).filter_map(|shard| table.halve(ShardId(shard)));
    let ranked = possible.filter_map(|split| Some((rank(split)?, split)));
    ranked.min_by_key(|(rank, _)| *rank).map(|(_, split)| split)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_survivors_of_four_missed_splits_get_their_numbers_and_no_slots_that_they_lack() {
        for order in 0..2 * 3 * 4 * 5 {
            let (mut real, mut rest) = (ShardTable::new(2), order);
            for shards in 2..6 {
                real = real.after(real.halve(ShardId(rest % shards)).unwrap());
                rest /= shards;
            }
            for choice in 0..1 << 6 {
                let shards = (0..6_u16)
                    .filter(|shard| (choice >> shard) & 1 == 1)
                    .map(ShardId);
                let seen: Seen = shards
                    .filter_map(|shard| Some((shard, real.slots_since_split(shard)?)))
                    .collect();
                let mut table = ShardTable::new(2);
                while let Some(split) = next_split(&table, &seen) {
                    table = table.after(split);
                }
                for (shard, has) in &seen {
                    let gets = table.slots(*shard);
                    assert!(
                        gets.first == has.first && gets.end <= has.end,
                        "{seen:?} of {real:?}: {table:?}"
                    );
                }
            }
        }
    }
}

//! Chooses the shard that a region splits next, and says what keeps a split from beginning. These are pure functions.
//!
//! | reason | shard |
//! |---|---|
//! | more shards are wanted | the widest, so that the ranges become even |
//! | one is too large, or too busy | the largest, or the busiest |
//!
//! Shards are never merged, so a split that would not help must not be repeated. A shard is split for its load only if
//! the other half of its last split has a fair part of it. Otherwise the load is in a few slots, which no split divides.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::format::Format;
use crate::id::{GroupId, RegionId, ShardId};
use crate::placement::{MAX_SHARDS, ShardTable, Split};
use crate::status::{ClusterStatus, GroupPlacement, NodeStatus, RegionStatus};

/// A shard with more than so many times the load of its other half is not split for it.
const MAX_SKEW: u64 = 4;

/// The load above which a shard is split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SplitLimits {
    /// See [`ShardLoad::stored_bytes`].
    pub stored_bytes: u64,
    /// See [`ShardLoad::apply_micros`]. A shard applies one entry after the other, so more nodes do not relieve this.
    pub apply_micros: u64,
    /// A shard with fewer requests in a second is not busy, however long it applies: its disk or processor is slow.
    pub requests: u64,
}

impl Default for SplitLimits {
    fn default() -> Self {
        Self {
            // Some 4 GiB on a disk, which a new replica receives in about a minute.
            stored_bytes: 8 << 30,
            apply_micros: 500_000,
            requests: 1000,
        }
    }
}

/// What a shard has and does, measured over a time in which it was part of no split. Zero while unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardLoad {
    /// Its documents and their older versions before compression, by its counters. The size of its files would not do:
    /// after a split, both halves have all files until they are compacted.
    pub stored_bytes: u64,
    /// The time that one replica takes to apply its entries, in microseconds for each second.
    pub apply_micros: u64,
    /// Reads and writes in a second.
    pub requests: u64,
}

/// Why a shard is split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SplitReason {
    /// An operator or the autoscaler wants more shards.
    Wanted,
    /// It stores too much.
    Large,
    /// It has too many writes.
    Busy,
}

/// What a region should do about splits now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NextSplit {
    /// No split is due, or one is under way.
    Nothing,
    /// A split is due, and waits while this is so.
    Wait(String),
    /// This split should begin.
    Begin(Split, SplitReason),
}

/// The next split of a region. `obstacle` is [`MetaState::split_obstacle`](crate::meta::MetaState::split_obstacle).
/// `overloaded` is the result of [`overloaded`].
#[must_use]
pub fn next_split(
    status: &ClusterStatus,
    region: &RegionStatus,
    obstacle: Option<&str>,
    overloaded: &[(ShardId, SplitReason)],
) -> NextSplit {
    let Some(id) = RegionId::new(region.region).filter(|_| region.splitting.is_none()) else {
        return NextSplit::Nothing;
    };
    let table = region.table();
    let shards = if region.wanted_shards > region.shards {
        widest(&table)
    } else {
        overloaded.to_vec()
    };
    let halve = |(shard, reason)| Some((table.halve(shard)?, reason));
    let due: Vec<(Split, SplitReason)> = shards.into_iter().filter_map(halve).collect();
    let Some((first, _)) = due.first() else {
        return NextSplit::Nothing;
    };
    if let Some(fault) = obstacle
        .map(str::to_owned)
        .or_else(|| fault(status, region.region))
    {
        return NextSplit::Wait(fault);
    }
    let name = |split: &Split| GroupId::Shard(id, split.parent).to_string();
    let is_at_target = |split: &Split| {
        let (name, mut groups) = (name(split), status.placement.iter());
        groups.any(|it| it.group == name && !it.is_moving())
    };
    match due.iter().find(|(split, _)| is_at_target(split)) {
        Some((split, reason)) => NextSplit::Begin(*split, *reason),
        None => NextSplit::Wait(format!("replicas of shard {} are moving", name(first))),
    }
}

/// The shards that a split would relieve, the most urgent first.
#[must_use]
pub fn overloaded(
    table: &ShardTable,
    loads: &BTreeMap<ShardId, ShardLoad>,
    limits: SplitLimits,
) -> Vec<(ShardId, SplitReason)> {
    let above = |limit: u64, measure: fn(&ShardLoad) -> u64| {
        let of = |shard: ShardId| loads.get(&shard).map_or(0, measure);
        let is_divisible = |shard: ShardId| {
            other_half(table, shard).is_none_or(|others| {
                let other = others.into_iter().map(of).fold(0, u64::saturating_add);
                other.saturating_mul(MAX_SKEW) >= of(shard)
            })
        };
        let mut shards: Vec<ShardId> = loads.keys().copied().collect();
        shards.retain(|shard| of(*shard) > limit && is_divisible(*shard));
        shards.sort_by_key(|shard| Reverse(of(*shard)));
        shards.into_iter()
    };
    let has_requests = |shard: &ShardId| {
        loads
            .get(shard)
            .is_some_and(|load| load.requests >= limits.requests)
    };
    let busy = above(limits.apply_micros, |load| load.apply_micros).filter(has_requests);
    let large = above(limits.stored_bytes, |load| load.stored_bytes);
    let busy = busy.map(|shard| (shard, SplitReason::Busy));
    busy.chain(large.map(|shard| (shard, SplitReason::Large)))
        .collect()
}

/// The shards that are above the limit of size and are not split for it, each with the reason in plain words.
#[must_use]
pub fn unsplittable(
    table: &ShardTable,
    loads: &BTreeMap<ShardId, ShardLoad>,
    limits: SplitLimits,
) -> Vec<(ShardId, &'static str)> {
    let due = overloaded(table, loads, limits);
    let is_skewed = |shard: ShardId| {
        let is_measured = |others: Vec<ShardId>| others.iter().all(|it| loads.contains_key(it));
        due.iter().all(|(it, _)| *it != shard) && other_half(table, shard).is_some_and(is_measured)
    };
    let reason = |shard: ShardId| {
        if table.shards() >= MAX_SHARDS {
            Some("the region has 256 shards")
        } else if table.halve(shard).is_none() {
            Some("it has one slot")
        } else {
            is_skewed(shard).then_some("it has most of the data of its last split")
        }
    };
    loads
        .iter()
        .filter(|(_, load)| load.stored_bytes > limits.stored_bytes)
        .filter_map(|(shard, _)| Some((*shard, reason(*shard)?)))
        .collect()
}

/// The shards with the other half of the slots of a shard's last split. `None` if it was part of no split.
fn other_half(table: &ShardTable, shard: ShardId) -> Option<Vec<ShardId>> {
    let last = table
        .splits()
        .iter()
        .rfind(|split| split.parent == shard || split.child == shard)?;
    Some(table.overlapping(if last.parent == shard {
        last.given
    } else {
        last.kept
    }))
}

/// The widest shards. They may differ by a slot, and the next narrower ones have half as many.
fn widest(table: &ShardTable) -> Vec<(ShardId, SplitReason)> {
    let shards = (0..table.shards()).map(ShardId);
    let widths: Vec<_> = shards
        .map(|shard| (shard, table.slots(shard).width()))
        .collect();
    let most = widths.iter().map(|(_, width)| *width).max().unwrap_or(0);
    let wide = widths
        .into_iter()
        .filter(|(_, width)| width.saturating_add(1) >= most);
    wide.map(|(shard, _)| (shard, SplitReason::Wanted))
        .collect()
}

/// What is wrong in a region, in plain words.
fn fault(status: &ClusterStatus, region: u16) -> Option<String> {
    if status.format < Format::SPLITS.0 {
        return Some("the cluster writes an older format".to_owned());
    }
    let of_node = |node: &NodeStatus| {
        // A lost node stays listed until an operator removes it. Once it is replaced, no group misses it.
        let is_replaced = node.lost
            && !status
                .placement
                .iter()
                .any(|it| it.replicas.contains(&node.id));
        let states = [
            (node.phase == "leaving", "leaving"),
            (node.lost, "lost and not replaced"),
            (!node.reachable, "silent"),
            (node.disk_short, "short of disk space"),
        ];
        let (_, state) = states
            .into_iter()
            .find(|(is_so, _)| *is_so && !is_replaced)?;
        Some(format!("node {} is {state}", node.id))
    };
    let of_group = |group: &GroupPlacement| {
        if group.leader.is_none() {
            return Some(format!("group {} has no leader", group.group));
        }
        let lacks_voter = group.replicas.len() < group.target_replicas.len();
        lacks_voter.then(|| format!("group {} lacks a voter", group.group))
    };
    let prefix = format!("r{region}-");
    let mut nodes = status
        .nodes
        .iter()
        .filter(|it| it.region == region && it.role != "edge");
    let mut groups = status
        .placement
        .iter()
        .filter(|it| it.group == "meta" || it.group.starts_with(&prefix));
    nodes
        .find_map(of_node)
        .or_else(|| groups.find_map(of_group))
}

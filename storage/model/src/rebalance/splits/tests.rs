//! Tests of the choice of splits.

#![expect(clippy::indexing_slicing, reason = "a panic fails the test")]

use super::*;
use crate::id::Slot;
use crate::placement::SlotRange;

/// A healthy region of three nodes.
fn cluster(table: &ShardTable, wanted_shards: u16) -> ClusterStatus {
    let node = |id| NodeStatus {
        id,
        region: 1,
        reachable: true,
        ..NodeStatus::default()
    };
    let group = |shard| GroupPlacement {
        group: format!("r1-s{shard}"),
        replicas: vec![1, 2, 3],
        target_replicas: vec![1, 2, 3],
        leader: Some(1),
        target_leader: Some(1),
    };
    let region = RegionStatus {
        region: 1,
        shards: table.shards(),
        founded_shards: table.founded(),
        splits: table.splits().iter().copied().map(Into::into).collect(),
        wanted_shards,
        ..RegionStatus::default()
    };
    ClusterStatus {
        format: Format::SPLITS.0,
        regions: vec![region],
        nodes: (1..=3).map(node).collect(),
        placement: (0..table.shards()).map(group).collect(),
        ..ClusterStatus::default()
    }
}

/// The table when no more split is due, while each range of slots has this load.
fn settled(founded: u16, wanted: u16, load: impl Fn(SlotRange) -> ShardLoad) -> ShardTable {
    let mut table = ShardTable::new(founded);
    loop {
        let shards = (0..table.shards()).map(ShardId);
        let loads = shards
            .map(|shard| (shard, load(table.slots(shard))))
            .collect();
        let overloaded = overloaded(&table, &loads, SplitLimits::default());
        let status = cluster(&table, wanted);
        let NextSplit::Begin(split, _) = next_split(&status, &status.regions[0], None, &overloaded)
        else {
            return table;
        };
        table = table.after(split);
    }
}

#[test]
fn wanted_shards_become_even() {
    for (founded, wanted) in [(6, 24), (3, 192), (1, MAX_SHARDS)] {
        let table = settled(founded, wanted, |_| ShardLoad::default());
        assert_eq!(table.shards(), wanted);
        for shard in (0..wanted).map(ShardId) {
            assert!(
                table.slots(shard).width().abs_diff(Slot::COUNT / wanted) <= 1,
                "{shard:?}"
            );
        }
    }
}

#[test]
fn a_load_in_all_slots_is_split_until_it_is_below_the_limits() {
    let large = settled(3, 0, |slots| ShardLoad {
        stored_bytes: u64::from(slots.width()) * (4 << 20),
        ..ShardLoad::default()
    });
    assert_eq!(large.shards(), 12, "64 GiB");
    let busy = |requests_of_slot: u64| {
        settled(3, 0, |slots| ShardLoad {
            stored_bytes: 0,
            apply_micros: u64::from(slots.width()) * 150,
            requests: u64::from(slots.width()) * requests_of_slot,
        })
    };
    assert_eq!(busy(1).shards(), 6);
    assert_eq!(busy(0).shards(), 3, "a slow disk is no reason");
}

#[test]
fn a_hot_or_huge_slot_causes_one_split() {
    for slot in [0, 5000, Slot::COUNT - 1].map(Slot::wrapping) {
        let table = settled(6, 0, |slots| {
            let (hot, rest) = (u64::from(slots.contains(slot)), u64::from(slots.width()));
            ShardLoad {
                stored_bytes: hot * (20 << 30) + rest * (1 << 20),
                apply_micros: hot * 800_000 + rest * 50,
                requests: hot * 9000 + rest,
            }
        });
        assert_eq!(table.shards(), 7);
    }
}

#[test]
fn a_shard_is_not_split_again_before_its_other_half_is_measured() {
    let table = ShardTable::new(1);
    let table = table.after(table.halve(ShardId(0)).unwrap());
    let load = ShardLoad {
        stored_bytes: 20 << 30,
        apply_micros: 900_000,
        requests: 9000,
    };
    let loads = BTreeMap::from([(ShardId(0), load)]);
    assert_eq!(overloaded(&table, &loads, SplitLimits::default()), []);
}

#[test]
fn a_large_shard_that_is_not_split_has_a_reason() {
    // The first shards have so many GiB, and the others are not measured.
    let reasons = |table: &ShardTable, sizes: &[u64]| {
        let load = |size: &u64| ShardLoad {
            stored_bytes: *size << 30,
            ..ShardLoad::default()
        };
        let loads = (0..).map(ShardId).zip(sizes.iter().map(load)).collect();
        unsplittable(table, &loads, SplitLimits::default())
    };
    let first = |reason: &'static str| [(ShardId(0), reason)];
    assert_eq!(
        reasons(&ShardTable::new(MAX_SHARDS), &[20, 8]),
        first("the region has 256 shards")
    );
    let mut table = ShardTable::new(1);
    assert_eq!(reasons(&table, &[20]), []);
    table = table.after(table.halve(ShardId(0)).unwrap());
    assert_eq!(reasons(&table, &[20]), []);
    assert_eq!(reasons(&table, &[20, 20]), []);
    assert_eq!(
        reasons(&table, &[20, 1]),
        first("it has most of the data of its last split")
    );
    while let Some(split) = table.halve(ShardId(0)) {
        table = table.after(split);
    }
    assert_eq!(reasons(&table, &[20]), first("it has one slot"));
}

fn after(change: impl FnOnce(&mut ClusterStatus)) -> String {
    let mut status = cluster(&ShardTable::new(2), 4);
    change(&mut status);
    match next_split(&status, &status.regions[0], None, &[]) {
        NextSplit::Nothing => "nothing".to_owned(),
        NextSplit::Wait(why) => why,
        NextSplit::Begin(split, _) => format!("split {}", split.parent.0),
    }
}

#[test]
fn no_split_begins_during_a_fault_and_each_is_named() {
    assert_eq!(after(|_| ()), "split 0");
    assert_eq!(
        after(|it| it.format -= 1),
        "the cluster writes an older format"
    );
    assert_eq!(
        after(|it| it.nodes[1].reachable = false),
        "node 2 is silent"
    );
    assert_eq!(
        after(|it| it.nodes[1].lost = true),
        "node 2 is lost and not replaced"
    );
    assert_eq!(
        after(|it| it.nodes[1].disk_short = true),
        "node 2 is short of disk space"
    );
    assert_eq!(
        after(|it| "leaving".clone_into(&mut it.nodes[1].phase)),
        "node 2 is leaving"
    );
    assert_eq!(
        after(|it| it.placement[1].leader = None),
        "group r1-s1 has no leader"
    );
    assert_eq!(
        after(|it| it.placement[1].replicas = vec![1, 2]),
        "group r1-s1 lacks a voter"
    );
    assert_eq!(
        after(|it| it.regions[0].splitting = Some(Default::default())),
        "nothing"
    );
    let status = cluster(&ShardTable::new(2), 4);
    let next = next_split(&status, &status.regions[0], Some("a region is lost"), &[]);
    assert_eq!(next, NextSplit::Wait("a region is lost".to_owned()));
}

#[test]
fn a_replaced_node_and_a_node_of_another_region_are_no_faults() {
    for (region, lost) in [(1, true), (10, false)] {
        let silent = NodeStatus {
            id: 4,
            region,
            lost,
            ..NodeStatus::default()
        };
        assert_eq!(after(|it| it.nodes.push(silent)), "split 0");
    }
}

#[test]
fn a_shard_that_moves_is_split_later() {
    let moves = |it: &mut GroupPlacement| it.target_replicas = vec![1, 2, 4];
    assert_eq!(after(|it| moves(&mut it.placement[0])), "split 1");
    assert_eq!(
        after(|it| it.placement.iter_mut().for_each(moves)),
        "replicas of shard r1-s0 are moving"
    );
}

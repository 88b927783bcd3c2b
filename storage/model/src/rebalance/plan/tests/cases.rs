//! Small regions whose best plan is known.

use super::{Balance, NodeId, NodeState, Region, ids, target_of};

/// Three founders and the nodes that joined them, at rest.
fn grown(joined: &str, shards: u16) -> Region {
    let mut region = Region::founded("aaa", shards);
    region.join(joined);
    region.settle();
    region
}

fn held_by(region: &Region, node: u64) -> usize {
    let groups = region.groups.iter();
    let holds = groups.filter(|group| group.replicas.contains(&NodeId(node)));
    holds.count()
}

fn led_by(region: &Region, node: u64) -> usize {
    let targets = region.groups.iter().map(target_of);
    targets.filter(|it| it.leader == NodeId(node)).count()
}

#[test]
fn three_nodes_with_six_shards_need_no_target() {
    for zones in ["aaa", "aab", "abc"] {
        let mut region = Region::founded(zones, 6);
        for state in [NodeState::Open, NodeState::Silent, NodeState::Full] {
            region.set(2, state);
            assert_eq!(region.replan(Balance::CountsAndLoad), 0);
        }
    }
}

#[test]
fn three_nodes_become_five_and_three_again_with_the_least_moves() {
    for (first, second) in (1..=5).flat_map(|first| (1..=5).map(move |second| (first, second))) {
        let mut region = Region::founded("aaa", 6);
        for least in [18 / 4, 18 / 5] {
            region.join("a");
            assert_eq!(region.settle(), least);
            region.assert_even();
        }
        for node in [first, second] {
            let least = held_by(&region, node);
            region.set(node, NodeState::Draining);
            assert_eq!(region.settle(), least);
            assert_eq!(held_by(&region, node), 0);
            region.assert_even();
        }
    }
}

#[test]
fn one_node_grows_to_three_copies_and_shrinks_again() {
    let mut region = Region::founded("a", 6);
    assert_eq!(region.replan(Balance::Counts), 0);
    for nodes in [2, 3] {
        region.join("a");
        assert_eq!(region.settle(), 6);
        assert_eq!(region.leaderships(), vec![6 / nodes; nodes]);
    }
    region.set(1, NodeState::Leaving);
    assert_eq!(region.settle(), 0);
    assert_eq!((held_by(&region, 1), region.replicas()), (0, vec![6, 6]));
}

#[test]
fn four_founders_keep_three_voters_without_a_copy() {
    for shards in 1..=24 {
        let mut region = Region::founded("aaaa", shards);
        assert_eq!(region.settle(), 0);
        assert!(region.groups.iter().all(|it| it.replicas.len() == 3));
        region.assert_even();
    }
}

#[test]
fn five_founders_have_five_voters_whenever_five_nodes_stay() {
    let mut region = Region::founded("aaaaa", 6);
    assert_eq!(region.replan(Balance::Counts), 0);
    region.set(2, NodeState::Lost);
    assert_eq!((region.settle(), held_by(&region, 2)), (0, 6));
    region.join("a");
    assert_eq!((region.settle(), region.replicas()), (6, vec![6; 5]));
    region.set(1, NodeState::Leaving);
    assert_eq!(region.settle(), 0);
    assert!(region.groups.iter().all(|it| it.replicas.len() == 3));
    region.assert_even();
    region.join("a");
    assert_eq!((region.settle(), region.replicas()), (12, vec![6; 5]));
}

#[test]
fn a_new_number_of_replicas_is_followed_and_no_group_gets_four_voters() {
    let mut region = grown("aa", 10);
    region.voters = 5;
    region.set(5, NodeState::Full);
    region.settle();
    let sizes = || region.groups.iter().map(|group| group.replicas.len());
    assert_eq!(sizes().filter(|size| *size == 5).count(), 6);
    assert_eq!(sizes().filter(|size| *size == 3).count(), 4);
    region.set(5, NodeState::Open);
    assert_eq!((region.settle(), region.replicas()), (8, vec![10; 5]));
    region.voters = 3;
    assert_eq!((region.settle(), region.replicas()), (0, vec![6; 5]));
}

#[test]
fn zones_come_before_even_counts() {
    let mut region = Region::founded("aab", 6);
    region.join("bc");
    assert_eq!(region.settle(), 9);
    assert_eq!(region.fewest_zones(), 3);
    assert_eq!(region.replicas(), [3, 3, 3, 3, 6]);
    assert_eq!(super::spread(&region.leaderships()), 1);
}

#[test]
fn a_group_alone_moves_only_for_a_zone_or_off_a_node() {
    let mut region = Region::founded("aab", 1);
    region.join("ab");
    assert_eq!(region.replan(Balance::Counts), 0);
    region.join("c");
    assert_eq!((region.settle(), region.fewest_zones()), (1, 3));
    region.set(3, NodeState::Draining);
    assert_eq!((region.settle(), held_by(&region, 5)), (1, 1));
}

#[test]
fn a_node_keeps_its_replicas_but_leads_nothing_if_no_other_can_take_them() {
    for state in [NodeState::Draining, NodeState::Lost, NodeState::Leaving] {
        let mut region = Region::founded("aaa", 6);
        region.join("a");
        region.set(4, NodeState::Full);
        region.set(1, state);
        assert_eq!((region.settle(), held_by(&region, 1)), (0, 6));
        assert_eq!(region.leaderships(), [3, 3]);
    }
}

#[test]
fn an_undrain_cancels_the_moves_that_are_not_made() {
    for shards in [1, 6, 50] {
        for node in 1..=5 {
            let mut region = grown("aa", shards);
            region.set(node, NodeState::Draining);
            region.replan(Balance::Counts);
            assert_eq!(region.pending(), held_by(&region, node));
            region.set(node, NodeState::Open);
            assert_eq!(region.settle(), 0, "{shards} shards, node {node}");
            region.assert_even();
        }
    }
}

#[test]
fn a_drain_during_a_join_fills_the_new_node_directly() {
    let mut region = grown("aaaaaaa", 100);
    region.join("a");
    region.replan(Balance::Counts);
    region.set(4, NodeState::Draining);
    assert_eq!(region.settle(), 30);
    region.assert_even();
}

#[test]
fn moves_to_a_node_that_is_no_longer_open_are_taken_back() {
    for state in [NodeState::Silent, NodeState::Full, NodeState::Draining] {
        let mut region = Region::founded("aaa", 6);
        region.join("a");
        region.replan(Balance::Counts);
        region.set(4, state);
        assert_eq!((region.settle(), region.leaderships()), (0, vec![2; 3]));
    }
}

#[test]
fn a_node_gets_only_what_fits_its_disk() {
    let mut region = Region::founded("aaa", 6);
    region.join("a");
    region.nodes[3].free_bytes = Some(399);
    for group in &mut region.groups {
        group.load.bytes = 100;
    }
    region.replan(Balance::Counts);
    assert_eq!(region.pending(), 2);
    assert_eq!(region.replan(Balance::Counts), 0);
}

#[test]
fn while_a_voter_is_silent_only_necessary_moves_are_made() {
    let mut region = grown("a", 12);
    region.set(1, NodeState::Silent);
    region.join("a");
    assert_eq!(region.settle(), 0);
    region.set(2, NodeState::Draining);
    assert_eq!(region.settle(), 9);
    assert_eq!((held_by(&region, 1), led_by(&region, 1)), (9, 3));
}

#[test]
fn a_voter_that_answers_stays_if_the_others_are_no_majority() {
    let mut region = Region::founded("aaa", 1);
    region.set(1, NodeState::Leaving);
    region.set(2, NodeState::Silent);
    region.settle();
    assert_eq!(region.groups[0].replicas, ids(&[1, 2, 3]));
    region.join("a");
    region.set(1, NodeState::Draining);
    region.set(3, NodeState::Silent);
    assert_eq!(region.settle(), 0);
}

#[test]
fn a_target_that_names_an_unknown_node_is_replaced() {
    let mut region = Region::founded("aaa", 6);
    region.join("a");
    let changed = region.replan(Balance::Counts);
    region.nodes.pop();
    assert!(changed >= 4 && region.replan(Balance::Counts) >= 4);
    assert_eq!((region.pending(), region.leaderships()), (0, vec![2; 3]));
}

#[test]
fn two_busy_groups_of_one_leader_are_parted_once() {
    let with_requests = |busy: u64, others: u64| {
        let mut region = Region::founded("aaa", 6);
        for (at, group) in region.groups.iter_mut().enumerate() {
            group.load.requests = if at % 3 == 0 { busy } else { others };
        }
        region
    };
    // Below the floor, and within a quarter of the mean.
    assert_eq!(with_requests(90, 1).replan(Balance::CountsAndLoad), 0);
    assert_eq!(with_requests(1400, 1000).replan(Balance::CountsAndLoad), 0);
    let mut region = with_requests(5000, 100);
    assert_eq!(region.replan(Balance::Counts), 0);
    assert_eq!(region.replan(Balance::CountsAndLoad), 2);
    let leader = |at: usize| target_of(&region.groups[at]).leader;
    assert_ne!(leader(0), leader(3));
    assert_eq!((region.pending(), region.leaderships()), (0, vec![2; 3]));
    assert_eq!(region.replan(Balance::CountsAndLoad), 0);
}

#[test]
fn heavy_replicas_are_swapped_for_light_ones_one_pair_at_a_time() {
    for (bytes, cpu_micros) in [(1 << 30, 0), (0, 200_000)] {
        let mut region = grown("aaa", 12);
        let is_heavy: Vec<bool> = (region.groups.iter())
            .map(|group| group.replicas.contains(&NodeId(1)))
            .collect();
        for (group, _) in region.groups.iter_mut().zip(&is_heavy).filter(|it| *it.1) {
            (group.load.bytes, group.load.cpu_micros) = (bytes, cpu_micros);
        }
        for _ in 0..10 {
            region.replan(Balance::CountsAndLoad);
            assert_eq!(region.replan(Balance::CountsAndLoad), 0);
            assert!([0, 2].contains(&region.carry_out()));
            region.assert_even();
        }
        assert_eq!(region.replan(Balance::CountsAndLoad), 0);
        let heavy = region.groups.iter().zip(&is_heavy).filter(|it| *it.1);
        let on_first = heavy.filter(|(group, _)| group.replicas.contains(&NodeId(1)));
        assert!(on_first.count() <= 4);
    }
}

#[test]
fn the_halves_of_a_split_stay_until_it_ends_or_a_voter_is_lost() {
    let mut region = Region::founded("aaa", 2);
    region.settle();
    region.join("aaa");
    region.set(1, NodeState::Draining);
    for group in &mut region.groups {
        group.is_splitting = true;
    }
    assert_eq!(region.replan(Balance::CountsAndLoad), 0);
    let mut with_loss = region.clone();
    with_loss.set(2, NodeState::Lost);
    with_loss.settle();
    assert_eq!(held_by(&with_loss, 2), 0);
    for group in &mut region.groups {
        group.is_splitting = false;
    }
    region.settle();
    assert_eq!(held_by(&region, 1), 0);
    region.assert_even();
}

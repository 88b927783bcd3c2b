//! What holds for every plan, in seeded random regions.

use super::{Balance, NodeState, Random, Region, spread, target_of};

const SEEDS: u64 = 3000;
const STATES: [NodeState; 8] = [
    NodeState::Open,
    NodeState::Open,
    NodeState::Open,
    NodeState::Full,
    NodeState::Silent,
    NodeState::Draining,
    NodeState::Lost,
    NodeState::Leaving,
];

/// Open nodes in up to five zones, and groups with three voters anywhere. One region in five has five voters.
fn random_region(random: &mut Random) -> Region {
    let voters = random.pick(&[3, 3, 3, 3, 5]);
    let zones = &['a', 'b', 'c', 'd', 'e'][..=random.below(5)];
    let nodes = voters + random.below(8);
    let nodes: String = (0..nodes).map(|_| random.pick(zones)).collect();
    let mut region = Region::founded(&nodes, random.pick(&[1, 2, 3, 6, 7, 12, 30]));
    region.voters = voters;
    for group in &mut region.groups {
        while group.replicas.len() > voters {
            group.replicas.remove(random.below(group.replicas.len()));
        }
    }
    region
}

/// Carries out a part of some moves: a new voter comes, or an old one goes after that.
fn advance(region: &mut Region, random: &mut Random) {
    for group in &mut region.groups {
        let voters = target_of(group).voters;
        let new = voters.iter().find(|node| !group.replicas.contains(node));
        let old = group.replicas.iter().position(|it| !voters.contains(it));
        match (old, new) {
            _ if random.below(2) == 0 => {}
            (Some(old), _) if group.replicas.len() > voters.len() => {
                group.replicas.remove(old);
            }
            (_, Some(new)) => group.replicas.push(*new),
            _ => {}
        }
    }
}

/// Whether every group has a majority that answers, so that it can carry out its moves.
fn can_move(region: &Region) -> bool {
    region.groups.iter().all(|group| {
        let states = group.replicas.iter().map(|node| region.node(*node).state);
        let away = states.filter(|state| matches!(state, NodeState::Silent | NodeState::Lost));
        away.count() * 2 < group.replicas.len()
    })
}

#[test]
fn a_plan_stays_the_same_at_every_stage_of_its_execution() {
    for seed in 0..SEEDS {
        let random = &mut Random(seed);
        let mut region = random_region(random);
        for _ in 0..6 {
            let node = random.below(region.nodes.len());
            region.nodes[node].state = random.pick(&STATES);
            region.replan(Balance::Counts);
            assert_eq!(region.replan(Balance::Counts), 0, "seed {seed}");
            for _ in 0..random.below(8) {
                if can_move(&region) {
                    advance(&mut region, random);
                    assert_eq!(region.replan(Balance::Counts), 0, "seed {seed}");
                }
            }
        }
    }
}

#[test]
fn groups_keep_their_copies_and_only_open_nodes_get_new_ones() {
    for seed in 0..SEEDS {
        let random = &mut Random(seed);
        let mut region = random_region(random);
        for _ in 0..6 {
            let node = random.below(region.nodes.len());
            region.nodes[node].state = random.pick(&STATES);
            region.replan(Balance::Counts);
            let nodes = region.nodes.iter();
            let remaining = nodes.filter(|it| it.state != NodeState::Leaving).count();
            for group in &region.groups {
                let target = target_of(group);
                let is_open = |node: &_| region.node(*node).state == NodeState::Open;
                let copies = remaining.min(3).min(group.replicas.len());
                assert!(target.voters.len() >= copies, "seed {seed}");
                let mut new = (target.voters.iter()).filter(|it| !group.replicas.contains(it));
                assert!(new.all(is_open), "seed {seed}");
                let should_not_lead = matches!(
                    region.node(target.leader).state,
                    NodeState::Draining | NodeState::Lost | NodeState::Leaving
                );
                let has_open_voter = target.voters.iter().any(is_open);
                assert!(!(should_not_lead && has_open_voter), "seed {seed}");
            }
            advance(&mut region, random);
        }
    }
}

#[test]
fn open_nodes_end_spread_over_zones_and_even_within_each() {
    for seed in 0..SEEDS {
        let mut region = random_region(&mut Random(seed));
        region.settle();
        let replicas = region.replicas();
        let of_zone = |zone: char| -> Vec<usize> {
            let nodes = region.nodes.iter().zip(&replicas);
            let in_zone = nodes.filter(|(node, _)| node.zone.starts_with(zone));
            in_zone.map(|(_, count)| *count).collect()
        };
        let mut zones: Vec<Vec<usize>> = "abcde".chars().map(of_zone).collect();
        zones.retain(|counts| !counts.is_empty());
        let voters = region.groups[0].replicas.len();
        assert!(zones.iter().all(|it| spread(it) <= 1), "seed {seed}");
        assert_eq!(
            region.fewest_zones(),
            zones.len().min(voters),
            "seed {seed}"
        );
        assert!(spread(&region.leaderships()) <= 1, "seed {seed}");
    }
}

#[test]
fn swaps_for_a_steady_load_end_and_are_not_undone() {
    let mut swaps = 0;
    for seed in 0..SEEDS {
        let random = &mut Random(seed);
        let mut region = random_region(random);
        region.settle();
        for group in &mut region.groups {
            group.load.requests = 1 << random.below(14);
            group.load.bytes = 1 << (20 + random.below(14));
            group.load.cpu_micros = 1 << (6 + random.below(14));
        }
        let counts = (region.replicas(), region.leaderships());
        let mut calls = 0;
        while region.replan(Balance::CountsAndLoad) > 0 {
            calls += 1;
            assert!(calls < 50, "seed {seed}");
            for _ in 0..3 {
                assert_eq!(region.replan(Balance::Counts), 0, "seed {seed}");
                advance(&mut region, random);
            }
            region.carry_out();
            let after = (region.replicas(), region.leaderships());
            assert_eq!(after, counts, "seed {seed}");
        }
        swaps += calls;
    }
    assert!(swaps > SEEDS, "only {swaps} swaps were tested");
}

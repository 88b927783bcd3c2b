//! Tests single decisions of the planner and the result of all its steps.

use super::*;
use crate::meta::{NodeAddress, NodeRecord};

fn ids(numbers: &[u64]) -> BTreeSet<NodeId> {
    numbers.iter().map(|&number| NodeId(number)).collect()
}

fn meta(active: &[u64], leaving: &[u64], recorded: &[u64]) -> MetaState {
    let region = RegionId::new(1).expect("in range");
    let mut meta = MetaState::default();
    for (numbers, phase) in [(active, NodePhase::Active), (leaving, NodePhase::Leaving)] {
        for &number in numbers {
            let address = NodeAddress {
                zone: format!("z{number}"),
                ..NodeAddress::default()
            };
            let record = NodeRecord {
                region,
                address,
                phase,
                role: NodeRole::Store,
            };
            meta.nodes.insert(NodeId(number), record);
        }
    }
    let replicas = recorded.iter().map(|&number| NodeId(number)).collect();
    meta.replicas.insert(GroupId::Meta, replicas);
    meta
}

fn view(voters: &[u64], learners: &[u64], caught_up: &[u64]) -> GroupView {
    GroupView {
        group: GroupId::Meta,
        voters: ids(voters),
        learners: ids(learners),
        caught_up: ids(caught_up),
        answering: (1..=9).map(NodeId).collect(),
        stable: true,
        unfinished: None,
    }
}

fn add(node: u64) -> PlacementStep {
    let (group, node) = (GroupId::Meta, NodeId(node));
    PlacementStep::AddLearner { group, node }
}

fn change_to(voters: &[u64]) -> PlacementStep {
    let (group, voters) = (GroupId::Meta, ids(voters));
    PlacementStep::ChangeVoters { group, voters }
}

#[test]
fn a_lost_node_is_replaced_step_by_step_and_then_removed() {
    let wanted = meta(&[1, 2, 4], &[3], &[1, 2, 3]);
    let steps = next_steps(&wanted, &[view(&[1, 2, 3], &[], &[1, 2])]);
    assert_eq!(steps, [add(4)]);
    assert_eq!(next_steps(&wanted, &[view(&[1, 2, 3], &[4], &[1, 2])]), []);
    let steps = next_steps(&wanted, &[view(&[1, 2, 3], &[4], &[1, 2, 4])]);
    assert_eq!(steps, [change_to(&[1, 2, 4])]);
    let steps = next_steps(&wanted, &[view(&[1, 2, 4], &[], &[1, 2, 4])]);
    let (group, replicas) = (GroupId::Meta, vec![NodeId(1), NodeId(2), NodeId(4)]);
    assert_eq!(steps, [PlacementStep::RecordReplicas { group, replicas }]);
    let recorded = meta(&[1, 2, 4], &[3], &[1, 2, 4]);
    let steps = next_steps(&recorded, &[view(&[1, 2, 4], &[], &[1, 2, 4])]);
    assert_eq!(steps, [PlacementStep::Remove { node: NodeId(3) }]);
    let done = meta(&[1, 2, 4], &[], &[1, 2, 4]);
    assert_eq!(next_steps(&done, &[view(&[1, 2, 4], &[], &[1, 2, 4])]), []);
}

#[test]
fn no_step_is_made_while_another_is_under_way_or_without_a_live_quorum() {
    let wanted = meta(&[1, 2, 4], &[3], &[1, 2, 3]);
    let mut moving = view(&[1, 2, 3], &[4], &[1, 2, 4]);
    moving.stable = false;
    assert_eq!(next_steps(&wanted, std::slice::from_ref(&moving)), []);
    // The leader failed after the first half of the change: the next leader completes it.
    moving.unfinished = Some(ids(&[1, 2, 4]));
    let step = change_to(&[1, 2, 4]);
    assert_eq!(next_steps(&wanted, &[moving]), [step]);
    assert_eq!(next_steps(&wanted, &[view(&[1, 2, 3], &[4], &[4])]), []);
}

#[test]
fn a_node_is_not_removed_while_a_group_has_not_reported() {
    let mut recorded = meta(&[1, 2, 4], &[3], &[1, 2, 4]);
    let region = RegionId::new(1).expect("in range");
    let silent = GroupId::Shard(region, crate::id::ShardId(0));
    recorded
        .replicas
        .insert(silent, vec![NodeId(1), NodeId(2), NodeId(4)]);
    assert_eq!(
        next_steps(&recorded, &[view(&[1, 2, 4], &[], &[1, 2, 4])]),
        []
    );
}

#[test]
fn one_of_four_good_voters_is_removed() {
    let wanted = meta(&[1, 2, 3, 4], &[5], &[1, 2, 3, 4, 5]);
    let step = |view: &GroupView| next_steps(&wanted, std::slice::from_ref(view));
    let to = |voters: &[u64]| [change_to(voters)];
    let all = &[1, 2, 3, 4, 5];
    assert_eq!(step(&view(all, &[], all)), to(&[1, 2, 3]));
    assert_eq!(step(&view(all, &[], &[1, 3, 4])), to(&[1, 3, 4]));
    assert_eq!(step(&view(&all[..4], &[], &all[..4])), to(&[1, 2, 3]));
    let five = meta(&[1, 2, 3, 4, 6], &[], &[1, 2, 3, 4, 6]);
    let stays = view(&[1, 2, 3, 4, 6], &[], &[1, 2, 3, 4, 6]);
    assert_eq!(next_steps(&five, &[stays]), []);
}

#[test]
fn one_of_five_voters_waits_for_the_node_that_replaces_it() {
    let all = &[1, 2, 3, 4, 5];
    let wanted = meta(&[1, 2, 3, 4, 6], &[5], all);
    let step = |view: GroupView| next_steps(&wanted, &[view]);
    assert_eq!(step(view(all, &[], &all[..4])), [add(6)]);
    assert_eq!(step(view(all, &[6], &all[..4])), []);
    let new = &[1, 2, 3, 4, 6];
    assert_eq!(step(view(all, &[6], new)), [change_to(new)]);
}

#[test]
fn a_gateway_without_storage_is_never_a_voter() {
    let mut wanted = meta(&[1, 2, 4], &[3], &[1, 2, 3]);
    let edge = wanted.nodes.get_mut(&NodeId(4)).expect("it is there");
    edge.role = NodeRole::Edge;
    let lost = view(&[1, 2, 3], &[], &[1, 2]);
    // The two remaining nodes continue alone.
    let step = change_to(&[1, 2]);
    assert_eq!(next_steps(&wanted, &[lost]), [step]);
}

#[test]
fn a_lost_voter_of_the_meta_group_is_replaced_where_it_was() {
    // Three regions of three nodes. All nodes have a replica of the meta group, and one of its voters is lost.
    let mut wanted = meta(&[1, 2, 3, 4, 5, 6, 8, 9], &[7], &[1, 4, 7]);
    for (node, record) in &mut wanted.nodes {
        let region = u16::try_from((node.0 - 1) / 3 + 1).expect("small");
        record.region = RegionId::new(region).expect("in range");
    }
    let all = &[1, 2, 3, 4, 5, 6, 8, 9];
    let lost = view(&[1, 4, 7], &[2, 3, 5, 6, 8, 9], all);
    let step = change_to(&[1, 4, 8]);
    assert_eq!(next_steps(&wanted, &[lost]), [step]);
}

#[test]
fn a_fourth_node_does_not_change_a_group_that_has_three() {
    let four = meta(&[1, 2, 3, 4], &[], &[1, 2, 3]);
    assert_eq!(next_steps(&four, &[view(&[1, 2, 3], &[], &[1, 2, 3])]), []);
}

/// A region, of which one node may be dead.
struct Region {
    /// The number of the group's voters, which are the first nodes.
    voters: u64,
    /// The number of further nodes, which have no replica.
    spares: u64,
    dead: Option<u64>,
}

impl Region {
    /// Groups of 3 and 5 voters, in regions of up to two nodes more, with every set of at most one dead node.
    fn all() -> Vec<Self> {
        let mut regions = Vec::new();
        for (voters, spares) in [(3, 0), (3, 1), (3, 2), (5, 0), (5, 1)] {
            let nodes = 1..=u64::saturating_add(voters, spares);
            for dead in nodes.map(Some).chain([None]) {
                regions.push(Self {
                    voters,
                    spares,
                    dead,
                });
            }
        }
        regions
    }
}

#[test]
fn after_any_single_removal_the_region_can_decide() {
    for Region {
        voters,
        spares,
        dead,
    } in Region::all()
    {
        let all: Vec<u64> = (1..=voters.saturating_add(spares)).collect();
        let voters: Vec<u64> = (1..=voters).collect();
        let mut answering = ids(&all);
        answering.retain(|node| Some(node.0) != dead);
        for removed in &all {
            let what = format!("voters {voters:?} of {all:?}, dead {dead:?}, removed {removed}");
            let others: Vec<u64> = all.iter().copied().filter(|it| it != removed).collect();
            // A forced removal does not check `groups_needing`.
            let mut wanted = meta(&others, &[*removed], &voters);
            let mut group = view(&voters, &[], &[]);
            group.caught_up = group.voters.intersection(&answering).copied().collect();
            group.answering.clone_from(&answering);
            let mut views = [group];
            forecast::simulate(&mut wanted, &mut views);
            assert!(
                quorum_lives(&views[0].voters, &views[0]),
                "{what}: {views:?}"
            );
            // A removal without force is refused exactly if the node would have to stay.
            let before = meta(&all, &[], &voters);
            let stays = views[0].voters.contains(&NodeId(*removed));
            let kept = groups_needing(&before, NodeId(*removed), &answering);
            assert_eq!(!kept.is_empty(), stays, "{what}");
            assert_eq!(
                wanted.nodes.contains_key(&NodeId(*removed)),
                stays,
                "{what}"
            );
        }
    }
}

#[test]
fn a_voter_that_the_quorum_needs_stays_until_the_dead_node_is_back() {
    let wanted = meta(&[1, 3], &[2], &[1, 2, 3]);
    let all = &[1, 2, 3];
    assert_eq!(next_steps(&wanted, &[view(all, &[], &[1, 2])]), []);
    let step = change_to(&[1, 3]);
    assert_eq!(next_steps(&wanted, &[view(all, &[], all)]), [step]);
}

#[test]
fn a_replica_goes_to_a_node_that_answers_also_when_the_first_choice_dies() {
    let wanted = meta(&[1, 2, 4, 5], &[3], &[1, 2, 3]);
    let mut asked = view(&[1, 2, 3], &[], &[1, 2, 3]);
    assert_eq!(next_steps(&wanted, std::slice::from_ref(&asked)), [add(4)]);
    asked.answering = ids(&[1, 2, 3, 5]);
    assert_eq!(next_steps(&wanted, std::slice::from_ref(&asked)), [add(5)]);
    asked.learners = ids(&[4]);
    assert_eq!(next_steps(&wanted, std::slice::from_ref(&asked)), [add(5)]);
    asked.answering = ids(&[1, 2, 3]);
    assert_eq!(
        next_steps(&wanted, &[asked]),
        [],
        "no node is there to take it"
    );
}

fn target(voters: &[u64]) -> crate::meta::GroupTarget {
    let voters: Vec<NodeId> = ids(voters).into_iter().collect();
    let leader = *voters.first().unwrap();
    crate::meta::GroupTarget { voters, leader }
}

#[test]
fn a_move_copies_then_swaps_the_vote_then_records_and_only_then_drops() {
    let (group, wanted) = (GroupId::Meta, target(&[1, 2, 4]));
    let step =
        |recorded: &[u64], view| step_towards(&meta(&[1, 2, 3, 4], &[], recorded), &view, &wanted);
    let node = NodeId(4);
    assert_eq!(
        step(&[1, 2, 3], view(&[1, 2, 3], &[], &[1, 2, 3])),
        Some(PlacementStep::AddLearner { group, node })
    );
    assert_eq!(step(&[1, 2, 3], view(&[1, 2, 3], &[4], &[1, 2, 3])), None);
    let voters = ids(&[1, 2, 4]);
    assert_eq!(
        step(&[1, 2, 3], view(&[1, 2, 3], &[4], &[1, 2, 3, 4])),
        Some(PlacementStep::ChangeVoters { group, voters })
    );
    let (moved, replicas) = (view(&[1, 2, 4], &[3], &[1, 2, 3, 4]), wanted.voters.clone());
    assert_eq!(
        step(&[1, 2, 3, 4], moved.clone()),
        Some(PlacementStep::RecordReplicas { group, replicas })
    );
    let node = NodeId(3);
    assert_eq!(
        step(&[1, 2, 4], moved),
        Some(PlacementStep::DropLearner { group, node })
    );
    assert_eq!(step(&[1, 2, 4], view(&[1, 2, 4], &[], &[1, 2, 4])), None);
}

#[test]
fn of_two_moves_one_is_made_at_a_time_and_the_silent_voter_goes_first() {
    let (meta, wanted) = (meta(&[1, 2, 3, 4, 5], &[], &[1, 2, 3]), target(&[1, 4, 5]));
    assert_eq!(
        step_towards(&meta, &view(&[1, 2, 3], &[5], &[1, 2]), &wanted),
        None
    );
    let (group, voters) = (GroupId::Meta, ids(&[1, 2, 5]));
    assert_eq!(
        step_towards(&meta, &view(&[1, 2, 3], &[5], &[1, 2, 5]), &wanted),
        Some(PlacementStep::ChangeVoters { group, voters })
    );
}

#[test]
fn a_move_that_would_leave_no_live_majority_waits_and_an_abandoned_one_is_rolled_back() {
    let meta = meta(&[1, 2, 3, 4], &[], &[1, 2, 3]);
    assert_eq!(
        step_towards(&meta, &view(&[1, 2, 3], &[], &[1, 2]), &target(&[1, 3])),
        None
    );
    let (group, node) = (GroupId::Meta, NodeId(4));
    assert_eq!(
        step_towards(
            &meta,
            &view(&[1, 2, 3], &[4], &[1, 2, 3, 4]),
            &target(&[1, 2, 3])
        ),
        Some(PlacementStep::DropLearner { group, node })
    );
}

#[test]
fn a_target_with_a_leaving_or_unknown_node_or_too_few_nodes_is_not_usable() {
    let meta = meta(&[1, 2, 4], &[3], &[1, 2, 3]);
    for (voters, usable) in [
        (&[1, 2, 4][..], true),
        (&[1, 2, 3], false),
        (&[1, 2, 9], false),
        (&[1, 2], false),
    ] {
        assert_eq!(
            is_usable(&meta, GroupId::Meta, &target(voters)),
            usable,
            "{voters:?}"
        );
    }
}

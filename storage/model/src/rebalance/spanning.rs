//! Chooses the voters of a group that spans three or more regions, since [`Format::WIDE_QUORUMS`].
//!
//! The group has up to three voters in each of three regions, and no region has half of the votes. With nine voters it
//! survives the loss of any four nodes, such as a region and one more node.
//!
//! A lost region keeps its votes, unless a fourth region can take them. In two regions, one would have the majority, and
//! the group could not survive the loss of that region even after the third has returned.
//!
//! [`Format::WIDE_QUORUMS`]: crate::format::Format::WIDE_QUORUMS

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::REPLICAS;
use super::plan::NodeState;
use crate::id::{GroupId, NodeId};
use crate::leadership::leader_order;
use crate::meta::{GroupTarget, MetaState};

/// The voters among the nodes of these regions, in ascending order. Earlier regions and nodes are preferred. `None` if
/// fewer than three regions have nodes.
#[must_use]
pub fn spanning_voters(regions: &[Vec<NodeId>]) -> Option<Vec<NodeId>> {
    let mut chosen: Vec<Vec<NodeId>> = regions
        .iter()
        .filter(|nodes| !nodes.is_empty())
        .take(REPLICAS)
        .map(|nodes| nodes.iter().copied().take(REPLICAS).collect())
        .collect();
    if chosen.len() < REPLICAS {
        return None;
    }
    loop {
        let votes: usize = chosen.iter().map(Vec::len).sum();
        let largest = chosen.iter_mut().max_by_key(|nodes| nodes.len())?;
        if !votes.is_multiple_of(2) && largest.len().saturating_mul(2) < votes {
            break;
        }
        largest.pop();
    }
    let mut voters = chosen.concat();
    voters.sort_unstable();
    Some(voters)
}

/// Where a group should be, which is `present` unless there is a reason to change. `states` has the nodes that store
/// sessions. `None` if the group cannot span three regions.
#[must_use]
pub fn spanning_target(
    meta: &MetaState,
    group: GroupId,
    states: &BTreeMap<NodeId, NodeState>,
    present: &GroupTarget,
) -> Option<GroupTarget> {
    let stays = |node: &NodeId| {
        matches!(
            states.get(node),
            Some(NodeState::Open | NodeState::Full | NodeState::Silent)
        )
    };
    let votes = |node: &NodeId| present.voters.contains(node);
    let is_open = |node: &NodeId| states.get(node) == Some(&NodeState::Open);
    let mut regions = Vec::new();
    for region in meta.voting_regions(group) {
        let mut nodes: Vec<NodeId> = states
            .iter()
            .filter(|(_, state)| **state != NodeState::Leaving)
            .map(|(node, _)| *node)
            .filter(|node| meta.nodes.get(node).is_some_and(|it| it.region == region))
            .collect();
        // The voters of the region's directory are spread over its zones, and have replicas of the record groups.
        nodes.sort_by_key(|node| {
            let has_replica = meta.keeps_records(group, *node);
            Reverse((stays(node), has_replica, votes(node), is_open(node)))
        });
        nodes.truncate(REPLICAS);
        let count = |test: &dyn Fn(&NodeId) -> bool| nodes.iter().filter(|it| test(it)).count();
        let rank = (!meta.is_lost(region), count(&stays), count(&votes));
        regions.push((Reverse(rank), nodes));
    }
    regions.sort_by_key(|(rank, _)| *rank);
    let regions: Vec<_> = regions.into_iter().map(|(_, nodes)| nodes).collect();
    let voters = spanning_voters(&regions)?;
    let leader = leader_order(group, &voters)
        .into_iter()
        .min_by_key(|node| Reverse((stays(node), *node == present.leader, is_open(node))))?;
    Some(GroupTarget { voters, leader })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::id::RegionId;
    use crate::meta::{Loss, NodeAddress, NodePhase, NodeRecord, NodeRole, RegionRecord};
    use crate::rebalance::{GroupView, PlacementStep, step_towards};

    /// Regions of these sizes. The tens of a node's id are its region.
    fn cluster(sizes: &[u64]) -> (MetaState, BTreeMap<NodeId, NodeState>) {
        let mut meta = MetaState::default();
        for ((number, first), size) in (1..).zip((10..).step_by(10)).zip(sizes) {
            let region = RegionId::new(number).unwrap();
            meta.regions.insert(region, RegionRecord::new("region", 1));
            for (node, _) in (first..).zip(0..*size) {
                let record = NodeRecord {
                    region,
                    address: NodeAddress::default(),
                    phase: NodePhase::Active,
                    role: NodeRole::Store,
                };
                meta.nodes.insert(NodeId(node), record);
            }
        }
        let states = meta.nodes.keys().map(|node| (*node, NodeState::Open));
        let states = states.collect();
        (meta, states)
    }

    fn target(voters: &[u64], leader: u64) -> GroupTarget {
        GroupTarget {
            voters: voters.iter().copied().map(NodeId).collect(),
            leader: NodeId(leader),
        }
    }

    #[test]
    fn no_region_has_half_of_the_votes_and_a_target_is_stable() {
        for (sizes, wanted) in [
            (&[3, 3, 3][..], &[10, 11, 12, 20, 21, 22, 30, 31, 32][..]),
            (&[7, 5, 4, 3], &[10, 11, 12, 20, 21, 22, 30, 31, 32]),
            (&[1, 3, 3, 3], &[20, 21, 22, 30, 31, 32, 40, 41, 42]),
            (&[3, 3, 1], &[10, 11, 12, 20, 21, 22, 30]),
            (&[3, 3, 2], &[10, 11, 12, 20, 21, 30, 31]),
            (&[3, 2, 1], &[10, 11, 20, 21, 30]),
            (&[1, 5, 1], &[10, 20, 30]),
        ] {
            let (meta, states) = cluster(sizes);
            for present in [&[10, 20, 30][..], wanted] {
                let next = spanning_target(&meta, GroupId::Meta, &states, &target(present, 20));
                assert_eq!(next, Some(target(wanted, 20)), "{sizes:?}");
            }
        }
        let (meta, states) = cluster(&[3, 3]);
        let present = target(&[10, 11, 20], 10);
        assert_eq!(
            spanning_target(&meta, GroupId::Meta, &states, &present),
            None
        );
    }

    #[test]
    fn a_vote_leaves_a_node_that_goes_but_not_one_that_is_silent() {
        let present = target(&[10, 11, 12, 20, 21, 22, 30, 31, 32], 10);
        let moved = target(&[11, 12, 13, 20, 21, 22, 30, 31, 32], 11);
        for (state, wanted) in [
            (NodeState::Silent, &present),
            (NodeState::Draining, &moved),
            (NodeState::Lost, &moved),
            (NodeState::Leaving, &moved),
        ] {
            let (meta, mut states) = cluster(&[4, 3, 3]);
            states.insert(NodeId(10), state);
            let next = spanning_target(&meta, GroupId::Meta, &states, &present);
            assert_eq!(next.as_ref(), Some(wanted), "{state:?}");
        }
    }

    #[test]
    fn the_votes_of_a_lost_region_move_only_to_a_fourth_one() {
        let present = target(&[10, 11, 12, 20, 21, 22, 30, 31, 32], 20);
        let moved = target(&[20, 21, 22, 30, 31, 32, 40, 41, 42], 20);
        for (sizes, wanted) in [(&[3, 3, 3][..], &present), (&[3, 3, 3, 3], &moved)] {
            let (mut meta, states) = cluster(sizes);
            let first = meta.region_states.entry(RegionId::new(1).unwrap());
            first.or_default().lost = Some(Loss::default());
            let next = spanning_target(&meta, GroupId::Meta, &states, &present);
            assert_eq!(next.as_ref(), Some(wanted));
        }
    }

    /// The voters after the next step from `present` towards `wanted`, while all nodes have caught up.
    fn after_step(meta: &MetaState, present: &[u64], wanted: &[u64]) -> Vec<u64> {
        let all: BTreeSet<NodeId> = meta.nodes.keys().copied().collect();
        let voters: BTreeSet<NodeId> = present.iter().copied().map(NodeId).collect();
        let view = GroupView {
            group: GroupId::Meta,
            learners: all.difference(&voters).copied().collect(),
            voters,
            caught_up: all.clone(),
            answering: all,
            stable: true,
            unfinished: None,
        };
        let Some(PlacementStep::ChangeVoters { voters, .. }) =
            step_towards(meta, &view, &target(wanted, 10))
        else {
            return present.to_vec();
        };
        voters.iter().map(|node| node.0).collect()
    }

    #[test]
    fn a_group_grows_in_one_change_and_first_drops_a_region_that_leaves() {
        let (mut meta, _) = cluster(&[3, 4, 3]);
        let nine = [10, 11, 12, 20, 21, 22, 30, 31, 32];
        assert_eq!(after_step(&meta, &[10, 23, 30], &nine), nine);
        let third = meta.region_states.entry(RegionId::new(3).unwrap());
        third.or_default().phase.0 = Some(crate::meta::RegionPhase::Leaving);
        assert_eq!(
            after_step(&meta, &nine, &[10, 11, 20]),
            [10, 11, 12, 20, 21, 22, 31, 32]
        );
    }
}

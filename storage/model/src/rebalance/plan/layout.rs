//! The planner's working copy of the targets. Nodes, zones and groups are positions in lists.

use std::collections::BTreeMap;

use super::{GroupLoad, NodeState, PlanGroup, PlanNode};
use crate::id::{GroupId, NodeId};
use crate::leadership::preferred_leader;
use crate::meta::GroupTarget;

/// A node, with what the targets give it.
pub(super) struct Node {
    id: NodeId,
    pub(super) zone: usize,
    pub(super) state: NodeState,
    free_bytes: Option<u64>,
    /// The size of the groups in `coming`.
    coming_bytes: u128,
    /// The groups that it should have and has.
    pub(super) staying: Vec<usize>,
    /// The groups that it should have and does not have yet.
    pub(super) coming: Vec<usize>,
    /// The groups that it should lead. Empty until the leaders are appointed.
    pub(super) leads: Vec<usize>,
}

impl Node {
    /// How many replicas it should have.
    pub(super) fn replicas(&self) -> usize {
        self.staying.len() + self.coming.len()
    }

    pub(super) fn is_open(&self) -> bool {
        self.state == NodeState::Open
    }

    /// Whether it counts towards a majority. For a draining or leaving node, only the group's leader knows better.
    pub(super) fn answers(&self) -> bool {
        !matches!(self.state, NodeState::Silent | NodeState::Lost)
    }
}

/// A group, with its target.
#[expect(
    clippy::struct_excessive_bools,
    reason = "these facts are independent of each other"
)]
pub(super) struct Group {
    /// The nodes that have a replica now.
    pub(super) holders: Vec<usize>,
    /// The nodes that should have one.
    pub(super) voters: Vec<usize>,
    /// The node that should lead. Until the leaders are appointed, it may be no voter.
    pub(super) leader: Option<usize>,
    pub(super) load: GroupLoad,
    /// Whether a majority of the holders answers. Without one, the group cannot carry out a move.
    pub(super) has_quorum: bool,
    /// Whether it keeps its target, because it is part of a split.
    pub(super) is_pinned: bool,
    /// Whether the target that it came with names an unknown node.
    is_stale: bool,
    /// Counts the changes of its voters. They may cancel each other.
    edits: usize,
    /// The leader that it came with.
    first_leader: Option<usize>,
}

/// A replica or a leadership that goes from one node to another.
#[derive(Clone, Copy)]
pub(super) struct Move {
    pub(super) group: usize,
    pub(super) from: usize,
    pub(super) to: usize,
}

/// All nodes and groups.
pub(super) struct Layout {
    /// In ascending order of their ids.
    pub(super) nodes: Vec<Node>,
    pub(super) groups: Vec<Group>,
    /// The open nodes of each zone that has some.
    pub(super) open_by_zone: Vec<Vec<usize>>,
    /// Counts the changes of voters.
    pub(super) edits: usize,
}

impl Layout {
    pub(super) fn new(nodes: &[PlanNode], groups: &[PlanGroup]) -> Self {
        let by_id: BTreeMap<NodeId, &PlanNode> = nodes.iter().map(|node| (node.id, node)).collect();
        let mut zones: BTreeMap<&str, usize> = BTreeMap::new();
        let mut layout = Self {
            nodes: Vec::with_capacity(nodes.len()),
            groups: Vec::with_capacity(groups.len()),
            open_by_zone: vec![Vec::new(); nodes.len()],
            edits: 0,
        };
        for node in by_id.values() {
            let next = zones.len();
            let zone = *zones.entry(&node.zone).or_insert(next);
            if node.state == NodeState::Open {
                layout.open_by_zone[zone].push(layout.nodes.len());
            }
            layout.nodes.push(Node {
                id: node.id,
                zone,
                state: node.state,
                free_bytes: node.free_bytes,
                coming_bytes: 0,
                staying: Vec::new(),
                coming: Vec::new(),
                leads: Vec::new(),
            });
        }
        layout.open_by_zone.retain(|open| !open.is_empty());
        let ids: Vec<NodeId> = by_id.into_keys().collect();
        for group in groups {
            layout.push_group(group, &ids);
        }
        layout
    }

    fn push_group(&mut self, given: &PlanGroup, ids: &[NodeId]) {
        let positions = |of: &[NodeId]| {
            let mut found = Vec::with_capacity(of.len());
            for id in of {
                found.extend(ids.binary_search(id).ok().filter(|at| !found.contains(at)));
            }
            found
        };
        let holders = positions(&given.replicas);
        let (named, leader) = match &given.target {
            Some(target) => (&target.voters, Some(target.leader)),
            None => (&given.replicas, preferred_leader(given.id, &given.replicas)),
        };
        let mut voters = positions(named);
        let is_stale = voters.len() != named.len() || voters.is_empty();
        if is_stale {
            voters.clone_from(&holders);
        }
        let leader = leader.and_then(|id| ids.binary_search(&id).ok());
        let goes = |node: &usize| {
            matches!(
                self.nodes[*node].state,
                NodeState::Lost | NodeState::Leaving
            )
        };
        let group = Group {
            is_pinned: given.is_splitting && !is_stale && !voters.iter().any(goes),
            has_quorum: self.answering(&holders) * 2 > given.replicas.len(),
            holders,
            voters,
            leader,
            load: given.load,
            is_stale,
            edits: 0,
            first_leader: leader,
        };
        for &voter in &group.voters {
            enter(&mut self.nodes[voter], voter, &group, self.groups.len());
        }
        self.groups.push(group);
    }

    /// How many of these nodes answer.
    pub(super) fn answering(&self, nodes: &[usize]) -> usize {
        let answers = |node: &&usize| self.nodes[**node].answers();
        nodes.iter().filter(answers).count()
    }

    /// How many of these nodes are in a zone.
    pub(super) fn in_zone(&self, nodes: &[usize], zone: usize) -> usize {
        let mut count = 0;
        for &node in nodes {
            count += usize::from(self.nodes[node].zone == zone);
        }
        count
    }

    pub(super) fn holds(&self, node: usize, group: usize) -> bool {
        self.groups[group].holders.contains(&node)
    }

    /// Whether a node may become a voter: it is open, and has the group or room for it. A copy needs twice the group's
    /// size, for the snapshot and for the installed state.
    pub(super) fn can_take(&self, node: usize, group: usize) -> bool {
        let taker = &self.nodes[node];
        let needed = taker.coming_bytes + 2 * u128::from(self.groups[group].load.bytes);
        let has_room = taker
            .free_bytes
            .is_none_or(|free| u128::from(free) >= needed);
        taker.is_open() && (has_room || self.holds(node, group))
    }

    /// Whether a replica may move by choice: the group is spread over the zones at least as well afterwards.
    pub(super) fn can_move(&self, step: Move) -> bool {
        let group = &self.groups[step.group];
        self.zone_allows(step)
            && group.has_quorum
            && !group.is_pinned
            && !group.voters.contains(&step.to)
            && self.can_take(step.to, step.group)
    }

    /// Whether a move leaves the group spread over the zones at least as well.
    pub(super) fn zone_allows(&self, step: Move) -> bool {
        let voters = &self.groups[step.group].voters;
        let (from, to) = (self.nodes[step.from].zone, self.nodes[step.to].zone);
        from == to || self.in_zone(voters, to) < self.in_zone(voters, from)
    }

    pub(super) fn add_voter(&mut self, group: usize, node: usize) {
        let entry = &mut self.groups[group];
        entry.voters.push(node);
        entry.edits += 1;
        enter(&mut self.nodes[node], node, entry, group);
        self.edits += 1;
    }

    pub(super) fn remove_voter(&mut self, group: usize, node: usize) {
        let (entry, giver) = (&mut self.groups[group], &mut self.nodes[node]);
        remove(&mut entry.voters, node);
        entry.edits += 1;
        if entry.holders.contains(&node) {
            remove(&mut giver.staying, group);
        } else {
            remove(&mut giver.coming, group);
            giver.coming_bytes -= u128::from(entry.load.bytes);
        }
        self.edits += 1;
    }

    pub(super) fn move_replica(&mut self, step: Move) {
        self.remove_voter(step.group, step.from);
        self.add_voter(step.group, step.to);
    }

    pub(super) fn move_leadership(&mut self, step: Move) {
        remove(&mut self.nodes[step.from].leads, step.group);
        self.nodes[step.to].leads.push(step.group);
        self.groups[step.group].leader = Some(step.to);
    }

    pub(super) fn has_silent_voter(&self) -> bool {
        let is_silent_voter = |node: &Node| node.state == NodeState::Silent && node.replicas() > 0;
        self.nodes.iter().any(is_silent_voter)
    }

    /// Whether every group is at its target and keeps it, and no voter is silent.
    pub(super) fn is_at_rest(&self) -> bool {
        let rests = |group: &Group| {
            group.holders.len() == group.voters.len() && group.leader == group.first_leader
        };
        self.nodes.iter().all(|node| node.coming.is_empty())
            && self.groups.iter().all(rests)
            && !self.has_silent_voter()
    }

    /// The targets that differ from those of `given`, from which this layout was made.
    pub(super) fn changed_targets(&self, given: &[PlanGroup]) -> Vec<(GroupId, GroupTarget)> {
        let changed = |group: &Group, given: &PlanGroup| {
            let is_due = group.is_stale || group.leader != group.first_leader;
            if !is_due && group.edits == 0 {
                return None;
            }
            let mut voters: Vec<NodeId> =
                group.voters.iter().map(|at| self.nodes[*at].id).collect();
            voters.sort_unstable();
            let target = given.target.as_ref();
            let before = target.map_or(&given.replicas, |target| &target.voters);
            let is_same =
                before.len() == voters.len() && before.iter().all(|id| voters.contains(id));
            let leader = self.nodes[group.leader?].id;
            (is_due || !is_same).then_some((given.id, GroupTarget { voters, leader }))
        };
        let pairs = self.groups.iter().zip(given);
        pairs
            .filter_map(|(group, given)| changed(group, given))
            .collect()
    }
}

/// Enters a group in the lists of one of its voters.
fn enter(node: &mut Node, node_at: usize, group: &Group, group_at: usize) {
    if group.holders.contains(&node_at) {
        node.staying.push(group_at);
    } else {
        node.coming.push(group_at);
        node.coming_bytes += u128::from(group.load.bytes);
    }
}

fn remove(list: &mut Vec<usize>, item: usize) {
    if let Some(at) = list.iter().position(|other| *other == item) {
        list.swap_remove(at);
    }
}

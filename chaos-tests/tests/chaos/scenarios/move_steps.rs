//! Finds the step of each move among four nodes: from the status of the shard's leader, and from the nodes' disks.

use std::collections::BTreeMap;
use std::path::PathBuf;

use chaos_tests::rig::{DATA_FOLDER, Rig};
use futures::future::join_all;
use model::id::{GroupId, RegionId};
use model::placement::shard_groups;
use model::status::ClusterStatus;

/// A step of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    /// The target is a learner, and no snapshot is arriving there.
    LearnerAdded,
    /// The target has a part of a snapshot.
    Copying,
    /// Source and target both vote.
    JointChange,
    /// The source is a learner, and the new voters are on record.
    Recorded,
    /// The source is no member any more, and still has its replica.
    Dropped,
    /// The source has begun to delete its replica, and has not ended.
    Deleting,
}

impl Step {
    pub(crate) const ALL: [Self; 6] = [
        Self::LearnerAdded,
        Self::Copying,
        Self::JointChange,
        Self::Recorded,
        Self::Dropped,
        Self::Deleting,
    ];
}

/// The move of a replica. Nodes are named by their positions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Move {
    pub(crate) group: GroupId,
    pub(crate) source: usize,
    pub(crate) target: usize,
    pub(crate) step: Step,
}

/// What the nodes show at one moment.
#[derive(Debug, Default)]
pub(crate) struct Moment {
    /// The moves that are in one of the steps up to [`Step::Dropped`].
    pub(crate) moves: Vec<Move>,
    /// The position of the meta group's leader.
    pub(crate) meta_leader: Option<usize>,
    /// Whether all nodes answer, and every shard has a leader and is at its target.
    pub(crate) is_at_rest: bool,
}

/// Follows the moves of a rig.
pub(crate) struct MoveWatch<'a> {
    rig: &'a Rig,
    /// The id of the node at each position.
    ids: [u64; 4],
    /// The node to which each shard has last begun to move.
    targets: BTreeMap<GroupId, usize>,
}

impl<'a> MoveWatch<'a> {
    pub(crate) const fn new(rig: &'a Rig, ids: [u64; 4]) -> Self {
        Self {
            rig,
            ids,
            targets: BTreeMap::new(),
        }
    }

    /// Asks all nodes.
    pub(crate) async fn look(&mut self) -> Moment {
        let target = self.rig.target();
        let views = join_all((0..self.ids.len()).map(|node| target.status(node))).await;
        let views: Vec<ClusterStatus> = views.into_iter().flatten().collect();
        let mut moment = Moment {
            meta_leader: leader(&views, GroupId::Meta).and_then(|view| self.position(view.node)),
            is_at_rest: views.len() == self.ids.len(),
            ..Moment::default()
        };
        for group in views.first().into_iter().flat_map(shards) {
            let leader = leader(&views, group);
            let rests = |view: &ClusterStatus| !view.placement.iter().any(|it| it.is_moving());
            moment.is_at_rest &= leader.is_some_and(rests);
            moment
                .moves
                .extend(leader.and_then(|view| self.move_of(group, view)));
        }
        moment
    }

    fn position(&self, id: u64) -> Option<usize> {
        self.ids.iter().position(|it| *it == id)
    }

    /// The move of a shard, by the `view` of its leader.
    fn move_of(&mut self, group: GroupId, view: &ClusterStatus) -> Option<Move> {
        let name = group.to_string();
        let members = &view.groups.iter().find(|it| it.group == name)?.replicas;
        let placement = view.placement.iter().find(|it| it.group == name)?;
        let wanted = |id: &u64| placement.target_replicas.contains(id);
        let source = self.ids.iter().position(|id| !wanted(id))?;
        let learner = members.iter().find(|it| it.role == "learner");
        let learner = learner.and_then(|it| self.position(it.node));
        let step = match learner {
            Some(target) if target != source => {
                self.targets.insert(group, target);
                match self.is_receiving(target, group) {
                    true => Step::Copying,
                    false => Step::LearnerAdded,
                }
            }
            Some(_) if !placement.is_moving() => Step::Recorded,
            None if members.len() == self.ids.len() => Step::JointChange,
            None if members.iter().all(|it| wanted(&it.node))
                && folder(self.rig, source, group).exists() =>
            {
                Step::Dropped
            }
            _ => return None,
        };
        let target = *self.targets.get(&group).filter(|it| **it != source)?;
        Some(Move {
            group,
            source,
            target,
            step,
        })
    }

    /// Whether a node has files of a snapshot that it has not installed yet.
    fn is_receiving(&self, node: usize, group: GroupId) -> bool {
        let staging = format!("{}/staging", folder_name(group));
        !self.rig.disk(node).files(&staging, "").is_empty()
    }
}

/// The shards of the region.
pub(crate) fn shards(view: &ClusterStatus) -> impl Iterator<Item = GroupId> {
    shard_groups(RegionId::new(view.region).expect("a region"), view.shards)
}

/// The view of the node that leads a group in the highest term.
fn leader(views: &[ClusterStatus], group: GroupId) -> Option<&ClusterStatus> {
    let name = group.to_string();
    let claims = views.iter().filter_map(|view| {
        let own = view.groups.iter().find(|it| it.group == name)?;
        (own.leader == Some(view.node)).then_some((own.term, view))
    });
    claims.max_by_key(|(term, _)| *term).map(|(_, view)| view)
}

fn folder_name(group: GroupId) -> String {
    format!("{DATA_FOLDER}/groups/{:08x}", group.to_raw())
}

/// The folder with the state of a node's replica.
pub(crate) fn folder(rig: &Rig, node: usize, group: GroupId) -> PathBuf {
    rig.disk(node).path().join(folder_name(group))
}

/// How often a node has logged the end of a deletion of this shard.
pub(crate) fn deletions(rig: &Rig, node: usize, group: GroupId) -> usize {
    let (log, name) = (rig.log(node), group.to_string());
    let is_end = |line: &&str| line.contains("has moved away is deleted") && line.contains(&name);
    log.lines().filter(is_end).count()
}

//! Lets the survivors of several regions continue together after the meta group or a record group has lost its majority.
//!
//! Each survivor describes its replicas of these groups in an [`Inventory`]. From the same inventories, all compute the same
//! plan: the node with the newest replica of a group becomes its only voter, and later adds the others again.
//!
//! - The newest log has every entry that any survivor has applied, so no replica diverges, and none is copied.
//! - The other replicas neither vote nor campaign until they have the new entries. So their old members elect no second leader.
//! - Shards and directories are not changed. One that lost entries would contradict its copies in other regions.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use bincode::{Decode, Encode};
use bytes::Bytes;
use model::codec;
use model::format::Format;
use model::id::{GroupId, NodeId};
use model::meta::{MetaState, NodeRole};
use model::time::UnixMillis;
use storage::db::StateConfig;

use super::remainder::{Remainder, regions_without, remaining_groups};
use super::replica::{Position, examine, examine_meta};
use super::{RecoveryError, RecoveryReport, ReplicaReport, ReplicaRole, Survivor, check_member};
use crate::error::StartError;
use crate::node_files::{self, Departure, DepartureStage};

/// What a stopped node has of the groups that span regions. It contains no session and no tenant.
#[derive(Clone, Debug, Encode, Decode)]
pub struct Inventory {
    /// The version of the program that has taken it. Another one might compute another plan.
    program: String,
    node: NodeId,
    format: u16,
    replicas: BTreeMap<GroupId, Held>,
    /// The meta group's state after the node's whole log.
    meta: MetaState,
}

/// One replica in an inventory.
#[derive(Clone, Debug, Encode, Decode)]
struct Held {
    report: ReplicaReport,
    /// The term, leader and index of the last entry, in the order in which an election compares them.
    last: Option<[u64; 3]>,
    /// The highest term that it knows.
    term: u64,
    /// Its voters: two sets while they change.
    voters: Vec<BTreeSet<u64>>,
}

/// How a group begins again.
struct Restart {
    /// The replica that becomes the only voter.
    newest: ReplicaReport,
    /// Where its log ends then: after every survivor's.
    end: Position,
}

impl Inventory {
    /// Takes the inventory of the node whose data is in `folder`. Blocks.
    ///
    /// # Errors
    /// See [`RecoveryError`].
    pub fn take(folder: &Path, state: StateConfig) -> Result<Self, RecoveryError> {
        Survivor::in_folder(folder, state)?.close_after(Self::of)
    }

    /// Reads [`Self::to_bytes`]. `None` unless this version of the program has written them.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let read = codec::decode::<Self>(bytes).ok();
        read.filter(|it| it.program == env!("CARGO_PKG_VERSION"))
    }

    /// The content of its file.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        codec::encode(self)
    }

    /// The node that it describes.
    #[must_use]
    pub const fn node(&self) -> NodeId {
        self.node
    }

    /// The cluster as that node knows it.
    #[must_use]
    pub const fn cluster(&self) -> &MetaState {
        &self.meta
    }

    fn of(own: &Survivor) -> Result<Self, RecoveryError> {
        if let Some(reason) = node_files::refusal_of(&*own.engines.own)? {
            return Err(StartError::Refused { reason }.into());
        }
        let cluster = examine_meta(&mut examine(own, GroupId::Meta)?, &[])?;
        check_member(&cluster.meta, own.map.node)?;
        let departures = node_files::read_departures(&*own.engines.own)?;
        let is_whole = |group: &GroupId| {
            departures
                .get(group)
                .is_none_or(|it| it.stage != DepartureStage::Deleting)
        };
        let groups = own.log.groups().into_iter().filter_map(GroupId::from_raw);
        let mut replicas = BTreeMap::new();
        for group in groups.filter(|group| group.region().is_none() && is_whole(group)) {
            let found = examine(own, group)?;
            let mut held = Held {
                report: found.report(),
                last: found.last.map(|last| [last.term, last.node, last.index]),
                term: found.term(),
                voters: found.membership.get_joint_config().clone(),
            };
            if group == GroupId::Meta {
                held.report.last_written = cluster.meta.log_time;
            }
            replicas.insert(group, held);
        }
        Ok(Self {
            program: env!("CARGO_PKG_VERSION").to_owned(),
            node: own.map.node,
            format: cluster.format.0,
            replicas,
            meta: cluster.meta,
        })
    }

    fn last(&self, group: GroupId) -> Option<[u64; 3]> {
        self.replicas.get(&group)?.last
    }
}

/// Plans how the nodes of `inventories` continue without the `lost` ones. With `accept_loss`, carries out the part of the node
/// whose data is in `folder`. Blocks.
///
/// # Errors
/// See [`RecoveryError`]. After an error, the same call may be made again.
pub fn recover_together(
    folder: &Path,
    inventories: &[Inventory],
    lost: &BTreeSet<NodeId>,
    state: StateConfig,
    accept_loss: bool,
) -> Result<RecoveryReport, RecoveryError> {
    let kept = inventories.iter().filter(|it| !lost.contains(&it.node));
    let survivors = Survivors(kept.map(|it| (it.node, it)).collect());
    Survivor::in_folder(folder, state)?.close_after(|own| survivors.recover(own, lost, accept_loss))
}

/// The inventories of the nodes that continue.
struct Survivors<'a>(BTreeMap<NodeId, &'a Inventory>);

impl Survivors<'_> {
    fn recover(
        &self,
        own: &Survivor,
        lost: &BTreeSet<NodeId>,
        accept_loss: bool,
    ) -> Result<RecoveryReport, RecoveryError> {
        let me = own.map.node;
        if let Some(other) = self
            .0
            .values()
            .find(|it| it.meta.cluster != own.map.meta.cluster)
        {
            return Err(RecoveryError::Foreign(other.node));
        }
        let filed = self.0.get(&me).ok_or(RecoveryError::NoSurvivor(me))?;
        let newest = self.0.values().max_by_key(|it| it.last(GroupId::Meta));
        let Inventory { meta, format, .. } = newest.unwrap_or(filed);
        let nodes = self.0.keys().copied().collect();
        let groups = remaining_groups(meta, &regions_without(meta, &nodes));
        self.check_nodes(meta, lost)?;
        self.check_majorities(meta, &groups)?;
        let spanning = groups.into_iter().filter(|group| group.region().is_none());
        let restarts: Vec<_> = spanning
            .filter_map(|group| self.restart(meta, group))
            .collect();
        let due = due_restarts(&restarts, filed, &Inventory::of(own)?)?;
        let replicas: Vec<_> = restarts.iter().map(|it| it.newest.clone()).collect();
        let voters = replicas.iter().map(|it| (it.group, it.node)).collect();
        let remainder = Remainder::new(meta, &nodes, &voters)?;
        let report = remainder.report(me, replicas);
        if accept_loss {
            withhold_votes(own, &restarts)?;
            for Restart { newest, end } in due {
                let entry = (newest.group == GroupId::Meta)
                    .then(|| remainder.entry(Vec::new(), Format(*format)));
                examine(own, newest.group)?.make_alone(me, entry, *end)?;
            }
            remainder.save_map(own, Format(*format))?;
        }
        Ok(report)
    }

    /// Each node must be a survivor or be named as lost. Survivors that lack each other's inventories would make two clusters.
    fn check_nodes(&self, meta: &MetaState, lost: &BTreeSet<NodeId>) -> Result<(), RecoveryError> {
        for (node, record) in &meta.nodes {
            if record.role == NodeRole::Store && !self.0.contains_key(node) && !lost.contains(node)
            {
                return Err(RecoveryError::Unaccounted(*node));
            }
        }
        self.0.keys().try_for_each(|node| check_member(meta, *node))
    }

    /// The groups within regions must have a majority, and one across regions must lack it.
    fn check_majorities(&self, meta: &MetaState, groups: &[GroupId]) -> Result<(), RecoveryError> {
        for (group, voters) in meta
            .replicas
            .iter()
            .filter(|(group, _)| groups.contains(group))
        {
            if let Some(region) = group.region().and_then(|region| meta.regions.get(&region))
                && !self.are_majority_of(&voters.iter().map(|node| node.0).collect())
            {
                return Err(RecoveryError::BrokenRegion(region.name.clone(), *group));
            }
        }
        let held = groups.iter().flat_map(|group| self.replicas_of(*group));
        if held
            .flat_map(|held| &held.voters)
            .all(|voters| self.are_majority_of(voters))
        {
            return Err(RecoveryError::HasMajority);
        }
        Ok(())
    }

    fn are_majority_of(&self, voters: &BTreeSet<u64>) -> bool {
        self.0
            .keys()
            .filter(|node| voters.contains(&node.0))
            .count()
            * 2
            > voters.len()
    }

    fn replicas_of(&self, group: GroupId) -> Vec<&Held> {
        self.0
            .values()
            .filter_map(|it| it.replicas.get(&group))
            .collect()
    }

    /// A record group that no survivor has begins empty. `None` if no survivor may have it.
    fn restart(&self, meta: &MetaState, group: GroupId) -> Option<Restart> {
        let all = self.replicas_of(group);
        let empty = || {
            Some(ReplicaReport {
                group,
                node: *self
                    .0
                    .keys()
                    .find(|node| meta.keeps_records(group, **node))?,
                role: ReplicaRole::Missing,
                last_term: 0,
                last_index: 0,
                committed_index: 0,
                last_written: UnixMillis(0),
                is_only_member: false,
            })
        };
        let newest = all.iter().max_by_key(|held| held.last);
        Some(Restart {
            newest: newest.map(|held| held.report.clone()).or_else(empty)?,
            end: Position {
                term: all.iter().map(|held| held.term).max().unwrap_or(0) + 1,
                // A restart adds up to two entries.
                index: all
                    .iter()
                    .map(|held| held.report.last_index)
                    .max()
                    .unwrap_or(0)
                    + 2,
            },
        })
    }
}

/// The restarts that a node has yet to make. Apart from those it has made, it must have what the others read in `filed`.
fn due_restarts<'a>(
    restarts: &'a [Restart],
    filed: &Inventory,
    present: &Inventory,
) -> Result<Vec<&'a Restart>, RecoveryError> {
    let (me, mut due) = (present.node, Vec::new());
    for restart in restarts {
        let Restart { newest, end } = restart;
        let last = present.last(newest.group);
        if last == filed.last(newest.group) {
            due.extend((newest.node == me).then_some(restart));
        } else if !last.is_some_and(|[term, node, index]| {
            term >= end.term && node == me.0 && index == end.index
        }) {
            return Err(RecoveryError::Outdated);
        }
    }
    Ok(due)
}

/// Keeps each replica from voting until it has the restart's entries, like one that returns to its node.
fn withhold_votes(own: &Survivor, restarts: &[Restart]) -> Result<(), RecoveryError> {
    let mut departures = node_files::read_departures(&*own.engines.own)?;
    for Restart { newest, end } in restarts {
        let departure = Departure {
            leadership: (end.term, newest.node.0),
            index: end.index,
            stage: departures
                .get(&newest.group)
                .map_or(DepartureStage::Purged, |earlier| earlier.stage),
        };
        departures.insert(newest.group, departure);
    }
    Ok(node_files::write_departures(
        &*own.engines.own,
        &departures,
    )?)
}

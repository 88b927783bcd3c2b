//! Lets one surviving node continue alone after a majority of its region's nodes is lost for good. `together.rs` keeps
//! all survivors of a cluster of several regions instead.
//!
//! This works on the folders of nodes that do not run. The node takes each group from the survivor that has the most of it.
//! Each replica then gets one more log entry, which makes this node the group's only voter. The meta group also gets commands
//! that remove all other nodes. At its next start, the node elects itself and commits everything in its logs. What a majority
//! acknowledged without any survivor is lost.
//!
//! - Every program that reads the cluster's format can apply the new entries.
//! - The log shows which groups are done, so after an interruption another run does the rest. The meta group comes
//!   last.
//! - Removed nodes are refused from the beginning of the next start, because the node's own cluster map is changed too.
//!
//! This cannot tell whether the other nodes are really gone. If a majority of them runs, or is started again, both
//! sides serve clients and write different histories.

mod remainder;
mod replica;
mod splits;
mod table;
mod together;

pub use together::{Inventory, recover_together};

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bincode::{Decode, Encode};
use model::format::Format;
use model::id::{GroupId, NodeId, SessionId};
use model::meta::{MetaState, NodeRole};
use model::time::UnixMillis;
use storage::db::StateConfig;
use storage::log::{LogConfig, LogEngine, OpenError};

use super::config::Engines;
use crate::error::StartError;
use crate::format::refuse_unreadable;
use crate::node_files::{self, ClusterMap};
use remainder::{Remainder, regions_without, remaining_groups};
use replica::{Found, Position, examine, examine_meta};
use splits::Ancestor;

/// Why a node cannot be recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// There is nothing to recover.
    #[error("the folder has no data of a node that belongs to a cluster")]
    NoData,
    /// The node is running.
    #[error("the node is still running")]
    Running,
    /// There are other regions, and the operator has not given them up.
    #[error("the cluster has {0} regions")]
    ManyRegions(usize),
    /// The regions that survived cannot take over from the others.
    #[error("each surviving region was declared lost, or has not joined yet")]
    NoSuccessor,
    /// A region with survivors cannot serve one of its groups.
    #[error("region `{0}` has lost the majority of {1}")]
    BrokenRegion(String, GroupId),
    /// The survivors need no recovery.
    #[error("the survivors have a majority of the meta group and of their record groups")]
    HasMajority,
    /// It is not known whether a node has survived.
    #[error("node {0} has no inventory, and is not named as lost")]
    Unaccounted(NodeId),
    /// The node itself is not among the survivors.
    #[error("this is node {0}, which has no inventory, or is named as lost")]
    NoSurvivor(NodeId),
    /// The other survivors would plan with replicas that the node no longer has.
    #[error("the node has run since its inventory was taken")]
    Outdated,
    /// The node has no sessions.
    #[error("the node is an edge: it stores no sessions")]
    Edge,
    /// The node does not belong to the cluster any more.
    #[error("node {0} was removed from the cluster")]
    Removed(NodeId),
    /// The folder of another survivor is of no use.
    #[error("{0} cannot be used")]
    Survivor(PathBuf, #[source] Box<Self>),
    /// Another survivor is not one of this cluster.
    #[error("node {0} belongs to another cluster")]
    Foreign(NodeId),
    /// This node has continued without another survivor, and may have been written since.
    #[error("node {0} was given up already")]
    GivenUp(NodeId),
    /// A replica is damaged.
    #[error("the replica of {group} is damaged: {what}")]
    Damaged {
        /// The group.
        group: GroupId,
        /// What is wrong.
        what: String,
    },
    /// The folder cannot be used.
    #[error("the node's folder cannot be used")]
    Folder(#[from] StartError),
    /// The log cannot be opened.
    #[error("the log cannot be opened")]
    Log(#[source] OpenError),
    /// The disk cannot be read or written.
    #[error("the disk cannot be read or written")]
    Disk(#[from] io::Error),
}

/// What a node is, or was, in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum ReplicaRole {
    /// It votes. It may lack entries that a majority of the others acknowledged.
    Voter,
    /// It follows, and may be further behind.
    Learner,
    /// It was removed from the group, so what it has is old.
    Former,
    /// It has nothing of the group.
    Missing,
    /// It has the shard's sessions in a replica from before the split that made the shard.
    Parent,
}

/// The newest replica of a group among the survivors.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ReplicaReport {
    /// Which group.
    pub group: GroupId,
    /// The survivor that has it.
    pub node: NodeId,
    /// What the node is in it.
    pub role: ReplicaRole,
    /// The term of the last log entry. Of two survivors, the one with the higher term has the more complete log. If the
    /// terms are equal, it is the one with the higher index.
    pub last_term: u64,
    /// The index of the last log entry.
    pub last_index: u64,
    /// The index up to which the node knows that a majority had the entries.
    pub committed_index: u64,
    /// The log time of the last entry: later writes are not here.
    pub last_written: UnixMillis,
    /// Whether the node is the only member.
    pub is_only_member: bool,
}

/// What a node has, and which nodes would be given up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryReport {
    /// The node.
    pub node: NodeId,
    /// The groups that are recovered.
    pub replicas: Vec<ReplicaReport>,
    /// The shards that no survivor has, each with the first and the last id of a session that was born in it.
    pub lost_ids: Vec<(GroupId, [SessionId; 2])>,
    /// The names of the tenants whose ledger, audit log and webhooks no survivor has.
    pub lost_ledgers: Vec<String>,
    /// The names of the regions that are declared lost. Their nodes are not in `others`.
    pub lost_regions: Vec<String>,
    /// The nodes that are removed, and their addresses.
    pub others: BTreeMap<NodeId, String>,
}

impl RecoveryReport {
    /// Whether the node continues alone already.
    #[must_use]
    pub fn is_recovered(&self) -> bool {
        self.others.is_empty() && self.replicas.iter().all(|replica| replica.is_only_member)
    }
}

/// What a node that continues alone may give up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GiveUp {
    /// The other nodes of the cluster's only region.
    Nodes,
    /// Other regions, too.
    Regions,
}

/// Examines the data of a node in `folder`, and that of `others` that have survived. With `accept_loss`, changes it so that the node continues alone. Blocks.
///
/// # Errors
/// See [`RecoveryError`]. After an error, the same call may be made again.
pub fn recover(
    folder: &Path,
    others: &[PathBuf],
    state: StateConfig,
    give_up: GiveUp,
    accept_loss: bool,
) -> Result<RecoveryReport, RecoveryError> {
    let open = |folder: &Path| Survivor::in_folder(folder, state);
    let own = open(folder)?;
    let others = others.iter().map(|other| {
        open(other).map_err(|error| RecoveryError::Survivor(other.clone(), Box::new(error)))
    });
    let others = others.collect::<Result<Vec<_>, _>>()?;
    own.close_after(|own| survey(own, &others, give_up, accept_loss))
}

/// The open disks of a node.
pub(crate) struct Survivor {
    engines: Engines,
    log: LogEngine,
    map: ClusterMap,
}

impl Survivor {
    fn in_folder(folder: &Path, state: StateConfig) -> Result<Self, RecoveryError> {
        if !folder.join("node").is_dir() || !folder.join("log").is_dir() {
            return Err(RecoveryError::NoData);
        }
        Self::open(Engines::in_folder(folder, state)?, LogConfig::default())
    }

    /// Closes the log also after an error, so that what was written stays.
    fn close_after<T>(
        self,
        work: impl FnOnce(&Self) -> Result<T, RecoveryError>,
    ) -> Result<T, RecoveryError> {
        let done = work(&self);
        let closed = self.log.close();
        let done = done?;
        closed?;
        Ok(done)
    }

    pub(crate) fn open(engines: Engines, sizes: LogConfig) -> Result<Self, RecoveryError> {
        refuse_unreadable(&*engines.own, Format::NEWEST)?;
        let (log, _) =
            LogEngine::open(Arc::clone(&engines.log), sizes).map_err(|error| match error {
                OpenError::Locked => RecoveryError::Running,
                other => RecoveryError::Log(other),
            })?;
        let map = node_files::read_map(&*engines.own).ok_or(RecoveryError::NoData)?;
        Ok(Self { engines, log, map })
    }
}

/// Like [`recover`], on open disks.
#[cfg(any(test, feature = "testing"))]
pub(crate) fn recover_from(
    own: Survivor,
    others: &[Survivor],
    accept_loss: bool,
) -> Result<RecoveryReport, RecoveryError> {
    own.close_after(|own| survey(own, others, GiveUp::Nodes, accept_loss))
}

/// The replica that an election would choose: it has every acknowledged entry that any of them has. Of equal ones, the own.
/// A damaged one is passed over if another one has as much.
fn newest<'a>(
    own: &'a Survivor,
    others: &'a [Survivor],
    group: GroupId,
) -> Result<Found<'a>, RecoveryError> {
    let (mut best, mut damaged) = (None::<Found<'a>>, Vec::new());
    for survivor in [own].into_iter().chain(others) {
        match examine(survivor, group) {
            Ok(found) if best.as_ref().is_none_or(|best| found.last > best.last) => {
                best = Some(found);
            }
            Ok(_) => {}
            Err(RecoveryError::Damaged { what, .. }) => damaged.push((
                survivor.log.group(group.to_raw()).state().last,
                format!("on node {}, {what}", survivor.map.node),
            )),
            Err(error) => return Err(error),
        }
    }
    let (last, what) = damaged.into_iter().max().unwrap_or_default();
    best.filter(|best| best.last >= last)
        .ok_or(RecoveryError::Damaged { group, what })
}

/// Refuses the folders of other clusters, and of nodes that an earlier recovery has given up.
fn check_others(own: &Survivor, others: &[Survivor]) -> Result<(), RecoveryError> {
    for ClusterMap { node, meta } in others.iter().map(|other| &other.map) {
        if meta.cluster != own.map.meta.cluster {
            return Err(RecoveryError::Foreign(*node));
        }
        if own.map.meta.removed.contains(node) {
            return Err(RecoveryError::GivenUp(*node));
        }
    }
    Ok(())
}

fn check_member(meta: &MetaState, me: NodeId) -> Result<(), RecoveryError> {
    if !meta.is_bootstrapped() {
        return Err(RecoveryError::NoData);
    }
    match meta.nodes.get(&me) {
        None => Err(RecoveryError::Removed(me)),
        Some(record) if record.role == NodeRole::Edge => Err(RecoveryError::Edge),
        Some(_) => Ok(()),
    }
}

/// Examines all groups that remain. With `accept_loss`, makes `own` the only member of each.
fn survey(
    own: &Survivor,
    others: &[Survivor],
    give_up: GiveUp,
    accept_loss: bool,
) -> Result<RecoveryReport, RecoveryError> {
    check_others(own, others)?;
    let (me, alone) = (own.map.node, BTreeSet::from([own.map.node]));
    let mut meta_found = newest(own, others, GroupId::Meta)?;
    let before = examine_meta(&mut meta_found, &[])?.meta;
    check_member(&before, me)?;
    let lost_regions = regions_without(&before, &alone);
    if !lost_regions.is_empty() && give_up != GiveUp::Regions {
        return Err(RecoveryError::ManyRegions(before.regions.len()));
    }
    let missed = table::missed_by_meta(&before, before.nodes[&me].region, own, others)?;
    let cluster = examine_meta(&mut meta_found, &missed)?;
    let meta = &cluster.meta;
    let groups = remaining_groups(meta, &lost_regions);
    let remainder = Remainder::new(
        meta,
        &alone,
        &groups.iter().map(|group| (*group, me)).collect(),
    )?;
    let survivors: Vec<_> = [own].into_iter().chain(others).collect();
    let mut report = remainder.report(me, vec![meta_found.report()]);
    let (mut all, mut unborn) = (Vec::new(), Vec::new());
    for group in groups.into_iter().filter(|group| *group != GroupId::Meta) {
        let found = newest(own, others, group)?;
        splits::check_slots(meta, &found)?;
        if found.last.is_none()
            && let Some(ancestor) = Ancestor::of(meta, group, &survivors)?
        {
            report.replicas.push(ancestor.report(group));
            unborn.push((group, ancestor));
        } else {
            report.replicas.push(found.report());
            all.push(found);
        }
    }
    add_losses(&mut report, &cluster);
    if !accept_loss {
        return Ok(report);
    }
    // Before any ancestor is narrowed, or replaced by a newer replica.
    for (group, ancestor) in unborn {
        all.push(ancestor.fork(group)?);
    }
    for found in all {
        let found = splits::narrow(meta, splits::seed_if_missing(meta, found.bring_to(own)?)?)?;
        if !found.is_alone(me) {
            found.make_alone(me, None, Position::default())?;
        }
    }
    if !meta_found.is_alone(me) || !report.others.is_empty() || !missed.is_empty() {
        let entry = remainder.entry(missed, cluster.format);
        meta_found
            .bring_to(own)?
            .make_alone(me, Some(entry), Position::default())?;
    }
    remainder.save_map(own, cluster.format)?;
    // A peer may have refused this disk. All peers are given up, so that does not count any more.
    node_files::lift_refusal(&*own.engines.own)?;
    // A group that had moved away begins anew, and would never reach the index of its departure.
    node_files::forget_departures(&*own.engines.own)?;
    Ok(report)
}

/// Adds the sessions and ledgers of the groups that no survivor has.
fn add_losses(report: &mut RecoveryReport, cluster: &replica::Cluster) {
    let missing = report
        .replicas
        .iter()
        .filter(|replica| replica.role == ReplicaRole::Missing);
    let lost: Vec<_> = missing.map(|replica| replica.group).collect();
    let ids = |&group: &GroupId| {
        let GroupId::Shard(region, shard) = group else {
            return None;
        };
        let slots = cluster.meta.regions.get(&region)?.table().slots(shard);
        (slots.width() > 0).then(|| (group, slots.ids(region)))
    };
    report.lost_ids = lost.iter().filter_map(ids).collect();
    let ledgers = cluster
        .ledgers
        .iter()
        .filter(|(_, group)| lost.contains(group));
    report.lost_ledgers = ledgers.map(|(name, _)| name.clone()).collect();
}

//! Lets one surviving node continue alone after a majority of its region's nodes is lost for good.
//!
//! This works on the folders of nodes that do not run. The node takes each group from the survivor that has the most of it.
//! Each replica then gets one more log entry, which makes this node the group's only voter. The meta group also gets commands
//! that remove all other nodes. At its next start, the node elects itself and commits everything in its logs. What a majority
//! acknowledged without any survivor is lost.
//!
//! - Every released program can apply the new entries.
//! - The log shows which groups are done, so after an interruption another run does the rest. The meta group comes
//!   last.
//! - Removed nodes are refused from the beginning of the next start, because the node's own cluster map is changed too.
//!
//! This cannot tell whether the other nodes are really gone. If a majority of them runs, or is started again, both
//! sides serve clients and write different histories.

mod replica;
mod splits;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use model::format::Format;
use model::id::{GroupId, NodeId, SessionId};
use model::meta::{MetaCommand, MetaEntry, MetaState, NodeRole};
use model::time::UnixMillis;
use storage::db::StateConfig;
use storage::log::{LogConfig, LogEngine, OpenError};

use super::config::Engines;
use crate::entries::GroupEntry;
use crate::error::StartError;
use crate::format::refuse_unreadable;
use crate::node_files::{self, ClusterMap};
use crate::types::EncodedEntry;
use replica::{Found, examine, examine_meta};

/// Why a node cannot continue alone.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// There is nothing to recover.
    #[error("the folder has no data of a node that belongs to a cluster")]
    NoData,
    /// The node is running.
    #[error("the node is still running")]
    Running,
    /// More than one region.
    #[error("the cluster has {0} regions; a recovery works for clusters of one region only")]
    ManyRegions(usize),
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
    #[error("node {0} of another folder belongs to another cluster")]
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaRole {
    /// It votes. It may lack entries that a majority of the others acknowledged.
    Voter,
    /// It follows, and may be further behind.
    Learner,
    /// It was removed from the group, so what it has is old.
    Former,
    /// It has nothing of the group.
    Missing,
}

/// The newest replica of a group among the survivors.
#[derive(Clone, Debug, PartialEq, Eq)]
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
    /// All groups of the cluster.
    pub replicas: Vec<ReplicaReport>,
    /// The shards that no survivor has, each with the first and the last id of a session that was born in it.
    pub lost_ids: Vec<(GroupId, [SessionId; 2])>,
    /// The names of the tenants whose ledger, audit log and webhooks no survivor has.
    pub lost_ledgers: Vec<String>,
    /// The other nodes and their addresses.
    pub others: BTreeMap<NodeId, String>,
}

impl RecoveryReport {
    /// Whether the node continues alone already.
    #[must_use]
    pub fn is_recovered(&self) -> bool {
        self.others.is_empty() && self.replicas.iter().all(|replica| replica.is_only_member)
    }
}

/// Examines the data of a node in `folder`, and that of `others` that have survived. With `accept_loss`, changes it so that the node continues alone. Blocks.
///
/// # Errors
/// See [`RecoveryError`]. After an error, the same call may be made again.
pub fn recover(
    folder: &Path,
    others: &[PathBuf],
    state: StateConfig,
    accept_loss: bool,
) -> Result<RecoveryReport, RecoveryError> {
    let open = |folder: &Path| {
        if !folder.join("node").is_dir() || !folder.join("log").is_dir() {
            return Err(RecoveryError::NoData);
        }
        Survivor::open(Engines::in_folder(folder, state)?, LogConfig::default())
    };
    let own = open(folder)?;
    let others = others.iter().map(|other| {
        open(other).map_err(|error| RecoveryError::Survivor(other.clone(), Box::new(error)))
    });
    recover_from(own, &others.collect::<Result<Vec<_>, _>>()?, accept_loss)
}

/// The open disks of a node.
pub(crate) struct Survivor {
    engines: Engines,
    log: LogEngine,
    map: ClusterMap,
}

impl Survivor {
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
pub(crate) fn recover_from(
    own: Survivor,
    others: &[Survivor],
    accept_loss: bool,
) -> Result<RecoveryReport, RecoveryError> {
    let report = survey(&own, others, accept_loss);
    // Also after an error, so that what was written stays.
    let closed = own.log.close();
    let report = report?;
    closed?;
    Ok(report)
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

fn check_recoverable(meta: &MetaState, me: NodeId) -> Result<(), RecoveryError> {
    if !meta.is_bootstrapped() {
        return Err(RecoveryError::NoData);
    }
    // A region that waits for its first nodes has no groups.
    if meta
        .replicas
        .keys()
        .filter(|group| group.is_directory())
        .count()
        > 1
    {
        return Err(RecoveryError::ManyRegions(meta.regions.len()));
    }
    match meta.nodes.get(&me) {
        None => Err(RecoveryError::Removed(me)),
        Some(record) if record.role == NodeRole::Edge => Err(RecoveryError::Edge),
        Some(_) => Ok(()),
    }
}

/// Examines all groups. With `accept_loss`, makes `own` the only member of each.
fn survey(
    own: &Survivor,
    others: &[Survivor],
    accept_loss: bool,
) -> Result<RecoveryReport, RecoveryError> {
    check_others(own, others)?;
    let (me, engines) = (own.map.node, &own.engines);
    let mut meta_found = newest(own, others, GroupId::Meta)?;
    let mut cluster = examine_meta(&mut meta_found, &[])?;
    check_recoverable(&cluster.meta, me)?;
    let examine_all = |meta: &MetaState| {
        let groups = meta
            .replicas
            .keys()
            .filter(|group| **group != GroupId::Meta);
        groups
            .map(|group| newest(own, others, *group))
            .collect::<Result<Vec<_>, _>>()
    };
    let mut all = examine_all(&cluster.meta)?;
    let missed = splits::missed_by_meta(&cluster.meta, &all);
    if !missed.is_empty() {
        cluster = examine_meta(&mut meta_found, &missed)?;
        all = examine_all(&cluster.meta)?;
    }
    let replica::Cluster {
        meta,
        format,
        ledgers,
    } = cluster;
    splits::check_slots(&meta, &all)?;
    let unborn = splits::take_unborn(&meta, &mut all);
    let replicas: Vec<_> = [&meta_found]
        .into_iter()
        .chain(&all)
        .map(Found::report)
        .collect();
    let lost = || {
        replicas
            .iter()
            .filter(|replica| replica.role == ReplicaRole::Missing)
            .map(|replica| replica.group)
    };
    let ids = |group: GroupId| {
        let GroupId::Shard(region, shard) = group else {
            return None;
        };
        let slots = meta.regions.get(&region)?.table().slots(shard);
        (slots.width() > 0).then(|| (group, slots.ids(region)))
    };
    let given_up = meta.nodes.iter().filter(|(node, _)| **node != me);
    let report = RecoveryReport {
        node: me,
        lost_ids: lost().filter_map(ids).collect(),
        lost_ledgers: ledgers
            .into_iter()
            .filter(|(_, group)| lost().any(|lost| lost == *group))
            .map(|(name, _)| name)
            .collect(),
        replicas,
        others: given_up
            .map(|(node, record)| (*node, record.address.peer.clone()))
            .collect(),
    };
    if accept_loss {
        for found in all.into_iter().filter(|found| !found.is_alone(me)) {
            let found = splits::seed_if_missing(&meta, found.bring_to(own)?)?;
            if let Some((_, child)) = unborn.filter(|(parent, _)| *parent == found.group)
                && splits::fork(&found, child)?
            {
                examine(own, child)?.make_alone(me, None)?;
            }
            found.make_alone(me, None)?;
        }
        if !meta_found.is_alone(me) || !report.others.is_empty() {
            meta_found
                .bring_to(own)?
                .make_alone(me, Some(remove_others(&meta, me, missed)))?;
        }
        let meta = without_others(meta, me);
        node_files::write_map(&*engines.own, &ClusterMap { node: me, meta }, format)?;
        // A peer may have refused this disk. All peers are given up, so that does not count any more.
        node_files::lift_refusal(&*engines.own)?;
        // A group that had moved away begins anew, and would never reach the index of its departure.
        node_files::forget_departures(&*engines.own)?;
    }
    Ok(report)
}

/// The entry of the meta group that removes all other nodes.
fn remove_others(meta: &MetaState, me: NodeId, first: Vec<MetaCommand>) -> EncodedEntry {
    let place = meta.replicas.keys().map(|group| MetaCommand::SetReplicas {
        group: *group,
        replicas: vec![me],
    });
    let others = meta.nodes.keys().filter(|node| **node != me);
    let remove = others.flat_map(|&node| {
        // Only a node that is leaving can be removed.
        [MetaCommand::Leave { node }, MetaCommand::Remove { node }]
    });
    let entry = MetaEntry {
        // If the group's format is newer, that one applies.
        apply_version: Format::OLDEST.apply_version(),
        log_time: meta.log_time,
        commands: first.into_iter().chain(place).chain(remove).collect(),
    };
    GroupEntry::Meta(entry).encode()
}

/// The state that [`remove_others`] leads to.
fn without_others(mut meta: MetaState, me: NodeId) -> MetaState {
    let others: Vec<NodeId> = meta.nodes.keys().copied().filter(|it| *it != me).collect();
    meta.nodes.retain(|node, _| *node == me);
    meta.removed.extend(others);
    for replicas in meta.replicas.values_mut() {
        *replicas = vec![me];
    }
    meta
}

//! Lets one surviving node continue alone after a majority of its region's nodes is lost for good.
//!
//! This works on the folder of a node that does not run. Each of the node's replicas gets one more log entry, which
//! makes this node the group's only voter. The meta group also gets commands that remove all other nodes. At its next
//! start, the node elects itself and commits everything in its logs. What a majority acknowledged without this node is
//! lost.
//!
//! - Every released program can apply the new entries.
//! - The log shows which groups are done, so after an interruption another run does the rest. The meta group comes
//!   last.
//! - Removed nodes are refused from the beginning of the next start, because the node's own cluster map is changed too.
//!
//! This cannot tell whether the other nodes are really gone. If a majority of them runs, or is started again, both
//! sides serve clients and write different histories.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use model::format::Format;
use model::id::{GroupId, NodeId};
use model::meta::{MetaCommand, MetaEntry, MetaState, NodeRole};
use model::shard::ShardHead;
use model::state::StateError;
use model::time::UnixMillis;
use storage::db::StateConfig;
use storage::log::{GroupLog, LogConfig, LogEngine, LogId, OpenError, Vote};

use super::config::Engines;
use crate::entries::{Effects, GroupEntry, apply_entry};
use crate::error::StartError;
use crate::format::refuse_unreadable;
use crate::node_files::{self, ClusterMap};
use crate::types::{EncodedEntry, Entry, Membership, Payload};
use crate::{log_store, message};

/// How much of a log is read at a time.
const READ_BYTES: usize = 1 << 20;
/// How long the disk may take for one change of the log.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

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

/// What a node has of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaReport {
    /// Which group.
    pub group: GroupId,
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

/// Examines the data of a node in `folder`. With `accept_loss`, changes it so that the node continues alone. Blocks.
///
/// # Errors
/// See [`RecoveryError`]. After an error, the same call may be made again.
pub fn recover(
    folder: &Path,
    state: StateConfig,
    accept_loss: bool,
) -> Result<RecoveryReport, RecoveryError> {
    if !folder.join("node").is_dir() || !folder.join("log").is_dir() {
        return Err(RecoveryError::NoData);
    }
    let engines = Engines::in_folder(folder, state)?;
    recover_on(&engines, LogConfig::default(), accept_loss)
}

/// Like [`recover`], on given disks.
pub(crate) fn recover_on(
    engines: &Engines,
    sizes: LogConfig,
    accept_loss: bool,
) -> Result<RecoveryReport, RecoveryError> {
    refuse_unreadable(&*engines.own, Format::NEWEST)?;
    let opened = LogEngine::open(Arc::clone(&engines.log), sizes);
    let (log, _) = opened.map_err(|error| match error {
        OpenError::Locked => RecoveryError::Running,
        other => RecoveryError::Log(other),
    })?;
    let report = match node_files::read_map(&*engines.own) {
        Some(map) => survey(engines, &log, map.node, accept_loss),
        None => Err(RecoveryError::NoData),
    };
    // Also after an error, so that what was written stays.
    let closed = log.close();
    let report = report?;
    closed?;
    Ok(report)
}

/// Examines all groups. With `accept_loss`, makes `me` the only member of each.
fn survey(
    engines: &Engines,
    log: &LogEngine,
    me: NodeId,
    accept_loss: bool,
) -> Result<RecoveryReport, RecoveryError> {
    let (meta_found, meta, format) = examine_meta(engines, log)?;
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
        None => return Err(RecoveryError::Removed(me)),
        Some(record) if record.role == NodeRole::Edge => return Err(RecoveryError::Edge),
        Some(_) => {}
    }
    let mut all = Vec::new();
    for group in meta.replicas.keys().filter(|it| **it != GroupId::Meta) {
        all.push(examine(engines, log, *group)?);
    }
    let others = meta.nodes.iter().filter(|(node, _)| **node != me);
    let report = RecoveryReport {
        node: me,
        replicas: [&meta_found]
            .into_iter()
            .chain(&all)
            .map(|found| found.replica(me))
            .collect(),
        others: others
            .map(|(node, record)| (*node, record.address.peer.clone()))
            .collect(),
    };
    if accept_loss {
        for found in all.iter().filter(|found| !found.is_alone(me)) {
            found.make_alone(me, None)?;
        }
        if !meta_found.is_alone(me) || !report.others.is_empty() {
            meta_found.make_alone(me, Some(remove_others(&meta, me)))?;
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
fn remove_others(meta: &MetaState, me: NodeId) -> EncodedEntry {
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
        commands: place.chain(remove).collect(),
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

/// What the disk has of one group.
struct Found {
    group: GroupId,
    log: GroupLog,
    /// The last entry, in the log or applied.
    last: Option<LogId>,
    committed: u64,
    membership: Membership,
    last_written: UnixMillis,
}

impl Found {
    fn is_missing(&self) -> bool {
        self.last.is_none() && self.log.vote().is_none()
    }

    fn is_alone(&self, me: NodeId) -> bool {
        let alone = BTreeSet::from([me.0]);
        self.membership.get_joint_config().as_slice() == [alone]
            && self.membership.learner_ids().next().is_none()
    }

    fn replica(&self, me: NodeId) -> ReplicaReport {
        let role = if self.is_missing() {
            ReplicaRole::Missing
        } else if self.membership.voter_ids().any(|node| node == me.0) {
            ReplicaRole::Voter
        } else if self.membership.learner_ids().any(|node| node == me.0) {
            ReplicaRole::Learner
        } else {
            ReplicaRole::Former
        };
        ReplicaReport {
            group: self.group,
            role,
            last_term: self.last.map_or(0, |last| last.term),
            last_index: self.last.map_or(0, |last| last.index),
            committed_index: self.committed,
            last_written: self.last_written,
            is_only_member: self.is_alone(me),
        }
    }

    /// Appends an entry that makes `me` the only voter, and after it the entry `more`, if there is one. Both have a new
    /// term, in which no other node can have led. Durable on return.
    fn make_alone(&self, me: NodeId, more: Option<EncodedEntry>) -> Result<(), RecoveryError> {
        let voted = self.log.vote().map_or(0, |vote| vote.term);
        let term = voted.max(self.last.map_or(0, |last| last.term)) + 1;
        if let Some(last) = self.last
            && self.log.state().last.is_none_or(|it| it.index < last.index)
        {
            // After a crash, the state may be ahead of the log. The entries in between are not needed any more.
            self.log.purge(last);
        }
        let alone = BTreeSet::from([me.0]);
        let membership = Membership::new(vec![alone], BTreeMap::from([(me.0, ())]));
        let membership = membership.map_err(io::Error::other)?;
        let payloads = [Payload::Membership(membership)]
            .into_iter()
            .chain(more.map(Payload::Normal));
        let first = self.last.map_or(0, |last| last.index + 1);
        let entries = (first..).zip(payloads);
        let entries = entries.map(|(index, payload)| storage::log::Entry {
            id: LogId::new(term, me.0, index),
            payload: message::encode_payload(&payload),
        });
        let vote = Vote {
            term,
            node: me.0,
            committed: true,
        };
        let (written, results) = mpsc::channel();
        let vote_written = written.clone();
        self.log.save_vote(
            vote,
            Box::new(move |result| drop(vote_written.send(result))),
        );
        self.log.append(
            entries.collect(),
            Box::new(move |result| drop(written.send(result))),
        );
        for _ in ["vote", "entries"] {
            let result = results.recv_timeout(WRITE_TIMEOUT);
            result.map_err(|_late| io::Error::from(io::ErrorKind::TimedOut))??;
        }
        Ok(())
    }
}

/// Examines the meta group. Also returns its state after all entries of its log are applied, and the format of that
/// state.
fn examine_meta(
    engines: &Engines,
    log: &LogEngine,
) -> Result<(Found, MetaState, Format), RecoveryError> {
    let group = GroupId::Meta;
    let mut found = examine(engines, log, group)?;
    if found.is_missing() {
        return Ok((found, MetaState::default(), Format::default()));
    }
    let damaged = |error: StateError| of_state(group, &error);
    let store = engines.state.open(&engines.groups, group.to_raw());
    let store = store.map_err(|error| damaged(error.into()))?;
    let tablet = store.current();
    let applied = applied(group, tablet.applied())?.0;
    // This is never committed to the store: the node applies the same entries after its start.
    let mut state = tablet.begin();
    let mut effects = Effects {
        format: Format::load(&state).map_err(damaged)?,
        ..Effects::default()
    };
    each_entry(&found.log, group, next(applied), |entry| {
        apply_entry(&mut state, entry, &mut effects).map_err(damaged)
    })?;
    let meta = MetaState::load(&state).map_err(damaged)?;
    found.last_written = meta.log_time;
    Ok((found, meta, effects.format))
}

/// Reads what the disk has of a group.
fn examine(engines: &Engines, log: &LogEngine, group: GroupId) -> Result<Found, RecoveryError> {
    let log = log.group(group.to_raw());
    let state = log.state();
    let mut found = Found {
        group,
        log,
        last: state.last,
        committed: 0,
        membership: Membership::default(),
        last_written: UnixMillis(0),
    };
    if found.is_missing() {
        return Ok(found);
    }
    let damaged = |error: StateError| of_state(group, &error);
    let store = engines.state.open(&engines.groups, group.to_raw());
    let store = store.map_err(|error| damaged(error.into()))?;
    let tablet = store.current();
    let (applied, membership) = applied(group, tablet.applied())?;
    if next(applied) < next(state.purged) {
        let what = "its state ends before its log begins".to_owned();
        return Err(RecoveryError::Damaged { group, what });
    }
    if next(applied) > next(state.last) {
        found.last = applied;
    }
    let committed = found.log.committed().max(applied);
    found.committed = committed.map_or(0, |id| id.index);
    found.membership = membership;
    if group != GroupId::Meta {
        let head = ShardHead::load(&tablet.view()).map_err(damaged)?;
        found.last_written = head.log_time;
    }
    let mut last_written = found.last_written;
    each_entry(&found.log, group, next(applied), |entry| {
        match &entry.payload {
            Payload::Membership(membership) => found.membership = membership.clone(),
            Payload::Normal(EncodedEntry(bytes)) => {
                if let Ok(GroupEntry::Shard(entry)) = model::codec::decode(bytes) {
                    last_written = last_written.max(entry.log_time);
                }
            }
            Payload::Blank => {}
        }
        Ok(())
    })?;
    found.last_written = last_written;
    Ok(found)
}

/// The last entry that a group's state has applied, and the membership at that entry.
fn applied(
    group: GroupId,
    mark: Option<bytes::Bytes>,
) -> Result<(Option<LogId>, Membership), RecoveryError> {
    let Some(mark) = mark else {
        return Ok((None, Membership::default()));
    };
    let meta = message::decode_applied_position(mark).map_err(|bad| RecoveryError::Damaged {
        group,
        what: bad.to_string(),
    })?;
    let membership = meta.last_membership.membership().clone();
    Ok((
        meta.last_log_id.as_ref().map(log_store::storage_log_id),
        membership,
    ))
}

fn next(last: Option<LogId>) -> u64 {
    last.map_or(0, |last| last.index + 1)
}

/// Reads the log from an index to its end.
fn each_entry(
    log: &GroupLog,
    group: GroupId,
    mut from: u64,
    mut then: impl FnMut(&Entry) -> Result<(), RecoveryError>,
) -> Result<(), RecoveryError> {
    let end = next(log.state().last);
    while from < end {
        let entries = log.read(from, end, READ_BYTES)?;
        if entries.is_empty() {
            let what = format!("entry {from} is missing");
            return Err(RecoveryError::Damaged { group, what });
        }
        for entry in entries {
            let entry = log_store::decode(entry)?;
            then(&entry)?;
            from = entry.log_id.index + 1;
        }
    }
    Ok(())
}

fn of_state(group: GroupId, error: &StateError) -> RecoveryError {
    let what = error.to_string();
    RecoveryError::Damaged { group, what }
}

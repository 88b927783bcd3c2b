//! The first step of a host's start: opens the log and the node's own files, and raises the disk's restart counter. All
//! of it blocks.
//!
//! A damaged cluster map is restored from the meta group's state on this disk. If that is damaged too, or was not
//! flushed before a crash, the node starts with the groups that are in its log, and learns of the others from the meta
//! group's log.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::format::Format;
use model::id::{GroupId, NodeId};
use model::meta::MetaState;
use storage::incarnation::{IncarnationCounter, IncarnationError};
use storage::log::{LogEngine, OpenError};

use super::config::{Engines, HostConfig, LogWriter};
use super::disks::is_unused;
use super::startup_stores::StartupStores;
use crate::error::StartError;
use crate::format::{self, ClusterFormat};
use crate::node_files::{self, ClusterMap, Departure, NodeFiles, is_damage};
use crate::random;
use crate::state_machine::SharedView;

/// What a start reads and opens before anything runs.
pub(super) struct StartupState {
    pub(super) format: ClusterFormat,
    pub(super) log: LogEngine,
    pub(super) node_files: NodeFiles,
    pub(super) map: MetaState,
    /// Whether this disk has never known a cluster.
    pub(super) is_new: bool,
    pub(super) found: FoundData,
}

/// What a start finds of the replicas that this node has, or had.
pub(super) struct FoundData {
    pub(super) startup_stores: StartupStores,
    pub(super) departures: BTreeMap<GroupId, Departure>,
    /// The cluster that the node belongs to, if its disks are empty nevertheless.
    pub(super) cluster_of_missing_data: Option<[u8; 16]>,
}

fn open_log(engines: &mut Engines, config: &HostConfig) -> Result<LogEngine, StartError> {
    let (disk, sizes) = (Arc::clone(&engines.log), config.tuning.log.clone());
    let opened = match std::mem::take(&mut engines.writer) {
        LogWriter::Thread => LogEngine::open(disk, sizes),
        #[cfg(any(test, feature = "testing"))]
        LogWriter::Manual(give) => {
            LogEngine::open_manual(disk, sizes).map(|(log, writer, recovery)| {
                give(writer);
                (log, recovery)
            })
        }
    };
    let (log, recovery) = opened.map_err(|error| match error {
        OpenError::Damaged(_) => StartError::Damaged(Box::new(error)),
        other => StartError::Log(Box::new(other)),
    })?;
    tracing::info!(?recovery, "log opened");
    Ok(log)
}

/// Reads the node's own files and its log. Blocks.
pub(super) fn open(engines: &mut Engines, config: &HostConfig) -> Result<StartupState, StartError> {
    let me = config.transport.identity.node();
    // Before anything else is read: what a newer program wrote may look damaged.
    format::refuse_unreadable(&*engines.own, config.tuning.newest_format)?;
    if let Some(reason) = node_files::refusal_of(&*engines.own).map_err(StartError::NodeFiles)? {
        return Err(StartError::Refused { reason });
    }
    let format = ClusterFormat::open(Arc::clone(&engines.own));
    let log = open_log(engines, config)?;
    let counter =
        IncarnationCounter::open(&engines.log, || random::with_rng(|dice| dice.next_u32()))
            .map_err(|error| match error {
                IncarnationError::Damaged => StartError::Damaged(Box::new(error)),
                IncarnationError::Io(_) => StartError::Log(Box::new(error)),
            })?;
    let files = NodeFiles::open(Arc::clone(&engines.own), counter).map_err(own_files_error)?;
    let (map, is_lost) = match files.map() {
        Ok(Some(map)) if map.node != me => {
            return Err(StartError::OtherNode {
                found: map.node,
                expected: me,
            });
        }
        Ok(Some(map)) => (map.meta, false),
        Ok(None) => (MetaState::default(), false),
        // Without a log of the meta group, the node has no data to lose. Then the next arm returns the error for
        // which it is rebuilt.
        Err(error) if is_damage(&error) && has_meta_log(&log) => {
            tracing::error!(%error, "the cluster map is damaged: it is restored from the meta group's state");
            (restore_map(engines, &files, me), true)
        }
        Err(error) => return Err(own_files_error(error)),
    };
    let is_new = !map.is_bootstrapped() && !is_lost;
    if is_new && config.seed.iter().all(|(node, _)| *node != me) {
        let what = match config.known_cluster {
            Some(_) => format!(
                "node {me} has joined a cluster, but its data folder is empty: mount its volume. If that is lost, let a new node join in its place"
            ),
            None => format!(
                "node {me} is not one of the region's `cluster.members`, and has not joined a cluster"
            ),
        };
        return Err(StartError::Config(what));
    }
    let departures = files.departures().map_err(own_files_error)?;
    let restored = StartupStores::open(engines, &log);
    // The cluster map is saved shortly after the cluster is created. So a node without a map may have data, which then
    // is in its log.
    let is_unused = |raw: u32| is_unused(&log.group(raw));
    let is_empty = is_new && log.groups().into_iter().all(is_unused);
    Ok(StartupState {
        found: FoundData {
            cluster_of_missing_data: config.known_cluster.filter(|_| is_empty),
            startup_stores: restored,
            departures,
        },
        format,
        log,
        node_files: files,
        map,
        is_new,
    })
}

fn has_meta_log(log: &LogEngine) -> bool {
    !is_unused(&log.group(GroupId::Meta.to_raw()))
}

/// Restores the cluster map from the meta group's state on this disk, and saves it. Empty if there is no such state.
fn restore_map(engines: &Engines, files: &NodeFiles, me: NodeId) -> MetaState {
    let read = || -> Result<(MetaState, Format), Box<dyn std::error::Error>> {
        let store = engines
            .state
            .open(&engines.groups, GroupId::Meta.to_raw())?;
        let view = SharedView(store.current().view());
        Ok((MetaState::load(&view)?, Format::load(&view)?))
    };
    let (meta, format) = match read() {
        Ok((meta, format)) if meta.is_bootstrapped() => (meta, format),
        Ok(_) => return MetaState::default(),
        Err(error) => {
            tracing::warn!(%error, "the meta group's state cannot be read");
            return MetaState::default();
        }
    };
    let map = ClusterMap { node: me, meta };
    if let Err(error) = files.save_map(&map, format) {
        tracing::warn!(%error, "the cluster map cannot be saved: the next start restores it again");
    }
    map.meta
}

fn own_files_error(error: std::io::Error) -> StartError {
    if is_damage(&error) {
        StartError::Damaged(Box::new(error))
    } else {
        StartError::NodeFiles(error)
    }
}

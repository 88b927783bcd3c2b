//! The log and the state of all groups, and the space that is left for them.

use std::path::PathBuf;
use std::sync::Arc;

use model::id::GroupId;
use parking_lot::Mutex;
use storage::log::{GroupLog, LogEngine, LogStats};
use storage::state::StateEngine;

use super::config::Engines;
use crate::space::DiskSpace;

/// See the module.
pub(super) struct Disks {
    /// `None` once the host has stopped.
    pub(super) log: Mutex<Option<LogEngine>>,
    pub(super) state: StateEngine,
    /// The folder of the groups' state.
    pub(super) folder: PathBuf,
    pub(super) space: Arc<DiskSpace>,
}

impl Disks {
    pub(super) fn new(log: LogEngine, engines: Engines) -> Self {
        Self {
            log: Mutex::new(Some(log)),
            state: engines.state,
            folder: engines.groups,
            space: Arc::default(),
        }
    }

    /// A group's log. `None` once the host has stopped.
    pub(super) fn group_log(&self, group: GroupId) -> Option<GroupLog> {
        self.log
            .lock()
            .as_ref()
            .map(|log| log.group(group.to_raw()))
    }

    /// `None` once the host has stopped.
    pub(super) fn log_stats(&self) -> Option<LogStats> {
        self.log.lock().as_ref().map(LogEngine::stats)
    }
}

/// Whether a group's log has neither a vote nor an entry yet.
pub(super) fn is_unused(log: &GroupLog) -> bool {
    log.vote().is_none() && log.state().last.is_none()
}

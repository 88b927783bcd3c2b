//! What this node is: its id, its settings, its clocks and its own small files.

use std::sync::Arc;

use model::id::{NodeId, RegionId};

use super::config::Tuning;
use super::program::Program;
use crate::blocking::blocking;
use crate::format::ClusterFormat;
use crate::log_time::NodeClocks;
use crate::node_files::NodeFiles;
use crate::sleep::SleepWatch;

/// See the module.
pub(super) struct LocalNode {
    pub(super) me: NodeId,
    pub(super) region: RegionId,
    pub(super) tuning: Tuning,
    pub(super) clocks: Arc<NodeClocks>,
    pub(super) sleep: Arc<SleepWatch>,
    pub(super) files: Arc<NodeFiles>,
    pub(super) format: Arc<ClusterFormat>,
    /// Whether the disk had never known a cluster when this process started. False for a node that only lost its map.
    pub(super) is_new: bool,
}

impl LocalNode {
    /// This node's own program.
    pub(super) fn program(&self) -> Program {
        Program::this_program(self.tuning.newest_format)
    }

    /// Takes back the restart counter's raise at this start if no peer has seen it.
    pub(super) async fn undo_unseen_raise(&self) {
        let files = Arc::clone(&self.files);
        if let Ok(Err(error)) = blocking(move || files.undo_unseen_raise()).await {
            tracing::warn!(%error, "the restart counter stays one higher: its raise at this start was not taken back");
        }
    }
}

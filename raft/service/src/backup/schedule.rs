//! Keeps the state of the scheduled backups in the meta group. The node runs them.

use futures::future::BoxFuture;
use interface::Failure;
use model::format::Format;
use model::meta::{MetaCommand, MetaOutcome, ScheduleState};

use crate::Service;
use crate::error::TryError;

impl Service {
    /// The state as this node's copy has it.
    ///
    /// # Errors
    /// While the node has no copy.
    pub fn backup_schedule(&self) -> Result<ScheduleState, Failure> {
        self.parts
            .core
            .node
            .read_meta(ScheduleState::load)
            .map_err(|error| error.into_failure(false))
    }

    /// Stores the next version of the state. Returns `false` if another node was faster.
    ///
    /// # Errors
    /// Before format 15, and while the meta group has no majority.
    pub fn set_backup_schedule(&self, next: ScheduleState) -> BoxFuture<'_, Result<bool, Failure>> {
        let node = &self.parts.core.node;
        let change = async move {
            node.needs_format(Format::BACKUP_SERVICE)?;
            Ok(node
                .meta()?
                .change(MetaCommand::SetBackupSchedule(next))
                .await?
                == MetaOutcome::Done)
        };
        Box::pin(async move {
            change
                .await
                .map_err(|error: TryError| error.into_failure(false))
        })
    }
}

//! A consistent view of a group's state.

use std::sync::Arc;

use bytes::Bytes;
use model::state::{Extent, Key, StateError, StateRead};

use crate::error::{NotReadyReason, TryError};
use raft_api::blocking::blocking;
use raft_api::shard::ShardGroup;

/// A consistent view. Cloning it is cheap.
#[derive(Clone)]
pub(crate) struct View(Arc<dyn StateRead + Send + Sync>);

impl View {
    /// The present view of a replica. Fails if the replica is closed, and another one must be asked.
    pub(crate) fn of(group: &Arc<dyn ShardGroup>) -> Result<Self, TryError> {
        let view = group.view();
        view.map(Self)
            .map_err(|_closed| TryError::NotReady(NotReadyReason::Stale))
    }

    /// Runs a read whose time grows with the state, apart from the threads that serve requests.
    pub(crate) async fn long_read<T: Send + 'static>(
        self,
        read: impl FnOnce(&Self) -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, TryError> {
        let found = blocking(move || read(&self)).await;
        Ok(found.map_err(|_stopping| TryError::NotReady(NotReadyReason::Starting))??)
    }
}

impl From<Arc<dyn StateRead + Send + Sync>> for View {
    fn from(view: Arc<dyn StateRead + Send + Sync>) -> Self {
        Self(view)
    }
}

impl StateRead for View {
    fn get(&self, key: &Key) -> Result<Option<Bytes>, StateError> {
        self.0.get(key)
    }

    fn scan_within(
        &self,
        extent: Extent,
        from: &Key,
        limit: usize,
    ) -> Result<Vec<(Key, Bytes)>, StateError> {
        self.0.scan_within(extent, from, limit)
    }
}

/// Converts a stored length to the size of a job.
pub(crate) fn job_size(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

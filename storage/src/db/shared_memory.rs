//! Memory that is divided evenly among the open tablets of a process.

use std::sync::Arc;

/// The largest share, in bytes. It bounds how long a commit waits while a cache evicts or a buffer is written. A buffer
/// of 6 MiB is no faster.
const MAX_SHARE_BYTES: usize = 2 * 1024 * 1024;
/// The most that the tablets of a process can use: those of 64 shards, the directory and the meta group.
pub(super) const MAX_USABLE_BYTES: usize = 66 * MAX_SHARE_BYTES;

/// A number of bytes to divide. The process keeps the original, and each tablet has one clone.
#[derive(Clone)]
pub(super) struct SharedMemory(Arc<usize>);

impl SharedMemory {
    pub(super) fn new(bytes: usize) -> Self {
        Self(Arc::new(bytes))
    }

    /// The bytes for one tablet. They shrink when another tablet is opened; an idle tablet keeps what it has until its
    /// next commit.
    pub(super) fn share(&self) -> usize {
        let tablets = Arc::strong_count(&self.0).saturating_sub(1);
        (*self.0 / tablets.max(1)).min(MAX_SHARE_BYTES)
    }
}

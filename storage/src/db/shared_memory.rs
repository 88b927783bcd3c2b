//! Memory that is divided evenly among the open tablets of a process.

use std::sync::Arc;

/// The largest write buffer, in bytes. It bounds how long a commit waits while the buffer is written. A buffer of 6 MiB is
/// no faster.
const MAX_BUFFER_BYTES: usize = 2 * 1024 * 1024;
/// The most that the write buffers of a process can use: those of 64 shards, the directory and the meta group.
pub(super) const MAX_USABLE_BYTES: usize = 66 * MAX_BUFFER_BYTES;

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
        *self.0 / tablets.max(1)
    }

    /// The bytes for one tablet's write buffer.
    pub(super) fn buffer_share(&self) -> usize {
        self.share().min(MAX_BUFFER_BYTES)
    }
}

//! Limits the requests in progress, and their bytes.

use interface::Failure;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::error::RETRY_AFTER;

/// Limits the bytes of the requests in progress.
pub(crate) struct ByteLimit(Semaphore);

impl ByteLimit {
    pub(crate) fn new(bytes: usize) -> Self {
        Self(Semaphore::new((bytes / 1024).min(Semaphore::MAX_PERMITS)))
    }

    /// Admits a request with this many bytes until the permit is dropped, or returns `None` at once.
    pub(crate) fn admit(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        let kibibytes = u32::try_from(bytes / 1024 + 1).ok()?;
        self.0.try_acquire_many(kibibytes).ok()
    }
}

/// Limits the requests in progress, and their bytes.
pub(crate) struct Admission {
    requests: Semaphore,
    bytes: ByteLimit,
}

impl Admission {
    pub(crate) fn new(requests: usize, bytes: usize) -> Self {
        Self {
            requests: Semaphore::new(requests.min(Semaphore::MAX_PERMITS)),
            bytes: ByteLimit::new(bytes),
        }
    }

    /// Admits a request with this many bytes until the permits are dropped, or returns `None` at once.
    pub(crate) fn admit(&self, bytes: usize) -> Option<[SemaphorePermit<'_>; 2]> {
        Some([self.requests.try_acquire().ok()?, self.bytes.admit(bytes)?])
    }
}

pub(crate) fn busy_failure() -> Failure {
    Failure::Unavailable {
        reason: "too many requests are in flight".to_owned(),
        retry_after: RETRY_AFTER,
    }
}

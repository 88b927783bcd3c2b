//! Runs work that blocks, so that it does not hold up the async runtime.
//!
//! With several worker threads, or after [`use_blocking_threads`], blocking work has threads of its own. Otherwise a
//! runtime with one thread belongs to a test or a simulation: blocking work then runs where it is called, so that the
//! order of events depends on the runtime alone.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::{JoinError, spawn_blocking};

static HAS_BLOCKING_THREADS: AtomicBool = AtomicBool::new(false);

/// From now on, blocking work has threads of its own in this process, also if the runtime has one thread. A node calls
/// this before it starts anything else.
pub fn use_blocking_threads() {
    HAS_BLOCKING_THREADS.store(true, Ordering::Relaxed);
}

/// Whether blocking work runs on the calling thread.
pub fn runs_inline() -> bool {
    !HAS_BLOCKING_THREADS.load(Ordering::Relaxed)
        && Handle::try_current()
            .is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::CurrentThread)
}

/// Runs work that may block.
///
/// # Errors
/// When the work panicked.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    if runs_inline() {
        return Ok(work());
    }
    spawn_blocking(work).await
}

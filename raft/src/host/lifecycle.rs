//! The host's tasks, the signal that stops them, and the reason for which the process must end.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::error::Fatal;
use crate::watch;

/// See the module.
pub(super) struct Lifecycle {
    pub(super) tasks: TaskTracker,
    pub(super) stop: CancellationToken,
    /// The first reason for which the process must end.
    fatal: watch::Sender<Option<Fatal>>,
}

impl Lifecycle {
    pub(super) fn new() -> Self {
        Self {
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
            fatal: watch::Sender::new(None),
        }
    }

    /// The reason for which the process must end, as soon as there is one.
    pub(super) fn fatal(&self) -> watch::Receiver<Option<Fatal>> {
        self.fatal.subscribe()
    }

    pub(super) fn has_failed(&self) -> bool {
        self.fatal.borrow().is_some()
    }

    /// Ends the node. Only the first reason counts.
    pub(super) fn fail(&self, reason: Fatal) {
        if self.stop.is_cancelled() {
            return;
        }
        let text = reason.to_string();
        let first = self.fatal.send_if_modified(|fatal| {
            let first = fatal.is_none();
            fatal.get_or_insert(reason);
            first
        });
        if first {
            tracing::error!(reason = text, "the node has to end");
        }
    }

    /// Waits for `span` and returns true. When the host stops, returns false at once.
    pub(super) async fn pause(&self, span: Duration) -> bool {
        tokio::select! {
            biased;
            () = self.stop.cancelled() => false,
            () = tokio::time::sleep(span) => true,
        }
    }
}

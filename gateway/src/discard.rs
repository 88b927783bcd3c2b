//! Reads and discards the rest of a request's body after an early answer.
//!
//! Many clients send the whole request before they read the answer. If the connection closed earlier, they would report
//! a broken pipe instead of the answer.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use http_body::Body;
use http_body_util::BodyExt as _;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Most bytes that are discarded. It is more than the size of the largest document.
pub(crate) const MAX_DISCARDED: u64 = 64 << 20;
/// Longest time for discarding one body.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// If the client sends nothing for so long, it waits for the answer, or is gone.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(1);

/// Discards the rest of bodies in background tasks.
#[derive(Clone)]
pub(crate) struct BodyDiscarder {
    pub(crate) tasks: TaskTracker,
    /// Cancelled when open connections are cut off.
    pub(crate) cut: CancellationToken,
}

impl BodyDiscarder {
    /// Discards a body in a background task, within the limits.
    pub(crate) fn discard(self, body: impl Body<Data = Bytes, Error: Send> + Send + 'static) {
        if tokio::runtime::Handle::try_current().is_err() {
            // Without a runtime, the process is ending.
            return;
        }
        let cut = self.cut;
        self.tasks.spawn(async move {
            tokio::select! {
                () = discard_body(body) => {}
                () = cut.cancelled() => {}
            }
        });
    }
}

/// Reads a body to its end and discards it, within the limits.
pub(crate) async fn discard_body(body: impl Body<Data = Bytes>) {
    let (mut body, mut left) = (pin!(body), MAX_DISCARDED);
    let read = async {
        while let Ok(Some(Ok(frame))) = timeout(SILENCE_TIMEOUT, body.frame()).await {
            let bytes = frame.data_ref().map_or(0, |data| data.len() as u64);
            match left.checked_sub(bytes) {
                Some(rest) => left = rest,
                None => return,
            }
        }
    };
    // The rest is not read.
    let _ended = timeout(READ_TIMEOUT, read).await;
}

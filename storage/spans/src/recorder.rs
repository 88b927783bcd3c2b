//! The process's queue of ended spans, and its choice of the requests to trace.

use std::sync::OnceLock;

use parking_lot::Mutex;

use crate::SpanData;

/// More spans than these are dropped until the queue is emptied. They take some 5 MB.
pub const MAX_QUEUED_SPANS: usize = 16_384;

static RECORDER: OnceLock<Recorder> = OnceLock::new();

struct Recorder {
    one_in: u32,
    queue: Mutex<Taken>,
}

/// The spans that have ended since the last [`take`].
#[derive(Debug, Default)]
pub struct Taken {
    /// Those that had room in the queue.
    pub spans: Vec<SpanData>,
    /// How many had none.
    pub dropped: u64,
}

/// Records spans from now on. Of the requests without a `traceparent`, one in `one_in` is traced, and none if that is 0.
pub fn start(one_in: u32) {
    RECORDER.get_or_init(|| Recorder {
        one_in,
        queue: Mutex::default(),
    });
}

/// Whether spans are recorded.
#[must_use]
pub fn is_on() -> bool {
    RECORDER.get().is_some()
}

/// Empties the queue.
#[must_use]
pub fn take() -> Taken {
    let taken = RECORDER
        .get()
        .map(|recorder| std::mem::take(&mut *recorder.queue.lock()));
    taken.unwrap_or_default()
}

/// Draws whether a request without a `traceparent` is traced.
pub(crate) fn samples() -> bool {
    RECORDER
        .get()
        .is_some_and(|recorder| recorder.one_in > 0 && rand::random_ratio(1, recorder.one_in))
}

pub(crate) fn record(span: SpanData) {
    let Some(recorder) = RECORDER.get() else {
        return;
    };
    let mut queue = recorder.queue.lock();
    if queue.spans.len() < MAX_QUEUED_SPANS {
        queue.spans.push(span);
    } else {
        queue.dropped += 1;
    }
}

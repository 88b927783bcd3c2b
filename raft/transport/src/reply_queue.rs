//! The replies of one lane of an accepted connection, from the handlers to the stream.
//!
//! The number of calls without a written reply is limited, and so are the bytes of waiting replies. At the limit of
//! calls, the lane is not read, and flow control holds the sender back. A reply that would exceed the limit of bytes is
//! replaced by [`RemoteError::OVERLOADED`].

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::api::{Lane, RemoteError};
use super::queue::fill_when_ready;
use super::reply::ReplySink;
use super::wire::{BATCH_BYTES, Batch, HEADER_BYTES, Header};

/// Limits of one lane of an accepted connection.
#[derive(Clone, Copy, Debug)]
pub struct ReplyLimits {
    /// Calls whose reply is not written yet.
    pub calls: usize,
    /// Bytes of replies that wait to be written.
    pub waiting_bytes: usize,
}

#[derive(Default)]
struct State {
    /// Calls that were passed to the handlers and whose reply is not written yet.
    open: usize,
    waiting: VecDeque<(u64, Result<Bytes, RemoteError>)>,
    waiting_bytes: usize,
    closed: bool,
}

/// The replies of one lane.
pub(crate) struct ReplyQueue {
    lane: Lane,
    limits: ReplyLimits,
    state: Mutex<State>,
    /// Notified when a reply waits to be written.
    ready: Notify,
    /// Notified when replies were written, so that more calls may be open.
    room: Notify,
}

impl ReplyQueue {
    pub(crate) fn new(lane: Lane, limits: ReplyLimits) -> Arc<Self> {
        Arc::new(Self {
            lane,
            limits,
            state: Mutex::default(),
            ready: Notify::new(),
            room: Notify::new(),
        })
    }

    /// Waits until one more call may be open, and counts it. Cancel-safe. Only one caller at a time.
    pub(crate) async fn admit(&self) {
        loop {
            {
                let mut state = self.state.lock();
                if state.open < self.limits.calls {
                    state.open += 1;
                    return;
                }
            }
            self.room.notified().await;
        }
    }

    /// Waits for replies, and moves those that fit into `batch`. Cancel-safe.
    pub(crate) async fn fill(&self, batch: &mut Batch) {
        fill_when_ready(&self.ready, || self.take_waiting(batch)).await;
    }

    fn take_waiting(&self, batch: &mut Batch) -> bool {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        while batch.bytes() < BATCH_BYTES {
            let Some((id, outcome)) = state.waiting.pop_front() else {
                break;
            };
            let (status, body) = match outcome {
                Ok(body) => (0, body),
                Err(error) => (error.code.max(1), error.detail),
            };
            state.waiting_bytes -= HEADER_BYTES + body.len();
            state.open -= 1;
            let header = Header::reply(id, status);
            batch.push(&header, body);
        }
        if !state.waiting.is_empty() {
            self.ready.notify_one();
        }
        let taken = batch.frames() > 0;
        drop(guard);
        if taken {
            self.room.notify_one();
        }
        taken
    }

    /// Closes the queue after the connection has ended. Later replies are dropped.
    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        state.waiting = VecDeque::new();
        state.waiting_bytes = 0;
    }
}

fn length(outcome: &Result<Bytes, RemoteError>) -> usize {
    match outcome {
        Ok(body) => body.len(),
        Err(error) => error.detail.len(),
    }
}

impl ReplySink for ReplyQueue {
    fn reply(&self, id: u64, outcome: Result<Bytes, RemoteError>) {
        let mut state = self.state.lock();
        if state.closed {
            return;
        }
        let bytes = HEADER_BYTES + length(&outcome);
        let fits = length(&outcome) <= self.lane.max_body()
            && state.waiting_bytes + bytes <= self.limits.waiting_bytes;
        let (outcome, bytes) = if fits {
            (outcome, bytes)
        } else {
            (
                Err(RemoteError::code(RemoteError::OVERLOADED)),
                HEADER_BYTES,
            )
        };
        state.waiting_bytes += bytes;
        state.waiting.push_back((id, outcome));
        let first = state.waiting.len() == 1;
        drop(state);
        if first {
            self.ready.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: ReplyLimits = ReplyLimits {
        calls: 2,
        waiting_bytes: 1000,
    };

    #[tokio::test]
    async fn the_lane_is_not_read_while_too_many_calls_are_open() {
        let answers = ReplyQueue::new(Lane::Data, LIMITS);
        answers.admit().await;
        answers.admit().await;
        let mut third = Box::pin(answers.admit());
        assert!(futures::poll!(&mut third).is_pending());
        answers.reply(0, Ok(Bytes::new()));
        assert!(
            futures::poll!(&mut third).is_pending(),
            "a reply counts until it is written"
        );
        answers.fill(&mut Batch::default()).await;
        third.await;
    }

    #[tokio::test]
    async fn replies_that_would_hold_too_much_memory_become_an_error() {
        let answers = ReplyQueue::new(Lane::Data, LIMITS);
        answers.admit().await;
        answers.admit().await;
        answers.reply(0, Ok(Bytes::from(vec![0; 900])));
        answers.reply(1, Ok(Bytes::from(vec![0; 900])));
        let mut batch = Batch::default();
        answers.fill(&mut batch).await;
        assert_eq!(batch.frames(), 2);
        assert_eq!(batch.bytes(), 900 + 2 * HEADER_BYTES);
    }
}

//! The calls of one lane to one peer, from the caller to the reply.
//!
//! A call is *waiting* until the lane's writer takes it, then *sent* until its reply arrives. Guarantees:
//! - Calls are written in the order in which they were queued.
//! - The number and the bytes of calls are limited. Past the limit, a call fails at once with [`CallError::TooBusy`].
//! - When the connection ends, waiting calls fail as not sent, and sent ones with [`CallError::Closed`].
//! - A call that its caller cancelled while it was waiting frees its memory at once, and is never written.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::api::{Call, CallError, RemoteError};
use super::reply::Cancel;
use super::wire::{BATCH_BYTES, Batch, Frame, FrameType, HEADER_BYTES, Header};

/// Limits of one lane to one peer.
#[derive(Clone, Copy, Debug)]
pub struct LaneLimits {
    /// Calls that wait to be written or for their reply.
    pub calls: usize,
    /// Bytes of calls that wait to be written.
    pub waiting_bytes: usize,
}

type Outcome = Result<Bytes, CallError>;

/// A call without a reply.
struct Pending {
    header: Header,
    /// `None` once written.
    body: Option<Bytes>,
    reply: oneshot::Sender<Outcome>,
}

#[derive(Default)]
struct State {
    /// The error with which new calls fail at once, while there is no connection.
    down: Option<CallError>,
    /// The ids of the calls that are not written yet, in order.
    waiting: VecDeque<u64>,
    waiting_bytes: usize,
    calls: HashMap<u64, Pending>,
    next: u64,
}

/// Counters of one lane, or of one peer's large calls.
#[derive(Debug, Default)]
pub(crate) struct CallCounters {
    pub(crate) calls: AtomicU64,
    pub(crate) bytes_out: AtomicU64,
    pub(crate) bytes_in: AtomicU64,
    pub(crate) too_busy: AtomicU64,
}

impl CallCounters {
    pub(crate) fn sent(&self, calls: usize, bytes: usize) {
        self.calls.fetch_add(calls as u64, Ordering::Relaxed);
        self.bytes_out.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn received(&self, bytes: usize) {
        self.bytes_in.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn rejected(&self) {
        self.too_busy.fetch_add(1, Ordering::Relaxed);
    }
}

/// The calls of one lane.
pub(crate) struct CallQueue {
    limits: LaneLimits,
    state: Mutex<State>,
    /// Notified when a call waits to be written.
    ready: Notify,
    pub(crate) counts: CallCounters,
}

impl CallQueue {
    pub(crate) fn new(limits: LaneLimits) -> Self {
        Self {
            limits,
            state: Mutex::default(),
            ready: Notify::new(),
            counts: CallCounters::default(),
        }
    }

    /// Queues a call behind all earlier ones. Returns its number, and the channel for its result.
    pub(crate) fn push(&self, call: Call) -> Result<(u64, oneshot::Receiver<Outcome>), CallError> {
        let bytes = HEADER_BYTES + call.body.len();
        let (sender, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        if let Some(error) = &state.down {
            return Err(error.clone());
        }
        if state.calls.len() >= self.limits.calls
            || state.waiting_bytes + bytes > self.limits.waiting_bytes
        {
            drop(state);
            self.counts.rejected();
            return Err(CallError::TooBusy);
        }
        let id = state.next;
        state.next += 1;
        let header = Header {
            frame: FrameType::Call,
            kind: call.kind.0,
            id,
            group: call.group.to_raw(),
            status: 0,
        };
        state.calls.insert(
            id,
            Pending {
                header,
                body: Some(call.body),
                reply: sender,
            },
        );
        state.waiting.push_back(id);
        state.waiting_bytes += bytes;
        let first = state.waiting.len() == 1;
        drop(state);
        if first {
            self.ready.notify_one();
        }
        Ok((id, receiver))
    }

    /// Waits for calls, and moves those that fit into `batch`. Cancel-safe.
    pub(crate) async fn fill(&self, batch: &mut Batch) {
        fill_when_ready(&self.ready, || self.take_waiting(batch)).await;
    }

    fn take_waiting(&self, batch: &mut Batch) -> bool {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        while batch.bytes() < BATCH_BYTES {
            let Some(id) = state.waiting.pop_front() else {
                break;
            };
            let Some(pending) = state.calls.get_mut(&id) else {
                continue;
            };
            let Some(body) = pending.body.take() else {
                continue;
            };
            state.waiting_bytes -= HEADER_BYTES + body.len();
            batch.push(&pending.header, body);
        }
        if !state.waiting.is_empty() {
            self.ready.notify_one();
        }
        drop(guard);
        self.counts.sent(batch.frames(), batch.bytes());
        batch.frames() > 0
    }

    /// Passes a reply to its caller. A reply to a cancelled call is ignored.
    pub(crate) fn complete(&self, frame: Frame) {
        self.counts.received(HEADER_BYTES + frame.body.len());
        let Some(pending) = self.state.lock().calls.remove(&frame.header.id) else {
            return;
        };
        // A caller that no longer waits needs no answer.
        drop(pending.reply.send(outcome(frame)));
    }

    /// Fails all calls: waiting ones with `error`, and sent ones with [`CallError::Closed`]. New calls fail with
    /// `error` until [`Self::reopen`].
    pub(crate) fn fail_all(&self, error: &CallError) {
        let mut state = self.state.lock();
        state.down = Some(error.clone());
        state.waiting.clear();
        state.waiting_bytes = 0;
        let calls = std::mem::take(&mut state.calls);
        drop(state);
        // In the order of the calls, so that a seeded test repeats.
        let mut calls: Vec<_> = calls.into_iter().collect();
        calls.sort_unstable_by_key(|(id, _)| *id);
        for (_, pending) in calls {
            let sent = pending.body.is_none();
            let error = if sent {
                CallError::Closed
            } else {
                error.clone()
            };
            drop(pending.reply.send(Err(error)));
        }
    }

    /// Accepts calls again.
    pub(crate) fn reopen(&self) {
        self.state.lock().down = None;
    }

    /// Calls without a reply, and bytes that wait to be written.
    pub(crate) fn load(&self) -> (usize, usize) {
        let state = self.state.lock();
        (state.calls.len(), state.waiting_bytes)
    }
}

/// The result that a reply frame carries.
pub(crate) fn outcome(frame: Frame) -> Outcome {
    match frame.header.status {
        0 => Ok(frame.body),
        code => Err(CallError::Remote(RemoteError {
            code,
            detail: frame.body,
        })),
    }
}

impl Cancel for CallQueue {
    fn cancel(&self, id: u64) -> bool {
        let mut state = self.state.lock();
        let Some(pending) = state.calls.remove(&id) else {
            return true;
        };
        match pending.body {
            Some(body) => {
                state.waiting_bytes -= HEADER_BYTES + body.len();
                false
            }
            None => true,
        }
    }
}

/// Calls `take` until it has moved frames into a batch, and waits for `ready` in between. Cancel-safe.
pub(crate) async fn fill_when_ready(ready: &Notify, mut take: impl FnMut() -> bool) {
    while !take() {
        ready.notified().await;
        // Other tasks may be about to queue frames. Letting them run first puts their frames into the same write and
        // packet.
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use primitives::id::GroupId;

    use super::*;
    use crate::api::{Kind, Lane};

    fn call(length: usize) -> Call {
        Call {
            lane: Lane::Data,
            kind: Kind(7),
            group: GroupId::Meta,
            body: Bytes::from(vec![0; length]),
            timeout: Duration::from_secs(1),
        }
    }

    fn queue() -> CallQueue {
        CallQueue::new(LaneLimits {
            calls: 4,
            waiting_bytes: 4096,
        })
    }

    fn reply(id: u64) -> Frame {
        let header = Header {
            frame: FrameType::Reply,
            kind: 7,
            id,
            group: 0,
            status: 0,
        };
        Frame {
            header,
            body: Bytes::from_static(b"yes"),
        }
    }

    #[test]
    fn calls_past_a_limit_are_rejected() {
        let calls = queue();
        let kept: Vec<_> = (0..4).map(|_| calls.push(call(1)).unwrap()).collect();
        assert_eq!(calls.push(call(1)).unwrap_err(), CallError::TooBusy);
        assert_eq!(kept.len(), 4);

        let bytes = queue();
        bytes.push(call(4000)).unwrap();
        assert_eq!(bytes.push(call(100)).unwrap_err(), CallError::TooBusy);
        assert_eq!(bytes.counts.too_busy.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn a_call_that_is_cancelled_before_it_is_written_frees_its_memory() {
        let queue = queue();
        let (id, _receiver) = queue.push(call(4000)).unwrap();
        assert!(!queue.cancel(id));
        assert_eq!(queue.load(), (0, 0));
        let (second, _receiver) = queue.push(call(4000)).unwrap();
        let mut batch = Batch::default();
        assert!(queue.take_waiting(&mut batch));
        assert_eq!(batch.frames(), 1);
        assert!(queue.cancel(second), "it was written");
    }

    #[test]
    fn a_broken_connection_fails_sent_and_unsent_calls_with_different_errors() {
        let queue = queue();
        let (_, mut sent) = queue.push(call(1)).unwrap();
        assert!(queue.take_waiting(&mut Batch::default()));
        let (_, mut unsent) = queue.push(call(1)).unwrap();
        let gone = CallError::Unreachable("gone");
        queue.fail_all(&gone);
        assert_eq!(sent.try_recv().unwrap(), Err(CallError::Closed));
        assert_eq!(unsent.try_recv().unwrap(), Err(gone.clone()));
        assert_eq!(queue.push(call(1)).unwrap_err(), gone);
        queue.reopen();
        assert!(queue.push(call(1)).is_ok());
    }

    #[test]
    fn replies_find_their_calls_in_any_order() {
        let queue = queue();
        let (one, mut first) = queue.push(call(1)).unwrap();
        let (two, mut second) = queue.push(call(1)).unwrap();
        assert!(queue.take_waiting(&mut Batch::default()));
        queue.complete(reply(two));
        assert!(first.try_recv().is_err());
        queue.complete(reply(one));
        queue.complete(reply(99));
        assert_eq!(first.try_recv().unwrap().unwrap(), "yes");
        assert_eq!(second.try_recv().unwrap().unwrap(), "yes");
    }

    #[test]
    fn a_batch_ends_at_its_size_and_the_rest_follows() {
        let queue = CallQueue::new(LaneLimits {
            calls: 100,
            waiting_bytes: 10 << 20,
        });
        for _ in 0..3 {
            queue.push(call(BATCH_BYTES)).unwrap();
        }
        let mut batch = Batch::default();
        for _ in 0..3 {
            assert!(queue.take_waiting(&mut batch));
            assert_eq!(batch.frames(), 1);
            batch.take();
        }
        assert!(!queue.take_waiting(&mut batch));
    }
}

//! The two ends of a reply: the handler sends it with [`Reply`], and the caller gets it from [`ReplyFuture`].
//!
//! Every call gets exactly one reply. A [`Reply`] that is dropped answers
//! [`RemoteError::DROPPED`](super::RemoteError::DROPPED). A [`ReplyFuture`] that is dropped cancels its call, if that
//! was not written yet.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::{Instant, Sleep};

use super::api::{CallError, RemoteError};

/// Receives replies, by the id of their call. Called once for each call.
pub(crate) trait ReplySink: Send + Sync {
    fn reply(&self, id: u64, outcome: Result<Bytes, RemoteError>);
}

/// Where a reply goes: with its call's id to the queue of a connection, or to a task that waits for it.
enum ReplyTarget {
    Sink(Arc<dyn ReplySink>, u64),
    One(oneshot::Sender<Result<Bytes, RemoteError>>),
}

/// Sends the reply to a call. May be moved to another task.
#[must_use = "dropping it answers with an error"]
pub struct Reply {
    to: Option<ReplyTarget>,
}

impl std::fmt::Debug for Reply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reply").finish_non_exhaustive()
    }
}

impl Reply {
    pub(crate) fn to_sink(sink: Arc<dyn ReplySink>, id: u64) -> Self {
        Self {
            to: Some(ReplyTarget::Sink(sink, id)),
        }
    }

    /// A reply that is sent to a channel, for calls that a node makes to itself.
    pub fn channel() -> (Self, oneshot::Receiver<Result<Bytes, RemoteError>>) {
        let (sender, receiver) = oneshot::channel();
        (
            Self {
                to: Some(ReplyTarget::One(sender)),
            },
            receiver,
        )
    }

    /// Sends the reply. A caller that no longer waits is no error.
    pub fn send(mut self, outcome: Result<Bytes, RemoteError>) {
        self.deliver(outcome);
    }

    fn deliver(&mut self, outcome: Result<Bytes, RemoteError>) {
        match self.to.take() {
            Some(ReplyTarget::Sink(sink, id)) => sink.reply(id, outcome),
            Some(ReplyTarget::One(sender)) => drop(sender.send(outcome)),
            None => {}
        }
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        self.deliver(Err(RemoteError::code(RemoteError::DROPPED)));
    }
}

/// Cancels calls.
pub(crate) trait Cancel: Send + Sync {
    /// Cancels a call. Returns whether it may have been sent.
    fn cancel(&self, id: u64) -> bool;
}

/// The reply to a queued call. Dropping it cancels the call.
pub struct ReplyFuture {
    receiver: oneshot::Receiver<Result<Bytes, CallError>>,
    deadline: Instant,
    sleep: Option<Pin<Box<Sleep>>>,
    /// The queue and the id of the call, to cancel it. `None` once the call has ended.
    call: Option<(Arc<dyn Cancel>, u64)>,
}

impl std::fmt::Debug for ReplyFuture {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReplyFuture")
            .field("deadline", &self.deadline)
            .finish_non_exhaustive()
    }
}

impl ReplyFuture {
    pub(crate) fn new(
        receiver: oneshot::Receiver<Result<Bytes, CallError>>,
        deadline: Instant,
        queue: Arc<dyn Cancel>,
        id: u64,
    ) -> Self {
        Self {
            receiver,
            deadline,
            sleep: None,
            call: Some((queue, id)),
        }
    }

    fn give_up(&mut self) -> CallError {
        match self.call.take() {
            Some((queue, id)) if !queue.cancel(id) => {
                CallError::Unreachable("the call timed out before it was sent")
            }
            Some(_) | None => CallError::Timeout,
        }
    }
}

impl Future for ReplyFuture {
    type Output = Result<Bytes, CallError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if let Poll::Ready(outcome) = Pin::new(&mut self.receiver).poll(context) {
            self.call = None;
            // The queue is gone without having answered. The call may have been sent before.
            return Poll::Ready(outcome.unwrap_or(Err(CallError::Closed)));
        }
        let deadline = self.deadline;
        let sleep = self
            .sleep
            .get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline)));
        if sleep.as_mut().poll(context).is_pending() {
            return Poll::Pending;
        }
        Poll::Ready(Err(self.give_up()))
    }
}

impl Drop for ReplyFuture {
    fn drop(&mut self) {
        if let Some((queue, id)) = self.call.take() {
            queue.cancel(id);
        }
    }
}

//! The queue of the writer: one for all groups, limited in operations and in bytes.
//!
//! Only operations with a callback wake the writer. Purges and committed log ids are deferred: they are written with
//! the next batch. If an append was refused because the log is full, deferred purges are written at once, because they
//! free space.
//!
//! Lock order: the queue may be locked while a group is locked, never the other way round.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::sync::Notify;
use tokio::task::yield_now;

use super::group::Group;
use super::types::{Callback, Entry, LogId, Vote};

/// This many deferred operations wake the writer, too.
const MAX_DEFERRED: usize = 1024;

/// The operations of the writer.
#[derive(Debug)]
pub(crate) enum Action {
    /// Write these entries. The first `written` of them are written already.
    Append { entries: Vec<Entry>, written: usize },
    /// Write a vote.
    Vote(Vote),
    /// Remove the entries from `next` on.
    Truncate { next: u64 },
    /// Remove the entries up to and including this one.
    Purge(LogId),
    /// Remove the group.
    Remove,
}

/// When an operation with a callback wakes the writer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wakeup {
    Now,
    /// When the caller calls [`Queue::wake_after_turn`].
    Later,
}

/// An operation of a group.
pub(crate) struct Op {
    pub(crate) group: Arc<Group>,
    pub(crate) action: Action,
    pub(crate) done: Option<Callback>,
    /// Bytes that it counts towards the queue limit.
    pub(crate) bytes: usize,
}

/// The queue between the callers and the writer.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    state: Mutex<QueueState>,
    work: Condvar,
    /// Wakes a writer that a task runs step by step.
    #[cfg(any(test, feature = "testing"))]
    arrived: Notify,
    /// Wakes callers that wait for space in the queue.
    pub(crate) space_available: Notify,
}

#[derive(Default)]
struct QueueState {
    ops: VecDeque<Op>,
    /// For each group, the committed log id that is not written yet.
    committed: BTreeMap<u32, Option<LogId>>,
    /// Whether the writer must run now. Deferred operations alone wait for the next batch.
    urgent: bool,
    closed: bool,
    /// Operations that are queued or being written.
    load: Load,
}

/// A number of operations, and their bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) ops: usize,
    pub(crate) bytes: usize,
}

impl Queue {
    /// Adds an operation. Returns it if the queue is closed or `refuse` returns `true` for the current load.
    pub(crate) fn push(
        &self,
        op: Op,
        wakeup: Wakeup,
        refuse: impl FnOnce(Load) -> bool,
    ) -> Result<(), Op> {
        let mut state = self.state.lock();
        if state.closed || refuse(state.load) {
            return Err(op);
        }
        state.load.ops += 1;
        state.load.bytes += op.bytes;
        if matches!(op.action, Action::Remove) {
            state.committed.remove(&op.group.id);
        }
        let wake = op.done.is_some() || state.ops.len() >= MAX_DEFERRED;
        state.ops.push_back(op);
        state.urgent |= wake;
        if wake && wakeup == Wakeup::Now {
            self.wake();
        }
        Ok(())
    }

    /// Wakes the writer when the tasks that are ready on this thread have run. Their appends then share a batch and a sync,
    /// which saves a tenth of a write's processor time. Waiting for a fixed time instead saves nothing.
    pub(crate) fn wake_after_turn(self: &Arc<Self>) {
        // The runtime wakes a future that yields at the end of its turn. Without a runtime, that is at once.
        let waker = Waker::from(Arc::clone(self));
        if pin!(yield_now())
            .poll(&mut Context::from_waker(&waker))
            .is_ready()
        {
            waker.wake();
        }
    }

    /// Wakes the writer if operations are deferred. Called when an append was refused because the log is full: a
    /// deferred purge may free space, and the next batch may never come.
    pub(crate) fn flush_deferred(&self) {
        let mut state = self.state.lock();
        if !state.ops.is_empty() && !state.urgent {
            state.urgent = true;
            self.wake();
        }
    }

    /// Wakes the writer for work that is not in the queue.
    pub(crate) fn wake_writer(&self) {
        self.state.lock().urgent = true;
        self.wake();
    }

    /// Saves a committed log id for the next batch.
    pub(crate) fn commit(&self, group: u32, id: Option<LogId>) {
        let mut state = self.state.lock();
        if !state.closed {
            state.committed.insert(group, id);
        }
    }

    /// Moves the waiting operations to the writer. If all of them are deferred, they are moved only with `deferred`.
    pub(crate) fn take(
        &self,
        deferred: bool,
        ops: &mut VecDeque<Op>,
        committed: &mut BTreeMap<u32, Option<LogId>>,
    ) {
        let mut state = self.state.lock();
        if state.urgent || deferred || !ops.is_empty() {
            state.urgent = false;
            if ops.is_empty() {
                std::mem::swap(ops, &mut state.ops);
            } else {
                ops.append(&mut state.ops);
            }
            committed.append(&mut state.committed);
        }
    }

    fn wake(&self) {
        self.work.notify_one();
        #[cfg(any(test, feature = "testing"))]
        self.arrived.notify_one();
    }

    /// Waits until there is urgent work or the queue is closed. Safe to cancel.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) async fn wait_for_work(&self) {
        loop {
            {
                let state = self.state.lock();
                if state.urgent || state.closed {
                    return;
                }
            }
            self.arrived.notified().await;
        }
    }

    /// Waits until there is urgent work or the queue is closed; at most `limit`.
    pub(crate) fn wait(&self, limit: Option<Duration>) {
        let mut state = self.state.lock();
        while !state.urgent && !state.closed {
            match limit {
                None => self.work.wait(&mut state),
                Some(limit) => {
                    // An early or late wake-up does no harm: the writer checks its state itself.
                    self.work.wait_for(&mut state, limit);
                    return;
                }
            }
        }
    }

    /// Waits until the queue is closed; at most `limit`.
    pub(crate) fn wait_closed(&self, limit: Duration) {
        let mut state = self.state.lock();
        if !state.closed {
            self.work.wait_for(&mut state, limit);
        }
    }

    /// Records that this many operations are completed.
    pub(crate) fn complete(&self, load: Load) {
        let mut state = self.state.lock();
        state.load.ops -= load.ops;
        state.load.bytes -= load.bytes;
        drop(state);
        self.space_available.notify_waiters();
    }

    pub(crate) fn load(&self) -> Load {
        self.state.lock().load
    }

    /// Rejects further operations, and wakes the writer.
    pub(crate) fn close(&self) {
        self.state.lock().closed = true;
        self.wake();
        self.space_available.notify_waiters();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().closed
    }
}

impl Wake for Queue {
    fn wake(self: Arc<Self>) {
        Self::wake(&self);
    }
}

impl Op {
    /// Calls the callback, if there is one.
    pub(crate) fn finish(self, result: io::Result<()>) {
        if let Some(done) = self.done {
            done(result);
        }
    }
}

impl std::fmt::Debug for QueueState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "QueueState({:?}, closed: {})", self.load, self.closed)
    }
}

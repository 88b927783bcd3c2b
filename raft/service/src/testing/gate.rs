//! Pauses a fake process, as SIGSTOP does: its tasks stop, and time goes on.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Poll, Waker};

use parking_lot::Mutex;

#[derive(Default)]
struct State {
    is_closed: bool,
    waiting: Vec<Waker>,
}

/// Whether a fake process runs.
#[derive(Default)]
pub(crate) struct PauseGate(Mutex<State>);

impl PauseGate {
    /// Runs a future, except while the process is paused.
    pub(super) async fn run<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        poll_fn(|context| {
            let mut state = self.0.lock();
            if state.is_closed {
                state.waiting.push(context.waker().clone());
                return Poll::Pending;
            }
            drop(state);
            future.as_mut().poll(context)
        })
        .await
    }

    pub(crate) fn close(&self) {
        self.0.lock().is_closed = true;
    }

    pub(crate) fn open(&self) {
        let mut state = self.0.lock();
        state.is_closed = false;
        state.waiting.drain(..).for_each(Waker::wake);
    }
}

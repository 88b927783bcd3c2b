//! Limits the time for the head of an HTTP/1.1 request, from its first byte.
//!
//! hyper itself counts from the moment when the connection is ready for the next request. That would close idle
//! connections that clients and load balancers keep, long before the idle time has passed. Silence before the first
//! byte is limited by `guard`.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper::rt::Timer;
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep_until};

/// When the first byte arrived since the connection became ready for a request.
#[derive(Clone, Default)]
pub(crate) struct FirstByte(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    first: Option<Instant>,
    /// Whether hyper has waited for a request before. On a new connection, the first bytes are read before that, to
    /// detect the version of HTTP.
    has_waited: bool,
}

impl FirstByte {
    /// Notes that bytes were read.
    pub(crate) fn note(&self, now: Instant) {
        self.0.lock().first.get_or_insert(now);
    }

    /// Notes that hyper waits for the next request.
    fn expect_request(&self) {
        let mut state = self.0.lock();
        if std::mem::replace(&mut state.has_waited, true) {
            state.first = None;
        }
    }
}

/// The timer with which hyper limits the time for a head.
pub(crate) struct HeadTimer {
    pub(crate) first: FirstByte,
    pub(crate) limit: Duration,
}

impl Timer for HeadTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn hyper::rt::Sleep>> {
        self.sleep_until((Instant::now() + duration).into())
    }

    fn sleep_until(&self, deadline: std::time::Instant) -> Pin<Box<dyn hyper::rt::Sleep>> {
        self.first.expect_request();
        Box::pin(HeadSleep {
            first: self.first.clone(),
            limit: self.limit,
            sleep: Box::pin(sleep_until(deadline.into())),
        })
    }

    /// Keeps the running timer, instead of registering one for each request. When it is early, [`HeadSleep`] sets it again.
    fn reset(&self, _sleep: &mut Pin<Box<dyn hyper::rt::Sleep>>, _deadline: std::time::Instant) {
        self.first.expect_request();
    }

    fn now(&self) -> std::time::Instant {
        Instant::now().into()
    }
}

/// Ends when `limit` has passed since the first byte, and never before a first byte.
struct HeadSleep {
    first: FirstByte,
    limit: Duration,
    sleep: Pin<Box<Sleep>>,
}

impl hyper::rt::Sleep for HeadSleep {}

impl Future for HeadSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            ready!(self.sleep.as_mut().poll(cx));
            let (now, first) = (Instant::now(), self.first.0.lock().first);
            let until = first.unwrap_or(now) + self.limit;
            if until <= now {
                return Poll::Ready(());
            }
            self.sleep.as_mut().reset(until);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_time_of_a_head_begins_with_its_first_byte() {
        let limit = Duration::from_secs(30);
        let first = FirstByte::default();
        let timer = HeadTimer {
            first: first.clone(),
            limit,
        };
        let began = Instant::now();
        let mut sleep = timer.sleep(limit);
        let silent = tokio::time::timeout(limit * 2, sleep.as_mut()).await;
        assert!(silent.is_err(), "an idle connection stays");
        first.note(Instant::now());
        sleep.await;
        assert_eq!(began.elapsed(), limit * 3);
    }

    #[tokio::test(start_paused = true)]
    async fn each_request_of_a_connection_has_the_whole_time() {
        let limit = Duration::from_secs(30);
        for handler_time in [limit / 2, limit * 3] {
            let first = FirstByte::default();
            let timer = HeadTimer {
                first: first.clone(),
                limit,
            };
            let mut sleep = timer.sleep(limit);
            first.note(Instant::now());
            tokio::time::advance(handler_time).await;
            timer.reset(&mut sleep, timer.now() + limit);
            let silent = tokio::time::timeout(limit * 3 / 4, sleep.as_mut()).await;
            assert!(silent.is_err(), "the first byte of the last request counts");
            let began = Instant::now();
            first.note(began);
            sleep.await;
            assert_eq!(began.elapsed(), limit);
        }
    }
}

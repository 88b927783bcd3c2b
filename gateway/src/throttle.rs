//! Slows down large bodies: after each slice, the worker pauses the body and serves other requests.
//!
//! Without the pauses, a body of 50 MiB occupies its worker for 70 ms at a time, and delays each small request at every
//! node that it passes. With them, a body moves at about 1 Gbit/s at most, and other requests wait for one slice at
//! most.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::Sleep;

/// Bodies up to this size, in bytes, are not paused.
const FREE: usize = 1 << 20;
/// How many bytes move between two pauses. This takes less than half a millisecond.
pub(crate) const SLICE: usize = 256 << 10;
/// The length of a pause. The granularity of the timer makes it up to twice as long.
const PAUSE: Duration = Duration::from_millis(1);

/// The pace of one body.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    moved: usize,
    since_rest: usize,
    rest: Option<Pin<Box<Sleep>>>,
}

impl Throttle {
    /// Notes that so many bytes were moved.
    pub(crate) fn record(&mut self, bytes: usize) {
        self.moved = self.moved.saturating_add(bytes);
        self.since_rest = self.since_rest.saturating_add(bytes);
        if self.moved > FREE && self.since_rest >= SLICE {
            self.since_rest = 0;
            self.rest = Some(Box::pin(tokio::time::sleep(PAUSE)));
        }
    }

    /// Ready when no pause is due.
    pub(crate) fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if let Some(rest) = &mut self.rest {
            ready!(rest.as_mut().poll(context));
            self.rest = None;
        }
        Poll::Ready(())
    }

    /// Waits until no pause is due. Cancel-safe.
    pub(crate) async fn ready(&mut self) {
        std::future::poll_fn(|context| self.poll_ready(context)).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    async fn time_of(bytes: usize) -> Duration {
        let (mut pace, start) = (Throttle::default(), Instant::now());
        for _ in 0..bytes / SLICE {
            pace.record(SLICE);
            pace.ready().await;
        }
        start.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_body_pauses_after_each_slice_and_a_small_one_does_not() {
        assert_eq!(time_of(FREE).await, Duration::ZERO);
        let rests = u32::try_from((50 * FREE - FREE) / SLICE).unwrap();
        let took = time_of(50 * FREE).await;
        assert!(
            (PAUSE * rests..=PAUSE * rests * 2).contains(&took),
            "{took:?}"
        );
    }
}

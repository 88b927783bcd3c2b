//! Run permits. A request that waits for another region releases its permit meanwhile, so that others can run.
//!
//! The gateway limits how many requests run at a time. Only the store knows where a session lives, so the gateway
//! passes a request's permit to it, as an argument of each read and write.

use std::fmt;
use std::pin::pin;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{Either, select};

/// Work within a region usually takes less than this. A request that may wait for another region keeps its permit so
/// long, or a tenant's many quick requests would all run at once.
pub const LOCAL_WORK_TIME: Duration = Duration::from_millis(5);

/// A request's permit to run on its node. Calls of `release` and `resume` come in pairs, which may overlap.
pub trait RunPermit: Send + Sync {
    /// Releases the permit, because the request waits.
    fn release(&self);
    /// Marks the request as running again. It continues at once, without waiting for a permit.
    fn resume(&self);
}

/// Stands for the permit where work has none: background work, streams, and requests of other nodes.
#[derive(Clone, Copy, Debug)]
pub struct NoPermit;

impl RunPermit for NoPermit {
    fn release(&self) {}
    fn resume(&self) {}
}

/// A released permit. Dropping this marks the request as running again.
#[must_use]
pub struct Released<'a>(&'a dyn RunPermit);

impl<'a> Released<'a> {
    /// Releases a permit.
    pub fn new(permit: &'a dyn RunPermit) -> Self {
        permit.release();
        Self(permit)
    }
}

impl fmt::Debug for Released<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Released")
    }
}

impl Drop for Released<'_> {
    fn drop(&mut self) {
        self.0.resume();
    }
}

/// Waits for something. Unless it is ready at once, the permit is released meanwhile.
pub async fn wait_released<T>(permit: &dyn RunPermit, wait: impl Future<Output = T>) -> T {
    let mut wait = pin!(wait);
    if let Some(ready) = wait.as_mut().now_or_never() {
        return ready;
    }
    let _released = Released::new(permit);
    wait.await
}

/// Waits for something. If `grace` ends first, the permit is released for the rest of the wait. If the caller has
/// pinned `wait`, it is not moved.
pub async fn release_after<T>(
    grace: impl Future<Output = ()>,
    permit: &dyn RunPermit,
    wait: impl Future<Output = T>,
) -> T {
    match select(pin!(wait), pin!(grace)).await {
        Either::Left((ready, _)) => ready,
        Either::Right(((), wait)) => {
            let _released = Released::new(permit);
            wait.await
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[derive(Default)]
    struct Counts {
        released: AtomicU32,
        resumed: AtomicU32,
    }

    impl RunPermit for Counts {
        fn release(&self) {
            self.released.fetch_add(1, Ordering::Relaxed);
        }

        fn resume(&self) {
            self.resumed.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_permit_is_released_only_during_a_wait() {
        let permit = Counts::default();
        let counts = || [&permit.released, &permit.resumed].map(|it| it.load(Ordering::Relaxed));
        assert_eq!(wait_released(&permit, ready(7)).now_or_never(), Some(7));
        assert_eq!(counts(), [0, 0]);
        let mut waits = Box::pin(wait_released(&permit, pending::<()>()));
        assert!(waits.as_mut().now_or_never().is_none());
        assert_eq!(counts(), [1, 0]);
        drop(waits);
        assert_eq!(
            counts(),
            [1, 1],
            "a cancelled request gives its permit back"
        );
    }

    #[test]
    fn a_permit_is_kept_until_the_grace_ends() {
        let permit = Counts::default();
        let mut within = Box::pin(release_after(pending(), &permit, pending::<()>()));
        assert!(within.as_mut().now_or_never().is_none());
        assert_eq!(permit.released.load(Ordering::Relaxed), 0);
        let mut past = Box::pin(release_after(ready(()), &permit, pending::<()>()));
        assert!(past.as_mut().now_or_never().is_none());
        assert_eq!(permit.released.load(Ordering::Relaxed), 1);
    }
}

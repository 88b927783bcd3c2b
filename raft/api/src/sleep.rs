//! Detects that the machine slept (was suspended). The monotonic clock does not count that time, so promises that are
//! measured with it would seem to hold for too long.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

/// A machine that slept for longer than this has lost its leases. In nanoseconds.
const MIN_SLEEP: i64 = 20_000_000;

/// Detects that the machine slept.
#[derive(Debug)]
pub struct SleepWatch {
    /// The time that the machine has slept since it was booted, in nanoseconds, when it was last looked at.
    slept: AtomicI64,
    /// When the last sleep was noticed.
    woke: Mutex<Option<Instant>>,
}

impl SleepWatch {
    /// A watch that counts from now.
    #[must_use]
    pub fn new() -> Arc<Self> {
        let slept = AtomicI64::new(total_sleep());
        let woke = Mutex::default();
        Arc::new(Self { slept, woke })
    }

    /// Whether `at` is after the last sleep that was noticed.
    pub fn is_after_last_sleep(&self, at: Instant) -> bool {
        let now = total_sleep();
        let before = self.slept.load(Ordering::Acquire);
        if now.saturating_sub(before) > MIN_SLEEP {
            *self.woke.lock() = Some(Instant::now());
            self.slept.store(now, Ordering::Release);
            tracing::warn!(
                seconds = (now - before) / 1_000_000_000,
                "the machine slept"
            );
            return false;
        }
        self.woke.lock().is_none_or(|woke| at > woke)
    }
}

/// The time that the machine has slept since it was booted, in nanoseconds.
fn total_sleep() -> i64 {
    let nanos = |id| {
        let at = clock_gettime(id);
        at.tv_sec
            .saturating_mul(1_000_000_000)
            .saturating_add(at.tv_nsec)
    };
    nanos(ClockId::Boottime).saturating_sub(nanos(ClockId::Monotonic))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_that_did_not_sleep_keeps_its_leases() {
        let watch = SleepWatch::new();
        assert!(watch.is_after_last_sleep(Instant::now()));
    }
}

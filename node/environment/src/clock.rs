//! The machine's wall clock. Only this file reads it; all other code gets time as an argument or through
//! [`model::time::Clock`].

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use model::time::{Clock, UnixMillis};

/// The machine's wall clock. It may jump in either direction.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl SystemClock {
    /// The time in the clock's full resolution. A clock before 1970 is wrong in any case, so it counts as 1970.
    #[expect(
        clippy::disallowed_methods,
        reason = "the only reader of wall time; it calls the C library, where a test can replace the clock"
    )]
    #[must_use]
    pub fn since_1970() -> Duration {
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
    }
}

impl Clock for SystemClock {
    fn now(&self) -> UnixMillis {
        UnixMillis(u64::try_from(Self::since_1970().as_millis()).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_is_later_than_this_test() {
        assert!(SystemClock.now() > UnixMillis(1_760_000_000_000));
    }
}

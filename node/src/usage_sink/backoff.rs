//! When a failed request to the usage sink is repeated.

use std::time::Duration;

use tokio::time::Instant;

/// Shortest and longest delay before a failed request is repeated.
const BACKOFF_RANGE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_mins(5));

/// When a failed request is repeated. The delay doubles with each failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Backoff {
    /// When the request may be repeated.
    until: Instant,
    /// The delay before chance shortened it. After the next failure, it doubles.
    delay: Duration,
}

impl Backoff {
    /// The backoff after one more failure. `chance`, from 0 to 1, shortens the delay by up to a half, so that nodes do
    /// not retry together. `wanted`, the delay that the sink asked for, is not shortened.
    pub(super) fn after(before: Option<Self>, wanted: Option<Duration>, chance: f64) -> Self {
        let doubled = before.map_or(BACKOFF_RANGE.0, |backoff| backoff.delay * 2);
        let delay = wanted
            .unwrap_or(doubled)
            .clamp(BACKOFF_RANGE.0, BACKOFF_RANGE.1);
        let spread = match wanted {
            Some(_) => delay,
            None => delay.mul_f64(1.0 - chance.clamp(0.0, 1.0) / 2.0),
        };
        Self {
            until: Instant::now() + spread,
            delay,
        }
    }

    pub(super) fn is_over(&self) -> bool {
        self.until <= Instant::now()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn delays_double_to_five_minutes_and_chance_shortens_them_by_half_at_most() {
        let mut backoff = None;
        let mut delays = Vec::new();
        for _ in 0..12 {
            let next = Backoff::after(backoff, None, 0.0);
            delays.push(next.delay.as_millis());
            backoff = Some(next);
        }
        assert_eq!(delays[..4], [500, 1000, 2000, 4000]);
        assert_eq!(delays[11], 300_000);
        let short = Backoff::after(None, None, 1.0);
        assert_eq!(short.until, Instant::now() + Duration::from_millis(250));
        assert!(!short.is_over());
        let seven = Duration::from_secs(7);
        for chance in [0.0, 1.0] {
            let wanted = Backoff::after(backoff, Some(seven), chance);
            assert_eq!(wanted.delay, seven);
            assert_eq!(wanted.until, Instant::now() + seven);
        }
        let absurd = Backoff::after(backoff, Some(Duration::from_secs(u64::MAX)), 0.0);
        assert_eq!(absurd.delay, BACKOFF_RANGE.1);
    }
}

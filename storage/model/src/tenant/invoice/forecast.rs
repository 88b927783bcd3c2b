//! Estimates how many sessions are active in the running month.
//!
//! A session is billed when it is first used in a month. So many are billed in the first hours, and the rate of these
//! hours says little. Earlier months say more, and count for the part of the month that is still to come.

use std::time::Duration;

use crate::calendar::Month;
use crate::time::UnixMillis;

/// How many earlier months a forecast takes into account.
pub const FORECAST_MONTHS: usize = 3;
/// The sessions so far count as the use of at least this time.
const MIN_OBSERVED: Duration = Duration::from_hours(7 * 24);

/// Numbers of active sessions at the end of a month.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Forecast {
    /// The lower end of the range. It is at least the number so far.
    pub low: u64,
    /// The estimate.
    pub expected: u64,
    /// The upper end of the range.
    pub high: u64,
}

impl Forecast {
    /// The forecast from the active sessions so far, and from those of earlier months.
    #[must_use]
    pub fn new(so_far: u64, earlier: &[u64], now: UnixMillis) -> Self {
        let month = Month::of(now);
        let whole = month.end().since(month.start()).as_millis();
        let scaled = |count: u128, times: u128, by: u128| {
            let scaled = count.saturating_mul(times).checked_div(by).unwrap_or(0);
            u64::try_from(scaled).unwrap_or(u64::MAX)
        };
        let observed = now.since(month.start()).max(MIN_OBSERVED).as_millis();
        let at_this_rate = scaled(so_far.into(), whole, observed);
        let (Some(&least), Some(&most)) = (earlier.iter().min(), earlier.iter().max()) else {
            return Self {
                low: so_far,
                expected: at_this_rate,
                high: at_this_rate,
            };
        };
        let all = earlier.iter().map(|count| u128::from(*count)).sum();
        let months = u128::try_from(earlier.len()).unwrap_or(1);
        let to_come = scaled(
            all,
            month.end().since(now).as_millis(),
            whole.saturating_mul(months),
        );
        let expected = so_far.saturating_add(to_come);
        Self {
            low: least.clamp(so_far, expected),
            expected,
            high: at_this_rate.max(most).max(expected),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::date::parse_date;

    fn forecast(so_far: u64, earlier: &[u64], now: &str) -> [u64; 3] {
        let made = Forecast::new(so_far, earlier, parse_date(now).expect("a date"));
        [made.low, made.expected, made.high]
    }

    #[test]
    fn old_sessions_in_the_first_minute_of_a_month_are_no_rate() {
        assert_eq!(
            forecast(20, &[20, 20], "2026-11-01T00:01:00Z"),
            [20, 39, 85]
        );
        assert_eq!(forecast(20, &[], "2026-11-01T00:01:00Z"), [20, 85, 85]);
    }

    #[test]
    fn the_range_covers_earlier_months_and_the_present_rate() {
        assert_eq!(
            forecast(500, &[800, 1200], "2026-11-16T00:00:00Z"),
            [800, 1000, 1200]
        );
        assert_eq!(
            forecast(5000, &[800, 1200], "2026-11-16T00:00:00Z"),
            [5000, 5500, 10_000]
        );
    }
}

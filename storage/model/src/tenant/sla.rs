//! Compares a month's availability with the plan's promise, and determines the credit if the promise was broken.

/// The availability of a month compared with the plan's promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlaResult {
    /// The share of good calls in millionths, rounded down. Without calls, 1,000,000.
    pub good_ppm: u64,
    /// The number of calls that may fail without breaking the promise.
    pub budget: u64,
    /// The number of failed calls.
    pub failed: u64,
    /// The credit, in percent of the month's fee.
    pub credit_percent: u8,
}

/// Credits in percent, each for an availability below so many millionths. The first match counts.
const CREDITS: [(u64, u8); 2] = [(950_000, 100), (990_000, 25)];
/// The credit in percent for any broken promise.
const MIN_CREDIT_PERCENT: u8 = 10;

/// Compares the counted calls with the promise. `None` promises nothing.
#[must_use]
pub fn evaluate(good: u64, total: u64, promised_ppm: Option<u32>) -> SlaResult {
    let million = u128::from(1_000_000_u32);
    let of = |part: u128, whole: u64| {
        let part = part.checked_div(u128::from(whole)).unwrap_or(million);
        u64::try_from(part).unwrap_or(u64::MAX)
    };
    let good_ppm = of(u128::from(good).saturating_mul(million), total);
    let promised = u64::from(promised_ppm.unwrap_or(0));
    let may_fail = u128::from(1_000_000_u64.saturating_sub(promised));
    let budget = u128::from(total).saturating_mul(may_fail);
    let budget = of(budget, 1_000_000);
    let failed = total.saturating_sub(good);
    let broken = promised_ppm.is_some() && failed > budget;
    let steps = CREDITS.iter().find(|(below, _)| good_ppm < *below);
    let credit = steps.map_or(MIN_CREDIT_PERCENT, |(_, percent)| *percent);
    SlaResult {
        good_ppm,
        budget,
        failed,
        credit_percent: if broken { credit } else { 0 },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promise_is_broken_by_one_call_more_than_its_budget() {
        let of = |failed: u64, promised| {
            let kept = evaluate(100_000 - failed, 100_000, promised);
            (kept.budget, kept.credit_percent)
        };
        assert_eq!(of(10, Some(999_900)), (10, 0));
        assert_eq!(of(11, Some(999_900)), (10, 10));
        assert_eq!(of(1001, Some(999_900)), (10, 25));
        assert_eq!(of(5001, Some(999_900)), (10, 100));
        assert_eq!(of(100_000, None), (100_000, 0), "nothing was promised");
        assert_eq!(evaluate(0, 0, Some(999_900)).good_ppm, 1_000_000);
        assert_eq!(evaluate(2, 3, Some(999_900)).good_ppm, 666_666);
    }
}

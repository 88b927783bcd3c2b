//! Compares a month's availability with the plan's promise, and determines the credit if the promise was broken.
//!
//! The availability is the share of good calls among those that gateways counted, times the share of the month without
//! an outage. So an outage weighs the same for a tenant with few calls as for one with many.

use crate::calendar::Month;

const MILLION: u64 = 1_000_000;
/// Credits in percent, each for an availability below so many millionths. The first match counts.
const CREDITS: [(u64, u8); 2] = [(950_000, 100), (990_000, 25)];
/// The credit in percent for any broken promise.
const MIN_CREDIT_PERCENT: u8 = 10;

/// What a month's outages have cost a tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutageCost {
    /// An estimate of the calls that they prevented. It is part of the month's calls, but is not judged.
    pub missed_calls: u64,
    /// The time that counts against the availability, in milliseconds.
    pub millis: u64,
}
crate::tagged_fields!(OutageCost { 1: missed_calls, 2: millis } optional {});

/// A month's calls and outages.
#[derive(Clone, Copy, Debug)]
pub struct Availability {
    /// The month.
    pub month: Month,
    /// The calls that did not fail by the cluster's fault.
    pub good: u64,
    /// All calls, with [`OutageCost::missed_calls`].
    pub total: u64,
    /// The outages.
    pub outages: OutageCost,
}

/// The availability of a month compared with the plan's promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlaResult {
    /// The availability in millionths, rounded down. Without calls and outages, 1,000,000.
    pub good_ppm: u64,
    /// The number of calls that may fail without breaking the promise.
    pub budget: u64,
    /// The failed calls, and the outages' share of the good ones, rounded down.
    pub failed: u64,
    /// The credit, in percent of the month's fee.
    pub credit_percent: u8,
}

impl Availability {
    /// The same with the outages as failed calls, for an invoice before format 15, which cannot store their time. Their
    /// share of the calls is rounded down if the promise was kept, and up if it was broken. That is too coarse for the
    /// size of a credit: one call of nine weighs as much as three days.
    #[must_use]
    pub fn by_calls_alone(self, promised_ppm: Option<u32>) -> Self {
        let counted = self.total.saturating_sub(self.outages.missed_calls);
        let down = self.outages.millis;
        let rest = millis_of(self.month).saturating_sub(down).max(1);
        let rounds_up = down > 0 && self.evaluate(promised_ppm).credit_percent > 0;
        let failed = share(counted, down.into(), rest.into()).saturating_add(rounds_up.into());
        Self {
            total: counted.saturating_add(failed),
            outages: OutageCost::default(),
            ..self
        }
    }

    /// Compares it with the promise. `None` promises nothing.
    #[must_use]
    pub fn evaluate(self, promised_ppm: Option<u32>) -> SlaResult {
        let counted = self.total.saturating_sub(self.outages.missed_calls);
        let failed = counted.saturating_sub(self.good);
        let whole = millis_of(self.month);
        let down = self.outages.millis.min(whole);
        let product = |calls: u64, millis: u64| u128::from(calls).saturating_mul(millis.into());
        let calls = counted.max(1);
        let kept = product(calls.saturating_sub(failed), whole.saturating_sub(down));
        let good_ppm = share(MILLION, kept, product(calls, whole));
        let promised = u64::from(promised_ppm.unwrap_or(0));
        let step = CREDITS.iter().find(|(below, _)| good_ppm < *below);
        let credit = step.map_or(MIN_CREDIT_PERCENT, |(_, percent)| *percent);
        let may_fail = MILLION.saturating_sub(promised);
        SlaResult {
            good_ppm,
            budget: share(counted, may_fail.into(), MILLION.into()),
            failed: failed.saturating_add(share(self.good, down.into(), whole.into())),
            credit_percent: if good_ppm < promised { credit } else { 0 },
        }
    }
}

fn millis_of(month: Month) -> u64 {
    month.end().0.saturating_sub(month.start().0)
}

/// `of` x `part` / `whole`, rounded down.
fn share(of: u64, part: u128, whole: u128) -> u64 {
    let share = u128::from(of).saturating_mul(part).checked_div(whole);
    u64::try_from(share.unwrap_or(0)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    const PROMISE: Option<u32> = Some(999_900);
    /// A ten-thousandth of January.
    const ALLOWED_MILLIS: u64 = 267_840;

    fn january(good: u64, total: u64, outages: OutageCost) -> Availability {
        Availability {
            month: Month(0),
            good,
            total,
            outages,
        }
    }

    fn outage(millis: u64) -> OutageCost {
        OutageCost {
            missed_calls: 50,
            millis,
        }
    }

    #[test]
    fn a_promise_is_broken_by_one_call_more_than_its_budget() {
        let evaluate =
            |good, total, promised| january(good, total, OutageCost::default()).evaluate(promised);
        let of = |failed: u64, promised| {
            let kept = evaluate(100_000 - failed, 100_000, promised);
            (kept.budget, kept.credit_percent)
        };
        assert_eq!(of(10, PROMISE), (10, 0));
        assert_eq!(of(11, PROMISE), (10, 10));
        assert_eq!(of(1001, PROMISE), (10, 25));
        assert_eq!(of(5001, PROMISE), (10, 100));
        assert_eq!(of(100_000, None), (100_000, 0), "nothing was promised");
        assert_eq!(evaluate(0, 0, PROMISE).good_ppm, 1_000_000);
        assert_eq!(evaluate(2, 3, PROMISE).good_ppm, 666_666);
    }

    #[test]
    fn an_outage_weighs_the_same_with_any_number_of_calls() {
        for calls in [0, 1, 3, 1_000_000, u64::MAX - 50] {
            for (millis, percent) in [
                (15_000, 0),
                (ALLOWED_MILLIS, 0),
                (ALLOWED_MILLIS + 1, 10),
                (100 * ALLOWED_MILLIS + 1, 25),
                (500 * ALLOWED_MILLIS + 1, 100),
                (u64::MAX, 100),
            ] {
                let kept = january(calls, calls + 50, outage(millis)).evaluate(PROMISE);
                assert_eq!(kept.credit_percent, percent, "{calls} calls, {millis} ms");
            }
        }
    }

    #[test]
    fn failed_calls_and_outages_use_one_budget() {
        let half = outage(ALLOWED_MILLIS / 2);
        let kept = january(99_994, 100_050, half).evaluate(PROMISE);
        assert_eq!((kept.good_ppm, kept.credit_percent), (999_890, 10));
    }

    #[test]
    fn without_the_time_a_kept_promise_stays_kept_and_a_broken_one_broken() {
        for calls in [0, 8, 100_000] {
            for millis in [15_000, ALLOWED_MILLIS, 2 * ALLOWED_MILLIS, 3 * 86_400_000] {
                let exact = january(calls, calls + 50, outage(millis));
                let kept = exact.by_calls_alone(PROMISE).evaluate(PROMISE);
                let is_broken = millis > ALLOWED_MILLIS;
                assert_eq!(kept.credit_percent > 0, is_broken, "{exact:?}");
            }
        }
    }

    #[test]
    fn the_cost_of_outages_has_these_bytes() {
        assert_eq!(codec::encode(&outage(7))[..], [6, 1, 50, 2, 7, 0]);
    }
}

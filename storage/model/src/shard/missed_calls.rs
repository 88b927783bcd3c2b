//! Estimates the calls that a tenant could not make during outages, for the SLA. Gateways that are down count nothing,
//! and those that die lose their counts.
//!
//! A tenant is expected to go on at the rate that it had through the region's gateways before the outage. What any
//! gateway has counted in the place of these calls is taken off, so no call counts twice. The estimate says in
//! which minutes an outage concerned the tenant. The SLA judges their time, not the number of these calls.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};

use super::call_reports::{MinuteCalls, minute_calls};
use crate::calendar::Month;
use crate::id::{RegionId, TenantId};
use crate::state::{StateError, StateRead};
use crate::tenant::invoice::Calls;
use crate::tenant::service::minutes_of;
use crate::tenant::sla::OutageCost;
use crate::time::UnixMillis;

/// The number of minutes from which the usual rate is taken. They end with the first minute of the outage.
const BASE_MINUTES: u32 = 5;
/// Milliseconds of a minute.
const MINUTE: u64 = 60_000;

/// A time in which a region had no quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Outage {
    /// The region.
    pub region: RegionId,
    /// The last heartbeat before it.
    pub from: UnixMillis,
    /// The first heartbeat after it.
    pub to: UnixMillis,
}

impl Outage {
    /// How much of a minute it covers.
    fn millis_in(&self, minute: u32) -> u64 {
        let start = u64::from(minute).saturating_mul(MINUTE);
        let end = self.to.0.min(start.saturating_add(MINUTE));
        end.saturating_sub(self.from.0.max(start))
    }
}

/// A minute with missed calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct MissedMinute {
    /// What gateways counted.
    pub counted: Calls,
    /// The calls that were missed beside these.
    pub missed: u64,
}

/// The calls that a tenant has missed in a month.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct MissedCalls {
    /// The outages of regions that the tenant was using.
    pub outages: Vec<Outage>,
    /// The number of missed calls.
    pub total: u64,
    /// The minutes with missed calls, counted from 1970. A node of pspd 0.9.0 sends only the first 1,000.
    pub minutes: BTreeMap<u32, MissedMinute>,
}

impl MissedCalls {
    /// The estimate for these outages, from the tenant's ledger.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(
        state: &impl StateRead,
        tenant: TenantId,
        month: Month,
        outages: &[Outage],
    ) -> Result<Self, StateError> {
        let mut all = Self::default();
        for outage in outages {
            let (first, last) = (minute_of(outage.from), minute_of(outage.to));
            let base = first.saturating_sub(BASE_MINUTES.saturating_sub(1));
            let usual = UsualCalls::of(&minute_calls(state, tenant, base, first)?, outage.region);
            if usual.here == 0 {
                continue;
            }
            all.outages.push(*outage);
            let of_month = minutes_of(month);
            let (first, last) = (first.max(of_month.0), last.min(of_month.1));
            let mut counts = minute_calls(state, tenant, first, last)?;
            for minute in first..=last {
                let counts = counts.remove(&minute).unwrap_or_default();
                let missed = usual.missed(outage, minute, &counts);
                if missed > 0 {
                    all.total = all.total.saturating_add(missed);
                    let row = all.minutes.entry(minute).or_default();
                    row.counted = counts.into_values().sum();
                    row.missed = row.missed.saturating_add(missed);
                }
            }
        }
        Ok(all)
    }

    /// The time of the outages in the minutes with missed calls. Time in which several regions were down counts once.
    /// Of a minute that lies within an outage, only the share of its calls counts that were missed.
    #[must_use]
    pub fn cost(&self) -> OutageCost {
        let mut outages = self.outages.clone();
        outages.sort_by_key(|outage| outage.from);
        let mut covered: BTreeMap<u32, u64> = BTreeMap::new();
        let mut reached = UnixMillis(0);
        for outage in outages {
            let from = outage.from.max(reached);
            if from >= outage.to {
                continue;
            }
            reached = outage.to;
            for (&minute, _) in self.minutes.range(minute_of(from)..=minute_of(reached)) {
                let sum = covered.entry(minute).or_default();
                *sum = sum.saturating_add(Outage { from, ..outage }.millis_in(minute));
            }
        }
        let of_minute = |(minute, calls): (&u32, &MissedMinute)| {
            let millis = covered.get(minute).copied().unwrap_or(0);
            if millis < MINUTE {
                return millis;
            }
            let all = calls.missed.saturating_add(calls.counted.total);
            let share = MINUTE.saturating_mul(calls.missed).checked_div(all);
            share.unwrap_or(0)
        };
        OutageCost {
            missed_calls: self.total,
            millis: self.minutes.iter().map(of_minute).sum(),
        }
    }
}

fn minute_of(at: UnixMillis) -> u32 {
    u32::try_from(at.0 / MINUTE).unwrap_or(u32::MAX)
}

/// The calls through one region's gateways, and through all others.
fn split(counts: &MinuteCalls, region: RegionId) -> (Calls, Calls) {
    let others = counts.iter().filter(|(of, _)| **of != Some(region));
    let here = counts.get(&Some(region)).copied().unwrap_or_default();
    (here, others.map(|(_, calls)| *calls).sum())
}

/// A tenant's calls in a minute before an outage, rounded up.
struct UsualCalls {
    /// Through the region's gateways.
    here: u64,
    /// Through those of other regions.
    elsewhere: u64,
}

impl UsualCalls {
    fn of(minutes: &BTreeMap<u32, MinuteCalls>, region: RegionId) -> Self {
        let (here, elsewhere): (Vec<_>, Vec<_>) =
            minutes.values().map(|counts| split(counts, region)).unzip();
        let mean = |calls: Vec<Calls>| {
            calls
                .into_iter()
                .sum::<Calls>()
                .total
                .div_ceil(BASE_MINUTES.into())
        };
        Self {
            here: mean(here),
            elsewhere: mean(elsewhere),
        }
    }

    /// The calls that were missed in one minute of an outage.
    fn missed(&self, outage: &Outage, minute: u32, counts: &MinuteCalls) -> u64 {
        let lost = outage.millis_in(minute);
        let expected = self.here.saturating_mul(lost).div_ceil(MINUTE);
        let (here, elsewhere) = split(counts, outage.region);
        let failed = |calls: Calls| calls.total.saturating_sub(calls.good);
        // In the first and the last minute, good calls were made before or after the outage.
        let seen_here = if lost == MINUTE {
            here.total
        } else {
            failed(here)
        };
        let diverted = elsewhere.total.saturating_sub(self.elsewhere);
        expected.saturating_sub(seen_here).saturating_sub(diverted)
    }
}

//! A tenant's calls, as gateways counted them: for the SLA, and for the analytics of API keys.
//!
//! A gateway reports its totals of a minute repeatedly while the minute lasts. The highest total counts, so a repeated
//! or late report changes nothing. The figures of a day are the sums of its minutes. None of this is billed. The calls
//! of a gateway's last seconds before a crash are missing.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};

use crate::calendar::Day;
use crate::codec;
use crate::format::Format;
use crate::id::{RegionId, TenantId};
use crate::shard::Outcome;
use crate::state::{self, Key, StateError, StateRead, StateWrite};
use crate::tenant::KeyId;
use crate::tenant::invoice::Calls;
use crate::time::UnixMillis;

/// How many minutes a report may be ahead of log time. Others are ignored, because the gateway's clock is wrong.
const MAX_CLOCK_LEAD: u32 = 60;
/// How long the counts of single minutes are kept, in minutes: 62 days.
const KEPT_MINUTES: u32 = 62 * 24 * 60;
/// How long the sums of days are kept, in days.
const KEPT_DAYS: u32 = 400;
/// Most old rows that are removed when a report begins a minute.
const DROPPED: usize = 4;
/// Most API keys with counts of their own in a day. The others are counted together.
const MAX_KEYS_PER_DAY: usize = 256;
/// Stands for all API keys without counts of their own.
pub const OTHER_KEYS: KeyId = KeyId([0xFF; 8]);

/// Calls with one API key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct KeyCalls {
    /// Calls that changed nothing.
    pub reads: u64,
    /// Calls that may have changed something.
    pub writes: u64,
}

/// Calls in a minute or a day.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct CallCounts {
    /// Calls without an error on the server's side.
    pub good: u64,
    /// Calls with valid API keys, without those that were refused by a limit of the tenant.
    pub total: u64,
    /// Calls by API key.
    pub keys: BTreeMap<KeyId, KeyCalls>,
}

impl CallCounts {
    /// Adds the difference between two reports of the same minute.
    fn add(&mut self, before: &Self, after: &Self) {
        let more = |sum: &mut u64, before: u64, after: u64| {
            *sum = sum.saturating_add(after.saturating_sub(before));
        };
        more(&mut self.good, before.good, after.good);
        more(&mut self.total, before.total, after.total);
        for (key, calls) in &after.keys {
            let old = before.keys.get(key).copied().unwrap_or_default();
            let fits = self.keys.len() < MAX_KEYS_PER_DAY || self.keys.contains_key(key);
            let key = if fits { *key } else { OTHER_KEYS };
            let sum = self.keys.entry(key).or_default();
            more(&mut sum.reads, old.reads, calls.reads);
            more(&mut sum.writes, old.writes, calls.writes);
        }
    }
}

/// The calls of a tenant in a minute, as one gateway counted them.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Report {
    /// The tenant.
    pub tenant: TenantId,
    /// The random id of the gateway's process. Since pspd 0.9.0, its upper 16 bits are the gateway's region.
    pub reporter: u64,
    /// The minute, counted from 1970-01-01.
    pub minute: u32,
    /// Its totals of the minute so far.
    pub counted: CallCounts,
}

/// The bits of [`Report::reporter`] that are random.
const RANDOM_BITS: u32 = 48;

impl Report {
    /// The report of a gateway in this region.
    #[must_use]
    pub fn in_region(mut self, region: RegionId) -> Self {
        let random = self.reporter & !(u64::MAX << RANDOM_BITS);
        self.reporter = u64::from(region.get()) << RANDOM_BITS | random;
        self
    }
}

fn region_of(reporter: u64) -> Option<RegionId> {
    RegionId::new(u16::try_from(reporter >> RANDOM_BITS).ok()?)
}

/// The day of a minute.
#[must_use]
pub const fn day_of(minute: u32) -> Day {
    Day(minute / (24 * 60))
}

fn load(state: &impl StateRead, key: &Key) -> Result<CallCounts, StateError> {
    Ok(state::load(state, key)?.unwrap_or_default())
}

/// Adds a report, unless the gateway's clock is far ahead of log time.
pub(super) fn apply(
    state: &mut impl StateWrite,
    report: &Report,
    now: UnixMillis,
) -> Result<Outcome, StateError> {
    let (tenant, minute) = (report.tenant, report.minute);
    let now = u32::try_from(now.0 / 60_000).unwrap_or(u32::MAX);
    if minute > now.saturating_add(MAX_CLOCK_LEAD) {
        return Ok(Outcome::Done { changed: 0 });
    }
    let key = Key::MinuteCalls(tenant, minute, report.reporter);
    let before = load(state, &key)?;
    if report.counted.total > before.total {
        let of_day = Key::DailyCalls(tenant, day_of(minute));
        let mut day = load(state, &of_day)?;
        day.add(&before, &report.counted);
        state.put(of_day, codec::encode(&day));
        state.put(key, codec::encode(&report.counted));
        if let Some(region) =
            region_of(report.reporter).filter(|_| state.format() >= Format::LEDGER_EVENTS)
        {
            let key = Key::RegionCalls(tenant, day_of(minute));
            let mut calls: BTreeMap<RegionId, u64> = state::load(state, &key)?.unwrap_or_default();
            let sum = calls.entry(region).or_default();
            *sum = sum.saturating_add(report.counted.total.saturating_sub(before.total));
            state.put(key, codec::encode(&calls));
        }
        if before.total == 0 {
            drop_old(state, tenant, now)?;
        }
    }
    Ok(Outcome::Done { changed: 0 })
}

fn drop_old(state: &mut impl StateWrite, tenant: TenantId, now: u32) -> Result<(), StateError> {
    let first = now.saturating_sub(KEPT_MINUTES);
    for (key, _) in state.scan_tenant(&Key::MinuteCalls(tenant, 0, 0), DROPPED)? {
        if !matches!(key, Key::MinuteCalls(owner, minute, _) if owner == tenant && minute < first) {
            break;
        }
        state.delete(key);
    }
    let first = Day(day_of(now).0.saturating_sub(KEPT_DAYS));
    for (key, _) in state.scan_tenant(&Key::DailyCalls(tenant, Day(0)), 1)? {
        if let Key::DailyCalls(owner, day) = key
            && owner == tenant
            && day < first
        {
            state.delete(key);
            state.delete(Key::RegionCalls(tenant, day));
        }
    }
    Ok(())
}

/// The calls of each day in the period. A day without calls has no row.
///
/// # Errors
/// When the state cannot be read.
pub fn daily_calls(
    state: &impl StateRead,
    tenant: TenantId,
    from: Day,
    to: Day,
) -> Result<Vec<(Day, CallCounts)>, StateError> {
    rows_of_days(
        state,
        &Key::DailyCalls(tenant, from),
        &Key::DailyCalls(tenant, to),
    )
}

/// The calls of each day in the period, by the region of their gateway. It lacks those from before format 14.
///
/// # Errors
/// When the state cannot be read.
pub fn calls_by_region(
    state: &impl StateRead,
    tenant: TenantId,
    from: Day,
    to: Day,
) -> Result<CallsByRegion, StateError> {
    rows_of_days(
        state,
        &Key::RegionCalls(tenant, from),
        &Key::RegionCalls(tenant, to),
    )
}

/// Numbers of calls by day and region.
pub type CallsByRegion = BTreeMap<Day, BTreeMap<RegionId, u64>>;

fn rows_of_days<T: Decode<()>, Rows: FromIterator<(Day, T)>>(
    state: &impl StateRead,
    first: &Key,
    last: &Key,
) -> Result<Rows, StateError> {
    let limit = usize::try_from(KEPT_DAYS.saturating_add(1)).unwrap_or(usize::MAX);
    let rows = state
        .scan_tenant(first, limit)?
        .into_iter()
        .map_while(|(key, value)| {
            let (Key::DailyCalls(_, day) | Key::RegionCalls(_, day)) = key else {
                return None;
            };
            (key <= *last).then_some((day, value))
        });
    rows.map(|(day, value)| Ok((day, codec::decode(&value)?)))
        .collect()
}

/// The minutes of the period in which calls failed on the server's side, as rows of minute, good calls and all calls.
/// At most `limit` rows.
///
/// # Errors
/// When the state cannot be read.
pub fn failed_minutes(
    state: &impl StateRead,
    tenant: TenantId,
    from: u32,
    to: u32,
    limit: usize,
) -> Result<Vec<(u32, u64, u64)>, StateError> {
    let minutes = minute_calls(state, tenant, from, to)?.into_iter();
    let sums = minutes.map(|(minute, regions)| (minute, regions.into_values().sum::<Calls>()));
    let bad = sums.filter(|(_, calls)| calls.good < calls.total);
    Ok(bad
        .map(|(minute, calls)| (minute, calls.good, calls.total))
        .take(limit)
        .collect())
}

/// The calls of a minute, by the region of their gateway.
pub(super) type MinuteCalls = BTreeMap<Option<RegionId>, Calls>;

/// The calls of the period by minute. At most 524,288 stored counts are examined, which is a month of several gateways.
pub(super) fn minute_calls(
    state: &impl StateRead,
    tenant: TenantId,
    from: u32,
    to: u32,
) -> Result<BTreeMap<u32, MinuteCalls>, StateError> {
    const PAGE: usize = 1024;
    const PAGES: usize = 512;
    let mut sums: BTreeMap<u32, MinuteCalls> = BTreeMap::new();
    let mut next = Key::MinuteCalls(tenant, from, 0);
    'pages: for _ in 0..PAGES {
        let page = state.scan_tenant(&next, PAGE)?;
        let whole = page.len() == PAGE;
        for (key, value) in page {
            let Key::MinuteCalls(owner, minute, reporter) = key else {
                break 'pages;
            };
            if owner != tenant || minute > to {
                break 'pages;
            }
            let CallCounts { good, total, .. } = codec::decode(&value)?;
            let sum = sums
                .entry(minute)
                .or_default()
                .entry(region_of(reporter))
                .or_default();
            *sum = [*sum, Calls { good, total }].into_iter().sum();
            next = match reporter.checked_add(1) {
                Some(after) => Key::MinuteCalls(tenant, minute, after),
                None => Key::MinuteCalls(tenant, minute.saturating_add(1), 0),
            };
        }
        if !whole {
            break;
        }
    }
    Ok(sums)
}

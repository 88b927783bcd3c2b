//! Usage, and the records of ledgers and audit logs, as JSON.

use std::collections::{BTreeMap, BTreeSet};

use api::usage::{Meters, RegionMeters, RegionUsage, SessionMeters, Usage, UsageDay, UsageMonth};
use model::calendar::{Day, Month};
use model::id::{RegionId, TenantId};
use model::shard::DailyFigures;
use model::tenant::DayUsage;
use model::tenant::service::Tenancy;
use model::time::UnixMillis;

use super::RegionNames;
use super::regional_calls::RegionalCalls;
use crate::error::{ApiError, Code};

/// Most days in one answer.
const MAX_DAYS: u32 = 400;

/// The requested days. By default, they are those of the current month until today.
pub(crate) fn days(
    from: Option<&str>,
    to: Option<&str>,
    now: UnixMillis,
) -> Result<(Day, Day), ApiError> {
    let bad = |text: &'static str| ApiError::new(Code::InvalidQuery, text);
    let read = |text: Option<&str>, default: Day| match text {
        None | Some("") => Ok(default),
        Some(text) => text
            .parse()
            .map_err(|_bad| bad("from and to must be days, as in 2026-11-28")),
    };
    let today = Day::of(now);
    let to = read(to, today)?;
    let from = read(from, Day::of(to.month().start()))?;
    if from > to || to.0.saturating_sub(from.0) > MAX_DAYS {
        return Err(bad(
            "from must not be after to, and at most 400 days before it",
        ));
    }
    Ok((from, to))
}

/// The usage of these days and of their months.
pub(crate) async fn usage(
    tenancy: &dyn Tenancy,
    tenant: TenantId,
    names: &RegionNames,
    from: Day,
    to: Day,
) -> Result<Usage, ApiError> {
    let mut months = Vec::new();
    let mut month = from.month();
    while month <= to.month() {
        let total = tenancy.month(tenant, month).await?;
        months.push(UsageMonth {
            month: month.to_string(),
            active_sessions: total.sessions,
            closed: total.closed,
        });
        month = month.next();
    }
    let regions = tenancy.daily_figures(tenant, from, to).await?;
    let calls =
        RegionalCalls::load(tenancy, tenant, regions.keys().copied().collect(), from, to).await?;
    let totals = DayUsage::sum(regions.values().flatten(), from);
    let mut days: BTreeSet<Day> = totals.iter().map(|row| row.day).collect();
    days.extend(calls.days.keys());
    let day = |day: Day| {
        let by_region = calls.by_region(day);
        let of_region = |(region, calls): (&RegionId, &Option<u64>)| {
            let figures = DayUsage::on(
                regions
                    .get(region)
                    .and_then(Option::as_ref)
                    .map_or(&[], Vec::as_slice),
                day,
            );
            RegionUsage {
                region: region.get(),
                name: names.name_of(*region),
                meters: RegionMeters {
                    sessions: meters(figures),
                    calls: *calls,
                },
            }
        };
        UsageDay {
            day: day.to_string(),
            region: first_region(&by_region),
            meters: Meters {
                sessions: meters(DayUsage::on(&totals, day)),
                calls: calls.days.get(&day).map_or(0, |counted| counted.total),
            },
            regions: by_region
                .iter()
                .filter(|(region, _)| !matches!(regions.get(*region), Some(None)))
                .map(of_region)
                .collect(),
        }
    };
    Ok(Usage {
        from: from.to_string(),
        to: to.to_string(),
        months,
        days: days.into_iter().map(day).collect(),
        missing_regions: missing_regions(&regions, names),
    })
}

/// The names of the regions without figures.
pub(super) fn missing_regions(
    regions: &BTreeMap<RegionId, Option<Vec<DayUsage>>>,
    names: &RegionNames,
) -> Vec<String> {
    let missing = regions.iter().filter(|(_, days)| days.is_none());
    names.names_of(missing.map(|(region, _)| region))
}

/// The number of the first region. Programs from before `regions` existed expect a number in a day's `region`.
pub(super) fn first_region(by_region: &BTreeMap<RegionId, Option<u64>>) -> u16 {
    by_region.keys().next().map_or(0, |region| region.get())
}

const fn meters(figures: DailyFigures) -> SessionMeters {
    SessionMeters {
        sessions_created: figures.created,
        sessions_deleted: figures.deleted,
        writes: figures.writes,
        live_sessions: figures.live,
        stored_bytes: figures.bytes,
    }
}

/// Parses the month in a path or query.
pub(crate) fn month(text: &str) -> Result<Month, ApiError> {
    let why = "A month has four digits for the year and two for the month, as in 2026-01";
    text.parse()
        .map_err(|_bad| ApiError::new(Code::InvalidRequest, why))
}

//! The SLA report and the analytics of a tenant, as JSON.

use model::calendar::{Day, Month};
use model::date::format_date;
use model::id::{RegionId, TenantId};
use model::shard::{CallCounts, MissedMinute, OTHER_KEYS, Outage};
use model::tenant::analytics::{DAYS, SIZES, SessionAnalytics};
use model::tenant::invoice::Calls;
use model::tenant::service::Tenancy;
use model::tenant::sla;
use model::tenant::{DayUsage, KeyId};
use model::time::UnixMillis;
use serde_json::{Map, Value, json};

use super::RegionNames;
use super::regional_calls::RegionalCalls;
use super::usage::first_region;
use crate::error::{ApiError, Code};

/// Most minutes in an SLA report.
const MAX_MINUTES: usize = 1000;

/// The SLA report of a month.
pub(crate) async fn sla_of(
    tenancy: &dyn Tenancy,
    tenant: TenantId,
    names: &RegionNames,
    month: Month,
    now: UnixMillis,
) -> Result<Value, ApiError> {
    if month > Month::of(now) {
        return Err(Code::InvoiceNotFound.into());
    }
    let record = tenancy.stored_tenant(tenant)?.ok_or(Code::TenantNotFound)?;
    let term = record.term(month).ok_or(Code::InvoiceNotFound)?;
    let invoice = tenancy.invoice(tenant, month).await?;
    let invoice = invoice.ok_or(Code::InvoiceNotFound)?;
    let (first, last) = (Day::of(month.start()), Day(Day::of(month.end()).0 - 1));
    let days = tenancy.daily_calls(tenant, first, last).await?;
    let missed = tenancy.missed_calls(tenant, month).await?;
    let counted = Calls {
        good: days.iter().map(|(_, counted)| counted.good).sum(),
        total: days.iter().map(|(_, counted)| counted.total).sum::<u64>() + missed.total,
    };
    // Counts that have arrived after the invoice was stored, or are no longer kept, change nothing.
    let Calls { good, total } = invoice.calls.unwrap_or(counted);
    let kept = sla::evaluate(good, total, invoice.promised_ppm);
    let mut bad = missed.minutes;
    for (minute, good, total) in tenancy.failed_minutes(tenant, month).await? {
        bad.entry(minute).or_default().counted = Calls { good, total };
    }
    let regions = tenancy.daily_figures(tenant, first, last).await?;
    let regions = DayUsage::sum(regions.values(), first)
        .into_iter()
        .map(|usage| usage.figures);
    let regions = regions.fold((0_u64, 0_u64, 0_u64), |sum, day| {
        let (moved, conflicts) = (sum.0 + day.moved, sum.1 + day.conflicts);
        (moved, conflicts, sum.2 + day.degraded)
    });
    let minute = |(minute, calls): (&u32, &MissedMinute)| {
        json!({
            "minute": format_date(UnixMillis(u64::from(*minute) * 60_000)),
            "good": calls.counted.good,
            "total": calls.counted.total + calls.missed,
            "missed": calls.missed,
        })
    };
    let outage = |outage: &Outage| {
        json!({
            "region": names.name_of(outage.region),
            "from": format_date(outage.from),
            "to": format_date(outage.to),
        })
    };
    Ok(json!({
        "month": month.to_string(),
        "plan": term.plan,
        "promisedPpm": invoice.promised_ppm,
        "goodCalls": good,
        "totalCalls": total,
        "missedCalls": missed.total,
        "goodPpm": kept.good_ppm,
        "errorBudget": {
            "calls": kept.budget,
            "used": kept.failed,
            "left": kept.budget.saturating_sub(kept.failed),
        },
        "badMinutes": bad.iter().take(MAX_MINUTES).map(minute).collect::<Vec<_>>(),
        "outages": missed.outages.iter().map(outage).collect::<Vec<_>>(),
        "regions": {
            "sessionsMoved": regions.0,
            "conflicts": regions.1,
            "degradedMinutes": regions.2,
        },
        "credit": {
            "percentOfFee": kept.credit_percent,
            "microDollars": invoice.credit(kept.credit_percent),
        },
    }))
}

fn key_name(key: &KeyId) -> String {
    match *key {
        OTHER_KEYS => "others".to_owned(),
        key => key.to_string(),
    }
}

fn calls_of(counted: &CallCounts) -> Map<String, Value> {
    let of_key = |(key, calls): (&KeyId, &model::shard::KeyCalls)| {
        let shape = json!({"reads": calls.reads, "writes": calls.writes});
        (key_name(key), shape)
    };
    counted.keys.iter().map(of_key).collect()
}

/// Statistics of a tenant's sessions, and the calls of each key.
pub(crate) async fn analytics(
    tenancy: &dyn Tenancy,
    tenant: TenantId,
    names: &RegionNames,
    from: Day,
    to: Day,
) -> Result<Value, ApiError> {
    let regions = tenancy.analytics(tenant).await?;
    let calls =
        RegionalCalls::load(tenancy, tenant, regions.keys().copied().collect(), from, to).await?;
    let named = |region: RegionId, mut shape: Value| {
        shape["region"] = region.get().into();
        shape["name"] = names.name_of(region).into();
        shape
    };
    let day = |(day, counted): (&Day, &CallCounts)| {
        let by_region = calls.by_region(*day);
        let of_regions = by_region
            .iter()
            .map(|(region, calls)| named(*region, json!({"calls": calls})));
        json!({
            "day": day.to_string(),
            "region": first_region(&by_region),
            "calls": counted.total,
            "keys": calls_of(counted),
            "regions": of_regions.collect::<Vec<_>>(),
        })
    };
    let total = regions
        .values()
        .fold(SessionAnalytics::default(), SessionAnalytics::merge);
    let mut shape = statistics_json(&total);
    shape["regions"] = regions
        .iter()
        .map(|(region, own)| named(*region, statistics_json(own)))
        .collect();
    shape["from"] = from.to_string().into();
    shape["to"] = to.to_string().into();
    shape["days"] = calls.days.iter().map(day).collect();
    Ok(shape)
}

fn statistics_json(statistics: &SessionAnalytics) -> Value {
    let steps = |names: &[u64; 4], counts: &[u64], name: &str| -> Vec<Value> {
        let row = |(at, count): (usize, &u64)| {
            let mut row = json!({ "sessions": count });
            row[name] = names.get(at).copied().into();
            row
        };
        counts.iter().enumerate().map(row).collect()
    };
    json!({
        "sessions": statistics.sessions,
        "storedBytes": statistics.bytes,
        "expired": statistics.expired,
        "domains": statistics.domains,
        "tags": statistics.tags,
        "ages": steps(&DAYS, &statistics.ages, "withinDays"),
        "sizes": steps(&SIZES, &statistics.sizes, "upToBytes"),
        "loginsEnd": steps(&DAYS, &statistics.login_expiries, "withinDays"),
        "truncated": statistics.truncated,
    })
}

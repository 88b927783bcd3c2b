//! Usage, and the records of ledgers and audit logs, as JSON.

use std::collections::BTreeMap;

use model::calendar::{Day, Month};
use model::document::format_date;
use model::id::{RegionId, TenantId};
use model::shard::{AuditRecord, Charge, DailyFigures, LedgerRecord};
use model::tenant::service::{DayUsage, Tenancy};
use model::time::UnixMillis;
use serde_json::{Value, json};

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
    region: RegionId,
    from: Day,
    to: Day,
) -> Result<Value, ApiError> {
    let mut months = Vec::new();
    let mut month = from.month();
    while month <= to.month() {
        let total = tenancy.month(tenant, month).await?;
        months.push(json!({
            "month": month.to_string(),
            "activeSessions": total.sessions,
            "closed": total.closed,
        }));
        month = month.next();
    }
    let calls: BTreeMap<Day, u64> = tenancy
        .daily_calls(tenant, from, to)
        .await?
        .into_iter()
        .map(|(day, counted)| (day, counted.total))
        .collect();
    let mut days = tenancy.daily_figures(tenant, from, to).await?;
    // Days with calls but without changes are missing here. They have the sessions and bytes of the day before.
    for day in calls.keys() {
        let before = days.iter().rposition(|usage| usage.day <= *day);
        let last = before.and_then(|at| days.get(at).copied());
        if last.is_none_or(|usage| usage.day != *day) {
            let figures = DailyFigures {
                live: last.map_or(0, |usage| usage.figures.live),
                bytes: last.map_or(0, |usage| usage.figures.bytes),
                ..DailyFigures::default()
            };
            let day = DayUsage { day: *day, figures };
            days.insert(before.map_or(0, |at| at + 1), day);
        }
    }
    let day = |usage: &DayUsage| {
        let figures = usage.figures;
        json!({
            "day": usage.day.to_string(),
            "region": region.get(),
            "meters": {
                "sessionsCreated": figures.created,
                "sessionsDeleted": figures.deleted,
                "writes": figures.writes,
                "liveSessions": figures.live,
                "storedBytes": figures.bytes,
                "calls": calls.get(&usage.day).copied().unwrap_or(0),
            },
        })
    };
    Ok(json!({
        "from": from.to_string(),
        "to": to.to_string(),
        "months": months,
        "days": days.iter().map(day).collect::<Vec<_>>(),
    }))
}

/// A record of a ledger as JSON.
pub(crate) fn ledger_record_json(record: &LedgerRecord) -> Value {
    let mut shape = json!({
        "number": record.number,
        "invoice": record.invoice.to_string(),
        "at": record.at.0,
        "time": format_date(record.at),
    });
    match &record.charge {
        Charge::Session { session, month } => {
            shape["kind"] = "session".into();
            shape["session"] = session.to_string().into();
            shape["month"] = month.to_string().into();
        }
        Charge::Correction {
            id,
            micro_dollars,
            text,
        } => {
            shape["kind"] = "correction".into();
            shape["id"] = hex::encode(id).into();
            shape["microDollars"] = (*micro_dollars).into();
            shape["text"] = text.as_str().into();
        }
    }
    shape["hash"] = hex::encode(record.hash).into();
    shape
}

/// A record of an audit log as JSON.
pub(crate) fn audit_record_json(record: &AuditRecord) -> Value {
    json!({
        "number": record.number,
        "at": record.at.0,
        "time": format_date(record.at),
        "id": hex::encode(record.act.id),
        "by": record.act.actor,
        "what": record.act.action,
        "on": record.act.target,
        "hash": hex::encode(record.hash),
    })
}

/// Parses the month in a path or query.
pub(crate) fn month(text: &str) -> Result<Month, ApiError> {
    let why = "A month has four digits for the year and two for the month, as in 2026-01";
    text.parse()
        .map_err(|_bad| ApiError::new(Code::InvalidRequest, why))
}

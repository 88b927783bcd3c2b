//! Invoices as JSON.

use futures::future::try_join_all;
use model::calendar::Month;
use model::date::format_date;
use model::id::TenantId;
use model::tenant::invoice::{Correction, FORECAST_MONTHS, Forecast, Invoice, Item, Line};
use model::tenant::service::Tenancy;
use model::tenant::{PlanPeriod, Tenant};
use model::time::UnixMillis;
use serde_json::{Value, json};

use crate::error::{ApiError, Code};

/// The invoice of a month.
pub(crate) async fn invoice_of(
    tenancy: &dyn Tenancy,
    tenant: TenantId,
    month: Month,
    now: UnixMillis,
) -> Result<Value, ApiError> {
    if month > Month::of(now) {
        return Err(Code::InvoiceNotFound.into());
    }
    let record = tenancy.stored_tenant(tenant)?.ok_or(Code::TenantNotFound)?;
    let made = tenancy.invoice(tenant, month).await?;
    let made = made.ok_or(Code::InvoiceNotFound)?;
    let mut shape = invoice_json(&made);
    shape["tenant"] = record.name.as_str().into();
    shape["spendingCapMicroDollars"] = record.spending_cap.into();
    let reached = record.alerts.iter().filter(|at| **at <= made.total);
    shape["alertsReachedMicroDollars"] = reached.copied().collect::<Vec<i64>>().into();
    if month == Month::of(now) {
        shape["forecast"] = forecast(tenancy, &record, &made, now).await?;
    }
    Ok(shape)
}

/// The total of a tenant's invoice for a month, in micro-dollars.
pub(crate) async fn spent(
    tenancy: &dyn Tenancy,
    tenant: TenantId,
    month: Month,
) -> Result<i64, ApiError> {
    let made = tenancy.invoice(tenant, month).await?;
    Ok(made.map_or(0, |made| made.total))
}

/// Estimates the running invoice at the end of its month.
async fn forecast(
    tenancy: &dyn Tenancy,
    tenant: &Tenant,
    invoice: &Invoice,
    now: UnixMillis,
) -> Result<Value, ApiError> {
    let earlier = (Month::of(tenant.created).0..invoice.month.0)
        .rev()
        .take(FORECAST_MONTHS);
    let earlier = try_join_all(earlier.map(|month| tenancy.month(tenant.id, Month(month)))).await?;
    let earlier: Vec<u64> = earlier.iter().map(|total| total.sessions).collect();
    let forecast = Forecast::new(invoice.sessions, &earlier, now);
    let at = |sessions| json!({"activeSessions": sessions, "totalMicroDollars": invoice.total_at(sessions)});
    let mut shape = at(forecast.expected);
    shape["low"] = at(forecast.low);
    shape["high"] = at(forecast.high);
    Ok(shape)
}

/// An invoice without what depends on the tenant's present settings.
pub(crate) fn invoice_json(made: &Invoice) -> Value {
    let period = |period: &PlanPeriod| {
        json!({
            "plan": period.plan,
            "at": period.from.0,
            "time": format_date(period.from),
            "developers": period.developers,
            "teams": period.teams,
        })
    };
    json!({
        "month": made.month.to_string(),
        "status": if made.closed { "closed" } else { "open" },
        "currency": "USD",
        "plan": made.term.plan,
        "developers": made.term.developers,
        "teams": made.term.teams,
        "pricing": made.price,
        "periods": made.periods.iter().map(period).collect::<Vec<_>>(),
        "activeSessions": made.sessions,
        "lines": made.lines.iter().map(|line| line_json(made, line)).collect::<Vec<_>>(),
        "totalMicroDollars": made.total,
    })
}

fn line_json(invoice: &Invoice, line: &Line) -> Value {
    let correction = |it: &Correction| json!({"id": hex::encode(it.id), "microDollars": it.micro_dollars, "text": it.text});
    let mut shape = match &line.item {
        Item::Fee { per, days } => {
            let has_key_fee =
                |other: &Line| other.plan == line.plan && matches!(other.item, Item::KeyFee { .. });
            json!({
                "item": "fee",
                "per": per,
                "keysWithoutMember": if invoice.lines.iter().any(has_key_fee) { "keyFee" } else { "free" },
                "days": days,
                "daysOfMonth": invoice.month.days(),
            })
        }
        Item::KeyFee {
            keys,
            keys_per_seat,
            days,
        } => json!({
            "item": "keyFee",
            "keys": keys.ids.len(),
            "keysAt": keys.at.0,
            "keyIds": keys.ids.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "keysPerSeat": keys_per_seat,
            "days": days,
            "daysOfMonth": invoice.month.days(),
        }),
        Item::Sessions { from, to } => json!({"item": "sessions", "from": from, "to": to}),
        Item::Included => json!({"item": "includedSessions"}),
        Item::Corrections(listed) => {
            json!({"item": "corrections", "corrections": listed.iter().map(correction).collect::<Vec<_>>()})
        }
        Item::SlaCredit { percent } => json!({
            "item": "slaCredit",
            "percent": percent,
            "ofMicroDollars": invoice.credit_base,
            "promisedPpm": invoice.promised_ppm,
            "goodCalls": invoice.calls.map(|calls| calls.good),
            "totalCalls": invoice.calls.map(|calls| calls.total),
        }),
        Item::CarriedOver => json!({"item": "carriedOver"}),
        Item::CarriedForward => json!({"item": "carriedForward"}),
    };
    if let Some(plan) = &line.plan {
        shape["plan"] = plan.as_str().into();
    }
    shape["quantity"] = line.quantity.into();
    shape["unitMicroDollars"] = line.unit.into();
    shape["microDollars"] = line.amount.into();
    shape
}

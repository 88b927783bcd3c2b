//! What an export adds to this month's invoice: a read makes a session active.

use api::Open;
use api::invoices::{Invoice, InvoiceItem};
use model::calendar::Month;

use client::{Http, get, typed};

/// The most that so many sessions cost when they become active, in micro-dollars. `None` if the invoice cannot be read.
pub(super) async fn of_activations(cluster: &Http, month: Month, count: usize) -> Option<i64> {
    if count == 0 {
        return Some(0);
    }
    let invoice = get(cluster, &format!("/api/v2/invoices/{month}"))
        .await
        .ok()?;
    let Invoice { charges, .. } = typed(&invoice).ok()?;
    let Open::Known(price) = &charges.pricing else {
        return None;
    };
    // Each plan of the month counts its own sessions.
    let lines = charges.lines.iter().filter(|line| {
        line.item == Open::Known(InvoiceItem::Sessions)
            && line.plan.as_ref().is_none_or(|plan| *plan == charges.plan)
    });
    Some(price.max_added(lines.map(|line| line.quantity).sum(), count as u64))
}

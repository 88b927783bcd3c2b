//! Ledger records, closed invoices and marks as CloudEvents 1.0. An event always has the same `source` and `id`.

use std::time::Duration;

use model::date::format_date;
use model::shard::{LedgerRecord, Mark, MarkKind, RecordSources, SinkEvent};
use serde_json::{Value, json};

use crate::tenancy;

/// A tenant's event without a time. `id` is unique among the tenant's events in the cluster that `cluster` names.
pub(super) fn envelope(
    tenant: &str,
    cluster: Option<[u8; 16]>,
    kind: &str,
    id: &str,
    data: Value,
) -> Value {
    let cluster = cluster.map(|id| format!("/clusters/{}", hex::encode(id)));
    let mut event = json!({
        "specversion": "1.0",
        "id": format!("{tenant}/{id}"),
        "source": format!("{}/tenants/{tenant}/usage", cluster.unwrap_or_default()),
        "subject": tenant,
        "type": format!("dev.psp.{kind}"),
        "datacontenttype": "application/json",
    });
    event["data"] = data;
    event
}

pub(super) fn record_event(tenant: &str, record: &LedgerRecord, sources: &RecordSources) -> Value {
    let (id, data) = (
        record.number.to_string(),
        api::export::ledger_record_json(record),
    );
    let mut event = envelope(tenant, sources.of(record.number), "usage.record", &id, data);
    event["time"] = format_date(record.at).into();
    event
}

/// An event of the tenant with this name.
#[must_use]
pub fn event_of(tenant: &str, event: &SinkEvent, sources: &RecordSources) -> Value {
    let (kind, (id, data), time) = match event {
        SinkEvent::Record(record) => return record_event(tenant, record, sources),
        SinkEvent::Invoice(invoice) => {
            let content = (
                format!("invoice/{}", invoice.month),
                tenancy::invoice_json(invoice),
            );
            // A billing system takes the period of an event from its time.
            let time = invoice.month.end().minus(Duration::from_millis(1));
            ("invoice.closed", content, time)
        }
        SinkEvent::Mark(mark, at) => ("usage.mark", mark_content(mark), *at),
    };
    let mut event = envelope(tenant, sources.current, kind, &id, data);
    event["time"] = format_date(time).into();
    event
}

/// The id and the data of a mark's event.
fn mark_content(mark: &Mark) -> (String, Value) {
    let Mark {
        period,
        kind,
        value,
        percent,
    } = *mark;
    let (name, period) = match kind {
        MarkKind::Alert => ("alert", period.month().to_string()),
        MarkKind::SpendingCap => ("spendingCap", period.month().to_string()),
        MarkKind::LiveSessions => ("liveSessions", period.month().to_string()),
        MarkKind::StoredBytes => ("storedBytes", period.month().to_string()),
        MarkKind::CallsPerDay => ("callsPerDay", period.to_string()),
    };
    let id = format!("mark/{period}/{name}/{value}/{percent}");
    (
        id,
        json!({"mark": name, "period": period, "value": value, "percent": percent}),
    )
}

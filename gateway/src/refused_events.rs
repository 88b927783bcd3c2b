//! Lists, resends and discards the events of a tenant that the usage sink has refused for good.

use api::records::{self, ClearedEvents, RefusedEvents};
use model::date::format_date;
use model::id::TenantId;
use model::shard::{RefusedAction, RefusedEvent};
use model::tenant::Tenant;
use model::tenant::service::Tenancy;

use crate::error::ApiError;
use crate::export::event_of;
use crate::tenancy::AuditedAdmin;

/// The refused events, the oldest first.
pub(crate) async fn list(
    tenancy: &dyn Tenancy,
    tenant: &Tenant,
) -> Result<RefusedEvents, ApiError> {
    let refused = tenancy.refused_events(tenant.id).await?;
    let sources = tenancy.record_sources(tenant.id).await?;
    let shown = |refused: &RefusedEvent| records::RefusedEvent {
        time: format_date(refused.at),
        status: refused.status,
        event: event_of(&tenant.name, &refused.event, &sources),
    };
    let refused = refused.iter().map(shown).collect();
    Ok(RefusedEvents { refused })
}

/// Resends or discards all of them. The answer has their number.
pub(crate) async fn clear(
    admin: &AuditedAdmin<'_>,
    tenant: &Tenant,
    action: RefusedAction,
) -> Result<ClearedEvents, ApiError> {
    let refused = admin.tenancy.refused_events(tenant.id).await?;
    if let Some(last) = refused.last() {
        let what = match action {
            RefusedAction::Resend => "events.resend",
            RefusedAction::Discard => "events.discard",
        };
        let on = format!("{} events of {}", refused.len(), tenant.name);
        let cleared = admin.tenancy.clear_refused(tenant.id, action, last.number);
        admin.grant(TenantId::OPERATOR, what, &on, cleared).await?;
    }
    Ok(ClearedEvents {
        events: refused.len(),
    })
}

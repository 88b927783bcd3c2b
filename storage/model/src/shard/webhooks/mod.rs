//! A tenant's webhook endpoints and their queues, in the shard of its ledger. Since format 15.
//!
//! | file | content |
//! |---|---|
//! | `endpoint.rs`, `event.rs` | endpoints and events |
//! | `delivery.rs`, `queue.rs` | attempts and their schedule; the queue of one endpoint |
//! | `step.rs` | the commands |
//!
//! Guarantee: each event of a kind that an endpoint wants is counted there once, as pending, delivered, failed or
//! dropped. It counts as delivered only after a 2xx answer. The order of events is not kept.

mod delivery;
mod endpoint;
mod event;
mod queue;
mod step;

pub use crate::tenant::{WebhookKind, WebhookKinds};
pub use delivery::{Attempt, AttemptResult, Delivery, DeliveryReport, Hold, Place, RETRY_PERIOD};
pub use endpoint::{Endpoint, EndpointId, EventFormat, Target};
pub use event::{SessionDetails, Subject, WebhookEvent};
pub use queue::{MAX_LISTED, MAX_PENDING, Queue};
pub use step::WebhookStep;

use super::Announced;
use crate::codec;
use crate::id::TenantId;
use crate::meta::subscriptions::Subscription;
use crate::state::{self, Key, StateError, StateRead, StateWrite};
use crate::tagged_fields;
use crate::time::UnixMillis;

/// Most endpoints of a tenant.
pub const MAX_ENDPOINTS: usize = 16;

/// The webhooks of a tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TenantWebhooks {
    /// The number of endpoints that were added or removed.
    version: u64,
    /// The endpoints, the oldest first.
    pub endpoints: Vec<(Endpoint, Queue)>,
    /// The queues of removed endpoints, until [`WebhookStep::Purge`] has emptied them.
    pub removed: Vec<Queue>,
    /// The invoices and marks that need not be queued again.
    pub announced: Announced,
}
tagged_fields!(TenantWebhooks { 1: version } optional { 2: endpoints, 3: removed, 4: announced });

/// What a backup has of a tenant's webhooks. It has no deliveries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WebhookBackup {
    /// The endpoints, sealed as they are stored.
    pub endpoints: Vec<Endpoint>,
    announced: Announced,
}
tagged_fields!(WebhookBackup { 1: endpoints, 2: announced } optional {});

impl TenantWebhooks {
    /// Those of a tenant.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(state: &impl StateRead, tenant: TenantId) -> Result<Self, StateError> {
        Ok(state::load(state, &Key::Webhooks(tenant))?.unwrap_or_default())
    }

    fn put(&self, state: &mut impl StateWrite, tenant: TenantId) {
        state.put(Key::Webhooks(tenant), codec::encode(self));
    }

    /// The endpoint with this id.
    #[must_use]
    pub fn find(&self, id: EndpointId) -> Option<&(Endpoint, Queue)> {
        self.endpoints
            .iter()
            .find(|(endpoint, _)| endpoint.id == id)
    }

    /// What the meta group should know of the endpoints.
    #[must_use]
    pub fn subscription(&self) -> Subscription {
        let kinds = self
            .endpoints
            .iter()
            .flat_map(|(endpoint, _)| endpoint.kinds.iter());
        Subscription {
            version: self.version,
            kinds: kinds.collect(),
        }
    }

    /// Whether an endpoint wants marks or invoices.
    #[must_use]
    pub fn wants_billing(&self) -> bool {
        let kinds = self.subscription().kinds;
        kinds.contains(WebhookKind::UsageMark) || kinds.contains(WebhookKind::InvoiceClosed)
    }

    /// What a backup keeps. `None` without endpoints.
    #[must_use]
    pub fn into_backup(self) -> Option<WebhookBackup> {
        (!self.endpoints.is_empty()).then(|| WebhookBackup {
            endpoints: self
                .endpoints
                .into_iter()
                .map(|(endpoint, _)| endpoint)
                .collect(),
            announced: self.announced,
        })
    }

    fn push(&mut self, state: &mut impl StateWrite, event: &WebhookEvent, now: UnixMillis) {
        for (endpoint, queue) in &mut self.endpoints {
            if endpoint.kinds.contains(event.kind) {
                queue.push(state, event, now);
            }
        }
    }

    fn purge(&mut self, state: &mut impl StateWrite) -> Result<(), StateError> {
        if let Some(queue) = self.removed.last_mut()
            && queue.purge(state)?
        {
            self.removed.pop();
        }
        Ok(())
    }
}

/// Queues each event for the endpoints that want its kind. The calling command must name the tenant among
/// [`Applied::active_tenants`](super::Applied::active_tenants), by which the sender finds the events.
///
/// # Errors
/// When the state cannot be read.
pub fn enqueue(
    state: &mut impl StateWrite,
    tenant: TenantId,
    events: &[WebhookEvent],
    now: UnixMillis,
) -> Result<(), StateError> {
    let mut webhooks = TenantWebhooks::load(state, tenant)?;
    if !webhooks.endpoints.is_empty() && !events.is_empty() {
        for event in events {
            webhooks.push(state, event, now);
        }
        webhooks.put(state, tenant);
    }
    Ok(())
}

/// An endpoint's deliveries that have ended last and those that are due first, at most [`MAX_LISTED`] of each. The
/// newest event is first.
///
/// # Errors
/// When the state cannot be read.
pub fn deliveries(
    state: &impl StateRead,
    tenant: TenantId,
    endpoint: EndpointId,
) -> Result<Vec<DeliveryReport>, StateError> {
    match TenantWebhooks::load(state, tenant)?.find(endpoint) {
        Some((_, queue)) => queue.reports(state),
        None => Ok(Vec::new()),
    }
}

/// The tenants that have or had endpoints in this shard, in order after `after`, at most `limit`.
///
/// # Errors
/// When the state cannot be read.
pub fn tenants_with_webhooks(
    state: &impl StateRead,
    after: Option<TenantId>,
    limit: usize,
) -> Result<Vec<TenantId>, StateError> {
    let from = TenantId(after.map_or(0, |tenant| tenant.0.saturating_add(1)));
    let rows = state.scan(&Key::Webhooks(from), limit)?.into_iter();
    let tenants = rows.map_while(|(key, _)| {
        let Key::Webhooks(tenant) = key else {
            return None;
        };
        Some(tenant)
    });
    Ok(tenants.collect())
}

/// Removes an erased tenant's endpoints and a part of their queues. [`Key::Webhooks`] goes last.
pub(super) fn remove_first_of_tenant(
    state: &mut impl StateWrite,
    tenant: TenantId,
) -> Result<(), StateError> {
    let Some(mut webhooks): Option<TenantWebhooks> = state::load(state, &Key::Webhooks(tenant))?
    else {
        return Ok(());
    };
    webhooks
        .removed
        .extend(webhooks.endpoints.drain(..).map(|(_, queue)| queue));
    webhooks.purge(state)?;
    if webhooks.removed.is_empty() {
        state.delete(Key::Webhooks(tenant));
    } else {
        webhooks.put(state, tenant);
    }
    Ok(())
}

//! [`WebhookStore`]: the interface between the gateway and the webhook endpoints of tenants.

use async_trait::async_trait;

use crate::codec::Blob;
use crate::id::TenantId;
use crate::service::Failure;
use crate::shard::webhooks::{DeliveryReport, EndpointId, Target, TenantWebhooks, WebhookStep};

/// The webhooks of all tenants. Each call needs format 15 and the tenant's ledger region, and may fail like a session's
/// write or read ([`Failure`]).
#[async_trait]
pub trait WebhookStore: Send + Sync {
    /// A tenant's endpoints, with every change before the call.
    async fn load(&self, tenant: TenantId) -> Result<TenantWebhooks, Failure>;

    /// Like [`Self::load`], and waits until the nodes know which events the endpoints want. Otherwise they learn that
    /// within seconds, in which a new endpoint misses events.
    async fn announce(&self, tenant: TenantId) -> Result<TenantWebhooks, Failure>;

    /// Changes a tenant's endpoints.
    async fn apply(&self, tenant: TenantId, step: WebhookStep) -> Result<(), Failure>;

    /// See [`deliveries`](crate::shard::webhooks::deliveries).
    async fn deliveries(
        &self,
        tenant: TenantId,
        endpoint: EndpointId,
    ) -> Result<Vec<DeliveryReport>, Failure>;

    /// Seals the target of a new endpoint.
    async fn seal(&self, tenant: TenantId, target: &Target) -> Result<Blob, Failure>;

    /// Opens targets, in their order.
    async fn open(&self, tenant: TenantId, sealed: Vec<Blob>) -> Result<Vec<Target>, Failure>;
}

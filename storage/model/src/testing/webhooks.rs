//! The webhook endpoints of [`MemoryTenancy`]. Their targets are not encrypted.

use async_trait::async_trait;

use super::MemoryTenancy;
use crate::codec::{self, Blob};
use crate::id::TenantId;
use crate::service::Failure;
use crate::shard::webhooks::{
    self, DeliveryReport, EndpointId, Target, TenantWebhooks, WebhookStep,
};
use crate::shard::{BillingStep, Command};
use crate::tenant::WebhookStore;

#[async_trait]
impl WebhookStore for MemoryTenancy {
    async fn load(&self, tenant: TenantId) -> Result<TenantWebhooks, Failure> {
        self.with(|state, _| TenantWebhooks::load(&state.shard, tenant))
            .map_err(|_never| Failure::Damaged)
    }

    async fn announce(&self, tenant: TenantId) -> Result<TenantWebhooks, Failure> {
        self.load(tenant).await
    }

    async fn apply(&self, tenant: TenantId, step: WebhookStep) -> Result<(), Failure> {
        let command = Command::Billing(BillingStep::Webhooks(tenant, Box::new(step)));
        self.with(|state, now| state.apply(now, command)).map(drop)
    }

    async fn deliveries(
        &self,
        tenant: TenantId,
        endpoint: EndpointId,
    ) -> Result<Vec<DeliveryReport>, Failure> {
        self.with(|state, _| webhooks::deliveries(&state.shard, tenant, endpoint))
            .map_err(|_never| Failure::Damaged)
    }

    async fn seal(&self, _: TenantId, target: &Target) -> Result<Blob, Failure> {
        Ok(Blob(codec::encode(target)))
    }

    async fn open(&self, _: TenantId, sealed: Vec<Blob>) -> Result<Vec<Target>, Failure> {
        let open = |sealed: &Blob| codec::decode(&sealed.0).map_err(|_never| Failure::Damaged);
        sealed.iter().map(open).collect()
    }
}

//! Reads and changes the endpoints of tenants, from any node.
//!
//! The ledger changes first, and then the meta group learns which kinds of events the tenant wants. If a node stops
//! between the two, the ledger's leader does the rest ([`Endpoints::finish_changes`]).

use std::sync::Arc;

use async_trait::async_trait;
use bincode::{Decode, Encode};
use futures::future::BoxFuture;
use interface::{Failure, Refused};
use model::codec::Blob;
use model::format::Format;
use model::id::{GroupId, TenantId};
use model::meta::TenantCommand;
use model::meta::subscriptions::Subscription;
use model::shard::webhooks::{
    self, DeliveryReport, EndpointId, Target, TenantWebhooks, WebhookBackup, WebhookStep,
};
use model::shard::{BillingStep, Command, Outcome, Rejection};
use model::tenant::WebhookStore;

use super::targets::{OpenTargetsQuery, SealTargetQuery};
use crate::core_parts::Core;
use crate::error::TryError;
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::regions::states::Regions;
use crate::routing::deadline::deadline_in;
use crate::routing::proposer::Proposer;
use crate::routing::router::Router;
use crate::routing::router::query::{GroupQuery, Queried};
use crate::tenancy::CHANGE_TIMEOUT;
use crate::tenancy::changes::Tenants;
use raft_api::shard::ShardGroup;

/// Most purges for a tenant in one visit. Each marks its ledger as changed, so another visit follows.
const MAX_PURGES: usize = 64;

/// Reads and changes the endpoints of tenants.
pub(crate) struct Endpoints {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    regions: Arc<Regions>,
    proposer: Arc<Proposer>,
    tenants: Arc<Tenants>,
}

fn fail(error: TryError) -> Failure {
    error.into_failure(false)
}

impl Endpoints {
    pub(crate) fn new(core: &Core, tenants: &Arc<Tenants>) -> Self {
        Self {
            node: Arc::clone(&core.node),
            router: Arc::clone(&core.router),
            regions: Arc::clone(&core.regions),
            proposer: Arc::clone(&core.proposer),
            tenants: Arc::clone(tenants),
        }
    }

    fn ledger(&self, tenant: TenantId) -> Result<GroupId, TryError> {
        self.node.needs_format(Format::WEBHOOKS)?;
        self.regions.ledger_of(&self.node.links()?, tenant)
    }

    fn directory(&self, tenant: TenantId) -> Result<GroupId, TryError> {
        self.node.needs_format(Format::WEBHOOKS)?;
        self.regions.keys_group(tenant)
    }

    fn read(&self, tenant: TenantId) -> BoxFuture<'_, Result<TenantWebhooks, TryError>> {
        Box::pin(async move {
            let (ledger, deadline) = (self.ledger(tenant)?, deadline_in(CHANGE_TIMEOUT));
            self.router
                .query(ledger, EndpointsQuery(tenant), deadline)
                .await
        })
    }

    fn open_targets(
        &self,
        tenant: TenantId,
        sealed: Vec<Blob>,
    ) -> BoxFuture<'_, Result<Option<Vec<Target>>, TryError>> {
        Box::pin(async move {
            let (directory, deadline) = (self.directory(tenant)?, deadline_in(CHANGE_TIMEOUT));
            self.router
                .query(directory, OpenTargetsQuery(tenant, sealed), deadline)
                .await
        })
    }

    /// Has the tenant's ledger apply a step.
    pub(crate) fn propose(
        &self,
        tenant: TenantId,
        step: WebhookStep,
    ) -> BoxFuture<'_, Result<(), TryError>> {
        Box::pin(async move {
            let (ledger, deadline) = (self.ledger(tenant)?, deadline_in(CHANGE_TIMEOUT));
            let command = Command::Billing(BillingStep::Webhooks(tenant, Box::new(step)));
            match self
                .proposer
                .propose_to_group(ledger, &command, deadline)
                .await
            {
                Ok(Outcome::Done { .. }) => Ok(()),
                Ok(Outcome::Rejected(Rejection::NotFound)) => Err(Refused::NotFound.into()),
                Ok(Outcome::Rejected(Rejection::Erased)) => Err(Refused::Erased.into()),
                Ok(Outcome::Rejected(Rejection::Invalid(why))) => Err(Refused::Invalid(why).into()),
                // The error of the last try says nothing about an earlier one.
                _ => Err(TryError::Unknown),
            }
        })
    }

    /// Tells the meta group what a tenant's endpoints want, unless it knows.
    async fn subscribe(&self, tenant: TenantId, wanted: Subscription) -> Result<(), TryError> {
        if self
            .node
            .read_meta(|view| Subscription::load(view, tenant))?
            .version
            < wanted.version
        {
            Box::pin(
                self.tenants
                    .change_meta(TenantCommand::Subscribe(tenant, wanted)),
            )
            .await?;
        }
        Ok(())
    }

    /// For a ledger that this node leads: removes queues of removed endpoints, and updates the meta group.
    pub(crate) async fn finish_changes(
        &self,
        group: &Arc<dyn ShardGroup>,
        tenant: TenantId,
    ) -> Result<(), TryError> {
        let mut webhooks = TenantWebhooks::load(&View::of(group)?, tenant)?;
        for _ in 0..MAX_PURGES {
            if webhooks.removed.is_empty() {
                break;
            }
            self.propose(tenant, WebhookStep::Purge).await?;
            webhooks = TenantWebhooks::load(&View::of(group)?, tenant)?;
        }
        self.subscribe(tenant, webhooks.subscription()).await
    }

    /// Restores a tenant's endpoints. It is refused, with the reason, unless the tenant has them all afterwards.
    pub(crate) async fn restore(
        &self,
        tenant: TenantId,
        backup: WebhookBackup,
    ) -> Result<(), TryError> {
        self.node.meta()?.barrier(CHANGE_TIMEOUT).await?;
        let (ids, sealed): (Vec<_>, Vec<_>) = backup
            .endpoints
            .iter()
            .map(|endpoint| (endpoint.id, endpoint.target.clone()))
            .unzip();
        if self.open_targets(tenant, sealed).await?.is_none() {
            let why =
                "the tenant's name key in this cluster is missing, or is not that of the backup";
            return Err(Refused::Invalid(why.to_owned()).into());
        }
        self.propose(tenant, WebhookStep::Restore(backup)).await?;
        let webhooks = self.read(tenant).await?;
        self.subscribe(tenant, webhooks.subscription()).await?;
        if ids.iter().any(|id| webhooks.find(*id).is_none()) {
            let why = "the tenant has changed its endpoints in this cluster";
            return Err(Refused::Invalid(why.to_owned()).into());
        }
        Ok(())
    }
}

#[async_trait]
impl WebhookStore for Endpoints {
    async fn load(&self, tenant: TenantId) -> Result<TenantWebhooks, Failure> {
        self.read(tenant).await.map_err(fail)
    }

    async fn apply(&self, tenant: TenantId, step: WebhookStep) -> Result<(), Failure> {
        self.propose(tenant, step).await.map_err(fail)
    }

    async fn announce(&self, tenant: TenantId) -> Result<TenantWebhooks, Failure> {
        let webhooks = self.read(tenant).await.map_err(fail)?;
        self.subscribe(tenant, webhooks.subscription())
            .await
            .map_err(fail)?;
        Ok(webhooks)
    }

    async fn deliveries(
        &self,
        tenant: TenantId,
        endpoint: EndpointId,
    ) -> Result<Vec<DeliveryReport>, Failure> {
        let (ledger, query) = (
            self.ledger(tenant).map_err(fail)?,
            DeliveriesQuery(tenant, endpoint),
        );
        self.router
            .query(ledger, query, deadline_in(CHANGE_TIMEOUT))
            .await
            .map_err(fail)
    }

    async fn seal(&self, tenant: TenantId, target: &Target) -> Result<Blob, Failure> {
        let directory = self.directory(tenant).map_err(fail)?;
        let query = SealTargetQuery(tenant, target.clone());
        self.router
            .query(directory, query, deadline_in(CHANGE_TIMEOUT))
            .await
            .map_err(fail)
    }

    async fn open(&self, tenant: TenantId, sealed: Vec<Blob>) -> Result<Vec<Target>, Failure> {
        self.open_targets(tenant, sealed)
            .await
            .map_err(fail)?
            .ok_or(Failure::Damaged)
    }
}

/// A tenant's endpoints. Since format 15.
#[derive(Encode, Decode)]
pub(crate) struct EndpointsQuery(TenantId);

impl GroupQuery for EndpointsQuery {
    const NUMBER: u8 = 50;
    type Answer = TenantWebhooks;
    type Part = LocalNode;

    fn records_of(&self) -> Option<TenantId> {
        Some(self.0)
    }

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        Ok(TenantWebhooks::load(&at.view, self.0)?)
    }
}

/// The last and the next deliveries of an endpoint. Since format 15.
#[derive(Encode, Decode)]
pub(crate) struct DeliveriesQuery(TenantId, EndpointId);

impl GroupQuery for DeliveriesQuery {
    const NUMBER: u8 = 51;
    type Answer = Vec<DeliveryReport>;
    type Part = LocalNode;

    fn records_of(&self) -> Option<TenantId> {
        Some(self.0)
    }

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        Ok(webhooks::deliveries(&at.view, self.0, self.1)?)
    }
}

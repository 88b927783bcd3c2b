//! Changes tenants and plans in the meta group.

use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use interface::Refused;
use model::format::Format;
use model::id::{RegionId, RequestId, TenantId};
use model::meta::{self, MetaCommand, MetaOutcome, TenantChange, TenantCommand};
use model::tenant::replication::ReplicationMode;
use model::tenant::service::Propagation;
use model::tenant::{Tenant, is_title};

use super::CHANGE_TIMEOUT;
use super::identify::Authenticator;
use super::names::{NamesQuery, SEAL_TIMEOUT, SealedNames, invalid_title};
use crate::core_parts::Core;
use crate::encryption::secret::random;
use crate::error::{NotReadyReason, TryError};
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::routing::router::Router;
use crate::routing::router::query::{CONFIRM_TIMEOUT, NodeRequest};
use crate::tenancy::storage_limits::StorageLimits;
use raft_api::shard::ProposeError;

/// Makes and changes tenants and plans.
pub(crate) struct Tenants {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    storage_limits: Arc<StorageLimits>,
    authenticator: Arc<Authenticator>,
    sealed_names: Arc<SealedNames>,
}

impl Tenants {
    pub(crate) fn new(
        core: &Core,
        authenticator: &Arc<Authenticator>,
        sealed_names: &Arc<SealedNames>,
    ) -> Self {
        Self {
            node: Arc::clone(&core.node),
            router: Arc::clone(&core.router),
            storage_limits: Arc::clone(&core.storage_limits),
            authenticator: Arc::clone(authenticator),
            sealed_names: Arc::clone(sealed_names),
        }
    }

    /// Makes a tenant. A title is sealed under the tenant's number, which does not exist before. So the title of a
    /// pinned tenant is set by a second change.
    pub(crate) async fn make_tenant(
        &self,
        name: String,
        title: String,
        plan: String,
        regions: Vec<RegionId>,
    ) -> Result<Tenant, TryError> {
        if regions.is_empty() && self.node.writes_format(Format::PLAN_COPIES)? {
            let make = TenantCommand::CreateIn {
                request: RequestId(random()),
                name,
                title,
                plan,
                region: self.node.region,
            };
            return self.changed_tenant(make).await;
        }
        let seals = self.node.writes_format(Format::SEALED_NAMES)?;
        // The tenant's name is known everywhere, so a title that equals it need not be sealed.
        let ledger_region = regions.first().filter(|_| seals && title != name).copied();
        let first_title = if ledger_region.is_some() {
            &name
        } else {
            &title
        };
        let spans_regions = regions.len() >= model::rebalance::REPLICAS
            && self.node.writes_format(Format::RECORD_GROUPS)?;
        let make = TenantCommand::Create {
            request: RequestId(random()),
            title: first_title.clone(),
            name,
            plan,
            regions,
        };
        let Some(ledger_region) = ledger_region else {
            return self.changed_tenant(make).await;
        };
        if !is_title(&title) {
            return Err(invalid_title());
        }
        self.check_change(&make).await?;
        // An empty query first: no tenant is made while its title could not be sealed.
        let nothing = NamesQuery {
            tenant: TenantId::OPERATOR,
            seal: false,
            names: Vec::new(),
        };
        if !spans_regions {
            self.sealed_names
                .convert_names(
                    model::placement::directory_group(ledger_region),
                    nothing,
                    SEAL_TIMEOUT,
                )
                .await?;
        }
        let tenant = self.changed_tenant(make).await?.id;
        let change = TenantChange::Title(title);
        let titled = async {
            let change = TenantCommand::Change { tenant, change };
            let change = self.sealed_names.with_stored_names(change).await?;
            self.changed_tenant(change).await
        };
        // The tenant exists, whatever becomes of its title.
        titled.await.map_err(|_failure| TryError::Unknown)
    }

    /// Refuses what the cluster's format cannot do. Before format 15, a region drops its copies as soon as a tenant leaves it,
    /// so the loss of another one could lose acknowledged writes.
    async fn check_format(&self, command: &TenantCommand) -> Result<(), TryError> {
        self.node.needs_format(command.format())?;
        let (tenant, changes) = if let TenantCommand::Change { tenant, change } = command {
            (tenant, std::slice::from_ref(change))
        } else if let TenantCommand::ChangeAll { tenant, changes } = command {
            (tenant, changes.as_slice())
        } else {
            return Ok(());
        };
        if self.node.writes_format(Format::RECORD_GROUPS)?
            || !changes
                .iter()
                .any(|change| matches!(change, TenantChange::Regions(_)))
        {
            return Ok(());
        }
        self.node.meta()?.barrier(CHANGE_TIMEOUT).await?;
        let Some(tenant) = self
            .node
            .tenant(*tenant)?
            .filter(|tenant| tenant.replication.mode != ReplicationMode::None)
        else {
            return Ok(());
        };
        let moves = changes.iter().any(|change| matches!(change, TenantChange::Regions(regions) if *regions != tenant.residency.allowed));
        let ends_copies = changes.iter().any(|change| matches!(change, TenantChange::Replication(copies) if copies.mode == ReplicationMode::None));
        if moves
            && !ends_copies
            && self
                .node
                .read_meta(|view| meta::refusal(view, command))?
                .is_none()
        {
            self.node.needs_format(Format::RECORD_GROUPS)?;
        }
        Ok(())
    }

    /// Refuses a change of tenants or plans that the meta group would refuse. This node's copy may be behind, so it is
    /// brought up to date before it refuses anything.
    pub(crate) async fn check_change(&self, command: &TenantCommand) -> Result<(), TryError> {
        self.check_format(command).await?;
        let refusal = |view: &View| meta::refusal(view, command);
        if self.node.read_meta(refusal)?.is_none() {
            return Ok(());
        }
        self.node.meta()?.barrier(CHANGE_TIMEOUT).await?;
        match self.node.read_meta(refusal)? {
            Some(why) => Err(Refused::Invalid(why.to_owned()).into()),
            None => Ok(()),
        }
    }

    /// Changes tenants or plans. When this returns, every node that can be reached has the change.
    pub(crate) async fn change_meta(
        &self,
        command: TenantCommand,
    ) -> Result<MetaOutcome, TryError> {
        self.check_format(&command).await?;
        let meta = self.node.meta()?;
        let outcome = meta.change(MetaCommand::Tenants(command)).await;
        let outcome = outcome.map_err(|error| match error {
            ProposeError::Unknown => TryError::Unknown,
            error => error.into(),
        })?;
        if let MetaOutcome::Refused(reason) = outcome {
            return Err(Refused::Invalid(reason).into());
        }
        // This includes the node's own copy: the next request may come here.
        self.sync_all().await;
        Ok(outcome)
    }

    /// Changes a tenant, and returns its new record.
    pub(crate) async fn changed_tenant(&self, command: TenantCommand) -> Result<Tenant, TryError> {
        let MetaOutcome::Tenant(id) = self.change_meta(command).await? else {
            return Err(TryError::Unknown);
        };
        let tenant = self.node.tenant(id)?;
        tenant.ok_or(TryError::NotReady(NotReadyReason::Stale))
    }

    /// Has every node that can be reached bring its copies of tenants and keys up to date.
    pub(super) async fn sync_all(&self) -> Propagation {
        self.router
            .notify_all(self, &SyncCopies(CONFIRM_TIMEOUT))
            .await
    }
}

/// Has the node bring its copies of tenants and API keys up to date, within this time.
#[derive(Encode, Decode)]
pub(crate) struct SyncCopies(pub(crate) Duration);

impl NodeRequest for SyncCopies {
    const NUMBER: u8 = 0;
    type Part = Tenants;

    async fn answer(&self, tenants: &Tenants) -> Result<u32, TryError> {
        let timeout = self.0.min(CONFIRM_TIMEOUT);
        let (meta, directory) = (tenants.node.meta()?, tenants.node.directory()?);
        let (meta, directory) = tokio::join!(meta.barrier(timeout), directory.barrier(timeout));
        tenants.authenticator.identities.clear();
        tenants.storage_limits.stored_bytes.invalidate_limits();
        meta?;
        directory?;
        Ok(0)
    }
}

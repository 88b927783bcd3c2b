//! Implements [`Tenancy`] over the groups: tenants and plans are in the meta group, API keys in the region's directory,
//! and usage in the shards and each tenant's ledger.
//!
//! | file | what |
//! |---|---|
//! | `identify.rs` | what a key permits, from this node's own copies |
//! | `remote_keys.rs` | keys that are stored in other regions only |
//! | `keys.rs` | makes, replaces and revokes keys, and tells every node |
//! | `names/` | names of pinned tenants, which are stored sealed |
//! | `usage.rs` | usage, corrections, audit logs, and grants of daily calls |
//! | `analytics.rs` | statistics of a tenant's sessions |
//! | `delivery.rs` | brings activations to the ledgers, and revocations of keys into the logs |
//! | `sink.rs` | the ledger records that a usage sink lacks |

mod analytics;
mod delivery;
mod identify;
mod keys;
mod names;
mod remote_keys;
mod sink;
#[cfg(test)]
mod tests;
mod usage;

use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use model::calendar::{Day, Month};
use model::id::{RegionId, TenantId};
use model::meta::{self, MetaCommand, MetaOutcome, TenantChange, TenantCommand, tenants};
use model::service::{Failure, Receipt, Refused};
use model::shard::{
    AuditEvent, AuditRecord, CallCounts, LedgerHead, LedgerRecord, MonthTotal, Report,
};
use model::tenant::analytics::SessionAnalytics;
use model::tenant::service::{CallGrant, DayUsage, KeyLookup, NewKey, Propagation, Tenancy};
use model::tenant::{ApiKey, KeyHash, KeyId, Plan, Plans, Retention, Tenant};

use crate::error::{NotReadyReason, TryError};
use crate::view::View;
use crate::wire::NodeRequest;
use crate::{Inner, Service};
use raft::shard::{MetaGroup, ProposeError};

pub(super) use delivery::PendingActivations;
pub(super) use identify::Identities;
pub(super) use names::erasure_of_names;
pub(super) use remote_keys::{RemoteKeyCache, api_keys_of};
pub use sink::UnsentLedger;

/// How long a change of tenants or keys is tried.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(8);
/// How long another node has to confirm a change.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(800);

fn fail(error: TryError) -> Failure {
    error.into_failure(false)
}

impl Inner {
    pub(crate) fn meta(&self) -> Result<std::sync::Arc<dyn MetaGroup>, TryError> {
        let meta = self.links()?.directory.meta();
        meta.ok_or(TryError::NotReady(NotReadyReason::Starting))
    }

    /// Reads this node's copy of the meta group's state.
    pub(crate) fn read_meta<T>(
        &self,
        query: impl FnOnce(&View) -> Result<T, model::state::StateError>,
    ) -> Result<T, TryError> {
        let view = self.meta()?.view();
        let view = view.map_err(|_closed| TryError::NotReady(NotReadyReason::Stale))?;
        Ok(query(&View::from(view))?)
    }

    /// Refuses a change of tenants or plans that the meta group would refuse. This node's copy may be behind, so it is
    /// brought up to date before it refuses anything.
    async fn check_change(&self, command: &TenantCommand) -> Result<(), TryError> {
        let refusal = |view: &View| meta::refusal(view, command);
        if self.read_meta(refusal)?.is_none() {
            return Ok(());
        }
        self.meta()?.barrier(CHANGE_TIMEOUT).await?;
        match self.read_meta(refusal)? {
            Some(why) => Err(Refused::Invalid(why.to_owned()).into()),
            None => Ok(()),
        }
    }

    /// Changes tenants or plans. When this returns, every node that can be reached has the change.
    async fn change_meta(&self, command: TenantCommand) -> Result<MetaOutcome, TryError> {
        self.needs_format(command.format())?;
        let meta = self.meta()?;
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
    async fn changed_tenant(&self, command: TenantCommand) -> Result<Tenant, TryError> {
        let MetaOutcome::Tenant(id) = self.change_meta(command).await? else {
            return Err(TryError::Unknown);
        };
        let tenant = self.read_meta(|view| tenants::load(view, id))?;
        tenant.ok_or(TryError::NotReady(NotReadyReason::Stale))
    }
}

#[async_trait]
impl Tenancy for Service {
    fn identify(&self, hash: &KeyHash) -> KeyLookup {
        self.inner.identify(hash)
    }

    fn own_retention(&self) -> Retention {
        self.inner.own_retention()
    }

    async fn identify_in(&self, region: RegionId, hash: &KeyHash) -> KeyLookup {
        self.inner.identify_in(region, hash).await
    }

    async fn identify_id(
        &self,
        region: Option<RegionId>,
        tenant: TenantId,
        key: KeyId,
    ) -> KeyLookup {
        self.inner.identify_id(region, tenant, key).await
    }

    fn copy_age(&self) -> Option<Duration> {
        self.inner.metadata_age()
    }

    fn plans(&self) -> Result<Plans, Failure> {
        self.inner.read_meta(Plans::load).map_err(fail)
    }

    async fn check_change(&self, command: &TenantCommand) -> Result<(), Failure> {
        let command = self.inner.with_stored_names(command.clone()).await;
        let checked = self.inner.check_change(&command.map_err(fail)?).await;
        checked.map_err(fail)
    }

    async fn put_plan(&self, name: String, plan: Plan) -> Result<(), Failure> {
        let command = TenantCommand::PutPlan { name, plan };
        self.inner
            .change_meta(command)
            .await
            .map(drop)
            .map_err(fail)
    }

    async fn tenants(&self, after: Option<TenantId>, limit: usize) -> Result<Vec<Tenant>, Failure> {
        let found = self
            .inner
            .read_meta(|view| tenants::tenants_after(view, after, limit));
        let found = found.map_err(fail)?.into_iter();
        Ok(join_all(found.map(|tenant| self.inner.open_tenant(tenant))).await)
    }

    async fn tenant(&self, tenant: TenantId) -> Result<Option<Tenant>, Failure> {
        let found = self.inner.read_meta(|view| tenants::load(view, tenant));
        self.inner.open_found(found).await.map_err(fail)
    }

    fn stored_tenant(&self, tenant: TenantId) -> Result<Option<Tenant>, Failure> {
        let query = |view: &View| tenants::load(view, tenant);
        self.inner.read_meta(query).map_err(fail)
    }

    async fn tenant_named(&self, name: &str) -> Result<Option<Tenant>, Failure> {
        let found = self
            .inner
            .read_meta(|view| tenants::tenant_named(view, name));
        self.inner.open_found(found).await.map_err(fail)
    }

    async fn make_tenant(
        &self,
        name: String,
        title: String,
        plan: String,
        regions: Vec<RegionId>,
    ) -> Result<Tenant, Failure> {
        let made = self.inner.make_tenant(name, title, plan, regions).await;
        Ok(self.inner.open_tenant(made.map_err(fail)?).await)
    }

    async fn change_tenant(
        &self,
        tenant: TenantId,
        change: TenantChange,
    ) -> Result<Tenant, Failure> {
        let moves = matches!(
            change,
            TenantChange::Regions(_) | TenantChange::Replication(_)
        );
        let erases = matches!(change, TenantChange::Erase);
        let command = TenantCommand::Change { tenant, change };
        let command = self.inner.with_stored_names(command).await;
        let changed = self.inner.changed_tenant(command.map_err(fail)?).await;
        let changed = changed.map_err(fail)?;
        if moves {
            // Nodes that do not receive this check by themselves, later.
            self.inner.notify_all(&NodeRequest::ResidencyChanged).await;
        }
        if erases {
            self.inner.notify_all(&NodeRequest::KeysChanged).await;
        }
        Ok(self.inner.open_tenant(changed).await)
    }

    async fn keys(&self, tenant: TenantId) -> Result<Vec<ApiKey>, Failure> {
        let keys = self.inner.keys(tenant).await.map_err(fail)?;
        let mut keys: Vec<ApiKey> = keys.into_iter().map(|(_, key)| key).collect();
        self.inner.open_keys(tenant, &mut keys).await;
        Ok(keys)
    }

    async fn check_session_key(&self, tenant: TenantId) -> Result<(), Failure> {
        let checked = self.inner.check_session_key(tenant).await;
        checked.map_err(fail)
    }

    async fn make_key(&self, key: NewKey) -> Result<(ApiKey, Propagation), Failure> {
        self.inner.make_key(key).await.map_err(fail)
    }

    async fn replace_key(
        &self,
        tenant: TenantId,
        old: KeyId,
        new: KeyId,
        hash: KeyHash,
        grace: Duration,
    ) -> Result<(ApiKey, Propagation), Failure> {
        self.inner
            .replace_key(tenant, old, new, hash, grace)
            .await
            .map_err(fail)
    }

    async fn revoke_key(&self, tenant: TenantId, key: KeyId) -> Result<Propagation, Failure> {
        self.inner.revoke_key(tenant, key).await.map_err(fail)
    }

    async fn month(&self, tenant: TenantId, month: Month) -> Result<MonthTotal, Failure> {
        self.inner.month(tenant, month).await.map_err(fail)
    }

    async fn daily_figures(
        &self,
        tenant: TenantId,
        from: Day,
        to: Day,
    ) -> Result<Vec<DayUsage>, Failure> {
        self.inner.days(tenant, from, to).await.map_err(fail)
    }

    async fn records(
        &self,
        tenant: TenantId,
        after: u64,
        limit: usize,
    ) -> Result<(Vec<LedgerRecord>, LedgerHead), Failure> {
        self.inner.records(tenant, after, limit).await.map_err(fail)
    }

    async fn correct(
        &self,
        tenant: TenantId,
        id: [u8; 16],
        micro_dollars: i64,
        text: String,
    ) -> Result<(), Failure> {
        self.inner
            .correct(tenant, id, micro_dollars, text)
            .await
            .map_err(fail)
    }

    async fn grant_calls(&self, tenant: TenantId, limit: u32) -> Result<CallGrant, Failure> {
        self.inner.allow(tenant, limit).await.map_err(fail)
    }

    async fn audit(&self, tenant: TenantId, mut act: AuditEvent) -> Result<(), Failure> {
        act.actor = self.inner.open_author(tenant, act.actor).await;
        self.inner.audit(tenant, act).await.map_err(fail)
    }

    async fn audit_records(
        &self,
        tenant: TenantId,
        after: u64,
        limit: usize,
    ) -> Result<(Vec<AuditRecord>, LedgerHead), Failure> {
        let audited = self.inner.audited(tenant, after, limit);
        audited.await.map_err(fail)
    }

    async fn removed_audit_records(&self, tenant: TenantId) -> Result<LedgerHead, Failure> {
        self.inner.audit_ended(tenant).await.map_err(fail)
    }

    async fn report(&self, report: Report) -> Result<(), Failure> {
        self.inner.report(report).await.map_err(fail)
    }

    async fn daily_calls(
        &self,
        tenant: TenantId,
        from: Day,
        to: Day,
    ) -> Result<Vec<(Day, CallCounts)>, Failure> {
        self.inner.calls(tenant, from, to).await.map_err(fail)
    }

    async fn failed_minutes(
        &self,
        tenant: TenantId,
        month: Month,
    ) -> Result<Vec<(u32, u64, u64)>, Failure> {
        self.inner.bad_minutes(tenant, month).await.map_err(fail)
    }

    async fn erased(&self, tenant: TenantId) -> Result<Receipt, Failure> {
        let receipt = self.inner.receipt(tenant, None).await.map_err(fail)?;
        Ok(receipt.unwrap_or_default())
    }

    async fn rotate_keys(&self, tenant: TenantId) -> Result<(), Failure> {
        self.inner.rotate_tenant_keys(tenant).await.map_err(fail)
    }

    async fn old_keys(&self, tenant: TenantId) -> Result<(u64, u64), Failure> {
        self.inner.old_tenant_keys(tenant).await.map_err(fail)
    }

    async fn analytics(&self, tenant: TenantId) -> Result<SessionAnalytics, Failure> {
        self.inner.analytics(tenant).await.map_err(fail)
    }
}

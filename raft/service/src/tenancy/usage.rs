//! Usage of tenants: ledgers, days, corrections, audit logs, and grants of daily calls.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bincode::{Decode, Encode};
use futures::future::{join_all, try_join_all};
use interface::Refused;
use model::calendar::{Day, Month};
use model::format::Format;
use model::id::{RegionId, TenantId};
use model::meta::history;
use model::shard::{
    AuditEvent, AuditRecord, CallCounts, CallRequest, CallsByRegion, Command, LedgerHead,
    LedgerRecord, Outcome, RecordSources, RefusedEvent, Rejection,
};
use model::tenant::DayUsage;
use model::tenant::analytics::SessionAnalytics;
use model::tenant::service::{CallGrant, HeldCalls};
use tokio::time::Instant;

use super::CHANGE_TIMEOUT;
use super::analytics::AnalyticsQuery;
use super::identify::Authenticator;
use super::usage_queries::{
    AuditQuery, AuditRemovedQuery, BadMinutesQuery, CallsQuery, DaysQuery, RecordsQuery,
    RefusedQuery, RegionCallsQuery, SourcesQuery,
};
use crate::billing::activations::Activations;
use crate::billing::ledgers::Ledgers;
use crate::billing::spending_caps::SpendingCaps;
use crate::core_parts::Core;
use crate::error::{NotReadyReason, TryError};
use crate::node::local_node::LocalNode;
use crate::regions::homes::Homes;
use crate::regions::states::Regions;
use crate::routing::proposer::Proposer;
use crate::routing::retry::with_present_tables;
use crate::routing::router::Router;
use crate::routing::router::query::{GroupQuery, NodeRequest};
use crate::routing::shards::Shard;

/// Most records in one answer.
const MAX_RECORDS: usize = 1000;

/// Books and reads tenants' usage and audit logs.
pub(crate) struct Usage {
    pub(super) node: Arc<LocalNode>,
    pub(super) router: Arc<Router>,
    pub(super) regions: Arc<Regions>,
    pub(super) homes: Arc<Homes>,
    pub(super) activations: Arc<Activations>,
    pub(super) proposer: Arc<Proposer>,
    pub(super) ledgers: Arc<Ledgers>,
    pub(super) spending_caps: Arc<SpendingCaps>,
    pub(super) authenticator: Arc<Authenticator>,
    /// The gateway's granted calls of tenants with a daily limit.
    pub(crate) allowances: OnceLock<Arc<dyn HeldCalls>>,
}

impl Usage {
    pub(crate) fn new(core: &Core, authenticator: &Arc<Authenticator>) -> Self {
        Self {
            node: Arc::clone(&core.node),
            router: Arc::clone(&core.router),
            regions: Arc::clone(&core.regions),
            homes: Arc::clone(&core.homes),
            activations: Arc::clone(&core.activations),
            proposer: Arc::clone(&core.proposer),
            ledgers: Arc::clone(&core.ledgers),
            spending_caps: Arc::clone(&core.spending_caps),
            authenticator: Arc::clone(authenticator),
            allowances: OnceLock::new(),
        }
    }

    pub(crate) async fn records(
        &self,
        tenant: TenantId,
        after: u64,
        limit: usize,
    ) -> Result<(Vec<LedgerRecord>, LedgerHead), TryError> {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let ledger = self.ledgers.book_all(tenant, deadline).await?;
        let limit = limit.min(MAX_RECORDS);
        let query = RecordsQuery {
            tenant,
            after,
            limit,
        };
        self.router.query(ledger, query, deadline).await
    }

    /// See [`model::tenant::service::Tenancy::daily_figures`].
    pub(crate) async fn days(
        &self,
        tenant: TenantId,
        from: Day,
        to: Day,
    ) -> Result<BTreeMap<RegionId, Option<Vec<DayUsage>>>, TryError> {
        let regions = self
            .ask_shards(tenant, DaysQuery { tenant, from, to })
            .await?;
        let rows = |days: Vec<_>| {
            days.into_iter()
                .map(|(day, figures)| DayUsage { day, figures })
                .collect()
        };
        let sum = |shards: Vec<_>| {
            let shards: Vec<Vec<DayUsage>> = shards.into_iter().map(rows).collect();
            DayUsage::sum(&shards, from)
        };
        Ok(regions
            .into_iter()
            .map(|(region, shards)| (region, shards.map(sum)))
            .collect())
    }

    /// The answers of all shards that may have sessions of a tenant, by region. `None` if one of its shards is away.
    async fn ask_shards<Q: GroupQuery<Part = LocalNode> + Copy>(
        &self,
        tenant: TenantId,
        query: Q,
    ) -> Result<BTreeMap<RegionId, Option<Vec<Q::Answer>>>, TryError> {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let ask = |shard: Shard| async move {
            let query = Box::pin(self.router.query(shard, query, deadline));
            let answer = self.ledgers.unless_away(shard.group, query).await?;
            Ok::<_, TryError>(shard.region().map(|region| (region, answer)))
        };
        let answers = with_present_tables(&self.node, deadline, || async {
            let (_, shards) = self.ledgers.ledger_and_shards(tenant)?;
            try_join_all(shards.into_iter().map(ask)).await
        })
        .await?;
        let mut regions: BTreeMap<RegionId, Vec<_>> = BTreeMap::new();
        for (region, answer) in answers.into_iter().flatten() {
            regions.entry(region).or_default().push(answer);
        }
        Ok(regions
            .into_iter()
            .map(|(region, answers)| (region, answers.into_iter().collect()))
            .collect())
    }

    /// Queries a tenant's ledger for something of format 14. Before that format, the answer is empty.
    async fn ask_ledger<Q>(&self, tenant: TenantId, query: Q) -> Result<Q::Answer, TryError>
    where
        Q: GroupQuery<Part = LocalNode, Answer: Default>,
    {
        if !self.node.writes_format(Format::LEDGER_EVENTS)? {
            return Ok(Q::Answer::default());
        }
        self.query_ledger(tenant, query).await
    }

    async fn query_ledger<Q>(&self, tenant: TenantId, query: Q) -> Result<Q::Answer, TryError>
    where
        Q: GroupQuery<Part = LocalNode>,
    {
        let (ledger, _) = self.ledgers.ledger_and_shards(tenant)?;
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        self.router.query(ledger, query, deadline).await
    }

    /// See [`model::tenant::service::Tenancy::calls_by_region`].
    pub(crate) async fn calls_by_region(
        &self,
        tenant: TenantId,
        from: Day,
        to: Day,
    ) -> Result<CallsByRegion, TryError> {
        self.ask_ledger(tenant, RegionCallsQuery(CallsQuery { tenant, from, to }))
            .await
    }

    /// See [`model::tenant::service::Tenancy::record_sources`].
    pub(crate) async fn record_sources(&self, tenant: TenantId) -> Result<RecordSources, TryError> {
        let current = self.node.read_meta(history::event_source)?;
        self.ask_ledger(tenant, SourcesQuery { tenant, current })
            .await
    }

    /// See [`model::tenant::service::Tenancy::refused_events`].
    pub(crate) async fn refused_events(
        &self,
        tenant: TenantId,
    ) -> Result<Vec<RefusedEvent>, TryError> {
        self.ask_ledger(tenant, RefusedQuery(tenant)).await
    }

    pub(crate) async fn correct(
        &self,
        tenant: TenantId,
        id: [u8; 16],
        micro_dollars: i64,
        text: String,
    ) -> Result<(), TryError> {
        let (ledger, _) = self.ledgers.ledger_and_shards(tenant)?;
        let correct = Command::Correct {
            tenant,
            id,
            micro_dollars,
            text,
        };
        match self
            .proposer
            .propose_to_group(ledger, &correct, Instant::now() + CHANGE_TIMEOUT)
            .await?
        {
            Outcome::Done { .. } if micro_dollars > 0 => {
                // The charge is booked. A repeated request takes the rights back.
                let taken = self.spending_caps.take_back_rights(tenant).await;
                taken.map_err(|_kept| TryError::Unknown)
            }
            Outcome::Done { .. } => Ok(()),
            Outcome::Rejected(Rejection::KeyReused) => Err(Refused::KeyReused.into()),
            Outcome::Rejected(Rejection::Invalid(why)) => Err(Refused::Invalid(why).into()),
            _ => Err(TryError::Unknown),
        }
    }

    /// See [`model::tenant::service::Tenancy::audit`].
    pub(crate) async fn audit(&self, tenant: TenantId, act: AuditEvent) -> Result<(), TryError> {
        let (ledger, _) = self.ledgers.ledger_and_shards(tenant)?;
        let command = Command::Audit(tenant, act);
        match self
            .proposer
            .propose_to_group(ledger, &command, Instant::now() + CHANGE_TIMEOUT)
            .await?
        {
            Outcome::Done { .. } => Ok(()),
            Outcome::Rejected(Rejection::Invalid(why)) => Err(Refused::Invalid(why).into()),
            _ => Err(TryError::Unknown),
        }
    }

    /// See [`model::tenant::service::Tenancy::audit_records`].
    pub(crate) async fn audited(
        &self,
        tenant: TenantId,
        after: u64,
        limit: usize,
    ) -> Result<(Vec<AuditRecord>, LedgerHead), TryError> {
        let limit = limit.min(MAX_RECORDS);
        let query = AuditQuery {
            tenant,
            after,
            limit,
        };
        self.query_ledger(tenant, query).await
    }

    /// See [`model::tenant::service::Tenancy::removed_audit_records`].
    pub(crate) async fn audit_ended(&self, tenant: TenantId) -> Result<LedgerHead, TryError> {
        if !self.node.writes_format(Format::BOUNDED_AUDIT_LOGS)? {
            return Ok(LedgerHead::default());
        }
        let query = AuditRemovedQuery(tenant);
        self.query_ledger(tenant, query).await
    }

    /// See [`model::tenant::service::Tenancy::daily_calls`].
    pub(crate) async fn calls(
        &self,
        tenant: TenantId,
        from: Day,
        to: Day,
    ) -> Result<Vec<(Day, CallCounts)>, TryError> {
        let query = CallsQuery { tenant, from, to };
        self.query_ledger(tenant, query).await
    }

    /// See [`model::tenant::service::Tenancy::failed_minutes`].
    pub(crate) async fn bad_minutes(
        &self,
        tenant: TenantId,
        month: Month,
    ) -> Result<Vec<(u32, u64, u64)>, TryError> {
        let query = BadMinutesQuery { tenant, month };
        self.query_ledger(tenant, query).await
    }

    pub(crate) async fn analytics(
        &self,
        tenant: TenantId,
    ) -> Result<BTreeMap<RegionId, SessionAnalytics>, TryError> {
        let regions = self.ask_shards(tenant, AnalyticsQuery(tenant)).await?;
        let sum = |(region, shards): (_, Option<Vec<SessionAnalytics>>)| {
            let shards = shards.ok_or(TryError::NotReady(NotReadyReason::Unreachable))?;
            let none = SessionAnalytics::default();
            Ok((region, shards.iter().fold(none, SessionAnalytics::merge)))
        };
        regions.into_iter().map(sum).collect()
    }

    /// See [`model::tenant::service::Tenancy::grant_calls`]. `limit` is the tenant's limit of calls in a day.
    pub(crate) async fn allow(&self, tenant: TenantId, limit: u32) -> Result<CallGrant, TryError> {
        let (ledger, _) = self.ledgers.ledger_and_shards(tenant)?;
        let links = self.node.links()?;
        let (me, nodes) = (links.directory.me(), links.directory.nodes());
        let ask = CallRequest {
            tenant,
            limit,
            gateways: u16::try_from(nodes.len()).unwrap_or(u16::MAX),
        };
        let allow = Command::GrantCalls(ask);
        let outcome = self
            .proposer
            .propose_to_group(ledger, &allow, Instant::now() + CHANGE_TIMEOUT)
            .await?;
        let Outcome::CallsGranted(mut allowed) = outcome else {
            return Err(TryError::Unknown);
        };
        if allowed.granted == 0 {
            // The day's calls are all granted. Other nodes may hold some that they do not need.
            let others = nodes.into_iter().filter(|node| *node != me);
            let release = ReleaseCalls {
                tenant,
                day: allowed.day,
            };
            let give = |node| self.router.request_node(node, &release);
            let given = join_all(others.map(give)).await;
            let given = given.into_iter().flatten();
            allowed.granted = given.fold(0, u32::saturating_add);
        }
        Ok(allowed)
    }
}

/// Gives up the node's unused calls of a tenant for this day. Answers the number of calls.
#[derive(Encode, Decode)]
pub(crate) struct ReleaseCalls {
    pub(crate) tenant: TenantId,
    pub(crate) day: Day,
}

impl NodeRequest for ReleaseCalls {
    const NUMBER: u8 = 2;
    type Part = Usage;

    async fn answer(&self, usage: &Usage) -> Result<u32, TryError> {
        let holder = usage.allowances.get();
        Ok(holder.map_or(0, |holder| holder.take(self.tenant, self.day)))
    }
}

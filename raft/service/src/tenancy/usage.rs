//! Usage of tenants: ledgers, days, corrections, audit logs, and grants of daily calls.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bincode::{Decode, Encode};
use futures::future::{join_all, try_join_all};
use model::calendar::{Day, Month};
use model::format::Format;
use model::id::TenantId;
use model::service::Refused;
use model::shard::{
    AuditEvent, AuditRecord, CallCounts, CallRequest, Command, DailyFigures, LedgerHead,
    LedgerRecord, Outcome, Rejection, Report,
};
use model::tenant::analytics::SessionAnalytics;
use model::tenant::service::{CallGrant, DayUsage, HeldCalls};
use tokio::time::Instant;

use super::CHANGE_TIMEOUT;
use super::analytics::AnalyticsQuery;
use super::identify::Authenticator;
use super::usage_queries::{
    AuditQuery, AuditRemovedQuery, BadMinutesQuery, CallsQuery, DaysQuery, RecordsQuery,
};
use crate::activations::Activations;
use crate::core_parts::Core;
use crate::error::TryError;
use crate::homes::Homes;
use crate::ledgers::Ledgers;
use crate::local_node::LocalNode;
use crate::proposer::Proposer;
use crate::regions::Regions;
use crate::router::Router;
use crate::router::query::NodeRequest;
use crate::spending_caps::SpendingCaps;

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
        self.router
            .query(
                ledger,
                RecordsQuery {
                    tenant,
                    after,
                    limit,
                },
                deadline,
            )
            .await
    }

    /// See [`model::tenant::service::Tenancy::daily_figures`].
    pub(crate) async fn days(
        &self,
        tenant: TenantId,
        from: Day,
        to: Day,
    ) -> Result<Vec<DayUsage>, TryError> {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let (_, shards) = self.ledgers.ledger_and_shards(tenant)?;
        let queries = shards.into_iter().map(|shard| {
            self.router
                .query(shard, DaysQuery { tenant, from, to }, deadline)
        });
        let of_shards = try_join_all(queries).await?;
        Ok(sum_of_shards(&of_shards, from))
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
        let (ledger, _) = self.ledgers.ledger_and_shards(tenant)?;
        let limit = limit.min(MAX_RECORDS);
        let query = AuditQuery {
            tenant,
            after,
            limit,
        };
        self.router
            .query(ledger, query, Instant::now() + CHANGE_TIMEOUT)
            .await
    }

    /// See [`model::tenant::service::Tenancy::removed_audit_records`].
    pub(crate) async fn audit_ended(&self, tenant: TenantId) -> Result<LedgerHead, TryError> {
        if self.node.read_meta(Format::load)? < Format::BOUNDED_AUDIT_LOGS {
            return Ok(LedgerHead::default());
        }
        let (ledger, _) = self.ledgers.ledger_and_shards(tenant)?;
        let query = AuditRemovedQuery(tenant);
        self.router
            .query(ledger, query, Instant::now() + CHANGE_TIMEOUT)
            .await
    }

    pub(crate) async fn report(&self, report: Report) -> Result<(), TryError> {
        let (ledger, _) = self.ledgers.ledger_and_shards(report.tenant)?;
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        self.proposer
            .propose_accepted(ledger, Command::ReportCalls(report), deadline)
            .await
    }

    /// See [`model::tenant::service::Tenancy::daily_calls`].
    pub(crate) async fn calls(
        &self,
        tenant: TenantId,
        from: Day,
        to: Day,
    ) -> Result<Vec<(Day, CallCounts)>, TryError> {
        let (ledger, _) = self.ledgers.ledger_and_shards(tenant)?;
        let query = CallsQuery { tenant, from, to };
        self.router
            .query(ledger, query, Instant::now() + CHANGE_TIMEOUT)
            .await
    }

    /// See [`model::tenant::service::Tenancy::failed_minutes`].
    pub(crate) async fn bad_minutes(
        &self,
        tenant: TenantId,
        month: Month,
    ) -> Result<Vec<(u32, u64, u64)>, TryError> {
        let (ledger, _) = self.ledgers.ledger_and_shards(tenant)?;
        let query = BadMinutesQuery { tenant, month };
        self.router
            .query(ledger, query, Instant::now() + CHANGE_TIMEOUT)
            .await
    }

    pub(crate) async fn analytics(&self, tenant: TenantId) -> Result<SessionAnalytics, TryError> {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let (_, shards) = self.ledgers.ledger_and_shards(tenant)?;
        let queries = shards
            .into_iter()
            .map(|shard| self.router.query(shard, AnalyticsQuery(tenant), deadline));
        let mut whole = SessionAnalytics::default();
        for part in try_join_all(queries).await? {
            whole = whole.merge(&part);
        }
        Ok(whole)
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

/// Adds up the days of all shards. On a day without changes, a shard has the sessions and bytes of the day before.
fn sum_of_shards(of_shards: &[Vec<(Day, DailyFigures)>], from: Day) -> Vec<DayUsage> {
    // The first day is always included, because it shows what the tenant had.
    let mut days = BTreeMap::from([(from, DailyFigures::default())]);
    for (day, _) in of_shards.iter().flatten().filter(|(day, _)| *day >= from) {
        days.entry(*day).or_default();
    }
    for (day, sum) in &mut days {
        for shard in of_shards {
            let last = shard.iter().rev().find(|(at, _)| at <= day);
            let Some((at, figures)) = last else { continue };
            let figures = match at == day {
                true => *figures,
                false => DailyFigures {
                    live: figures.live,
                    bytes: figures.bytes,
                    ..DailyFigures::default()
                },
            };
            *sum = sum.merge(figures);
        }
    }
    let usage = |(day, figures)| DayUsage { day, figures };
    days.into_iter().map(usage).collect()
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

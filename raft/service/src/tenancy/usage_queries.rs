//! Queries of a tenant's usage, ledger and audit log.

use std::sync::Arc;

use bincode::{Decode, Encode};
use model::calendar::{Day, Month};
use model::id::TenantId;
use model::limits::{INVOICE_CLOSE_DELAY, MAX_BOOKED_ACTIVATIONS};
use model::shard::{
    self, Activation, AuditRecord, CallCounts, DailyFigures, LedgerHead, LedgerRecord, MonthTotal,
    ShardHead,
};
use model::tenant::service::minutes_of;
use tokio::time::Instant;

use crate::error::{TryError, from_tick_error};
use crate::local_node::LocalNode;
use crate::router::query::{GroupQuery, LARGE_QUERY, Queried};
use crate::view::View;
use raft::log_time::TimeStatus;
use raft::shard::ShardGroup;

/// Failed minutes in one reply.
const MAX_MINUTES: usize = 1000;

/// Activations of a tenant's sessions that are not in its ledger yet.
#[derive(Encode, Decode)]
pub(crate) struct UnbookedQuery(pub(crate) TenantId);

impl GroupQuery for UnbookedQuery {
    const NUMBER: u8 = 0;
    type Answer = Vec<Activation>;
    type Part = LocalNode;

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        Ok(shard::unbooked_activations(
            &at.view,
            Some(self.0),
            None,
            MAX_BOOKED_ACTIVATIONS,
        )?)
    }
}

/// The figures of a month that its invoice counts.
#[derive(Encode, Decode)]
pub(crate) struct MonthQuery {
    pub(crate) tenant: TenantId,
    pub(crate) month: Month,
}

impl GroupQuery for MonthQuery {
    const NUMBER: u8 = 1;
    type Answer = MonthTotal;
    type Part = LocalNode;

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let view = view_with_month_closed(at.group, at.view, self.month, at.deadline).await?;
        month_total(&view, self.tenant, self.month)
    }
}

/// Records of a ledger after a number, at most `limit`, and the ledger's head.
#[derive(Encode, Decode)]
pub(crate) struct RecordsQuery {
    pub(crate) tenant: TenantId,
    pub(crate) after: u64,
    pub(crate) limit: usize,
}

impl GroupQuery for RecordsQuery {
    const NUMBER: u8 = 2;
    type Answer = (Vec<LedgerRecord>, LedgerHead);
    type Part = LocalNode;

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let records = shard::ledger_records(&at.view, self.tenant, self.after, self.limit)?;
        Ok((records, LedgerHead::load(&at.view, self.tenant)?))
    }
}

/// The figures of a tenant's days, from the first day to the last.
#[derive(Encode, Decode)]
pub(crate) struct DaysQuery {
    pub(crate) tenant: TenantId,
    pub(crate) from: Day,
    pub(crate) to: Day,
}

impl GroupQuery for DaysQuery {
    const NUMBER: u8 = 3;
    type Answer = Vec<(Day, DailyFigures)>;
    type Part = LocalNode;

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        Ok(shard::daily_figures(
            &at.view,
            self.tenant,
            self.from,
            self.to,
        )?)
    }
}

/// What gateways counted for a tenant, from the first day to the last.
#[derive(Encode, Decode)]
pub(crate) struct CallsQuery {
    pub(crate) tenant: TenantId,
    pub(crate) from: Day,
    pub(crate) to: Day,
}

impl GroupQuery for CallsQuery {
    const NUMBER: u8 = 4;
    type Answer = Vec<(Day, CallCounts)>;
    type Part = LocalNode;

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        Ok(shard::daily_calls(
            &at.view,
            self.tenant,
            self.from,
            self.to,
        )?)
    }
}

/// The minutes of a month in which calls failed: each minute, counted from 1970, with its successful calls and all its
/// calls.
#[derive(Encode, Decode)]
pub(crate) struct BadMinutesQuery {
    pub(crate) tenant: TenantId,
    pub(crate) month: Month,
}

impl GroupQuery for BadMinutesQuery {
    const NUMBER: u8 = 5;
    type Answer = Vec<(u32, u64, u64)>;
    type Part = LocalNode;

    async fn answer(&self, node: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let (tenant, (first, last), view) = (self.tenant, minutes_of(self.month), at.view);
        let read = move || shard::failed_minutes(&view, tenant, first, last, MAX_MINUTES);
        Ok(node.worker_threads.run(LARGE_QUERY, read).await??)
    }
}

/// Records of an audit log after a number, at most `limit`, and the log's head.
#[derive(Encode, Decode)]
pub(crate) struct AuditQuery {
    pub(crate) tenant: TenantId,
    pub(crate) after: u64,
    pub(crate) limit: usize,
}

impl GroupQuery for AuditQuery {
    const NUMBER: u8 = 11;
    const ANSWER_NUMBER: u8 = 10;
    type Answer = (Vec<AuditRecord>, LedgerHead);
    type Part = LocalNode;

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let records = shard::audit_records(&at.view, self.tenant, self.after, self.limit)?;
        Ok((records, shard::audit_head(&at.view, self.tenant)?))
    }
}

/// What was removed from the beginning of a tenant's audit log.
#[derive(Encode, Decode)]
pub(crate) struct AuditRemovedQuery(pub(crate) TenantId);

impl GroupQuery for AuditRemovedQuery {
    const NUMBER: u8 = 21;
    const ANSWER_NUMBER: u8 = 18;
    type Answer = LedgerHead;
    type Part = LocalNode;

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        Ok(shard::removed_audit_records(&at.view, self.0)?)
    }
}

/// The totals of a month, and whether it is closed.
fn month_total(view: &View, tenant: TenantId, month: Month) -> Result<MonthTotal, TryError> {
    let now = ShardHead::load(view)?.log_time;
    Ok(MonthTotal {
        closed: shard::is_closed(month, now),
        ..MonthTotal::load(view, tenant, month)?
    })
}

/// A view in which the month is closed if it is over by the leader's time. Rows that are applied later then belong to
/// another invoice. A follower may show the month as open a little longer.
async fn view_with_month_closed(
    group: &Arc<dyn ShardGroup>,
    view: View,
    month: Month,
    deadline: Instant,
) -> Result<View, TryError> {
    let end = month.end().plus(INVOICE_CLOSE_DELAY);
    let is_over = group.is_leader() && group.time_status(end) == TimeStatus::Passed;
    if !is_over || ShardHead::load(&view)?.log_time >= end {
        return Ok(view);
    }
    group
        .advance(end, deadline)
        .await
        .map_err(from_tick_error)?;
    View::of(group)
}

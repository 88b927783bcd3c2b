//! Queries for invoices, spending caps and the SLA.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bincode::{Decode, Encode};
use model::calendar::Month;
use model::id::TenantId;
use model::limits::{INVOICE_CLOSE_DELAY, MAX_BOOKED_ACTIVATIONS};
use model::shard::{
    self, Activation, ActivationRights, GrantedRights, Heartbeat, InvoiceSource, MissedCalls,
    MonthTotal, Outage, ShardHead,
};
use model::tenant::invoice::KeysByPlan;
use model::time::UnixMillis;
use tokio::time::Instant;

use crate::error::{NotReadyReason, TryError, from_tick_error};
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::routing::router::query::{GroupQuery, LARGE_QUERY, Queried};
use raft_api::log_time::TimeStatus;
use raft_api::shard::ShardGroup;

/// Activations of a tenant's sessions that are not in its ledger yet.
#[derive(Encode, Decode)]
pub(crate) struct UnbookedQuery(pub(crate) TenantId);

impl GroupQuery for UnbookedQuery {
    const NUMBER: u8 = 0;
    const SPANS_SLOTS: bool = true;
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

    fn records_of(&self) -> Option<TenantId> {
        Some(self.tenant)
    }

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let view = view_with_month_closed(at.group, at.view, self.month, at.deadline).await?;
        month_total(&view, self.tenant, self.month)
    }
}

/// The next step on the way to a month's invoice. Since format 13.
#[derive(Clone, Copy, Encode, Decode)]
pub(crate) struct InvoiceQuery {
    pub(crate) tenant: TenantId,
    pub(crate) month: Month,
    /// The first month whose invoice is stored.
    pub(crate) first_stored: Month,
}

impl GroupQuery for InvoiceQuery {
    const NUMBER: u8 = 26;
    type Answer = InvoiceSource;
    type Part = LocalNode;

    fn records_of(&self) -> Option<TenantId> {
        Some(self.tenant)
    }

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        // The month before passes its credit on, so it must be closed in time, too.
        let before = self.month.previous();
        let view = view_with_month_closed(at.group, at.view, before, at.deadline).await?;
        let view = view_with_month_closed(at.group, view, self.month, at.deadline).await?;
        let now = ShardHead::load(&view)?.log_time;
        Ok(InvoiceSource::load(
            &view,
            self.tenant,
            self.month,
            self.first_stored,
            now,
        )?)
    }
}

/// A shard's rights to activate a tenant's sessions, and those that it has granted as the tenant's ledger. Since format
/// 13.
#[derive(Encode, Decode)]
pub(crate) struct RightsQuery(pub(crate) TenantId);

impl GroupQuery for RightsQuery {
    const NUMBER: u8 = 27;
    const SPANS_SLOTS: bool = true;
    type Answer = (Option<ActivationRights>, GrantedRights);
    type Part = LocalNode;

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let own = ActivationRights::load(&at.view, self.0)?;
        Ok((own, GrantedRights::load(&at.view, self.0)?))
    }
}

/// The rights that a tenant's ledger has granted, and those that are settled. Since format 15.
#[derive(Encode, Decode)]
pub(crate) struct GrantedQuery(pub(crate) TenantId);

impl GroupQuery for GrantedQuery {
    const NUMBER: u8 = 78;
    type Answer = (GrantedRights, GrantedRights);
    type Part = LocalNode;

    fn records_of(&self) -> Option<TenantId> {
        Some(self.0)
    }

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        Ok((
            GrantedRights::load(&at.view, self.0)?,
            GrantedRights::settled(&at.view, self.0)?,
        ))
    }
}

/// The most API keys without a member that a tenant had at one moment of each plan's times. Since format 14.
#[derive(Encode, Decode)]
pub(crate) struct KeySeatsQuery {
    pub(crate) tenant: TenantId,
    pub(crate) times: BTreeMap<String, Vec<Range<UnixMillis>>>,
}

impl GroupQuery for KeySeatsQuery {
    const NUMBER: u8 = 28;
    type Answer = KeysByPlan;
    type Part = LocalNode;

    fn records_of(&self) -> Option<TenantId> {
        Some(self.tenant)
    }

    async fn answer(&self, node: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let (tenant, times, view) = (self.tenant, self.times.clone(), at.view);
        let count = move || shard::most_keys(&view, tenant, &times);
        Ok(node.worker_threads.run(LARGE_QUERY, count).await??)
    }
}

/// The outages of a directory's region that touch a month. Since format 14.
#[derive(Encode, Decode)]
pub(crate) struct OutagesQuery(pub(crate) Month);

impl GroupQuery for OutagesQuery {
    const NUMBER: u8 = 29;
    type Answer = Vec<Range<UnixMillis>>;
    type Part = LocalNode;

    async fn answer(&self, node: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        // A region that has just returned records its outage within a second.
        if Heartbeat::load(&at.view)?.is_overdue(node.clock.now()) {
            return Err(TryError::NotReady(NotReadyReason::Starting));
        }
        Ok(shard::outages(&at.view, self.0)?)
    }
}

/// The calls that these outages cost a tenant in a month. Since format 14.
#[derive(Clone, Encode, Decode)]
pub(crate) struct MissedCallsQuery {
    pub(crate) tenant: TenantId,
    pub(crate) month: Month,
    pub(crate) outages: Vec<Outage>,
}

impl GroupQuery for MissedCallsQuery {
    const NUMBER: u8 = 30;
    type Answer = MissedCalls;
    type Part = LocalNode;

    fn records_of(&self) -> Option<TenantId> {
        Some(self.tenant)
    }

    async fn answer(&self, node: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let (query, view) = (self.clone(), at.view);
        let estimate = move || MissedCalls::load(&view, query.tenant, query.month, &query.outages);
        Ok(node.worker_threads.run(LARGE_QUERY, estimate).await??)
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

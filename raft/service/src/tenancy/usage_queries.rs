//! Queries of a tenant's usage, ledger and audit log.

use bincode::{Decode, Encode};
use model::calendar::{Day, Month};
use model::id::TenantId;
use model::shard::{
    self, AuditRecord, CallCounts, CallsByRegion, DailyFigures, LedgerHead, LedgerRecord,
    RecordSources,
};
use model::tenant::service::minutes_of;

use crate::error::TryError;
use crate::node::local_node::LocalNode;
use crate::routing::router::query::{GroupQuery, LARGE_QUERY, Queried};

/// Failed minutes in one reply.
const MAX_MINUTES: usize = 1000;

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

    fn records_of(&self) -> Option<TenantId> {
        Some(self.tenant)
    }

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let records = shard::ledger_records(&at.view, self.tenant, self.after, self.limit)?;
        Ok((records, LedgerHead::load(&at.view, self.tenant)?))
    }
}

/// The figures of a tenant's days, from the first day to the last.
#[derive(Clone, Copy, Encode, Decode)]
pub(crate) struct DaysQuery {
    pub(crate) tenant: TenantId,
    pub(crate) from: Day,
    pub(crate) to: Day,
}

impl GroupQuery for DaysQuery {
    const NUMBER: u8 = 3;
    const SPANS_SLOTS: bool = true;
    type Answer = Vec<(Day, DailyFigures)>;
    type Part = LocalNode;

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let Self { tenant, from, to } = *self;
        Ok(shard::daily_figures(&at.view, tenant, from, to)?)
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

    fn records_of(&self) -> Option<TenantId> {
        Some(self.tenant)
    }

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let Self { tenant, from, to } = *self;
        Ok(shard::daily_calls(&at.view, tenant, from, to)?)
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

    fn records_of(&self) -> Option<TenantId> {
        Some(self.tenant)
    }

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

    fn records_of(&self) -> Option<TenantId> {
        Some(self.tenant)
    }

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

    fn records_of(&self) -> Option<TenantId> {
        Some(self.0)
    }

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        Ok(shard::removed_audit_records(&at.view, self.0)?)
    }
}

/// A tenant's calls by region, from the first day to the last. Since format 14.
#[derive(Encode, Decode)]
pub(crate) struct RegionCallsQuery(pub(crate) CallsQuery);

impl GroupQuery for RegionCallsQuery {
    const NUMBER: u8 = 31;
    type Answer = CallsByRegion;
    type Part = LocalNode;

    fn records_of(&self) -> Option<TenantId> {
        Some(self.0.tenant)
    }

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let CallsQuery { tenant, from, to } = self.0;
        Ok(shard::calls_by_region(&at.view, tenant, from, to)?)
    }
}

/// The clusters that booked the records of a ledger. Since format 14.
#[derive(Encode, Decode)]
pub(crate) struct SourcesQuery {
    pub(crate) tenant: TenantId,
    /// This cluster's id, if its events name it.
    pub(crate) current: Option<[u8; 16]>,
}

impl GroupQuery for SourcesQuery {
    const NUMBER: u8 = 32;
    type Answer = RecordSources;
    type Part = LocalNode;

    fn records_of(&self) -> Option<TenantId> {
        Some(self.tenant)
    }

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        Ok(RecordSources::load(&at.view, self.tenant, self.current)?)
    }
}

/// A tenant's events that the usage sink has refused for good. Since format 14.
#[derive(Encode, Decode)]
pub(crate) struct RefusedQuery(pub(crate) TenantId);

impl GroupQuery for RefusedQuery {
    const NUMBER: u8 = 33;
    type Answer = Vec<shard::RefusedEvent>;
    type Part = LocalNode;

    fn records_of(&self) -> Option<TenantId> {
        Some(self.0)
    }

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        Ok(shard::refused_events(&at.view, self.0)?)
    }
}

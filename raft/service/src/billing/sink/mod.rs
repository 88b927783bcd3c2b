//! The events that a usage sink lacks, of the ledgers that this node leads.
//!
//! | file | what |
//! |---|---|
//! | `notices.rs` | closes invoices, and puts them and the marks that tenants reach into their outboxes |
//! | `marks.rs` | which marks a tenant has reached |
//!
//! Guarantee (U-4): the sink is known to have each stream's events up to a number, except those that are set aside.
//! That number is in the ledger's own log, and moves only when the sink has answered. So each event is sent at least
//! once and in order, whichever node leads the ledger.

mod marks;
pub(crate) mod notices;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::BoxFuture;
use interface::Failure;
use model::format::Format;
use model::id::TenantId;
use model::meta::history;
use model::shard::{
    BillingStep, Command, OutboxStep, RecordSources, SinkEvent, SinkStream, tenants_with_events,
};
use tokio::time::Instant;

use crate::billing::changed::ChangedLedgers;
use crate::core_parts::Core;
use crate::error::TryError;
use crate::node::custody::check_custody;
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::regions::states::Regions;
use crate::routing::proposer::Proposer;
use crate::tenancy::CHANGE_TIMEOUT;
use raft_api::shard::ShardGroup;

/// Ledgers that are listed at a time.
const PAGE_LEDGERS: usize = 500;
/// Most ledgers in one answer.
const MAX_LEDGERS: usize = 64;

/// A ledger of which the sink lacks events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnsentLedger {
    /// The tenant whose ledger it is.
    pub tenant: TenantId,
    /// The number of records that the sink lacks.
    pub records: u64,
    /// The number of events in its outbox.
    pub in_outbox: u64,
}

/// The next events of one of a tenant's streams.
#[derive(Clone, Debug)]
pub struct SinkBatch {
    /// The tenant.
    pub tenant: TenantId,
    /// The stream.
    pub stream: SinkStream,
    /// The number of the event before the first one.
    after: u64,
    /// The events in order. Empty if the sink has all.
    pub events: Vec<SinkEvent>,
    /// The clusters that the events name.
    pub sources: RecordSources,
}

/// What the client of a usage sink sends, and where it records the sink's answers.
pub struct SinkQueue {
    node: Arc<LocalNode>,
    regions: Arc<Regions>,
    proposer: Arc<Proposer>,
    pub(crate) changed: ChangedLedgers,
    ledgers_read: AtomicU64,
}

impl fmt::Debug for SinkQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SinkQueue").finish_non_exhaustive()
    }
}

fn fail(error: TryError) -> Failure {
    error.into_failure(false)
}

impl SinkQueue {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            node: Arc::clone(&core.node),
            regions: Arc::clone(&core.regions),
            proposer: Arc::clone(&core.proposer),
            changed: ChangedLedgers::default(),
            ledgers_read: AtomicU64::new(0),
        }
    }

    /// Tells the service that this node has a sink. Before, no invoice or mark enters an outbox.
    pub fn enable(&self) {
        self.changed.enable();
    }

    /// How often [`Self::unsent_ledgers`] has read a ledger's position.
    #[must_use]
    pub fn ledgers_read(&self) -> u64 {
        self.ledgers_read.load(Ordering::Relaxed)
    }

    /// Ledgers led by this node of which the sink lacks events, after this tenant. Repeat until there are none.
    ///
    /// # Errors
    /// If the node starts or stops.
    pub fn unsent_ledgers(&self, after: Option<TenantId>) -> Result<Vec<UnsentLedger>, Failure> {
        let mut found = Vec::new();
        for group in self.node.led_ledgers().map_err(fail)? {
            if let Err(error) = self.add_unsent(&group, after, &mut found) {
                tracing::debug!(%error, "cannot read which events the usage sink lacks");
                self.changed.scan_again(group.id());
            }
        }
        // Each group has added its first tenants. Those after the limit come with the next answer.
        found.sort_by_key(|unsent| unsent.tenant);
        found.truncate(MAX_LEDGERS);
        Ok(found)
    }

    fn add_unsent(
        &self,
        group: &Arc<dyn ShardGroup>,
        mut after: Option<TenantId>,
        found: &mut Vec<UnsentLedger>,
    ) -> Result<(), TryError> {
        if self.changed.begin_scan(group.id()) {
            let view = View::of(group)?;
            let mut page = tenants_with_events(&view, None, PAGE_LEDGERS)?;
            while let Some(last) = page.last().copied() {
                self.changed.add_unsent(group.id(), &page);
                page = tenants_with_events(&view, Some(last), PAGE_LEDGERS)?;
            }
        }
        let enough = found.len() + MAX_LEDGERS;
        while found.len() < enough
            && let Some(tenant) = self.changed.take_unsent(group.id(), after)
        {
            after = Some(tenant);
            self.ledgers_read.fetch_add(1, Ordering::Relaxed);
            let view = View::of(group)?;
            let lacks = |stream: SinkStream| {
                stream
                    .progress(&view, tenant)
                    .map(|(sent, last)| last.saturating_sub(sent))
            };
            let (records, in_outbox) = (lacks(SinkStream::Ledger)?, lacks(SinkStream::Outbox)?);
            if (records > 0 || in_outbox > 0) && check_custody(&view, tenant).is_ok() {
                self.changed.add_unsent(group.id(), &[tenant]);
                found.push(UnsentLedger {
                    tenant,
                    records,
                    in_outbox,
                });
            }
        }
        Ok(())
    }

    /// The first events of a stream that the sink lacks, at most `most`.
    ///
    /// # Errors
    /// If this node no longer leads the ledger, or its state cannot be read.
    pub fn batch(
        &self,
        tenant: TenantId,
        stream: SinkStream,
        most: usize,
    ) -> Result<SinkBatch, Failure> {
        let read = || {
            let links = self.node.links()?;
            let local = links
                .directory
                .local_replica(self.regions.ledger_of(&links, tenant)?);
            let local = local.filter(|local| local.is_leader());
            let view = View::of(&local.ok_or(TryError::NotLeader(None))?)?;
            check_custody(&view, tenant)?;
            let current = self.node.read_meta(history::event_source)?;
            Ok(SinkBatch {
                tenant,
                stream,
                after: stream.progress(&view, tenant)?.0,
                events: stream.unsent(&view, tenant, most)?,
                sources: RecordSources::load(&view, tenant, current)?,
            })
        };
        read().map_err(fail)
    }

    /// Notes that the sink has a batch.
    ///
    /// # Errors
    /// If the log did not take the note. The events are then sent again.
    pub fn confirm<'a>(&'a self, batch: &'a SinkBatch) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let (tenant, number) = (batch.tenant, batch.after + batch.events.len() as u64);
            let confirmed = match batch.stream {
                SinkStream::Ledger => {
                    self.propose(tenant, Command::SinkAcknowledged { tenant, number })
                        .await
                }
                SinkStream::Outbox => self.change_outbox(tenant, OutboxStep::Sent(number)).await,
            };
            confirmed.map_err(fail)
        })
    }

    /// Sets aside the first event of a batch, which the sink has refused for good with this HTTP status.
    ///
    /// # Errors
    /// If the log did not take the note, the tenant has too many such events, or the cluster writes a format before 14.
    /// The event is then sent again.
    pub fn set_aside<'a>(
        &'a self,
        batch: &'a SinkBatch,
        status: u16,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let step = OutboxStep::SetAside {
                stream: batch.stream,
                number: batch.after + 1,
                status,
            };
            self.change_outbox(batch.tenant, step).await.map_err(fail)
        })
    }

    pub(crate) async fn change_outbox(
        &self,
        tenant: TenantId,
        step: OutboxStep,
    ) -> Result<(), TryError> {
        self.node.needs_format(Format::LEDGER_EVENTS)?;
        self.propose(tenant, Command::Billing(BillingStep::Outbox(tenant, step)))
            .await
    }

    async fn propose(&self, tenant: TenantId, command: Command) -> Result<(), TryError> {
        let ledger = self.regions.ledger_of(&self.node.links()?, tenant)?;
        self.proposer
            .propose_accepted(ledger, command, Instant::now() + CHANGE_TIMEOUT)
            .await
    }
}

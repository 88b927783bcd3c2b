//! Finds the ledger records that a usage sink lacks, and records what it has. This concerns ledgers that this node
//! leads.
//!
//! Guarantee (U-4): the sink is known to have each ledger's records up to a number. That number is in the ledger's own
//! log, and moves only when the sink has confirmed the records. So each record is sent at least once and in order,
//! whichever node leads the ledger.

use model::id::TenantId;
use model::placement;
use model::shard::{Command, LedgerRecord, ledger_records, unsent_ledgers};
use model::state::StateError;
use tokio::time::Instant;

use super::CHANGE_TIMEOUT;
use super::usage::Usage;
use crate::error::TryError;
use crate::view::View;

/// Ledgers that are read at a time.
const PAGE_LEDGERS: usize = 500;
/// Most ledgers in one answer.
const MAX_LEDGERS: usize = 64;

/// A ledger of which the sink lacks records.
#[derive(Clone, Copy, Debug)]
pub struct UnsentLedger {
    /// The tenant whose ledger it is.
    pub tenant: TenantId,
    /// The number of the last record that the sink has.
    pub last_sent: u64,
    /// The number of the ledger's last record.
    pub last: u64,
}

impl Usage {
    /// See [`crate::Service::unsent_ledgers`].
    pub(crate) fn unsent_ledgers(
        &self,
        after: Option<TenantId>,
    ) -> Result<Vec<UnsentLedger>, TryError> {
        let links = self.node.links()?;
        let (region, shards) = links.directory.region();
        let mut found = Vec::new();
        for group in placement::shard_groups(region, shards) {
            let local = links.directory.local_replica(group);
            let local = local.filter(|local| local.is_leader());
            // A replica that is closed for a rebuild does not lead any more.
            if let Some(Ok(view)) = local.as_ref().map(View::of) {
                add_unsent_ledgers(&view, after, &mut found)?;
            }
        }
        // Each group returned its first tenants. Those after the limit come with the next answer.
        found.sort_by_key(|unsent| unsent.tenant);
        found.truncate(MAX_LEDGERS);
        Ok(found)
    }

    /// See [`crate::Service::unsent_records`].
    pub(crate) fn unsent_records(
        &self,
        unsent: &UnsentLedger,
        most: usize,
    ) -> Result<Vec<LedgerRecord>, TryError> {
        let links = self.node.links()?;
        let ledger = self.regions.ledger_of(&links, unsent.tenant)?;
        let local = links.directory.local_replica(ledger);
        let local = local.filter(|local| local.is_leader());
        let local = local.ok_or(TryError::NotLeader(None))?;
        let view = View::of(&local)?;
        Ok(ledger_records(
            &view,
            unsent.tenant,
            unsent.last_sent,
            most,
        )?)
    }

    /// See [`crate::Service::confirm_sent`].
    pub(crate) async fn confirm_sent(&self, tenant: TenantId, number: u64) -> Result<(), TryError> {
        let ledger = self.regions.ledger_of(&self.node.links()?, tenant)?;
        let command = Command::SinkAcknowledged { tenant, number };
        self.proposer
            .propose_accepted(ledger, command, Instant::now() + CHANGE_TIMEOUT)
            .await
    }
}

/// Adds a group's first ledgers of which the sink lacks records, of the tenants after `after`.
fn add_unsent_ledgers(
    view: &View,
    after: Option<TenantId>,
    found: &mut Vec<UnsentLedger>,
) -> Result<(), StateError> {
    let (mut last, enough) = (after, found.len().saturating_add(MAX_LEDGERS));
    loop {
        let page = unsent_ledgers(view, last, PAGE_LEDGERS)?;
        let is_last = page.len() < PAGE_LEDGERS;
        last = page.last().map(|(tenant, ..)| *tenant);
        for (tenant, has, end) in page.into_iter().filter(|(_, has, end)| has < end) {
            if found.len() < enough {
                found.push(UnsentLedger {
                    tenant,
                    last_sent: has,
                    last: end,
                });
            }
        }
        if is_last || found.len() >= enough {
            return Ok(());
        }
    }
}

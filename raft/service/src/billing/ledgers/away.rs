//! Decides which groups bills, spending caps and reports do without: those of a lost region that do not respond.

use std::time::Duration;

use model::calendar::Month;
use model::id::{GroupId, TenantId};
use tokio::time::Instant;

use super::Ledgers;
use super::queries::MonthQuery;
use crate::error::TryError;

/// For how long a group that has not responded is left out. It exceeds the time for an invoice, so that a caller can
/// check afterwards which groups the invoice may lack.
const AWAY_PERIOD: Duration = Duration::from_secs(15);

impl Ledgers {
    fn is_in_lost_region(&self, group: GroupId) -> bool {
        group
            .region()
            .is_some_and(|region| self.regions.is_lost(region))
    }

    /// Whether a group's region is lost, and the region or the group does not respond.
    pub(crate) fn is_away(&self, group: GroupId) -> bool {
        let silent_at = self.silent_at.lock().get(&group).copied();
        self.regions.is_away(group)
            || silent_at.is_some_and(|at| at.elapsed() < AWAY_PERIOD)
                && self.is_in_lost_region(group)
    }

    /// Waits for a call to a group. `None` if the group is away, or turns out to be.
    pub(crate) async fn unless_away<T>(
        &self,
        group: GroupId,
        call: impl Future<Output = Result<T, TryError>> + Unpin,
    ) -> Result<Option<T>, TryError> {
        if self.is_away(group) {
            return Ok(None);
        }
        match self
            .regions
            .unless_silent(&self.node, group.region(), call)
            .await
        {
            Err(error)
                if error.may_retry()
                    && error != TryError::OTHER_SHARD
                    && self.is_in_lost_region(group) =>
            {
                tracing::debug!(%group, %error, "a group of a lost region is left out of bills and reports");
                self.silent_at.lock().insert(group, Instant::now());
                Ok(None)
            }
            end => end.map(Some),
        }
    }

    /// Fails early if a tenant's ledger needs a region that is lost or unreachable, and does not respond.
    pub(super) async fn check_ledger(
        &self,
        tenant: TenantId,
        deadline: Instant,
    ) -> Result<(), TryError> {
        let region = self.regions.records_need(tenant)?;
        if region.is_some_and(|region| self.regions.may_be_silent(&self.node, region)) {
            let ledger = self.regions.ledger_of(&self.node.links()?, tenant)?;
            let month = Month::of(self.node.clock.now());
            let probe = Box::pin(
                self.router
                    .query(ledger, MonthQuery { tenant, month }, deadline),
            );
            self.regions
                .unless_silent(&self.node, region, probe)
                .await?;
        }
        Ok(())
    }
}

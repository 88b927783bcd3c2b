//! Delivers what other groups must record: activations (a session's first use in a month) to the ledgers, and reads
//! that were answered without the leader.
//!
//! Nothing waits for a delivery, and each is tried for as long as it takes.
//!
//! The leader of a shard sends the shard's activations to the ledgers, and removes them when the ledgers have them.
//! After a crash between the two steps, they are sent again, which changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use model::calendar::Month;
use model::id::{GroupId, SessionId, SessionKey, TenantId};
use model::limits::MAX_BOOKED_ACTIVATIONS;
use model::placement;
use model::shard::{self, Activation, Command};
use tokio::time::Instant;

use super::usage::Usage;
use crate::background::Job;
use crate::error::TryError;
use crate::links::Links;
use crate::view::View;
use raft::shard::ShardGroup;

/// How long one delivery is tried.
pub(crate) const DELIVERY_TIMEOUT: Duration = Duration::from_secs(3);
/// Pages of a shard's activations that are delivered at a time. There are many after the region of a ledger was lost.
const CONCURRENT_PAGES: usize = 4;

impl Usage {
    /// Delivers usage to the ledgers of the tenants until the service is closed.
    pub(crate) async fn deliver_usage(&self) {
        let mut rounds = Job::DeliverUsage.rounds(&self.node);
        while rounds.next().await {
            if let Err(error) = self.deliver_round().await {
                tracing::debug!(%error, "some usage is not delivered to its ledgers yet: it is tried again");
            }
        }
    }

    async fn deliver_round(&self) -> Result<(), TryError> {
        self.authenticator.note_metadata_age();
        let links = self.node.links()?;
        let (region, shards) = links.directory.region();
        // Each delivery is tried, whatever becomes of the others: a group without a leader delays only its own.
        let mut end = Ok(());
        self.deliver_pending_activations(&links).await;
        for group in placement::shard_groups(region, shards) {
            let local = links.directory.local_replica(group);
            if let Some(local) = local.filter(|local| local.is_leader()) {
                end = end.and(self.deliver_shard(&local).await);
            }
        }
        end
    }

    /// Records the pending activations in their groups. After a failure, a group's other reads wait for the
    /// next round.
    async fn deliver_pending_activations(&self, links: &Links) {
        let mut failing = BTreeSet::new();
        for SessionKey { tenant, session } in self.activations.active.take() {
            let Ok(group) = self.homes.group_of(links, session) else {
                continue;
            };
            let command = Command::Activate { tenant, session };
            let deadline = Instant::now() + DELIVERY_TIMEOUT;
            if failing.contains(&group)
                || self
                    .proposer
                    .propose_to_group(group, &command, deadline)
                    .await
                    .is_err()
            {
                failing.insert(group);
                self.activations.active.note(SessionKey { tenant, session });
            }
        }
    }

    /// Brings all activations of a shard that this node leads into their ledgers.
    async fn deliver_shard(&self, group: &Arc<dyn ShardGroup>) -> Result<(), TryError> {
        let (mut after, mut end) = (None, Ok(()));
        let mut is_last = false;
        while group.is_leader() && !is_last {
            let view = View::of(group)?;
            let mut pages = Vec::new();
            while pages.len() < CONCURRENT_PAGES && !is_last {
                let page = shard::unbooked_activations(
                    &view,
                    None,
                    after.as_ref(),
                    MAX_BOOKED_ACTIVATIONS,
                )?;
                is_last = page.len() < MAX_BOOKED_ACTIVATIONS;
                after = page.last().copied();
                pages.push(page);
            }
            let until = Instant::now() + DELIVERY_TIMEOUT;
            let booked = pages.into_iter();
            let booked = booked.map(|rows| self.book(group.id(), rows, until));
            end = join_all(booked).await.into_iter().fold(end, Result::and);
        }
        end
    }

    /// Brings a shard's activations into their ledgers, then removes them from the shard.
    pub(super) async fn book(
        &self,
        from: GroupId,
        rows: Vec<Activation>,
        deadline: Instant,
    ) -> Result<(), TryError> {
        let links = self.node.links()?;
        let (mut done, mut end) = (Vec::new(), Ok(()));
        let mut ledgers: BTreeMap<GroupId, Vec<Activation>> = BTreeMap::new();
        // Rows are sorted by tenant.
        let mut known: Option<(TenantId, GroupId)> = None;
        for row in rows {
            let ledger = match known {
                Some((tenant, ledger)) if tenant == row.tenant => Ok(ledger),
                _ => self.regions.ledger_of(&links, row.tenant),
            };
            known = ledger.as_ref().ok().map(|ledger| (row.tenant, *ledger));
            match ledger {
                Ok(ledger) => ledgers.entry(ledger).or_default().push(row),
                // The row is booked once this node knows its tenant.
                Err(error) => end = Err(error),
            }
        }
        let booked = ledgers.into_iter().map(|(ledger, rows)| async move {
            let keys: Vec<(TenantId, SessionId, Month)> = rows
                .iter()
                .map(|row| (row.tenant, row.session, row.month))
                .collect();
            let booked = self
                .proposer
                .propose_accepted(ledger, Command::Book(rows), deadline)
                .await;
            booked.map(|()| keys)
        });
        for booked in join_all(booked).await {
            match booked {
                Ok(keys) => done.extend(keys),
                Err(error) => end = Err(error),
            }
        }
        if !done.is_empty() {
            // A ledger that does not answer may have used up the time.
            let deadline = deadline.max(Instant::now() + DELIVERY_TIMEOUT);
            self.proposer
                .propose_accepted(from, Command::DropBooked(done), deadline)
                .await?;
        }
        end
    }
}

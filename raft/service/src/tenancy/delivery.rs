//! Delivers what other groups must record: activations (a session's first use in a month) to the ledgers, and reads
//! that were answered without the leader.
//!
//! Nothing waits for a delivery, and each is tried for as long as it takes.
//!
//! The leader of a shard sends the shard's activations to the ledgers, and removes them when the ledgers have them.
//! After a crash between the two steps, they are sent again, which changes nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use model::id::{GroupId, SessionKey};
use model::limits::MAX_BOOKED_ACTIVATIONS;
use model::placement;
use model::shard::{self, Command, Outcome, Rejection};
use tokio::time::Instant;

use super::usage::Usage;
use crate::billing::ledgers::DELIVERY_TIMEOUT;
use crate::error::TryError;
use crate::node::background::Job;
use crate::node::view::View;
use crate::routing::links::Links;
use raft_api::shard::ShardGroup;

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
        for key in self.activations.active.take() {
            let group = match self.homes.find_group(links, key).await {
                Ok(group) => group,
                Err(error) => {
                    if error.may_retry() {
                        self.activations.active.note(key);
                    }
                    continue;
                }
            };
            if failing.contains(&group) || self.activate(group, key).await.is_err() {
                failing.insert(group);
                self.activations.active.note(key);
            }
        }
    }

    /// Records a read that was answered already.
    async fn activate(&self, group: GroupId, key: SessionKey) -> Result<(), TryError> {
        let SessionKey { tenant, session } = key;
        let command = Command::Activate { tenant, session };
        let deadline = Instant::now() + DELIVERY_TIMEOUT;
        let outcome = self
            .proposer
            .propose_to_group(group, &command, deadline)
            .await?;
        // The shard may not know yet that the tenant's cap no longer refuses reads.
        if outcome == Outcome::Rejected(Rejection::NoActivationRight)
            && self
                .spending_caps
                .allow_use(group, tenant, deadline)
                .await?
        {
            self.activations.active.note(key);
        }
        Ok(())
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
            let booked = booked.map(|rows| self.ledgers.book(group.id(), rows, until));
            end = join_all(booked).await.into_iter().fold(end, Result::and);
        }
        end
    }
}

//! Decides which applied writes clients may see.
//!
//! A region applies a write before the write is final. With `geo-sync`, the successor region must have it first, and a
//! region that was cut off may already have been replaced. Linearizable reads, watches and lists wait until such a
//! write is acknowledged, or fail. Local reads do not wait: they promise only a maximum age.

use std::sync::Arc;

use model::id::{SessionId, SessionKey, TenantId};
use model::shard::{FeedPosition, Record};
use tokio::time::Instant;

use super::Replication;
use crate::error::{NotReadyReason, TryError};
use crate::node::view::View;
use crate::routing::deadline::time_left;
use crate::routing::wire::{Reply, Request};
use raft_api::shard::ShardGroup;

impl Replication {
    /// [`Self::region_has`] for the successor, and for the next ones while regions change.
    pub(super) async fn successor_has(
        &self,
        group: &Arc<dyn ShardGroup>,
        key: SessionKey,
        deadline: Instant,
    ) -> Result<bool, TryError> {
        let settings = self.tenant_replication(key.tenant)?;
        for to in settings.successor.iter().chain(&settings.next_successors) {
            if !self.region_has(*to, group, key, deadline).await? {
                return Ok(false);
            }
        }
        Ok(settings.successor.is_some())
    }

    /// Waits until clients may see a session, or its deletion, as this replica has it. A follower asks the leader,
    /// which knows what the successor region has.
    pub(crate) async fn until_acknowledged(
        &self,
        group: &Arc<dyn ShardGroup>,
        key: SessionKey,
        deadline: Instant,
    ) -> Result<(), TryError> {
        if !self.node.has_other_regions() {
            return Ok(());
        }
        let record = Record::load(&View::of(group)?, key.tenant, key.session)?;
        let change = record.as_ref().and_then(Record::feed_position);
        let version = match record {
            Some(Record::Live(live)) => live.version,
            Some(Record::Tombstone(ended)) => ended.version,
            // The session has moved or was erased.
            _ => return Ok(()),
        };
        if change.is_none() {
            return Ok(());
        }
        self.leases.may_serve(group.id(), change)?;
        if self.must_ask_leader(key.tenant)? {
            if group.is_leader() {
                return Box::pin(self.until_replicated(group, key, deadline)).await;
            }
            let leader = group.leader().ok_or(TryError::NotLeader(None))?;
            let question = Request::AwaitReplicated(key, version, time_left(deadline)?);
            let links = self.node.links()?;
            let asked = self
                .router
                .ask(&links, leader, group.id(), question, deadline);
            match Box::pin(asked).await {
                Ok(Reply::Replicated) => {}
                Ok(_) => return Err(TryError::NotReady(NotReadyReason::NotUnderstood)),
                Err(error) => return Err(error.into_read_error()),
            }
        }
        // Another region may have taken over in the meantime.
        self.leases.may_serve(group.id(), change)
    }

    /// Does the same for all sessions in one part of a list, given with their positions in the shard's feed. With
    /// `geo-sync`, only the leader can do this.
    pub(crate) async fn until_all_acknowledged(
        &self,
        group: &Arc<dyn ShardGroup>,
        tenant: TenantId,
        listed: &[(SessionId, FeedPosition)],
        deadline: Instant,
    ) -> Result<(), TryError> {
        if listed.is_empty() || !self.node.has_other_regions() {
            return Ok(());
        }
        if self.must_ask_leader(tenant)? {
            if !group.is_leader() {
                return Err(TryError::NotLeader(group.leader()));
            }
            for (session, change) in listed {
                if !self.successor_has_changes(group.id(), tenant, change.number)? {
                    let backed =
                        self.until_replicated(group, SessionKey::new(tenant, *session), deadline);
                    Box::pin(backed).await?;
                }
            }
        }
        for (_, change) in listed {
            self.leases.may_serve(group.id(), Some(*change))?;
        }
        Ok(())
    }
}

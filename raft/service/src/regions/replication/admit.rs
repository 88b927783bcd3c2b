//! Refuses writes and moves that could not be acknowledged, because the tenant's successor region is too far behind.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use model::format::Format;
use model::id::{RegionId, TenantId};
use model::shard::{FeedPosition, ShardHead};
use model::tenant::replication::ReplicationMode;

use super::Replication;
use crate::error::{NotReadyReason, TryError};
use crate::node::view::View;
use raft_api::shard::ShardGroup;

/// Most changes that the successor may lack when a session begins to move.
const MAX_MOVE_LAG: u64 = 1000;

impl Replication {
    /// Refuses a move while the successor is behind: no region would serve the session until the successor knows of the
    /// move.
    pub(crate) fn check_may_move(
        &self,
        group: &Arc<dyn ShardGroup>,
        tenant: TenantId,
        change: Option<FeedPosition>,
        to: RegionId,
    ) -> Result<(), TryError> {
        if !change.is_some_and(|change| change.leased) {
            return Ok(());
        }
        let successor = self.tenant_replication(tenant)?.successor;
        let successor = successor.ok_or(TryError::NotReady(NotReadyReason::SuccessorBehind))?;
        let sent = self.ack_tracker(group.id(), successor);
        let last = ShardHead::load(&View::of(group)?)?.changes;
        let is_near = last.saturating_sub(sent.upto()) <= MAX_MOVE_LAG
            && !sent.silent.load(Ordering::Relaxed);
        match successor == to || is_near {
            true => Ok(()),
            false => Err(TryError::NotReady(NotReadyReason::SuccessorBehind)),
        }
    }

    /// Refuses a write that could not be acknowledged: the successor does not answer, and the tenant allows no write
    /// without it.
    pub(crate) fn check_may_acknowledge(
        &self,
        group: &Arc<dyn ShardGroup>,
        tenant: TenantId,
    ) -> Result<(), TryError> {
        if !self.node.has_other_regions() {
            return Ok(());
        }
        let settings = self.tenant_replication(tenant)?;
        let is_silent = !settings.all_successors(|to| {
            let sent = self.ack_tracker(group.id(), to);
            !sent.silent.load(Ordering::Relaxed) && !sent.held_back.may_lack(tenant)
        });
        if settings.requires_successor() && is_silent {
            self.node.metrics.copies_degraded.increment(1);
            return Err(TryError::NotReady(NotReadyReason::SuccessorBehind));
        }
        Ok(())
    }

    /// Whether a tenant's locks survive a takeover: no change of them is acknowledged without the successor.
    pub(crate) fn keeps_locks(&self, tenant: TenantId) -> Result<bool, TryError> {
        Ok(self.node.has_other_regions()
            && self.tenant_replication(tenant)?.requires_successor()
            && self.node.writes_format(Format::WHOLE_FAILOVER)?)
    }

    /// Whether only the leader can decide if a session may be shown, because only the leader tracks what the successor
    /// has.
    pub(crate) fn must_ask_leader(&self, tenant: TenantId) -> Result<bool, TryError> {
        Ok(self.node.has_other_regions()
            && self.tenant_replication(tenant)?.mode == ReplicationMode::GeoSync)
    }
}

//! Names that were claimed for a new session in a region that is lost.
//!
//! With `geo-sync`, a session that the successor does not know was never acknowledged or shown. So its name may be claimed again.
//! The lost region may have the session all the same, and takes the name from it when it is back.

use model::id::SessionId;
use std::time::Duration;

use model::id::{SessionKey, TenantId, Version};

use model::meta::{LOSS_TIMEOUT, MetaState, history};
use model::shard::{BindingBasis, NameBinding, Record};
use model::tenant::replication::{
    FailoverMode, ReplicationMode, ReplicationSettings, SilentSuccessor,
};
use model::time::UnixMillis;

use super::Names;
use crate::error::TryError;
use crate::node::background::Job;
use crate::node::view::View;
use crate::regions::backfill::read_page;
use crate::routing::deadline::deadline_in;

/// Timeout for the check of one name, and the pause after a failure.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);

impl Names {
    /// Whether each write of a tenant is in two regions before it is acknowledged, and a lost region acknowledges none.
    pub(super) fn is_synchronous(&self, tenant: TenantId) -> bool {
        let Ok(Some(record)) = self.node.tenant(tenant) else {
            return false;
        };
        matches!(
            record.replication,
            ReplicationSettings {
                mode: ReplicationMode::GeoSync,
                when_silent: SilentSuccessor::Stop,
                failover: FailoverMode::Automatic,
                ..
            }
        )
    }

    /// The losses from which a session's birth region has returned, if a binding can store them.
    pub(super) fn ended_losses(&self, session: SessionId) -> u32 {
        let region = self.regions.region_state(session.birth_region());
        if region.lost.is_none()
            && region.losses > 0
            && *self.basis(BindingBasis::Confirmed) == BindingBasis::Confirmed
        {
            region.losses
        } else {
            0
        }
    }

    /// Whether another node may have found this claim lost. This node may not have heard of a loss while the claim is open.
    pub(super) fn may_be_replaced(&self, tenant: TenantId, binding: &NameBinding) -> bool {
        *binding.basis != BindingBasis::Confirmed
            && self.node.has_other_regions()
            && self.is_synchronous(tenant)
            && (binding.open_until > self.node.clock.now()
                || self
                    .regions
                    .region_state(binding.session.birth_region())
                    .losses
                    > 0)
            && *self.basis(BindingBasis::Confirmed) == BindingBasis::Confirmed
            && !self.are_bindings_lost(tenant)
    }

    /// Whether the session of a claim would be known elsewhere, and its region is the only one that is lost. That holds if
    /// the tenant's copies are confirmed, or the claim was still open when the region fell silent.
    pub(super) fn is_lost_claim(&self, tenant: TenantId, binding: &NameBinding) -> bool {
        let map = self.regions.meta_state();
        let region = map.region_state(binding.session.birth_region());
        let lost = region.lost.filter(|_| region.losses > *binding.losses);
        let has_copies = self
            .node
            .read_meta(|view| history::copies_changed(view, tenant))
            .is_ok_and(|changed| map.records.copies_confirmed >= Some(changed));
        // An operator's declaration does not wait for the end of the lease. What a region that is given up still writes is lost anyway.
        lost.is_some_and(|lost| {
            (has_copies
                || *binding.basis == BindingBasis::NewSession
                    && binding.open_until.plus(LOSS_TIMEOUT) > lost.since)
                && (!lost.by_operator
                    || *lost.is_given_up
                    || lost.since.plus(LOSS_TIMEOUT) < self.node.clock.now())
        }) && *binding.basis != BindingBasis::Confirmed
            && map
                .regions
                .keys()
                .filter(|region| map.is_lost(**region))
                .count()
                == 1
            && self.is_synchronous(tenant)
    }

    /// After each return of this region, checks the names of its last new sessions. Runs until the service is closed.
    pub(crate) async fn check_returned_names(&self) {
        let (mut rounds, mut lost_since) = (Job::CheckReturnedNames.rounds(&self.node), None);
        while rounds.next().await {
            match (self.regions.region_state(self.node.region).lost, lost_since) {
                (Some(lost), None) => lost_since = Some(lost.since),
                (None, Some(since)) => match self.check_names(since).await {
                    Ok(()) => lost_since = None,
                    Err(_undecided) => rounds.set_pause(STEP_TIMEOUT),
                },
                _ => {}
            }
        }
    }

    async fn check_names(&self, lost: UnixMillis) -> Result<(), TryError> {
        // The sessions that other regions knew have been taken over, so few are still in their first epoch.
        let created = ..lost.plus(LOSS_TIMEOUT);
        let before = self.settled_shards()?;
        for group in self.node.led_shards()? {
            let mut next = Some(SessionKey::FIRST);
            while let Some(from) = next {
                let (records, more) = read_page(&View::of(&group)?, from, None)?;
                next = more;
                for (key, record) in records {
                    if matches!(record, Record::Live(live) if live.version.epoch == Version::FIRST.epoch && created.contains(&live.created))
                        && self.is_synchronous(key.tenant)
                    {
                        self.reconcile_name(key, deadline_in(STEP_TIMEOUT))
                            .await
                            .map_err(|_undecided| TryError::Unknown)?;
                    }
                }
                tokio::task::yield_now().await;
            }
        }
        // The sessions of a child that was split off meanwhile may not have been seen.
        (self.settled_shards()? == before)
            .then_some(())
            .ok_or(TryError::OTHER_SHARD)
    }

    /// The number of this region's shards. Fails while one is being split.
    fn settled_shards(&self) -> Result<u16, TryError> {
        let record = self
            .node
            .read_meta(MetaState::load)?
            .regions
            .remove(&self.node.region);
        let settled = record.filter(|record| record.splits.under_way.is_none());
        settled
            .map(|record| record.shards)
            .ok_or(TryError::OTHER_SHARD)
    }
}

//! The time from a change of a tenant's copies or regions until each region has its copies. Since format 15.

use super::{all, load, put};
use crate::format::Format;
use crate::id::{RegionId, TenantId};
use crate::meta::{Applied, MetaCommand, MetaOutcome, MetaState, history};
use crate::state::{StateError, StateRead, StateWrite};
use crate::tenant::Tenant;
use crate::tenant::replication::ReplicationMode;
use crate::time::UnixMillis;

/// Most tenants in one [`MetaCommand::ConfirmCopiesOf`].
const MAX_CONFIRMED: usize = 256;

/// Notes how `new` differs from the stored record.
pub(super) fn note_change(
    state: &mut impl StateWrite,
    meta: &mut MetaState,
    new: &mut Tenant,
) -> Result<(), StateError> {
    let old = load(state, new.id)?
        .filter(|old| old.replication != new.replication || old.residency != new.residency);
    let Some(old) = old.filter(|_| state.format() >= Format::RECORD_GROUPS) else {
        return Ok(());
    };
    let keeps_copies = new.replication.mode != ReplicationMode::None && new.erased.is_none();
    if old.replication.mode != ReplicationMode::None
        && (!keeps_copies || old.residency != new.residency)
    {
        new.residency.generation.0 = old.residency.generation.saturating_add(1);
        let complete = meta
            .regions
            .keys()
            .copied()
            .filter(|region| old.residency.has_all_copies(*region));
        new.residency.former.0 = keeps_copies.then(|| complete.collect());
    } else if meta.limits_copies(&old)
        && (new.replication.count.is_none() || *new.replication.count > *old.replication.count)
    {
        new.residency.generation.0 = old.residency.generation.saturating_add(1);
    }
    history::note_copies_changed(state, meta, new.id)
}

/// The tenants whose copies have changed since the last confirmation, up to `time`. It is a long scan.
///
/// # Errors
/// When the state cannot be read.
pub fn unconfirmed(state: &impl StateRead, time: UnixMillis) -> Result<Vec<Tenant>, StateError> {
    let changed = history::copies_changes(state)?;
    let Some(confirmed) = MetaState::load(state)?.records.copies_confirmed else {
        let mut tenants = all(state)?;
        tenants.retain(|tenant| changed.get(&tenant.id) <= Some(&time));
        return Ok(tenants);
    };
    let due = changed
        .into_iter()
        .filter(|(_, at)| confirmed < *at && *at <= time);
    due.filter_map(|(tenant, _)| load(state, tenant).transpose())
        .collect()
}

/// The commands that confirm the changes up to `time`. Each must succeed before the next one. It is a long scan.
///
/// # Errors
/// When the state cannot be read.
pub fn confirmations(
    state: &impl StateRead,
    time: UnixMillis,
) -> Result<Vec<MetaCommand>, StateError> {
    if Format::load(state)? < Format::PLAN_COPIES {
        return Ok(vec![MetaCommand::ConfirmCopies(time)]);
    }
    let repinned = unconfirmed(state, time)?
        .into_iter()
        .filter(|tenant| tenant.residency.former.is_some());
    let (mut rest, mut commands): (Vec<_>, _) =
        (repinned.map(|tenant| tenant.id).collect(), Vec::new());
    loop {
        let tenants = rest.split_off(rest.len().saturating_sub(MAX_CONFIRMED));
        let is_last = rest.is_empty();
        commands.push(MetaCommand::ConfirmCopiesOf {
            time,
            tenants,
            is_last,
        });
        if is_last {
            return Ok(commands);
        }
    }
}

impl MetaState {
    /// Whether a tenant has copies, but not in all of its regions.
    fn limits_copies(&self, tenant: &Tenant) -> bool {
        let own = self
            .regions
            .keys()
            .filter(|region| tenant.residency.gets_copies(**region));
        tenant.replication.mode != ReplicationMode::None
            && tenant.erased.is_none()
            && tenant
                .replication
                .count
                .is_some_and(|count| own.skip(1).count() > usize::from(count))
    }

    /// Has a tenant's sessions sent again, if other regions must make up for the copies in one that leaves.
    pub(in crate::meta) fn make_up_copies(
        &mut self,
        state: &mut impl StateWrite,
        tenant: &mut Tenant,
        leaving: RegionId,
    ) -> Result<(), StateError> {
        if !self.limits_copies(tenant) || !tenant.residency.gets_copies(leaving) {
            return Ok(());
        }
        tenant.residency.generation.0 = tenant.residency.generation.saturating_add(1);
        tenant.version = tenant.version.saturating_add(1);
        put(state, tenant);
        history::note_copies_changed(state, self, tenant.id)
    }

    /// Whether a leaving region has copies of a tenant that the regions which replace it may still lack.
    pub(in crate::meta) fn needs_copies_in(&self, tenant: &Tenant, leaving: RegionId) -> bool {
        let began = self
            .records
            .regions_changed
            .min(self.records.copies_changed);
        let is_making_up =
            self.records.copies_confirmed < Some(began) && self.limits_copies(tenant);
        tenant.residency.has_all_copies(leaving)
            && (tenant.residency.former.is_some() || is_making_up)
    }

    /// Applies [`MetaCommand::ConfirmCopies`].
    pub(in crate::meta) fn confirm_all_copies(
        &mut self,
        state: &mut impl StateWrite,
        time: UnixMillis,
    ) -> Result<Applied, StateError> {
        let repinned = all(state)?
            .into_iter()
            .filter(|tenant| tenant.residency.former.is_some());
        let tenants: Vec<_> = repinned.map(|tenant| tenant.id).collect();
        self.confirm_copies(state, time, &tenants, true)
    }

    /// Applies [`MetaCommand::ConfirmCopiesOf`].
    pub(in crate::meta) fn confirm_copies(
        &mut self,
        state: &mut impl StateWrite,
        time: UnixMillis,
        tenants: &[TenantId],
        is_last: bool,
    ) -> Result<Applied, StateError> {
        if !self.has_all_regions() {
            return Ok(Err("no successor changes while a region is lost"));
        }
        if is_last {
            self.records.copies_confirmed = self.records.copies_confirmed.max(Some(time));
        }
        for id in tenants {
            if let Some(mut tenant) = load(state, *id)?
                && tenant.residency.former.take().is_some()
                && history::copies_changed(state, *id)? <= time
            {
                put(state, &tenant);
            }
        }
        Ok(Ok(MetaOutcome::Done))
    }
}

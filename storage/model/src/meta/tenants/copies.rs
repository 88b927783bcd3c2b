//! The time from a change of a tenant's copies or regions until each region has its copies. Since format 15.

use super::{all, load, put};
use crate::format::Format;
use crate::meta::{MetaOutcome, MetaState, history};
use crate::state::{StateError, StateWrite};
use crate::tenant::Tenant;
use crate::tenant::replication::ReplicationMode;
use crate::time::UnixMillis;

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
    }
    history::note_copies_changed(state, meta, new.id)
}

impl MetaState {
    /// Notes that the regions have the copies which the changes up to `time` ask for.
    pub(in crate::meta) fn confirm_copies(
        &mut self,
        state: &mut impl StateWrite,
        time: UnixMillis,
    ) -> Result<Result<MetaOutcome, &'static str>, StateError> {
        if !self.has_all_regions() {
            return Ok(Err("no successor changes while a region is lost"));
        }
        self.records.copies_confirmed = self.records.copies_confirmed.max(Some(time));
        for mut tenant in all(state)? {
            if tenant.residency.former.take().is_some()
                && history::copies_changed(state, tenant.id)? <= time
            {
                put(state, &tenant);
            }
        }
        Ok(Ok(MetaOutcome::Done))
    }
}

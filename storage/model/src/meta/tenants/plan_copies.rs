//! Derives the copies of tenants from their plans and regions. Since format 16: no older plan has copies.
//!
//! The result is stored in [`Tenant::replication`], and takes effect like an operator's change. While a region is lost,
//! existing tenants keep their settings, because the returning region catches up by them.

use super::{TenantCommand, all, copies, put};
use crate::format::Format;
use crate::id::RegionId;
use crate::meta::{MetaCommand, MetaState, RegionPhase};
use crate::state::{StateError, StateWrite};
use crate::tenant::replication::{FAILOVER_REGIONS, ReplicationMode};
use crate::tenant::{Plans, ReplicationKind, ReplicationSettings, ReplicationSource, Tenant};

/// The facts about a cluster's regions on which the derived settings depend.
#[derive(PartialEq, Eq)]
pub(in crate::meta) struct RegionFacts {
    phases: Vec<(RegionId, Option<RegionPhase>)>,
    has_all: bool,
}

impl RegionFacts {
    pub(in crate::meta) fn of(meta: &MetaState) -> Self {
        let regions = meta.regions.keys();
        Self {
            phases: regions
                .map(|region| (*region, meta.phase(*region)))
                .collect(),
            has_all: meta.has_all_regions(),
        }
    }
}

const fn changes_plans(command: &MetaCommand) -> bool {
    matches!(
        command,
        MetaCommand::Tenants(
            TenantCommand::PutPlan { .. }
                | TenantCommand::RestorePlans(_)
                | TenantCommand::NewCluster
        )
    )
}

impl MetaState {
    /// Updates all tenants if an entry's commands have changed plans or regions.
    pub(in crate::meta) fn derive_all_copies(
        &mut self,
        state: &mut impl StateWrite,
        before: &RegionFacts,
        commands: &[MetaCommand],
    ) -> Result<(), StateError> {
        let is_due = *before != RegionFacts::of(self) || commands.iter().any(changes_plans);
        if !is_due || state.format() < Format::PLAN_COPIES || !self.has_all_regions() {
            return Ok(());
        }
        let plans = Plans::load(state)?;
        self.uses_leases |= self.needs_leases_soon(&plans);
        for mut tenant in all(state)? {
            let present = tenant.replication;
            self.derive_copies(&mut tenant, &plans);
            if tenant.replication != present {
                copies::note_change(state, self, &mut tenant)?;
                tenant.version = tenant.version.saturating_add(1);
                put(state, &tenant);
            }
        }
        Ok(())
    }

    /// Whether a plan's automatic failover is about to apply. If nodes only got their first lease then, writes would fail.
    fn needs_leases_soon(&self, plans: &Plans) -> bool {
        let mut copies = plans
            .0
            .keys()
            .filter_map(|name| plans.newest(name)?.copies.0);
        self.regions.len() >= FAILOVER_REGIONS
            && self
                .regions
                .keys()
                .any(|region| self.phase(*region) == Some(RegionPhase::Syncing))
            && copies.any(|copies| copies.replication_kind() == ReplicationKind::Leased)
    }

    /// Updates a tenant's record, unless it has settings of its own.
    pub(super) fn derive_copies(&mut self, tenant: &mut Tenant, plans: &Plans) {
        let derived = self.copies_by_plan(tenant, plans);
        if tenant.copies_follow_plan() && tenant.erased.is_none() && derived != tenant.replication {
            tenant.replication = derived;
            tenant.replication_source = ReplicationSource::Plan;
            self.uses_leases |= derived.replication_kind() == ReplicationKind::Leased;
        }
    }

    fn copies_by_plan(&self, tenant: &Tenant, plans: &Plans) -> ReplicationSettings {
        let plan = tenant.current().and_then(|term| plans.newest(&term.plan));
        let wanted = plan.and_then(|plan| plan.copies.0).unwrap_or_default();
        let mut regions = self.successor_regions();
        regions.retain(|region| tenant.residency.allows(*region));
        if regions.len() >= FAILOVER_REGIONS {
            return wanted;
        }
        // A tenant that is left with two regions keeps its copies. But with `geo-sync` or leases, the loss of one of the
        // two would also stop the other.
        regions.retain(|region| self.is_settled(*region));
        let keeps_copies = regions.len() > 1
            && wanted.mode != ReplicationMode::None
            && tenant.replication.mode != ReplicationMode::None;
        if !keeps_copies {
            return ReplicationSettings::default();
        }
        ReplicationSettings {
            mode: ReplicationMode::Geo,
            count: wanted.count,
            ..ReplicationSettings::default()
        }
    }
}

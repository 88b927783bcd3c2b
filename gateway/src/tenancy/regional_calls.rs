//! A tenant's calls of each day, in all and by the region of their gateway.

use std::collections::BTreeMap;

use model::calendar::Day;
use model::id::{RegionId, TenantId};
use model::shard::{CallCounts, CallsByRegion};
use model::tenant::service::Tenancy;

use crate::error::ApiError;

/// The calls of some days.
pub(super) struct RegionalCalls {
    /// The totals of the days with calls.
    pub(super) days: BTreeMap<Day, CallCounts>,
    by_region: CallsByRegion,
    /// The regions that may have the tenant's sessions.
    regions: Vec<RegionId>,
}

impl RegionalCalls {
    pub(super) async fn load(
        tenancy: &dyn Tenancy,
        tenant: TenantId,
        regions: Vec<RegionId>,
        from: Day,
        to: Day,
    ) -> Result<Self, ApiError> {
        // The totals come first, so the regions have at least their calls.
        let days = tenancy.daily_calls(tenant, from, to).await?;
        Ok(Self {
            days: days.into_iter().collect(),
            by_region: tenancy.calls_by_region(tenant, from, to).await?,
            regions,
        })
    }

    /// The calls of a day in the tenant's regions, and in others whose gateways it used. `None` for a tenant with
    /// several regions, on days whose calls were not all counted by region.
    pub(super) fn by_region(&self, day: Day) -> BTreeMap<RegionId, Option<u64>> {
        let total = self.days.get(&day).map_or(0, |counted| counted.total);
        let counted = self.by_region.get(&day).cloned().unwrap_or_default();
        let is_whole = counted.values().sum::<u64>() >= total;
        let mut calls: BTreeMap<_, _> = self.regions.iter().map(|region| (*region, 0)).collect();
        calls.extend(counted);
        let is_alone = calls.len() == 1;
        let known = |count| {
            if is_alone {
                Some(total)
            } else {
                is_whole.then_some(count)
            }
        };
        calls
            .into_iter()
            .map(|(region, count)| (region, known(count)))
            .collect()
    }
}

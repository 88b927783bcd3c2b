//! Says what the loss of each region would mean for a tenant.

use api::tenants::RegionLoss;
use interface::Sessions;
use model::id::RegionId;
use model::tenant::replication::{FailoverMode, ReplicationMode, SilentSuccessor, successor};
use model::tenant::{Plans, Tenant};

use super::RegionNames;

/// A sentence for each region that the tenant may use.
pub(super) fn region_losses(
    tenant: &Tenant,
    plans: &Plans,
    sessions: &dyn Sessions,
    names: &RegionNames,
) -> Vec<RegionLoss> {
    let (all, limits, copies) = (
        sessions.settled_regions(),
        tenant.limits(plans),
        tenant.replication,
    );
    let own: Vec<_> = all
        .iter()
        .copied()
        .filter(|region| tenant.residency.allows(*region))
        .collect();
    let first_nodes = sessions
        .gateways()
        .iter()
        .filter(|node| !node.is_edge && all.first() == Some(&node.region.0))
        .count();
    let records = sessions.records_need(tenant.id);
    let effect = |region: RegionId| {
        let Some(next) =
            successor(region, &all, &tenant.copy_rule(), |_| false).map(|next| names.name_of(next))
        else {
            return "Nothing works until the region is back.".to_owned();
        };
        // A takeover needs the meta group, whose majority the first of two regions has, if it has the nodes.
        let has_majority = all.len() > 2 || (all.first() != Some(&region) && first_nodes > 1);
        let is_taken_over = has_majority && copies.mode != ReplicationMode::None;
        let is_automatic =
            copies.mode != ReplicationMode::None && copies.failover == FailoverMode::Automatic;
        let is_synchronous =
            (copies.mode, copies.when_silent) == (ReplicationMode::GeoSync, SilentSuccessor::Stop);
        if (is_synchronous && own.len() == 2) || (is_automatic && !has_majority) {
            return "No session can be used until the region is back: these copies and this failover need a third region.".to_owned();
        }
        let waiting = [
            (!is_taken_over, "the sessions there"),
            (
                limits.live_sessions.is_some() && region == tenant.residency.ledger_region,
                "new sessions",
            ),
            (
                records == Some(region),
                "names, new API keys, invoices, the audit log",
            ),
            (
                records == Some(region) && limits.calls_per_day.is_some(),
                "calls that count against the daily limit",
            ),
        ];
        let waiting: Vec<_> = waiting
            .into_iter()
            .filter_map(|(waits, what)| waits.then_some(what))
            .collect();
        let waiting = match waiting.join(", ") {
            none if none.is_empty() => "only reports of usage wait for the region".to_owned(),
            some => format!("{some} and reports of usage wait for the region"),
        };
        if !is_taken_over {
            return format!("No region takes over: {waiting}.");
        }
        let when = if is_automatic {
            "by itself"
        } else {
            "at an operator's command"
        };
        let writes = if is_synchronous {
            "with every acknowledged write"
        } else {
            "perhaps without the last writes"
        };
        format!("Region {next} takes over the sessions {when}, {writes}; {waiting}.")
    };
    own.iter()
        .map(|region| RegionLoss {
            region: names.name_of(*region),
            effect: effect(*region),
        })
        .collect()
}

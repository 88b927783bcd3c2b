//! Since when rules of billing hold for the cluster and for single tenants. Since format 14.
//!
//! A restored tenant keeps the months from which the rules held in its former cluster, so its invoices stay the same.

use std::collections::BTreeMap;
use std::time::Duration;

use bincode::{Decode, Encode};

use super::{MetaState, tenants};
use crate::calendar::Month;
use crate::codec;
use crate::format::Format;
use crate::id::TenantId;
use crate::state::{self, Key, StateError, StateRead, StateWrite};
use crate::tagged::Added;
use crate::tenant::Tenant;
use crate::tenant::replication::ReplicationMode;
use crate::time::UnixMillis;

/// For how long after its creation a cluster counts as new.
const NEW_CLUSTER_PERIOD: Duration = Duration::from_mins(5);

#[derive(Encode, Decode)]
struct ClusterHistory {
    /// The first month whose invoices go to the usage sink.
    events_since: Month,
    /// Whether the `source` of events names the cluster. Older clusters keep theirs, so that no event counts twice.
    names_cluster: bool,
    /// When the cluster reached format 14. It is not known which older tenants were ever without a session limit.
    began: UnixMillis,
    /// When each plan last got a limit of live sessions after a time without one.
    limited_plans: BTreeMap<String, UnixMillis>,
}

#[derive(Default, Encode, Decode)]
struct TenantHistory {
    /// When the tenant last got a limit of live sessions after a time without one.
    limited_since: Option<UnixMillis>,
    /// For a restored tenant: when it was restored, and since when the rules hold for it.
    restored: Option<(UnixMillis, BillingStart)>,
    /// When its copies or regions last changed. Since format 15.
    copies_changed: Added<UnixMillis>,
    /// Whether its ledger is still being restored.
    awaits_ledger: bool,
}

impl TenantHistory {
    fn load(state: &impl StateRead, tenant: TenantId) -> Result<Self, StateError> {
        Ok(state::load(state, &Key::TenantHistory(tenant))?.unwrap_or_default())
    }

    fn change(
        state: &mut impl StateWrite,
        tenant: TenantId,
        change: impl FnOnce(&mut Self),
    ) -> Result<(), StateError> {
        if state.format() >= Format::LEDGER_EVENTS {
            let mut history = Self::load(state, tenant)?;
            change(&mut history);
            state.put(Key::TenantHistory(tenant), codec::encode(&history));
        }
        Ok(())
    }
}

fn cluster_history(state: &impl StateRead) -> Result<Option<ClusterHistory>, StateError> {
    state::load(state, &Key::ClusterHistory)
}

/// The months from which rules of billing hold for a tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct BillingStart {
    /// The first month that is billed by periods of plans. `None` before format 13.
    pub periods: Option<Month>,
    /// The first month whose invoice goes to the usage sink. `None` before format 14.
    pub events: Option<Month>,
}

impl BillingStart {
    /// Those of a tenant.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(state: &impl StateRead, tenant: TenantId) -> Result<Self, StateError> {
        if let Some((_, start)) = TenantHistory::load(state, tenant)?.restored {
            return Ok(start);
        }
        Ok(Self {
            periods: state::load(state, &Key::PeriodsSince)?,
            events: cluster_history(state)?.map(|history| history.events_since),
        })
    }
}

/// Since when a tenant has had its present copies and regions. Changes before format 15 do not count.
///
/// # Errors
/// When the state cannot be read.
pub fn copies_changed(state: &impl StateRead, tenant: TenantId) -> Result<UnixMillis, StateError> {
    Ok(*TenantHistory::load(state, tenant)?.copies_changed)
}

/// [`copies_changed`] of all tenants that have a history.
pub(super) fn copies_changes(
    state: &impl StateRead,
) -> Result<BTreeMap<TenantId, UnixMillis>, StateError> {
    let (mut changes, mut next) = (BTreeMap::new(), Some(0));
    while let Some(from) = next.take() {
        for (key, value) in state.scan(&Key::TenantHistory(TenantId(from)), 1024)? {
            if let Key::TenantHistory(tenant) = key {
                changes.insert(
                    tenant,
                    *codec::decode::<TenantHistory>(&value)?.copies_changed,
                );
                next = tenant.0.checked_add(1);
            }
        }
    }
    Ok(changes)
}

pub(super) fn note_copies_changed(
    state: &mut impl StateWrite,
    meta: &mut MetaState,
    tenant: TenantId,
) -> Result<(), StateError> {
    meta.records.copies_changed = meta.log_time;
    TenantHistory::change(state, tenant, |history| {
        history.copies_changed.0 = meta.log_time;
    })
}

/// Whether a restore has made the tenant.
///
/// # Errors
/// When the state cannot be read.
pub fn is_restored(state: &impl StateRead, tenant: TenantId) -> Result<bool, StateError> {
    Ok(TenantHistory::load(state, tenant)?.restored.is_some())
}

/// Whether a restore has made the tenant, and has not finished its ledger. No invoice may be stored meanwhile.
///
/// # Errors
/// When the state cannot be read.
pub fn awaits_ledger(state: &impl StateRead, tenant: TenantId) -> Result<bool, StateError> {
    Ok(TenantHistory::load(state, tenant)?.awaits_ledger)
}

/// The cluster's id, if the `source` of its events names it.
///
/// # Errors
/// When the state cannot be read.
pub fn event_source(state: &impl StateRead) -> Result<Option<[u8; 16]>, StateError> {
    if cluster_history(state)?.is_some_and(|history| history.names_cluster) {
        return Ok(Some(MetaState::load(state)?.cluster));
    }
    Ok(None)
}

/// Why a tenant with a limit of live sessions may have some outside the shard of its slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpreadSessions {
    /// None was created there after this time.
    pub since: UnixMillis,
    /// Whether the tenant is known to have been without a limit. Otherwise it is older than format 14, was restored or
    /// has copies.
    pub was_unlimited: bool,
    /// Whether it has copies, so that another region can take its sessions over at any time.
    pub has_copies: bool,
}

impl SpreadSessions {
    /// `None` if all sessions of the tenant are in that shard, and before format 14.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(state: &impl StateRead, tenant: &Tenant) -> Result<Option<Self>, StateError> {
        let Some(cluster) = cluster_history(state)? else {
            return Ok(None);
        };
        let own = TenantHistory::load(state, tenant.id)?;
        let plans = tenant.terms.iter().map(|term| &term.plan);
        let plans = plans.chain(tenant.periods.iter().map(|period| &period.plan));
        let of_plans = plans
            .filter_map(|plan| cluster.limited_plans.get(plan).copied())
            .max();
        let limited = own
            .limited_since
            .max(of_plans.filter(|at| tenant.created <= *at));
        let has_copies = tenant.replication.mode != ReplicationMode::None;
        let unknown = [
            Some(cluster.began).filter(|at| tenant.created < *at),
            own.restored.map(|(at, _)| at),
            has_copies.then_some(tenant.created),
        ];
        Ok(unknown
            .into_iter()
            .fold(limited, Option::max)
            .map(|since| Self {
                since,
                was_unlimited: limited.is_some(),
                has_copies,
            }))
    }
}

/// Stores since when the rules of a format hold, once the cluster has reached it. Periods of plans begin with the next
/// month, or with this one in a new cluster. `is_founding`: the log entry says that the cluster is new.
pub(super) fn begin(
    state: &mut impl StateWrite,
    meta: &MetaState,
    is_founding: bool,
) -> Result<(), StateError> {
    let lacks = |format, key| -> Result<bool, StateError> {
        Ok(state.format() >= format && state.get(&key)?.is_none())
    };
    let begins_periods = lacks(Format::PLAN_PERIODS, Key::PeriodsSince)?;
    let begins_events = lacks(Format::LEDGER_EVENTS, Key::ClusterHistory)?;
    if !begins_periods && !begins_events {
        return Ok(());
    }
    let Some(own) = tenants::load(state, TenantId::DEFAULT)? else {
        return Ok(());
    };
    let is_new = meta.log_time.since(own.created) <= NEW_CLUSTER_PERIOD;
    let month = Month::of(meta.log_time);
    if begins_periods {
        let since = if is_new { month } else { month.next() };
        state.put(Key::PeriodsSince, codec::encode(&since));
    }
    if begins_events {
        let history = ClusterHistory {
            events_since: month,
            names_cluster: begins_periods && (is_new || is_founding),
            began: meta.log_time,
            limited_plans: BTreeMap::new(),
        };
        state.put(Key::ClusterHistory, codec::encode(&history));
    }
    Ok(())
}

/// Records that a tenant has got a limit of live sessions.
pub(super) fn note_limited(
    state: &mut impl StateWrite,
    tenant: TenantId,
    now: UnixMillis,
) -> Result<(), StateError> {
    TenantHistory::change(state, tenant, |history| {
        history.limited_since = Some(later(history.limited_since.unwrap_or_default(), now));
    })
}

/// Records that a plan has got a limit of live sessions.
pub(super) fn note_plan_limited(
    state: &mut impl StateWrite,
    plan: &str,
    now: UnixMillis,
) -> Result<(), StateError> {
    if let Some(mut history) = cluster_history(state)? {
        let since = history.limited_plans.entry(plan.to_owned()).or_default();
        *since = later(*since, now);
        state.put(Key::ClusterHistory, codec::encode(&history));
    }
    Ok(())
}

/// A time after `before`, also for two changes within a millisecond.
fn later(before: UnixMillis, now: UnixMillis) -> UnixMillis {
    now.max(before.plus(Duration::from_millis(1)))
}

/// Records that a restore has made a tenant. `start` is that of its former cluster, if its ledger follows.
pub(super) fn note_restored(
    state: &mut impl StateWrite,
    tenant: TenantId,
    start: Option<BillingStart>,
    now: UnixMillis,
) -> Result<(), StateError> {
    // Without a ledger, only the former cluster knows the invoices of earlier months.
    let without_ledger = BillingStart {
        events: Some(Month::of(now)),
        ..BillingStart::load(state, tenant)?
    };
    TenantHistory::change(state, tenant, |history| {
        *history = TenantHistory {
            copies_changed: Added::default(),
            limited_since: None,
            restored: Some((now, start.unwrap_or(without_ledger))),
            awaits_ledger: start.is_some(),
        };
    })
}

/// Records that a restored tenant has its ledger.
pub(super) fn note_ledger_restored(
    state: &mut impl StateWrite,
    tenant: TenantId,
) -> Result<(), StateError> {
    if !awaits_ledger(state, tenant)? {
        return Ok(());
    }
    TenantHistory::change(state, tenant, |history| history.awaits_ledger = false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{NodeId, RegionId};
    use crate::meta::{MetaCommand, MetaEntry, NodeAddress, RegionRecord, TenantCommand, apply};
    use crate::testing::MemoryState;

    /// The `source` of a cluster that is founded in one format, and raised to the newest so many minutes later.
    fn source(founded: Format, minutes: u64, raise: Option<TenantCommand>) -> Option<[u8; 16]> {
        let bootstrap = MetaCommand::Bootstrap {
            cluster: [1; 16],
            region: RegionId::FIRST,
            record: RegionRecord::new("eu", 1),
            nodes: vec![(NodeId(1), NodeAddress::default())],
        };
        let entry = |format: Format, minutes, command: Option<MetaCommand>| MetaEntry {
            apply_version: format.apply_version(),
            log_time: UnixMillis(0).plus(Duration::from_mins(minutes)),
            commands: command.into_iter().collect(),
        };
        let mut state = MemoryState::default();
        apply(&mut state, &entry(founded, 0, Some(bootstrap))).unwrap();
        apply(
            &mut state,
            &entry(Format::NEWEST, minutes, raise.map(MetaCommand::Tenants)),
        )
        .unwrap();
        event_source(&state).unwrap()
    }

    #[test]
    fn only_the_events_of_a_new_cluster_name_it() {
        assert_eq!(source(Format::OLDEST, 0, None), Some([1; 16]));
        // One of its nodes came an hour late.
        assert_eq!(
            source(Format::OLDEST, 60, Some(TenantCommand::NewCluster)),
            Some([1; 16])
        );
        assert_eq!(source(Format::OLDEST, 60, None), None);
        assert_eq!(source(Format::PLAN_PERIODS, 0, None), None);
    }
}

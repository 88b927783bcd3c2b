//! The leases of hosted browsers. A lease makes a browser the only one of its session and purpose, and is its meter.
//!
//! A minute is booked when it begins, so a worker that dies owes no report, and a spending cap stops a browser in time.

use std::time::Duration;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::calendar::Month;
use crate::id::{RegionId, SessionId, TenantId};
use crate::shard::invoices::MonthDetails;
use crate::shard::{GrantedRights, Outcome, Rejection};
use crate::state::{self, Key, StateError, StateRead, StateWrite};
use crate::time::UnixMillis;
use crate::{codec, tagged_fields};

/// For how long after its last renewal a lease can be renewed.
pub const LEASE_LIFETIME: Duration = Duration::from_mins(5);
/// A lease that has missed a renewal takes no place under its tenant's limit.
const OVERDUE_AFTER: Duration = Duration::from_secs(90);
/// More than the highest limits admit within one lifetime.
const MAX_LEASES: usize = 10_000;

/// What a browser is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = BrowserPurpose)]
pub enum Purpose {
    /// Clients connect to it.
    Agents,
    /// It runs the session's check.
    Check,
    /// A person logs in with it.
    Login,
}

/// Why a browser has ended without its last save. Since format 17.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum BrowserFailure {
    /// It, or its worker, has run out of memory or threads.
    Memory,
    /// Any other cause.
    Crash,
}

/// The lease of a browser.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// Its random id.
    pub id: u64,
    /// The only session that the browser can use.
    pub session: SessionId,
    /// What the browser is for.
    pub purpose: Purpose,
    /// The region of its worker.
    pub region: RegionId,
    /// The worker's process.
    pub worker: u64,
    /// When it began.
    pub started: UnixMillis,
    /// When it was last renewed.
    pub renewed: UnixMillis,
    /// The minutes that are booked.
    pub minutes: u32,
    /// With it, the lease has ended. It stays until it expires, only to tell the browser's agents. Since format 17.
    pub failure: Option<BrowserFailure>,
}

tagged_fields!(Lease { 1: id, 2: session, 3: purpose, 4: region, 5: worker, 6: started, 7: renewed, 8: minutes } optional { 9: failure });

impl Lease {
    /// A tenant's leases, including expired ones that no start has removed yet.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn all(state: &impl StateRead, tenant: TenantId) -> Result<Vec<Self>, StateError> {
        let rows = state.scan_tenant(&Key::BrowserLease(tenant, 0), MAX_LEASES)?;
        rows.iter()
            .map(|(_, value)| Ok(codec::decode(value)?))
            .collect()
    }

    /// Whether its worker has missed a renewal.
    #[must_use]
    pub fn is_overdue(&self, now: UnixMillis) -> bool {
        now.since(self.renewed) > OVERDUE_AFTER
    }

    /// Whether it can no longer be renewed.
    #[must_use]
    pub fn is_expired(&self, now: UnixMillis) -> bool {
        now.since(self.renewed) > LEASE_LIFETIME
    }
}

/// The minutes that fit below a spending cap, beside the sessions for which shards have rights.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct MinuteBudget {
    /// The month.
    pub month: Month,
    /// The most minutes of the month, including booked ones.
    pub minutes: u64,
    /// The number of rights that the ledger had granted when this was computed.
    pub rights: u64,
}

/// A worker's report of a browser's minutes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Booking {
    /// The lease.
    pub lease: u64,
    /// All minutes that the browser has begun, so that a repeated report costs nothing.
    pub minutes: u32,
    /// Whether the browser has ended.
    pub has_ended: bool,
}

/// A change of a tenant's leases. Each can be applied twice.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum LeaseStep {
    /// Adds a lease, unless its session has one for its purpose. At this limit of concurrent browsers, it is rejected
    /// with [`Rejection::TooManyRequests`].
    Start(Lease, u32),
    /// Books minutes under the plan of this name, and renews or ends the lease. The outcome counts those that exceed the
    /// budget. An outdated budget is rejected with [`Rejection::Late`].
    Book(Booking, String, Option<MinuteBudget>),
    /// Ends the lease with this id, and records why. Its last minutes can still be booked. Since format 17.
    Fail(u64, BrowserFailure),
}

impl LeaseStep {
    pub(in crate::shard) fn apply(
        &self,
        state: &mut impl StateWrite,
        tenant: TenantId,
        now: UnixMillis,
    ) -> Result<Outcome, StateError> {
        match self {
            Self::Start(lease, limit) => start(state, tenant, *lease, *limit, now),
            Self::Book(booking, plan, budget) => book(state, tenant, *booking, plan, *budget, now),
            Self::Fail(id, failure) => fail(state, tenant, *id, *failure),
        }
    }
}

fn start(
    state: &mut impl StateWrite,
    tenant: TenantId,
    new: Lease,
    limit: u32,
    now: UnixMillis,
) -> Result<Outcome, StateError> {
    let (expired, mut live): (Vec<_>, Vec<_>) = Lease::all(state, tenant)?
        .into_iter()
        .partition(|lease| lease.is_expired(now));
    live.retain(|lease| lease.failure.is_none());
    if live
        .iter()
        .any(|lease| (lease.session, lease.purpose) == (new.session, new.purpose))
    {
        return Ok(Outcome::Done { changed: 0 });
    }
    // Agents that wait for a person must not take the place of that person's browser.
    let is_login = |lease: &Lease| lease.purpose == Purpose::Login;
    let running = live
        .iter()
        .filter(|lease| is_login(lease) == is_login(&new) && !lease.is_overdue(now));
    if u32::try_from(running.count()).unwrap_or(u32::MAX) >= limit {
        return Ok(Outcome::Rejected(Rejection::TooManyRequests));
    }
    for lease in expired {
        state.delete(Key::BrowserLease(tenant, lease.id));
    }
    let lease = Lease {
        started: now,
        renewed: now,
        minutes: 0,
        ..new
    };
    state.put(Key::BrowserLease(tenant, lease.id), codec::encode(&lease));
    Ok(Outcome::Done { changed: 1 })
}

fn fail(
    state: &mut impl StateWrite,
    tenant: TenantId,
    id: u64,
    failure: BrowserFailure,
) -> Result<Outcome, StateError> {
    let key = Key::BrowserLease(tenant, id);
    if let Some(mut lease) = state::load::<Lease>(state, &key)? {
        lease.failure = Some(failure);
        state.put(key, codec::encode(&lease));
    }
    Ok(Outcome::Done { changed: 0 })
}

fn book(
    state: &mut impl StateWrite,
    tenant: TenantId,
    booking: Booking,
    plan: &str,
    budget: Option<MinuteBudget>,
    now: UnixMillis,
) -> Result<Outcome, StateError> {
    let (key, month) = (Key::BrowserLease(tenant, booking.lease), Month::of(now));
    let Some(mut lease) = state::load::<Lease>(state, &key)?.filter(|lease| !lease.is_expired(now))
    else {
        return Ok(Outcome::Rejected(Rejection::NotFound));
    };
    // A worker cannot bill time that has not passed. Its clock may be half a minute ahead of log time.
    let possible = now.since(lease.started).as_secs().saturating_add(90) / 60;
    let wanted = booking
        .minutes
        .min(possible.try_into().unwrap_or(u32::MAX))
        .saturating_sub(lease.minutes);
    let mut booked = wanted;
    if let Some(budget) = budget {
        if budget.month != month
            || budget.rights != GrantedRights::load(state, tenant)?.total_in(month)
        {
            return Ok(Outcome::Rejected(Rejection::Late));
        }
        let left = budget
            .minutes
            .saturating_sub(MonthDetails::browser_minutes(state, tenant, month)?);
        booked = wanted.min(left.try_into().unwrap_or(u32::MAX));
    }
    if booked > 0 {
        MonthDetails::add_browser_minutes(state, tenant, month, plan, booked)?;
    }
    (lease.minutes, lease.renewed) = (lease.minutes.saturating_add(booked), now);
    if booking.has_ended && lease.failure.is_none() {
        state.delete(key);
    } else {
        state.put(key, codec::encode(&lease));
    }
    Ok(Outcome::Done {
        changed: wanted.saturating_sub(booked),
    })
}

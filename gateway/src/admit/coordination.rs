//! The allowance for the calls by which agents share a login, and the reserve for finishing a rotation.
//!
//! A call of coordination uses its tenant's allowance. When that is used up, it is an ordinary call. A lock holder's call
//! that the limits then refuse uses the reserve, because the site may have replaced the stored credential already.
//!
//! Guarantee: the reserve is bounded. Each token has a small one, and a token needs a call that the limits have admitted.
//! Only the leader can check a token, so each call also takes a deposit from its key, which only a success returns.
//!
//! A plan can also limit the allowance by day. Renewals of locks use none of that, because an idle agent makes thousands.
//! They end when the reserve has served as many calls again, so a lock is no way around the limit.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use http::request::Parts;
use model::calendar::Day;
use model::id::TenantId;
use model::sharing::LockToken;
use model::tenant::KeyId;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::rate_limit::RateLimiter;
use super::{Admitted, CallLimits};
use crate::auth::Identity;
use crate::error::{ApiError, Code};
use crate::headers::{LOCK, REPLAYED, ROTATION, has_preference};
use crate::query::Query;

/// A tenant's allowance on each node: calls per second, and in a burst. An agent of the benchmark makes about one call a
/// second, so this is enough for some 2,000 of them.
const TENANT_CALLS: (u32, u32) = (2000, 12_000);
/// The same for the reserve of one token.
const TOKEN_CALLS: (u32, u32) = (2, 30);
/// The same for a key's calls from the reserve that are in progress, or have failed.
const KEY_DEPOSITS: (u32, u32) = (2, 120);
/// How long a lock holder's call waits for the other limits before it uses the reserve.
const HOLDER_WAIT_TIMEOUT: Duration = Duration::from_secs(1);

/// What the calls of a route have to do with sharing a login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Coordination {
    /// Nothing.
    Never,
    /// They are coordination.
    Always,
    /// They are coordination, and with a token they finish a rotation.
    Finishing,
    /// The same for the renewal of a lock.
    Renewal,
    /// They are coordination with `Prefer: rotation`.
    Load,
    /// The same. With a token, such a save or any save by site finishes a rotation: release 0.10.0 sends no preference.
    Save,
}

/// Marks a request of coordination that has taken no call from its tenant's day. If it creates a session, it must.
#[derive(Clone, Copy)]
pub(crate) struct OutsideDailyLimit;

/// A request that has the allowance, the reserve, or both.
#[derive(Clone, Copy)]
pub(crate) struct CoordinationCall {
    has_allowance: bool,
    /// Whether it renews a lock.
    is_renewal: bool,
    /// The unchecked token of a call that may use the reserve.
    token: Option<LockToken>,
}

impl CoordinationCall {
    /// Whether it comes with a lock's token, which the store checks.
    pub(crate) const fn has_token(self) -> bool {
        self.token.is_some()
    }
}

impl Coordination {
    /// `None` for an ordinary request.
    pub(crate) fn of(self, parts: &Parts) -> Option<CoordinationCall> {
        let has_allowance = match self {
            Self::Never => return None,
            Self::Always | Self::Finishing | Self::Renewal => true,
            Self::Load | Self::Save => has_preference(&parts.headers, ROTATION),
        };
        let is_by_site = || {
            let query = Query::parse(parts.uri.query().unwrap_or("")).unwrap_or_default();
            query
                .get("sites")
                .or_else(|| query.get("generations"))
                .is_some()
        };
        let header = parts.headers.get(LOCK).filter(|_| {
            matches!(self, Self::Finishing | Self::Renewal)
                || (self == Self::Save && (has_allowance || is_by_site()))
        });
        let token = header.and_then(|value| value.to_str().ok()?.trim().parse().ok());
        (has_allowance || token.is_some()).then_some(CoordinationCall {
            has_allowance,
            is_renewal: self == Self::Renewal,
            token,
        })
    }
}

#[derive(Default)]
pub(super) struct CoordinationRates {
    tenants: RateLimiter<TenantId>,
    tokens: RateLimiter<(TenantId, LockToken)>,
    deposits: RateLimiter<(TenantId, KeyId)>,
    today: Mutex<CallsOfDay>,
}

/// The calls that this node has served on a day, for the tenants whose plans limit them.
#[derive(Default)]
struct CallsOfDay {
    day: Day,
    calls: HashMap<TenantId, u32>,
}

/// What a call asks of the daily allowance.
#[derive(Clone, Copy)]
enum Use {
    Call,
    Renewal,
    Reserve,
}

impl CallsOfDay {
    fn of(&mut self, tenant: TenantId, today: Day) -> &mut u32 {
        if self.day < today {
            self.day = today;
            self.calls = HashMap::new();
        }
        self.calls.entry(tenant).or_default()
    }

    /// Counts a call that `costs` 0 or 1, unless the tenant has had `limit`.
    fn take(&mut self, tenant: TenantId, today: Day, limit: u32, costs: u32) -> bool {
        let calls = self.of(tenant, today);
        let has_room = *calls < limit;
        if has_room {
            *calls += costs;
        }
        has_room
    }
}

impl CoordinationRates {
    fn take_allowance(&self, tenant: TenantId) -> bool {
        let (rate, burst) = TENANT_CALLS;
        self.tenants.take(tenant, rate, burst).is_ok()
    }
}

impl CallLimits {
    /// Takes one call from a tenant's allowance. Returns whether it had one.
    pub(crate) fn take_allowance(&self, caller: &Identity) -> bool {
        self.coordination.take_allowance(caller.tenant) && self.take_of_day(caller, Use::Call)
    }

    /// Counts a call towards the plan's daily allowance. Returns whether that has room for it.
    fn take_of_day(&self, caller: &Identity, used: Use) -> bool {
        let Some(allowance) = caller.access.coordination_calls else {
            return true;
        };
        let (limit, costs) = match used {
            Use::Call => (allowance, 1),
            Use::Renewal => (allowance, 0),
            Use::Reserve => (allowance.saturating_mul(2), 1),
        };
        let today = Day::of(self.ledger.clock.now());
        let mut calls = self.coordination.today.lock();
        calls.take(caller.tenant, today, limit, costs)
    }

    /// Admits a call from the allowance, or else as an ordinary one, or else from the reserve.
    pub(crate) async fn take_coordination(
        &self,
        caller: &Identity,
        call: CoordinationCall,
    ) -> Result<Admitted, ApiError> {
        let taken = self.take_within_limits(caller, call);
        let Some(token) = call.token else {
            return taken.await;
        };
        let late = |_late| Err(ApiError::retry(Code::Overloaded, Duration::from_secs(1)));
        let taken = timeout(HOLDER_WAIT_TIMEOUT, taken).await;
        taken.unwrap_or_else(late).or_else(|refused| {
            self.take_reserve(caller, token, call.is_renewal)
                .ok_or(refused)
        })
    }

    async fn take_within_limits(
        &self,
        caller: &Identity,
        call: CoordinationCall,
    ) -> Result<Admitted, ApiError> {
        self.check_key_rate(caller)?;
        let used = if call.is_renewal {
            Use::Renewal
        } else {
            Use::Call
        };
        let is_allowed = call.has_allowance
            && self.coordination.take_allowance(caller.tenant)
            && self.take_of_day(caller, used);
        if !is_allowed {
            return self.take_of_tenant(caller).await;
        }
        let permit = self.fair_queue.acquire(caller.tenant, self.queue_timeout);
        Ok(Admitted {
            daily_call: None,
            is_counted: true,
            has_deposit: false,
            permit: Arc::new(permit.await?),
        })
    }

    fn take_reserve(
        &self,
        caller: &Identity,
        token: LockToken,
        is_renewal: bool,
    ) -> Option<Admitted> {
        if !self.take_of_day(caller, Use::Reserve) && is_renewal {
            return None;
        }
        let (rates, tenant) = (&self.coordination, caller.tenant);
        // The deposit comes first, so that made-up tokens cannot fill the table of tokens.
        let key = (tenant, caller.access.key);
        rates
            .deposits
            .take(key, KEY_DEPOSITS.0, KEY_DEPOSITS.1)
            .ok()?;
        if rates
            .tokens
            .take((tenant, token), TOKEN_CALLS.0, TOKEN_CALLS.1)
            .is_err()
        {
            rates.deposits.give_back(key, KEY_DEPOSITS.0);
            return None;
        }
        Some(Admitted {
            daily_call: None,
            is_counted: true,
            has_deposit: true,
            permit: Arc::new(self.fair_queue.acquire_now(tenant)),
        })
    }

    /// Returns the deposit of a call that has succeeded. A replayed save succeeds with any token, so it proves nothing.
    pub(crate) fn return_deposit(&self, caller: &Identity, response: &Response) {
        if !response.headers().contains_key(REPLAYED) {
            let key = (caller.tenant, caller.access.key);
            self.coordination.deposits.give_back(key, KEY_DEPOSITS.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_tenant_has_the_allowance_that_the_manual_states() {
        let rates = CoordinationRates::default();
        let drain = |tenant| {
            (0..20_000)
                .filter(|_| rates.take_allowance(TenantId(tenant)))
                .count()
        };
        assert_eq!([drain(1), drain(2)], [12_000; 2]);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(drain(1), 2000);
    }

    #[test]
    fn each_tenant_has_its_daily_allowance_again_after_midnight() {
        let mut calls = CallsOfDay::default();
        let mut drain = |tenant, day| {
            (0..10)
                .filter(|_| calls.take(TenantId(tenant), Day(day), 3, 1))
                .count()
        };
        assert_eq!([drain(1, 7), drain(2, 7), drain(1, 7)], [3, 3, 0]);
        assert_eq!([drain(1, 8), drain(1, 7)], [3, 0]);
    }
}

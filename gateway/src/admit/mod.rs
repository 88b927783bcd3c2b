//! Admission of requests: applies the limits of the caller's key and tenant, before the handler runs.
//!
//! | file | what |
//! |---|---|
//! | `rate_limit.rs` | calls per second and in a burst, of an address, a key and a tenant, on this node |
//! | `daily_limit.rs` | calls of a tenant in a day, over all nodes |
//! | `fair_queue.rs` | fair scheduling when several tenants use this node |
//! | `console.rs` | the console's allowance, which replaces the limits of calls |
//! | `coordination.rs` | the allowance for sharing a login, which does the same |
//! | `call_counts.rs` | counts of answered calls |
//! | `spending_cap.rs` | the spending cap before format 13, checked when a session is created |
//!
//! The limits apply in the order of this table, so that refused calls cost other tenants nothing. A request that is
//! refused here was not carried out. `RateLimit-*` headers show the daily limit in the answer to each admitted
//! request, and the limit that was reached in each refusal for a burst or a day.
//!
//! When the tenant's limits are used up, calls about the tenant itself (`Route::control`) have an allowance of their
//! own. Otherwise an owner could not revoke the key that used the limits up.

pub(crate) mod call_counts;
mod console;
pub(crate) mod coordination;
pub(crate) mod daily_limit;
pub(crate) mod fair_queue;
pub(crate) mod rate_limit;
pub(crate) mod spending_cap;

use std::sync::Arc;
use std::time::Duration;

use http::header::{HeaderMap, HeaderName, HeaderValue};
use model::id::TenantId;
use model::tenant::KeyId;
use model::tenant::service::HeldCalls;
use tokio::time::timeout;

use self::daily_limit::{DailyCall, DailyLimits, LedgerClient};
use self::fair_queue::{FairQueue, TenantPermit};
use self::rate_limit::RateLimiter;
use crate::auth::Identity;
use crate::config::LimitsConfig;
use crate::error::{ApiError, Code};
use crate::limits::WaitPlaces;

const LIMIT: HeaderName = HeaderName::from_static("ratelimit-limit");
const REMAINING: HeaderName = HeaderName::from_static("ratelimit-remaining");
const RESET: HeaderName = HeaderName::from_static("ratelimit-reset");

/// The state of a rate limit, for the `RateLimit-*` headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RateLimitStatus {
    /// Calls that the limit permits.
    pub(crate) limit: u32,
    /// Calls that are left, as far as this node knows.
    pub(crate) remaining: u32,
    /// The time until there are more calls.
    pub(crate) reset: Duration,
}

impl RateLimitStatus {
    /// Adds the `RateLimit-*` headers to an answer.
    pub(crate) fn add_headers(self, headers: &mut HeaderMap) {
        headers.insert(LIMIT, HeaderValue::from(self.limit));
        headers.insert(REMAINING, HeaderValue::from(self.remaining));
        headers.insert(RESET, HeaderValue::from(self.seconds()));
    }

    /// Whole seconds, rounded up, at least one.
    fn seconds(self) -> u64 {
        let millis = self.reset.as_millis().div_ceil(1000).max(1);
        u64::try_from(millis).unwrap_or(u64::MAX)
    }

    /// Adds `Retry-After` and the `RateLimit-*` headers to the error for a call above the limit.
    pub(crate) fn refuse(self, error: ApiError) -> ApiError {
        error
            .retry_after(self.reset)
            .header(LIMIT, HeaderValue::from(self.limit))
            .header(REMAINING, HeaderValue::from(0))
            .header(RESET, HeaderValue::from(self.seconds()))
    }
}

/// Calls about its tenant that each key may still make when the tenant's limits are used up: per second and in a burst,
/// on each node.
const CONTROL_CALLS: (u32, u32) = (2, 120);
/// How long such a call waits for the ordinary limits before it uses this allowance.
const CONTROL_WAIT_TIMEOUT: Duration = Duration::from_secs(1);
/// The rate limit of a tenant's audited changes: per second, and in a burst. An audit log keeps only its newest million
/// records, and a tenant must not be able to push out older ones quickly.
const CHANGE_RATE: (u32, u32) = (10, 2000);

/// What an admitted request holds. Its run permit ends when this is dropped.
pub(crate) struct Admitted {
    /// The call that was taken from the tenant's day, if the tenant has a daily limit.
    pub(crate) daily_call: Option<DailyCall>,
    /// Whether the call counts in the tenant's usage and SLA.
    pub(crate) is_counted: bool,
    /// Whether the call has used the reserve of a lock's holder: see [`CallLimits::return_deposit`].
    pub(crate) has_deposit: bool,
    /// The run permit. It is released while the request waits for another region.
    pub(crate) permit: Arc<TenantPermit>,
}

/// Maps errors of lookups that precede a request. Such a lookup may have an unknown outcome, but the request itself was
/// not carried out: the client gets 503, not 504.
fn as_not_carried_out(error: ApiError) -> ApiError {
    if error.code() == Code::OutcomeUnknown {
        return ApiError::retry(Code::Unavailable, Duration::from_secs(1));
    }
    error
}

/// The limits of the calls of keys and tenants, on this node.
pub(crate) struct CallLimits {
    /// Rate limits of keys that have one.
    key_rates: RateLimiter<(TenantId, KeyId)>,
    tenant_rates: RateLimiter<TenantId>,
    /// The allowance for calls about a tenant itself, when its limits are used up.
    control_rates: RateLimiter<(TenantId, KeyId)>,
    /// Rate limits of audited changes.
    change_rates: RateLimiter<TenantId>,
    console: console::ConsoleRates,
    coordination: coordination::CoordinationRates,
    daily_limits: Arc<DailyLimits>,
    ledger: LedgerClient,
    fair_queue: FairQueue,
    /// How long a request waits for a run permit.
    queue_timeout: Duration,
}

impl CallLimits {
    pub(crate) fn new(
        limits: &LimitsConfig,
        ledger: LedgerClient,
        wait_places: WaitPlaces,
    ) -> Self {
        Self {
            key_rates: RateLimiter::default(),
            tenant_rates: RateLimiter::default(),
            control_rates: RateLimiter::default(),
            change_rates: RateLimiter::default(),
            console: console::ConsoleRates::default(),
            coordination: coordination::CoordinationRates::default(),
            daily_limits: Arc::default(),
            ledger,
            // One tenant may have half of the request places waiting. The rest is for others.
            fair_queue: FairQueue::new(limits.requests / 2, wait_places),
            queue_timeout: limits.request_timeout,
        }
    }

    /// The calls that this node may still serve for tenants with a daily limit.
    pub(crate) fn held_calls(&self) -> Arc<dyn HeldCalls> {
        Arc::<DailyLimits>::clone(&self.daily_limits)
    }

    /// Applies the rate limits of the key and of its tenant to one call. The key's limit comes first, so that refused
    /// calls of one key use up nothing of its tenant's limit.
    pub(crate) fn check_rate(&self, caller: &Identity) -> Result<(), ApiError> {
        self.check_key_rate(caller)?;
        self.check_tenant_rate(caller)
    }

    fn check_tenant_rate(&self, caller: &Identity) -> Result<(), ApiError> {
        let limits = caller.access.limits;
        self.tenant_rates
            .take(caller.tenant, limits.calls_per_second, limits.burst)
            .map_err(|status| status.refuse(ApiError::burst_limit(&limits)))
    }

    fn check_key_rate(&self, caller: &Identity) -> Result<(), ApiError> {
        let Some(rate) = caller.access.calls_per_second else {
            return Ok(());
        };
        let taken = self
            .key_rates
            .take((caller.tenant, caller.access.key), rate, rate);
        taken.map_err(|status| status.refuse(ApiError::key_limit(rate)))
    }

    /// Applies the rate limit of a tenant's audited changes to one change.
    pub(crate) fn check_change_rate(&self, tenant: TenantId) -> Result<(), ApiError> {
        let (rate, burst) = CHANGE_RATE;
        self.change_rates
            .take(tenant, rate, burst)
            .map_err(|status| status.refuse(ApiError::change_limit(rate, burst)))
    }

    /// Takes one call from the day of a tenant with this daily limit.
    pub(crate) async fn take_daily_call(
        &self,
        tenant: TenantId,
        limit: u32,
    ) -> Result<DailyCall, ApiError> {
        self.daily_limits.take(&self.ledger, tenant, limit).await
    }

    /// Applies the limits of a request: rate, daily limit if the tenant has one, and a run permit.
    pub(crate) async fn take(&self, caller: &Identity) -> Result<Admitted, ApiError> {
        self.check_key_rate(caller)?;
        self.take_of_tenant(caller).await
    }

    /// The same for a call that has passed the rate limit of its key.
    async fn take_of_tenant(&self, caller: &Identity) -> Result<Admitted, ApiError> {
        self.check_tenant_rate(caller)?;
        let tenant = caller.tenant;
        let mut daily_call = match caller.access.limits.calls_per_day {
            None => None,
            Some(limit) => Some(self.take_daily_call(tenant, limit).await?),
        };
        let permit = self.fair_queue.acquire(tenant, self.queue_timeout).await?;
        if let Some(daily_call) = &mut daily_call {
            daily_call.refund_on_drop = false;
        }
        Ok(Admitted {
            daily_call,
            is_counted: true,
            has_deposit: false,
            permit: Arc::new(permit),
        })
    }

    /// Applies the same limits to a call about the tenant itself. If they refuse it or take long, the call uses the
    /// allowance of its key. Each key has its own, so a key that uses up everything cannot prevent its own revocation.
    pub(crate) async fn take_control(&self, caller: &Identity) -> Result<Admitted, ApiError> {
        let taken = timeout(CONTROL_WAIT_TIMEOUT, self.take(caller)).await;
        let late = |_late| Err(ApiError::retry(Code::Overloaded, Duration::from_secs(1)));
        taken.unwrap_or_else(late).or_else(|refused| {
            if refused.code() == Code::KeyLimit {
                return Err(refused);
            }
            let key = (caller.tenant, caller.access.key);
            let own = self
                .control_rates
                .take(key, CONTROL_CALLS.0, CONTROL_CALLS.1);
            own.map_err(|_used_up| refused)?;
            Ok(Admitted {
                daily_call: None,
                is_counted: true,
                has_deposit: false,
                permit: Arc::new(self.fair_queue.acquire_now(caller.tenant)),
            })
        })
    }
}

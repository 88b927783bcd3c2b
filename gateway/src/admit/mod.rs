//! Admission of requests: authenticates the caller and applies the limits of its key and tenant, before the handler
//! runs.
//!
//! | file | what |
//! |---|---|
//! | `rate_limit.rs` | calls per second and in a burst, of an address, a key and a tenant, on this node |
//! | `daily_limit.rs` | calls of a tenant in a day, over all nodes |
//! | `fair_queue.rs` | fair scheduling when several tenants use this node |
//! | `call_counts.rs` | counts of answered calls |
//! | `spending_cap.rs` | the spending cap, checked when a session is created |
//!
//! The limits apply in the order of this table, so that refused calls cost other tenants nothing. A request that is
//! refused here was not carried out. `RateLimit-*` headers show the daily limit in the answer to each admitted
//! request, and the limit that was reached in each refusal for a burst or a day.
//!
//! When the tenant's limits are used up, calls about the tenant itself (`Route::control`) have an allowance of their
//! own. Otherwise an owner could not revoke the key that used the limits up.

pub(crate) mod call_counts;
pub(crate) mod daily_limit;
pub(crate) mod fair_queue;
pub(crate) mod rate_limit;
pub(crate) mod spending_cap;

use std::sync::Arc;
use std::time::Duration;

use http::header::{HeaderMap, HeaderName, HeaderValue};
use http::request::Parts;
use secrecy::SecretString;
use tokio::time::timeout;

use crate::auth::Identity;
use crate::error::{ApiError, Code};
use crate::routes::RequiredPermissions;
use crate::server::App;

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

    /// The error for a call above the limit.
    fn error(self, code: Code) -> ApiError {
        let error = ApiError::retry(code, self.reset);
        error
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

/// An admitted request. Its run permit ends when this is dropped.
pub(crate) struct Admitted {
    /// The authenticated caller.
    pub(crate) caller: Identity,
    /// The call that was taken from the tenant's day, if the tenant has a daily limit.
    pub(crate) daily_call: Option<daily_limit::DailyCall>,
    /// The run permit. It is released while the request waits for another region.
    pub(crate) permit: Arc<fair_queue::TenantPermit>,
}

/// Maps errors of lookups that precede a request. Such a lookup may have an unknown outcome, but the request itself was
/// not carried out: the client gets 503, not 504.
fn as_not_carried_out(error: ApiError) -> ApiError {
    if error.code() == Code::OutcomeUnknown {
        return ApiError::retry(Code::Unavailable, Duration::from_secs(1));
    }
    error
}

/// Applies the rate limits of the key and of its tenant to one call. The key's limit comes first, so that refused calls
/// of one key use up nothing of its tenant's limit.
pub(crate) fn check_rate(app: &App, caller: &Identity) -> Result<(), ApiError> {
    if let Some(rate) = caller.access.calls_per_second {
        let key = (caller.tenant, caller.access.key);
        app.key_rates.take(key, rate, rate, Code::KeyLimit)?;
    }
    let limits = caller.access.limits;
    let rate = (limits.calls_per_second, limits.burst);
    app.tenant_rates
        .take(caller.tenant, rate.0, rate.1, Code::BurstLimit)
}

/// Applies the limits of a request: rate, daily limit if the tenant has one, and a run permit.
async fn take(
    app: &App,
    caller: &Identity,
) -> Result<(Option<daily_limit::DailyCall>, fair_queue::TenantPermit), ApiError> {
    check_rate(app, caller)?;
    let mut taken = match caller.access.limits.calls_per_day {
        None => None,
        Some(limit) => Some(app.daily_limits.take(app, caller.tenant, limit).await?),
    };
    let patience = app.limits.request_timeout;
    let turn = app.fair_queue.acquire(caller.tenant, patience).await?;
    if let Some(taken) = &mut taken {
        taken.refund_on_drop = false;
    }
    Ok((taken, turn))
}

/// Applies the same limits to a call about the tenant itself. If they refuse it or take long, the call uses the
/// allowance of its key. Each key has its own, so a key that uses up everything cannot prevent its own revocation.
async fn take_control(
    app: &App,
    caller: &Identity,
) -> Result<(Option<daily_limit::DailyCall>, fair_queue::TenantPermit), ApiError> {
    let taken = timeout(CONTROL_WAIT_TIMEOUT, take(app, caller)).await;
    let late = |_late| Err(ApiError::retry(Code::Overloaded, Duration::from_secs(1)));
    taken.unwrap_or_else(late).or_else(|refused| {
        if refused.code() == Code::KeyLimit {
            return Err(refused);
        }
        let key = (caller.tenant, caller.access.key);
        let own = app
            .control_rates
            .take(key, CONTROL_CALLS.0, CONTROL_CALLS.1, refused.code());
        own.map_err(|_used_up| refused)?;
        Ok((None, app.fair_queue.acquire_now(caller.tenant)))
    })
}

/// Admits a request, or returns the reason for its refusal. `key` is the key from the path, `needs` what the route
/// requires, and `control` whether the route is about the tenant itself.
pub(crate) async fn admit(
    app: &App,
    key: Option<&SecretString>,
    parts: &Parts,
    needs: RequiredPermissions,
    control: bool,
) -> Result<Admitted, ApiError> {
    let (tenancy, headers) = (&*app.tenancy, &parts.headers);
    let caller = match app.auth.authenticate(tenancy, key, headers) {
        Err(error) if error.code() == Code::Unauthorized => {
            let elsewhere = app.auth.authenticate_remote(tenancy, key, headers);
            elsewhere.await?
        }
        known => known?,
    };
    caller.check_creator(tenancy).await?;
    let taken = if control && needs.check(&caller).is_ok() {
        take_control(app, &caller).await
    } else {
        take(app, &caller).await
    };
    // A call that cannot be admitted by the cluster's fault counts as failed.
    let (taken, turn) = taken.inspect_err(|refused| {
        if refused.code().status() >= 500 {
            app.call_counts
                .record(&caller, &parts.method, false, app.clock.now());
        }
    })?;
    Ok(Admitted {
        caller,
        daily_call: taken,
        permit: Arc::new(turn),
    })
}

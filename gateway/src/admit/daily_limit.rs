//! The limit of a tenant's calls in a day, over all nodes. Each node holds some of the day's calls, and asks the
//! tenant's ledger for more.
//!
//! Guarantees:
//!
//! - All nodes together never serve more calls in a day than the limit.
//! - A call that fails by the cluster's fault, or is not admitted after all, is given back to the day that it was taken
//!   from.
//! - When the ledger has no calls left, it collects those that other nodes hold. So tenants can use their whole limit,
//!   except calls that a crashed node held, and calls that the ledger granted for a day that was over by this node's
//!   clock.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use interface::Failure;
use model::calendar::Day;
use model::id::TenantId;
use model::tenant::service::{CallGrant, HeldCalls, Tenancy};
use model::time::Clock;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::TaskTracker;

use super::{RateLimitStatus, as_not_carried_out};
use crate::error::{ApiError, Code};

/// How long this node waits before it asks the ledger again after the ledger had no calls left, or could not answer.
/// Other nodes may have given calls back meanwhile.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Most tenants with a daily limit that are stored before those of earlier days are dropped.
const MAX_TENANTS: usize = 10_000;

/// What this node holds of a tenant's calls of one day.
#[derive(Default)]
struct CallsOfDay {
    day: Day,
    /// Calls that this node may serve.
    calls: u32,
    /// Calls that the ledger had left at its last answer.
    left: u32,
    /// The ledger has no calls left. It is not asked again before this time.
    none_until: Option<Instant>,
    /// Whether this node is asking the ledger now.
    asking: bool,
    /// The ledger's last failure. It is not asked again before this time.
    failed: Option<(Instant, Failure)>,
    /// Wakes the requests that wait for the ledger's answer.
    answered: Arc<Notify>,
}

/// What [`DailyLimits`] needs to ask a tenant's ledger for calls. It is not a field there: the store keeps a reference
/// to the held calls, so the two would keep each other alive.
pub(crate) struct LedgerClient {
    pub(crate) tenancy: Arc<dyn Tenancy>,
    pub(crate) clock: Arc<dyn Clock>,
    /// Owns the tasks that ask the ledger.
    pub(crate) tasks: TaskTracker,
    /// How long a request waits for the ledger.
    pub(crate) timeout: Duration,
}

/// The calls that this node holds, by tenant.
#[derive(Default)]
pub(crate) struct DailyLimits(Mutex<HashMap<TenantId, CallsOfDay>>);

/// A call that was taken from a tenant's day.
pub(crate) struct DailyCall {
    /// The state of the tenant's daily limit.
    pub(crate) rate: RateLimitStatus,
    /// Whether the call is given back when this is dropped: until its request is admitted, and again if the request
    /// fails by the cluster's fault.
    pub(crate) refund_on_drop: bool,
    days: Arc<DailyLimits>,
    tenant: TenantId,
    day: Day,
}

impl Drop for DailyCall {
    fn drop(&mut self) {
        if self.refund_on_drop {
            self.days.give_back(self.tenant, self.day);
        }
    }
}

enum TakeResult {
    /// A call was taken from those held for this day.
    Taken(Day, RateLimitStatus),
    Refused(RateLimitStatus),
    Failed(Failure),
    /// Wait for the ledger's answer. If the flag is set, this request must ask the ledger.
    Wait(Arc<Notify>, bool),
}

impl DailyLimits {
    /// Takes one call from a tenant's day. Asks the ledger if this node holds none.
    pub(crate) async fn take(
        self: &Arc<Self>,
        ledger: &LedgerClient,
        tenant: TenantId,
        limit: u32,
    ) -> Result<DailyCall, ApiError> {
        let deadline = Instant::now() + ledger.timeout;
        loop {
            let now = ledger.clock.now();
            let today = Day::of(now);
            let midnight = today.next().start();
            let reset = midnight.since(now);
            let (answered, ask) = match self.try_take(tenant, today, limit, reset) {
                TakeResult::Taken(day, rate) => {
                    return Ok(DailyCall {
                        rate,
                        refund_on_drop: true,
                        days: Arc::clone(self),
                        tenant,
                        day,
                    });
                }
                TakeResult::Refused(rate) => {
                    return Err(rate.refuse(ApiError::daily_limit(limit, midnight)));
                }
                TakeResult::Failed(failure) => return Err(as_not_carried_out(failure.into())),
                TakeResult::Wait(answered, ask) => (answered, ask),
            };
            let answer = answered.notified();
            tokio::pin!(answer);
            answer.as_mut().enable();
            if ask {
                // A task of its own: if the client disconnects, the calls that the ledger grants must not be lost.
                let (days, tenancy) = (Arc::clone(self), Arc::clone(&ledger.tenancy));
                ledger.tasks.spawn(async move {
                    let allowed = tenancy.grant_calls(tenant, limit).await;
                    days.answered(tenant, allowed);
                });
            } else if !self.is_asking(tenant) {
                continue;
            }
            if timeout_at(deadline, answer).await.is_err() {
                return Err(ApiError::retry(Code::Overloaded, RETRY_INTERVAL));
            }
        }
    }

    fn try_take(&self, tenant: TenantId, today: Day, limit: u32, reset: Duration) -> TakeResult {
        let mut all = self.0.lock();
        // Only a full map is searched, so many active tenants do not each pay for a pass over all others.
        if all.len() >= MAX_TENANTS.max(all.capacity()) && !all.contains_key(&tenant) {
            all.retain(|_, held| held.day == today || held.asking);
        }
        let held = all.entry(tenant).or_default();
        if held.day < today {
            (held.day, held.calls, held.left) = (today, 0, 0);
            held.none_until = None;
        }
        let rate = |remaining| RateLimitStatus {
            limit,
            remaining,
            reset,
        };
        if held.calls > 0 {
            held.calls -= 1;
            return TakeResult::Taken(held.day, rate(held.calls.saturating_add(held.left)));
        }
        let now = Instant::now();
        if let Some((until, failure)) = &held.failed
            && now < *until
        {
            return TakeResult::Failed(failure.clone());
        }
        if held.none_until.is_some_and(|until| now < until) {
            return TakeResult::Refused(rate(0));
        }
        let ask = !std::mem::replace(&mut held.asking, true);
        TakeResult::Wait(Arc::clone(&held.answered), ask)
    }

    fn is_asking(&self, tenant: TenantId) -> bool {
        self.0.lock().get(&tenant).is_some_and(|held| held.asking)
    }

    /// Takes the ledger's answer, and wakes the requests that wait for it.
    fn answered(&self, tenant: TenantId, allowed: Result<CallGrant, Failure>) {
        let mut all = self.0.lock();
        let held = all.entry(tenant).or_default();
        let again = Instant::now() + RETRY_INTERVAL;
        held.asking = false;
        match allowed {
            // The ledger's clock is behind this node's: the granted calls are for a day that is over here.
            Ok(allowed) if allowed.day < held.day => {
                let failure = Failure::Unavailable {
                    reason: "the clock of the tenant's ledger is still on the previous day"
                        .to_owned(),
                    retry_after: RETRY_INTERVAL,
                };
                held.failed = Some((again, failure));
            }
            Ok(allowed) => {
                if held.day != allowed.day {
                    (held.day, held.calls) = (allowed.day, 0);
                }
                held.calls = held.calls.saturating_add(allowed.granted);
                held.left = allowed.left;
                held.none_until = (allowed.granted == 0).then_some(again);
                held.failed = None;
            }
            Err(failure) => held.failed = Some((again, failure)),
        }
        held.answered.notify_waiters();
    }

    /// Gives a call back to its day. Does nothing if that day is over.
    fn give_back(&self, tenant: TenantId, day: Day) {
        let mut all = self.0.lock();
        if let Some(held) = all.get_mut(&tenant).filter(|held| held.day == day) {
            held.calls = held.calls.saturating_add(1);
        }
    }
}

impl HeldCalls for DailyLimits {
    fn take(&self, tenant: TenantId, day: Day) -> u32 {
        let mut all = self.0.lock();
        let held = all.get_mut(&tenant).filter(|held| held.day == day);
        held.map_or(0, |held| std::mem::take(&mut held.calls))
    }
}

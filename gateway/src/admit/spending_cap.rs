//! The spending cap in a cluster that does not write format 13 yet: a tenant that has reached it in this month cannot
//! create sessions. From that format on, the shards enforce the cap exactly.
//!
//! Each node computes the amount spent every few seconds while the tenant creates sessions. Sessions that are created
//! in between can exceed the cap. Existing sessions continue, and are billed as they are used.

use std::time::Duration;

use model::calendar::Month;
use model::id::TenantId;
use model::lru::Lru;
use model::tenant::service::Tenancy;
use model::time::Clock;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::as_not_carried_out;
use crate::error::ApiError;
use crate::tenancy;

/// For how long a computed amount is used.
const CACHE_TIME: Duration = Duration::from_secs(3);
/// Most tenants whose amounts are stored.
const MAX_TENANTS: usize = 10_000;

/// The amount that a tenant with a cap has spent.
struct CachedAmount {
    /// Until when the amount is used.
    until: Instant,
    /// In micro-dollars.
    spent: i64,
}

/// The amounts that tenants with a cap have spent.
#[derive(Default)]
pub(crate) struct SpendingCaps(Mutex<Lru<TenantId, CachedAmount, MAX_TENANTS>>);

impl SpendingCaps {
    /// Refuses a new session if the tenant has spent `cap` micro-dollars or more in this month.
    pub(crate) async fn check(
        &self,
        store: &dyn Tenancy,
        clock: &dyn Clock,
        tenant: TenantId,
        cap: i64,
    ) -> Result<(), ApiError> {
        let spent = match self.cached(tenant) {
            Some(spent) => spent,
            None => self.compute(store, tenant, Month::of(clock.now())).await?,
        };
        if spent < cap {
            return Ok(());
        }
        Err(ApiError::spending_cap(cap, spent))
    }

    /// The stored amount, if it is fresh. The first request that finds it too old gets `None` and computes it anew; the
    /// others use the old amount meanwhile.
    fn cached(&self, tenant: TenantId) -> Option<i64> {
        let mut all = self.0.lock();
        let found = all.get_mut(&tenant)?;
        let now = Instant::now();
        if found.until <= now {
            found.until = now + CACHE_TIME;
            return None;
        }
        Some(found.spent)
    }

    async fn compute(
        &self,
        store: &dyn Tenancy,
        tenant: TenantId,
        month: Month,
    ) -> Result<i64, ApiError> {
        let spent = tenancy::spent(store, tenant, month).await;
        let now = Instant::now();
        let mut all = self.0.lock();
        match spent {
            Ok(spent) => {
                let until = now + CACHE_TIME;
                all.insert(tenant, CachedAmount { until, spent });
                Ok(spent)
            }
            Err(error) => {
                // The next request computes the amount.
                if let Some(found) = all.get_mut(&tenant) {
                    found.until = now;
                }
                Err(as_not_carried_out(error))
            }
        }
    }
}

//! The console's own allowance, and the limits of shown values and of streams.

use std::collections::HashMap;
use std::sync::Arc;

use model::id::TenantId;
use model::tenant::KeyId;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::rate_limit::RateLimiter;
use super::{Admitted, CallLimits};
use crate::auth::Identity;
use crate::error::{ApiError, Code};

/// Calls per second and in a burst, on each node: of a key, and of its tenant.
const KEY_CALLS: (u32, u32) = (20, 300);
const TENANT_CALLS: (u32, u32) = (100, 1500);
/// The same for a tenant's shown values. Each is an audit record, and a reader must not push out older ones quickly.
const REVEALS: (u32, u32) = (1, 60);
/// Most streams of a tenant's changes on each node. Each asks all shards once a second.
const MAX_STREAMS: usize = 64;

#[derive(Default)]
pub(super) struct ConsoleRates {
    keys: RateLimiter<(TenantId, KeyId)>,
    tenants: RateLimiter<TenantId>,
    reveals: RateLimiter<TenantId>,
    streams: Mutex<HashMap<TenantId, Arc<Semaphore>>>,
}

fn take<W: Copy + Eq + std::hash::Hash>(
    rates: &RateLimiter<W>,
    caller: W,
    limit: (u32, u32),
    what: &str,
) -> Result<(), ApiError> {
    let (rate, burst) = limit;
    rates.take(caller, rate, burst).map_err(|status| {
        let text = format!(
            "The limit of {what} on this node ({burst} at once, then {rate} a second) is reached. Wait for Retry-After. \
             This limit is fixed"
        );
        status.refuse(ApiError::new(Code::BurstLimit, text))
    })
}

impl CallLimits {
    /// Applies the console's allowance of a key to one call.
    pub(crate) fn check_console_rate(&self, caller: &Identity) -> Result<(), ApiError> {
        take(
            &self.console.keys,
            (caller.tenant, caller.access.key),
            KEY_CALLS,
            "a key's calls from the console",
        )
    }

    /// Admits a call from the console that uses up no limit of its tenant's plan. Other keys cannot hold up a call about the
    /// tenant itself, which may revoke them.
    pub(crate) async fn take_console(
        &self,
        caller: &Identity,
        is_control: bool,
    ) -> Result<Admitted, ApiError> {
        self.check_key_rate(caller)?;
        self.check_console_rate(caller)?;
        let permit = match take(
            &self.console.tenants,
            caller.tenant,
            TENANT_CALLS,
            "a tenant's calls from the console",
        ) {
            Err(_) if is_control => return self.take_control(caller).await,
            Err(refusal) => return Err(refusal),
            Ok(()) if is_control => self.fair_queue.acquire_now(caller.tenant),
            Ok(()) => {
                self.fair_queue
                    .acquire(caller.tenant, self.queue_timeout)
                    .await?
            }
        };
        Ok(Admitted {
            daily_call: None,
            is_counted: false,
            has_deposit: false,
            permit: Arc::new(permit),
        })
    }

    /// The place of a stream of the tenant's changes.
    pub(crate) fn take_stream(&self, tenant: TenantId) -> Result<OwnedSemaphorePermit, ApiError> {
        let mut streams = self.console.streams.lock();
        streams.retain(|_, places| places.available_permits() < MAX_STREAMS);
        let places = streams
            .entry(tenant)
            .or_insert_with(|| Arc::new(Semaphore::new(MAX_STREAMS)));
        Arc::clone(places).try_acquire_owned().map_err(|_full| {
            ApiError::new(
                Code::TooManyRequests,
                format!("The tenant has {MAX_STREAMS} such streams on this node: close one"),
            )
        })
    }

    pub(crate) fn check_reveal_rate(&self, tenant: TenantId) -> Result<(), ApiError> {
        take(&self.console.reveals, tenant, REVEALS, "shown values")
    }
}

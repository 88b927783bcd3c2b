//! Distributes a tenant's daily calls to gateways in parts, so that a gateway needs to ask only now and then.
//!
//! The parts of a day never exceed its limit. The last hundredth is granted one call at a time, so that few calls stay
//! unused on other gateways. The day is in UTC, by the log time of the tenant's ledger.

use bincode::{Decode, Encode};

use crate::calendar::Day;
use crate::codec;
use crate::id::TenantId;
use crate::shard::Outcome;
use crate::state::{self, Key, StateError, StateRead, StateWrite};
use crate::tenant::service::CallGrant;
use crate::time::UnixMillis;

/// Most calls in one grant.
const MAX_GRANT: u32 = 100;

/// A gateway's request for calls that it may serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct CallRequest {
    /// The tenant.
    pub tenant: TenantId,
    /// The tenant's limit of calls in a day.
    pub limit: u32,
    /// The cluster's number of gateways, among which the calls are divided.
    pub gateways: u16,
}

/// The granted calls of a day.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct GrantedCalls {
    /// The day.
    pub day: Day,
    /// The number of calls that were granted.
    pub calls: u32,
}

impl GrantedCalls {
    /// Those of the last day on which a tenant got any.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(state: &impl StateRead, tenant: TenantId) -> Result<Option<Self>, StateError> {
        state::load(state, &Key::GrantedCalls(tenant))
    }
}

/// Grants a quarter of the gateway's share of the calls that are left, at most [`MAX_GRANT`].
pub(super) fn grant(
    state: &mut impl StateWrite,
    ask: &CallRequest,
    now: UnixMillis,
) -> Result<Outcome, StateError> {
    let key = Key::GrantedCalls(ask.tenant);
    let given = GrantedCalls::load(state, ask.tenant)?;
    let day = Day::of(now);
    let calls = given
        .filter(|given| given.day == day)
        .map_or(0, |given| given.calls);
    let left = ask.limit.saturating_sub(calls);
    let last_hundredth = left <= ask.limit / 100;
    let parts = u32::from(ask.gateways.max(1)).saturating_mul(4);
    let share = left.checked_div(parts).unwrap_or(left);
    let part = if last_hundredth {
        1
    } else {
        share.clamp(1, MAX_GRANT)
    };
    let granted = part.min(left);
    if granted > 0 {
        let calls = calls.saturating_add(granted);
        state.put(key, codec::encode(&GrantedCalls { day, calls }));
    }
    Ok(Outcome::CallsGranted(CallGrant {
        day,
        granted,
        left: left.saturating_sub(granted),
    }))
}

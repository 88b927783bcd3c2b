//! The months in which a session was active. Its record has them, so they move with the session. Each is also stored as
//! unbooked until the tenant's ledger has it.
//!
//! A session is active in a month (in UTC, by log time) in which it is created, written or read. A local read is
//! recorded a moment after its answer, and lost if its node fails before. Nothing else is billed: no failed requests,
//! deletions or lists.

use bincode::{Decode, Encode};

use crate::calendar::{Month, MonthSet};
use crate::codec;
use crate::id::{SessionId, SessionKey, TenantId};
use crate::shard::record::Record;
use crate::shard::{Outcome, Rejection, activation_rights, replication};
use crate::state::{Extent, Key, StateError, StateRead, StateWrite};
use crate::time::UnixMillis;

/// A session was active in a month.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Activation {
    /// The session's owner.
    pub tenant: TenantId,
    /// The session.
    pub session: SessionId,
    /// The month.
    pub month: Month,
    /// Log time of the first activity in the month.
    pub at: UnixMillis,
}

/// Adds the current month to `months` and to the unbooked activations, if it is new.
pub(super) fn record_activity(
    state: &mut impl StateWrite,
    SessionKey { tenant, session }: SessionKey,
    months: &mut MonthSet,
    now: UnixMillis,
) {
    let month = Month::of(now);
    if months.insert(month) {
        let key = Key::UnbookedActivation(tenant, session, month);
        state.put(key, codec::encode(&now));
    }
}

/// Records a read of a session. Rejects it if the session has ended or moved since: the reader then finds out which.
pub(super) fn activate(
    state: &mut impl StateWrite,
    key: SessionKey,
    now: UnixMillis,
) -> Result<Outcome, StateError> {
    let SessionKey { tenant, session } = key;
    let Some(Record::Live(mut live)) = Record::load(state, tenant, session)? else {
        return Ok(Outcome::Rejected(Rejection::NotFound));
    };
    if live.expires.is_some_and(|end| end <= now) {
        return Ok(Outcome::Rejected(Rejection::NotFound));
    }
    if !activation_rights::spend(state, tenant, Some(&live.active_months), now)? {
        return Ok(Outcome::Rejected(Rejection::NoActivationRight));
    }
    if !live.active_months.contains(Month::of(now)) {
        record_activity(state, key, &mut live.active_months, now);
        live.feed_position = replication::refresh_position(state, key, live.feed_position)?;
        Record::Live(live).put(state, key);
    }
    Ok(Outcome::Done { changed: 0 })
}

/// Removes these from the unbooked activations, because their ledgers have them.
pub(super) fn drop_booked(
    state: &mut impl StateWrite,
    rows: &[(TenantId, SessionId, Month)],
) -> Outcome {
    for (tenant, session, month) in rows {
        state.delete(Key::UnbookedActivation(*tenant, *session, *month));
    }
    Outcome::Done { changed: 0 }
}

/// Activations that their ledgers may lack, of one tenant or of all, after the row `after`, at most `limit`.
///
/// # Errors
/// When the state cannot be read.
pub fn unbooked_activations(
    state: &impl StateRead,
    of: Option<TenantId>,
    after: Option<&Activation>,
    limit: usize,
) -> Result<Vec<Activation>, StateError> {
    let first = of.unwrap_or(TenantId(0));
    let from = after.map_or(
        Key::UnbookedActivation(first, SessionId::from_bytes([0; 16]), Month(0)),
        |row| Key::UnbookedActivation(row.tenant, row.session, row.month),
    );
    let more = usize::from(after.is_some());
    let mut rows = Vec::new();
    let extent = of.map_or(Extent::Kind, |_| Extent::Tenant);
    for (key, value) in state.scan_within(extent, &from, limit.saturating_add(more))? {
        let Key::UnbookedActivation(tenant, session, month) = key else {
            break;
        };
        if after.is_some() && key == from {
            continue;
        }
        if of.is_some_and(|of| of != tenant) {
            break;
        }
        rows.push(Activation {
            tenant,
            session,
            month,
            at: codec::decode(&value)?,
        });
    }
    Ok(rows)
}

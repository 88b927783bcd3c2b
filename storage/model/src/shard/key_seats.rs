//! Counts the API keys that a plan can charge for: those without a member that may write, unless they are for a single
//! session. Since format 14.
//!
//! A key counts from its creation until it is revoked or expires. The directory removes it a day later, and keeps only
//! these two times. A rotated key ceases to count at once if its grace period is short, so a rotation costs nothing.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use crate::codec;
use crate::format::Format;
use crate::id::TenantId;
use crate::state::{Key, StateError, StateRead, StateWrite};
use crate::tenant::invoice::{KeysByPlan, PeakKeys};
use crate::tenant::key::MAX_ALL_KEYS;
use crate::tenant::{ApiKey, KeyId};
use crate::time::UnixMillis;

/// The longest grace period in which a rotated key does not count.
const FREE_GRACE: Duration = Duration::from_hours(24);
/// How long the times of a removed key are kept.
const RETENTION: Duration = Duration::from_hours(400 * 24);
/// Most old rows that are removed when one is added.
const DROPPED: usize = 4;
/// Rows that are read at a time.
const PAGE: usize = 1024;

fn end_of(key: &ApiKey) -> UnixMillis {
    let end = key.revoked.into_iter().chain(key.expires).min();
    end.unwrap_or(UnixMillis(u64::MAX))
}

/// Records that a key ceases to count, now at the latest.
pub(super) fn end(
    state: &mut impl StateWrite,
    key: &ApiKey,
    now: UnixMillis,
) -> Result<(), StateError> {
    if state.format() < Format::LEDGER_EVENTS || !key.can_be_seat() {
        return Ok(());
    }
    let first = Key::KeySeat(key.tenant, UnixMillis(0), KeyId([0; 8]));
    for (old, _) in state.scan_tenant(&first, DROPPED)? {
        if matches!(old, Key::KeySeat(tenant, end, _) if tenant == key.tenant && end.plus(RETENTION) < now)
        {
            state.delete(old);
        }
    }
    let row = Key::KeySeat(key.tenant, end_of(key).min(now), key.id);
    state.put(row, codec::encode(&key.created));
    Ok(())
}

/// Records that a key was rotated now. Its record has the end of its grace period.
pub(super) fn rotated(
    state: &mut impl StateWrite,
    key: &ApiKey,
    now: UnixMillis,
) -> Result<(), StateError> {
    // The end comes from a gateway's clock, which may be ahead.
    if end_of(key) <= now.plus(FREE_GRACE).plus(Duration::from_mins(1)) {
        end(state, key, now)?;
    }
    Ok(())
}

/// The times in which a tenant's keys count. It has at least all that end after `since`.
fn lifetimes(
    state: &impl StateRead,
    tenant: TenantId,
    since: UnixMillis,
) -> Result<BTreeMap<KeyId, Range<UnixMillis>>, StateError> {
    let mut lifetimes = BTreeMap::new();
    // A rotated key has a second row at the end of its grace period. The first one counts.
    let mut from = Key::KeySeat(
        tenant,
        since.minus(FREE_GRACE.saturating_mul(2)),
        KeyId([0; 8]),
    );
    'pages: loop {
        let page = state.scan_tenant(&from, PAGE)?;
        for (row, created) in &page {
            let Key::KeySeat(owner, end, id) = *row else {
                break 'pages;
            };
            if owner != tenant {
                break 'pages;
            }
            lifetimes.entry(id).or_insert(codec::decode(created)?..end);
            from = *row;
        }
        if page.len() < PAGE {
            break;
        }
    }
    let keys = ApiKey::of_tenant(state, tenant, MAX_ALL_KEYS)?;
    for key in keys.iter().filter(|key| key.can_be_seat()) {
        lifetimes
            .entry(key.id)
            .or_insert_with(|| key.created..end_of(key));
    }
    Ok(lifetimes)
}

/// For each plan, the most keys that count at one moment of its times.
///
/// # Errors
/// When the state cannot be read.
pub fn most_keys(
    state: &impl StateRead,
    tenant: TenantId,
    times: &BTreeMap<String, Vec<Range<UnixMillis>>>,
) -> Result<KeysByPlan, StateError> {
    let Some(since) = times.values().flatten().map(|time| time.start).min() else {
        return Ok(BTreeMap::new());
    };
    let lifetimes = lifetimes(state, tenant, since)?;
    let (mut starts, mut ends): (Vec<_>, Vec<_>) = lifetimes
        .values()
        .filter(|life| !life.is_empty())
        .map(|life| (life.start, life.end))
        .unzip();
    starts.sort_unstable();
    ends.sort_unstable();
    let count_at = |at: UnixMillis| {
        let passed = |times: &[UnixMillis]| times.partition_point(|time| *time <= at);
        passed(&starts).saturating_sub(passed(&ends))
    };
    let peak_of = |times: &[Range<UnixMillis>]| {
        // The count only rises when a key is made, or when a time begins.
        let moments = starts.iter().chain(times.iter().map(|time| &time.start));
        let moments = moments.filter(|at| times.iter().any(|time| time.contains(at)));
        let at = *moments.min_by_key(|at| (Reverse(count_at(**at)), **at))?;
        let keys = lifetimes.iter().filter(|(_, life)| life.contains(&at));
        let ids = keys.map(|(id, _)| *id).collect();
        Some(PeakKeys { at, ids })
    };
    let peaks = times
        .iter()
        .filter_map(|(plan, times)| Some((plan.clone(), peak_of(times)?)));
    Ok(peaks.collect())
}

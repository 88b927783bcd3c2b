//! The part of each tenant's counters that a split gives to the child.
//!
//! It is counted before the split, a page of rows in each entry, and kept up to date. So the entry that divides reads no
//! session, and both halves have exact counters from then on.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use bytes::Bytes;

use super::ownership::slot_of_key;
use super::{Stage, page};
use crate::calendar::Day;
use crate::codec;
use crate::id::{SessionId, TenantId, Version};
use crate::placement::{SlotRange, Split};
use crate::shard::versions::{WHOLE_LIST, listed_bytes};
use crate::shard::{
    Record, ReplicationCounts, SessionsElsewhere, TenantCounters, counter, replication, set_counter,
};
use crate::state::{self, Key, StateError, StateWrite};
use crate::tenant::slot_of;
use crate::time::UnixMillis;

/// Rows that one command counts. Few in this crate's tests, so that changes fall on both sides of the cursor.
const PAGE_ROWS: usize = if cfg!(test) { 3 } else { 512 };
pub(super) const FIRST_ROW: Key = Key::Session(TenantId(0), SessionId::FIRST);
/// The first key of each kind of row that is counted, in order.
const KINDS: [Key; 3] = [
    FIRST_ROW,
    Key::Retained(TenantId(0), UnixMillis(0), SessionId::FIRST, Version::ZERO),
    Key::Placeholder(TenantId(0), SessionId::FIRST),
];

/// What some rows add to the counters of their tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
struct Counts {
    live: u64,
    bytes: u64,
    sites_indexed: u64,
    without_lease: u64,
    with_lease: u64,
    replicas: u64,
    retained_bytes: u64,
    placeholders: u64,
}

impl Counts {
    fn of_row(key: &Key, value: &Bytes) -> Result<Self, StateError> {
        let mut counts = Self::default();
        if let Key::Session(..) = key {
            let mut record: Record = codec::decode_shared(value)?;
            if let Record::Live(live) = &record {
                let is_leased = live.feed_position.map(|position| position.leased);
                (counts.live, counts.bytes) = (1, live.plain_bytes);
                counts.sites_indexed = live.has_indexed_sites().into();
                counts.without_lease = (is_leased == Some(false)).into();
                counts.with_lease = (is_leased == Some(true)).into();
            }
            counts.replicas = matches!(record, Record::Replica(_)).into();
            counts.retained_bytes = record
                .content_mut()
                .map_or(Ok(0), |live| listed_bytes(live))?;
        } else if let Key::Retained(.., version) = key {
            if *version != WHOLE_LIST {
                counts.retained_bytes = codec::decode(value)?;
            }
        } else {
            counts.placeholders = 1;
        }
        Ok(counts)
    }

    fn combine(self, other: Self, with: fn(u64, u64) -> u64) -> Self {
        Self {
            live: with(self.live, other.live),
            bytes: with(self.bytes, other.bytes),
            sites_indexed: with(self.sites_indexed, other.sites_indexed),
            without_lease: with(self.without_lease, other.without_lease),
            with_lease: with(self.with_lease, other.with_lease),
            replicas: with(self.replicas, other.replicas),
            retained_bytes: with(self.retained_bytes, other.retained_bytes),
            placeholders: with(self.placeholders, other.placeholders),
        }
    }
}

/// The tenant of a row of a kind that is counted.
const fn tenant_of(key: &Key) -> Option<TenantId> {
    if let Key::Session(tenant, _) | Key::Retained(tenant, ..) | Key::Placeholder(tenant, _) = key {
        Some(*tenant)
    } else {
        None
    }
}

/// Whether a row counts for a child with these slots.
pub(super) fn is_counted(key: &Key, given: SlotRange) -> bool {
    tenant_of(key).is_some() && slot_of_key(key).is_some_and(|slot| given.contains(slot))
}

/// Replaces what a row has added to its tenant's counts.
pub(super) fn recount(
    state: &mut impl StateWrite,
    key: &Key,
    before: Option<&Bytes>,
    after: Option<&Bytes>,
) -> Result<(), StateError> {
    let of = |value: Option<&Bytes>| {
        value.map_or_else(|| Ok(Counts::default()), |value| Counts::of_row(key, value))
    };
    let (before, after) = (of(before)?, of(after)?);
    if let Some(tenant) = tenant_of(key).filter(|_| before != after) {
        let row = Key::SplitCounts(tenant);
        let sum: Counts = state::load(state, &row)?.unwrap_or_default();
        let sum = sum
            .combine(after, u64::saturating_add)
            .combine(before, u64::saturating_sub);
        state.put(row, codec::encode(&sum));
    }
    Ok(())
}

/// Counts a page of rows.
pub(super) fn count(
    state: &mut impl StateWrite,
    split: Split,
    from: Key,
) -> Result<Stage, StateError> {
    let page = page(state, &KINDS, from, PAGE_ROWS)?;
    for (key, value) in page
        .rows
        .iter()
        .filter(|(key, _)| is_counted(key, split.given))
    {
        recount(state, key, None, Some(value))?;
    }
    Ok(page
        .next
        .map_or(Stage::Counted(split), |next| Stage::Counting(split, next)))
}

/// Takes the counts off the parent's counters, and returns the child's.
pub(super) fn divide(
    state: &mut impl StateWrite,
    split: Split,
    now: UnixMillis,
) -> Result<Vec<(Key, Bytes)>, StateError> {
    let (mut child, mut given_live) = (Vec::new(), BTreeMap::new());
    for (key, value) in state.scan(&Key::SplitCounts(TenantId(0)), usize::MAX)? {
        if let Key::SplitCounts(tenant) = key {
            let counts: Counts = codec::decode(&value)?;
            give(state, tenant, counts, Day::of(now), &mut child)?;
            given_live.insert(tenant, counts.live);
            state.delete(key);
        }
    }
    for (key, value) in state.scan(&Key::SessionsElsewhere(TenantId(0)), usize::MAX)? {
        let Key::SessionsElsewhere(tenant) = key else {
            break;
        };
        let goes = split.given.contains(slot_of(tenant));
        let in_other_half = if goes {
            TenantCounters::load(state, tenant)?.live
        } else {
            given_live.get(&tenant).copied().unwrap_or(0)
        };
        let mut elsewhere: SessionsElsewhere = codec::decode(&value)?;
        elsewhere.add(in_other_half);
        if goes {
            state.delete(key);
            child.push((key, codec::encode(&elsewhere)));
        } else {
            state.put(key, codec::encode(&elsewhere));
        }
    }
    Ok(child)
}

/// Moves counts from the counters of a tenant to the rows of the child.
fn give(
    state: &mut impl StateWrite,
    tenant: TenantId,
    counts: Counts,
    today: Day,
    child: &mut Vec<(Key, Bytes)>,
) -> Result<(), StateError> {
    if counts.live > 0 {
        let mut counters = TenantCounters::today(state, tenant, today)?;
        let given = counters.split_off(counts.live, counts.bytes);
        counters.put(state, tenant);
        child.push((Key::TenantCounters(tenant), codec::encode(&given)));
    }
    let copies = [counts.without_lease, counts.with_lease, counts.replicas];
    if copies != [0; 3] {
        let [without_lease, with_lease, replicas] = copies;
        let sent_to = ReplicationCounts::load(state, tenant)?.sent_to;
        let given = ReplicationCounts {
            without_lease,
            with_lease,
            replicas,
            sent_to,
        };
        child.push((Key::ReplicationCounts(tenant), codec::encode(&given)));
        replication::edit_counts(state, tenant, |kept| {
            kept.without_lease = kept.without_lease.saturating_sub(without_lease);
            kept.with_lease = kept.with_lease.saturating_sub(with_lease);
            kept.replicas = kept.replicas.saturating_sub(replicas);
        })?;
    }
    let sums = [
        (Key::SitesIndexed(tenant), counts.sites_indexed),
        (Key::RetainedBytes(tenant), counts.retained_bytes),
        (Key::PlaceholderCount(tenant), counts.placeholders),
    ];
    for (key, given) in sums.into_iter().filter(|(_, given)| *given > 0) {
        let kept = counter(state, &key)?.saturating_sub(given);
        set_counter(state, key, kept);
        child.push((key, codec::encode(&given)));
    }
    Ok(())
}

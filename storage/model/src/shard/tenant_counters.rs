//! A tenant's session counts in a shard, and its figures of each day. They change in the same commit as the sessions.
//!
//! None of it is billed. Days are in UTC, by log time. The figures of a day are stored when the tenant's next day
//! begins.

use bincode::{Decode, Encode};

use crate::calendar::Day;
use crate::codec;
use crate::id::TenantId;
use crate::state::{self, Key, StateError, StateRead, StateWrite};

/// How many days a tenant's figures are kept.
const KEPT_DAYS: u32 = 400;
/// Most old days that are removed when a day begins.
const DROPPED: usize = 8;

/// A tenant's figures of one day in one shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct DailyFigures {
    /// Sessions created.
    pub created: u64,
    /// Sessions deleted or purged.
    pub deleted: u64,
    /// Writes, including creations.
    pub writes: u64,
    /// Live sessions at the end of the day.
    pub live: u64,
    /// Bytes of their documents at the end of the day, before compression.
    pub bytes: u64,
    /// Sessions that moved here or were taken over from other regions.
    pub moved: u64,
    /// Conflicts that were found after the loss of a region.
    pub conflicts: u64,
    /// Minutes in which a `geo-sync` write was acknowledged without the successor.
    pub degraded: u64,
}

impl DailyFigures {
    /// The sum of the figures of two shards.
    #[must_use]
    pub const fn merge(self, other: Self) -> Self {
        Self {
            created: self.created.saturating_add(other.created),
            deleted: self.deleted.saturating_add(other.deleted),
            writes: self.writes.saturating_add(other.writes),
            live: self.live.saturating_add(other.live),
            bytes: self.bytes.saturating_add(other.bytes),
            moved: self.moved.saturating_add(other.moved),
            conflicts: self.conflicts.saturating_add(other.conflicts),
            // The larger value, because both shards mostly count the same minutes.
            degraded: match self.degraded > other.degraded {
                true => self.degraded,
                false => other.degraded,
            },
        }
    }
}

/// A tenant's current session counts in a shard, and the figures of the last day with a change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct TenantCounters {
    /// Live sessions.
    pub live: u64,
    /// Bytes of their documents before compression.
    pub bytes: u64,
    /// The day of the other figures.
    pub day: Day,
    created: u64,
    deleted: u64,
    writes: u64,
    moved: u64,
    conflicts: u64,
    degraded: u64,
    /// The last minute that `degraded` counts, in minutes since 1970.
    minute: u32,
}

impl TenantCounters {
    /// The counters after their last change. Their day may be over.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(state: &impl StateRead, tenant: TenantId) -> Result<Self, StateError> {
        Ok(state::load(state, &Key::TenantCounters(tenant))?.unwrap_or_default())
    }

    /// The counters for a change on `day`. If they are of an earlier day, its figures are stored, and new ones begin.
    pub(super) fn today(
        state: &mut impl StateWrite,
        tenant: TenantId,
        day: Day,
    ) -> Result<Self, StateError> {
        let mut counters = Self::load(state, tenant)?;
        if counters.day < day {
            if counters != Self::default() {
                let key = Key::DailyFigures(tenant, counters.day);
                state.put(key, codec::encode(&counters.daily()));
                drop_old(state, tenant, counters.day, day)?;
            }
            counters = Self {
                live: counters.live,
                bytes: counters.bytes,
                day,
                ..Self::default()
            };
        }
        Ok(counters)
    }

    pub(super) fn put(&self, state: &mut impl StateWrite, tenant: TenantId) {
        state.put(
            Key::TenantCounters(tenant),
            codec::encode_with_capacity(self, 32),
        );
    }

    /// Counts a new session with a document of this many bytes.
    pub(super) const fn created(&mut self, bytes: u64) {
        self.live = self.live.saturating_add(1);
        self.created = self.created.saturating_add(1);
        self.written(0, bytes);
    }

    /// Counts a write. `before` and `after` are the document's bytes.
    pub(super) const fn written(&mut self, before: u64, after: u64) {
        self.writes = self.writes.saturating_add(1);
        self.bytes = self.bytes.saturating_sub(before).saturating_add(after);
    }

    /// Adds a session that came from another region, a backup or its tombstone.
    pub(super) const fn add_session(&mut self, bytes: u64) {
        self.live = self.live.saturating_add(1);
        self.bytes = self.bytes.saturating_add(bytes);
    }

    /// Takes off the sessions that a split gives to a new shard, and returns the counters of that shard.
    pub(super) fn split_off(&mut self, live: u64, bytes: u64) -> Self {
        self.live = self.live.saturating_sub(live);
        self.bytes = self.bytes.saturating_sub(bytes);
        Self {
            live,
            bytes,
            day: self.day,
            ..Self::default()
        }
    }

    /// Counts a session that moved here or was taken over.
    pub(super) const fn count_move(&mut self) {
        self.moved = self.moved.saturating_add(1);
    }

    /// Counts a conflict.
    pub(super) const fn count_conflict(&mut self) {
        self.conflicts = self.conflicts.saturating_add(1);
    }

    /// Counts a minute in which a write was acknowledged without the successor, once.
    pub(super) const fn count_degraded_minute(&mut self, minute: u32) {
        if self.minute < minute {
            self.minute = minute;
            self.degraded = self.degraded.saturating_add(1);
        }
    }

    /// Removes a session that went to another region.
    pub(super) const fn remove_session(&mut self, bytes: u64) {
        self.live = self.live.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    /// Counts the deletion or purge of a session with a document of this many bytes.
    pub(super) const fn deleted(&mut self, bytes: u64) {
        self.live = self.live.saturating_sub(1);
        self.deleted = self.deleted.saturating_add(1);
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    /// The figures of the day so far.
    #[must_use]
    pub const fn daily(&self) -> DailyFigures {
        DailyFigures {
            created: self.created,
            deleted: self.deleted,
            writes: self.writes,
            live: self.live,
            bytes: self.bytes,
            moved: self.moved,
            conflicts: self.conflicts,
            degraded: self.degraded,
        }
    }
}

/// Removes old days. The last stored day always stays, because it has the tenant's session counts.
fn drop_old(
    state: &mut impl StateWrite,
    tenant: TenantId,
    last: Day,
    today: Day,
) -> Result<(), StateError> {
    let first = Day(today.0.saturating_sub(KEPT_DAYS)).min(last);
    for (key, _) in state.scan_tenant(&Key::DailyFigures(tenant, Day(0)), DROPPED)? {
        if !matches!(key, Key::DailyFigures(owner, day) if owner == tenant && day < first) {
            break;
        }
        state.delete(key);
    }
    Ok(())
}

/// A tenant's figures in this shard from one day to another, in order. A day without changes has no row. The first row
/// may be of an earlier day: the last one before `from`, which has the session counts at the beginning of the period.
///
/// # Errors
/// When the state cannot be read.
pub fn daily_figures(
    state: &impl StateRead,
    tenant: TenantId,
    from: Day,
    to: Day,
) -> Result<Vec<(Day, DailyFigures)>, StateError> {
    let limit = usize::try_from(KEPT_DAYS)
        .unwrap_or(usize::MAX)
        .saturating_mul(2);
    let mut days = Vec::new();
    for (key, value) in state.scan_tenant(&Key::DailyFigures(tenant, Day(0)), limit)? {
        let Key::DailyFigures(owner, day) = key else {
            break;
        };
        if owner != tenant || day > to {
            break;
        }
        days.push((day, codec::decode(&value)?));
    }
    let counters = TenantCounters::load(state, tenant)?;
    if counters != TenantCounters::default() && counters.day <= to {
        days.push((counters.day, counters.daily()));
    }
    let before = days.iter().filter(|(day, _)| *day < from).count();
    days.drain(..before.saturating_sub(1));
    Ok(days)
}

/// The number of a tenant's live sessions in this shard.
///
/// # Errors
/// When the state cannot be read.
pub fn live_sessions(state: &impl StateRead, tenant: TenantId) -> Result<u64, StateError> {
    Ok(TenantCounters::load(state, tenant)?.live)
}

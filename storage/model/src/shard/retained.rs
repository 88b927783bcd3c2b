//! Limits the bytes of a tenant's older versions and deleted sessions in a shard.
//!
//! Each deleted session that can be restored has a row, and so has each list of older versions, or before format 15 each
//! older version ([`Key::Retained`]). They are ordered by the time of deletion or replacement, plus a rank.
//! Another value has the sum of their bytes before compression ([`Key::RetainedBytes`]).
//!
//! The leader compares the sum with the budget of the tenant's plan and proposes `TrimRetained` with that budget.
//! Documents that were retained before format 8 are not counted. They are removed when their time ends, or when newer
//! versions replace them.

use std::collections::BTreeSet;

use crate::codec;
use crate::format::Format;
use crate::id::{SessionId, SessionKey, TenantId, Version};
use crate::shard::record::{Record, Tombstone};
use crate::shard::versions::{self, WHOLE_LIST};
use crate::shard::{Outcome, counter, revision, set_counter, write};
use crate::state::{self, Key, StateError, StateRead, StateWrite};
use crate::time::UnixMillis;

/// Most rows that one command removes, so that no entry takes long to apply: a deleted session may have 100 older
/// versions.
const MAX_TRIMMED: usize = 16;
/// Most rows that one command examines since format 15, in which many are too early and only move.
const MAX_EXAMINED: usize = 256;

/// Added to the time of a daily version, in milliseconds. With one day, a flood of saves spares yesterday's version, and
/// a week of daily versions spares the newest ones.
pub(super) const DAILY_RANK: u64 = 24 * 60 * 60 * 1000;
/// Added for a deleted session since format 15. It is the only copy of its login, so it comes after those versions.
const DELETED_RANK: u64 = 1 << 61;
/// Added for a good version, which comes after everything else of its tenant.
pub(super) const GOOD_RANK: u64 = 1 << 62;

/// A change of a tenant's retained bytes.
#[derive(Clone, Copy, Default)]
pub(super) struct RetainedChange {
    pub(super) added: u64,
    pub(super) removed: u64,
}

impl RetainedChange {
    pub(super) fn apply(
        self,
        state: &mut impl StateWrite,
        tenant: TenantId,
    ) -> Result<(), StateError> {
        if self.added != self.removed {
            let sum = retained_bytes(state, tenant)?.saturating_add(self.added);
            set_counter(
                state,
                Key::RetainedBytes(tenant),
                sum.saturating_sub(self.removed),
            );
        }
        Ok(())
    }
}

/// What the examination of one row has done.
#[derive(Default)]
pub(super) struct Trimmed {
    pub(super) is_removed: bool,
    /// The row of a list that has more versions.
    pub(super) next_row: Option<Key>,
}

/// A row for an older version or a deleted session.
#[derive(Clone, Copy)]
pub(super) struct Retained {
    pub(super) tenant: TenantId,
    pub(super) session: SessionId,
    pub(super) version: Version,
    /// Log time of the replacement or deletion. A stored row may have a rank added.
    pub(super) since: UnixMillis,
}

impl Retained {
    /// The row of a deleted session, if it can be restored.
    pub(super) fn of_deleted(
        SessionKey { tenant, session }: SessionKey,
        tombstone: &Tombstone,
    ) -> Option<Self> {
        let kept = tombstone.restorable.as_ref()?;
        Some(Self {
            tenant,
            session,
            version: kept.version,
            since: tombstone.deleted,
        })
    }

    const fn key(self) -> Key {
        Key::Retained(self.tenant, self.since, self.session, self.version)
    }

    const fn ranked(self) -> Self {
        let since = UnixMillis(self.since.0 | DELETED_RANK);
        Self { since, ..self }
    }

    /// Adds the row and its bytes, in place of the same row if that exists.
    pub(super) fn replace(self, state: &mut impl StateWrite, bytes: u64) -> Result<(), StateError> {
        self.remove(state)?;
        self.add(state, bytes)
    }

    /// As [`Self::replace`], for a deleted session.
    pub(super) fn replace_deleted(
        self,
        state: &mut impl StateWrite,
        bytes: u64,
    ) -> Result<(), StateError> {
        self.remove_deleted(state)?;
        let has_ranks = state.format() >= Format::VERSION_LISTS;
        let row = if has_ranks { self.ranked() } else { self };
        row.add(state, bytes)
    }

    /// As [`Self::remove`], for a session that was deleted in any format.
    pub(super) fn remove_deleted(self, state: &mut impl StateWrite) -> Result<(), StateError> {
        self.remove(state)?;
        self.ranked().remove(state)
    }

    /// Adds the row and its bytes. The row must not exist.
    pub(super) fn add(self, state: &mut impl StateWrite, bytes: u64) -> Result<(), StateError> {
        if state.format() < Format::RETAINED_BYTES {
            return Ok(());
        }
        let sum = counter(state, &Key::RetainedBytes(self.tenant))?;
        let sum = sum.saturating_add(bytes);
        set_counter(state, Key::RetainedBytes(self.tenant), sum);
        state.put(self.key(), codec::encode_with_capacity(&bytes, 16));
        Ok(())
    }

    /// Removes the row and its bytes, if it exists.
    pub(super) fn remove(self, state: &mut impl StateWrite) -> Result<(), StateError> {
        if state.format() < Format::RETAINED_BYTES {
            return Ok(());
        }
        let Some(bytes): Option<u64> = state::load(state, &self.key())? else {
            return Ok(());
        };
        state.delete(self.key());
        let sum = counter(state, &Key::RetainedBytes(self.tenant))?;
        let sum = sum.saturating_sub(bytes);
        set_counter(state, Key::RetainedBytes(self.tenant), sum);
        Ok(())
    }
}

/// Bytes of a tenant's older versions and deleted sessions in this shard.
///
/// # Errors
/// When the state cannot be read.
pub fn retained_bytes(state: &impl StateRead, tenant: TenantId) -> Result<u64, StateError> {
    counter(state, &Key::RetainedBytes(tenant))
}

/// Removes older versions and deleted sessions of a tenant, the lowest rows first, until they have at most `budget` bytes or
/// [`MAX_TRIMMED`] are removed. Versions of a session that is prepared for a move stay. The outcome counts the removals.
/// It is 1 if rows have only moved, so that the leader continues.
pub(super) fn trim(
    state: &mut impl StateWrite,
    tenant: TenantId,
    budget: u64,
) -> Result<Outcome, StateError> {
    let none = Version::ZERO;
    let first = Key::Retained(tenant, UnixMillis(0), SessionId::from_bytes([0; 16]), none);
    let has_lists = state.format() >= Format::VERSION_LISTS;
    let limit = if has_lists { MAX_EXAMINED } else { MAX_TRIMMED };
    // A row that moves behind `limit` scanned ones is not reached, so it overtakes none that were not scanned.
    let mut rows: BTreeSet<Key> = state
        .scan_tenant(&first, limit)?
        .into_iter()
        .map(|(key, _)| key)
        .collect();
    let (mut removed, mut has_moved) = (0_usize, false);
    for _ in 0..limit {
        let Some(Key::Retained(owner, since, session, version)) = rows.pop_first() else {
            break;
        };
        if owner != tenant || removed == MAX_TRIMMED || retained_bytes(state, tenant)? <= budget {
            break;
        }
        let is_removed = if version == WHOLE_LIST {
            let trimmed = versions::trim_one(state, SessionKey { tenant, session }, since)?;
            has_moved |= trimmed.next_row.is_some();
            rows.extend(trimmed.next_row);
            trimmed.is_removed
        } else {
            let retained = Retained {
                tenant,
                session,
                version,
                since,
            };
            retained.discard(state)?
        };
        removed = removed.saturating_add(usize::from(is_removed));
    }
    let changed = u32::try_from(removed)
        .unwrap_or(u32::MAX)
        .max(u32::from(has_moved));
    Ok(Outcome::Done { changed })
}

impl Retained {
    /// Removes the older version or the deleted session. Returns `false` if it must stay, because the session is
    /// prepared for a move.
    fn discard(self, state: &mut impl StateWrite) -> Result<bool, StateError> {
        let key = SessionKey::new(self.tenant, self.session);
        let record = Record::load(state, self.tenant, self.session)?;
        if let Some(Record::Tombstone(mut tombstone)) = record
            && tombstone
                .restorable
                .as_ref()
                .is_some_and(|live| live.version == self.version)
        {
            write::remove_deleted_content(state, key, &tombstone)?;
            tombstone.restorable = None;
            let record = Record::Tombstone(tombstone);
            state.put(Key::Session(self.tenant, self.session), record.encode());
        } else if revision::remove_revision(state, key, self.version)?.is_some() {
            return Ok(false);
        }
        // This also removes a row whose document is gone.
        self.remove(state)?;
        Ok(true)
    }
}

/// Asserts that exactly the retained documents have rows and bodies, and that the sums are right.
#[cfg(test)]
pub(super) fn assert_consistent(state: &crate::testing::MemoryState) {
    use std::collections::BTreeMap;

    let (mut rows, mut retained) = (BTreeMap::new(), BTreeMap::new());
    let (mut sums, mut counted) = (BTreeMap::new(), BTreeMap::new());
    let (mut stored, mut named) = (Vec::new(), Vec::new());
    for (key, value) in &state.0 {
        if let Key::Session(tenant, session) = key
            && let Some(live) = codec::decode::<Record>(value)
                .expect("a record")
                .content_mut()
        {
            let (keys, bytes) = versions::checked_rows(SessionKey::new(*tenant, *session), live);
            named.extend(keys);
            let sum: &mut u64 = counted.entry(*tenant).or_default();
            *sum = sum.saturating_add(bytes);
        }
        if let Key::Body(..)
        | Key::BodySlot(..)
        | Key::RevisionBody(..)
        | Key::PendingHandover(..)
        | Key::Retained(.., WHOLE_LIST)
        | Key::Due(_, state::Due::Revision(.., WHOLE_LIST)) = key
        {
            stored.push(*key);
        } else if let Key::Retained(tenant, ..) = key {
            let bytes: u64 = codec::decode(value).expect("a number");
            rows.insert(*key, bytes);
            let sum: &mut u64 = counted.entry(*tenant).or_default();
            *sum = sum.saturating_add(bytes);
        } else if let Key::RetainedBytes(tenant) = key {
            sums.insert(*tenant, codec::decode::<u64>(value).expect("a number"));
        } else if let Key::Revision(tenant, session, version) = key {
            let revision: revision::Revision = codec::decode(value).expect("an older version");
            let row = revision.retained(SessionKey::new(*tenant, *session), *version);
            retained.insert(row.key(), revision.plain_bytes);
            named.push(Key::RevisionBody(*tenant, *session, *version));
        } else if let Key::Session(tenant, session) = key
            && let Record::Tombstone(tombstone) = codec::decode(value).expect("a record")
            && let Some(row) = Retained::of_deleted(SessionKey::new(*tenant, *session), &tombstone)
        {
            let bytes = tombstone.restorable.map_or(0, |live| live.plain_bytes);
            let is_ranked = state.0.contains_key(&row.ranked().key());
            retained.insert(if is_ranked { row.ranked() } else { row }.key(), bytes);
        }
    }
    named.sort_unstable();
    counted.retain(|_, sum| *sum > 0);
    assert_eq!(stored, named);
    assert_eq!(rows, retained);
    assert_eq!(sums, counted);
}

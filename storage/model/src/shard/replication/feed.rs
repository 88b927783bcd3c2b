//! The feed: a shard's changed sessions in order, for the regions that have copies of them.

use bincode::{Decode, Encode};

use super::FeedUpdate;
use crate::calendar::Day;
use crate::codec;
use crate::format::Format;
use crate::id::{RegionId, SessionKey, TenantId};
use crate::shard::record::{Live, Record};
use crate::shard::transfer::replica_transfer;
use crate::shard::{Moved, ShardHead, TenantCounters};
use crate::state::{self, Key, StateError, StateRead, StateWrite};
use crate::tenant::replication::ReplicationKind;
use crate::time::UnixMillis;

/// A session's position in its shard's feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct FeedPosition {
    /// The number of its last change.
    pub number: u64,
    /// Whether the home region serves the session only while it has its lease.
    pub leased: bool,
}

/// How many of a tenant's sessions in a shard have copies or are copies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct ReplicationCounts {
    /// Sessions that live here, have copies, and are served without a lease.
    pub without_lease: u64,
    /// Sessions that live here, have copies, and are served only with a lease.
    pub with_lease: u64,
    /// Copies of sessions that live elsewhere.
    pub replicas: u64,
    /// The fingerprint of the regions to which all of the tenant's sessions were sent
    /// ([`crate::tenant::Residency::fingerprint`]).
    pub sent_to: u32,
}

impl ReplicationCounts {
    /// The counts of a tenant.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(state: &impl StateRead, tenant: TenantId) -> Result<Self, StateError> {
        Ok(state::load(state, &Key::ReplicationCounts(tenant))?.unwrap_or_default())
    }

    /// The count to which a session with this position belongs.
    const fn of(&mut self, change: FeedPosition) -> &mut u64 {
        match change.leased {
            true => &mut self.with_lease,
            false => &mut self.without_lease,
        }
    }
}

/// The changed sessions after the number `after`, with their numbers, in order, at most `limit`.
///
/// # Errors
/// When the state cannot be read.
pub fn feed_entries(
    state: &impl StateRead,
    after: u64,
    limit: usize,
) -> Result<Vec<(u64, SessionKey)>, StateError> {
    let mut found = Vec::new();
    for (key, value) in state.scan(&Key::FeedEntry(after.saturating_add(1)), limit)? {
        let Key::FeedEntry(number) = key else { break };
        found.push((number, codec::decode(&value)?));
    }
    Ok(found)
}

/// Changes a tenant's counts. If no session is left, they are removed together with `sent_to`.
pub(in crate::shard) fn edit_counts(
    state: &mut impl StateWrite,
    tenant: TenantId,
    change: impl FnOnce(&mut ReplicationCounts),
) -> Result<(), StateError> {
    let mut copying = ReplicationCounts::load(state, tenant)?;
    change(&mut copying);
    let key = Key::ReplicationCounts(tenant);
    match (copying.without_lease, copying.with_lease, copying.replicas) == (0, 0, 0) {
        true => state.delete(key),
        false => state.put(key, codec::encode(&copying)),
    }
    Ok(())
}

/// Updates the counts for a session whose position was `before` and is now `after`.
pub(in crate::shard) fn update_counts(
    state: &mut impl StateWrite,
    tenant: TenantId,
    before: Option<FeedPosition>,
    after: Option<FeedPosition>,
) -> Result<(), StateError> {
    if before.map(|it| it.leased) == after.map(|it| it.leased) {
        return Ok(());
    }
    edit_counts(state, tenant, |copying| {
        if let Some(before) = before {
            let count = copying.of(before);
            *count = count.saturating_sub(1);
        }
        if let Some(after) = after {
            let count = copying.of(after);
            *count = count.saturating_add(1);
        }
    })
}

/// Moves a session from the position `before`, if any, to the end of the feed. With [`ReplicationKind::None`] it leaves
/// the feed.
pub(in crate::shard) fn append_to_feed(
    state: &mut impl StateWrite,
    key: SessionKey,
    before: Option<FeedPosition>,
    backing: ReplicationKind,
) -> Result<Option<FeedPosition>, StateError> {
    leave_feed(state, before);
    let leased = match backing {
        ReplicationKind::None => return Ok(None),
        ReplicationKind::Copied => false,
        ReplicationKind::Leased => true,
    };
    let mut head = ShardHead::load(state)?;
    head.changes = head.changes.saturating_add(1);
    state.put(Key::Head, codec::encode(&head));
    state.put(Key::FeedEntry(head.changes), codec::encode(&key));
    Ok(Some(FeedPosition {
        number: head.changes,
        leased,
    }))
}

/// Moves a session that has a position to the end of the feed.
pub(in crate::shard) fn refresh_position(
    state: &mut impl StateWrite,
    key: SessionKey,
    before: Option<FeedPosition>,
) -> Result<Option<FeedPosition>, StateError> {
    append_to_feed(state, key, before, backing(before))
}

/// Adds a session to the end of this feed if it had a position in another shard's.
pub(in crate::shard) fn enter_feed(
    state: &mut impl StateWrite,
    key: SessionKey,
    elsewhere: Option<FeedPosition>,
) -> Result<Option<FeedPosition>, StateError> {
    append_to_feed(state, key, None, backing(elsewhere))
}

/// The kind of replication that a position in the feed stands for.
const fn backing(change: Option<FeedPosition>) -> ReplicationKind {
    match change {
        None => ReplicationKind::None,
        Some(FeedPosition { leased: false, .. }) => ReplicationKind::Copied,
        Some(FeedPosition { leased: true, .. }) => ReplicationKind::Leased,
    }
}

/// Removes a session's position from the feed.
pub(in crate::shard) fn leave_feed(state: &mut impl StateWrite, change: Option<FeedPosition>) {
    if let Some(change) = change {
        state.delete(Key::FeedEntry(change.number));
    }
}

pub(super) fn set_replication(
    state: &mut impl StateWrite,
    sessions: &[SessionKey],
    wanted: ReplicationKind,
    again: bool,
) -> Result<u32, StateError> {
    let mut changed: u32 = 0;
    for key in sessions {
        let mut record = Record::load(state, key.tenant, key.session)?;
        let resends_deletions = again && state.format() >= Format::RECORD_GROUPS;
        if let Some(Record::Tombstone(mut ended)) =
            record.take_if(|record| resends_deletions && matches!(record, Record::Tombstone(_)))
        {
            ended.change = refresh_position(state, *key, ended.change)?;
            Record::Tombstone(ended).put(state, *key);
        } else if let Some(Record::Live(mut live)) = record
            && (again || live.replication_kind() != wanted)
        {
            let before = live.feed_position;
            live.feed_position = append_to_feed(state, *key, before, wanted)?;
            update_counts(state, key.tenant, before, live.feed_position)?;
            Record::Live(live).put(state, *key);
            changed = changed.saturating_add(1);
        }
    }
    Ok(changed)
}

/// Notes that all of a tenant's sessions were sent to these regions.
pub(super) fn note_sent_to(
    state: &mut impl StateWrite,
    tenant: TenantId,
    regions: u32,
) -> Result<u32, StateError> {
    edit_counts(state, tenant, |copying| copying.sent_to = regions)?;
    Ok(1)
}

/// Counts the current minute of log time as one in which writes of these tenants were acknowledged without the
/// successor.
pub(super) fn count_degraded(
    state: &mut impl StateWrite,
    tenants: &[TenantId],
    now: UnixMillis,
) -> Result<u32, StateError> {
    let minute = u32::try_from(now.0 / 60_000).unwrap_or(u32::MAX);
    for tenant in tenants {
        let mut counters = TenantCounters::today(state, *tenant, Day::of(now))?;
        counters.count_degraded_minute(minute);
        counters.put(state, *tenant);
    }
    Ok(0)
}

/// The update for a region that may no longer have copies of the session, but may have a lost branch of it. `None` if
/// no branch was lost, or if the session has another position by now.
///
/// # Errors
/// When the state cannot be read.
pub fn withheld_update(
    state: &impl StateRead,
    number: u64,
    key: SessionKey,
) -> Result<Option<FeedUpdate>, StateError> {
    let record = Record::load(state, key.tenant, key.session)?;
    let record = record.filter(|it| it.feed_position().is_some_and(|it| it.number == number));
    Ok(match record {
        Some(Record::Live(live)) if !live.lost_branches.is_empty() => {
            let away = Moved::new(live.home, live.version.epoch, live.updated);
            Some(FeedUpdate::Withheld(away, live.lost_branches))
        }
        Some(Record::Tombstone(ended)) if !ended.lost.is_empty() => {
            Some(FeedUpdate::Deleted(ended.version, ended.lost))
        }
        _ => None,
    })
}

impl Live {
    /// Whether the session has copies, and whether it is served only with a lease.
    #[must_use]
    pub const fn replication_kind(&self) -> ReplicationKind {
        backing(self.feed_position)
    }
}

/// The update for the region `to` about the session with this position in the feed, without older versions. `None` if
/// the session has another position by now, or lives in that region.
///
/// # Errors
/// When the state cannot be read.
pub fn feed_update(
    state: &impl StateRead,
    number: u64,
    key: SessionKey,
    to: RegionId,
) -> Result<Option<FeedUpdate>, StateError> {
    let record = Record::load(state, key.tenant, key.session)?;
    let record = record.filter(|it| it.feed_position().is_some_and(|it| it.number == number));
    Ok(match record {
        Some(Record::Live(live)) => {
            let arrival = replica_transfer(state, key, live)?;
            Some(FeedUpdate::Live(Box::new(arrival)))
        }
        Some(Record::Tombstone(ended)) => Some(FeedUpdate::Deleted(ended.version, ended.lost)),
        Some(Record::Moved(away)) if away.home != to => Some(FeedUpdate::Pointer(away)),
        Some(Record::Replica(copied)) if copied.pointer.home != to => {
            let arrival = replica_transfer(state, key, copied.live)?;
            Some(FeedUpdate::PointerAndReplica(
                Box::new(arrival),
                copied.pointer,
            ))
        }
        Some(Record::Moved(_) | Record::Replica(_) | Record::Erased(_)) | None => None,
    })
}

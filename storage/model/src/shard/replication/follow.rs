//! Copies of sessions that live in other regions, and how they are kept up to date.

use bincode::{Decode, Encode};
use bytes::Bytes;

use super::failover::{LostBranch, is_newer, replace_by_remote};
use super::feed::edit_counts;
use super::feed_progress::FeedProgress;
use super::{conflict, copy_content, leave_feed, refresh_position, surplus};
use crate::format::Format;
use crate::id::{RegionId, SessionId, SessionKey, ShardId, TenantId, Version};
use crate::limits::TOMBSTONE_TTL;
use crate::shard::erase::count_repeated_erasure;
use crate::shard::record::{Live, Record, Tombstone};
use crate::shard::{
    Event, Moved, Outcome, Rejection, RememberedRequests, SessionTransfer, encryption_keys,
    idempotency, versions, write,
};
use crate::state::{Due, Key, StateError, StateWrite};
use crate::time::UnixMillis;

/// A copy of a session that lives in another region. Its key and body are stored like those of a session that lives
/// here.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct SessionReplica {
    /// The pointer to the home region. Its epoch is later than the copy's if the session has moved since.
    pub pointer: Moved,
    /// The session's record, as its home region sent it.
    pub live: Live,
    /// The round of the feed in which the copy was received; 0 if the session lived here before.
    pub round: u32,
}

/// An update about one session, from another region's shard.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum FeedUpdate {
    /// The session lives in the sender's region. Its chunks are sent before.
    Live(Box<SessionTransfer>),
    /// The session was deleted in the sender's region, in this version, and had these lost branches.
    Deleted(Version, Vec<LostBranch>),
    /// The session lives in a third region.
    Pointer(Moved),
    /// The session lives in the sender's region. The receiver may no longer have a copy, but may have one of these lost
    /// branches.
    Withheld(Moved, Vec<LostBranch>),
    /// The session lives in a third region, and this is the last state that the sender had. If the third region is
    /// lost, no other region may have it.
    PointerAndReplica(Box<SessionTransfer>, Moved),
    /// Like [`Self::Withheld`], but a copy that the receiver still has only gets the pointer. Since format 16.
    Notice(Moved, Vec<LostBranch>),
}

/// Changes of another region's shard, in order.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct FeedBatch {
    /// The other region and shard.
    pub from: (RegionId, ShardId),
    /// The round of its feed.
    pub round: u32,
    /// The batch continues the feed after this number. `u64::MAX` if it was sent out of order: then it does not advance
    /// the receiver's progress.
    pub after: u64,
    /// With this batch, the receiver has all changes up to this number, if it had those up to `after`.
    pub upto: u64,
    /// Log time of the other shard.
    pub at: UnixMillis,
    /// Whether the batch ends with the last change of the feed.
    pub is_complete: bool,
    /// The updates.
    pub sessions: Vec<(TenantId, SessionId, FeedUpdate)>,
}

/// Removes copies of rounds before `round`. A pointer to the home region stays.
pub(super) fn remove_replicas(
    state: &mut impl StateWrite,
    sessions: &[SessionKey],
    round: u32,
) -> Result<u32, StateError> {
    let mut changed: u32 = 0;
    for key in sessions {
        let record = Record::load(state, key.tenant, key.session)?;
        let Some(Record::Replica(copied)) = record.filter(|it| it.is_copy_before(round)) else {
            continue;
        };
        remove_replica(state, *key, &copied)?;
        leave_pointer(state, *key, copied.pointer);
        changed = changed.saturating_add(1);
    }
    if changed > 0 {
        // The copies' keys must be removed from all disks.
        encryption_keys::count_erasure(state)?;
    }
    Ok(changed)
}

/// Replaces a copy by a pointer. It expires if the session lives in its birth region, because requests ask there first.
pub(super) fn leave_pointer(state: &mut impl StateWrite, key: SessionKey, away: Moved) {
    Record::Moved(away).put(state, key);
    if away.home == key.session.birth_region() {
        let due = Due::Tombstone(key.tenant, key.session);
        let end = away.since.plus(TOMBSTONE_TTL);
        state.put(Key::Due(end, due), Bytes::new());
    }
}

impl Record {
    fn is_copy_before(&self, round: u32) -> bool {
        matches!(self, Self::Replica(copied) if copied.round < round)
    }
}

/// Removes everything of a copy but its record, and updates the counts.
pub(in crate::shard) fn remove_replica(
    state: &mut impl StateWrite,
    key: SessionKey,
    copied: &SessionReplica,
) -> Result<(), StateError> {
    write::remove_content(state, key, &copied.live)?;
    uncount(state, key.tenant)
}

/// Lowers the tenant's number of copies by one.
fn uncount(state: &mut impl StateWrite, tenant: TenantId) -> Result<(), StateError> {
    edit_counts(state, tenant, |it| {
        it.replicas = it.replicas.saturating_sub(1);
    })
}

/// Removes what the shard has of a session that comes to live here. The key stays, because it is the same. Since
/// format 16, so do the bodies of a copy: its record is returned for [`versions::install_over_copy`].
pub(in crate::shard) fn replace_by_live(
    state: &mut impl StateWrite,
    key: SessionKey,
    lost: &[LostBranch],
    now: UnixMillis,
) -> Result<Option<Live>, StateError> {
    match Record::load(state, key.tenant, key.session)? {
        Some(Record::Replica(copied)) => {
            keep_if_on_lost_branch(state, key, &copied, lost, now)?;
            leave_feed(state, copied.pointer.change);
            uncount(state, key.tenant)?;
            if state.format() >= Format::WHOLE_FAILOVER {
                return Ok(Some(copied.live));
            }
            versions::release_body(state, key, &copied.live)?;
        }
        Some(Record::Moved(away)) => leave_feed(state, away.change),
        Some(Record::Tombstone(tombstone)) => leave_feed(state, tombstone.change),
        Some(Record::Live(_) | Record::Erased(_)) | None => {}
    }
    Ok(None)
}

impl FeedBatch {
    pub(super) fn weight(&self) -> usize {
        let weight = |(_, _, sent): &(TenantId, SessionId, FeedUpdate)| match sent {
            FeedUpdate::Live(arrival) | FeedUpdate::PointerAndReplica(arrival, _) => {
                arrival.weight().saturating_add(256)
            }
            FeedUpdate::Deleted(..)
            | FeedUpdate::Pointer(_)
            | FeedUpdate::Withheld(..)
            | FeedUpdate::Notice(..) => 64,
        };
        let weights = self.sessions.iter().map(weight);
        weights.fold(0, usize::saturating_add)
    }

    pub(super) fn apply(
        &self,
        state: &mut impl StateWrite,
        now: UnixMillis,
        events: &mut Vec<Event>,
    ) -> Result<Outcome, StateError> {
        let before = FeedProgress::load(state, self.from.0, self.from.1)?;
        if self.round < before.round {
            return Ok(Outcome::Rejected(Rejection::OutdatedRound));
        }
        let (mut missing, mut incomplete) = (Vec::new(), Vec::new());
        for (tenant, session, sent) in &self.sessions {
            let key = SessionKey::new(*tenant, *session);
            let took = match sent {
                FeedUpdate::Live(arrival) => self.take(state, key, arrival, now, events)?,
                FeedUpdate::Deleted(version, lost) => {
                    store_deletion(state, key, self.from.0, *version, lost, now, events)?;
                    Ok(())
                }
                FeedUpdate::Pointer(away) => {
                    set_pointer(state, key, *away)?;
                    Ok(())
                }
                FeedUpdate::PointerAndReplica(arrival, away) => {
                    let took = self.take(state, key, arrival, now, events)?;
                    if took.is_ok() {
                        set_pointer(state, key, *away)?;
                    }
                    took
                }
                FeedUpdate::Notice(away, lost) => {
                    surplus::take_notice(state, key, *away, lost, now, events)?;
                    Ok(())
                }
                FeedUpdate::Withheld(away, lost) => {
                    replace_by_pointer(state, key, *away, lost, now, events)?;
                    Ok(())
                }
            };
            match took {
                Ok(()) | Err(Rejection::Erased) => {}
                Err(Rejection::ChunksMissing(chunks)) => missing.extend(chunks),
                Err(Rejection::GoodVersionsMissing(sessions)) => incomplete.extend(sessions),
                Err(rejection) => return Ok(Outcome::Rejected(rejection)),
            }
        }
        if !incomplete.is_empty() {
            return Ok(Outcome::Rejected(Rejection::GoodVersionsMissing(
                incomplete,
            )));
        }
        if !missing.is_empty() {
            return Ok(Outcome::Rejected(Rejection::ChunksMissing(missing)));
        }
        let mut stream = match self.round > before.round {
            true => FeedProgress {
                received_upto: 0,
                complete_upto: 0,
                complete_at: self.at,
                round: self.round,
                ..before
            },
            false => before,
        };
        if self.after <= stream.received_upto {
            stream.received_upto = stream.received_upto.max(self.upto);
            if self.is_complete {
                stream.complete_upto = stream.complete_upto.max(self.upto);
                (stream.complete_round, stream.complete_at) =
                    (self.round, stream.complete_at.max(self.at));
            }
        }
        stream.put(state, self.from.0, self.from.1);
        Ok(Outcome::FeedReceived {
            upto: stream.received_upto,
        })
    }

    /// Stores a session as a copy, if it is newer. The inner error is the reason for a refusal.
    fn take(
        &self,
        state: &mut impl StateWrite,
        session_key: SessionKey,
        arrival: &SessionTransfer,
        now: UnixMillis,
        events: &mut Vec<Event>,
    ) -> Result<Result<(), Rejection>, StateError> {
        let live = &arrival.live;
        let record = Record::load(state, session_key.tenant, session_key.session)?;
        if let Some(Record::Erased(erasure)) = record {
            count_repeated_erasure(state, session_key, erasure)?;
            return Ok(Ok(()));
        }
        let is_late =
            matches!(&record, Some(Record::Replica(copied)) if live.stamp() < copied.live.stamp());
        if is_late || !is_newer(record.as_ref(), live.version) {
            return Ok(Ok(()));
        }
        if let Some(refusal) = encryption_keys::refusal(state, session_key.tenant, &arrival.key)? {
            return Ok(Err(refusal));
        }
        if let Some(missing) = copy_content::missing(state, session_key, record.as_ref(), arrival)?
        {
            return Ok(Err(missing));
        }
        let mut away = Moved::new(live.home, live.version.epoch, now);
        match &record {
            Some(Record::Replica(copied)) => {
                keep_if_on_lost_branch(state, session_key, copied, &live.lost_branches, now)?;
                // If the session moved there from here, a region that takes over from there may not have received the
                // pointer. So it keeps its position in the feed.
                away.change = copied.pointer.change;
                if copied.pointer.epoch > away.epoch {
                    away = copied.pointer;
                }
            }
            record => {
                replace_by_remote(
                    state,
                    session_key,
                    record.as_ref(),
                    &live.lost_branches,
                    now,
                    events,
                )?;
                edit_counts(state, session_key.tenant, |it| {
                    it.replicas = it.replicas.saturating_add(1);
                })?;
            }
        }
        let live = copy_content::replace(state, session_key, record.as_ref(), arrival)?;
        state.put(
            Key::WrappedKey(session_key.tenant, session_key.session),
            arrival.key.0.clone(),
        );
        let copied = SessionReplica {
            pointer: away,
            live,
            round: self.round,
        };
        // If the home region is lost, a client may retry its request here.
        for (hash, kept) in &arrival.idempotency_outcomes {
            idempotency::import(state, session_key.tenant, *hash, kept)?;
        }
        Record::Replica(Box::new(copied)).put(state, session_key);
        Ok(Ok(()))
    }
}

/// Keeps a copy's content as a conflict if its version is on a lost branch: no other region may have it.
pub(in crate::shard) fn keep_if_on_lost_branch(
    state: &mut impl StateWrite,
    key: SessionKey,
    copied: &SessionReplica,
    lost: &[LostBranch],
    now: UnixMillis,
) -> Result<(), StateError> {
    match copied.live.has_lost_write(lost, state.format()) {
        true => conflict::keep_as_conflict(state, key, &copied.live, now),
        false => Ok(()),
    }
}

/// Keeps the last state of a session that moves to another region as a copy. It stays in the feed, so that the other
/// regions learn where the session went.
pub(in crate::shard) fn keep_as_replica(
    state: &mut impl StateWrite,
    key: SessionKey,
    mut live: Live,
    away: Moved,
) -> Result<Moved, StateError> {
    if state.format() >= Format::WHOLE_FAILOVER {
        versions::keep_only_good(state, key, &mut live)?;
    } else {
        versions::remove_older(state, key, &live)?;
        live.forget_list();
        live.revisions = 0;
    }
    write::cancel_expiry(state, key.tenant, key.session, live.expires);
    edit_counts(state, key.tenant, |it| {
        it.replicas = it.replicas.saturating_add(1);
    })?;
    let away = Moved {
        change: refresh_position(state, key, live.feed_position)?,
        ..away
    };
    let copied = SessionReplica {
        pointer: away,
        live: Live {
            moving: None,
            ..live
        },
        round: 0,
    };
    Record::Replica(Box::new(copied)).put(state, key);
    Ok(away)
}

/// Stores the tombstone of a session that was deleted in its home region. It is kept for a week, so that no older
/// update restores the session.
fn store_deletion(
    state: &mut impl StateWrite,
    key: SessionKey,
    from: RegionId,
    version: Version,
    lost: &[LostBranch],
    now: UnixMillis,
    events: &mut Vec<Event>,
) -> Result<(), StateError> {
    let record = Record::load(state, key.tenant, key.session)?;
    if !is_newer(record.as_ref(), version) {
        return Ok(());
    }
    match &record {
        Some(Record::Replica(copied)) => {
            keep_if_on_lost_branch(state, key, copied, lost, now)?;
            remove_replica(state, key, copied)?;
            leave_feed(state, copied.pointer.change);
        }
        record => {
            replace_by_remote(state, key, record.as_ref(), lost, now, events)?;
            copy_content::remove(state, key, record.as_ref())?;
        }
    }
    let tombstone = Tombstone {
        version,
        deleted: now,
        remembered: RememberedRequests::default(),
        restorable: None,
        deleted_in: Some(from),
        change: None,
        lost: lost.to_vec(),
    };
    Record::Tombstone(tombstone).put(state, key);
    let due = Due::Tombstone(key.tenant, key.session);
    state.put(Key::Due(now.plus(TOMBSTONE_TTL), due), Bytes::new());
    Ok(())
}

/// Replaces what the shard has of a session by a pointer to its home region.
pub(super) fn replace_by_pointer(
    state: &mut impl StateWrite,
    key: SessionKey,
    away: Moved,
    lost: &[LostBranch],
    now: UnixMillis,
    events: &mut Vec<Event>,
) -> Result<(), StateError> {
    let record = Record::load(state, key.tenant, key.session)?;
    let since = Version::new(away.epoch, 0);
    let is_known = |record: &Record| matches!(record, Record::Moved(it) if it.epoch == away.epoch && it.change.is_none());
    if record.as_ref().is_none_or(is_known) || !is_newer(record.as_ref(), since) {
        return Ok(());
    }
    let last = match &record {
        Some(Record::Replica(copied)) => {
            keep_if_on_lost_branch(state, key, copied, lost, now)?;
            remove_replica(state, key, copied)?;
            leave_feed(state, copied.pointer.change);
            // The session may have moved since.
            [away, copied.pointer].into_iter().max_by_key(|it| it.epoch)
        }
        record => {
            replace_by_remote(state, key, record.as_ref(), lost, now, events)?;
            copy_content::remove(state, key, record.as_ref())?;
            None
        }
    };
    let away = Moved {
        since: now,
        change: None,
        ..last.unwrap_or(away)
    };
    leave_pointer(state, key, away);
    Ok(())
}

/// Updates a copy's pointer: the session lives in a third region.
pub(super) fn set_pointer(
    state: &mut impl StateWrite,
    key: SessionKey,
    away: Moved,
) -> Result<(), StateError> {
    if let Some(Record::Replica(mut copied)) = Record::load(state, key.tenant, key.session)?
        && copied.pointer.epoch < away.epoch
    {
        copied.pointer = Moved {
            change: copied.pointer.change,
            since: copied.pointer.since,
            ..away
        };
        Record::Replica(copied).put(state, key);
    }
    Ok(())
}

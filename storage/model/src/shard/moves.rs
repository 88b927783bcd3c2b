//! Where a session lives, and how it moves to another region. The old home region decides about the move.
//!
//! | | shard in the old region | shard in the new region |
//! |---|---|---|
//! | 1 | | stores the chunks, while the session is still written |
//! | 2 | `Prepare`: refuses every change of the session, and assigns a new epoch to the move | |
//! | 3 | | `Stage`: stores the whole session, and does not serve it yet |
//! | 4 | `Commit`: **decides** for the move, and keeps a pointer | |
//! | 5 | | `Activate`: serves the session in the new epoch |
//! | 6 | `Redirect`: updates the pointer, also in the birth region | `Redirected`: notes that both have the pointer |
//!
//! Invariants, wherever a move stops and whichever leader continues it:
//! - MOVE-1: A session is live in one region at most: the old region stops serving it before the new one begins.
//! - MOVE-2: An epoch is never assigned twice. So a session that was staged for an aborted move is never activated.
//! - MOVE-3: The old region aborts a move by itself [`PREPARE_TIMEOUT`] of log time after `Prepare`, unless it has
//!   committed the move by then.
//! - MOVE-4: A staged session is kept until the old region's decision is known, or that region is lost and its
//!   successor decides.

use bincode::{Decode, Encode};
use bytes::Bytes;

use crate::calendar::Day;
use crate::codec::{self, Blob};
use crate::id::{RegionId, SessionKey, Version};
use crate::limits::PREPARE_TIMEOUT;
use crate::shard::erase::count_repeated_erasure;
use crate::shard::record::Record;
use crate::shard::transfer::SessionTransfer;
use crate::shard::{
    Event, EventKind, FeedPosition, LostBranch, Outcome, Rejection, TenantCounters, alerts,
    blind_index, chunk, encryption_keys, idempotency, redirects, replication, versions, write,
};
use crate::state::{Due, Key, StateError, StateRead, StateWrite};
use crate::time::UnixMillis;

/// A prepared move that is not decided yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct PendingMove {
    /// The region to which the session moves.
    pub to: RegionId,
    /// The epoch in which the session will live there.
    pub epoch: u32,
    /// Log time at which the old region aborts the move by itself.
    pub until: UnixMillis,
}

/// A pointer to a session that lives in another region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Moved {
    /// The session's home region.
    pub home: RegionId,
    /// The epoch since which it lives there.
    pub epoch: u32,
    /// Log time at which this shard learned where the session lives.
    pub since: UnixMillis,
    /// The pointer's position in this shard's feed, if the session lived here and had copies.
    pub change: Option<FeedPosition>,
}

/// What a shard knows about the location of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Location {
    /// It lives here, in this epoch. It may be prepared for a move.
    Here(u32, Option<PendingMove>),
    /// It lives in another region.
    Moved(Moved),
    /// It was deleted in this version; `None` if it was erased.
    Deleted(Option<Version>),
    /// The shard has no record of it.
    Unknown,
}

impl Location {
    /// What the shard knows about a session's location.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn of(
        state: &impl StateRead,
        SessionKey { tenant, session }: SessionKey,
    ) -> Result<Self, StateError> {
        Ok(match Record::load(state, tenant, session)? {
            Some(Record::Live(live)) => Self::Here(live.version.epoch, live.moving),
            Some(Record::Moved(away)) => Self::Moved(away),
            Some(Record::Replica(copied)) => Self::Moved(copied.pointer),
            Some(Record::Tombstone(ended)) => Self::Deleted(Some(ended.version)),
            Some(Record::Erased(_)) => Self::Deleted(None),
            None => Self::Unknown,
        })
    }
}

/// A step of a move, for the shard in the old or the new region.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum MoveStep {
    /// Prepares a move to this region.
    Prepare(RegionId),
    /// Aborts the move with this epoch.
    Abort(u32),
    /// Commits the move with this epoch.
    Commit(u32),
    /// Stages the whole session.
    Stage(Box<SessionTransfer>),
    /// Activates the staged session: the old region has committed the move with this epoch.
    Activate(u32),
    /// Discards the staged session: the old region has aborted the move with this epoch.
    Discard(u32),
    /// Updates the pointer to a session that lives elsewhere or was deleted there.
    Redirect {
        /// The home region; `None` if the session was deleted.
        home: Option<RegionId>,
        /// The epoch of the move or deletion.
        epoch: u32,
        /// Whether the pointer expires. It does not in the birth region, because requests ask there first.
        expires: bool,
        /// If the session was deleted, the lost branches of its history.
        lost: Vec<LostBranch>,
    },
    /// Notes that the birth region and the old region have the pointer, or know of the deletion.
    Redirected {
        /// Whether it was the deletion.
        deleted: bool,
    },
    /// Notes that both regions know of the deletion in this epoch. Since format 15.
    DeletionRedirected(u32),
}

impl MoveStep {
    pub(super) fn apply(
        &self,
        state: &mut impl StateWrite,
        key: SessionKey,
        now: UnixMillis,
        events: &mut Vec<Event>,
    ) -> Result<Outcome, StateError> {
        match self {
            Self::Prepare(to) => prepare(state, key, *to, now),
            Self::Abort(epoch) => abort(state, key, |moving| moving.epoch == *epoch),
            Self::Commit(epoch) => commit(state, key, *epoch, now, events),
            Self::Stage(arrival) => stage(state, key, arrival),
            Self::Activate(epoch) => activate(state, key, *epoch, now, events),
            Self::Discard(epoch) => discard(state, key, *epoch),
            Self::Redirect {
                home,
                epoch,
                expires,
                lost,
            } => redirects::redirect(state, key, *home, *epoch, *expires, lost, now),
            Self::Redirected { deleted: ended } => {
                // If the session was deleted or restored since, that must still be sent.
                let now = Location::of(state, key)?;
                let gone = matches!(now, Location::Deleted(_) | Location::Unknown);
                if gone == *ended {
                    state.delete(Key::PendingRedirect(key.tenant, key.session));
                }
                Ok(DONE)
            }
            Self::DeletionRedirected(epoch) => {
                // An undeletion, a later deletion or an erasure must still be sent.
                let location = Location::of(state, key)?;
                if matches!(location, Location::Deleted(Some(version)) if version.epoch == *epoch) {
                    state.delete(Key::PendingRedirect(key.tenant, key.session));
                }
                Ok(DONE)
            }
        }
    }
}

/// The step was applied, or there was nothing to change.
pub(super) const DONE: Outcome = Outcome::Done { changed: 0 };

fn prepare(
    state: &mut impl StateWrite,
    SessionKey { tenant, session }: SessionKey,
    to: RegionId,
    now: UnixMillis,
) -> Result<Outcome, StateError> {
    let mut live = match Record::load(state, tenant, session)? {
        Some(Record::Live(live)) => live,
        Some(Record::Moved(away)) => return Ok(away.rejection()),
        Some(Record::Replica(copied)) => return Ok(copied.pointer.rejection()),
        Some(Record::Tombstone(_) | Record::Erased(_)) | None => {
            return Ok(Outcome::Rejected(Rejection::NotFound));
        }
    };
    if live.moving.is_some() || live.home == to {
        return Ok(Outcome::Rejected(Rejection::Moving));
    }
    live.highest_epoch = live.highest_epoch.max(live.version.epoch).saturating_add(1);
    let moving = PendingMove {
        to,
        epoch: live.highest_epoch,
        until: now.plus(PREPARE_TIMEOUT),
    };
    live.moving = Some(moving);
    live.remove_ended_lock(now);
    state.put(Key::Session(tenant, session), Record::Live(live).encode());
    let due = Key::Due(moving.until, Due::AbortMove(tenant, session));
    state.put(due, Bytes::new());
    Ok(Outcome::Prepared(moving))
}

impl Moved {
    /// A pointer without a position in the feed.
    #[must_use]
    pub const fn new(home: RegionId, epoch: u32, since: UnixMillis) -> Self {
        Self {
            home,
            epoch,
            since,
            change: None,
        }
    }

    pub(super) const fn rejection(self) -> Outcome {
        Outcome::Rejected(Rejection::Moved(self))
    }
}

/// Aborts a session's prepared move if `ends` returns `true` for it. Then writes continue.
pub(super) fn abort(
    state: &mut impl StateWrite,
    SessionKey { tenant, session }: SessionKey,
    ends: impl Fn(&PendingMove) -> bool,
) -> Result<Outcome, StateError> {
    if let Some(Record::Live(mut live)) = Record::load(state, tenant, session)?
        && let Some(moving) = live.moving.filter(ends)
    {
        live.moving = None;
        state.delete(Key::Due(moving.until, Due::AbortMove(tenant, session)));
        state.put(Key::Session(tenant, session), Record::Live(live).encode());
    }
    Ok(DONE)
}

fn commit(
    state: &mut impl StateWrite,
    key: SessionKey,
    epoch: u32,
    now: UnixMillis,
    events: &mut Vec<Event>,
) -> Result<Outcome, StateError> {
    let SessionKey { tenant, session } = key;
    let live = match Record::load(state, tenant, session)? {
        Some(Record::Live(live)) => live,
        // An earlier attempt with an unknown outcome has committed this move. A later epoch would prove nothing.
        Some(Record::Moved(away)) if away.epoch == epoch => return Ok(DONE),
        Some(Record::Replica(copied)) if copied.pointer.epoch == epoch => return Ok(DONE),
        _ => return Ok(Outcome::Rejected(Rejection::Moving)),
    };
    let Some(moving) = live.moving.filter(|moving| moving.epoch == epoch) else {
        return Ok(Outcome::Rejected(Rejection::Moving));
    };
    state.delete(Key::Due(moving.until, Due::AbortMove(tenant, session)));
    blind_index::update_tokens(state, key, &live.index_tokens, &[])?;
    alerts::leave(state, key, &live);
    replication::update_counts(state, tenant, live.feed_position, None)?;
    let version = live.version;
    let bytes = live.plain_bytes;
    let away = Moved::new(moving.to, epoch, now);
    if live.feed_position.is_some() {
        // The last state stays as a copy: until the new region sends its own, no other region may have one.
        replication::keep_as_replica(state, key, live, away)?;
    } else {
        write::remove_content(state, key, &live)?;
        Record::Moved(away).put(state, key);
    }
    let mut counters = TenantCounters::today(state, tenant, Day::of(now))?;
    counters.remove_session(bytes);
    counters.put(state, tenant);
    events.push(Event::new(tenant, session, version, EventKind::Moved));
    Ok(DONE)
}

/// Whether the shard knows the session in this epoch or a later one.
fn is_past(record: Option<&Record>, epoch: u32) -> bool {
    record.is_some_and(|record| match record {
        Record::Live(live) => live.version.epoch >= epoch,
        Record::Moved(away) => away.epoch >= epoch,
        Record::Replica(copied) => copied.pointer.epoch >= epoch,
        Record::Tombstone(tombstone) => tombstone.version.epoch >= epoch,
        Record::Erased(_) => true,
    })
}

fn stage(
    state: &mut impl StateWrite,
    SessionKey { tenant, session }: SessionKey,
    arrival: &SessionTransfer,
) -> Result<Outcome, StateError> {
    let record = Record::load(state, tenant, session)?;
    if let Some(Record::Erased(erasure)) = record {
        count_repeated_erasure(state, SessionKey { tenant, session }, erasure)?;
        return Ok(DONE);
    }
    let before = SessionTransfer::load(state, SessionKey { tenant, session })?;
    let epoch = arrival.moving.epoch;
    let newer = before.as_ref().is_some_and(|it| it.moving.epoch >= epoch);
    if newer || is_past(record.as_ref(), epoch) {
        return Ok(DONE);
    }
    if replication::has_unmerged_branch(record.as_ref(), &arrival.live.lost_branches) {
        return Ok(Outcome::Rejected(Rejection::Moving));
    }
    let chunks = arrival.chunks();
    let missing = chunk::missing(state, tenant, &chunks)?;
    if !missing.is_empty() {
        return Ok(Outcome::Rejected(Rejection::ChunksMissing(missing)));
    }
    if let Some(refusal) = encryption_keys::refusal(state, tenant, &arrival.key)? {
        return Ok(Outcome::Rejected(refusal));
    }
    chunk::add_references(state, &chunks)?;
    // The key is stored with those of all sessions, so that an erasure removes it in the same way.
    state.put(Key::WrappedKey(tenant, session), arrival.key.0.clone());
    let keyless = SessionTransfer {
        key: Blob::default(),
        ..arrival.clone()
    };
    let value = codec::encode_with_capacity(&keyless, arrival.weight().saturating_add(512));
    state.put(Key::StagedSession(tenant, session), value);
    if let Some(before) = before {
        chunk::remove_references(state, &before.chunks())?;
    }
    Ok(DONE)
}

fn discard(
    state: &mut impl StateWrite,
    key: SessionKey,
    epoch: u32,
) -> Result<Outcome, StateError> {
    let arrival = SessionTransfer::load(state, key)?;
    if let Some(arrival) = arrival.filter(|it| it.moving.epoch == epoch) {
        state.delete(Key::StagedSession(key.tenant, key.session));
        replication::remove_key_if_unneeded(state, key)?;
        chunk::remove_references(state, &arrival.chunks())?;
    }
    Ok(DONE)
}

fn activate(
    state: &mut impl StateWrite,
    key: SessionKey,
    epoch: u32,
    now: UnixMillis,
    events: &mut Vec<Event>,
) -> Result<Outcome, StateError> {
    let SessionKey { tenant, session } = key;
    let arrival = SessionTransfer::load(state, key)?;
    let Some(arrival) = arrival.filter(|it| it.moving.epoch == epoch) else {
        let record = Record::load(state, tenant, session)?;
        return Ok(match is_past(record.as_ref(), epoch) {
            true => DONE,
            false => Outcome::Rejected(Rejection::NotFound),
        });
    };
    let record = Record::load(state, tenant, session)?;
    if is_past(record.as_ref(), epoch.saturating_add(1)) {
        // Another region has taken over the session.
        replication::abandon_staged(state, key, epoch, None, now)?;
        return Ok(DONE);
    }
    state.delete(Key::StagedSession(tenant, session));
    redirects::schedule(state, key, arrival.from);
    let home = arrival.moving.to;
    install(state, key, arrival, home, epoch, now, events)?;
    Ok(DONE)
}

/// Makes a transferred session live in this shard, in a new epoch. Its key and chunks must be stored already.
pub(super) fn install(
    state: &mut impl StateWrite,
    key: SessionKey,
    arrival: SessionTransfer,
    home: RegionId,
    epoch: u32,
    now: UnixMillis,
    events: &mut Vec<Event>,
) -> Result<(), StateError> {
    let SessionKey { tenant, session } = key;
    let SessionTransfer {
        mut live,
        body,
        revisions,
        idempotency_outcomes: kept,
        from,
        ..
    } = arrival;
    let version = Version::new(epoch, live.version.revision);
    debug_assert!(live.version < version, "a move has an epoch of its own");
    let copy = replication::replace_by_live(state, key, &live.lost_branches, now)?;
    live.feed_position = replication::enter_feed(state, key, live.feed_position)?;
    replication::update_counts(state, tenant, None, live.feed_position)?;
    live.remember_first_write(state.format());
    live.home = home;
    live.version = version;
    live.moving = None;
    match copy {
        Some(copy) => versions::install_over_copy(state, key, &copy, &mut live, &body, revisions)?,
        None => versions::install(state, key, &mut live, &body, revisions)?,
    }
    for (hash, kept) in kept {
        idempotency::import(state, tenant, hash, &kept)?;
    }
    write::schedule_expiry(state, key, live.expires);
    blind_index::update_tokens(state, key, &[], &live.index_tokens)?;
    alerts::enter(state, key, &mut live, now);
    let mut counters = TenantCounters::today(state, tenant, Day::of(now))?;
    counters.add_session(live.plain_bytes);
    if from != home {
        counters.count_move();
    }
    counters.put(state, tenant);
    Record::Live(live.clone()).put(state, key);
    let kind = EventKind::Updated(Box::new(live), body);
    events.push(Event::new(tenant, session, version, kind));
    Ok(())
}

//! Takeover of a lost region's sessions, and the region's return.
//!
//! | | successor | lost region |
//! |---|---|---|
//! | 1 | `Promote`: makes its copies live, each in a new epoch | |
//! | 2 | `TakeoverCompleted`: ends the takeover for this loss | |
//! | 3 | | receives the successor's feed; its own sessions are replaced ([`replace_by_remote`]) |
//! | 4 | `AddConflict`: receives the versions that were written on the lost branch | sends them, then removes them |
//! | 5 | `ResolveConflict`: keeps the session as it is, or takes the version of the lost branch | |

use bincode::{Decode, Encode};

use super::conflict::{self, Conflict};
use super::{FeedPosition, SessionReplica, leave_feed, update_counts};
use crate::calendar::Day;
use crate::codec::{self, Blob};
use crate::format::Format;
use crate::id::{RegionId, SessionKey, Version};
use crate::shard::Live;
use crate::shard::moves::{self, PendingMove};
use crate::shard::record::Record;
use crate::shard::{
    Event, EventKind, Moved, Outcome, Rejection, SessionTransfer, TenantCounters, alerts,
    blind_index, chunk, redirects, write,
};
use crate::state::{self, Key, StateError, StateRead, StateWrite};
use crate::tagged::Added;
use crate::tenant::Policy;
use crate::time::UnixMillis;

/// Most lost branches in a session's record. If there are more, the two oldest become one, and the versions between
/// them count as lost, too.
const MAX_LOST: usize = 8;

/// A branch of a session's history that was lost with a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct LostBranch {
    /// The last version before the branch.
    pub after: Version,
    /// The epoch in which the session continued after that version.
    pub before: u32,
}

impl LostBranch {
    /// Whether a version belongs to the branch.
    #[must_use]
    pub fn contains(&self, version: Version) -> bool {
        version > self.after && version.epoch < self.before
    }
}

impl Live {
    /// Whether its version is a conflict. A move makes a version and changes nothing, so since format 15 it is none.
    pub(super) fn has_lost_write(&self, lost: &[LostBranch], format: Format) -> bool {
        let has_only_moved = |after: Version| {
            format >= Format::RECORD_GROUPS
                && after.revision == self.version.revision
                && self.is_same_content(self.version, &self.equal_versions, after)
        };
        lost.iter()
            .any(|branch| branch.contains(self.version) && !has_only_moved(branch.after))
    }
}

/// Adds a lost branch.
pub(in crate::shard) fn add_lost_branch(lost: &mut Vec<LostBranch>, after: Version, before: u32) {
    lost.push(LostBranch { after, before });
    if lost.len() > MAX_LOST {
        let first = lost.remove(0);
        if let Some(second) = lost.first_mut() {
            second.after = first.after;
        }
    }
}

/// A step after the loss of a region.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum FailoverStep {
    /// Takes over sessions of a lost region.
    Promote {
        /// The lost region.
        from: RegionId,
        /// The number of the loss among those of the lost region.
        loss: u32,
        /// The region of this shard.
        home: RegionId,
        /// The number of the loss among those of all regions. It determines the epochs.
        number: u32,
        /// Locks that lived at this time survive. `None` if the copies may be stale. Since format 16.
        locks_since: Added<Option<UnixMillis>>,
        /// Whether to take over sessions without a lease, too. An operator has declared that the lost region does not
        /// serve them.
        all: bool,
        /// The sessions.
        sessions: Vec<SessionKey>,
    },
    /// The takeover for this loss of the region is complete.
    TakeoverCompleted(RegionId, u32),
    /// The region has returned after this loss.
    RegionReturned(RegionId, u32),
    /// Discards a staged session, because its old region was lost and the successor did not know of the move. The
    /// staged content becomes a conflict.
    AbandonMove {
        /// The session.
        session_key: SessionKey,
        /// The epoch of the move.
        epoch: u32,
        /// Where the session lives.
        location: Moved,
    },
    /// Adds a version of a lost branch. Its chunks are stored already.
    AddConflict {
        /// The session.
        session_key: SessionKey,
        /// The version on the lost branch.
        version: Version,
        /// The content.
        conflict: Box<Conflict>,
        /// The session's wrapped key, as in [`SessionTransfer`].
        key: Blob,
    },
    /// The session's home region has this conflict, so it can be removed here.
    ConflictSent(SessionKey, Version),
    /// Ends a conflict: the session keeps its content, or takes that of the lost branch.
    ResolveConflict {
        /// The session.
        session_key: SessionKey,
        /// The version on the lost branch.
        version: Version,
        /// Whether the session takes that content.
        take_lost: bool,
        /// The choice is refused unless the session has one of these versions now.
        if_match: Option<Vec<Version>>,
        /// The region of this shard. A deleted session lives here if it takes the content.
        home: RegionId,
        /// The settings of the tenant that `apply` needs.
        policy: Policy,
    },
}

/// Whether an update with this version is newer than what the shard has. A session that lives here is replaced only by
/// a later epoch.
pub(super) fn is_newer(record: Option<&Record>, version: Version) -> bool {
    record.is_none_or(|record| match record {
        Record::Live(live) => version.epoch > live.version.epoch,
        Record::Replica(copied) => version >= copied.live.version,
        Record::Moved(away) => version.epoch >= away.epoch,
        Record::Tombstone(tombstone) => version > tombstone.version,
        Record::Erased(_) => false,
    })
}

/// Whether a session must not be staged yet, because this region was lost and has not received its successor's updates.
/// Otherwise the writes and deletions of the lost branch would disappear without a conflict.
pub(in crate::shard) fn has_unmerged_branch(record: Option<&Record>, lost: &[LostBranch]) -> bool {
    match record {
        Some(Record::Live(_)) => true,
        Some(Record::Tombstone(ended)) => lost.iter().any(|branch| branch.contains(ended.version)),
        Some(Record::Moved(_) | Record::Replica(_) | Record::Erased(_)) | None => false,
    }
}

/// Removes what the shard has of a session, because it lives or was deleted elsewhere in a later epoch. A version on a
/// lost branch becomes a conflict. The caller removes or replaces the bodies and the key.
pub(super) fn replace_by_remote(
    state: &mut impl StateWrite,
    key: SessionKey,
    record: Option<&Record>,
    lost: &[LostBranch],
    now: UnixMillis,
    events: &mut Vec<Event>,
) -> Result<(), StateError> {
    let is_lost = |version| lost.iter().any(|branch| branch.contains(version));
    match record {
        Some(Record::Live(live)) => {
            if live.has_lost_write(lost, state.format()) {
                conflict::keep_as_conflict(state, key, live, now)?;
            }
            write::cancel_expiry(state, key.tenant, key.session, live.expires);
            blind_index::update_tokens(state, key, &live.index_tokens, &[])?;
            alerts::leave(state, key, live);
            leave_feed(state, live.feed_position);
            update_counts(state, key.tenant, live.feed_position, None)?;
            let mut counters = TenantCounters::today(state, key.tenant, Day::of(now))?;
            counters.remove_session(live.plain_bytes);
            counters.put(state, key.tenant);
            let moved = Event::new(key.tenant, key.session, live.version, EventKind::Moved);
            events.push(moved);
        }
        Some(Record::Tombstone(tombstone)) => {
            if is_lost(tombstone.version) {
                let conflict = Conflict {
                    found: now,
                    content: None,
                };
                conflict.put(state, key, tombstone.version);
            }
            leave_feed(state, tombstone.change);
        }
        Some(Record::Moved(away)) => leave_feed(state, away.change),
        Some(Record::Replica(_) | Record::Erased(_)) | None => {}
    }
    Ok(())
}

/// How far this shard has taken over a region's sessions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct TakeoverState {
    /// The last loss of the region for which the takeover is complete.
    pub loss: u32,
    /// Whether the region has not returned yet. Until then, updates that it may lack are kept.
    pub is_away: bool,
}

impl TakeoverState {
    /// How far this shard has taken over the region's sessions.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(state: &impl StateRead, region: RegionId) -> Result<Self, StateError> {
        Ok(state::load(state, &Key::TakeoverState(region))?.unwrap_or_default())
    }
}

/// Whether any region whose sessions were taken over has not returned yet.
pub(in crate::shard) fn is_any_region_away(state: &impl StateRead) -> Result<bool, StateError> {
    const REGIONS: usize = 1024;
    for (key, value) in state.scan(&Key::TakeoverState(RegionId::FIRST), REGIONS)? {
        let taken: TakeoverState = codec::decode(&value)?;
        if matches!(key, Key::TakeoverState(_)) && taken.is_away {
            return Ok(true);
        }
    }
    Ok(false)
}

impl FailoverStep {
    pub(super) fn weight(&self) -> usize {
        match self {
            Self::Promote { sessions, .. } => sessions.len().saturating_mul(24),
            Self::AddConflict { conflict, key, .. } => {
                conflict.weight().saturating_add(key.0.len())
            }
            Self::TakeoverCompleted(..)
            | Self::RegionReturned(..)
            | Self::AbandonMove { .. }
            | Self::ConflictSent(..)
            | Self::ResolveConflict { .. } => 0,
        }
    }

    pub(super) fn apply(
        &self,
        state: &mut impl StateWrite,
        now: UnixMillis,
        events: &mut Vec<Event>,
    ) -> Result<Outcome, StateError> {
        match self {
            Self::Promote {
                from,
                loss,
                home,
                number,
                locks_since,
                all,
                sessions,
            } => {
                let mut changed: u32 = 0;
                if TakeoverState::load(state, *from)?.loss >= *loss {
                    return Ok(Outcome::Done { changed });
                }
                let takeover = Takeover {
                    from: *from,
                    home: *home,
                    number: *number,
                    locks_since: locks_since.0,
                    all: *all,
                };
                for session_key in sessions {
                    let promoted = promote(state, *session_key, takeover, now, events)?;
                    changed = changed.saturating_add(u32::from(promoted));
                }
                Ok(Outcome::Done { changed })
            }
            Self::TakeoverCompleted(region, loss) => {
                let last = TakeoverState::load(state, *region)?;
                let taken = TakeoverState {
                    loss: last.loss.max(*loss),
                    is_away: true,
                };
                state.put(Key::TakeoverState(*region), codec::encode(&taken));
                Ok(Outcome::Done { changed: 0 })
            }
            Self::RegionReturned(region, loss) => {
                let mut taken = TakeoverState::load(state, *region)?;
                // The region may have been lost again since.
                taken.is_away = taken.is_away && taken.loss > *loss;
                state.put(Key::TakeoverState(*region), codec::encode(&taken));
                Ok(Outcome::Done { changed: 0 })
            }
            Self::AbandonMove {
                session_key,
                epoch,
                location: there,
            } => {
                conflict::abandon_staged(state, *session_key, *epoch, Some(*there), now)?;
                Ok(Outcome::Done { changed: 0 })
            }
            Self::AddConflict {
                session_key,
                version,
                conflict,
                key,
            } => conflict::add_conflict(state, *session_key, *version, conflict, key, now),
            Self::ConflictSent(session_key, version) => {
                conflict::remove_sent_conflict(state, *session_key, *version)?;
                Ok(Outcome::Done { changed: 0 })
            }
            Self::ResolveConflict {
                session_key,
                version,
                take_lost: take,
                if_match,
                home,
                policy,
            } => {
                // If the conflict is already over, a repeated choice learns that, whatever its `if_match` has.
                if Conflict::load(state, *session_key, *version)?.is_some()
                    && let Some(refusal) = refusal(state, *session_key, if_match.as_deref())?
                {
                    return Ok(Outcome::Rejected(refusal));
                }
                let take = take.then_some(*home);
                conflict::resolve_conflict(
                    state,
                    *session_key,
                    *version,
                    take,
                    *policy,
                    now,
                    events,
                )
            }
        }
    }
}

/// Why a choice is refused: the session has none of the versions in `if_match`.
fn refusal(
    state: &impl StateRead,
    key: SessionKey,
    if_match: Option<&[Version]>,
) -> Result<Option<Rejection>, StateError> {
    let current = match Record::load(state, key.tenant, key.session)? {
        Some(Record::Live(live)) => live.version,
        Some(Record::Tombstone(ended)) if ended.deleted_in.is_none() => ended.version,
        // The session does not live here. The caller answers that.
        Some(Record::Tombstone(_) | Record::Moved(_) | Record::Replica(_) | Record::Erased(_))
        | None => return Ok(None),
    };
    let is_seen = if_match.is_none_or(|seen| seen.contains(&current));
    Ok((!is_seen).then_some(Rejection::VersionMismatch { current }))
}

/// The size of the block of epochs that each loss of a region owns, so that a takeover never reuses an epoch of the
/// lost branch. The number of the loss times this is the first one.
const EPOCHS_PER_LOSS: u32 = 1 << 20;
/// How many epochs of a restored session are left to the lost region, which may have used some since its last update.
const MIN_EPOCH_GAP: u32 = 64;

/// The least distance between the epoch of a takeover and the last epoch that the shard knows. Only restored sessions
/// need it, because their epochs are later than those of any loss.
///
/// Since [`Format::LOST_BRANCH_EPOCHS`], the distance grows with the number of the loss. So if two regions take over
/// the same copy after two losses, the later loss has the later epoch. Older formats leave two epochs after each loss.
/// `is_staged_only`: the session was staged here, and there is no copy of it.
fn epoch_gap(format: Format, number: u32, is_staged_only: bool) -> u32 {
    if format < Format::LOST_BRANCH_EPOCHS {
        return 2;
    }
    let distance = MIN_EPOCH_GAP.saturating_mul(number.max(1));
    distance.saturating_add(if is_staged_only { MIN_EPOCH_GAP / 2 } else { 0 })
}

/// The arguments of a takeover.
#[derive(Clone, Copy)]
struct Takeover {
    /// The lost region.
    from: RegionId,
    /// The successor: the region of this shard.
    home: RegionId,
    /// The number of the loss among those of all regions.
    number: u32,
    /// Locks that lived at this time survive.
    locks_since: Option<UnixMillis>,
    /// Whether to take over sessions without a lease, too, as an operator decided.
    all: bool,
}

/// Makes a copy or a staged session of the lost region live here. Returns `false` if there is none to take over. A
/// session that was only staged here gets a later epoch than a copy, because another region may take over a copy of it.
fn promote(
    state: &mut impl StateWrite,
    key: SessionKey,
    takeover: Takeover,
    now: UnixMillis,
    events: &mut Vec<Event>,
) -> Result<bool, StateError> {
    let (from, home, number) = (takeover.from, takeover.home, takeover.number);
    let record = Record::load(state, key.tenant, key.session)?;
    let arrived = SessionTransfer::load(state, key)?.filter(|it| it.from == from);
    let copied = match record {
        Some(Record::Replica(copied)) if copied.pointer.home == from => Some(copied),
        // The session was staged here, and there is no copy.
        None | Some(Record::Moved(_)) if arrived.is_some() => None,
        _ => return Ok(false),
    };
    let change = copied.as_ref().map(|it| it.live.feed_position);
    let change = change.or_else(|| arrived.as_ref().map(|it| it.live.feed_position));
    let may = |it: FeedPosition| takeover.all || it.leased;
    if !change.flatten().is_some_and(may) {
        return Ok(false);
    }
    let arriving = arrived.as_ref().map_or(0, |it| it.moving.epoch);
    let before = copied.as_ref().map(|it| it.live.stamp());
    if let Some(arrived) = &arrived {
        state.delete(Key::StagedSession(key.tenant, key.session));
        if Some(arrived.live.stamp()) < before {
            chunk::remove_references(state, &arrived.chunks())?;
        }
    }
    let newest = arrived.filter(|it| Some(it.live.stamp()) >= before);
    let is_staged_only = copied.is_none();
    let mut arrival = match (newest, copied) {
        // The staged session is complete. What its old region decided cannot be known.
        (Some(arrived), _) => arrived,
        (None, Some(copied)) => of_copy(state, key, &copied)?,
        (None, None) => return Ok(false),
    };
    let live = &mut arrival.live;
    let named = live.highest_epoch.max(live.version.epoch).max(arriving);
    let own = number
        .min(u32::MAX / EPOCHS_PER_LOSS)
        .saturating_mul(EPOCHS_PER_LOSS);
    // A region with a copy may take the session over, too. This epoch is later, so that region's session is replaced.
    let own = own.saturating_add(if is_staged_only {
        EPOCHS_PER_LOSS / 2
    } else {
        0
    });
    let epoch = own.max(named.saturating_add(epoch_gap(state.format(), number, is_staged_only)));
    live.highest_epoch = epoch;
    live.take_over_lock(takeover.locks_since, now);
    let last = live.version;
    add_lost_branch(&mut live.lost_branches, last, epoch);
    if let Some(month) = live.active_months.newest() {
        // Only the lost region knows whether the ledger has this month. The ledger ignores a month that it has.
        state.put(
            Key::UnbookedActivation(key.tenant, key.session, month),
            codec::encode(&now),
        );
    }
    if key.session.birth_region() != home && key.session.birth_region() != from {
        // Requests ask the birth region first, so it needs the pointer.
        let birth = key.session.birth_region();
        redirects::schedule(state, key, birth);
    }
    moves::install(state, key, arrival, home, epoch, now, events)?;
    Ok(true)
}

/// A copy as a session that can be activated. It gets its own references to the chunks.
fn of_copy(
    state: &mut impl StateWrite,
    session_key: SessionKey,
    copied: &SessionReplica,
) -> Result<SessionTransfer, StateError> {
    let body = copied.live.body_place(session_key).load(state)?;
    chunk::add_references(state, body.chunks())?;
    Ok(SessionTransfer {
        from: copied.pointer.home,
        moving: PendingMove {
            to: copied.pointer.home,
            epoch: 0,
            until: copied.live.updated,
        },
        live: copied.live.clone(),
        key: Blob::default(),
        body,
        revisions: Vec::new(),
        // The shard has them already.
        idempotency_outcomes: Vec::new(),
    })
}

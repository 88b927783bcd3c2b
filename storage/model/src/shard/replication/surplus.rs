//! Regions that a tenant may use, but that are not to have a copy of a session. Since format 16.
//!
//! Such a region can have a *surplus* copy from before a move, a failover or a change of the regions. It gets notices
//! without content, so that this copy names the session's home and ends with the session. A notice removes no copy of a
//! live session, because the new successor may not have one yet.

use bincode::{Decode, Encode};

use super::follow::{leave_pointer, remove_replica, replace_by_pointer, set_pointer};
use super::{FeedPosition, FeedUpdate, LostBranch, SessionReplica};
use crate::id::{RegionId, SessionKey, Version};
use crate::shard::{Event, Moved, Record};
use crate::state::{Key, StateError, StateRead, StateWrite};
use crate::time::UnixMillis;

/// Like [`feed_update`](super::feed_update), without content. A session in its first epoch has never left its birth
/// region, so its writes need no notice.
///
/// # Errors
/// When the state cannot be read.
pub fn notice_update(
    state: &impl StateRead,
    number: u64,
    key: SessionKey,
    to: RegionId,
) -> Result<Option<FeedUpdate>, StateError> {
    let record = Record::load(state, key.tenant, key.session)?;
    let record = record.filter(|it| it.feed_position().is_some_and(|it| it.number == number));
    let pointer = |away: Moved| (away.home != to).then_some(FeedUpdate::Pointer(away));
    Ok(match record {
        Some(Record::Live(live)) if live.version.epoch > Version::FIRST.epoch => {
            let away = Moved::new(live.home, live.version.epoch, live.updated);
            Some(FeedUpdate::Notice(away, live.lost_branches))
        }
        Some(Record::Tombstone(ended)) => Some(FeedUpdate::Deleted(ended.version, ended.lost)),
        Some(Record::Moved(away)) => pointer(away),
        Some(Record::Replica(copy)) => pointer(copy.pointer),
        Some(Record::Live(_) | Record::Erased(_)) | None => None,
    })
}

/// Applies [`FeedUpdate::Notice`]. Content on a lost branch becomes a conflict.
pub(super) fn take_notice(
    state: &mut impl StateWrite,
    key: SessionKey,
    away: Moved,
    lost: &[LostBranch],
    now: UnixMillis,
    events: &mut Vec<Event>,
) -> Result<(), StateError> {
    match Record::load(state, key.tenant, key.session)? {
        None => Ok(()),
        Some(Record::Moved(known)) if known.epoch >= away.epoch => Ok(()),
        Some(Record::Replica(copy)) if !copy.live.has_lost_write(lost, state.format()) => {
            set_pointer(state, key, away)
        }
        Some(_) => replace_by_pointer(state, key, away, lost, now, events),
    }
}

/// One state of a copy that its region need not keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct SurplusCopy {
    key: SessionKey,
    /// The session has at least this version at its home.
    version: Version,
    /// Changes whenever the home region sends the session again.
    position: Option<FeedPosition>,
}

impl SurplusCopy {
    /// The present state of a copy.
    #[must_use]
    pub fn of(key: SessionKey, copy: &SessionReplica) -> Self {
        Self {
            key,
            version: copy.live.version.max(Version::new(copy.pointer.epoch, 0)),
            position: copy.live.feed_position,
        }
    }

    /// Whether another region's shard has a copy from the session's present home that is at least as new.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn is_covered_by(&self, other: &impl StateRead) -> Result<bool, StateError> {
        let record = Record::load(other, self.key.tenant, self.key.session)?;
        Ok(matches!(record, Some(Record::Replica(copy)) if copy.live.version >= self.version))
    }
}

/// Replaces copies by pointers, unless they have changed or have older versions to hand over.
pub(super) fn remove(
    state: &mut impl StateWrite,
    copies: &[SurplusCopy],
) -> Result<u32, StateError> {
    let mut changed: u32 = 0;
    for surplus in copies {
        let key = surplus.key;
        if let Some(Record::Replica(copy)) = Record::load(state, key.tenant, key.session)?
            && SurplusCopy::of(key, &copy) == *surplus
            && state
                .get(&Key::PendingHandover(key.tenant, key.session))?
                .is_none()
        {
            remove_replica(state, key, &copy)?;
            leave_pointer(state, key, copy.pointer);
            changed = changed.saturating_add(1);
        }
    }
    Ok(changed)
}

//! What a shard reads before each log entry.

use bincode::{Decode, Encode};

use super::split::SplitState;
use super::{Outcome, Record, RequestTag};
use crate::codec;
use crate::id::SessionKey;
use crate::state::{self, Key, StateError, StateRead, StateWrite};
use crate::tagged::Added;
use crate::time::UnixMillis;

/// Most requests that are cancelled at a time. Further ones keep their unknown outcome.
const MAX_CANCELLED: usize = 256;

/// The shard's log time and counters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct ShardHead {
    /// The shard's slots since a split, and its part in one that is under way. Since format 15.
    pub split: Added<SplitState>,
    /// Never goes back.
    pub log_time: UnixMillis,
    /// Whether the shard takes no session any more, because its region leaves. Since format 15.
    pub is_sealed: Added<bool>,
    /// The number of erasures. After each, every replica removes what was erased from its disk.
    pub erasures: u64,
    /// Writes that are refused until their time is over. Since format 15.
    pub cancelled: Added<Vec<RequestTag>>,
    /// The number of the last change in the shard's feed.
    pub changes: u64,
}

impl ShardHead {
    /// The head of a shard. An empty shard has log time 0.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(state: &impl StateRead) -> Result<Self, StateError> {
        Ok(state::load(state, &Key::Head)?.unwrap_or_default())
    }
}

/// Moves log time forward to that of an entry.
pub(super) fn advance(
    state: &mut impl StateWrite,
    now: UnixMillis,
) -> Result<ShardHead, StateError> {
    let mut head = ShardHead::load(state)?;
    if now > head.log_time {
        head.log_time = now;
        head.cancelled.0.retain(|request| request.not_after >= now);
        state.put(Key::Head, codec::encode(&head));
    }
    Ok(head)
}

/// Counts one change if no try of the write was applied. None will be from then on.
pub(super) fn cancel(
    state: &mut impl StateWrite,
    key: SessionKey,
    request: RequestTag,
) -> Result<Outcome, StateError> {
    let mut head = ShardHead::load(state)?;
    let is_new = Record::load(state, key.tenant, key.session)?.is_none_or(|record| {
        matches!(record, Record::Live(_)) && record.remembered().find(request.id).is_none()
    });
    let is_cancelled =
        is_new && head.log_time <= request.not_after && head.cancelled.len() < MAX_CANCELLED;
    if is_cancelled {
        head.cancelled.0.push(request);
        state.put(Key::Head, codec::encode(&head));
    }
    Ok(Outcome::Done {
        changed: is_cancelled.into(),
    })
}

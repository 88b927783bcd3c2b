//! How far this shard has received the changes of other regions' shards. It has all changes up to
//! [`FeedProgress::received_upto`], as they were then or later.

use bincode::{Decode, Encode};

use crate::codec;
use crate::id::{GroupId, RegionId, ShardId};
use crate::placement::Split;
use crate::state::{self, Key, StateError, StateRead, StateWrite};
use crate::time::UnixMillis;

/// How far the changes of another region's shard are stored here.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct FeedProgress {
    /// All changes up to this number were received. Their sessions may have changed again since.
    pub received_upto: u64,
    /// The last number at which this shard had everything that the other one had.
    pub complete_upto: u64,
    /// Log time of the other shard at that number. Until the first complete round, the log time at which the round
    /// began.
    pub complete_at: UnixMillis,
    /// The current round. It rises each time the feed is sent from its beginning.
    pub round: u32,
    /// The last round that was received completely.
    pub complete_round: u32,
    /// The last round after which copies that were not in it were removed.
    pub cleared_round: u32,
}

impl FeedProgress {
    /// How far the changes of another region's shard are stored here.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(
        state: &impl StateRead,
        region: RegionId,
        shard: ShardId,
    ) -> Result<Self, StateError> {
        Ok(state::load(state, &Key::FeedProgress(region, shard))?.unwrap_or_default())
    }

    pub(super) fn put(&self, state: &mut impl StateWrite, region: RegionId, shard: ShardId) {
        state.put(Key::FeedProgress(region, shard), codec::encode(self));
    }
}

/// The shards of other regions whose changes this shard stores, with the progress of each.
///
/// # Errors
/// When the state cannot be read.
pub fn followed_shards(state: &impl StateRead) -> Result<Vec<(GroupId, FeedProgress)>, StateError> {
    const MAX_STREAMS: usize = 65_536;
    let mut found = Vec::new();
    for (key, value) in state.scan(&Key::FeedProgress(RegionId::FIRST, ShardId(0)), MAX_STREAMS)? {
        let Key::FeedProgress(region, shard) = key else {
            break;
        };
        found.push((GroupId::Shard(region, shard), codec::decode(&value)?));
    }
    Ok(found)
}

/// Gives each child without a progress that of its parent. A child continues its parent's numbers.
pub(super) fn inherit(
    state: &mut impl StateWrite,
    region: RegionId,
    splits: &[Split],
) -> Result<u32, StateError> {
    for split in splits {
        if state
            .get(&Key::FeedProgress(region, split.child))?
            .is_none()
        {
            FeedProgress::load(state, region, split.parent)?.put(state, region, split.child);
        }
    }
    Ok(0)
}

/// Notes that the copies that were not in this round were removed.
pub(super) fn round_cleared(
    state: &mut impl StateWrite,
    region: RegionId,
    shard: ShardId,
    round: u32,
) -> Result<u32, StateError> {
    let mut stream = FeedProgress::load(state, region, shard)?;
    stream.cleared_round = stream.cleared_round.max(round);
    stream.put(state, region, shard);
    Ok(1)
}

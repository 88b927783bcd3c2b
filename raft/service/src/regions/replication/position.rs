//! Where a session stands in its shard's feed.

use std::sync::Arc;

use model::id::{SessionKey, Version};
use model::shard::{ChangeStamp, FeedPosition, Record};

use crate::error::TryError;
use crate::node::view::View;
use raft_api::shard::ShardGroup;

/// A session's position in the feed, and its stamp.
pub(crate) fn feed_position(
    group: &Arc<dyn ShardGroup>,
    key: SessionKey,
) -> Result<Option<(FeedPosition, ChangeStamp)>, TryError> {
    let record = Record::load(&View::of(group)?, key.tenant, key.session)?;
    let position = record.as_ref().and_then(Record::feed_position);
    Ok(position.zip(record).map(|(position, record)| {
        let stamp = match record {
            Record::Live(live) => live.stamp(),
            Record::Tombstone(tombstone) => tombstone.version.into(),
            Record::Moved(pointer) => Version::new(pointer.epoch, 0).into(),
            Record::Replica(replica) => Version::new(replica.pointer.epoch, 0).into(),
            Record::Erased(_) => Version::FIRST.into(),
        };
        (position, stamp)
    }))
}

/// Whether a session lives in this shard. Another region needs its key to have a copy of it.
pub(crate) fn lives_here(group: &Arc<dyn ShardGroup>, key: SessionKey) -> Result<bool, TryError> {
    let record = Record::load(&View::of(group)?, key.tenant, key.session)?;
    Ok(matches!(record, Some(Record::Live(_))))
}

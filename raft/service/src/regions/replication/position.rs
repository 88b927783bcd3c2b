//! Where a session stands in its shard's feed.

use std::sync::Arc;

use model::id::{SessionKey, Version};
use model::shard::{FeedPosition, Record};

use crate::error::TryError;
use crate::node::view::View;
use raft_api::shard::ShardGroup;

/// A session's position in the feed, and its version.
pub(crate) fn feed_position(
    group: &Arc<dyn ShardGroup>,
    key: SessionKey,
) -> Result<Option<(FeedPosition, Version)>, TryError> {
    let record = Record::load(&View::of(group)?, key.tenant, key.session)?;
    let position = record.as_ref().and_then(Record::feed_position);
    Ok(position.zip(record).map(|(position, record)| {
        let version = match record {
            Record::Live(live) => live.version,
            Record::Tombstone(tombstone) => tombstone.version,
            Record::Moved(pointer) => Version::new(pointer.epoch, 0),
            Record::Replica(replica) => Version::new(replica.pointer.epoch, 0),
            Record::Erased(_) => Version::FIRST,
        };
        (position, version)
    }))
}

/// Whether a session lives in this shard. Another region needs its key to have a copy of it.
pub(crate) fn lives_here(group: &Arc<dyn ShardGroup>, key: SessionKey) -> Result<bool, TryError> {
    let record = Record::load(&View::of(group)?, key.tenant, key.session)?;
    Ok(matches!(record, Some(Record::Live(_))))
}

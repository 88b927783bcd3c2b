//! Where a session stands in its shard's feed, and how far another region's feed has come here.

use std::sync::Arc;

use model::id::{GroupId, RegionId, SessionKey, ShardId, Version};
use model::placement::ShardTable;
use model::shard::{ChangeStamp, FeedPosition, FeedProgress, Record};
use model::state::{Key, StateRead as _};

use crate::error::TryError;
use crate::node::view::View;
use crate::routing::shards::Shard;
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

/// The shard whose [`FeedProgress`] in this view holds for the slots of `sender`. That is an ancestor until the sender has
/// inherited a progress, because the ancestor has sent nothing since the split.
///
/// Fails if the view knows a split that the table lacks. A parent's progress then says nothing of its child's sessions.
pub(crate) fn stream_of(
    view: &View,
    table: &ShardTable,
    region: RegionId,
    mut sender: ShardId,
) -> Result<ShardId, TryError> {
    if view
        .get(&Key::FeedProgress(region, ShardId(table.shards())))?
        .is_some()
    {
        return Err(TryError::OTHER_SHARD);
    }
    while let Some(split) = table.origin(sender)
        && view.get(&Key::FeedProgress(region, sender))?.is_none()
    {
        sender = split.parent;
    }
    Ok(sender)
}

/// How far a view has the changes of the slots that `table` gives to another region's shard.
pub(crate) fn progress_of(
    view: &View,
    table: &ShardTable,
    sender: Shard,
) -> Result<FeedProgress, TryError> {
    let GroupId::Shard(region, shard) = sender.group else {
        return Ok(FeedProgress::default());
    };
    Ok(FeedProgress::load(
        view,
        region,
        stream_of(view, table, region, shard)?,
    )?)
}

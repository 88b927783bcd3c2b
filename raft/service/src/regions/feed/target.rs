//! Where a stream of changes goes, and where it continues.
//!
//! Guarantee: a stream is for one range of slots on each side, and ends when a split changes either. A parent's feed
//! passes over its child's sessions, so the receivers first give the child the position that the parent had.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use model::id::{GroupId, RegionId, ShardId};
use model::limits::TOMBSTONE_TTL;
use model::placement::{ShardTable, SlotRange};
use model::shard::{Command, FeedProgress, ReplicationStep};
use raft_api::shard::ShardGroup;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::Feed;
use crate::error::{NotReadyReason, TryError};
use crate::node::view::View;
use crate::regions::replication::ack_tracker::AckTracker;
use crate::regions::replication::queries::FeedProgressQuery;
use crate::routing::links::Links;
use crate::routing::shards::Shard;

/// How long a region has to report its position.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// A region that was away for longer gets the whole feed again: tombstones are purged after a week.
const MAX_ABSENCE: Duration = TOMBSTONE_TTL.saturating_sub(Duration::from_hours(24));

/// Where a stream goes.
pub(super) struct StreamTarget {
    pub(super) from: (RegionId, ShardId),
    /// The sending shard, as its own state had it when the stream began.
    pub(super) sender: Shard,
    slots: SlotRange,
    pub(super) to: RegionId,
    /// The groups there that have the same slots, and the table that names them.
    pub(super) groups: Vec<GroupId>,
    pub(super) table: ShardTable,
    /// The round of the feed. It rises each time the feed is sent from its beginning.
    pub(super) round: u32,
    /// Tracks what the region has.
    pub(super) ack_tracker: Arc<AckTracker>,
    /// Held while the chunks of good versions are sent. The stream's limit of bytes does not count them, and the receiver
    /// limits the chunks to which nothing refers yet.
    pub(super) chunk_turn: Arc<Mutex<()>>,
}

impl StreamTarget {
    /// Fails if the sender, of which this is a view, or one of the receivers was split since the stream began.
    pub(super) fn check(&self, links: &Links, view: &View) -> Result<(), TryError> {
        let present = links.table(self.to)?;
        let mut later = present.splits().iter().skip(self.table.splits().len());
        if later.any(|split| split.whole().overlaps(self.slots)) {
            return Err(TryError::OTHER_SHARD);
        }
        self.sender.check(view)
    }
}

impl Feed {
    /// Has the receivers note this region's splits, before a shard with these slots sends or asks anything. They get all
    /// splits, so that one row shows a reader whether its table lacks any.
    async fn announce_splits(
        &self,
        slots: SlotRange,
        groups: &[GroupId],
        until: Instant,
    ) -> Result<(), TryError> {
        let (region, table) = (
            self.node.region,
            self.node.links()?.table(self.node.region)?,
        );
        if !table
            .splits()
            .iter()
            .any(|split| split.kept == slots || split.given == slots)
        {
            return Err(TryError::OTHER_SHARD);
        }
        let inherit = Command::Replicate(ReplicationStep::InheritProgress(
            region,
            table.splits().to_vec(),
        ));
        let steps = groups.iter().map(|group| {
            self.proposer
                .propose_accepted(*group, inherit.clone(), until)
        });
        try_join_all(steps).await.map(drop)
    }

    /// The groups that receive a shard's stream in a region, and the position in the feed where it continues.
    pub(super) async fn stream_target(
        &self,
        group: &Arc<dyn ShardGroup>,
        to: RegionId,
    ) -> Result<(StreamTarget, u64), TryError> {
        let GroupId::Shard(region, shard) = group.id() else {
            return Err(TryError::NotReady(NotReadyReason::Stale));
        };
        let (links, sender) = (self.node.links()?, Shard::of_replica(group)?);
        let (table, slots) = (links.table(to)?, sender.range(&links)?);
        let receivers = Shard::overlapping(&table, to, slots);
        let groups: Vec<GroupId> = receivers.iter().map(|receiver| receiver.group).collect();
        let until = Instant::now() + QUERY_TIMEOUT;
        if sender.slots.is_some() {
            self.announce_splits(slots, &groups, until).await?;
        }
        let asked = receivers.into_iter();
        let asked = asked.map(|receiver| {
            self.router
                .query(receiver, FeedProgressQuery { region, shard }, until)
        });
        let there = try_join_all(asked).await?;
        let last = there.iter().map(|it| it.round).max().unwrap_or(0);
        let is_old = |it: &FeedProgress| {
            it.round == last && it.complete_at.plus(MAX_ABSENCE) < group.log_time()
        };
        let is_anew = last > 0 && there.iter().any(is_old);
        if is_anew {
            // The new round carries log time. Without a current one, the stream would begin again after each break.
            let now = group.log_time();
            group.advance(now, Instant::now() + QUERY_TIMEOUT).await?;
        }
        let round = last.max(1) + u32::from(is_anew);
        let upto = there.iter().map(|it| match it.round == round {
            true => it.received_upto,
            false => 0,
        });
        let way = StreamTarget {
            from: (region, shard),
            sender,
            slots,
            to,
            groups,
            table,
            round,
            ack_tracker: self.replication.ack_tracker(group.id(), to),
            chunk_turn: Arc::default(),
        };
        Ok((way, upto.min().unwrap_or(0)))
    }
}

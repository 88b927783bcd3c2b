//! Queries of how far copies have come.

use bincode::{Decode, Encode};
use model::id::{RegionId, ShardId, TenantId};
use model::shard::{FeedProgress, ReplicationCounts, ShardHead};

use crate::error::{NotReadyReason, TryError};
use crate::node::local_node::LocalNode;
use crate::regions::leases::Leases;
use crate::routing::router::query::{GroupQuery, Queried};

/// Up to where the group has received the changes of another region's shard.
#[derive(Encode, Decode)]
pub(crate) struct FeedProgressQuery {
    pub(crate) region: RegionId,
    pub(crate) shard: ShardId,
}

impl GroupQuery for FeedProgressQuery {
    const NUMBER: u8 = 14;
    const ANSWER_NUMBER: u8 = 13;
    const SPANS_SLOTS: bool = true;
    type Answer = FeedProgress;
    type Part = LocalNode;

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        Ok(FeedProgress::load(&at.view, self.region, self.shard)?)
    }
}

/// The number of the last change in the shard's feed.
#[derive(Encode, Decode)]
pub(crate) struct LastChangeQuery;

impl GroupQuery for LastChangeQuery {
    const NUMBER: u8 = 15;
    const ANSWER_NUMBER: u8 = 14;
    const SPANS_SLOTS: bool = true;
    type Answer = u64;
    type Part = Leases;

    async fn answer(&self, leases: &Leases, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        // Without a lease, another region may have taken over and written since.
        if !leases.holds_lease_if_needed() {
            return Err(TryError::NotReady(NotReadyReason::NoRegionLease));
        }
        Ok(ShardHead::load(&at.view)?.changes)
    }
}

/// How many copies of a tenant's sessions the shard has.
#[derive(Encode, Decode)]
pub(crate) struct ReplicaCountQuery(pub(crate) TenantId);

impl GroupQuery for ReplicaCountQuery {
    const NUMBER: u8 = 17;
    const ANSWER_NUMBER: u8 = 14;
    const SPANS_SLOTS: bool = true;
    type Answer = u64;
    type Part = LocalNode;

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        Ok(ReplicationCounts::load(&at.view, self.0)?.replicas)
    }
}

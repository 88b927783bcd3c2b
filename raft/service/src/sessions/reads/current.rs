//! Confirms a cached response from the replica on this node, without the retries and redirects of a read.
//!
//! Guarantee: a confirmation is a linearizable read. In any other case nothing has changed, and a read decides.

use std::sync::Arc;
use std::time::Duration;

use interface::Failure;
use model::id::{SessionKey, Version};
use model::shard::{Live, Record, ShardHead};
use raft_api::shard::ShardGroup;
use tokio::time::Instant;

use super::Reads;
use crate::error::TryError;
use crate::node::view::View;

/// A longer wait for the barrier is left to a read, which can ask another node and release its run permit.
const BARRIER_TIMEOUT: Duration = Duration::from_millis(50);

impl Reads {
    /// See [`interface::Sessions::is_current`].
    pub(crate) async fn is_current(&self, key: SessionKey, version: Version) -> bool {
        let begun = Instant::now();
        let is_current = self.confirm(key, version).await == Ok(true);
        if is_current {
            let result = Ok::<(), Failure>(());
            self.node.metrics.read_ended(begun.elapsed(), &result);
        }
        is_current
    }

    async fn confirm(&self, key: SessionKey, version: Version) -> Result<bool, TryError> {
        let links = self.node.links()?;
        let id = self.homes.group_for(&links, key)?;
        let Some(group) = links.directory.local_replica(id) else {
            return Ok(false);
        };
        if self.replication.must_ask_leader(key.tenant)? {
            return Ok(false);
        }
        group.barrier(BARRIER_TIMEOUT).await?;
        let view = View::of(&group)?;
        let Some(Record::Live(live)) = Record::load_shared(&view, key)? else {
            return Ok(false);
        };
        let is_unusual = live.version != version
            || live.sharing().lacks_answer
            || self.may_be_expired(&group, &view, &live)?
            || self.activations.must_activate(&group, &live)?;
        if is_unusual {
            return Ok(false);
        }
        self.leases.may_serve(id, live.feed_position)?;
        self.access_log.note_local_use(id, key);
        Ok(true)
    }

    fn may_be_expired(
        &self,
        group: &Arc<dyn ShardGroup>,
        view: &View,
        live: &Live,
    ) -> Result<bool, TryError> {
        let Some(at) = live.expires else {
            return Ok(false);
        };
        Ok(at <= ShardHead::load(view)?.log_time || self.must_advance(group, view, live)?)
    }
}

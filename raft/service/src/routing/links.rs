//! How the service reaches groups and nodes.

use std::sync::Arc;

use interface::Refused;
use model::id::{GroupId, RegionId, SessionId, Slot};
use model::placement::ShardTable;

use crate::error::{NotReadyReason, TryError};
use raft_api::shard::{Peers, Topology};

/// The groups and nodes of the cluster, while the service is attached.
#[derive(Clone)]
pub(crate) struct Links {
    /// The nodes, regions and groups of the cluster. Not a region's directory group.
    pub(crate) directory: Arc<dyn Topology>,
    /// Calls to the services of other nodes.
    pub(crate) peers: Arc<dyn Peers>,
}

impl Links {
    /// A region's table, as this node knows it.
    pub(crate) fn table(&self, region: RegionId) -> Result<ShardTable, TryError> {
        let table = self.directory.shard_table(region);
        table.ok_or(TryError::NotReady(NotReadyReason::Stale))
    }

    /// The table of a region in which a session may live. "Not found" if there is no such region.
    pub(crate) fn table_for(
        &self,
        session: SessionId,
        home: RegionId,
    ) -> Result<ShardTable, TryError> {
        let table = self.directory.shard_table(home);
        if table.is_none() {
            // A node that lacks the table of its own region has no cluster map, and cannot tell.
            self.table(self.directory.region().0)?;
        }
        Ok(table
            .filter(|_| session.is_well_formed())
            .ok_or(Refused::NotFound)?)
    }

    /// The group that has a slot now, in the region of a group that had it.
    pub(crate) fn present_group(&self, former: GroupId, slot: Slot) -> Result<GroupId, TryError> {
        let GroupId::Shard(region, _) = former else {
            return Ok(former);
        };
        Ok(GroupId::Shard(region, self.table(region)?.shard_of(slot)))
    }

    /// Whether a group comes from a split.
    pub(crate) fn is_child(&self, group: GroupId) -> bool {
        matches!(group, GroupId::Shard(region, shard) if self.table(region).is_ok_and(|table| table.origin(shard).is_some()))
    }
}

/// The group that has a session if the session lives in region `home`. "Not found" if there is no such region.
pub(crate) fn group_in_region(
    links: &Links,
    session: SessionId,
    home: RegionId,
) -> Result<GroupId, TryError> {
    Ok(links.table_for(session, home)?.group_of(session, home))
}

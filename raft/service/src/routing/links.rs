//! How the service reaches groups and nodes.

use std::sync::Arc;

use interface::Refused;
use model::id::{GroupId, RegionId, SessionId};
use model::placement;

use crate::error::TryError;
use raft_api::shard::{Peers, Topology};

/// The groups and nodes of the cluster, while the service is attached.
#[derive(Clone)]
pub(crate) struct Links {
    /// The nodes, regions and groups of the cluster. Not a region's directory group.
    pub(crate) directory: Arc<dyn Topology>,
    /// Calls to the services of other nodes.
    pub(crate) peers: Arc<dyn Peers>,
}

/// The group that has a session if the session lives in region `home`. "Not found" if there is no such region.
pub(crate) fn group_in_region(
    links: &Links,
    session: SessionId,
    home: RegionId,
) -> Result<GroupId, TryError> {
    let (region, shards) = links.directory.region();
    let shards = match home == region {
        true => Some(shards),
        false => {
            let regions = links.directory.regions();
            let found = regions.iter().find(|(region, _)| *region == home);
            found.map(|(_, shards)| *shards)
        }
    };
    let shards = shards.filter(|_| session.is_well_formed());
    let shards = shards.ok_or(Refused::NotFound)?;
    Ok(placement::group_in_region(session, home, shards))
}

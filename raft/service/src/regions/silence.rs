//! Bounds the time for which lists and reports wait for a region that is lost or unreachable.
//!
//! A lost region whose nodes respond is still asked, because it may have lost only some of its shards.

use std::time::Duration;

use model::id::RegionId;
use model::placement::directory_group;
use tokio::time::sleep;

use crate::error::{NotReadyReason, TryError};
use crate::node::local_node::LocalNode;
use crate::regions::states::Regions;

/// How long such a region has to respond: several round trips at the greatest supported distance.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(1500);

impl Regions {
    /// Whether a region is lost, or is another one that this node does not reach.
    pub(crate) fn may_be_silent(&self, node: &LocalNode, region: RegionId) -> bool {
        self.is_lost(region) || region != node.region && !self.reaches(region)
    }

    /// Waits for a call to a region. Fails early if the region [may be silent](Self::may_be_silent).
    pub(crate) async fn unless_silent<T>(
        &self,
        node: &LocalNode,
        region: Option<RegionId>,
        mut call: impl Future<Output = Result<T, TryError>> + Unpin,
    ) -> Result<T, TryError> {
        let Some(region) = region.filter(|_| node.has_other_regions()) else {
            return call.await;
        };
        let mut is_silent = self.is_away(directory_group(region));
        while !is_silent {
            tokio::select! {
                biased;
                end = &mut call => return end,
                () = sleep(RESPONSE_TIMEOUT) => is_silent = self.may_be_silent(node, region),
            }
        }
        Err(TryError::NotReady(NotReadyReason::Unreachable))
    }
}

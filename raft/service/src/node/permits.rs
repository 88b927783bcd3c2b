//! When a client's request releases its run permit ([`RunPermit`]).
//!
//! | the request waits for | its permit is released |
//! |---|---|
//! | a node of another region, or the successor of a `geo-sync` tenant | at once |
//! | a node of this region, for a `geo-sync` write | after [`LOCAL_WORK_TIME`](interface::LOCAL_WORK_TIME) |
//! | rights below a spending cap | at once |
//! | room for a large document, or the transfer of one | at once |
//! | anything else, in a cluster with several regions | after [`USUAL_TIME`] |

use std::pin::Pin;
use std::time::Duration;

use interface::{Released, RunPermit, release_after};
use model::id::GroupId;
use tokio::time::sleep;

use crate::node::local_node::LocalNode;

/// A request usually ends within this time, unless something on its way waits for another region.
const USUAL_TIME: Duration = Duration::from_millis(50);

/// Releases the permit if the group is in another region.
pub(crate) fn release_if_far<'a>(
    node: &LocalNode,
    group: GroupId,
    permit: &'a dyn RunPermit,
) -> Option<Released<'a>> {
    let is_far = matches!(group, GroupId::Shard(region, _) if region != node.region);
    is_far.then(|| Released::new(permit))
}

/// Carries out a request. With several regions, its permit is released after [`USUAL_TIME`].
pub(crate) async fn release_when_slow<T>(
    node: &LocalNode,
    permit: &dyn RunPermit,
    request: Pin<&mut impl Future<Output = T>>,
) -> T {
    if !node.has_other_regions() {
        return request.await;
    }
    release_after(sleep(USUAL_TIME), permit, request).await
}

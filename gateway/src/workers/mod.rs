//! The connections to the workers that run hosted browsers. The gateway copies their bytes, and parses no CDP.
//!
//! A worker dials one node of its region. No group records that: a gateway asks the region's nodes.
//!
//! | file | what |
//! |---|---|
//! | `pipes.rs` | many connections over one stream, as HTTP/2 `CONNECT` |
//! | `tunnels.rs` | the workers that have dialed this node |
//! | `relay.rs` | the workers of other nodes |

pub(crate) mod pipes;
mod relay;
mod tunnels;

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, select_ok};
use interface::Sessions;
use model::id::{NodeId, RegionId};
use tokio::time::timeout;

use pipes::{Broken, Pipe};
use relay::Relay;
pub use relay::{NodeLinks, NodeStream};
pub(crate) use tunnels::{Features, Survey, Tunnels};

/// How long another node may take to respond. It covers a new connection between continents.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// The workers of the cluster.
#[derive(Default)]
pub(crate) struct Workers {
    pub(crate) tunnels: Arc<Tunnels>,
    pub(crate) relay: Relay,
    /// When the other nodes were last asked for a worker key, and whether one had it.
    pub(crate) last_search: tokio::sync::Mutex<Option<(tokio::time::Instant, bool)>>,
}

impl Workers {
    /// The other nodes at which the workers of a region may be.
    fn nodes(&self, sessions: &dyn Sessions, region: RegionId) -> Vec<NodeId> {
        let nodes = sessions
            .gateways()
            .into_iter()
            .filter(|it| it.region.0 == region && it.reachable && !it.is_edge);
        nodes
            .map(|it| it.node)
            .filter(|node| self.relay.is_other(*node))
            .collect()
    }

    /// The workers of a region. `None` if none of its nodes responds.
    pub(crate) async fn survey(&self, sessions: &dyn Sessions, region: RegionId) -> Option<Survey> {
        let own = (region == sessions.own_region()).then(|| self.tunnels.survey());
        let others = self
            .nodes(sessions, region)
            .into_iter()
            .map(|node| timeout(NODE_TIMEOUT, self.relay.survey(node)));
        join_all(others)
            .await
            .into_iter()
            .flatten()
            .flatten()
            .chain(own)
            .reduce(|mut all, more| {
                all.has_key |= more.has_key;
                all.workers.extend(more.workers);
                all
            })
    }

    /// Opens a connection to a worker.
    pub(crate) async fn open(
        &self,
        sessions: &dyn Sessions,
        region: RegionId,
        worker: u64,
    ) -> Result<Pipe, Broken> {
        if let Ok(Ok(pipe)) = timeout(NODE_TIMEOUT, self.tunnels.open(worker)).await {
            return Ok(pipe);
        }
        let tries: Vec<_> = self
            .nodes(sessions, region)
            .into_iter()
            .map(|node| Box::pin(self.relay.open(node, worker)))
            .collect();
        if tries.is_empty() {
            return Err(Broken);
        }
        Ok(timeout(NODE_TIMEOUT, select_ok(tries)).await??.0)
    }
}

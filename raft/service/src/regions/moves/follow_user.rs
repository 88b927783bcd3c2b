//! Moves sessions to the region of their users, once their score says so (`access_log.rs`).

use std::time::Duration;

use futures::future::join_all;
use model::id::{RegionId, SessionKey, TenantId};
use model::meta::tenants;
use model::tenant::Plans;
use tokio::time::Instant;

use super::Moves;
use crate::error::TryError;
use crate::node::background::Job;
use crate::regions::access_log::{LastServed, stays_in_place};
use crate::routing::links::group_in_region;
use crate::routing::wire::payloads::MoveRequest;

/// Timeout for one move.
const MOVE_TIMEOUT: Duration = Duration::from_secs(10);

impl Moves {
    /// Moves sessions to the regions of their users, until the service is closed.
    pub(crate) async fn follow_users(&self) {
        let mut rounds = Job::FollowUsers.rounds(&self.node);
        while rounds.next().await {
            self.follow_round().await;
        }
    }

    async fn follow_round(&self) {
        let moves = self.access_log.access_tracker.take().into_iter().map(
            |(key, pending_move)| async move {
                let (to, since) = (pending_move.to, pending_move.since);
                let request = MoveRequest {
                    tenant: key.tenant,
                    session: key.session,
                    to,
                };
                if self.may_follow(key.tenant, to).unwrap_or(false)
                    && !self.is_used_locally(key, since).await
                {
                    match self.relocate(request, Instant::now() + MOVE_TIMEOUT).await {
                        Ok(_) => tracing::info!(to = %to.get(), "a session has followed its user"),
                        Err(error) => tracing::info!(%error, "a session could not follow its user"),
                    }
                }
            },
        );
        join_all(moves).await;
    }

    /// Whether a session may follow its user to a region. It stays if the tenant's number of sessions is limited,
    /// because they are counted where they are. The region must be permitted for the tenant, and must accept sessions.
    fn may_follow(&self, tenant: TenantId, to: RegionId) -> Result<bool, TryError> {
        if !self.regions.accepts_sessions(to) {
            return Ok(false);
        }
        self.node.read_meta(|view| {
            let (tenant, plans) = (tenants::load(view, tenant)?, Plans::load(view)?);
            Ok(tenant.is_some_and(|tenant| {
                tenant.limits(&plans).live_sessions.is_none() && tenant.residency.allows(to)
            }))
        })
    }

    /// Whether another node of this region has served the session to a local client since the remote requests began.
    /// Earlier requests do not count: that node may have led the shard while the user was still here.
    async fn is_used_locally(&self, key: SessionKey, since: Instant) -> bool {
        let Ok(links) = self.node.links() else {
            return false;
        };
        let Ok(group) = group_in_region(&links, key.session, self.node.region) else {
            return false;
        };
        let me = links.directory.me();
        let others = links.directory.replicas(group).into_iter();
        let request = LastServed(key);
        let asked = others
            .filter(|node| *node != me)
            .map(|node| self.router.request_node(node, &request));
        let answers = join_all(asked).await;
        answers
            .into_iter()
            .flatten()
            .any(|near| stays_in_place(near, since.elapsed()))
    }
}

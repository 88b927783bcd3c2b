//! Removes data from this region if its tenant may no longer use the region.
//!
//! A tenant that was pinned when it was created never has data elsewhere. A tenant that is pinned later may have
//! sessions and keys in regions that it may no longer use. The leaders in these regions move the sessions to a
//! permitted region, and delete the keys. Two facts stay in a session's birth region for as long as the session lives:
//! that it was born there, and where it went.

use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use futures::future::join_all;
use model::id::{RegionId, SessionId, TenantId};
use model::meta::RegionPhase;
use model::shard::{Command, KeyCommand, Record};
use model::state::{Key, StateError, StateRead as _};
use model::tenant::{ApiKey, Plans, Tenant};
use model::{codec, placement};
use tokio::time::Instant;

use crate::core_parts::Core;
use crate::error::TryError;
use crate::node::background::Job;
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::regions::backfill::Backfill;
use crate::regions::moves::Moves;
use crate::regions::replication::Replication;
use crate::regions::states::Regions;
use crate::routing::proposer::Proposer;
use crate::routing::router::query::NodeRequest;
use crate::routing::wire::payloads::MoveRequest;
use raft_api::shard::ShardGroup;

/// Time until the next check if something could not be done.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Tenants that are read at a time.
const PAGE: usize = 256;
/// Sessions of one tenant in one shard that move at a time.
const MAX_MOVES: usize = 16;
/// Timeout for one move, or for one change of keys.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// Keeps the data of tenants in the regions that they may use.
pub(crate) struct ResidencyEnforcer {
    node: Arc<LocalNode>,
    regions: Arc<Regions>,
    replication: Arc<Replication>,
    proposer: Arc<Proposer>,
    moves: Arc<Moves>,
    backfill: Arc<Backfill>,
}

impl ResidencyEnforcer {
    pub(crate) fn new(core: &Core, moves: &Arc<Moves>, backfill: &Arc<Backfill>) -> Self {
        Self {
            node: Arc::clone(&core.node),
            regions: Arc::clone(&core.regions),
            replication: Arc::clone(&core.replication),
            proposer: Arc::clone(&core.proposer),
            moves: Arc::clone(moves),
            backfill: Arc::clone(backfill),
        }
    }

    /// Keeps the data of tenants in the regions that they may use, until the service is closed.
    pub(crate) async fn enforce_residency(&self) {
        let mut rounds = Job::EnforceResidency.rounds(&self.node);
        while rounds
            .next_or(self.node.residency_changed.notified())
            .await
            .is_some()
        {
            if self.node.has_other_regions()
                && let Err(error) = self.residency_round().await
            {
                tracing::debug!(%error, "the sessions of some tenants are not yet where they should be");
                rounds.set_pause(RETRY_INTERVAL);
            }
            // A session may still be born here, or a shard may have got another leader.
            if self.regions.meta_state().phase(self.node.region) == Some(RegionPhase::Leaving) {
                rounds.set_pause(RETRY_INTERVAL);
            }
        }
    }

    async fn residency_round(&self) -> Result<(), TryError> {
        let (mut after, mut end) = (None, Ok(()));
        loop {
            let page = self.node.tenants_after(after, PAGE)?;
            let Some(last) = page.last() else {
                return end.and(self.backfill.drop_old_copies().await);
            };
            after = Some(last.id);
            // The feed must not skip by older settings what this round sends again.
            self.replication.clear_tenant_replication();
            let must_leave = |tenant: &&Tenant| {
                let residency = &tenant.residency;
                residency.may_have_data(self.node.region) && !residency.allows(self.node.region)
            };
            for tenant in &page {
                end = end.and(self.backfill.backfill_tenant(tenant).await);
            }
            for tenant in page.iter().filter(must_leave) {
                end = end.and(self.clear(tenant).await);
                // The sessions that have just left may still have copies here.
                end = end.and(self.backfill.backfill_tenant(tenant).await);
            }
            if self.regions.region_state(self.node.region).evacuated {
                for tenant in &page {
                    end = end.and(self.evacuate(tenant).await);
                }
            }
            tokio::task::yield_now().await;
        }
    }

    /// Removes a tenant's data from the groups that this node leads.
    async fn clear(&self, tenant: &Tenant) -> Result<(), TryError> {
        // Since this round began, the tenant may have been allowed here again, and may have new keys.
        self.node.meta()?.barrier(STEP_TIMEOUT).await?;
        let now = self.node.tenant(tenant.id)?;
        if now.is_none_or(|now| now.residency.allows(self.node.region)) {
            return Ok(());
        }
        let links = self.node.links()?;
        let (region, shards) = links.directory.region();
        let directory = self.node.directory()?;
        // One command deletes a thousand keys.
        while directory.is_leader()
            && !ApiKey::hashes_of(&View::of(&directory)?, tenant.id, 1)?.is_empty()
        {
            let forget = Command::ApiKey(KeyCommand::RemoveAll { tenant: tenant.id });
            self.proposer
                .propose_accepted(
                    placement::directory_group(region),
                    forget,
                    Instant::now() + STEP_TIMEOUT,
                )
                .await?;
        }
        let mut end = Ok(());
        for group in placement::shard_groups(region, shards) {
            if let Some(local) = links.directory.local_replica(group) {
                end = end.and(self.clear_shard(tenant, &local, None).await);
            }
        }
        end
    }

    /// Moves a tenant's sessions to other regions. If their number is limited, they go only where they are counted.
    async fn evacuate(&self, tenant: &Tenant) -> Result<(), TryError> {
        let plans = self.node.read_meta(Plans::load)?;
        let counted_in = tenant
            .limits(&plans)
            .live_sessions
            .map(|_| tenant.residency.ledger_region);
        let leaves = self.regions.meta_state().phase(self.node.region).is_some();
        if counted_in.is_some() && !leaves {
            return Ok(());
        }
        let mut end = Ok(());
        for group in self.node.led_shards()? {
            end = end.and(self.clear_shard(tenant, &group, counted_in).await);
        }
        end
    }

    /// Moves a tenant's sessions from a shard to this region or else the nearest one, if this node leads the shard.
    async fn clear_shard(
        &self,
        tenant: &Tenant,
        group: &Arc<dyn ShardGroup>,
        to: Option<RegionId>,
    ) -> Result<(), TryError> {
        let to = to.unwrap_or_else(|| {
            self.regions
                .nearest(&|region| region != self.node.region && tenant.residency.allows(region))
        });
        if to == self.node.region {
            return Ok(());
        }
        let (mut after, mut end) = (None, Ok(()));
        while group.is_leader() {
            let (sessions, last) = sessions_living_here(&View::of(group)?, tenant.id, after)?;
            let moved = join_all(sessions.into_iter().map(|session| async move {
                let relocation = MoveRequest {
                    tenant: tenant.id,
                    session,
                    to,
                };
                self.moves
                    .relocate(relocation, Instant::now() + STEP_TIMEOUT)
                    .await
            }));
            if let Some(error) = moved.await.into_iter().find_map(Result::err) {
                tracing::info!(%error, "a session could not be moved out of this region");
                end = Err(TryError::Unknown);
            }
            let Some(last) = last else { break };
            after = Some(last);
        }
        end
    }
}

/// The next of a tenant's sessions that live in this shard, and the id to continue after.
fn sessions_living_here(
    view: &View,
    tenant: TenantId,
    after: Option<SessionId>,
) -> Result<(Vec<SessionId>, Option<SessionId>), StateError> {
    let from = match after {
        None => Some(SessionId::from_bytes([0; 16])),
        Some(after) => after.next(),
    };
    let Some(from) = from else {
        return Ok((Vec::new(), None));
    };
    let (mut found, mut last) = (Vec::new(), None);
    for (key, value) in view.scan_tenant(&Key::Session(tenant, from), MAX_MOVES)? {
        let Key::Session(owner, session) = key else {
            break;
        };
        if owner != tenant {
            break;
        }
        last = Some(session);
        if let Record::Live(_) = codec::decode(&value)? {
            found.push(session);
        }
    }
    Ok((found, last))
}

/// Tells the node that the regions that a tenant may use have changed.
#[derive(Encode, Decode)]
pub(crate) struct ResidencyChanged;

impl NodeRequest for ResidencyChanged {
    const NUMBER: u8 = 4;
    type Part = LocalNode;

    async fn answer(&self, node: &LocalNode) -> Result<u32, TryError> {
        node.residency_changed.notify_one();
        Ok(0)
    }
}

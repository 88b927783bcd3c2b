//! Reads and swaps the binding of a name, at the leader of the group that keeps it.
//!
//! The name travels to that leader, because only the group has the key for its token. The log has only the token.

use std::sync::Arc;

use bincode::{Decode, Encode};
use interface::{Failure, Refused};
use model::format::Format;
use model::id::{GroupId, NodeId, RegionId, SessionKey, TenantId};
use model::name::SessionName;
use model::placement;
use model::shard::records::{name_shards, token_key_id};
use model::shard::{self, Command, FormerSession, NameBinding, NameStep, Outcome};
use tokio::time::Instant;

use super::Names;
use super::assign::unchanged;
use crate::encryption::index_tokens::IndexTokenizer;
use crate::encryption::secret::Secret;
use crate::encryption::tenant_keys::tenant_keys;
use crate::error::{NotReadyReason, TryError};
use crate::node::custody::{check_custody, in_custody};
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::routing::deadline::time_left;
use crate::routing::retry::retry_after;
use crate::routing::router::Target;
use crate::routing::router::query::{GroupQuery, Queried};
use crate::routing::wire::payloads::{BindingRequest, NameRecord, Swap};
use crate::routing::wire::{Reply, Request};
use raft_api::shard::ShardGroup;

impl Names {
    /// The region that keeps the bindings of a tenant without a record group, and the number of shards that have them.
    pub(super) fn binding_region(&self, tenant: TenantId) -> Result<(RegionId, u16), TryError> {
        let ledger_region = self.regions.ledger_region_of(tenant)?;
        Ok((
            ledger_region,
            self.node.links()?.table(ledger_region)?.founded(),
        ))
    }

    /// Whether the region that keeps a tenant's bindings is declared lost.
    pub(super) fn are_bindings_lost(&self, tenant: TenantId) -> bool {
        !self.regions.meta_state().has_all_regions()
            && matches!(self.regions.records_need(tenant), Ok(Some(region)) if self.regions.is_lost(region))
    }

    /// The record of a name, after the swap if there is one. A swap changes no session, so a failure is never
    /// [`Failure::Unknown`].
    pub(super) async fn record(
        &self,
        tenant: TenantId,
        name: &SessionName,
        swap: Option<Swap>,
        deadline: Instant,
    ) -> Result<NameRecord, Failure> {
        let name = name.clone();
        let request = BindingRequest { tenant, name, swap };
        let record = self.request_binding(&request, deadline).await;
        record.map_err(unchanged)
    }

    /// The group that keeps a name's binding. Fails while its region is lost.
    pub(super) fn binding_group(
        &self,
        tenant: TenantId,
        name: &SessionName,
    ) -> Result<GroupId, TryError> {
        self.node.needs_format(Format::SESSION_NAMES)?;
        if self.are_bindings_lost(tenant) {
            return Err(TryError::NotReady(NotReadyReason::NamesLost));
        }
        if let Some(group) = self.regions.record_group(tenant)? {
            return Ok(group);
        }
        let (region, shards) = self.binding_region(tenant)?;
        Ok(placement::name_group(tenant, name, region, shards))
    }

    /// The record of a name as this region's replica has it, which may be out of date. `None` if asking the leader is as quick.
    pub(super) async fn near_record(
        &self,
        tenant: TenantId,
        name: &SessionName,
        deadline: Instant,
    ) -> Option<NameRecord> {
        let group = self.regions.record_group(tenant).ok()??;
        match self.node.links().ok()?.directory.local_replica(group) {
            Some(local) if local.is_leader() => None,
            Some(local) => self.recent_record(&local, tenant, name),
            None if self.regions.stores_keys_of(tenant).ok()? => {
                let query = NearBindingQuery(group, tenant, name.clone());
                self.router
                    .query_with(
                        self,
                        placement::directory_group(self.node.region),
                        query,
                        deadline,
                    )
                    .await
                    .ok()?
            }
            None => None,
        }
    }

    /// A replica that has missed a whole loss may have a lost claim that was replaced (`lost_claims.rs`).
    fn recent_record(
        &self,
        local: &Arc<dyn ShardGroup>,
        tenant: TenantId,
        name: &SessionName,
    ) -> Option<NameRecord> {
        if local
            .staleness()
            .is_none_or(|age| age > model::meta::RENEW_INTERVAL)
            && self.is_synchronous(tenant)
        {
            return None;
        }
        Some(stored_record(&self.node, local, tenant, name).ok()??.1)
    }

    async fn request_binding(
        &self,
        request: &BindingRequest,
        deadline: Instant,
    ) -> Result<NameRecord, TryError> {
        let (mut avoid, mut moved) = (Vec::new(), None);
        loop {
            let group = moved.unwrap_or(self.binding_group(request.tenant, &request.name)?);
            let error = match self.try_binding(group, request, deadline, &mut avoid).await {
                Ok(record) => return Ok(record),
                Err(TryError::RecordsMoved(to)) => {
                    (moved, avoid) = (Some(to), Vec::new());
                    continue;
                }
                Err(error) => error,
            };
            retry_after(&self.node, error, deadline).await?;
        }
    }

    async fn try_binding(
        &self,
        group: GroupId,
        request: &BindingRequest,
        deadline: Instant,
        avoid: &mut Vec<NodeId>,
    ) -> Result<NameRecord, TryError> {
        let links = self.node.links()?;
        let until = self.node.try_deadline(deadline, 0);
        let node = match self.router.leader(&links, group, avoid)? {
            Target::Local(local) => return self.binding_here(&local, request, until).await,
            Target::Node(node) => node,
        };
        let request = Request::Binding(request.clone(), time_left(until)?);
        let asked = self
            .router
            .ask_leader(&links, node, group, request, until, avoid);
        match asked.await? {
            Reply::Binding(record) => Ok(record),
            _ => Err(TryError::NotReady(NotReadyReason::NotUnderstood)),
        }
    }

    /// Carries out a request on the local replica, which must lead for a swap.
    pub(crate) async fn binding_here(
        &self,
        group: &Arc<dyn ShardGroup>,
        request: &BindingRequest,
        until: Instant,
    ) -> Result<NameRecord, TryError> {
        let tenant = request.tenant;
        let timeout = time_left(until)?.min(self.node.config.barrier_timeout);
        group.barrier(timeout).await?;
        let load = || stored_record(&self.node, group, tenant, &request.name);
        let mut found = load()?;
        if found.is_none() && request.swap.is_some() {
            if group.id().is_records() {
                let id = token_key(&View::of(group)?, tenant, &request.name)?;
                Box::pin(
                    self.node
                        .keys
                        .add_record_key(group, id, Secret::random(), until),
                )
                .await?;
            } else {
                tenant_keys(&self.node.keys, group, tenant, until).await?;
            }
            found = load()?;
        }
        let Some((token, current)) = found else {
            return Ok(NameRecord::default());
        };
        let Some(swap) = request.swap.filter(|swap| swap.expected == current.binding) else {
            return Ok(current);
        };
        let now = group.log_time();
        // A save or a naming. A session that comes back has a closed binding, and is not refused.
        let is_claim = swap.new.open_until > now
            && swap
                .expected
                .is_none_or(|old| old.session != swap.new.session);
        if is_claim && let Some(retry_after) = FormerSession::wait_for_room(&current.former, now) {
            return Err(Refused::TooManyRequests { retry_after }.into());
        }
        let step = NameStep::Swap {
            token,
            expected: swap.expected,
            new: Some(swap.new),
        };
        match in_custody(group.propose(Command::Name(tenant, step), until).await?)? {
            Outcome::Rejected(_) => Err(Refused::Erased.into()),
            _ => Ok(load()?.unwrap_or_default().1),
        }
    }
}

/// The id of the key for a name's token in a record group.
fn token_key(view: &View, tenant: TenantId, name: &SessionName) -> Result<SessionKey, TryError> {
    Ok(SessionKey::new(
        tenant,
        token_key_id(placement::name_shard(
            tenant,
            name,
            name_shards(view, tenant)?,
        )),
    ))
}

/// A name's token and record in a local replica. `None` if there is no key for its token yet.
fn stored_record(
    node: &LocalNode,
    group: &Arc<dyn ShardGroup>,
    tenant: TenantId,
    name: &SessionName,
) -> Result<Option<(shard::NameToken, NameRecord)>, TryError> {
    let view = View::of(group)?;
    check_custody(&view, tenant)?;
    let id = if group.id().is_records() {
        token_key(&view, tenant, name)?
    } else {
        SessionKey::new(tenant, shard::INDEX_KEY_ID)
    };
    let Some(key) = node.keys.record_key(&view, group.id(), id)? else {
        return Ok(None);
    };
    let token = IndexTokenizer(key).of_unique_name(name);
    Ok(Some((
        token,
        NameRecord {
            binding: NameBinding::load(&view, tenant, token)?,
            former: shard::former_sessions(&view, tenant, token)?,
        },
    )))
}

/// Asks a directory for [`Names::near_record`]: its voters have replicas of the record groups. Since format 15.
#[derive(Encode, Decode)]
pub(crate) struct NearBindingQuery(GroupId, TenantId, SessionName);

impl GroupQuery for NearBindingQuery {
    const NUMBER: u8 = 79;
    type Answer = Option<NameRecord>;
    type Part = Names;

    async fn answer(&self, names: &Names, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        match names.node.links()?.directory.local_replica(self.0) {
            Some(local) => Ok(names.recent_record(&local, self.1, &self.2)),
            None if at.group.is_leader() => Ok(None),
            None => Err(TryError::NotLeader(at.group.leader())),
        }
    }
}

//! Reads and swaps the binding of a name, at the leader of the shard that keeps it.
//!
//! The name travels to that leader, because only the shard has the key for its token. The log has only the token.

use std::sync::Arc;

use interface::{Failure, Refused};
use model::format::Format;
use model::id::{GroupId, NodeId, RegionId, TenantId};
use model::name::SessionName;
use model::placement;
use model::shard::{self, Command, FormerSession, NameBinding, NameStep, Outcome};
use tokio::time::Instant;

use super::Names;
use super::assign::unchanged;
use crate::encryption::index_tokens::IndexTokenizer;
use crate::encryption::tenant_keys::tenant_keys;
use crate::error::{NotReadyReason, TryError};
use crate::node::view::View;
use crate::routing::deadline::time_left;
use crate::routing::retry::retry_after;
use crate::routing::router::Target;
use crate::routing::wire::payloads::{BindingRequest, NameRecord, Swap};
use crate::routing::wire::{Reply, Request};
use raft_api::shard::ShardGroup;

impl Names {
    /// The region that keeps a tenant's bindings, and the number of its shards.
    pub(super) fn binding_region(&self, tenant: TenantId) -> Result<(RegionId, u16), TryError> {
        let ledger_region = self.regions.ledger_region_of(tenant)?;
        let mut regions = self.node.links()?.directory.regions().into_iter();
        let found = regions.find(|(region, _)| *region == ledger_region);
        found.ok_or(TryError::NotReady(NotReadyReason::Stale))
    }

    /// Whether the region that keeps a tenant's bindings is declared lost.
    pub(super) fn are_bindings_lost(&self, tenant: TenantId) -> bool {
        let region = self.regions.ledger_region_of(tenant);
        region.is_ok_and(|region| self.regions.is_lost(region))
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
        let (region, shards) = self.binding_region(tenant)?;
        if self.regions.is_lost(region) {
            return Err(TryError::NotReady(NotReadyReason::NamesLost));
        }
        Ok(placement::name_group(tenant, name, region, shards))
    }

    async fn request_binding(
        &self,
        request: &BindingRequest,
        deadline: Instant,
    ) -> Result<NameRecord, TryError> {
        let mut avoid = Vec::new();
        loop {
            let group = self.binding_group(request.tenant, &request.name)?;
            let error = match self.try_binding(group, request, deadline, &mut avoid).await {
                Ok(record) => return Ok(record),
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
        if request.swap.is_some() {
            // Creates the key for tokens, if the tenant has none in this shard yet.
            tenant_keys(&self.node.keys, group, tenant, until).await?;
        }
        let timeout = time_left(until)?.min(self.node.config.barrier_timeout);
        group.barrier(timeout).await?;
        let Some(tokenizer) = IndexTokenizer::load(&View::of(group)?, &self.node.keys, tenant)?
        else {
            return Ok(NameRecord::default());
        };
        let token = tokenizer.of_unique_name(&request.name);
        let load = || -> Result<NameRecord, TryError> {
            let view = View::of(group)?;
            Ok(NameRecord {
                binding: NameBinding::load(&view, tenant, token)?,
                former: shard::former_sessions(&view, tenant, token)?,
            })
        };
        let current = load()?;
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
        match group.propose(Command::Name(tenant, step), until).await? {
            Outcome::Rejected(_) => Err(Refused::Erased.into()),
            _ => load(),
        }
    }
}

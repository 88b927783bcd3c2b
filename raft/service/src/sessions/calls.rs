//! Implements [`Sessions`]: passes each call of the gateway to the part of the service that carries it out. After
//! an undeletion or the choice in a conflict, it also has the session's name bound again (`names/assign.rs`).

use std::time::Duration;

use async_trait::async_trait;
use interface::{
    ActivityLog, ChangedSessions, ConflictChoice, ConflictSummary, Failure, GatewayInfo, History,
    JournalPositions, ListReply, ListRequest, NamedSessions, ReadReply, ReadRequest, Receipt,
    RegionOutages, RunPermit, SearchReply, SearchRequest, Sessions, Undeleted, Watch, WriteOp,
    WriteReply, WriteRequest,
};
use model::id::{GroupId, RegionId, SessionId, SessionKey, TenantId, Version};
use model::name::SessionName;
use model::placement;
use model::shard::Revision;
use model::tenant::{Actor, Policy};

use crate::Service;
use crate::routing::deadline::deadline_in;
use crate::routing::wire::payloads::MoveRequest;
use crate::routing::wire::sharing::wait_of;
use crate::sessions::activity::ActivityRequest;
use crate::sessions::reads::history::names_in;

#[async_trait]
impl Sessions for Service {
    fn own_region(&self) -> RegionId {
        self.parts.core.node.region
    }

    fn regions(&self) -> Vec<RegionId> {
        let links = self.parts.core.node.links();
        let known = links.map(|links| links.directory.regions());
        let known = known.unwrap_or_else(|_starting| vec![(self.parts.core.node.region, 0)]);
        known.into_iter().map(|(region, _)| region).collect()
    }

    fn records_need(&self, tenant: TenantId) -> Option<RegionId> {
        self.parts
            .core
            .regions
            .records_need(tenant)
            .unwrap_or_else(|_| Some(self.own_region()))
    }

    fn settled_regions(&self) -> Vec<RegionId> {
        let (mut regions, map) = (self.regions(), self.parts.core.regions.meta_state());
        regions.retain(|region| map.phase(*region).is_none());
        regions
    }

    fn nearest(&self, among: &dyn Fn(RegionId) -> bool) -> RegionId {
        self.parts.core.regions.nearest(among)
    }

    fn successor(&self, region: RegionId, tenant: TenantId) -> Option<RegionId> {
        let successor = self.parts.core.successors.birth_successor(region, tenant);
        successor.unwrap_or(Some(region))
    }

    fn outages(&self, among: &dyn Fn(RegionId) -> bool) -> RegionOutages {
        self.parts.core.regions.outages(among)
    }

    fn partly_listed(&self, tenant: TenantId) -> Result<Vec<RegionId>, Failure> {
        let regions = self.parts.lists.partly_listed(tenant);
        regions.map_err(|error| error.into_failure(false))
    }

    fn gateways(&self) -> Vec<GatewayInfo> {
        let links = self.parts.core.node.links();
        links.map_or_else(|_starting| Vec::new(), |links| links.directory.gateways())
    }

    fn leader_url(&self, session: SessionId) -> Option<String> {
        self.parts.writes.leader_url(session)
    }

    fn by_name(&self) -> Option<&dyn NamedSessions> {
        Some(self)
    }

    fn activity(&self) -> Option<&dyn ActivityLog> {
        Some(&self.parts.activity)
    }

    async fn write(
        &self,
        mut request: WriteRequest,
        permit: &dyn RunPermit,
    ) -> Result<WriteReply, Failure> {
        if wait_of(&request).is_some() {
            return Box::pin(self.parts.writes.write_or_wait(request, None, permit)).await;
        }
        if let (WriteOp::Create(_) | WriteOp::CreateV1(_), Some(tag)) =
            (&request.op, request.idempotency)
        {
            request.session = Box::pin(
                self.parts
                    .names
                    .id_of_repeated_creation(SessionKey::new(request.tenant, request.session), tag),
            )
            .await
            .map_err(|error| error.into_failure(false))?;
        }
        self.parts.writes.write(request, None, permit).await
    }

    async fn read(
        &self,
        request: ReadRequest,
        permit: &dyn RunPermit,
    ) -> Result<ReadReply, Failure> {
        self.parts.reads.read(&request, permit).await
    }

    async fn is_current(
        &self,
        key: SessionKey,
        name: Option<&SessionName>,
        version: Version,
    ) -> bool {
        let has_name = |name| self.parts.names.is_cached_for(name, key, version);
        name.is_none_or(has_name) && self.parts.reads.is_current(key, version).await
    }

    async fn revisions(
        &self,
        tenant: TenantId,
        session: SessionId,
        timeout: Duration,
    ) -> Result<Vec<(Version, Revision)>, Failure> {
        let key = SessionKey { tenant, session };
        self.parts.reads.revisions(key, timeout).await
    }

    async fn history(&self, key: SessionKey, timeout: Duration) -> Result<History, Failure> {
        let history = self.parts.reads.history(key, timeout).await;
        let mut history = history.map_err(|error| error.into_failure(false))?;
        let names = names_in(&mut history);
        self.parts.sealed_names.open_names(key.tenant, names).await;
        Ok(history)
    }

    async fn relocate(
        &self,
        tenant: TenantId,
        session: SessionId,
        to: RegionId,
        timeout: Duration,
    ) -> Result<Version, Failure> {
        let request = MoveRequest {
            tenant,
            session,
            to,
        };
        let deadline = deadline_in(timeout);
        self.parts.moves.relocate(request, deadline).await
    }

    async fn is_known(&self, tenant: TenantId, session: SessionId) -> Result<bool, Failure> {
        let key = SessionKey { tenant, session };
        let known = self.parts.core.homes.knows(key).await;
        known.map_err(|error| error.into_failure(false))
    }

    async fn erase(
        &self,
        tenant: TenantId,
        session: SessionId,
        timeout: Duration,
    ) -> Result<Receipt, Failure> {
        let key = SessionKey { tenant, session };
        let erased = self.parts.erasures.erase(key, deadline_in(timeout));
        let receipt = erased.await.map_err(|error| error.into_failure(false))?;
        let forget = ActivityRequest::Forget(key);
        self.parts.activity.tell_all(forget).await;
        Ok(receipt)
    }

    async fn check_deleted(&self, key: SessionKey, versions: &[Version]) -> Result<(), Failure> {
        let checked = self.parts.erasures.check_deleted(key, versions).await;
        checked.map_err(|error| error.into_failure(false))
    }

    async fn erasure(
        &self,
        tenant: TenantId,
        session: SessionId,
    ) -> Result<Option<Receipt>, Failure> {
        let receipt = self.parts.erasures.receipt(tenant, Some(session)).await;
        receipt.map_err(|error| error.into_failure(false))
    }

    async fn undelete(
        &self,
        tenant: TenantId,
        session: SessionId,
        policy: Policy,
        by: Option<&Actor>,
        timeout: Duration,
    ) -> Result<Undeleted, Failure> {
        let deadline = deadline_in(timeout);
        let key = SessionKey { tenant, session };
        let undeleted = self
            .parts
            .erasures
            .undelete(key, policy, by, deadline)
            .await;
        let (version, was_back) = undeleted.map_err(|error| error.into_failure(false))?;
        // The session is back, so a failure from here on is an unknown outcome. A repeated request decides on the name.
        let renamed = if was_back {
            self.parts.names.reconcile_name(key, deadline).await
        } else {
            self.parts.names.reconcile_undeleted(key, deadline).await
        };
        let renamed = renamed.map_err(|_undecided| Failure::Unknown)?;
        Ok(Undeleted {
            version: renamed.unwrap_or(version),
            was_live: was_back,
            has_lost_name: renamed.is_some(),
        })
    }

    async fn conflicts(
        &self,
        tenant: TenantId,
        session: SessionId,
        timeout: Duration,
    ) -> Result<Vec<ConflictSummary>, Failure> {
        let key = SessionKey { tenant, session };
        let found = self.parts.conflicts.conflicts(key, deadline_in(timeout));
        found.await.map_err(|error| error.into_failure(false))
    }

    async fn sessions_with_conflicts(
        &self,
        tenant: TenantId,
        timeout: Duration,
    ) -> Result<Vec<(SessionId, u32)>, Failure> {
        let deadline = deadline_in(timeout);
        let found = self.parts.conflicts.conflicting(tenant, deadline);
        found.await.map_err(|error| error.into_failure(false))
    }

    async fn resolve_conflict(
        &self,
        key: SessionKey,
        choice: ConflictChoice,
        policy: Policy,
        timeout: Duration,
    ) -> Result<(), Failure> {
        let deadline = deadline_in(timeout);
        let (conflicts, names) = (&self.parts.conflicts, &self.parts.names);
        if !choice.take_lost {
            let chosen = conflicts.choose(key, choice, policy, deadline).await;
            return chosen.map_err(|error| error.into_failure(false));
        }
        let name = names.current_name(key, deadline).await?;
        let chosen = conflicts.choose(key, choice, policy, deadline).await;
        let chosen = chosen.map_err(|error| error.into_failure(false));
        if !matches!(chosen, Ok(()) | Err(Failure::Unknown)) {
            return chosen;
        }
        // The lost content may bring a name, or lack one that was given since. The choice cannot be repeated, so it
        // counts whatever becomes of the name.
        let mut named = names.reconcile_name(key, deadline).await.map(drop);
        if let Some(name) = name {
            named = names.give_name_back(key, &name, policy, deadline).await;
        }
        if let Err(error) = named {
            tracing::warn!(%error, "the name of a session was not bound again after a conflict");
        }
        chosen
    }

    async fn list(
        &self,
        request: ListRequest,
        permit: &dyn RunPermit,
    ) -> Result<ListReply, Failure> {
        self.parts.lists.list(&request, permit).await
    }

    async fn search(&self, request: SearchRequest) -> Result<SearchReply, Failure> {
        let found = self.parts.lists.search(&request).await;
        found.map_err(|error| error.into_failure(false))
    }

    async fn changed(
        &self,
        filter: &ListRequest,
        positions: &mut JournalPositions,
    ) -> Result<ChangedSessions, Failure> {
        let changed = self.parts.lists.changed(filter, positions).await;
        changed.map_err(|error| error.into_failure(false))
    }

    async fn watch(
        &self,
        tenant: TenantId,
        session: SessionId,
        from: Option<Version>,
    ) -> Result<Watch, Failure> {
        self.parts.watches.watch(tenant, session, from).await
    }

    fn leaderless(&self) -> Vec<GroupId> {
        let Ok(links) = self.parts.core.node.links() else {
            return Vec::new();
        };
        let (region, shards) = links.directory.region();
        placement::all_groups(region, shards)
            .filter(|group| {
                let local = links.directory.local_replica(*group);
                local.is_some_and(|local| local.leader().is_none())
            })
            .collect()
    }
}

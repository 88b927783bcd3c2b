//! Counts a tenant's live sessions outside the shard of its slot, so that a limit that came after them is exact
//! (`model::shard::SessionsElsewhere`).
//!
//! A tenant that is known to have always had a limit needs no count. Nor does one whose other shards were found empty,
//! unless it has copies.

use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use futures::future::try_join_all;
use interface::Refused;
use model::id::{GroupId, SessionId, SessionKey, TenantId};
use model::meta::history::SpreadSessions;
use model::meta::tenants;
use model::shard::{
    BillingStep, Command, ElsewhereCount, ElsewhereStep, Outcome, Rejection, SessionsElsewhere,
    TenantCounters,
};
use model::tenant::{Plans, Policy};
use model::time::UnixMillis;
use tokio::time::Instant;

use crate::error::{NotReadyReason, TryError};
use crate::node::local_node::LocalNode;
use crate::regions::states::Regions;
use crate::routing::proposer::Proposer;
use crate::routing::retry::with_present_tables;
use crate::routing::router::Router;
use crate::routing::router::query::{GroupQuery, Queried};
use crate::routing::shards::Shard;

/// How long the other shards may take to answer. It leaves time for the rest of a write's try.
const COUNT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the end of a reservation is tried.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);
/// For how long after a limit began, requests from before it may still create sessions.
const SETTLING_TIME: Duration = Duration::from_mins(1);

/// Keeps the counts of sessions in other shards up to date.
pub(crate) struct SessionLimits {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    regions: Arc<Regions>,
    proposer: Arc<Proposer>,
}

impl SessionLimits {
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        router: &Arc<Router>,
        regions: &Arc<Regions>,
        proposer: &Arc<Proposer>,
    ) -> Self {
        Self {
            node: Arc::clone(node),
            router: Arc::clone(router),
            regions: Arc::clone(regions),
            proposer: Arc::clone(proposer),
        }
    }

    /// Brings the count up to date, before a tenant gets another live session under a policy with a limit. Returns the
    /// shard of the tenant's slot, if the tenant needs a count.
    ///
    /// # Errors
    /// [`TryError::NotReady`] if the tenant was without a limit, its sessions were not counted since, and a shard does
    /// not answer. Also if this node does not know of the limit yet.
    pub(crate) async fn count(
        &self,
        tenant: TenantId,
        policy: &Policy,
        deadline: Instant,
    ) -> Result<Option<GroupId>, TryError> {
        let spread = self.node.read_meta(|view| {
            let Some(record) = tenants::load(view, tenant)? else {
                return Ok(Ok(None));
            };
            if record.limits(&Plans::load(view)?).live_sessions.is_some() {
                return SpreadSessions::load(view, &record).map(Ok);
            }
            let is_stale = record.version < policy.version;
            Ok(if is_stale {
                Err(TryError::NotReady(NotReadyReason::Stale))
            } else {
                Ok(None)
            })
        });
        let Some(spread) = spread?? else {
            return Ok(None);
        };
        let begun = Instant::now();
        let counted = with_present_tables(&self.node, deadline, || async move {
            let slot_shard = self.regions.slot_shard_of(&self.node.links()?, tenant)?;
            self.count_in(slot_shard, tenant, spread, begun, deadline)
                .await?;
            Ok(Some(slot_shard.group))
        });
        Box::pin(counted).await.map_err(|error| match error {
            TryError::NotReady(_) => error,
            _ => TryError::NotReady(NotReadyReason::NoQuorum),
        })
    }

    /// What the shard of a tenant's slot has stored, and its log time. The shard has the row from then on, so a split
    /// adds the sessions of the other half to it, also while they are being counted.
    async fn stored_count(
        &self,
        slot_shard: Shard,
        tenant: TenantId,
        deadline: Instant,
    ) -> Result<(SessionsElsewhere, UnixMillis), TryError> {
        let query = || {
            self.router
                .query(slot_shard, ElsewhereQuery(tenant), deadline)
        };
        let stored = query().await?;
        if stored.0 != SessionsElsewhere::default() {
            return Ok(stored);
        }
        // No session has this id, so the step only stores the row.
        self.propose(
            slot_shard.group,
            tenant,
            ElsewhereStep::Release(SessionId::FIRST),
            deadline,
        )
        .await?;
        query().await
    }

    /// `begun` is the start of the request's first try to count.
    async fn count_in(
        &self,
        slot_shard: Shard,
        tenant: TenantId,
        spread: SpreadSessions,
        begun: Instant,
        deadline: Instant,
    ) -> Result<(), TryError> {
        let (known, began) = self.stored_count(slot_shard, tenant, deadline).await?;
        let limited_since = spread.since;
        let is_counted = known.count.limited_since >= limited_since;
        if is_counted
            && !spread.has_copies
            && known.count.is_complete
            && known.count.sessions == 0
            && known.reserved.is_empty()
        {
            return Ok(());
        }
        let mut shards = self.regions.shards_of(&self.node.links()?, tenant)?;
        if shards
            .iter()
            .any(|shard| shard.group == slot_shard.group && *shard != slot_shard)
        {
            return Err(TryError::OTHER_SHARD);
        }
        let is_lost = |shard: &Shard| {
            shard
                .region()
                .is_some_and(|region| self.regions.is_lost(region))
        };
        let lacks_region = shards.iter().any(is_lost);
        let is_complete =
            began >= limited_since.plus(SETTLING_TIME) && !lacks_region && !spread.has_copies;
        shards.retain(|shard| *shard != slot_shard && !is_lost(shard));
        let until = deadline.min(Instant::now() + COUNT_TIMEOUT);
        let mut sessions: u64 = match self.counters(tenant, shards, until).await {
            Ok(counters) => counters.iter().map(|shard| shard.live).sum(),
            Err(error @ TryError::OTHER_SHARD)
                if !is_counted || begun.elapsed() < COUNT_TIMEOUT =>
            {
                return Err(error);
            }
            // The last count is still an upper bound. Without one, most tenants have no sessions elsewhere.
            Err(_) if is_counted || !spread.was_unlimited => return Ok(()),
            Err(error) => return Err(error),
        };
        if lacks_region {
            // The sessions of a lost region return with it.
            sessions = sessions.max(known.count.sessions);
        }
        let count = ElsewhereCount {
            limited_since,
            sessions,
            is_complete,
        };
        if count != known.count || known.reserved.values().any(|end| *end < began) {
            let step = ElsewhereStep::Count {
                count,
                began,
                released: known.released,
            };
            self.propose(slot_shard.group, tenant, step, deadline)
                .await?;
        }
        Ok(())
    }

    /// A tenant's counters in these shards.
    pub(crate) async fn counters(
        &self,
        tenant: TenantId,
        shards: Vec<Shard>,
        deadline: Instant,
    ) -> Result<Vec<TenantCounters>, TryError> {
        let query = |shard| self.router.query(shard, CountersQuery(tenant), deadline);
        try_join_all(shards.into_iter().map(query)).await
    }

    /// Reserves a place below a tenant's limit for a session that is to be undeleted in another shard.
    ///
    /// # Errors
    /// [`Refused::SessionLimit`] if there is none.
    pub(crate) async fn reserve(
        &self,
        slot_shard: GroupId,
        SessionKey { tenant, session }: SessionKey,
        limit: u32,
        deadline: Instant,
    ) -> Result<(), TryError> {
        let step = ElsewhereStep::Reserve { session, limit };
        self.propose(slot_shard, tenant, step, deadline).await
    }

    /// Ends a reservation whose undeletion has an outcome. If that fails, it ends by itself.
    pub(crate) async fn release(
        &self,
        slot_shard: GroupId,
        SessionKey { tenant, session }: SessionKey,
    ) {
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        let step = ElsewhereStep::Release(session);
        if let Err(error) = self.propose(slot_shard, tenant, step, deadline).await {
            tracing::debug!(%error, "a place below a session limit stays reserved for a minute");
        }
    }

    async fn propose(
        &self,
        shard: GroupId,
        tenant: TenantId,
        step: ElsewhereStep,
        deadline: Instant,
    ) -> Result<(), TryError> {
        let command = Command::Billing(BillingStep::SessionsElsewhere(tenant, step));
        match self
            .proposer
            .propose_to_group(shard, &command, deadline)
            .await?
        {
            Outcome::Rejected(Rejection::SessionLimit { cap }) => {
                Err(Refused::SessionLimit { cap }.into())
            }
            _ => Ok(()),
        }
    }
}

/// A tenant's live sessions in a shard, and their bytes. Since format 14.
#[derive(Encode, Decode)]
pub(crate) struct CountersQuery(TenantId);

impl GroupQuery for CountersQuery {
    const NUMBER: u8 = 34;
    const SPANS_SLOTS: bool = true;
    type Answer = TenantCounters;
    type Part = LocalNode;

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        Ok(TenantCounters::load(&at.view, self.0)?)
    }
}

/// What the shard of a tenant's slot knows of the sessions in other shards, and its log time. Since format 14.
#[derive(Encode, Decode)]
pub(crate) struct ElsewhereQuery(TenantId);

impl GroupQuery for ElsewhereQuery {
    const NUMBER: u8 = 35;
    const SPANS_SLOTS: bool = true;
    type Answer = (SessionsElsewhere, UnixMillis);
    type Part = LocalNode;

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        Ok((
            SessionsElsewhere::load(&at.view, self.0)?,
            at.group.log_time(),
        ))
    }
}

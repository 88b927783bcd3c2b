//! Decides which copies of a lost region's sessions become live here, and promotes one at its first use.
//!
//! A request only changes the order of a shard's takeover (`failover/takeover.rs`). Its session is promoted while that
//! takeover runs on this node, by the same rules and the same command.

use std::collections::BTreeMap;
use std::sync::Arc;

use bincode::{Decode, Encode};
use model::format::Format;
use model::id::{GroupId, RegionId, SessionKey, Slot, TenantId};
use model::meta::{Loss, RENEW_INTERVAL};
use model::shard::{
    Command, FailoverStep, Location, Record, ReplicationStep, SessionReplica, TakeoverState,
};
use model::sharing::MAX_LOCK_TTL;
use model::tagged::Added;
use model::tenant::replication::successor;
use model::time::UnixMillis;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::TryError;
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::regions::location_query::LocationQuery;
use crate::regions::replication::Replication;
use crate::regions::states::{Regions, is_taken_over_after};
use crate::routing::router::Router;
use crate::routing::router::query::{GroupQuery, Queried};

/// A region that is lost.
#[derive(Clone)]
pub(crate) struct LostRegion {
    pub(crate) region: RegionId,
    /// The number of the loss among those of the region.
    pub(crate) losses: u32,
    pub(crate) lost: Loss,
    /// All regions of the cluster. The successor is one of them.
    pub(crate) regions: Vec<RegionId>,
}

impl LostRegion {
    /// The step that makes the copies of these sessions live in this region, `home`.
    pub(crate) fn promote(
        &self,
        home: RegionId,
        sessions: Vec<SessionKey>,
        locks_since: Option<UnixMillis>,
    ) -> ReplicationStep {
        ReplicationStep::Failover(Box::new(FailoverStep::Promote {
            from: self.region,
            loss: self.losses,
            home,
            number: self.lost.number,
            locks_since: Added(locks_since),
            all: self.lost.by_operator,
            sessions,
        }))
    }
}

/// One shard's takeover after one loss of a region.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TakeoverId {
    pub(crate) group: GroupId,
    pub(crate) region: RegionId,
    pub(crate) losses: u32,
}

/// Turns copies into live sessions.
pub(crate) struct Promotions {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    regions: Arc<Regions>,
    replication: Arc<Replication>,
    /// The takeovers on this node that may promote sessions now.
    open: Mutex<BTreeMap<TakeoverId, LostRegion>>,
}

impl Promotions {
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        router: &Arc<Router>,
        regions: &Arc<Regions>,
        replication: &Arc<Replication>,
    ) -> Self {
        Self {
            node: Arc::clone(node),
            router: Arc::clone(router),
            regions: Arc::clone(regions),
            replication: Arc::clone(replication),
            open: Mutex::default(),
        }
    }

    /// Lets requests promote their sessions, until [`Self::close`]. The lost region's leases must have expired.
    pub(crate) fn open(&self, id: TakeoverId, lost_region: &LostRegion) {
        self.open.lock().insert(id, lost_region.clone());
    }

    /// Notes that a takeover no longer runs on this node.
    pub(crate) fn close(&self, id: TakeoverId) {
        self.open.lock().remove(&id);
    }

    /// Asks a shard where a session lives. If the shard is about to take the session over, it does so first.
    pub(crate) async fn locate(
        &self,
        group: GroupId,
        key: SessionKey,
        until: Instant,
    ) -> Result<Location, TryError> {
        if self.node.writes_format(Format::WHOLE_FAILOVER)? {
            Box::pin(
                self.router
                    .query_with(self, group, PromoteQuery(key), until),
            )
            .await
        } else {
            Box::pin(self.router.query(group, LocationQuery(key), until)).await
        }
    }

    /// A group's region, if it is lost and another one takes over the tenant's sessions.
    pub(crate) fn replaced_region(&self, group: GroupId, tenant: TenantId) -> Option<RegionId> {
        let region = group
            .region()
            .filter(|region| self.node.has_other_regions() && self.regions.is_lost(*region))?;
        let lost = self.regions.region_state(region).lost?;
        let kind = self.replication.replication_kind(tenant).ok()?;
        is_taken_over_after(&lost, kind).then_some(region)
    }

    /// The latest loss of a region for which a shard's takeover is open.
    fn open_loss(&self, group: GroupId, region: RegionId) -> Option<LostRegion> {
        let id = |losses| TakeoverId {
            group,
            region,
            losses,
        };
        let open = self.open.lock();
        let latest = open.range(id(0)..=id(u32::MAX)).next_back();
        latest.map(|(_, lost_region)| lost_region.clone())
    }

    /// Whether this region takes over a copy after this loss.
    pub(crate) fn takes_over(
        &self,
        lost_region: &LostRegion,
        tenant: TenantId,
        copy: &SessionReplica,
    ) -> Result<bool, TryError> {
        Ok(copy.pointer.home == lost_region.region
            && self
                .regions
                .is_taken_over_from(lost_region.region, copy.live.feed_position)
            && self.wants_takeover(lost_region, tenant)?
            && self.successor(lost_region, tenant)? == Some(self.node.region))
    }

    /// Whether a tenant's settings still ask for a takeover. A copy may not reflect a change of the settings yet.
    pub(crate) fn wants_takeover(
        &self,
        lost_region: &LostRegion,
        tenant: TenantId,
    ) -> Result<bool, TryError> {
        Ok(is_taken_over_after(
            &lost_region.lost,
            self.replication.replication_kind(tenant)?,
        ))
    }

    /// The region that takes over a tenant's sessions of the lost region.
    pub(crate) fn successor(
        &self,
        lost_region: &LostRegion,
        tenant: TenantId,
    ) -> Result<Option<RegionId>, TryError> {
        let rule = self.replication.copy_rule_of(tenant)?;
        Ok(rule.and_then(|it| {
            lost_region
                .lost
                .successor(lost_region.region, &lost_region.regions, &it)
        }))
    }

    /// The start of the outage, if a tenant's locks survive it. They do only in the region for which its writes have
    /// waited: if that one is lost too, the copies here may lack a release.
    pub(crate) fn locks_since(
        &self,
        lost_region: &LostRegion,
        tenant: TenantId,
    ) -> Result<Option<UnixMillis>, TryError> {
        let awaited = self
            .replication
            .copy_rule_of(tenant)?
            .and_then(|rule| successor(lost_region.region, &lost_region.regions, &rule, |_| false));
        if awaited != Some(self.node.region) || !self.replication.keeps_locks(tenant)? {
            return Ok(None);
        }
        // An estimate is enough. If it is too early, an abandoned lock delays the next agent once more.
        let undeclared = if lost_region.lost.by_operator {
            MAX_LOCK_TTL
        } else {
            self.node.config.region_loss_timeout + RENEW_INTERVAL
        };
        Ok(Some(lost_region.lost.since.minus(undeclared)))
    }
}

/// See [`Promotions::locate`]. Since format 16.
#[derive(Encode, Decode)]
pub(crate) struct PromoteQuery(pub(crate) SessionKey);

impl GroupQuery for PromoteQuery {
    const NUMBER: u8 = 97;
    type Answer = Location;
    type Part = Promotions;

    fn slot(&self) -> Option<Slot> {
        Some(self.0.session.slot())
    }

    async fn answer(&self, promotions: &Promotions, at: Queried<'_>) -> Result<Location, TryError> {
        let (key, group) = (self.0, at.group);
        let Some(Record::Replica(copy)) = Record::load(&at.view, key.tenant, key.session)? else {
            return Ok(Location::of(&at.view, key)?);
        };
        let home = copy.pointer.home;
        let state = promotions.regions.region_state(home);
        if state.lost.is_some() && TakeoverState::load(&at.view, home)?.loss < state.losses {
            if !group.is_leader() {
                return Err(TryError::NotLeader(group.leader()));
            }
            if let Some(lost_region) = promotions.open_loss(group.id(), home)
                && promotions.takes_over(&lost_region, key.tenant, &copy)?
            {
                let locks_since = promotions.locks_since(&lost_region, key.tenant)?;
                let step = lost_region.promote(promotions.node.region, vec![key], locks_since);
                group.propose(Command::Replicate(step), at.deadline).await?;
            }
        }
        Ok(Location::of(&View::of(group)?, key)?)
    }
}

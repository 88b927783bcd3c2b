//! Brings the session events of the shards that this node leads to their tenants' ledgers.
//!
//! An event leaves its shard only when the ledger has it. After a crash between the two steps it is sent again, which
//! changes nothing. A ledger that does not answer delays only its own events.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::FuturesUnordered;
use model::id::{GroupId, SessionKey, TenantId};
use model::shard::{Command, RelayStep, SessionEvent, SessionEventKind};
use tokio::time::Instant;

use super::details::{DeletionDetailsQuery, deletion_details};
use crate::billing::ledgers::DELIVERY_TIMEOUT;
use crate::core_parts::Core;
use crate::error::TryError;
use crate::node::background::{Job, Turn, next_ended};
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::regions::states::Regions;
use crate::routing::proposer::Proposer;
use crate::routing::router::Router;
use crate::tenancy::names::SealedNames;
use raft_api::shard::ShardGroup;

/// Most outboxes that a node relays to one ledger shard at a time.
const OUTBOXES_PER_LEDGER: usize = 64;

/// The way of one outbox.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Route {
    ledger: GroupId,
    shard: GroupId,
    tenant: TenantId,
}

/// Relays session events.
pub(crate) struct EventRelay {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    regions: Arc<Regions>,
    proposer: Arc<Proposer>,
    sealed_names: Arc<SealedNames>,
}

impl EventRelay {
    pub(crate) fn new(core: &Core, sealed_names: &Arc<SealedNames>) -> Self {
        Self {
            node: Arc::clone(&core.node),
            router: Arc::clone(&core.router),
            regions: Arc::clone(&core.regions),
            proposer: Arc::clone(&core.proposer),
            sealed_names: Arc::clone(sealed_names),
        }
    }

    /// Runs until the service is closed.
    pub(crate) async fn relay_events(&self) {
        let mut rounds = Job::RelayEvents.rounds(&self.node);
        let mut under_way: FuturesUnordered<BoxFuture<'_, Route>> = FuturesUnordered::new();
        let (mut busy, mut waiting) = (BTreeSet::<Route>::new(), Vec::<Route>::new());
        while let Some(turn) = rounds.next_or(next_ended(&mut under_way)).await {
            match turn {
                Turn::Round => {
                    // Routes that have had no turn stay in front, or the first tenants could take all turns.
                    let known: BTreeSet<Route> = waiting.iter().copied().collect();
                    let found = self.routes().unwrap_or_default();
                    waiting.extend(found.into_iter().filter(|route| !known.contains(route)));
                }
                Turn::Event(route) => {
                    busy.remove(&route);
                }
            }
            let mut full = BTreeSet::new();
            waiting.retain(|route| {
                let same_ledger = busy.iter().filter(|other| other.ledger == route.ledger);
                if full.contains(&route.ledger) || same_ledger.count() >= OUTBOXES_PER_LEDGER {
                    full.insert(route.ledger);
                    return true;
                }
                if busy.insert(*route) {
                    under_way.push(self.drain(*route).boxed());
                }
                false
            });
        }
    }

    /// The outboxes with events. That of a tenant that this node does not know yet is left out.
    fn routes(&self) -> Result<Vec<Route>, TryError> {
        let (links, mut routes) = (self.node.links()?, Vec::new());
        for group in self.node.led_shards()? {
            let (view, shard, mut next) = (View::of(&group)?, group.id(), Some(TenantId(0)));
            while let Some(from) = next
                && let Some(tenant) = SessionEvent::next_tenant(&view, from)?
            {
                if let Ok(ledger) = self.regions.ledger_of(&links, tenant) {
                    routes.push(Route {
                        ledger,
                        shard,
                        tenant,
                    });
                }
                next = tenant.0.checked_add(1).map(TenantId);
            }
        }
        Ok(routes)
    }

    async fn drain(&self, route: Route) -> Route {
        loop {
            match self.relay_batch(route).await {
                Ok(true) => {}
                Ok(false) => return route,
                Err(error) => {
                    tracing::debug!(%error, "some session events are not in their ledger yet: they are sent again");
                    return route;
                }
            }
        }
    }

    /// Returns whether another whole batch waits.
    async fn relay_batch(&self, route: Route) -> Result<bool, TryError> {
        let Route {
            ledger,
            shard,
            tenant,
        } = route;
        let group = self.node.links()?.directory.local_replica(shard);
        let group = group.ok_or(TryError::NotLeader(None))?;
        let mut events = self.read_batch(&group, tenant).await?;
        let Some(last) = events.last().map(|event| event.number) else {
            return Ok(false);
        };
        let mut members = Vec::new();
        for event in &mut events {
            if let SessionEventKind::Action(_, actor) = &mut event.kind {
                members.extend(actor.member.as_mut());
            }
        }
        Box::pin(self.sealed_names.open_names(tenant, members)).await;
        let receive = Command::Relay(tenant, RelayStep::Receive(shard, events));
        Box::pin(self.proposer.propose_accepted(
            ledger,
            receive,
            Instant::now() + DELIVERY_TIMEOUT,
        ))
        .await?;
        let acknowledge = Command::Relay(tenant, RelayStep::Acknowledge(last));
        group
            .propose(acknowledge, Instant::now() + DELIVERY_TIMEOUT)
            .await?;
        Ok(SessionEvent::has_backlog(&View::of(&group)?, tenant)?)
    }

    /// Each deletion gets its details, because only the ledger knows for sure whether an endpoint wants it.
    async fn read_batch(
        &self,
        group: &Arc<dyn ShardGroup>,
        tenant: TenantId,
    ) -> Result<Vec<SessionEvent>, TryError> {
        let view = View::of(group)?;
        let mut events = SessionEvent::batch(&view, tenant)?;
        for event in events.iter_mut().filter(|event| event.is_deletion()) {
            let session = SessionKey::new(tenant, event.session);
            let by = match &event.kind {
                SessionEventKind::Action(_, actor) => actor.key,
                _ => None,
            };
            let mut details = deletion_details(&view, &self.node.keys, session, by);
            if details == Err(TryError::OTHER_SHARD) {
                let child = self
                    .node
                    .links()?
                    .present_group(group.id(), event.session.slot())?;
                let until = Instant::now() + DELIVERY_TIMEOUT;
                details = Box::pin(self.router.query(
                    child,
                    DeletionDetailsQuery(session, by),
                    until,
                ))
                .await;
            }
            event.details = match details {
                Err(TryError::Damaged) => None,
                details => details?,
            };
        }
        Ok(events)
    }
}

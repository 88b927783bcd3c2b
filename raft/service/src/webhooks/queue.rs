//! The deliveries that are due in the ledgers that this node leads.
//!
//! A delivery leaves its queue only when the ledger's log has its result. So a new leader repeats what the one before
//! has not recorded. The work grows with the tenants that have events waiting, and not with all tenants.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use interface::Failure;
use model::codec::Blob;
use model::format::Format;
use model::id::{SessionKey, TenantId};
use model::shard::webhooks::{
    Attempt, AttemptResult, Delivery, EndpointId, Hold, Place, Queue, SessionDetails, Subject,
    Target, TenantWebhooks, WebhookEvent, WebhookStep, tenants_with_webhooks,
};
use model::time::UnixMillis;

use super::endpoints::Endpoints;
use super::targets;
use crate::billing::changed::ChangedLedgers;
use crate::core_parts::Core;
use crate::encryption::record_keys::name_key_of;
use crate::error::TryError;
use crate::events::details::open_details;
use crate::node::custody::check_custody;
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::regions::states::Regions;
use crate::routing::deadline::deadline_in;
use crate::routing::router::Router;
use raft_api::shard::ShardGroup;

/// Most deliveries of an endpoint in one batch.
const MAX_BATCH: usize = 64;
/// Tenants that are listed at a time.
const PAGE_TENANTS: usize = 500;
/// How long a batch waits for the shards of its sessions.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(3);

/// Names an endpoint in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct EndpointKey {
    /// Its tenant.
    pub tenant: TenantId,
    /// Its id.
    pub endpoint: EndpointId,
}

/// An endpoint with deliveries that are due. [`WebhookQueue::deliveries`] gives them.
pub struct DueEndpoint {
    /// The endpoint.
    pub key: EndpointKey,
    /// The name of its tenant.
    pub tenant_name: String,
    /// Its URL and secret.
    pub target: Target,
    batch: Vec<(Place, Delivery)>,
}

/// An event to send.
pub struct DueDelivery {
    /// Names the delivery in its [`Attempt`].
    pub place: Place,
    /// The event.
    pub event: WebhookEvent,
    /// Empty unless the event is about a session whose key still exists.
    pub details: SessionDetails,
}

/// The endpoint of a tenant that has been due for the longest time.
struct Candidate {
    group: model::id::GroupId,
    key: EndpointKey,
    target: Blob,
    queue: Queue,
    view: View,
    now: UnixMillis,
}

/// What the webhook sender of a node sends, and where it records the results.
pub struct WebhookQueue {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    regions: Arc<Regions>,
    endpoints: Arc<Endpoints>,
    pub(crate) changed: ChangedLedgers,
    /// The number of the tenant whose turn is next.
    turn: AtomicU32,
}

impl WebhookQueue {
    pub(crate) fn new(core: &Core, endpoints: &Arc<Endpoints>) -> Self {
        Self {
            node: Arc::clone(&core.node),
            router: Arc::clone(&core.router),
            regions: Arc::clone(&core.regions),
            endpoints: Arc::clone(endpoints),
            changed: ChangedLedgers::default(),
            turn: AtomicU32::new(0),
        }
    }

    /// At most `most` endpoints that are due and not busy, one of each tenant. Tenants with fewer busy endpoints come
    /// first, and equal ones take turns.
    ///
    /// # Errors
    /// If the node starts or stops.
    pub fn due(
        &self,
        busy: &HashSet<EndpointKey>,
        most: usize,
    ) -> Result<Vec<DueEndpoint>, Failure> {
        let mut candidates = Vec::new();
        for group in self
            .node
            .led_ledgers()
            .map_err(|error| error.into_failure(false))?
        {
            if let Err(error) = self.add_candidates(&group, busy, &mut candidates) {
                tracing::debug!(%error, "cannot read which webhook deliveries are due");
                self.changed.scan_again(group.id());
            }
        }
        let mut loads: HashMap<TenantId, usize> = HashMap::new();
        for key in busy {
            *loads.entry(key.tenant).or_default() += 1;
        }
        let turn = self.turn.load(Ordering::Relaxed);
        candidates.sort_by_key(|Candidate { key, .. }| {
            (
                loads.get(&key.tenant).copied(),
                key.tenant.0.wrapping_sub(turn),
            )
        });
        let opened = candidates.iter().filter_map(|candidate| {
            self.open(candidate).unwrap_or_else(|error| {
                tracing::debug!(%error, "cannot open a webhook endpoint: it is tried again");
                None
            })
        });
        let due: Vec<_> = opened.take(most).collect();
        if let Some(last) = due.last() {
            self.turn
                .store(last.key.tenant.0.wrapping_add(1), Ordering::Relaxed);
        }
        Ok(due)
    }

    fn add_candidates(
        &self,
        group: &Arc<dyn ShardGroup>,
        busy: &HashSet<EndpointKey>,
        candidates: &mut Vec<Candidate>,
    ) -> Result<(), TryError> {
        if self.changed.begin_scan(group.id()) {
            let view = View::of(group)?;
            let mut page = tenants_with_webhooks(&view, None, PAGE_TENANTS)?;
            while let Some(last) = page.last().copied() {
                self.changed.add_unsent(group.id(), &page);
                page = tenants_with_webhooks(&view, Some(last), PAGE_TENANTS)?;
            }
        }
        let mut after = None;
        while let Some(tenant) = self.changed.take_unsent(group.id(), after) {
            after = Some(tenant);
            let (view, now) = (View::of(group)?, group.log_time());
            let mut waiting = TenantWebhooks::load(&view, tenant)?.endpoints;
            waiting.retain(|(endpoint, queue)| !endpoint.is_paused && queue.pending > 0);
            if waiting.is_empty() {
                continue;
            }
            self.changed.add_unsent(group.id(), &[tenant]);
            let key = |endpoint| EndpointKey { tenant, endpoint };
            waiting.retain(|(endpoint, queue)| {
                queue.next_due() <= Some(now) && !busy.contains(&key(endpoint.id))
            });
            if let Some((endpoint, queue)) = waiting
                .into_iter()
                .min_by_key(|(_, queue)| queue.next_due())
            {
                candidates.push(Candidate {
                    group: group.id(),
                    key: key(endpoint.id),
                    target: endpoint.target,
                    queue,
                    view,
                    now,
                });
            }
        }
        Ok(())
    }

    /// `None` if the tenant is erased, or this node's copies do not have it or its name key yet.
    fn open(&self, candidate: &Candidate) -> Result<Option<DueEndpoint>, TryError> {
        let tenant = candidate.key.tenant;
        let record = self
            .node
            .tenant(tenant)?
            .filter(|record| record.erased.is_none());
        check_custody(&candidate.view, tenant)?;
        let (group, view) = if candidate.group.is_records() {
            (candidate.group, candidate.view.clone())
        } else {
            let directory = self.node.directory()?;
            (directory.id(), View::of(&directory)?)
        };
        let key = self
            .node
            .keys
            .record_key(&view, group, name_key_of(tenant))?;
        let target = targets::open(key.as_ref(), tenant, &candidate.target);
        let Some((record, target)) = record.zip(target) else {
            return Ok(None);
        };
        let mut batch = candidate.queue.first(&candidate.view, MAX_BATCH)?;
        batch.retain(|(place, _)| place.due <= candidate.now);
        Ok(Some(DueEndpoint {
            key: candidate.key,
            tenant_name: record.name,
            target,
            batch,
        }))
    }

    /// The events to send to an endpoint. One whose session's shard does not answer is postponed instead, so that it
    /// holds up no other. If that lasts, it is sent without its details.
    pub fn deliveries<'a>(&'a self, due: &'a DueEndpoint) -> BoxFuture<'a, Vec<DueDelivery>> {
        Box::pin(async move {
            let mut opening = Vec::new();
            for (_, delivery) in &due.batch {
                opening.push(self.details(due.key.tenant, &delivery.event.subject));
            }
            let opened = join_all(opening).await;
            let (mut ready, mut postponed) = (Vec::new(), Vec::new());
            for ((place, delivery), details) in due.batch.iter().zip(opened) {
                let place = *place;
                if details.is_err() && delivery.waits_for_details() {
                    let result = AttemptResult::NotSent;
                    postponed.push(Attempt { place, result });
                } else {
                    ready.push(DueDelivery {
                        place,
                        event: delivery.event.clone(),
                        details: details.unwrap_or_default(),
                    });
                }
            }
            if let Err(error) = self.record(due.key, postponed).await {
                tracing::debug!(%error, "cannot postpone webhook deliveries");
            }
            ready
        })
    }

    async fn details(
        &self,
        tenant: TenantId,
        subject: &Subject,
    ) -> Result<SessionDetails, TryError> {
        let Subject::Session(session, Some(sealed)) = subject else {
            return Ok(SessionDetails::default());
        };
        let (key, deadline) = (
            SessionKey::new(tenant, *session),
            deadline_in(DETAILS_TIMEOUT),
        );
        let opened = open_details(
            &self.node,
            &self.router,
            &self.regions,
            key,
            sealed,
            deadline,
        )
        .await?;
        Ok(opened.unwrap_or_default())
    }

    /// Records the results of attempts. Deliveries of the batch that were not tried stay due.
    ///
    /// # Errors
    /// If the log did not take the results. The events are then sent again.
    pub fn record(
        &self,
        key: EndpointKey,
        attempts: Vec<Attempt>,
    ) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            if attempts.is_empty() {
                return Ok(());
            }
            let recorded = self
                .endpoints
                .propose(key.tenant, WebhookStep::Record(key.endpoint, attempts));
            recorded.await.map_err(|error| error.into_failure(false))
        })
    }

    /// Holds back the events of an endpoint, as it has asked. Before format 16, the usual delays apply instead.
    ///
    /// # Errors
    /// If the log did not take it.
    pub fn hold(&self, key: EndpointKey, hold: Hold) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            let failure = |error: TryError| error.into_failure(false);
            if !self
                .node
                .writes_format(Format::WEBHOOK_HOLDS)
                .map_err(failure)?
            {
                return Ok(());
            }
            let step = WebhookStep::Hold(key.endpoint, hold);
            self.endpoints
                .propose(key.tenant, step)
                .await
                .map_err(failure)
        })
    }
}

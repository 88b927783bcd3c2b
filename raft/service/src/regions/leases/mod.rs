//! A region's lease. Each node of the region holds it by itself, and counts its time from when it asked for it.
//!
//! Guarantee: a session with automatic failover is written and read linearizably only by a node that holds its region's
//! lease. The node checks that when the request has arrived, and again before it answers. Time during which the machine
//! slept counts.

pub(crate) mod continuity;
mod giving_way;

use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use metrics::gauge;
use model::id::GroupId;
use model::meta::{
    LEASE_DURATION, LOSS_TIMEOUT, MetaCommand, MetaOutcome, RENEW_INTERVAL, RegionCommand,
};
use model::placement;
use model::shard::FeedPosition;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::error::{NotReadyReason, TryError};
use crate::node::background::{Job, Turn, next_ended};
use crate::node::local_node::LocalNode;
use crate::regions::states::Regions;
use crate::routing::deadline::time_left;
use crate::routing::router::Router;
use continuity::Continuity;
use raft_api::sleep::SleepWatch;

/// Between two tries to get a lease.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// For so long after a start or a return, requests wait for the lease. The meta group may have to elect a leader first.
const FIRST_LEASE_TIME: Duration = Duration::from_secs(4);
/// Most requests for the lease that are in progress.
const MAX_RENEWALS: usize = 8;

/// What this node knows of its region's lease.
pub(crate) struct Lease {
    sleep: Arc<SleepWatch>,
    clock_rate: ClockRate,
    requests: Mutex<LeaseRequests>,
    started: Instant,
}

/// When this node asked for its last leases.
#[derive(Clone, Copy, Default)]
struct LeaseRequests {
    /// For the last lease that was granted.
    granted: Option<Instant>,
    /// For the last lease that was refused. A refusal ends all leases that were asked for before.
    refused: Option<Instant>,
    /// When the first refusal since the last grant came.
    first_refused: Option<Instant>,
}

impl Lease {
    pub(crate) fn new(pace: ClockRate) -> Self {
        Self {
            sleep: SleepWatch::new(),
            clock_rate: pace,
            requests: Mutex::default(),
            started: Instant::now(),
        }
    }

    /// Whether the node has just started, and has had no answer to a request for the lease.
    fn is_awaited(&self) -> bool {
        let LeaseRequests {
            granted, refused, ..
        } = *self.requests.lock();
        granted.or(refused).is_none() && self.started.elapsed() < FIRST_LEASE_TIME
    }

    /// Whether the refusals began a moment ago.
    fn was_just_refused(&self) -> bool {
        self.requests
            .lock()
            .first_refused
            .is_some_and(|asked| asked.elapsed() < FIRST_LEASE_TIME)
    }

    /// How long ago the last granted lease was asked for.
    fn age(&self) -> Option<Duration> {
        self.requests.lock().granted.map(|asked| asked.elapsed())
    }

    /// Whether the lease that was granted last is still valid.
    pub(crate) fn holds(&self) -> bool {
        let LeaseRequests {
            granted, refused, ..
        } = *self.requests.lock();
        granted.is_some_and(|asked| {
            refused < granted
                && self.clock_rate.elapsed_since(asked) < LEASE_DURATION
                && self.sleep.is_after_last_sleep(asked)
        })
    }

    /// The lease that was asked for at this time is granted.
    pub(crate) fn granted(&self, asked: Instant) {
        let mut last = self.requests.lock();
        last.granted = last.granted.max(Some(asked));
        last.first_refused = None;
    }

    /// The lease that was asked for at this time is refused, because the region is lost.
    pub(crate) fn refused(&self, asked: Instant) {
        let mut last = self.requests.lock();
        last.refused = last.refused.max(Some(asked));
        last.first_refused.get_or_insert_with(Instant::now);
    }

    /// How long ago the last lease ended. `None` if there never was one.
    fn expired_for(&self) -> Option<Duration> {
        let granted = self.requests.lock().granted;
        granted.map(|asked| {
            self.clock_rate
                .elapsed_since(asked)
                .saturating_sub(LEASE_DURATION)
        })
    }
}

/// Decides whether this node may serve sessions that another region could have taken over.
pub(crate) struct Leases {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    regions: Arc<Regions>,
    pub(crate) clock_rate: ClockRate,
    lease: Lease,
    continuity: Continuity,
}

impl Leases {
    pub(crate) fn new(node: &Arc<LocalNode>, router: &Arc<Router>, regions: &Arc<Regions>) -> Self {
        Self {
            node: Arc::clone(node),
            router: Arc::clone(router),
            regions: Arc::clone(regions),
            clock_rate: ClockRate(node.config.clock_rate),
            lease: Lease::new(ClockRate(node.config.clock_rate)),
            continuity: Continuity::new(ClockRate(node.config.clock_rate)),
        }
    }

    /// Fails if another region may have taken over the session with this position in the shard's feed. `None`: the
    /// session has no copies, so no region can.
    pub(crate) fn may_serve(
        &self,
        group: GroupId,
        change: Option<FeedPosition>,
    ) -> Result<(), TryError> {
        let Some(change) = change else { return Ok(()) };
        let may = match change.leased {
            true => self.lease.holds(),
            false => self.may_serve_without_lease(group, change),
        };
        match may {
            true => Ok(()),
            false if change.leased && (self.lease.is_awaited() || self.is_returning()) => {
                Err(TryError::NotReady(NotReadyReason::Starting))
            }
            false => Err(TryError::NotReady(NotReadyReason::NoRegionLease)),
        }
    }

    /// Whether the lost region reaches the meta group again, so that its lease is about to come.
    fn is_returning(&self) -> bool {
        self.lease.was_just_refused()
            && self
                .regions
                .region_state(self.node.region)
                .lost
                .is_none_or(|lost| !lost.by_operator)
    }

    /// How much older a local read of a session may be than its replica says, because another region may have taken
    /// over.
    pub(crate) fn extra_staleness(
        &self,
        change: Option<FeedPosition>,
    ) -> Result<Duration, TryError> {
        let Some(change) = change else {
            return Ok(Duration::ZERO);
        };
        if !change.leased {
            return self.extra_staleness_without_lease();
        }
        let over = self.lease.expired_for().or_else(|| {
            // The region was lost before this node started.
            let lost = self.regions.region_state(self.node.region).lost?;
            Some(self.node.clock.now().since(lost.since) + LOSS_TIMEOUT)
        });
        over.ok_or(TryError::NotReady(NotReadyReason::Stale))
    }

    /// Whether this node holds its region's lease, or the cluster needs no leases.
    pub(crate) fn holds_lease_if_needed(&self) -> bool {
        !self.regions.meta_state().uses_leases || self.lease.holds()
    }

    /// Whether the node has just started, and its first lease may still come. Later, a missing lease is no reason to avoid
    /// the node: it serves the sessions that need none, and forwards requests to the regions that have taken over.
    pub(crate) fn awaits_first_lease(&self) -> bool {
        self.lease.started.elapsed() < LEASE_DURATION
            && self.lease.age().is_none()
            && self.lacks_lease()
    }

    /// Whether this node stores sessions, and cannot serve those with automatic failover.
    pub(crate) fn lacks_lease(&self) -> bool {
        !self.holds_lease_if_needed() && self.stores_sessions()
    }

    /// How long ago this node asked for the lease that it holds. `None` if it holds none, or the cluster needs none.
    pub(crate) fn lease_age(&self) -> Option<Duration> {
        let lease = &self.lease;
        let holds = self.regions.meta_state().uses_leases && lease.holds();
        lease.age().filter(|_| holds)
    }

    /// Waits until this node holds its region's lease.
    pub(crate) async fn until_leased(&self, deadline: Instant) -> Result<(), TryError> {
        while !self.lease.holds() {
            time_left(deadline)?;
            sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }

    /// Renews the region's lease while the cluster needs leases, until the service is closed.
    pub(crate) async fn maintain_lease(&self) {
        // A renewal that waits for a lost leader must not delay the next one.
        let mut under_way = FuturesUnordered::new();
        let mut rounds = Job::MaintainLease.rounds(&self.node);
        while let Some(turn) = rounds.next_or(next_ended(&mut under_way)).await {
            match turn {
                Turn::Event(true) => {}
                // The lease was not granted.
                Turn::Event(false) => rounds.shorten_pause(RETRY_INTERVAL),
                Turn::Round => {
                    let is_needed = self.regions.meta_state().uses_leases && self.stores_sessions();
                    if is_needed && under_way.len() < MAX_RENEWALS {
                        under_way.push(self.renew_or_give_way());
                        rounds.set_pause(RENEW_INTERVAL);
                    }
                }
            }
            if self.regions.meta_state().uses_leases {
                let age = self.lease.age();
                gauge!("psp_region_lease_age_seconds").set(age.map_or(-1.0, |it| it.as_secs_f64()));
            }
        }
    }

    /// Whether this node has replicas of sessions.
    fn stores_sessions(&self) -> bool {
        self.node.links().is_ok_and(|links| {
            let (region, shards) = links.directory.region();
            let mut groups = placement::shard_groups(region, shards);
            groups.any(|group: GroupId| links.directory.local_replica(group).is_some())
        })
    }

    /// Asks the meta group for the lease, which counts from `asked`. Returns whether it was granted.
    async fn renew(&self, asked: Instant) -> bool {
        let Ok(meta) = self.node.meta() else {
            return false;
        };
        let renew = RegionCommand::Renew(self.node.region);
        match meta.change(MetaCommand::Region(renew)).await {
            Ok(MetaOutcome::Done) => {
                self.lease.granted(asked);
                true
            }
            Ok(outcome) => {
                self.lease.refused(asked);
                if !self.regions.is_lost(self.node.region) {
                    // The meta group has declared the region lost, and this node has not learned it yet.
                    self.continuity.interrupt();
                }
                tracing::debug!(
                    ?outcome,
                    "the lease of this region is not renewed: another region takes over"
                );
                false
            }
            Err(_unknown) => false,
        }
    }
}

/// The speed of this node's clock when it measures leases: 1, except in tests, which simulate clocks with a wrong rate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockRate(pub(crate) f64);

impl ClockRate {
    /// The time that has passed since then on this clock.
    pub(crate) fn elapsed_since(self, at: Instant) -> Duration {
        at.elapsed().mul_f64(self.0)
    }
}

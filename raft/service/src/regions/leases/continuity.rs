//! Finds out whether another region may have taken over sessions of this node's region without the node's knowledge.
//! This is about sessions that are served without a lease.
//!
//! These sessions have copies, and their tenants want manual failover: other regions take them over when an operator
//! declares their region lost. An operator does so only for a region that serves no clients. So nothing was taken over
//! unnoticed if a node has served the region without a break since it knew the region's state.
//!
//! After a break of [`LEASE_DURATION`] (a start, a pause, no quorum), a node asks the meta group and the other nodes of
//! its region, until one of them knows the state, or an operator says that nothing was taken over.
//!
//! Until then, the node serves only what no other region can have taken over:
//! - sessions without copies,
//! - sessions that were created since the break.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use futures::future::join_all;
use interface::Refused;
use model::id::GroupId;
use model::meta::{LEASE_DURATION, MetaState};
use model::placement;
use model::shard::{FeedPosition, ShardHead};
use model::time::UnixMillis;
use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;

use super::{ClockRate, Leases};
use crate::error::{NotReadyReason, TryError};
use crate::node::view::View;
use crate::routing::router::query::NodeRequest;
use raft_api::shard::ShardGroup;
use raft_api::sleep::SleepWatch;

/// How long the meta group has to report the region's state, and each shard the number of its last change.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// What a node knows of breaks in its region's service.
pub(crate) struct Continuity {
    clock_rate: ClockRate,
    sleep: Arc<SleepWatch>,
    /// When this node last served the region, if there was no break since it knew the region's state.
    last_served: Mutex<Option<Instant>>,
    /// After a break, until the region's state is known: when this was noted last, and for each shard the number of its
    /// last change before any session was created after the break.
    changes_before_break: RwLock<Option<(Instant, HashMap<GroupId, u64>)>>,
}

impl Continuity {
    pub(crate) fn new(pace: ClockRate) -> Self {
        Self {
            clock_rate: pace,
            sleep: SleepWatch::new(),
            last_served: Mutex::default(),
            changes_before_break: RwLock::default(),
        }
    }

    /// Whether less than [`LEASE_DURATION`] has passed since a time, and the machine has not slept since.
    fn is_recent(&self, at: Instant) -> bool {
        self.clock_rate.elapsed_since(at) < LEASE_DURATION && self.sleep.is_after_last_sleep(at)
    }

    /// Whether nothing can have been taken over without this node's knowledge.
    pub(crate) fn is_unbroken(&self) -> bool {
        let served = *self.last_served.lock();
        served.is_some_and(|at| self.is_recent(at))
    }

    /// The node serves its region now. That counts only if there was no break.
    fn continue_service(&self) {
        if self.is_unbroken() {
            *self.last_served.lock() = Some(Instant::now());
        }
    }

    /// The region's state was known at this time.
    pub(crate) fn set_state_known(&self, at: Instant) {
        let mut served = self.last_served.lock();
        *served = served.max(Some(at));
        *self.changes_before_break.write() = None;
    }

    /// What this node knows of the region's state is out of date.
    pub(crate) fn interrupt(&self) {
        *self.last_served.lock() = None;
    }

    /// Whether there was a break, and this node has not learned the region's state since.
    pub(crate) fn is_unclear(&self) -> bool {
        self.changes_before_break.read().is_some()
    }

    /// Whether a session was created since the break.
    fn is_new(&self, group: GroupId, change: FeedPosition) -> bool {
        let before = self.changes_before_break.read();
        let before = before.as_ref().filter(|(at, _)| self.is_recent(*at));
        let last = before.and_then(|(_, changes)| changes.get(&group));
        last.is_some_and(|last| change.number > *last)
    }

    /// Notes the last change of each shard before any session was created after the break.
    ///
    /// Does nothing if the region's state has become known meanwhile.
    fn note_changes(&self, changes: HashMap<GroupId, u64>) {
        // Locked as in `set_state_known`, which an operator's command may call at any time.
        let served = self.last_served.lock();
        if !served.is_some_and(|at| self.is_recent(at)) {
            *self.changes_before_break.write() = Some((Instant::now(), changes));
        }
    }

    /// The last changes that were noted of shards, if there was no other break since.
    fn known_before(&self) -> HashMap<GroupId, u64> {
        let before = self.changes_before_break.read();
        let known = before.as_ref().filter(|(at, _)| self.is_recent(*at));
        known
            .map(|(_, changes)| changes.clone())
            .unwrap_or_default()
    }
}

impl Leases {
    /// Whether this node may serve a session without a lease.
    pub(super) fn may_serve_without_lease(&self, group: GroupId, change: FeedPosition) -> bool {
        let continuity = &self.continuity;
        let is_known = continuity.is_unbroken() || continuity.is_new(group, change);
        is_known && !self.is_taken_by_operator()
    }

    /// Whether an operator has had other regions take over from this one, as far as this node knows.
    fn is_taken_by_operator(&self) -> bool {
        let lost = self.regions.region_state(self.node.region).lost;
        lost.is_some_and(|lost| lost.by_operator)
    }

    /// Whether a shard of this region has a quorum, and a replica here.
    fn serves_region(&self) -> bool {
        self.local_shards().is_ok_and(|shards| {
            let mut ages = shards.iter().filter_map(|shard| shard.staleness());
            ages.any(|age| age < LEASE_DURATION)
        })
    }

    /// The shards of this region that have a replica here.
    fn local_shards(&self) -> Result<Vec<Arc<dyn ShardGroup>>, TryError> {
        let links = self.node.links()?;
        let (region, shards) = links.directory.region();
        let groups = placement::shard_groups(region, shards);
        Ok(groups
            .filter_map(|it| links.directory.local_replica(it))
            .collect())
    }

    /// Notes that the region is served. After a break, finds out whether another region has taken over.
    pub(crate) async fn maintain_continuity(&self) {
        let continuity = &self.continuity;
        if self.serves_region() {
            continuity.continue_service();
        }
        if continuity.is_unbroken() {
            return;
        }
        self.note_last_changes().await;
        let asked = Instant::now();
        let (meta, peer) = tokio::join!(self.ask_meta_group(), self.ask_peers());
        if meta || peer {
            continuity.set_state_known(asked);
        }
    }

    /// Notes the last change of each shard once, before a session is created after the break.
    async fn note_last_changes(&self) {
        let mut known = self.continuity.known_before();
        let mut shards = self.local_shards().unwrap_or_default();
        shards.retain(|shard| !known.contains_key(&shard.id()));
        let looks = shards.into_iter().map(|shard| async move {
            shard.barrier(QUERY_TIMEOUT).await.ok()?;
            let head = ShardHead::load(&View::of(&shard).ok()?).ok()?;
            Some((shard.id(), head.changes))
        });
        let found: Vec<_> = join_all(looks).await;
        known.extend(found.into_iter().flatten());
        self.continuity.note_changes(known);
    }

    /// Whether the meta group has reported the region's current state.
    async fn ask_meta_group(&self) -> bool {
        let heard = match self.node.meta() {
            Ok(meta) => meta.barrier(QUERY_TIMEOUT).await.is_ok(),
            Err(_starting) => false,
        };
        let map = self.node.read_meta(MetaState::load).ok().filter(|_| heard);
        let is_known = map.is_some();
        if let Some(map) = map {
            self.regions.set_meta_state(Arc::new(map));
        }
        is_known
    }

    /// Whether another node has served the region without a break.
    async fn ask_peers(&self) -> bool {
        let Ok(links) = self.node.links() else {
            return false;
        };
        let me = links.directory.me();
        let peers = links.directory.nodes_of(self.node.region).into_iter();
        let peers = peers.filter(|node| *node != me);
        let asked = peers.map(|node| self.router.request_node(node, &KnowsRegionState));
        let answers = join_all(asked).await;
        answers.into_iter().any(|answer| answer == Ok(1))
    }

    /// Whether another region may have taken over from this one without this node's knowledge.
    pub(crate) fn is_region_state_unclear(&self) -> bool {
        self.continuity.is_unclear()
    }

    /// Whether this node has served its region without a break, and no other region has taken over. A node
    /// without replicas knows that only from others, and two of them must not confirm it to each other for ever.
    pub(crate) fn knows_region_state(&self) -> bool {
        let has_replicas = self.local_shards().is_ok_and(|shards| !shards.is_empty());
        has_replicas && !self.is_taken_by_operator() && self.continuity.is_unbroken()
    }

    /// How much older a local read of a session without a lease may be than its replica says, because another region
    /// may have taken over.
    pub(super) fn extra_staleness_without_lease(&self) -> Result<Duration, TryError> {
        let standing = self.regions.region_state(self.node.region);
        let since = match standing.lost.filter(|lost| lost.by_operator) {
            Some(lost) => lost.since,
            None if self.continuity.is_unbroken() => return Ok(Duration::ZERO),
            // This node does not know what the meta group has decided since its last entry here.
            None => self.regions.meta_state().log_time,
        };
        match since == UnixMillis::default() {
            true => Err(TryError::NotReady(NotReadyReason::Stale)),
            false => Ok(self.node.clock.now().since(since)),
        }
    }

    /// An operator says that no other region has taken over from this one.
    pub(crate) fn serve_again(&self) -> Result<(), TryError> {
        if self.is_taken_by_operator() {
            let why = "other regions have taken over from this one: it serves again by itself when it has received their changes";
            return Err(Refused::Invalid(why.to_owned()).into());
        }
        self.continuity.set_state_known(Instant::now());
        Ok(())
    }
}

/// Answers 1 if the node has served its region without a break, and no other region has taken over. Versions up to
/// 0.3.0 do not understand this.
#[derive(Encode, Decode)]
pub(crate) struct KnowsRegionState;

impl NodeRequest for KnowsRegionState {
    const NUMBER: u8 = 8;
    type Part = Leases;

    async fn answer(&self, leases: &Leases) -> Result<u32, TryError> {
        Ok(u32::from(leases.knows_region_state()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_operators_word_counts_while_the_node_still_checks_the_region_itself() {
        let continuity = Continuity::new(ClockRate(1.0));
        continuity.note_changes(HashMap::new());
        assert!(continuity.is_unclear());
        continuity.set_state_known(Instant::now());
        // The node had begun to ask its shards before that.
        continuity.note_changes(HashMap::new());
        assert!(continuity.is_unbroken() && !continuity.is_unclear());
    }
}

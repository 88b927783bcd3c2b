//! Local reads of sessions that live in other regions, from the copies in this region, and the age of these copies.
//!
//! While copies are read, this node asks the shards that they come from for the number of their last change, twice a
//! second. A copy that includes this change is as old as the question. This needs no clock but this node's own.
//!
//! If the region does not answer and never did, the age comes from the shards' log times, plus
//! [`MAX_CLOCK_DIFFERENCE`], by which these may differ.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use interface::{Consistency, ReadReply, ReadRequest, Refused};
use model::id::{GroupId, SessionKey};
use model::shard::{Record, ShardHead};
use model::tenant::replication::ReplicationMode;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::seen::{Coverage, covers};
use super::{Reads, add_age};
use crate::error::TryError;
use crate::node::background::{Job, Turn, next_ended};
use crate::node::view::View;
use crate::regions::replication::position::progress_of;
use crate::regions::replication::queries::LastChangeQuery;
use crate::routing::links::{Links, group_in_region};
use crate::routing::router::{RemoteCallError, Target};
use crate::routing::shards::Shard;
use crate::routing::wire::{Reply, Request};
use raft_api::log_time::TimeStatus;
use raft_api::shard::ShardGroup;

/// How many nodes of its region a node without a replica asks for a copy, and how long each has to answer.
const NEIGHBORS_ASKED: usize = 2;
const NEIGHBOR_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a shard has to answer.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// For how long a shard is queried after a copy from it was read.
const QUERIED_AFTER_READ: Duration = Duration::from_mins(5);
/// Most answers that are kept while the copies here lack the changes that they name.
const MAX_OPEN_ANSWERS: usize = 64;
/// By how much the log times of two regions may differ: each is within half a second of its nodes' clocks.
const MAX_CLOCK_DIFFERENCE: Duration = Duration::from_secs(1);

#[derive(Default)]
struct ReplicaAge {
    /// When a copy from the shard was last read.
    last_read: Option<Instant>,
    /// A query is under way.
    is_queried: bool,
    /// Answers that the copies here do not include yet: when the shard was asked, and the number of its last change.
    open_answers: VecDeque<(Instant, u64)>,
    /// When the newest question was asked whose answer the copies here include.
    newest_included: Option<Instant>,
}

/// The age of copies, by the shard that they come from.
#[derive(Default)]
pub(crate) struct ReplicaAges(Mutex<BTreeMap<Shard, ReplicaAge>>);

impl ReplicaAges {
    /// The age of copies from a shard, if all of its changes up to `upto` are here.
    fn age(&self, shard: Shard, upto: u64) -> Option<Duration> {
        let mut ages = self.0.lock();
        let age = ages.entry(shard).or_default();
        age.last_read = Some(Instant::now());
        while let Some((asked, change)) = age.open_answers.front().copied()
            && change <= upto
        {
            age.open_answers.pop_front();
            age.newest_included = age.newest_included.max(Some(asked));
        }
        age.newest_included.map(|known| known.elapsed())
    }

    /// The shards to query now.
    fn due_for_query(&self) -> Vec<Shard> {
        let mut ages = self.0.lock();
        let lately = |age: &ReplicaAge| {
            age.last_read
                .is_some_and(|at| at.elapsed() < QUERIED_AFTER_READ)
        };
        ages.retain(|_, age| age.is_queried || lately(age));
        let due = ages.iter_mut().filter(|(_, age)| !age.is_queried);
        let due = due.map(|(shard, age)| {
            age.is_queried = true;
            *shard
        });
        due.collect()
    }

    /// Records a shard's answer: the number of its last change. `None` if it did not answer.
    fn answered(&self, shard: Shard, asked: Instant, change: Option<u64>) {
        let mut ages = self.0.lock();
        let age = ages.entry(shard).or_default();
        age.is_queried = false;
        if let Some(change) = change.filter(|_| age.open_answers.len() < MAX_OPEN_ANSWERS) {
            age.open_answers.push_back((asked, change));
        }
    }
}

impl Reads {
    /// Answers a local read from the copy in this region, if that is good enough. `alone` if the session's home
    /// region does not answer.
    pub(super) async fn read_replica(
        &self,
        links: &Links,
        request: &ReadRequest,
        alone: bool,
    ) -> Result<Option<ReadReply>, TryError> {
        if request.consistency != Consistency::Local
            || request.revision.is_some()
            || !links.directory.has_other_regions()
        {
            return Ok(None);
        }
        let key = SessionKey::new(request.tenant, request.session);
        let here = group_in_region(links, key.session, self.node.region)?;
        if let Some(replica) = links.directory.local_replica(here) {
            return Box::pin(self.read_own_copy(&replica, request, alone)).await;
        }
        // An edge may be far from its region, so it asks the session's home at once.
        if links.directory.is_edge()
            || self.homes.group_of(links, key.session) == Ok(here)
            || self.replication.tenant_replication(key.tenant)?.mode == ReplicationMode::None
        {
            return Ok(None);
        }
        Box::pin(self.read_neighbors_copy(links, here, request, alone)).await
    }

    /// Asks the nodes that have a replica of `here`, until one of them answers.
    async fn read_neighbors_copy(
        &self,
        links: &Links,
        here: GroupId,
        request: &ReadRequest,
        alone: bool,
    ) -> Result<Option<ReadReply>, TryError> {
        let (mut avoid, mut request) = (Vec::new(), request.clone());
        // The read of a copy counts as no use, and an older node could not decode the flag.
        *request.is_cached_load = false;
        for _ in 0..NEIGHBORS_ASKED {
            let Target::Node(node) = self.router.leader(links, here, &mut avoid)? else {
                break;
            };
            let (asked, read) = (Instant::now(), Request::ReadCopy(request.clone(), alone));
            let deadline = asked + NEIGHBOR_TIMEOUT.min(request.timeout / 4);
            match self.router.ask(links, node, here, read, deadline).await {
                Ok(Reply::Read(reply)) => {
                    self.router.learn_leader(here, Some(node));
                    return Ok(Some(add_age(reply, asked.elapsed())));
                }
                Err(RemoteCallError::NotSent | RemoteCallError::Lost) => avoid.push(node),
                Ok(_) | Err(RemoteCallError::Failed(_)) => break,
            }
        }
        Ok(None)
    }

    /// Like [`Self::read_replica`], from the copy that this replica has.
    pub(crate) async fn read_own_copy(
        &self,
        replica: &Arc<dyn ShardGroup>,
        request: &ReadRequest,
        alone: bool,
    ) -> Result<Option<ReadReply>, TryError> {
        let links = &self.node.links()?;
        let key = SessionKey::new(request.tenant, request.session);
        let view = View::of(replica)?;
        let Some(Record::Replica(copied)) = Record::load(&view, key.tenant, key.session)? else {
            return Ok(None);
        };
        let live = &copied.live;
        let settings = self.replication.tenant_replication(key.tenant)?;
        // The copy lacks what the new home region has written, or the tenant wants no copy here any more.
        if live.home != copied.pointer.home
            || settings.mode == ReplicationMode::None
            || !settings.followed.contains(&live.home)
        {
            return Ok(None);
        }
        if self.activations.needs_leader(key.tenant, live) {
            return Ok(None);
        }
        let seen = request.at_least;
        if seen.is_some_and(|seen| covers(live.version, &live.lost_branches, seen) != Coverage::Yes)
        {
            return Ok(None);
        }
        let table = links
            .directory
            .shard_table(copied.pointer.home)
            .ok_or(Refused::NotFound)?;
        let home = Shard::of_slot(&table, copied.pointer.home, key.session.slot());
        let stream = progress_of(&view, &table, home)?;
        let now = ShardHead::load(&view)?.log_time;
        let by_clocks = || {
            let is_whole = alone && stream.round > 0 && stream.complete_round == stream.round;
            let now = replica.log_time().max(now).max(self.node.clock.now());
            is_whole.then(|| now.since(stream.complete_at) + MAX_CLOCK_DIFFERENCE)
        };
        let age = self
            .replica_ages
            .age(home, stream.received_upto)
            .or_else(by_clocks);
        // The log time of an idle shard stands still, so this node's clock decides too if the home region does not
        // answer. Otherwise, the session may have been renewed there.
        let is_over = |at| match alone {
            true => at <= now.max(self.node.clock.now()),
            false => at <= now || replica.time_status(at) != TimeStatus::Upcoming,
        };
        let Some(age) = age.filter(|_| !live.expires.is_some_and(is_over)) else {
            return Ok(None);
        };
        let answer = match self.answer(replica, &view, live, request, Some(age)).await {
            // The session may have got the tag since it was copied.
            Err(TryError::Refused(Refused::NotFound)) => return Ok(None),
            end => end?,
        };
        if self.activations.month_may_be_over(live) {
            self.activations.active.note(key);
        }
        Ok(Some(answer))
    }

    /// Queries the shards that copies come from, for as long as the copies are read, until the service is closed.
    pub(crate) async fn query_replica_ages(&self) {
        let mut under_way = FuturesUnordered::new();
        let mut rounds = Job::QueryReplicaAges.rounds(&self.node);
        while let Some(turn) = rounds.next_or(next_ended(&mut under_way)).await {
            if turn == Turn::Round {
                let due = self.replica_ages.due_for_query().into_iter();
                under_way.extend(due.map(|shard| self.query_replica_age(shard)));
            }
        }
    }

    async fn query_replica_age(&self, shard: Shard) {
        let asked = Instant::now();
        let answer = self
            .router
            .query_with(&*self.leases, shard, LastChangeQuery, asked + QUERY_TIMEOUT)
            .await;
        self.replica_ages.answered(shard, asked, answer.ok());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_copy_is_as_old_as_the_last_answer_that_it_covers() {
        let (ages, shard) = (ReplicaAges::default(), Shard::from(GroupId::Meta));
        assert_eq!(ages.age(shard, 5), None);
        assert_eq!(ages.due_for_query(), [shard]);
        assert_eq!(ages.due_for_query(), [], "a query is under way");
        let first = Instant::now();
        tokio::time::advance(Duration::from_millis(100)).await;
        ages.answered(shard, first, Some(7));
        assert_eq!(ages.age(shard, 6), None, "change 7 is not here");
        assert_eq!(ages.age(shard, 7), Some(Duration::from_millis(100)));
        assert_eq!(ages.due_for_query(), [shard]);
        ages.answered(shard, Instant::now(), Some(9));
        tokio::time::advance(Duration::from_millis(50)).await;
        assert_eq!(ages.age(shard, 8), Some(Duration::from_millis(150)));
        assert_eq!(ages.age(shard, 9), Some(Duration::from_millis(50)));
        tokio::time::advance(QUERIED_AFTER_READ).await;
        assert_eq!(ages.due_for_query(), [], "no copy was read lately");
    }
}

//! When the leader sent the newest append that each replica has answered. Leases are computed from these times.
//!
//! A follower that answers an append promises not to vote for another leader for one lease, counted from when it
//! received the append. The leader counts from when it *sent* the append, which is earlier.
//!
//! openraft has such times, too (`last_quorum_acked`), but they can be later than what was answered: it credits an
//! answer with the send time of a later append that ends at the same entry and is not answered yet. A leader that is
//! cut off would then take a late answer for a new promise. So `network` records here what was answered, and reads rely
//! on these times only.

use std::collections::BTreeSet;
use std::time::Duration;

use model::id::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::handle::Raft;
use crate::types::LeaderId;

/// How long a resting learner needs no heartbeat after an answered append.
const REST: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
struct Acked {
    /// The leadership in which the appends were sent. Answers to an earlier leadership of this node promise nothing to
    /// this one.
    leader: Option<LeaderId>,
    /// For each replica, the send time of the newest answered append.
    sent: Vec<(u64, Instant)>,
    /// See [`AckTimes::let_rest`].
    resting: Vec<u64>,
}

/// A quorum has confirmed that a node leads a group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Confirmed {
    /// The latest time such that a quorum has answered appends that were sent then or later.
    pub(crate) since: Instant,
    /// Whether the leader is a voter itself.
    pub(crate) as_voter: bool,
}

/// The send times of answered appends of one group.
#[derive(Debug, Default)]
pub(crate) struct AckTimes {
    acked: Mutex<Acked>,
    changed: Notify,
}

impl AckTimes {
    /// `replica` accepted `leader` in its answer to an append that was sent at `sent`.
    pub(crate) fn record(&self, leader: LeaderId, replica: u64, sent: Instant) {
        {
            let mut acked = self.acked.lock();
            if Some(leader) < acked.leader {
                return;
            }
            if acked.leader != Some(leader) {
                acked.leader = Some(leader);
                acked.sent.clear();
            }
            match acked.sent.iter_mut().find(|(known, _)| *known == replica) {
                Some((_, newest)) => *newest = sent.max(*newest),
                None => acked.sent.push((replica, sent)),
            }
        }
        self.changed.notify_waiters();
    }

    /// Names the learners that need few heartbeats. A learner neither campaigns nor counts for a lease.
    pub(crate) fn let_rest(&self, learners: Vec<u64>) {
        self.acked.lock().resting = learners;
    }

    /// Whether `replica` is such a learner, and has accepted `leader` lately.
    pub(crate) fn is_resting(&self, leader: LeaderId, replica: u64) -> bool {
        let acked = self.acked.lock();
        let mut sent = acked.sent.iter();
        acked.leader == Some(leader)
            && acked.resting.contains(&replica)
            && sent.any(|(known, at)| *known == replica && at.elapsed() < REST)
    }

    /// The latest time such that, in each of `configs`, a quorum has answered appends of `leader` that were sent then
    /// or later. The leader itself counts without an answer. Every read calls this, so it allocates nothing.
    pub(crate) fn quorum(&self, leader: LeaderId, configs: &[BTreeSet<u64>]) -> Option<Instant> {
        let acked = self.acked.lock();
        let known: &[(u64, Instant)] = if acked.leader == Some(leader) {
            &acked.sent
        } else {
            &[]
        };
        let mut quorum = Instant::now();
        for voters in configs {
            let own = usize::from(voters.contains(&leader.node_id));
            let needed = voters.len() / 2 + 1 - own;
            if needed == 0 {
                continue;
            }
            let others = || {
                let others = known
                    .iter()
                    .filter(|(replica, _)| *replica != leader.node_id && voters.contains(replica));
                others.map(|(_, sent)| *sent)
            };
            let confirmed =
                |since: &Instant| others().filter(|sent| sent >= since).count() >= needed;
            quorum = quorum.min(others().filter(confirmed).max()?);
        }
        Some(quorum)
    }

    /// The confirmation that node `me` leads `raft`. `None` if it does not lead, or has no answers from a quorum yet.
    pub(crate) fn confirmed(&self, raft: &Raft, me: NodeId) -> Option<Confirmed> {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.vote.leader_id;
        if metrics.state != openraft::ServerState::Leader || leader.node_id != me.0 {
            return None;
        }
        let configs = metrics.membership_config.membership().get_joint_config();
        let since = self.quorum(leader, configs)?;
        let as_voter = configs.iter().any(|voters| voters.contains(&me.0));
        Some(Confirmed { since, as_voter })
    }

    /// Waits until a quorum has answered appends that were sent at `since` or later. The caller limits the time.
    pub(crate) async fn confirmed_since(&self, raft: &Raft, me: NodeId, since: Instant) {
        loop {
            let changed = self.changed.notified();
            let confirmed = self.confirmed(raft, me);
            if confirmed.is_some_and(|confirmed| confirmed.since >= since) {
                return;
            }
            changed.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: LeaderId = LeaderId {
        term: 3,
        node_id: 1,
    };

    fn voters(ids: &[u64]) -> BTreeSet<u64> {
        ids.iter().copied().collect()
    }

    #[tokio::test(start_paused = true)]
    async fn the_oldest_answer_of_a_quorum_counts() {
        let acks = AckTimes::default();
        let began = Instant::now();
        let at = |millis| began + Duration::from_millis(millis);
        tokio::time::advance(Duration::from_secs(1)).await;
        let five = [voters(&[1, 2, 3, 4, 5])];
        acks.record(LEADER, 2, at(30));
        assert_eq!(acks.quorum(LEADER, &five), None);
        acks.record(LEADER, 3, at(10));
        assert_eq!(acks.quorum(LEADER, &five), Some(at(10)));
        acks.record(LEADER, 4, at(20));
        // A late answer to an older append does not move the time back.
        acks.record(LEADER, 2, at(5));
        assert_eq!(acks.quorum(LEADER, &five), Some(at(20)));
        // Learners do not count. The leader does not count either if it has no vote.
        acks.record(LEADER, 9, at(40));
        assert_eq!(acks.quorum(LEADER, &five), Some(at(20)));
        assert_eq!(acks.quorum(LEADER, &[voters(&[2, 3, 4])]), Some(at(20)));
        let joint = [voters(&[1, 2, 3]), voters(&[1, 3, 6])];
        assert_eq!(acks.quorum(LEADER, &joint), Some(at(10)));
        assert_eq!(acks.quorum(LEADER, &[voters(&[1])]), Some(Instant::now()));
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_learner_that_has_just_accepted_this_leader_rests() {
        let acks = AckTimes::default();
        acks.let_rest(vec![4, 5]);
        acks.record(LEADER, 2, Instant::now());
        acks.record(LEADER, 4, Instant::now());
        let resting = |leader| [2, 4, 5].map(|replica| acks.is_resting(leader, replica));
        assert_eq!(resting(LEADER), [false, true, false]);
        assert_eq!(resting(LeaderId { term: 5, ..LEADER }), [false; 3]);
        tokio::time::advance(REST).await;
        assert_eq!(resting(LEADER), [false; 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn answers_to_one_leadership_do_not_count_for_another() {
        let acks = AckTimes::default();
        let three = [voters(&[1, 2, 3])];
        let next = LeaderId { term: 5, ..LEADER };
        acks.record(LEADER, 2, Instant::now());
        assert_eq!(acks.quorum(next, &three), None);
        acks.record(next, 3, Instant::now());
        acks.record(LEADER, 2, Instant::now());
        assert_eq!(acks.quorum(next, &three), Some(Instant::now()));
        assert_eq!(acks.quorum(LEADER, &three), None);
    }
}

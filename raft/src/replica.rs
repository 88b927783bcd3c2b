//! One running replica of a group: openraft with its store and its log.
//!
//! It knows the leader, keeps log time while this node leads, gives read indices, and knows how old its view may be.
//! `group.rs` proposes commands.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use model::id::{GroupId, NodeId};
use model::time::UnixMillis;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::error::{LinearizableReadError, RaftError};
use openraft::raft::linearizable_read::LinearizerOption;
use openraft::{Instant as _, ServerState};
use parking_lot::Mutex;
use storage::log::GroupLog;
use storage::state::TabletStore;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::task::TaskTracker;

use crate::acks::AckTimes;
use crate::coalesce::Coalesce;
use crate::copy_pace::CopyPace;
use crate::handle::Raft;
use crate::lease::VoteGate;
use crate::log_time::{LogTime, NodeClocks};
use crate::progress::Progress;
use crate::sleep::SleepWatch;
use crate::timing::RaftTimers;
use crate::types::{LeaderId, LogId, Vote};
use crate::watch;

/// Maximum number of probes that are remembered until their index is applied. A probe asks the leader for its read
/// index (`host/probe.rs`).
const MAX_PROBES: usize = 64;
/// How often a new leader checks whether it knows enough clocks.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Why there is no read index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadIndexError {
    /// This node does not lead.
    NotLeader,
    /// No quorum answered.
    NoQuorum,
    /// The group is stopping.
    Stopped,
}

/// A group's leader, as this replica knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Role {
    /// The leader, if it is known.
    pub(crate) leader: Option<NodeId>,
    /// Whether this node leads, has applied everything that was committed before it became the leader, and has started
    /// log time.
    pub(crate) is_ready_leader: bool,
}

/// What a replica is made of.
pub(crate) struct Parts {
    pub(crate) group: GroupId,
    pub(crate) me: NodeId,
    pub(crate) raft: Raft,
    pub(crate) progress: Arc<Progress>,
    pub(crate) acks: Arc<AckTimes>,
    pub(crate) store: TabletStore,
    pub(crate) log: GroupLog,
    pub(crate) clocks: Arc<NodeClocks>,
    pub(crate) sleep: Arc<SleepWatch>,
    pub(crate) tasks: TaskTracker,
    pub(crate) timers: RaftTimers,
    pub(crate) vote_gate: VoteGate,
    pub(crate) copy_pace: Arc<CopyPace>,
    /// The group's commit index when this node last deleted a replica of it; zero if it never did.
    pub(crate) departed_at: u64,
}

/// A replica.
pub(crate) struct Replica {
    pub(crate) parts: Parts,
    pub(crate) time: Arc<LogTime>,
    role: watch::Sender<Role>,
    /// Whether this leadership was offered to another node. From then on the lease is worth nothing: the voters that
    /// promised it still elect the node that leadership is transferred to, and an offer without an answer may still be
    /// on its way.
    offered: AtomicBool,
    closed: AtomicBool,
    /// Whether the cluster map has this replica. If not, it is still being copied, or it has moved away.
    listed: AtomicBool,
    /// Proposals and read barriers since the replica was opened.
    pub(crate) requests: AtomicU64,
    /// The rounds in which a quorum confirms this leader for waiting reads.
    rounds: Coalesce<(), Result<u64, ReadIndexError>>,
    freshness: Mutex<Freshness>,
}

/// From these times, the age of the replica's view is computed.
#[derive(Default)]
struct Freshness {
    /// For each probe whose index is not applied yet: when it was sent, and the index in its answer.
    waiting: VecDeque<(Instant, u64)>,
    /// When the newest probe was sent whose index is applied.
    newest: Option<Instant>,
}

impl Replica {
    pub(crate) fn new(parts: Parts) -> Arc<Self> {
        Arc::new(Self {
            parts,
            time: Arc::default(),
            role: watch::Sender::new(Role::default()),
            offered: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            listed: AtomicBool::new(false),
            requests: AtomicU64::new(0),
            rounds: Coalesce::default(),
            freshness: Mutex::default(),
        })
    }

    /// Closes the replica: it no longer shows its store, which may get another state.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
    }

    /// Whether it was [closed](Self::close).
    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }

    /// Records whether the cluster map has this replica. Returns whether it had it before.
    pub(crate) fn set_listed(&self, listed: bool) -> bool {
        self.listed.swap(listed, Ordering::Relaxed)
    }

    /// Whether requests may use this replica. Any other one may be far behind, or get no more entries.
    pub(crate) fn is_in_service(&self) -> bool {
        self.listed.load(Ordering::Relaxed) || self.role().is_ready_leader
    }

    /// Whether this node has deleted an earlier replica of the group, and this one does not reach as far yet. Until it
    /// does, it neither votes nor campaigns.
    pub(crate) fn is_returning(&self) -> bool {
        let last = self.parts.log.state().last.map_or(0, |id| id.index);
        last.max(self.parts.progress.applied_index()) < self.parts.departed_at
    }

    /// The leader, and whether it is this node.
    pub(crate) fn role(&self) -> Role {
        *self.role.borrow()
    }

    /// Watches the role.
    pub(crate) fn roles(&self) -> watch::Receiver<Role> {
        self.role.subscribe()
    }

    /// The newest term that this replica knows.
    pub(crate) fn term(&self) -> u64 {
        let metrics = self.parts.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.current_term
    }

    /// The newest leadership that this replica has accepted.
    pub(crate) fn vote(&self) -> Vote {
        self.parts.raft.metrics().borrow_watched().vote
    }

    /// The voters of the group, as this replica knows them.
    pub(crate) fn voters(&self) -> Vec<NodeId> {
        let metrics = self.parts.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.voter_ids().map(NodeId).collect()
    }

    /// All members: voters, then learners.
    pub(crate) fn members(&self) -> Vec<NodeId> {
        let metrics = self.parts.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        membership
            .voter_ids()
            .chain(membership.non_write_voter_ids())
            .map(NodeId)
            .collect()
    }

    /// The time that a majority of the voters' clocks has reached. During a change of membership, the old and the new
    /// voters count apart, as for a quorum.
    pub(crate) fn earliest_time(&self) -> Option<UnixMillis> {
        let membership = {
            let metrics = self.parts.raft.metrics();
            Arc::clone(&metrics.borrow_watched().membership_config)
        };
        let configs = membership.membership().get_joint_config().iter();
        let times = configs.map(|voters| {
            let voters: Vec<NodeId> = voters.iter().copied().map(NodeId).collect();
            self.parts.clocks.earliest(&voters)
        });
        times.min().flatten()
    }

    /// Whether log time is right for a write: the machine has not slept since it was compared with the clocks.
    pub(crate) fn knows_time(&self) -> bool {
        let compared = self.time.compared_at();
        compared.is_some_and(|at| self.parts.sleep.is_after_last_sleep(at))
    }

    /// Updates the role and log time until the group stops.
    pub(crate) async fn track_role(self: Arc<Self>) {
        let mut server = self.parts.raft.server_metrics();
        let mut applied = self.parts.progress.watch_applied_index();
        loop {
            let (leads, leader) = {
                let now = server.borrow_and_update();
                let leads = now.state == ServerState::Leader && now.vote.committed;
                let leads = (leads && now.vote.leader_id.node_id == self.parts.me.0)
                    .then_some(now.vote.leader_id);
                (leads, now.current_leader.map(NodeId))
            };
            let waits = self.set_role(leads, leader);
            tokio::select! {
                biased;
                changed = server.changed() => if changed.is_err() { break },
                changed = applied.changed(), if waits => if changed.is_err() { break },
                () = sleep(CLOCK_CHECK_INTERVAL), if waits => {}
            }
        }
        self.set_role(None, None);
    }

    /// Sets the role. Returns whether this node leads but is not ready: it has not applied the first entry of its
    /// leadership, or knows too few clocks.
    fn set_role(&self, leads: Option<LeaderId>, leader: Option<NodeId>) -> bool {
        // An applied entry of this leadership means that all before it is applied too.
        let applied = self.parts.progress.applied();
        let is_applied = leads.is_some() && applied.map(|id| id.leader_id) == leads;
        let before = self.role();
        let mut ready = is_applied && before.is_ready_leader;
        if is_applied
            && !before.is_ready_leader
            && let Some(earliest) = self.earliest_time()
        {
            ready = true;
            let median = self.parts.clocks.trusted_median(&self.voters());
            let last = self.parts.progress.log_time();
            let last = median.map_or_else(|| self.parts.clocks.continue_from(last), |_| last);
            self.time.start(last.max(earliest), median);
            self.offered.store(false, Ordering::Release);
            tracing::info!(group = %self.parts.group, "this node leads");
        }
        if !ready && before.is_ready_leader {
            self.time.stop();
            tracing::info!(group = %self.parts.group, ?leader, "this node no longer leads");
        }
        let role = Role {
            leader,
            is_ready_leader: ready,
        };
        self.role
            .send_if_modified(|old| std::mem::replace(old, role) != role);
        leads.is_some() && !ready
    }

    /// Whether this node may answer reads now without asking other replicas.
    fn has_lease(&self) -> bool {
        if !self.role().is_ready_leader || self.offered.load(Ordering::Acquire) {
            return false;
        }
        let confirmed = self.parts.acks.confirmed(&self.parts.raft, self.parts.me);
        // If a leader is no longer a voter, openraft itself transfers the leadership, and `offered` is not set.
        confirmed.is_some_and(|confirmed| {
            confirmed.as_voter
                && confirmed.since.elapsed() < self.parts.timers.lease() * 2 / 3
                && self.parts.sleep.is_after_last_sleep(confirmed.since)
        })
    }

    /// Whether this node leads, and a quorum has confirmed that within the last four leases. A leader whose disk or
    /// process hangs does not learn that another node leads. Its callers then try other nodes.
    pub(crate) fn is_leader(&self) -> bool {
        if !self.role().is_ready_leader {
            return false;
        }
        let confirmed = self.parts.acks.confirmed(&self.parts.raft, self.parts.me);
        confirmed.is_some_and(|it| it.since.elapsed() < self.parts.timers.lease() * 4)
    }

    /// The read index: what must be applied to see every write that was acknowledged before this call. Works on the
    /// leader only. With a lease, it is known at once. Otherwise a quorum is asked, in a round that all waiting calls
    /// share.
    pub(crate) async fn read_index(&self) -> Result<u64, ReadIndexError> {
        if let Some(index) = self.leased_index() {
            return Ok(index);
        }
        let (raft, acks) = (self.parts.raft.clone(), Arc::clone(&self.parts.acks));
        let (me, lease) = (self.parts.me, self.parts.timers.lease());
        let round = move |waiting: Vec<()>| {
            let (raft, acks) = (raft.clone(), Arc::clone(&acks));
            async move {
                let result = confirmed_index(&raft, &acks, me, lease).await;
                vec![result; waiting.len()]
            }
        };
        let answer = self.rounds.request(&self.parts.tasks, (), round).await;
        answer.unwrap_or(Err(ReadIndexError::Stopped))
    }

    /// The read index, if this leader has a lease: the highest index that readers may have seen on any replica. The
    /// index that is applied here would be too low, because a follower may have applied and shown entries that this
    /// leader has committed and not applied yet.
    pub(crate) fn leased_index(&self) -> Option<u64> {
        self.has_lease()
            .then(|| self.parts.progress.visible_index())
    }

    /// Whether this replica has applied all entries up to `index`.
    pub(crate) fn has_applied(&self, index: u64) -> bool {
        self.parts.progress.applied_index() >= index
    }

    /// Waits until `index` is applied. Returns false if the deadline passes first.
    pub(crate) async fn wait_applied(&self, index: u64, deadline: Instant) -> bool {
        let mut applied = self.parts.progress.watch_applied_index();
        let reached = applied.wait_for(|applied| *applied >= index);
        matches!(timeout_at(deadline, reached).await, Ok(Ok(_)))
    }

    /// Records that the leader named `index` in its answer to a probe that was sent at `sent`.
    pub(crate) fn record_probe(&self, sent: Instant, index: u64) {
        let mut freshness = self.freshness.lock();
        if freshness.waiting.len() < MAX_PROBES {
            freshness.waiting.push_back((sent, index));
        }
        self.update_freshness(&mut freshness);
    }

    fn update_freshness(&self, freshness: &mut Freshness) {
        let applied = self.parts.progress.applied_index();
        while let Some((sent, _)) = freshness
            .waiting
            .pop_front_if(|(_, index)| *index <= applied)
        {
            freshness.newest = freshness.newest.max(Some(sent));
        }
    }

    /// An upper bound of the age of this replica's view.
    pub(crate) fn staleness(&self) -> Option<Duration> {
        // A leader that has not applied yet what followers have shown is behind them.
        let leased = self.leased_index();
        if leased.is_some_and(|index| self.has_applied(index)) {
            return Some(Duration::ZERO);
        }
        let mut freshness = self.freshness.lock();
        self.update_freshness(&mut freshness);
        freshness.newest.map(|sent| sent.elapsed())
    }

    /// Transfers leadership to `to`. From then on, this leader has no lease, and each read index needs the answers of a
    /// quorum. Writes are refused until the new leader is known. If the transfer fails, an election follows.
    pub(crate) async fn transfer_leadership(&self, to: NodeId) -> bool {
        self.offered.store(true, Ordering::Release);
        let trigger = self.parts.raft.trigger();
        trigger.transfer_leader(to.0).await.is_ok()
    }

    /// The members that have recently acknowledged a heartbeat or entries of this leader. The index that openraft keeps
    /// for each member does not say that: it stays when the member dies.
    pub(crate) fn responsive_members(&self) -> BTreeSet<NodeId> {
        // One heartbeat may be lost.
        let patience = (self.parts.timers.heartbeat + self.parts.timers.heartbeat_timeout) * 2;
        let metrics = self.parts.raft.metrics();
        let metrics = metrics.borrow_watched();
        let acknowledged = metrics.heartbeat.iter().flatten();
        let recent = acknowledged
            .filter(|(_, sent)| sent.is_some_and(|sent| sent.into_inner().elapsed() < patience));
        recent.map(|(node, _)| NodeId(*node)).collect()
    }

    /// The voters that leadership can be transferred to: they answer, and lack at most 64 entries. The most complete
    /// log comes first.
    pub(crate) fn transfer_targets(&self) -> Vec<NodeId> {
        let answering = self.responsive_members();
        let metrics = self.parts.raft.metrics();
        let metrics = metrics.borrow_watched();
        let (Some(replication), Some(last)) = (&metrics.replication, metrics.last_log_index) else {
            return Vec::new();
        };
        let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
        let mut ready: Vec<(u64, u64)> = replication
            .iter()
            .filter(|(node, _)| **node != self.parts.me.0 && voters.contains(*node))
            .filter(|(node, _)| answering.contains(&NodeId(**node)))
            .map(|(node, matched)| (matched.map_or(0, |id: LogId| id.index), *node))
            .filter(|(matched, _)| *matched + 64 >= last)
            .collect();
        ready.sort_unstable_by(|one, other| other.cmp(one));
        ready.into_iter().map(|(_, node)| NodeId(node)).collect()
    }
}

/// The read index of a leader, after a quorum has confirmed the leader with answers to calls that are sent from now on.
async fn confirmed_index(
    raft: &Raft,
    acks: &AckTimes,
    me: NodeId,
    lease: Duration,
) -> Result<u64, ReadIndexError> {
    let asked = Instant::now();
    // Without a lease, only answers to calls that are sent now count.
    let fresh = LinearizerOption::new(Some(Duration::ZERO), true);
    let ready = raft.get_read_linearizer(fresh).await;
    let index = ready
        .map(|ready| ready.read_log_id().index())
        .map_err(|error| no_index(&error))?;
    // openraft may have counted an answer to an earlier call. The answers that count are on their way.
    timeout(lease, acks.confirmed_since(raft, me, asked))
        .await
        .map_err(|_elapsed| ReadIndexError::NoQuorum)?;
    Ok(index)
}

fn no_index(
    error: &RaftError<crate::types::TypeConfig, LinearizableReadError<crate::types::TypeConfig>>,
) -> ReadIndexError {
    match error {
        RaftError::APIError(LinearizableReadError::ForwardToLeader(_)) => ReadIndexError::NotLeader,
        RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => ReadIndexError::NoQuorum,
        RaftError::Fatal(_) => ReadIndexError::Stopped,
    }
}
